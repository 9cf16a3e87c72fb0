//! Moves waiting jobs to another queue of the same backend.
//!
//! The driver moves all jobs of a call or none. So a call that it refuses is split, until only the
//! jobs that have to stay are left. A *unit* is never split: it is all jobs of one ordering key, or
//! a single job without one.

use std::{collections::BTreeMap, time::Duration};

use futures_util::{StreamExt, TryStreamExt, stream};
use serde_json::value::RawValue;
use tokio::time::sleep;

use super::{
    action::transfer,
    chosen::{Entry, NO_KEY},
};
use crate::{
    control::{Cancellations, cancellations_key, exempt_from_names, is_requeued},
    driver::{JobState, MovedJob},
    error::Result,
    job::{Envelope, JobId, QueueName},
    queue::Queue,
};

/// The most jobs and bytes of one ordering key.
const MOST_JOBS: usize = 10_000;
const MOST_BYTES: usize = 16 << 20;
/// The most bytes of a call with several keys or unrelated jobs.
const CALL_BYTES: usize = 2 << 20;
const AT_ONCE: usize = 16;
/// The pause before the second try of jobs that were refused. A claim may have locked them for a
/// moment.
const PAUSE: Duration = Duration::from_millis(50);

/// A job that may move.
struct Candidate {
    /// The hash of its ordering key, or `NO_KEY`.
    key: u64,
    job: MovedJob,
    size: usize,
    /// The time of the cancellation by name in the target that would apply to it.
    cancelled_at: Option<u64>,
}

/// Returns the number of jobs that have moved. `jobs` are sorted by their keys.
pub(super) async fn move_jobs(
    backend: &Queue,
    from: &QueueName,
    to: &QueueName,
    jobs: &[Entry],
) -> Result<u64> {
    let together = |one: u64, other: u64| one != NO_KEY && one == other;
    let units = jobs.chunk_by(|one, other| together(one.0, other.0));
    let jobs = Vec::from_iter(
        units
            .filter(|unit| unit.len() <= MOST_JOBS)
            .flatten()
            .copied(),
    );

    let candidates = candidates(backend, from, to, &jobs).await?;
    if candidates.is_empty() {
        return Ok(0);
    }

    if let Some(store) = backend.optional_store() {
        backend.note_move(from, to).await?;
        let cancelled = candidates
            .iter()
            .filter_map(|one| Some((one.job.id, one.cancelled_at?)));
        exempt_from_names(store, to, &Vec::from_iter(cancelled)).await?;
    }

    let units = candidates.chunk_by(|one, other| together(one.key, other.key));
    let units = Vec::from_iter(units.filter(|unit| size(&[unit]) <= MOST_BYTES || unit.len() == 1));

    let mut refused = move_units(backend, from, to, &units).await?;
    if !refused.is_empty() {
        sleep(PAUSE).await;
        refused = move_units(backend, from, to, &refused).await?;
    }

    let count = |units: &[&[Candidate]]| units.iter().map(|unit| unit.len() as u64).sum::<u64>();
    Ok(count(&units) - count(&refused))
}

fn size(units: &[&[Candidate]]) -> usize {
    units.iter().copied().flatten().map(|job| job.size).sum()
}

/// Moves each unit as a whole, in order. Returns those that the driver has refused.
async fn move_units<'a>(
    backend: &Queue,
    from: &QueueName,
    to: &QueueName,
    units: &[&'a [Candidate]],
) -> Result<Vec<&'a [Candidate]>> {
    let driver = transfer(backend, "moving jobs to another queue")?;
    let mut refused = Vec::new();
    let mut parts = vec![units];

    while let Some(part) = parts.pop() {
        let jobs = Vec::from_iter(part.iter().copied().flatten().map(|one| one.job.clone()));
        let fits = part.len() == 1 || size(part) <= CALL_BYTES;
        if fits && driver.move_jobs(from, to, &jobs).await? {
            continue;
        }

        match part.split_at(part.len() / 2) {
            ([], single) => refused.extend(single),
            (first, second) => parts.extend([second, first]),
        }
    }

    Ok(refused)
}

/// Looks the jobs up, and leaves out those that have to stay.
async fn candidates(
    backend: &Queue,
    from: &QueueName,
    to: &QueueName,
    jobs: &[Entry],
) -> Result<Vec<Candidate>> {
    let store = backend.optional_store();
    let mut lists = [Cancellations::default(), Cancellations::default()];
    for (list, queue) in lists.iter_mut().zip([from, to]) {
        if let Some(store) = store {
            *list = store
                .get(&cancellations_key(queue))
                .await?
                .unwrap_or_default();
        }
    }
    let [in_source, in_target] = &lists;

    let candidate = async |(key, id): Entry| {
        let found = backend.look_up(from, id).await?;
        let Some(info) = found.filter(|info| info.state != JobState::Running) else {
            return Ok(None);
        };
        let envelope = Envelope::decode(&info.body).ok();
        let Some(envelope) = envelope.filter(|job| job.not_understood().is_none()) else {
            return Ok(None);
        };

        let is_cancelled = match store.zip(in_source.by_name(&envelope)) {
            Some((store, time)) => !is_requeued(store, id, time).await?,
            None => in_source.has_job(id),
        };
        let job = moved_job(id, &info.body).filter(|_| !is_cancelled);
        Result::<_>::Ok(job.map(|job| Candidate {
            key,
            job,
            size: info.body.len(),
            cancelled_at: in_target.by_name(&envelope),
        }))
    };

    let lookups = Vec::from_iter(jobs.iter().copied().map(candidate));
    let found = stream::iter(lookups)
        .buffered(AT_ONCE)
        .try_collect::<Vec<_>>()
        .await?;
    Ok(Vec::from_iter(found.into_iter().flatten()))
}

/// Finds the name of the queue in the stored bytes. Encoding the envelope again would drop the
/// fields of newer versions.
fn moved_job(id: JobId, body: &[u8]) -> Option<MovedJob> {
    let fields: BTreeMap<String, &RawValue> = serde_json::from_slice(body).ok()?;
    let quoted = fields.get("queue")?.get();
    let quote = quoted.as_ptr().addr().checked_sub(body.as_ptr().addr())?;
    Some(MovedJob::new(id, body.len().checked_sub(quote)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_queue_of_the_envelope_is_renamed() {
        let [mail, bulk] = ["mail", "bulk-mail"].map(|name| QueueName::new(name).unwrap());
        let body = br#"{"payload": {"queue":"mail"}, "queue" : "mail", "later":"mail"}"#;
        let job = moved_job(JobId::new(), body).unwrap();

        assert_eq!(
            job.renamed(body, &mail, &bulk).unwrap(),
            br#"{"payload": {"queue":"mail"}, "queue" : "bulk-mail", "later":"mail"}"#
        );
        assert_eq!(job.renamed(body, &bulk, &mail), None);
        assert_eq!(job.renamed(b"{}", &mail, &bulk), None);
    }
}
