//! Notes in the outcome of a dead job that it has left its queue.
//!
//! Until that note exists, a later delivery adopts the stored outcome and does not run. Afterwards
//! every delivery comes from a retry of the dead letter, and runs even if earlier deliveries were
//! lost. The worker writes the note. A retry writes it too, in case that worker was lost just
//! before.
//!
//! Where jobs cannot be looked up, only the outcome can tell callers that a dead job is waiting
//! again. So a retry notes that instead.

use std::time::Duration;

use futures_util::{FutureExt, future::BoxFuture};

use super::{
    JobRecord, Outcome, outcome_key,
    recorder::{Outcomes, keep_progress},
};
use crate::{
    context::RunningJob,
    control::DeadLetters,
    driver::{DeadLetterInfo, Record, Selection},
    error::{Result, capability},
    job::{Envelope, JobId},
    store::{Store, Versioned, Write},
    telemetry::JobOutcome,
    worker::{Run, Shared, hooks::AtEnd},
};

/// The maximum number of outcomes per call.
const CHUNK: usize = 200;

/// A job, the number of the delivery that has died, and for how long the job is tracked.
///
/// The death of an untracked job was only stored for its follow-up, and is deleted once the job is
/// settled. A retry that succeeds stores no outcome, so the job would otherwise still seem dead.
type Dead = (JobId, u32, Option<Duration>);

/// Changes a record, given the number of the delivery that has died. Returns whether anything has
/// changed.
type Note = fn(&mut JobRecord, u32) -> bool;

/// The stored `attempt` of a dead job that has left its queue. It makes `Outcome::is_former` true
/// for every delivery.
const LEFT_QUEUE: u32 = u32::MAX;
/// Matches every dead outcome that lacks that note.
const ANY_DELIVERY: u32 = LEFT_QUEUE - 1;

impl AtEnd for Outcomes {
    fn stays<'a>(
        &'a self,
        shared: &'a Shared,
        job: &'a RunningJob,
        outcome: JobOutcome,
    ) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            if let JobOutcome::Retried(delay) | JobOutcome::Snoozed(delay) = outcome {
                shared
                    .unless_aborted(keep_progress(shared, job, delay))
                    .await;
            }
        })
    }

    fn settled(&self, shared: &Shared, runs: &[Run]) {
        let dead = |run: &Run| {
            let job = &run.running;
            matches!(run.decision.outcome, JobOutcome::Dead(_)).then_some(())?;
            let keep = job.tracked()?.keep();
            let is_asked_for = job.envelope().is_ok_and(|job| job.tracked_for.is_some());
            Some((job.lease().id, job.attempt(), is_asked_for.then_some(keep)))
        };
        let jobs = Vec::from_iter(runs.iter().filter_map(dead));

        if !jobs.is_empty() {
            let queue = shared.patient.clone();
            let task = async move {
                let write = async {
                    write_notes(queue.store(capability::TRACKED)?, jobs, note_left_queue).await
                };
                if let Err(error) = write.await {
                    tracing::debug!(%error, "failed to note that jobs are dead letters");
                }
            };
            shared.tasks.spawn(task.boxed());
        }
    }
}

/// Adds the note to the outcome of a delivery that has died, or of an earlier one. Returns whether
/// it was missing.
fn note_left_queue(record: &mut JobRecord, delivery: u32) -> bool {
    match &mut record.outcome {
        Some(Outcome::Dead { attempt, .. }) if *attempt <= delivery => *attempt = LEFT_QUEUE,
        _ => return false,
    }
    true
}

/// Notes that a dead letter is requeued. Returns whether the note was missing.
fn note_requeued(record: &mut JobRecord, _: u32) -> bool {
    matches!(record.outcome, Some(Outcome::Dead { .. }))
        && !std::mem::replace(&mut record.is_requeued, true)
}

/// Returns those of these jobs whose outcome lacks a note.
async fn unnoted(store: Store<'_>, jobs: &[JobId], note: Note) -> Result<Vec<JobId>> {
    let keys = Vec::from_iter(jobs.iter().copied().map(outcome_key));
    let records = store.read(&keys).await?;

    let is_unnoted = |at: &usize| {
        let decode = |stored| Versioned::<JobRecord>::decode(&keys[*at], stored).ok();
        let found = records[*at].as_ref().and_then(decode);
        found.is_some_and(|mut found| note(&mut found.value, ANY_DELIVERY))
    };

    Ok((0..jobs.len())
        .filter(is_unnoted)
        .map(|at| jobs[at])
        .collect())
}

/// Adds the missing notes of dead letters, before they are requeued.
pub(crate) async fn note_letters(
    store: Store<'_>,
    letters: &DeadLetters<'_>,
    which: &Selection,
) -> Result<()> {
    let note: Note = if letters.can_look_up {
        note_left_queue
    } else {
        note_requeued
    };

    let mut which = which.clone();
    if let Selection::Ids(selected) = &mut which {
        // Usually no outcome lacks the note, which saves the lookup of each letter.
        *selected = unnoted(store, selected, note).await?;
    }

    let mut tracked = Vec::new();
    let add = |letter: DeadLetterInfo| {
        if let Ok(job) = Envelope::decode(&letter.body)
            && (job.tracked_for.is_some() || job.on_dead.is_some())
        {
            tracked.push((letter.id, ANY_DELIVERY, job.tracked_for));
        }
    };
    letters.visit(&which, add).await?;

    for chunk in tracked.chunks(CHUNK) {
        write_notes(store, chunk.to_vec(), note).await?;
    }

    Ok(())
}

async fn write_notes(store: Store<'_>, mut jobs: Vec<Dead>, note: Note) -> Result<()> {
    let change = |&(id, delivery, keep): &Dead, stored: Option<&Record>| {
        let key = outcome_key(id);
        let found = stored.and_then(|stored| Versioned::<JobRecord>::decode(&key, stored).ok());
        let Some(mut found) = found else {
            return Ok(None);
        };
        if !note(&mut found.value, delivery) {
            return Ok(None);
        }

        Ok(Some(match keep {
            Some(keep) => Write::replace(key, stored, &found.value).expires_in(keep),
            None => Write::delete_if(key, found.stored.version),
        }))
    };

    store
        .update_all(&mut jobs, |(id, ..)| outcome_key(*id), change)
        .await
}
