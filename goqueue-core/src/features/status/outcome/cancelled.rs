//! Stores the outcome of tracked jobs that end outside a worker.

use std::time::Duration;

use futures_util::future::BoxFuture;

use super::{JobRecord, Outcome, outcome_key};
use crate::{
    driver::Record,
    ending::{Ends, OnEnd, Ties},
    error::{Result, capability},
    queue::Queue,
    store::{Write, decode},
    system::now_millis,
};

pub(crate) struct CancelledOutcomes;

impl OnEnd for CancelledOutcomes {
    fn wants(&self, _: &Queue, job: &Ties) -> bool {
        job.tracked_for.is_some()
    }

    fn ended<'a>(&'a self, queue: &'a Queue, ends: &'a Ends) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let mut jobs = Vec::from_iter(ends.live().iter().filter(|job| self.wants(queue, job)));
            // The copies of a job have its id.
            jobs.sort_by_key(|job| job.id);
            jobs.dedup_by_key(|job| job.id);

            let write = |job: &&Ties, stored: Option<&Record>| write(ends, job, stored);
            let store = queue.store(capability::TRACKED)?;
            store
                .update_all(&mut jobs.clone(), |job| outcome_key(job.id), write)
                .await?;

            jobs.iter()
                .for_each(|job| queue.announce(&outcome_key(job.id)));
            Ok(())
        })
    }
}

fn write(ends: &Ends, job: &Ties, stored: Option<&Record>) -> Result<Option<Write>> {
    let key = outcome_key(job.id);
    let mut keep = job.tracked_for.unwrap_or_default();
    if !ends.is_certain {
        // Another outcome may have expired by now.
        keep = keep.saturating_sub(now_millis().saturating_sub(ends.seen_at));
    }

    let is_open = match decode::<JobRecord>(&key, stored)?.and_then(|record| record.outcome) {
        None => keep > 0,
        // The dead job must have been requeued, since it has just been removed from its queue.
        Some(Outcome::Dead { .. }) => ends.is_certain,
        Some(_) => false,
    };

    let record = JobRecord {
        outcome: Some(Outcome::Cancelled),
        name: Some(job.name.clone()),
        queue: Some(ends.queue.clone()),
        ..JobRecord::default()
    };
    let write = Write::replace(key, stored, &record).tagged(&job.tags);
    Ok(is_open.then(|| write.expires_in(Duration::from_millis(keep))))
}
