//! Merges the *extra jobs* that overlapping transactions store for one key with `unique_until_started`.
//!
//! They have no unique key in the backend, and wait behind each other because of their ordering key. When one starts, its worker removes
//! all that wait except the newest. The starting job cannot stand in for that one: it may be a retry, whose steps do not run again.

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
    ordering_key: &str,
) -> Result<()> {
    loop {
        let ids = redundant(&routing.blocked_jobs(queue, ordering_key, PAGE).await?);
        if ids.is_empty() || routing.remove_blocked(queue, &ids).await? < PAGE / 2 {
            return Ok(());
        }
    }
}

/// Returns the extra jobs whose work a newer one does. A tracked job stays, since its caller may wait for its result.
fn redundant(bodies: &[Bytes]) -> Vec<JobId> {
    let extras = bodies.iter().filter(|body| is_extra(body));
    let mut jobs = Vec::from_iter(extras.filter_map(|body| Envelope::decode(body).ok()));
    jobs.retain(|job| job.tracked_for.is_none() && job.not_understood().is_none());
    jobs.sort_by_key(|job| Reverse(job.id));
    jobs.dedup_by_key(|job| job.id);
    let mut kinds = BTreeSet::new();
    let older = jobs.iter().filter(|job| {
        !kinds.insert((
            &job.unique_key,
            &job.name,
            job.priority.steps(),
            job.delayed_for,
        ))
    });
    older.map(|job| job.id).collect()
}
