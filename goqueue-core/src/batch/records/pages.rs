//! The marks of the members of a batch, 1,024 per record.
//!
//! An end sets a mark and counts nothing up, so a job that ends twice counts once. The head is only checked when a page has no
//! pending member left, or a member is dead.
//!
//! A worker patches only the marks of its own members, so workers do not conflict. That takes a fixed layout: the fields sorted,
//! and a mark for each member. A page that differs, such as one of an earlier release, is rewritten whole. A new field has to
//! come before `marks`, so that the patches of this release fail.

use std::{collections::BTreeMap, iter};

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::{
    head::Head,
    kinds,
    ledger::{CHUNK, FRESH, Ledger},
    marks::{Counts, Mark, Marks},
};
use crate::{
    driver::{Record, RecordKey, RecordPatch},
    error::Result,
    job::membership::Role,
    store::{Attempt, UNTIL_DELETED, decode, until_written},
};

pub(crate) const PAGE: u64 = 1_024;
/// The first number of members that other members add. These count once they have a mark, those of the creator without.
pub(crate) const FIRST_ADDED: u64 = 1 << 40;
/// The number of pages that are changed at the same time.
const AT_ONCE: usize = 4;

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Page {
    marks: Marks,
    changed_at: u64,
}

/// Returns how many members of the creator a page has.
fn initial_in(number: u64, head: &Head) -> usize {
    head.initial.saturating_sub(number * PAGE).min(PAGE) as usize
}

impl Page {
    pub(crate) fn mark_of(&self, member: u64) -> Mark {
        self.marks.get((member % PAGE) as usize)
    }

    /// Makes room for the marks of all known members, and for some that may be added.
    fn widen(&mut self, number: u64, head: &Head) {
        let members = match number.checked_sub(FIRST_ADDED / PAGE) {
            Some(nth) => head.added.saturating_sub(nth * PAGE).min(PAGE) as usize,
            None => initial_in(number, head),
        };
        let width = members.max(self.marks.0.len()).next_power_of_two();
        self.marks.0.resize(width, Mark::Unset);
    }

    /// Returns the patch that changes the marks which differ from `before`.
    fn patch(&self, key: RecordKey, before: &Marks) -> RecordPatch {
        const START: &str = r#"{"changed_at":"#;
        const MARKS: &str = r#","marks":""#;
        let (time, marks) = (
            self.changed_at.to_string(),
            String::from(self.marks.clone()),
        );
        let whole = Record::new(format!(r#"{START}{time}{MARKS}{marks}","v":1}}"#));
        let mut patch = RecordPatch::new(key, whole, UNTIL_DELETED);
        let after_time = START.len() + time.len();
        patch.expected = vec![(0, START.into()), (after_time, MARKS.into())];
        patch.changes = vec![(START.len(), time.into())];
        let differs = |at: &usize| self.marks.get(*at) != before.get(*at);
        let changed = Vec::from_iter((0..marks.len()).filter(differs));
        for run in changed.chunk_by(|a, b| a + 1 == *b) {
            let bytes = |of: &Marks| Bytes::from_iter(run.iter().map(|at| of.get(*at) as u8));
            let at = after_time + MARKS.len() + run[0];
            patch.expected.push((at, bytes(before)));
            patch.changes.push((at, bytes(&self.marks)));
        }
        patch
    }

    fn has_pending(&self, number: u64, head: &Head) -> bool {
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

    /// Returns whether the first members of a page have all succeeded. Such marks never change.
    fn have_succeeded(&self, number: u64, members: usize) -> bool {
        let pages = self.0.lock();
        let marks = pages
            .get(&number)
            .and_then(|(_, marks)| marks.0.get(..members));
        marks.is_some_and(|marks| marks.iter().all(|mark| *mark == Mark::Succeeded))
    }
}

/// What setting marks has found.
pub(crate) struct Marked {
    /// A member had ended before.
    pub(crate) is_repeated: bool,
    /// Each changed page has a pending member, whose end will lead to the next check.
    pub(crate) has_pending: bool,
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
                self.fan(at).mark_of(0).await
            }
            Role::Dependent(at) => Ok(head.dependents.get(at)),
            Role::Start => Ok(Mark::Unset),
        }
    }

    /// Sets the marks of members, with one write per page. `head` may be outdated.
    pub(crate) async fn mark(&self, head: &Head, members: &[(u64, Mark)]) -> Result<Marked> {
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
        let (store, key, marks) = (self.store()?, &self.page_key(number), &marks);
        // The first attempt reads nothing, and expects the marks that such members mostly have.
        let mut usual = Marks::default();
        if number >= FIRST_ADDED / PAGE {
            let ends = marks.iter().filter(|(_, mark)| mark.has_ended());
            ends.for_each(|(at, _)| usual.set(*at, Mark::Queued));
        }
        let attempt = |usual: Option<Marks>| async move {
            let (before, entry) = match usual {
                Some(usual) => (usual, None),
                None => {
                    let entry = store.entry::<Page>(key.clone()).await?;
                    (entry.value.marks.clone(), Some(entry))
                }
            };
            let mut page = Page {
                marks: before.clone(),
                changed_at: self.roughly_now().await?,
            };
            let mut is_repeated = false;
            for (at, mark) in marks {
                is_repeated |= page.marks.record(*at, *mark);
            }
            if page.marks == before {
                return Ok(Attempt::Done((page, is_repeated)));
            }
            page.widen(number, head);
            let patch = page.patch(key.clone(), &before);
            let stored = match entry.filter(|entry| patch.to_write(entry.stored()).is_none()) {
                Some(mut entry) => {
                    entry.value = page;
                    let is_written = store.write_one(entry.write()).await?;
                    is_written.then_some(entry.value)
                }
                None => decode(key, store.patch(patch).await?.as_ref())?,
            };
            Ok(stored.map_or(Attempt::Conflict(None), |page| {
                Attempt::Done((page, is_repeated))
            }))
        };
        let (page, is_repeated) = until_written(Some(usual), attempt).await?;
        let has_pending = page.has_pending(number, head);
        self.seen.keep(number * PAGE, page);
        Ok(Marked {
            is_repeated,
            has_pending,
        })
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

    async fn scan(&self, head: &Head, stops_at_pending: bool) -> Result<(Counts, u64)> {
        let (mut counts, mut changed_at) = (Counts::default(), head.changed_at);
        let mut pages = pages(head);
        if stops_at_pending {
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

    pub(crate) async fn delete_pages(&self, head: &Head) -> Result<()> {
        let keys: Vec<_> = pages(head)
            .into_iter()
            .map(|number| self.page_key(number))
            .collect();
        self.store()?.forget(&keys).await
    }
}
