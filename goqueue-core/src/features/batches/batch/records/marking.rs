//! Sets the marks of members in their pages.
//!
//! A worker patches only the bytes of its own members, so workers do not conflict. That takes a
//! fixed layout, with one character for each member:
//!
//! ```text
//! {"changed_at":TIME,"marks":"MARKS","v":1}
//! ```
//!
//! A patch checks the texts before `TIME` and `MARKS`, and fails on a page that differs, such as
//! one with fewer fields. That page is then rewritten whole. A new field has to come before
//! `marks`, so that the patches of this release fail.

use std::{collections::BTreeMap, future::ready};

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};

use super::{
    head::Head,
    ledger::Ledger,
    marks::{Mark, Marks},
    pages::{FIRST_ADDED, PAGE, Page, initial_in},
};
use crate::{
    driver::{Record, RecordKey, RecordPatch},
    error::Result,
    store::{Attempt, Entry, Store, UNTIL_DELETED, decode, until_written},
};

/// The number of pages that are changed at the same time.
const AT_ONCE: usize = 4;

const BEFORE_TIME: &str = r#"{"changed_at":"#;
const BEFORE_MARKS: &str = r#","marks":""#;
const AFTER_MARKS: &str = r#"","v":1}"#;

/// What setting marks has found.
pub(crate) struct Marked {
    /// A member had ended before.
    pub(crate) is_repeated: bool,
    /// Each changed page has a pending member, whose end will lead to the next check.
    pub(crate) has_pending: bool,
}

/// The new marks for one page.
struct Change<'a> {
    head: &'a Head,
    /// The number of the page.
    number: u64,
    /// Each with the position of its member on the page.
    marks: Vec<(usize, Mark)>,
}

/// Where an attempt gets the marks that the page has now.
#[derive(Clone, Copy)]
enum Basis {
    /// It [expects](Change::usual_marks) them, which saves a read. The patch fails if they are
    /// different.
    Usual,
    /// It reads the page. Every attempt after a conflict does so.
    Read,
}

impl Change<'_> {
    /// Returns the marks that these members have unless they have ended before: none for those of
    /// the creator, and `Queued` for added ones that end now.
    fn usual_marks(&self) -> Marks {
        let mut usual = Marks::default();
        if self.number >= FIRST_ADDED / PAGE {
            let ends = self.marks.iter().filter(|(_, mark)| mark.has_ended());
            ends.for_each(|(at, _)| usual.set(*at, Mark::Queued));
        }
        usual
    }

    /// Sets the new marks in `marks`. Returns whether one of these members had ended before.
    fn apply_to(&self, marks: &mut Marks) -> bool {
        let mut is_repeated = false;
        for (at, mark) in &self.marks {
            is_repeated |= marks.record(*at, *mark);
        }
        is_repeated
    }
}

impl Page {
    /// Makes room for the marks of all known members, and for some that may be added.
    fn widen(&mut self, number: u64, head: &Head) {
        let members = match number.checked_sub(FIRST_ADDED / PAGE) {
            Some(nth) => head.added.saturating_sub(nth * PAGE).min(PAGE) as usize,
            None => initial_in(number, head),
        };

        let width = members.max(self.marks.0.len()).next_power_of_two();
        self.marks.0.resize(width, Mark::Unset);
    }

    /// Returns the patch that changes the marks which differ from `before`. If the page does not
    /// exist, it stores all of this one.
    fn patch(&self, key: RecordKey, before: &Marks) -> RecordPatch {
        let time = self.changed_at.to_string();
        let marks = String::from(self.marks.clone());
        let whole = format!("{BEFORE_TIME}{time}{BEFORE_MARKS}{marks}{AFTER_MARKS}");

        let time_at = BEFORE_TIME.len();
        let after_time = time_at + time.len();
        let marks_at = after_time + BEFORE_MARKS.len();

        let mut patch = RecordPatch::new(key, Record::new(whole), UNTIL_DELETED);
        patch.expected = vec![(0, BEFORE_TIME.into()), (after_time, BEFORE_MARKS.into())];
        patch.changes = vec![(time_at, time.into())];

        let differs = |at: &usize| self.marks.get(*at) != before.get(*at);
        let changed = Vec::from_iter((0..marks.len()).filter(differs));
        for adjacent in changed.chunk_by(|a, b| a + 1 == *b) {
            let bytes = |of: &Marks| Bytes::from_iter(adjacent.iter().map(|at| of.get(*at) as u8));
            let offset = marks_at + adjacent[0];
            patch.expected.push((offset, bytes(before)));
            patch.changes.push((offset, bytes(&self.marks)));
        }

        patch
    }
}

