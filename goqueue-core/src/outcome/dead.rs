//! Notes in the outcome of a dead job that it has left its queue.
//!
//! Until then, a later delivery keeps to that outcome. Afterwards every delivery comes from a retry of the dead letter, and runs
//! even if the ones before it were lost. The worker notes it, and so does a retry, in case that worker was lost just before.

use std::time::Duration;

use super::{JobRecord, Outcome, outcome_key, recorder::Outcomes};
use crate::{
    control::DeadLetters,
    driver::{DeadLetterInfo, Inspect, Record, Selection},
    error::Result,
    job::{Envelope, JobId, QueueName},
    queue::Queue,
    store::{Store, Versioned, Write},
    telemetry::JobOutcome,
    worker::{Run, Shared, hooks::AtEnd},
};

/// The maximum number of outcomes per call.
const CHUNK: usize = 200;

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

/// Returns those of these jobs whose outcome is that of a dead job, and lacks the note.
async fn unnoted(store: Store<'_>, jobs: &[JobId]) -> Result<Vec<JobId>> {
    let keys = Vec::from_iter(jobs.iter().copied().map(outcome_key));
    let records = store.read(&keys).await?;
    let is_unnoted = |at: &usize| {
        let decode = |stored| Versioned::<JobRecord>::decode(&keys[*at], stored).ok();
        let outcome =
            (records[*at].as_ref().and_then(decode)).and_then(|found| found.value.outcome);
        matches!(outcome, Some(Outcome::Dead { attempt, .. }) if attempt < u32::MAX)
    };
    Ok((0..jobs.len())
        .filter(is_unnoted)
        .map(|at| jobs[at])
        .collect())
}

/// Adds the missing notes of dead letters, before they are requeued.
pub(crate) async fn note_letters(
    queue: &Queue,
    inspect: &dyn Inspect,
    name: &QueueName,
    which: &Selection,
) -> Result<()> {
    let Some(store) = queue.optional_store().filter(|_| queue.can_look_up()) else {
        return Ok(());
    };
    let mut which = which.clone();
    if let Selection::Ids(selected) = &mut which {
        // Mostly none is left, which saves the lookup of each letter.
        *selected = unnoted(store, selected).await?;
    }
    let (mut tracked, any_delivery) = (Vec::new(), u32::MAX - 1);
    let add = |letter: DeadLetterInfo| {
        let job = Envelope::decode(&letter.body).ok();
        tracked.extend(job.and_then(|job| Some((letter.id, any_delivery, job.tracked_for?))));
    };
    let letters = DeadLetters {
        inspect,
        name,
        can_look_up: true,
    };
    letters.visit(&which, add).await?;
    for chunk in tracked.chunks(CHUNK) {
        note(queue, chunk.to_vec()).await?;
    }
    Ok(())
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
