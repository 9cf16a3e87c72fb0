//! Stores jobs in the target.

use super::{Mover, prepare::Needs};
use crate::{
    driver::{AttemptsById, Feature, NewJob, PushOutcome},
    ending::Cause,
    error::Result,
    job::JobId,
};

impl Mover {
    /// Returns the outcomes, and whether the target has stored the attempts.
    pub(super) async fn store_jobs(
        &self,
        jobs: &[NewJob],
        attempts: &AttemptsById,
    ) -> Result<(Vec<PushOutcome>, bool)> {
        if let Some(note) = self.target.note_before_push(jobs) {
            note.await;
        }

        let target = self.target.driver();
        if !attempts.is_empty()
            && let Some(transfer) = target.transfer()
        {
            return Ok((transfer.import(jobs, attempts).await?, true));
        }

        Ok((target.push(jobs.to_vec()).await?, false))
    }

    /// Lets a job that was enqueued with `replace` take its key from an older one, as a call on the
    /// target would have. Returns the outcome of its last push.
    pub(super) async fn replace_holder(
        &self,
        job: &NewJob,
        attempts: &AttemptsById,
        mut outcome: PushOutcome,
    ) -> Result<PushOutcome> {
        let mut replaced = Vec::<JobId>::new();
        // Ids sort by time. A later holder is from a producer that already uses the target.
        while let PushOutcome::Duplicate(holder) = outcome
            && holder < job.id
            && Needs::of(&job.body).is_debounced
            && let Some(routing) = self.target.driver().routing_for(Feature::Replace)
            && let Some(unique) = &job.unique
        {
            routing.free_key(&job.queue, &unique.key, holder).await?;
            replaced.push(holder);

            let (mut outcomes, _) = self.store_jobs(std::slice::from_ref(job), attempts).await?;
            outcome = outcomes.remove(0);
        }

        // The former holders end even if a later job has taken the key in between.
        if !matches!(outcome, PushOutcome::Refused(_)) {
            for id in replaced {
                self.target.end_job(&job.queue, id, Cause::Replaced).await?;
            }
        }

        Ok(outcome)
    }
}
