//! Notes in the outcome of a dead job that it has left its queue.
//!
//! Until then, a later delivery keeps to that outcome. Afterwards every delivery comes from a retry of the dead letter, and runs
//! even if the ones before it were lost.

use std::time::Duration;

use super::{JobRecord, Outcome, outcome_key, recorder::Outcomes};
use crate::{
    driver::Record,
    error::Result,
    job::JobId,
    queue::Queue,
    store::{Versioned, Write},
    telemetry::JobOutcome,
    worker::{Run, Shared, hooks::AtEnd},
};

/// A job, the number of the delivery that has died, and how long its outcome is kept.
type Dead = (JobId, u32, Duration);

impl AtEnd for Outcomes {
    fn settled(&self, shared: &Shared, runs: &[Run]) {
        let dead = |run: &Run| {
            let job = &run.running;
            matches!(run.decision.outcome, JobOutcome::Dead(_)).then_some(())?;
            Some((job.lease().id, job.attempt(), job.tracked()?.keep()))
        };
        let jobs = Vec::from_iter(runs.iter().filter_map(dead));
        if !jobs.is_empty() {
            let queue = shared.patient.clone();
            shared.tasks.spawn(async move {
                if let Err(error) = note(&queue, jobs).await {
                    tracing::debug!(%error, "failed to note that jobs are dead letters");
                }
            });
        }
    }
}

async fn note(queue: &Queue, mut jobs: Vec<Dead>) -> Result<()> {
    let change = |&(id, delivery, keep): &Dead, stored: Option<&Record>| {
        let key = outcome_key(id);
        let found = stored.and_then(|stored| Versioned::<JobRecord>::decode(&key, stored).ok());
        let Some(mut found) = found else {
            return Ok(None);
        };
        match &mut found.value.outcome {
            Some(Outcome::Dead { attempt, .. }) if *attempt <= delivery => *attempt = u32::MAX,
            _ => return Ok(None),
        }
        Ok(Some(
            Write::replace(key, stored, &found.value).expires_in(keep),
        ))
    };
    let store = queue.store("tracked")?;
    store
        .update_all(&mut jobs, |(id, ..)| outcome_key(*id), change)
        .await
}
