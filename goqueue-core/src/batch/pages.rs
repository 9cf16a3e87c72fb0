//! The marks of the members of a batch, 1,024 per record.
//!
//! An end sets a mark and counts nothing up, so a job that ends twice counts once. The head is only checked when a page has no
//! pending member left, or a member is dead.

use std::collections::BTreeMap;

use futures_util::{StreamExt, TryStreamExt, stream};
use serde::{Deserialize, Serialize};

use super::{
    head::Head,
    ledger::{CHUNK, Ledger},
    marks::{Counts, Mark, Marks},
};
use crate::{driver::RecordKey, error::Result, job::membership::Role, store::Entry};

const PAGE: u64 = 1_024;
/// The first number of members that other members add. These count once they have a mark, those of the creator without.
pub(super) const FIRST_ADDED: u64 = 1 << 40;
/// The number of pages that are changed at the same time.
const AT_ONCE: usize = 4;

#[derive(Default, Serialize, Deserialize)]
struct Page {
    marks: Marks,
    changed_at: u64,
}

impl Page {
    fn count(&self, number: u64, head: &Head, counts: &mut Counts) {
        let initial = head.initial.saturating_sub(number * PAGE).min(PAGE) as usize;
        for at in 0..initial.max(self.marks.0.len()) {
            match self.marks.get(at) {
                Mark::Succeeded => counts.succeeded += 1,
                Mark::Dead => counts.dead += 1,
                Mark::Cancelled => counts.cancelled += 1,
                Mark::Void => {}
                Mark::Unset if at >= initial => {}
                _ => counts.pending += 1,
            }
        }
    }
}

/// What setting marks has found.
pub(super) struct Marked {
    /// A member had ended before.
    pub(super) is_repeated: bool,
    /// Each changed page has a pending member, whose end will lead to the next check.
    pub(super) has_pending: bool,
}

/// Returns the numbers of all pages, the newest first.
fn pages(head: &Head) -> Vec<u64> {
    let added = FIRST_ADDED / PAGE..(FIRST_ADDED + head.added).div_ceil(PAGE);
    (0..head.initial.div_ceil(PAGE))
        .chain(added)
        .rev()
        .collect()
}

impl Ledger {
    fn page_key(&self, number: u64) -> RecordKey {
        self.key("batchpage", number)
    }

    pub(super) async fn mark_of(&self, member: u64) -> Result<Mark> {
        let page: Option<Page> = self.store()?.get(&self.page_key(member / PAGE)).await?;
        Ok(page.unwrap_or_default().marks.get((member % PAGE) as usize))
    }

    /// Returns the mark of a job itself, also if it has fanned out.
    pub(crate) async fn mark_of_job(&self, head: &Head, role: Role) -> Result<Mark> {
        match role {
            Role::Member(number) => self.mark_of(number).await,
            Role::Dependent(at) if head.dependents.get(at).has_fanned_out() => {
                self.fan(at).mark_of(0).await
            }
            Role::Dependent(at) => Ok(head.dependents.get(at)),
            Role::Start => Ok(Mark::Unset),
        }
    }

    /// Sets the marks of members, with one write per page. `head` may be outdated.
    pub(super) async fn mark(&self, head: &Head, members: &[(u64, Mark)]) -> Result<Marked> {
        let mut pages = BTreeMap::<_, Vec<_>>::new();
        for (member, mark) in members {
            pages
                .entry(member / PAGE)
                .or_default()
                .push(((member % PAGE) as usize, *mark));
        }
        let changes: Vec<_> = pages
            .into_iter()
            .map(|(number, marks)| self.mark_page(head, number, marks))
            .collect();
        let marked: Vec<_> = stream::iter(changes)
            .buffer_unordered(AT_ONCE)
            .try_collect()
            .await?;
        Ok(Marked {
            is_repeated: marked.iter().any(|page| page.is_repeated),
            // All, since any of these writes may have been the last one of the batch.
            has_pending: marked.iter().all(|page| page.has_pending),
        })
    }

    async fn mark_page(
        &self,
        head: &Head,
        number: u64,
        marks: Vec<(usize, Mark)>,
    ) -> Result<Marked> {
        let (clock, marks) = (self.clock().await?, &marks);
        let mark = |mut entry: Entry<Page>| async move {
            let page = &mut entry.value;
            let (before, mut is_repeated) = (page.marks.clone(), false);
            for (at, mark) in marks {
                is_repeated |= page.marks.record(*at, *mark);
            }
            page.changed_at = clock.earliest();
            let mut counts = Counts::default();
            page.count(number, head, &mut counts);
            let marked = Marked {
                is_repeated,
                has_pending: counts.pending > 0,
            };
            Ok(((page.marks != before).then(|| entry.write()), marked))
        };
        self.store()?.update(self.page_key(number), mark).await
    }

    /// Counts the members, and returns the time of the last change as well.
    pub(super) async fn count_members(&self, head: &Head) -> Result<(Counts, u64)> {
        self.scan(head, false).await
    }

    /// Returns the counts if all members have ended.
    pub(super) async fn counts_at_end(&self, head: &Head) -> Result<Option<Counts>> {
        let mut last = None;
        loop {
            let (counts, _) = self.scan(head, true).await?;
            if counts.pending > 0 {
                return Ok(None);
            }
            // During a scan, a member may add to a page that was read, and end in one that was not.
            if head.added == 0 || last.replace(counts) == Some(counts) {
                return Ok(Some(counts));
            }
        }
    }

    async fn scan(&self, head: &Head, stops_at_pending: bool) -> Result<(Counts, u64)> {
        let (mut counts, mut changed_at, pages) = (Counts::default(), head.changed_at, pages(head));
        // A pending member is most likely in the newest pages.
        let (newest, rest) = pages.split_at(pages.len().min(2));
        for numbers in std::iter::once(newest).chain(rest.chunks(CHUNK)) {
            let keys: Vec<_> = numbers
                .iter()
                .map(|number| self.page_key(*number))
                .collect();
            let found = self.store()?.get_all::<Page>(&keys).await?;
            for (number, page) in numbers.iter().zip(found) {
                let page = page.unwrap_or_default();
                page.count(*number, head, &mut counts);
                changed_at = changed_at.max(page.changed_at);
            }
            if stops_at_pending && counts.pending > 0 {
                break;
            }
        }
        Ok((counts, changed_at))
    }

    pub(super) async fn delete_pages(&self, head: &Head) -> Result<()> {
        let keys: Vec<_> = pages(head)
            .into_iter()
            .map(|number| self.page_key(number))
            .collect();
        self.store()?.forget(&keys).await
    }
}
