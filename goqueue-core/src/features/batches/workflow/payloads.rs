//! Checks that a workflow has the payloads that a rerun needs.
//!
//! An old workflow has no payload for a job that has ended. The dead letter or the finished job may
//! still have it.

use super::rerun::Rerun;
use crate::{
    batch::{
        creation::definition::StoredJob,
        records::{
            head::{CALLBACKS, ON_END, ON_FIRST_FAILURE, ON_SUCCESS},
            ledger::CHUNK,
            marks::Mark,
            runs::Way,
        },
    },
    error::Result,
    finished::{FinishedJob, MAX_PAYLOAD},
    job::{Envelope, JobId, membership::Role, reserved::BATCH_START},
};

const IS_PACKED: &str = "is a batch or workflow from `into_job`, which cannot run again";

impl Rerun {
    /// Stores the missing payloads of the dependents that are pushed again. Fails if one of them cannot
    /// be found, or cannot run again.
    pub(super) async fn restore_payloads(&self, ways: &[Way]) -> Result<()> {
        let ledger = &self.ledger;
        let pushed = Vec::from_iter((0..ways.len()).filter(|at| ways[*at].is_pushed()));

        for positions in pushed.chunks(CHUNK) {
            let keys = Vec::from_iter(positions.iter().map(|at| ledger.job_key(*at)));
            let stored = ledger.read_documents::<StoredJob>(&keys).await?;

            for ((&at, key), stored) in positions.iter().zip(keys).zip(stored) {
                let is_unused = self.head.dependents.get(at) == Mark::Unset;
                let is_missing = stored.is_none();
                let job = match stored {
                    Some(job) => job,
                    None if at == ON_FIRST_FAILURE && is_unused => {
                        tracing::warn!(workflow = %ledger.id, "a rerun lacks `on_first_failure`, whose payload is not kept");
                        continue;
                    }
                    None => self.recover(at).await?,
                };

                // Its own batch has ended, and the job would only report that again.
                if let Some(inner) = job.envelope.packed_id()
                    && (!is_unused || ledger.other(inner).head().await?.is_some())
                {
                    return self.refuse_job(at, IS_PACKED).await;
                }

                if is_missing {
                    ledger.delete_documents(std::slice::from_ref(&key)).await?;
                    ledger
                        .store()?
                        .write(Vec::from_iter(job.writes(&key)))
                        .await?;
                }
            }
        }
        Ok(())
    }

    /// Returns a dependent as its dead letter or its finished job has it.
    async fn recover(&self, at: usize) -> Result<StoredJob> {
        let Self { ledger, head, .. } = self;
        let queue = &ledger.queue;
        let role = Role::Dependent(at);

        for (name, id) in ledger.letters_of(head, vec![role]).await? {
            if let Some(letter) = queue.inspect()?.dead_letter(&name, id).await?
                && let Ok(envelope) = Envelope::decode(&letter.body)
            {
                return Ok(StoredJob {
                    envelope,
                    delay: 0,
                    has_fixed_time: false,
                });
            }
        }

        let id = self.id_of(at).await?;
        let finished = match queue.has_finished_store() {
            true => queue.finished_jobs(&[id]).await?.pop(),
            false => None,
        };
        let Some(again) = finished.as_ref().and_then(|job| queue.enqueue_again(job)) else {
            return self.refuse_job(at, &why_not_kept(finished.as_ref())).await;
        };

        let mut job = StoredJob::new(ledger, role, again)?;
        job.envelope.id = id;
        if let Some(tagged) = job.envelope.inheriting(&head.tags) {
            job.envelope = tagged;
        }
        Ok(job)
    }

    async fn id_of(&self, at: usize) -> Result<JobId> {
        Ok(match at.checked_sub(CALLBACKS) {
            Some(node) => self.ledger.graph().await?.0[node].id,
            None => self.ledger.id.job(Role::Dependent(at)).unwrap_or_default(),
        })
    }

    async fn refuse_job<T>(&self, at: usize, why: &str) -> Result<T> {
        let name = match at {
            ON_FIRST_FAILURE => "the callback `on_first_failure`".into(),
            ON_SUCCESS => "the callback `on_success`".into(),
            ON_END => "the callback `on_end`".into(),
            _ => format!(
                "job `{}`",
                self.ledger.graph().await?.0[at - CALLBACKS].name
            ),
        };
        Err(self.refused(format!("{name} {why}")))
    }
}

/// Returns why a job that has run cannot run again. The text follows the name of the job.
fn why_not_kept(finished: Option<&FinishedJob>) -> String {
    let Some(job) = finished else {
        return "has no payload: it was erased, or its workflow has not stored it and it is not among the finished jobs".into();
    };

    match &job.unreadable {
        Some(error) => format!("has a payload that this program cannot decode: {error}"),
        None if job.name == BATCH_START => IS_PACKED.into(),
        None if job.is_payload_cut() => format!(
            "has no stored payload, and its finished job has only {MAX_PAYLOAD} of the {} bytes of its payload",
            job.payload_size
        ),
        None => "has no stored payload, and its finished job lacks some of its payload or headers"
            .into(),
    }
}
