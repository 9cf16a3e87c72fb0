//! The marks of the members of a batch, 1,024 per record.
//!
//! The end of a member sets its mark instead of incrementing a counter, so a job that ends twice
//! counts once. The head is only checked when a page has no pending member left, or a member is
//! dead. `marking.rs` sets the marks.

use std::{
    collections::{BTreeMap, BTreeSet},
    iter,
};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::{
    head::Head,
    kinds,
    ledger::{CHUNK, FRESH, Ledger},
    marks::{Counts, Mark, Marks},
};
use crate::{driver::RecordKey, error::Result, job::membership::Role};

pub(crate) const PAGE: u64 = 1_024;
/// The number of the first member that another member adds. The creator's members have the numbers
/// from 0, and each of them is pending even before it has a mark. An added member gets its number
/// before it is stored, so it only counts once it has a mark.
pub(crate) const FIRST_ADDED: u64 = 1 << 40;
/// In the batch of a fan-out, the member number of the workflow's job that has fanned out.
pub(crate) const FAN_PARENT: u64 = 0;

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Page {
    pub(super) marks: Marks,
    pub(super) changed_at: u64,
}

/// Returns how many members of the creator a page has.
pub(super) fn initial_in(number: u64, head: &Head) -> usize {
    head.initial.saturating_sub(number * PAGE).min(PAGE) as usize
}

impl Page {
    pub(crate) fn mark_of(&self, member: u64) -> Mark {
        self.marks.get((member % PAGE) as usize)
    }

    pub(super) fn has_pending(&self, number: u64, head: &Head) -> bool {
        let mut counts = Counts::default();
        self.count(number, head, &mut counts);
        counts.pending > 0
    }

    fn count(&self, number: u64, head: &Head, counts: &mut Counts) {
        let initial = initial_in(number, head);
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

/// The pages that this process has just read or written, by their numbers.
#[derive(Debug, Default)]
pub(crate) struct SeenPages(Mutex<BTreeMap<u64, (Instant, Marks)>>);

impl SeenPages {
    /// Keeps the page of this member.
    pub(crate) fn keep(&self, member: u64, page: Page) {
        let mut pages = self.0.lock();
        pages.retain(|_, (at, _)| at.elapsed() < FRESH);
        pages.insert(member / PAGE, (Instant::now(), page.marks));
    }

    /// Returns whether a member was seen to be queued just now.
    pub(crate) fn is_queued(&self, member: u64) -> bool {
        self.0
            .lock()
            .get(&(member / PAGE))
            .is_some_and(|(at, marks)| {
                at.elapsed() < FRESH && marks.get((member % PAGE) as usize) == Mark::Queued
            })
    }

    /// Returns whether the first members of a page have all succeeded. Such marks of a batch never
    /// change.
    fn have_succeeded(&self, number: u64, members: usize) -> bool {
        let pages = self.0.lock();
        let marks = pages
            .get(&number)
            .and_then(|(_, marks)| marks.0.get(..members));
        marks.is_some_and(|marks| marks.iter().all(|mark| *mark == Mark::Succeeded))
    }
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
    pub(super) fn page_key(&self, number: u64) -> RecordKey {
        self.key(kinds::PAGE, number)
    }

    pub(crate) fn page_of(&self, member: u64) -> RecordKey {
        self.page_key(member / PAGE)
    }

    pub(crate) async fn mark_of(&self, member: u64) -> Result<Mark> {
        let page: Option<Page> = self.store()?.get(&self.page_of(member)).await?;
        Ok(page.unwrap_or_default().mark_of(member))
    }

    /// Returns the marks of members that are on one page.
    pub(crate) async fn marks_of(&self, members: std::ops::Range<u64>) -> Result<Vec<Mark>> {
        let key = self.page_key(members.start / PAGE);
        let page: Page = self.store()?.get(&key).await?.unwrap_or_default();
        Ok(members
            .map(|member| page.marks.get((member % PAGE) as usize))
            .collect())
    }

    /// Returns the marks of any members.
    pub(crate) async fn marks_among(&self, members: &[u64]) -> Result<Vec<Mark>> {
        let numbers = BTreeSet::from_iter(members.iter().map(|member| member / PAGE));
        let keys = Vec::from_iter(numbers.iter().map(|number| self.page_key(*number)));
        let pages = self.store()?.get_all::<Page>(&keys).await?;

        let pages = pages.into_iter().map(Option::unwrap_or_default);
        let pages = BTreeMap::from_iter(numbers.into_iter().zip(pages));
        let mark = |member: &u64| pages[&(member / PAGE)].mark_of(*member);
        Ok(members.iter().map(mark).collect())
    }

    /// Returns the marks of the first `count` members of the creator.
    pub(crate) async fn first_marks(&self, count: usize) -> Result<Marks> {
        let mut marks = Vec::with_capacity(count);
        for first in (0..count as u64).step_by(PAGE as usize) {
            marks.extend(self.marks_of(first..first + PAGE).await?);
        }
        marks.truncate(count);
        Ok(Marks(marks))
    }

    /// Returns the mark of a job itself, also if it has fanned out.
    pub(crate) async fn mark_of_job(&self, head: &Head, role: Role) -> Result<Mark> {
        match role {
            Role::Member(number) => self.mark_of(number).await,
            Role::Dependent(at) if head.dependents.get(at).has_fanned_out() => {
                self.fan(at).mark_of(FAN_PARENT).await
            }
            Role::Dependent(at) => Ok(head.dependents.get(at)),
            Role::Start => Ok(Mark::Unset),
        }
    }

    /// Returns whether a member on the last page of the creator has not ended.
    pub(crate) async fn is_last_page_pending(&self, head: &Head) -> Result<bool> {
        let Some(last) = head.initial.checked_sub(1) else {
            return Ok(false);
        };

        let page: Option<Page> = self.store()?.get(&self.page_of(last)).await?;
        Ok(page.unwrap_or_default().has_pending(last / PAGE, head))
    }

    /// Counts the members, and returns the time of the last change as well.
    pub(crate) async fn count_members(&self, head: &Head) -> Result<(Counts, u64)> {
        self.scan(head, false).await
    }

    /// Returns the counts if all members have ended.
    pub(crate) async fn counts_at_end(&self, head: &Head) -> Result<Option<Counts>> {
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

    /// Returns the counts and the time of the last change. With `stops_at_pending`, it skips pages:
    /// the time may be too early, and the counts are only complete if no member is pending.
    async fn scan(&self, head: &Head, stops_at_pending: bool) -> Result<(Counts, u64)> {
        let mut counts = Counts::default();
        let mut changed_at = head.changed_at;
        let mut pages = pages(head);

        // A rerun resets the marks of a fan-out.
        if stops_at_pending && head.parent.is_none() {
            pages.retain(|number| {
                let members = initial_in(*number, head);
                let is_known = members > 0 && self.seen.have_succeeded(*number, members);
                counts.succeeded += if is_known { members as u64 } else { 0 };
                !is_known
            });
        }

        // A pending member is most likely in the newest pages.
        let (newest, rest) = pages.split_at(pages.len().min(2));
        for numbers in iter::once(newest).chain(rest.chunks(CHUNK)) {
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

    pub(crate) fn page_keys(&self, head: &Head) -> Vec<RecordKey> {
        let numbers = pages(head).into_iter();
        numbers.map(|number| self.page_key(number)).collect()
    }

    pub(crate) async fn delete_pages(&self, head: &Head) -> Result<()> {
        self.store()?.forget(&self.page_keys(head)).await
    }
}
