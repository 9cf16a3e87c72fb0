//! Reads the lists of a selection one after the other, page by page. Its position is a text, so
//! that another request can go on.

use super::{
    JobSelection, SelectedJob, State,
    cursor::{Cursor, List},
    filter::Filter,
};
use crate::{
    driver::{Page, PageRequest},
    error::{Error, Result},
    job::QueueName,
};

/// The size of a page on backends that go through all dead letters for each one.
const UNPAGED: usize = 10_000;
/// A page has about this many bytes at most, since jobs can be large.
const PAGE_BYTES: usize = 2 << 20;
const FIRST_PAGE: usize = 8;
const LARGEST_PAGE: usize = 1_000;
/// The number of lookups at the same time.
pub(super) const AT_ONCE: usize = 16;

/// A further condition of the caller.
pub(super) type Also<'a> = &'a mut (dyn FnMut(&SelectedJob) -> bool + Send);

/// One pass through the lists of a selection.
#[derive(Debug)]
pub struct Reader {
    selection: JobSelection,
    cursor: Cursor,
    /// Follows the size of the jobs in the last page.
    page_size: usize,
    filter: Option<Filter>,
    /// The time at which ages count.
    pub now: u64,
    /// Whether dead letters are read from the newest one.
    pub is_newest_first: bool,
    /// The number of jobs that it has read, or that the backend has left out for it.
    pub checked: u64,
    /// How many of them are left out because their payload cannot be decoded.
    pub unreadable: u64,
}

pub(super) fn not_a_position(given: &str) -> Error {
    Error::Invalid {
        what: "cursor",
        given: given.into(),
        allowed: "the `next` of an earlier request",
    }
}

impl JobSelection {
    /// Starts at the beginning, or at the [position](Reader::position) of an earlier reader of the
    /// same selection.
    #[doc(hidden)]
    pub async fn reader(&self, position: Option<&str>) -> Result<Reader> {
        self.reader_of(self.states.lists(), position).await
    }

    /// Like [`reader`](Self::reader), but reads the lists of each queue in the order of `states`.
    pub(super) async fn reader_of(
        &self,
        mut states: Vec<State>,
        position: Option<&str>,
    ) -> Result<Reader> {
        self.check()?;
        let names = self.queues_to_read().await?;
        if self.has_index() {
            // A lookup finds a live job in any state.
            states.dedup_by_key(|state| *state == State::Dead);
        }

        let lists_of = |name: QueueName| {
            states.iter().map(move |&state| List {
                queue: name.clone(),
                state,
            })
        };
        let is_single = self.queues.len() == 1 && states.len() == 1;
        let mut cursor = Cursor::new(names.into_iter().flat_map(lists_of).collect(), is_single);
        if let Some(position) = position {
            cursor
                .skip_to(position)
                .ok_or_else(|| not_a_position(position))?;
        }

        Ok(Reader {
            selection: self.clone(),
            cursor,
            page_size: FIRST_PAGE,
            filter: Filter::of(&self.conditions),
            now: self.backend.now_millis(),
            is_newest_first: false,
            checked: 0,
            unreadable: 0,
        })
    }

    /// Returns the queues that may have selected jobs, sorted by name.
    async fn queues_to_read(&self) -> Result<Vec<QueueName>> {
        let named = self.queues.iter().map(QueueName::new);
        let mut names = match &named.collect::<Result<Vec<_>>>()?[..] {
            [] => self.backend.inspect()?.queues().await?,
            [one] => vec![one.clone()],
            // A job has to meet all conditions, and none is in two queues.
            _ => Vec::new(),
        };

        names.sort_unstable();
        Ok(names)
    }
}

impl Reader {
    /// Returns whether it has read all lists.
    #[must_use]
    pub fn is_done(&self) -> bool {
        self.cursor.list().is_none()
    }

    /// Returns where it would go on. `None` at its end, and may be at its beginning.
    #[must_use]
    pub fn position(&self) -> Option<String> {
        self.cursor.encode()
    }

    /// Returns the size of the next page, and at most `most`.
    #[must_use]
    pub fn page_size(&self, most: usize) -> usize {
        if self.selection.backend.can_look_up() {
            self.page_size.min(most).max(1)
        } else {
            most
        }
    }