impl Ledger {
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
            .map(|(number, marks)| {
                self.mark_page(Change {
                    head,
                    number,
                    marks,
                })
            })
            .collect();
        let marked: Vec<_> = stream::iter(changes)
            .buffer_unordered(AT_ONCE)
            .try_collect()
            .await?;

        Ok(Marked {
            is_repeated: marked.iter().any(|page| page.is_repeated),
            // Every page must have a pending member, since any of these writes may have been the
            // last one of the batch.
            has_pending: marked.iter().all(|page| page.has_pending),
        })
    }

    /// Replaces the marks of members with what `change` returns for them, even if they have ended.
    pub(crate) async fn reset_marks(
        &self,
        head: &Head,
        members: &[u64],
        change: impl Fn(Mark) -> Mark,
    ) -> Result<()> {
        let mut members = members.to_vec();
        members.sort_unstable();
        let now = self.roughly_now().await?;

        for members in members.chunk_by(|one, next| one / PAGE == next / PAGE) {
            let number = members[0] / PAGE;
            let reset = |mut entry: Entry<Page>| {
                let page = &mut entry.value;
                let mut is_changed = false;
                for member in members {
                    let before = page.mark_of(*member);
                    is_changed |= change(before) != before;
                    page.marks.set((member % PAGE) as usize, change(before));
                }

                page.changed_at = now;
                page.widen(number, head);
                ready(Ok((is_changed.then(|| entry.write()), ())))
            };
            self.store()?.update(self.page_key(number), reset).await?;
        }
        Ok(())
    }

    /// Sets the marks of one page. Keeps the page in `seen`, which may save `counts_at_end` a read.
    async fn mark_page(&self, change: Change<'_>) -> Result<Marked> {
        let attempt = |basis| self.try_to_mark(&change, basis);
        let (page, is_repeated) = until_written(Basis::Usual, attempt).await?;

        let has_pending = page.has_pending(change.number, change.head);
        self.seen.keep(change.number * PAGE, page);
        Ok(Marked {
            is_repeated,
            has_pending,
        })
    }

    /// Returns the page after the change, and whether one of its members had ended before.
    async fn try_to_mark(
        &self,
        change: &Change<'_>,
        basis: Basis,
    ) -> Result<Attempt<(Page, bool), Basis>> {
        let store = self.store()?;
        let key = self.page_key(change.number);
        let entry: Option<Entry<Page>> = match basis {
            Basis::Usual => None,
            Basis::Read => Some(store.entry(key.clone()).await?),
        };
        let before = match &entry {
            Some(entry) => entry.value.marks.clone(),
            None => change.usual_marks(),
        };

        let mut page = Page {
            marks: before.clone(),
            changed_at: self.roughly_now().await?,
        };
        let is_repeated = change.apply_to(&mut page.marks);

        // Only marks that were read can be unchanged. A guessed mark is `Unset`, or `Queued` for a
        // member that ends, so the new mark differs and the patch checks the guess.
        if page.marks == before {
            return Ok(Attempt::Done((page, is_repeated)));
        }

        page.widen(change.number, change.head);
        let stored = write_page(store, &key, page, &before, entry).await?;

        Ok(match stored {
            Some(page) => Attempt::Done((page, is_repeated)),
            None => Attempt::Conflict(Basis::Read),
        })
    }
}

/// Stores `page` with a patch if possible, and otherwise whole. `entry` is the record that has the
/// marks `before`, or `None` if they were guessed.
///
/// Returns the stored page, which also has the marks of other workers. `None` is a conflict: the
/// record was not as expected, and the caller has to read it.
async fn write_page(
    store: Store<'_>,
    key: &RecordKey,
    page: Page,
    before: &Marks,
    entry: Option<Entry<Page>>,
) -> Result<Option<Page>> {
    let patch = page.patch(key.clone(), before);
    match entry {
        // The stored page has another layout, or is too short for these members.
        Some(mut entry) if patch.to_write(entry.stored()).is_none() => {
            entry.value = page;
            let is_written = store.write_one(entry.write()).await?;
            Ok(is_written.then_some(entry.value))
        }
        _ => decode(key, store.patch(patch).await?.as_ref()),
    }
}
