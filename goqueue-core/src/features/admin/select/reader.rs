//! Reads the lists of a selection one after the other, page by page. Its position is a text, so that another request can go on.

use std::collections::VecDeque;

use futures_util::{StreamExt, TryStreamExt, stream};

use super::{JobSelection, SelectedJob, State, by_key, condition::Condition};
use crate::{
    driver::{JobInfo, JobState, Page, PageRequest},
    error::{Error, Result},
    job::QueueName,
    worker::monitor::runs::Fleet,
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
    /// The lists that are left, the current one first.
    lists: VecDeque<(QueueName, State)>,
    after: Option<String>,
    /// Whether there is only one list. Its cursor is then the whole position.
    is_single: bool,
    page_size: usize,
    /// The time at which ages count.
    pub now: u64,
    /// Whether dead letters are read from the newest one.
    pub is_newest_first: bool,
    /// The number of jobs that it has read.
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
    /// Starts at the beginning, or at the [position](Reader::position) of an earlier reader of the same selection.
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
        let named = self.queues.iter().map(QueueName::new);
        let mut names = match &named.collect::<Result<Vec<_>>>()?[..] {
            [] => self.backend.inspect()?.queues().await?,
            [one] => vec![one.clone()],
            // No job is in two queues.
            _ => Vec::new(),
        };
        names.sort_unstable();
        if self.has_index() {
            // A lookup finds a live job in any state.
            states.dedup_by_key(|state| *state == State::Dead);
        }
        let lists_of = |name: QueueName| states.iter().map(move |state| (name.clone(), *state));
        let mut reader = Reader {
            selection: self.clone(),
            lists: names.into_iter().flat_map(lists_of).collect(),
            after: position.map(String::from),
            is_single: self.queues.len() == 1 && states.len() == 1,
            page_size: FIRST_PAGE,
            now: self.backend.now_millis(),
            is_newest_first: false,
            checked: 0,
            unreadable: 0,
        };
        if let Some(position) = position.filter(|_| !reader.is_single) {
            reader
                .skip_to(position)
                .ok_or_else(|| not_a_position(position))?;
        }
        Ok(reader)
    }

    /// Returns whether the live jobs are looked up instead of listed.
    pub(super) fn has_index(&self) -> bool {
        self.indexed().is_some()
    }

    /// Returns the condition by which jobs are looked up.
    fn indexed(&self) -> Option<&Condition> {
        let mut all = self.conditions.iter();
        let ids = all.clone().find(|one| matches!(one, Condition::Ids(_)));
        let found = ids.or_else(|| all.find(|one| matches!(one, Condition::UniqueKeys(_))));
        found.filter(|_| self.backend.can_look_up())
    }
}

impl Reader {
    fn skip_to(&mut self, position: &str) -> Option<()> {
        let (name, rest) = position.split_once('/')?;
        let (state, after) = rest.split_once('/')?;
        let is_it = |list: &(QueueName, State)| list.0.as_str() == name && list.1.as_str() == state;
        self.lists.drain(..self.lists.iter().position(is_it)?);
        self.after = Some(after.to_owned()).filter(|after| !after.is_empty());
        Some(())
    }

    /// Returns whether it has read all lists.
    #[must_use]
    pub fn is_done(&self) -> bool {
        self.lists.is_empty()
    }

