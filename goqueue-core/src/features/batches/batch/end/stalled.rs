//! Notices batches whose records the state store has lost, for example in a restart from an older
//! snapshot.
//!
//! A batch that is older than the snapshot waits for jobs that have ended since. A newer one has no
//! records, but may have jobs.

use std::collections::BTreeSet;

use parking_lot::Mutex;

use super::find::{Found, Search, Which};
use crate::{
    batch::{
        Batch, BatchId, BatchState,
        records::{
            head::{CALLBACKS, Kind},
            marks::Mark,
        },
    },
    error::Result,
    job::JobId,
};

/// The batches without records about which a worker has warned.
#[derive(Debug, Default)]
pub(crate) struct Missing(Mutex<BTreeSet<BatchId>>);

impl Missing {
    /// Warns once for each batch, of which it remembers a bounded number.
    pub(crate) fn warn(&self, batch: BatchId, job: JobId) {
        const REMEMBERED: usize = 1_000;

        let mut warned = self.0.lock();
        if warned.contains(&batch) {
            return;
        }

        if warned.len() == REMEMBERED {
            warned.pop_first();
        }
        warned.insert(batch);

        tracing::warn!(
            %batch, %job,
            "batch or workflow not found: it is no longer kept, or the state store has lost it; its jobs run as ordinary \
             jobs, and no callback or later job follows"
        );
    }
}

impl Batch {
    /// Returns whether the batch waits only for jobs that are in no queue. That happens if the
    /// state store has lost their ends, or another tool has deleted them. [`cancel`](Self::cancel)
    /// ends such a batch, and runs `on_end`.
    ///
    /// Looks up the pending jobs by id until it finds one. Returns false if it cannot tell: on SQS,
    /// for a batch that is incomplete, and for one whose jobs have random ids.
    ///
    /// # Errors
    /// As for [`status`](Self::status), or the error of the backend.
    pub async fn is_stalled(&self) -> Result<bool> {
        let (ledger, head) = self.read().await?;
        let is_running = head.state == BatchState::Running && head.cancelled_at.is_none();
        if !is_running
            || !head.is_sealed
            || !ledger.has_known_ids(&head)
            || !self.queue.can_look_up()
        {
            return Ok(false);
        }

        for at in head.dependents.positions(Mark::FannedOut) {
            let fan = self.queue.batch_by_id(ledger.fan(at).id);
            if Box::pin(fan.is_stalled()).await? {
                return Ok(true);
            }
        }

        // A job that is being pushed is in no queue, and one that has fanned out waits for its own
        // batch.
        let has = |mark| {
            head.dependents
                .0
                .iter()
                .skip(CALLBACKS)
                .any(|own| *own == mark)
        };
        let is_between = head.kind == Kind::Workflow
            && (has(Mark::Released) || has(Mark::FannedOut) || !has(Mark::Queued));
        let before = ledger.count(&head).await?;
        if before.0.pending == 0 || is_between {
            return Ok(false);
        }

        let mut search = Search::whole();
        while let Some(jobs) = ledger.next_jobs(&head, Which::Pending, &mut search).await? {
            let is_callback = |job: &Found| {
                job.envelope
                    .batch
                    .as_ref()
                    .is_some_and(|of| of.role.is_callback())
            };
            if !jobs.iter().all(is_callback) {
                return Ok(false);
            }
        }

        // An end is recorded before its job leaves the queue. So a job that has just ended shows
        // here.
        Ok(ledger.count(&head).await? == before && ledger.head().await? == Some(head))
    }
}
