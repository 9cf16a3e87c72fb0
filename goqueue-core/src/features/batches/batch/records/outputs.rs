//! The outputs of the members of a batch into which a job of a workflow has fanned out.
//!
//! Each is a record of its own, written before the member's mark. Only those of members that have
//! succeeded count.

use std::iter;

use super::{
    head::Head,
    kinds,
    ledger::{CHUNK, Ledger},
    marks::Mark,
    pages::FIRST_ADDED,
};
use crate::{
    batch::running::member::Member, codec::StoredValue, driver::RecordKey, error::Result,
    job::membership::Role, store::Write,
};

impl Member {
    pub(crate) fn is_of_fan(&self) -> bool {
        matches!(self.role, Role::Member(_)) && self.head.parent.is_some()
    }

    /// Returns the key and the write of the output, if this is a member of a fan-out that has one.
    pub(crate) fn output_write(&self) -> Option<(RecordKey, Write)> {
        let (Role::Member(number), value) = (self.role, self.output.lock().clone()?) else {
            return None;
        };

        let key = self.ledger.member_output_key(number);
        Some((key.clone(), Write::insert(key, &value)))
    }
}

/// The words in [`Head::displaced`]. Unlike a copy key, they never get a choice.
pub(crate) const ADDED_AGAIN: &str = "added again";
pub(crate) const DONE_BY_OTHER: &str = "done by another job";

impl Head {
    /// Returns the numbers that members have taken for further members.
    pub(crate) fn added_members(&self) -> Vec<u64> {
        Vec::from_iter(FIRST_ADDED..FIRST_ADDED + self.added)
    }
}

impl Ledger {
    pub(crate) fn member_output_key(&self, number: u64) -> RecordKey {
        self.key(kinds::OUTPUT, number)
    }

    /// Returns why no job may get the outputs of this fan-out, if there is a reason.
    pub(crate) async fn flaw_of_outputs(&self, head: &Head) -> Result<Option<&'static str>> {
        if head.displaced.contains(ADDED_AGAIN) {
            return Ok(Some(
                "an earlier attempt has added parts that the last one has not added again, so some \
                 may count twice; add the parts inside `cx.step`, all of them in each attempt, and rerun the workflow from that job",
            ));
        }

        let dropped = Vec::from_iter(head.displaced.iter().cloned());
        let is_missing = self.chosen(&dropped).await?.iter().any(Option::is_none);
        Ok(is_missing.then_some("a part has not run, because an unrelated job had its unique key; give parts no `unique_for`, and rerun the workflow"))
    }

    /// Returns the parts that have succeeded, in the order in which they were last added.
    pub(crate) async fn succeeded_parts(&self, head: &Head) -> Result<Vec<u64>> {
        let all = head.added_members();
        let marks = self.marks_among(&all).await?;
        let succeeded = iter::zip(all, marks).filter(|(_, mark)| *mark == Mark::Succeeded);
        let mut parts = Vec::from_iter(succeeded.map(|(part, _)| part));

        if head.is_added_again {
            let order = self.additions("").await?.order(head.run);
            parts.sort_by_key(|part| order.get(part));
        }
        Ok(parts)
    }

    /// Returns the outputs of parts. That of a part without one is `null`.
    pub(crate) async fn outputs(&self, parts: &[u64]) -> Result<Vec<StoredValue>> {
        let keys = Vec::from_iter(parts.iter().map(|part| self.member_output_key(*part)));
        let outputs = self.store()?.get_all(&keys).await?.into_iter();
        Ok(outputs.map(Option::unwrap_or_default).collect())
    }

    pub(crate) async fn delete_outputs(&self, head: &Head) -> Result<()> {
        match head.parent {
            Some(_) => self.delete_outputs_of(&head.added_members()).await,
            None => Ok(()),
        }
    }

    pub(crate) async fn delete_outputs_of(&self, parts: &[u64]) -> Result<()> {
        for parts in parts.chunks(CHUNK) {
            let keys = parts.iter().map(|part| self.member_output_key(*part));
            self.store()?
                .write(Vec::from_iter(keys.map(Write::delete)))
                .await?;
        }
        Ok(())
    }
}
