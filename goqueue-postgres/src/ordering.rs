//! Stores jobs with ordering keys.

use std::collections::HashSet;

use goqueue_core::{
    Result,
    driver::{NewJob, PushOutcome},
};

use crate::{connections::Connections, routing::visible_in};

/// Returns whether [`push`] can store these jobs, and any of them has an ordering key.
pub(crate) fn applies_to(jobs: &[NewJob]) -> bool {
    jobs.iter().any(|job| job.ordering_key.is_some()) && jobs.iter().all(|job| job.unique.is_none())
}

/// Stores jobs in order, and blocks those that have to wait. Not for the caller's transaction,
/// whose locks would keep earlier jobs from ending.
pub(crate) async fn push(connections: &Connections, jobs: &[NewJob]) -> Result<Vec<PushOutcome>> {
    let insert = || {
        let mut keys = HashSet::new();
        sqlx::query(sql!("push_ordered"))
            .bind(each(jobs, |job| job.queue.as_str()))
            .bind(each(jobs, |job| job.id.to_string()))
            .bind(each(jobs, visible_in))
            .bind(each(jobs, |job| job.ordering_key.as_deref()))
            .bind(each(jobs, |job| &job.body[..]))
            .bind(each(jobs, |job| {
                // Whether an earlier job of this call has the same ordering key.
                !keys.insert((&job.queue, &job.ordering_key))
            }))
    };

    connections.rows("push", insert).await?;
    Ok(each(jobs, |_| PushOutcome::Stored))
}

fn each<'a, T>(jobs: &'a [NewJob], value: impl FnMut(&'a NewJob) -> T) -> Vec<T> {
    jobs.iter().map(value).collect()
}
