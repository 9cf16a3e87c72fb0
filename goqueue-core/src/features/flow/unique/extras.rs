//! Merges the *extra jobs* that overlapping transactions store for one key with
//! `unique_until_started`.
//!
//! Extra jobs have no unique key in the backend, and wait behind each other because of their
//! ordering key. When an extra job starts, its worker removes the extra jobs with the same name and
//! unique key, except the newest. The starting job does their work before any job that waits behind
//! them. It cannot replace the newest too: it may be a retry, whose steps do not run again.

use std::{cmp::Reverse, collections::BTreeSet};

use bytes::Bytes;

use crate::{
    driver::{Routing, is_extra},
    error::Result,
    job::{Envelope, JobId, QueueName},
};

/// The most jobs per call.
const PAGE: usize = 256;

pub(super) async fn merge(
    routing: &dyn Routing,
    queue: &QueueName,
    starting: &Envelope,
    now: u64,
) -> Result<()> {
    let Some(ordering_key) = &starting.ordering_key else {
        return Ok(());
    };

    loop {
        let blocked = routing.blocked_jobs(queue, ordering_key, PAGE).await?;
        let ids = redundant(&blocked, starting, now);
        if ids.is_empty() || routing.remove_blocked(queue, &ids).await? < PAGE / 2 {
            return Ok(());
        }
    }
}

/// Returns the extra jobs whose work is covered by a newer job. A tracked job stays, since its
/// caller may wait for its result.
///
/// The newer job has the same priority. It also has the same delay, or both are due, as are jobs
/// that were enqueued for one time.
fn redundant(bodies: &[Bytes], starting: &Envelope, now: u64) -> Vec<JobId> {
    // The starting job is due, even if this worker's clock is behind. Due times are rounded to a
    // millisecond.
    let now = now.max(starting.first_due_at().saturating_add(1));

    let extras = bodies.iter().filter(|body| is_extra(body));
    let mut jobs = Vec::from_iter(extras.filter_map(|body| Envelope::decode(body).ok()));
    jobs.retain(|job| job.unique_key == starting.unique_key && job.name == starting.name);
    jobs.retain(|job| job.tracked_for.is_none() && job.not_understood().is_none());

    jobs.sort_by_key(|job| Reverse(job.id));
    jobs.dedup_by_key(|job| job.id);

    let mut delays = BTreeSet::new();
    let mut due = BTreeSet::new();
    jobs.retain(|job| {
        let priority = job.priority.steps();
        !delays.insert((priority, job.delayed_for))
            || (job.first_due_at() <= now && !due.insert(priority))
    });

    jobs.iter().map(|job| job.id).collect()
}
