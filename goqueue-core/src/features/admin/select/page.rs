//! Reads one page of one list of a selection from the backend.

use futures_util::{StreamExt, TryStreamExt, stream};

use super::{
    JobSelection, SelectedJob, State, by_key,
    condition::Condition,
    filter::peek_with_tag,
    reader::{AT_ONCE, not_a_position},
};
use crate::{
    driver::{Inspect, JobInfo, JobState, Page, PageRequest},
    error::Result,
    job::{JobId, QueueName},
    worker::monitor::runs::Fleet,
};

/// How the jobs of a list are found. Each way has its own form of [`PageRequest::after`].
enum Access<'a> {
    /// The driver lists all jobs. `after` is the driver's cursor.
    Scan,
    /// Each id is looked up. `after` is an index into the ids.
    Ids(&'a [JobId]),
    /// Each key is looked up. `after` is an index into the keys, and may have an id: see
    /// [`by_key::page`]. Dead letters are scanned.
    UniqueKeys(&'a [String]),
}

impl JobSelection {
    /// Returns whether the live jobs are looked up instead of listed.
    pub(super) fn has_index(&self) -> bool {
        !matches!(self.access(), Access::Scan)
    }

    /// Returns a tag that every selected job has.
    pub(super) fn required_tag(&self) -> Option<&str> {
        self.conditions.iter().find_map(|one| match one {
            Condition::Tag(tag) => Some(tag.as_str()),
            _ => None,
        })
    }

    fn access(&self) -> Access<'_> {
        let mut all = self.conditions.iter();
        let ids = all.clone().find(|one| matches!(one, Condition::Ids(_)));
        let found = ids.or_else(|| all.find(|one| matches!(one, Condition::UniqueKeys(_))));

        match found.filter(|_| self.backend.can_look_up()) {
            Some(Condition::Ids(ids)) => Access::Ids(ids),
            Some(Condition::UniqueKeys(keys)) => Access::UniqueKeys(keys),
            _ => Access::Scan,
        }
    }

    /// Reads a page of dead letters, whether they are selected or not.
    pub(super) async fn dead_page(
        &self,
        inspect: &dyn Inspect,
        name: &QueueName,
        request: PageRequest,
        is_newest_first: bool,
    ) -> Result<Page<SelectedJob>> {
        let Page { items, next } = match self.access() {
            Access::Ids(ids) => look_up(ids, &request, |id| inspect.dead_letter(name, *id)).await?,
            _ if is_newest_first => inspect.newest_dead_letters(name, request).await?,
            _ => inspect.dead_letters(name, request).await?,
        };

        let letters = items
            .into_iter()
            .map(|one| SelectedJob::of_dead(&self.backend, name, one));
        Ok(Page {
            items: letters.collect(),
            next,
        })
    }

    /// Reads a page of live jobs with their runs, whether they are selected or not. Also returns
    /// how many jobs the backend has left out because they do not contain `text`.
    pub(super) async fn live_page(
        &self,
        inspect: &dyn Inspect,
        name: &QueueName,
        state: JobState,
        text: Option<&str>,
        request: PageRequest,
    ) -> Result<(Page<SelectedJob>, u64)> {
        let backend = &self.backend;
        // Running jobs are few, and only a listing without a text passes a bounded number of
        // scheduled jobs to find them.
        let text = match text {
            Some(text) if state != JobState::Running => text,
            _ => "",
        };

        let mut skipped = 0;
        let Page { mut items, next } = match self.access() {
            Access::Ids(ids) => look_up(ids, &request, |id| inspect.job(name, *id)).await?,
            Access::UniqueKeys(keys) => by_key::page(backend, name, keys, &request).await?,
            Access::Scan => {
                // `text` is empty while the reader has paused its filter, since most jobs have the tag.
                // Plain pages are then faster than the index.
                let found = match self.required_tag() {
                    Some(tag) if !text.is_empty() => {
                        peek_with_tag(inspect, name, state, tag, request).await?
                    }
                    _ => inspect.peek_containing(name, state, text, request).await?,
                };
                skipped = found.skipped;
                found.page
            }
        };

        // Only its error tells a retrying job from a scheduled one. With uncorrected errors, a
        // change of the retrying jobs could hit healthy ones.
        let corrected = backend.correct_errors(&mut items).await;
        if !self.states.has(State::Scheduled) {
            corrected?;
        }

        let runs = self.runs(&items).await?;
        let jobs = items.into_iter().map(|job| {
            let run = runs.run_of(&job);
            SelectedJob::of_live(backend, name, job, run)
        });
        let items = jobs.collect();
        Ok((Page { items, next }, skipped))
    }

    /// Reads the reports of the workers if a job is running. Only a condition on the runs fails
    /// without them.
    async fn runs(&self, jobs: &[JobInfo]) -> Result<Fleet> {
        if jobs.iter().all(|job| job.state != JobState::Running) {
            return Ok(Fleet::default());
        }

        let mut conditions = self.conditions.iter();
        let are_needed = conditions.any(|one| matches!(one, Condition::RunningFor(_)));
        match self.backend.fleet().await {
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
