//! Finds the live jobs that were enqueued with some unique keys.
//!
//! The backend has an index of the job that holds a key. With `unique_until_started` or `replace`,
//! further jobs may have been enqueued with that key. These jobs share an ordering key, by which
//! they are found. It is the holder's ordering key, or else it is derived from the unique key.

use std::collections::BTreeMap;

use futures_util::{StreamExt, TryStreamExt, stream};

use super::reader::{AT_ONCE, not_a_position};
use crate::{
    driver::{Feature, Inspect, JobInfo, KeySearch, Page, PageRequest, Routing},
    error::Result,
    job::{Envelope, JobId, QueueName, reserved::ordering_key_of},
    queue::Queue,
};

/// Where a job is in the list: the position of its key, and its id.
type Place = (usize, JobId);

struct Lookup<'a> {
    inspect: &'a dyn Inspect,
    routing: &'a dyn Routing,
    queue: &'a QueueName,
}

/// Returns one page of the jobs of sorted keys. Its cursor is the position of a key, followed by
/// the last id if the page ends among the jobs of that key.
pub(super) async fn page(
    backend: &Queue,
    queue: &QueueName,
    keys: &[String],
    page: &PageRequest,
) -> Result<Page<JobInfo>> {
    let routing = backend.driver().routing_for(Feature::Replace);
    let lookup = Lookup {
        inspect: backend.inspect()?,
        routing: routing.ok_or_else(|| backend.unsupported("finding a job by its unique key"))?,
        queue,
    };

    let cursor = page.after.as_deref().unwrap_or("0");
    let parsed = parse(cursor).filter(|(start, _)| *start <= keys.len());
    let (start, last_id) = parsed.ok_or_else(|| not_a_position(cursor))?;
    let end = keys.len().min(start + page.limit);

    let mut jobs = lookup.jobs(&keys[start..end]).await?;
    jobs.retain(|(at, id), _| *at > 0 || Some(*id) > last_id);

    let next = match jobs.keys().nth(page.limit.saturating_sub(1)) {
        Some((at, id)) if jobs.len() > page.limit => Some(format!("{}.{id}", start + at)),
        _ => (end < keys.len()).then(|| end.to_string()),
    };
    let items = Vec::from_iter(jobs.into_values().take(page.limit));
    Ok(Page { items, next })
}

fn parse(cursor: &str) -> Option<(usize, Option<JobId>)> {
    match cursor.split_once('.') {
        Some((start, id)) => Some((start.parse().ok()?, Some(id.parse().ok()?))),
        None => Some((cursor.parse().ok()?, None)),
    }
}

impl Lookup<'_> {
    async fn jobs(&self, keys: &[String]) -> Result<BTreeMap<Place, JobInfo>> {
        let lookups = Vec::from_iter(keys.iter().map(|key| self.by_index(key)));
        let found = stream::iter(lookups)
            .buffered(AT_ONCE)
            .try_collect::<Vec<_>>()
            .await?;

        let mut jobs = BTreeMap::new();
        for (at, of_key) in found.into_iter().enumerate() {
            jobs.extend(of_key.into_iter().map(|job| ((at, job.id), job)));
        }
        Ok(jobs)
    }

    /// Returns the holder of a key, and the other jobs with the ordering key that they are expected
    /// to have. The holder comes first, since it may start and give up the key meanwhile.
    async fn by_index(&self, key: &str) -> Result<Vec<JobInfo>> {
        let holder = match self.routing.key_holder(self.queue, key).await? {
            Some(id) => self.inspect.job(self.queue, id).await?,
            None => None,
        };

        let shared = holder.as_ref().and_then(envelope);
        let shared = shared.filter(|job| job.is_debounced || job.is_unique_until_started());
        let (ordering_key, known) = match shared.and_then(|job| job.ordering_key) {
            Some(shared) => (shared, holder.as_ref().map(|job| job.id)),
            None => (ordering_key_of(key), None),
        };

        let search = KeySearch {
            queue: self.queue,
            ordering_key: &ordering_key,
            known,
            unique_key: key,
        };
        let mut ids = self.routing.search_keys(&search).await?;
        ids.retain(|id| Some(*id) != known);

        let lookups = Vec::from_iter(ids.iter().map(|id| self.inspect.job(self.queue, *id)));
        let found = stream::iter(lookups)
            .buffered(AT_ONCE)
            .try_collect::<Vec<_>>()
            .await?;
        Ok(Vec::from_iter(found.into_iter().chain([holder]).flatten()))
    }
}

fn envelope(job: &JobInfo) -> Option<Envelope> {
    Envelope::decode(&job.body).ok()
}
