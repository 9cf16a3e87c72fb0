//! Computes the status of a batch or workflow from its records.

use super::{
    BatchId, BatchState, BatchStatus, FanOut,
    records::{
        head::{CALLBACKS, Head, Kind},
        ledger::{CHUNK, Ledger},
        marks::{Counts, Mark},
        pages::FAN_PARENT,
    },
};
use crate::error::Result;

impl Ledger {
    pub(super) async fn status(&self, head: &Head) -> Result<BatchStatus> {
        let counts = self.shown_counts(head).await?;
        let mut status = BatchStatus::new(self.id, head, counts);
        if head.has_fans || head.dependents.0.iter().any(|mark| mark.has_fanned_out()) {
            status.fan_out = Box::pin(self.count_fans(head)).await?;
        }
        if (head.kind, head.state) == (Kind::Workflow, BatchState::Failed) {
            status.error = Box::pin(self.workflow_error(head)).await?;
        }

        Ok(status)
    }

    /// Counts the jobs. In a fan-out, that leaves out the workflow's own job, which is its first
    /// member.
    async fn shown_counts(&self, head: &Head) -> Result<Counts> {
        let is_fan = head.parent.is_some();
        if let Some(succeeded) = head.succeeded {
            return Ok(Counts {
                succeeded: succeeded.saturating_sub(u64::from(is_fan)),
                ..Counts::default()
            });
        }
        if !is_fan {
            return Ok(self.count(head).await?.0);
        }

        let own = self.mark_of(FAN_PARENT).await?;
        let mut counts = self.count_members(head).await?.0;
        let with_own = match own {
            Mark::Succeeded => &mut counts.succeeded,
            Mark::Dead => &mut counts.dead,
            Mark::Cancelled => &mut counts.cancelled,
            // That job may have ended since its mark was read.
            _ if counts.pending == 0 => &mut counts.succeeded,
            _ => &mut counts.pending,
        };
        *with_own = with_own.saturating_sub(1);
        Ok(counts)
    }

    /// Counts the members of the batches into which the jobs of a workflow have fanned out. A mark
    /// does not tell whether a job that has ended had a batch.
    async fn count_fans(&self, head: &Head) -> Result<FanOut> {
        let begun = (CALLBACKS..head.dependents.0.len())
            .filter(|at| !matches!(head.dependents.get(*at), Mark::Unset | Mark::Void));
        let fans = Vec::from_iter(begun);

        let mut all = FanOut::default();
        for positions in fans.chunks(CHUNK) {
            let fans = Vec::from_iter(positions.iter().map(|at| self.fan(*at)));
            let keys = Vec::from_iter(fans.iter().map(Ledger::head_key));
            let heads = self.store()?.get_all::<Head>(&keys).await?;

            for (fan, own) in fans.iter().zip(heads) {
                let Some(head) = own.filter(|own| !own.is_deleted && head.has_fan(own)) else {
                    continue;
                };

                let counts = fan.shown_counts(&head).await?;
                let counted = BatchStatus::new(fan.id, &head, counts);
                all.succeeded += counted.succeeded;
                all.dead += counted.dead;
                all.cancelled += counted.cancelled;
                all.pending += counted.pending;
            }
        }

        all.total = all.succeeded + all.dead + all.cancelled + all.pending;
        Ok(all)
    }
}

impl BatchStatus {
    pub(super) fn new(id: BatchId, head: &Head, mut counts: Counts) -> Self {
        if head.state == BatchState::Cancelled {
            counts.cancelled += std::mem::take(&mut counts.pending);
        }

        Self {
            id,
            name: head.name.clone(),
            key: head.key.clone(),
            tags: head.tags.clone(),
            state: head.state,
            error: None,
            is_incomplete: !head.is_sealed || head.is_unstarted(),
            duplicates: head.duplicates(),
            reruns: head.run,
            workflow: head.parent.map(|(workflow, _)| workflow),
            total: counts.total(),
            succeeded: counts.succeeded,
            dead: counts.dead,
            cancelled: counts.cancelled,
            skipped: counts.skipped,
            pending: counts.pending,
            missing: if head.state == BatchState::Expired {
                counts.pending
            } else {
                0
            },
            fan_out: FanOut::default(),
            created_at: head.created_at,
            ended_at: head.ended_at,
        }
    }
}