    /// Returns where it would go on. `None` at its end, and may be at its beginning.
    #[must_use]
    pub fn position(&self) -> Option<String> {
        let (name, state) = self.lists.front()?;
        let after = self.after.as_deref().unwrap_or_default();
        if self.is_single {
            self.after.clone()
        } else {
            Some(format!("{name}/{state}/{after}"))
        }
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

    /// Reads one page of up to `most` jobs, and returns all of them, whether they are selected or not.
    pub async fn next_page(&mut self, most: usize) -> Result<Vec<SelectedJob>> {
        let Page { items, next } = self.read(self.page_size(most)).await?;
        self.adapt(&items);
        self.advance(items.len(), next);
        Ok(items)
    }

    /// Reads one page, and returns up to `most` jobs of it that are selected and meet `also`.
    pub(super) async fn next(&mut self, most: usize, also: Also<'_>) -> Result<Vec<SelectedJob>> {
        let is_of_retries = self
            .lists
            .front()
            .is_some_and(|list| list.1 == State::Retrying);
        let takes_all = self.selection.conditions.is_empty() && !is_of_retries;
        // A page of lookups has no cursor in its middle.
        let ends_at_most = (takes_all || self.selection.has_index()) && most < usize::MAX;
        let limit = self.page_size(if ends_at_most { most } else { UNPAGED });
        let Page { items, mut next } = self.read(limit).await?;
        self.adapt(&items);
        let mut found = Vec::new();
        let mut passed = 0;
        for job in items {
            if found.len() >= most {
                // A page that ends with the last match has the cursor to go on from.
                next = self.read(passed).await?.next;
                break;
            }
            passed += 1;
            match self.selection.matches(&job, self.now) {
                Some(true) if also(&job) => found.push(job),
                Some(_) => {}
                None => self.unreadable += 1,
            }
        }
        self.advance(passed, next);
        Ok(found)
    }

    fn adapt(&mut self, page: &[SelectedJob]) {
        let bytes = page.iter().map(SelectedJob::size).sum();
        self.page_size = next_page_size(self.page_size, page.len(), bytes);
    }

    fn advance(&mut self, jobs: usize, next: Option<String>) {
        self.checked += jobs as u64;
        self.after = next;
        if self.after.is_none() {
            self.lists.pop_front();
        }
    }

    async fn read(&self, limit: usize) -> Result<Page<SelectedJob>> {
        let backend = &self.selection.backend;
        let inspect = backend.inspect()?;
        let Some((name, state)) = self.lists.front() else {
            return Ok(Page {
                items: Vec::new(),
                next: None,
            });
        };
        let request = PageRequest {
            limit,
            after: self.after.clone(),
        };
        let Some(state) = state.stored() else {
            let Page { items, next } = match self.selection.indexed() {
                Some(Condition::Ids(ids)) => {
                    look_up(ids, &request, |id| inspect.dead_letter(name, *id)).await?
                }
                _ if self.is_newest_first => inspect.newest_dead_letters(name, request).await?,
                _ => inspect.dead_letters(name, request).await?,
            };
            let letters = items
                .into_iter()
                .map(|one| SelectedJob::of_dead(backend, name, one));
            return Ok(Page {
                items: letters.collect(),
                next,
            });
        };
        let Page { mut items, next } = match self.selection.indexed() {
            Some(Condition::Ids(ids)) => {
                look_up(ids, &request, |id| inspect.job(name, *id)).await?
            }
            Some(Condition::UniqueKeys(keys)) => {
                by_key::page(backend, name, keys, &request).await?
            }
            _ => inspect.quick_peek(name, state, request).await?,
        };
        let checked = backend.correct_errors(&mut items).await;
        // Without that check, a change of the retrying jobs could hit healthy ones.
        if !self.selection.states.has(State::Scheduled) {
            checked?;
        }
        let runs = self.runs(&items).await?;
        let jobs = items.into_iter().map(|job| {
            let run = runs.run_of(&job);
            SelectedJob::of_live(backend, name, job, run)
        });
        Ok(Page {
            items: jobs.collect(),
            next,
        })
    }

    /// Reads the reports of the workers if a job is running. Only a condition on the runs fails without them.
    async fn runs(&self, jobs: &[JobInfo]) -> Result<Fleet> {
        if jobs.iter().all(|job| job.state != JobState::Running) {
            return Ok(Fleet::default());
        }
        let mut conditions = self.selection.conditions.iter();
        let are_needed = conditions.any(|one| matches!(one, Condition::RunningFor(_)));
        match self.selection.backend.fleet().await {
            Err(_) if !are_needed => Ok(Fleet::default()),
            read => read,
        }
    }
}

/// Looks up one page of `all`. Its cursor is a position in that list.
async fn look_up<'a, K, T, F: Future<Output = Result<Option<T>>>>(
    all: &'a [K],
    page: &PageRequest,
    find: impl Fn(&'a K) -> F,
) -> Result<Page<T>> {
    let after = page.after.as_deref().unwrap_or("0");
    let start = after.parse().ok().filter(|start| *start <= all.len());
    let start: usize = start.ok_or_else(|| not_a_position(after))?;
    let end = all.len().min(start + page.limit);
    let lookups = stream::iter(Vec::from_iter(all[start..end].iter().map(find)));
    let found: Vec<_> = lookups.buffered(AT_ONCE).try_collect().await?;
    Ok(Page {
        items: Vec::from_iter(found.into_iter().flatten()),
        next: (end < all.len()).then(|| end.to_string()),
    })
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
