//! Cancels many jobs by their ids.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt, TryStreamExt, stream};

use super::Cancelled;
use crate::{
    driver::{JobState, Removal},
    ending::{Cause, Ties, stage_of},
    error::Result,
    job::{JobId, QueueName},
    queue::Queue,
};

const AT_ONCE: usize = 16;

impl Queue {
    /// Cancels each of up to a few hundred jobs like [`JobRef::cancel`](super::JobRef::cancel),
    /// with fewer calls. The results are in no order.
    ///
    /// It follows the stages of `ending/order.rs`. Within a stage, the oldest job of each ordering
    /// key is removed last, since that lets the next one start.
    ///
    /// `were_live` says that the ids come from a list of live jobs. A job that is now in no queue
    /// has then ended, and gets no result. Otherwise such a job may be waiting in a workflow.
    pub(crate) async fn cancel_each(
        &self,
        name: &QueueName,
        ids: &[JobId],
        were_live: bool,
    ) -> Result<Vec<(JobId, Cancelled)>> {
        let mut left = BTreeSet::from_iter(ids.iter().copied());
        let mut rounds = BTreeMap::<_, (Vec<JobId>, Vec<Ties>)>::new();

        if self.can_look_up() {
            let lookups = Vec::from_iter(left.iter().map(|id| self.look_up(name, *id)));
            let found = stream::iter(lookups)
                .buffered(AT_ONCE)
                .try_collect::<Vec<_>>()
                .await?;

            // The jobs come in the order of their ids, so the first with a key is its oldest. That
            // one is removed last, since the next would otherwise start.
            let mut keys = BTreeSet::new();
            for info in found.into_iter().flatten() {
                let ties = Ties::of_listed(&info);
                let stage = stage_of(ties.job.as_deref(), info.state == JobState::Ready);
                let key = ties.job.as_ref().and_then(|job| job.ordering_key.clone());
                let is_oldest = key.is_some_and(|key| keys.insert((stage, key)));

                let (running, waiting) = rounds.entry((stage, is_oldest)).or_default();
                left.remove(&info.id);
                match info.state {
                    JobState::Running => running.push(info.id),
                    JobState::Ready | JobState::Scheduled => waiting.push(ties),
                }
            }
        }

        let mut results = Vec::new();
        for (mut running, waiting) in rounds.into_values() {
            let ids = Vec::from_iter(waiting.iter().map(|job| job.id));
            let removals = self.end_jobs(name, waiting, Cause::Cancelled).await?;
            for (id, removal) in ids.into_iter().zip(removals) {
                match removal {
                    Removal::Removed(_) => results.push((id, Cancelled::Cancelled)),
                    Removal::Running => running.push(id),
                    Removal::Missing => drop(left.insert(id)),
                }
            }

            results.append(&mut self.cancel_singly(name, running).await?);
        }

        let mut left = Vec::from_iter(left);
        if were_live && self.can_look_up() && !left.is_empty() {
            left = self.moved_among(name, &left).await?;
        }
        results.append(&mut self.cancel_singly(name, left).await?);

        Ok(results)
    }

    /// Returns those of these jobs that are live in a queue to which they have moved.
    async fn moved_among(&self, name: &QueueName, ids: &[JobId]) -> Result<Vec<JobId>> {
        let mut moved = Vec::new();
        for target in self.move_targets(std::slice::from_ref(name)).await? {
            let lookups = Vec::from_iter(ids.iter().map(|id| self.look_up(&target, *id)));
            let found = stream::iter(lookups)
                .buffered(AT_ONCE)
                .try_collect::<Vec<_>>()
                .await?;
            moved.extend(found.into_iter().flatten().map(|job| job.id));
        }

        Ok(moved)
    }

    async fn cancel_singly(
        &self,
        name: &QueueName,
        ids: Vec<JobId>,
    ) -> Result<Vec<(JobId, Cancelled)>> {
        let cancel = async |id| Ok((id, self.job(name.as_str(), id).cancel().await?));
        let all = Vec::from_iter(ids.into_iter().map(cancel));
        stream::iter(all)
            .buffered(AT_ONCE)
            .try_collect::<Vec<_>>()
            .await
    }
}