    /// Reads one page of up to `most` jobs, and returns all of them, whether they are selected or
    /// not. If the selection has a tag, the backend may skip the jobs without it.
    pub async fn next_page(&mut self, most: usize) -> Result<Vec<SelectedJob>> {
        let text = match self.selection.required_tag() {
            Some(_) => self.filter.as_ref().and_then(Filter::text),
            None => None,
        };

        let (Page { items, next }, skipped) = self.read(self.page_size(most), text).await?;
        self.checked += skipped;
        self.adapt_page_size(&items);
        self.advance(items.len(), next);
        Ok(items)
    }

    /// Reads one page, and returns up to `most` jobs of it that are selected and meet `also`.
    pub(super) async fn next(&mut self, most: usize, also: Also<'_>) -> Result<Vec<SelectedJob>> {
        let limit = self.page_size_to_find(most);
        let text = self.filter.as_ref().and_then(Filter::text);
        let text = text.map(String::from);
        let (Page { items, mut next }, mut skipped) = self.read(limit, text.as_deref()).await?;

        self.adapt_page_size(&items);
        if let Some(filter) = &mut self.filter {
            filter.note(&items, limit);
        }

        let mut found = Vec::new();
        let mut passed = 0;
        for job in items {
            if found.len() >= most {
                // A driver only gives a cursor for the end of a page, so this reads a shorter page
                // that ends here.
                (Page { next, .. }, skipped) = self.read(passed, text.as_deref()).await?;
                break;
            }

            passed += 1;
            match self.selection.matches(&job, self.now) {
                Some(true) if also(&job) => found.push(job),
                Some(_) => {}
                None => self.unreadable += 1,
            }
        }

        self.checked += skipped;
        self.advance(passed, next);
        Ok(found)
    }

    /// Returns how many jobs to read in order to find up to `most` selected ones.
    fn page_size_to_find(&self, most: usize) -> usize {
        let is_of_retries = self
            .cursor
            .list()
            .is_some_and(|list| list.state == State::Retrying);
        let takes_all = self.selection.conditions.is_empty() && !is_of_retries;

        // A page of lookups has no cursor in its middle.
        let ends_at_most = (takes_all || self.selection.has_index()) && most < usize::MAX;
        self.page_size(if ends_at_most { most } else { UNPAGED })
    }

    fn adapt_page_size(&mut self, page: &[SelectedJob]) {
        let bytes = page.iter().map(SelectedJob::size).sum();
        self.page_size = next_page_size(self.page_size, page.len(), bytes);
    }

    fn advance(&mut self, jobs: usize, next: Option<String>) {
        self.checked += jobs as u64;
        self.cursor.advance(next);
    }

    /// Reads the page at the cursor, without moving the cursor. Also returns how many jobs the
    /// backend has left out because they do not contain `text`.
    async fn read(&self, limit: usize, text: Option<&str>) -> Result<(Page<SelectedJob>, u64)> {
        let selection = &self.selection;
        let inspect = selection.backend.inspect()?;
        let Some(List { queue, state }) = self.cursor.list() else {
            let items = Vec::new();
            return Ok((Page { items, next: None }, 0));
        };

        let request = PageRequest {
            limit,
            after: self.cursor.after(),
        };
        match state.stored() {
            Some(state) => {
                let page = selection.live_page(inspect, queue, state, text, request);
                page.await
            }
            None => {
                let page = selection.dead_page(inspect, queue, request, self.is_newest_first);
                Ok((page.await?, 0))
            }
        }
    }
}

/// Returns the size of the page that follows one of `jobs` with `bytes` in all.
fn next_page_size(size: usize, jobs: usize, bytes: usize) -> usize {
    let average = (bytes / jobs.max(1)).max(1);
    (PAGE_BYTES / average).clamp(1, LARGEST_PAGE.min(size * 4))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_of_large_jobs_are_small() {
        assert_eq!(next_page_size(8, 8, 800), 32);
        assert_eq!(next_page_size(32, 32, 32_000_000), 2);
        assert_eq!(next_page_size(2, 2, 16_000_000), 1);
    }
}
