//! Cancels many jobs by their ids.

use std::collections::{BTreeMap, BTreeSet};

use super::Cancelled;
use crate::{
    concurrent,
    driver::{JobState, Removal},
    ending::{Cause, Ties, stage_of},
    error::Result,
    job::{JobId, QueueName},
    queue::Queue,
    sorted::set_of,
};

const AT_ONCE: usize = 16;

impl Queue {
    /// Cancels each of some hundred jobs like [`JobRef::cancel`](super::JobRef::cancel), with fewer calls. The results are in no order.
    ///
    /// It follows the stages of `ending/order.rs`. Within a stage, the oldest job of each ordering key is removed last, since that
    /// lets the next one start.
    pub(crate) async fn cancel_each(
        &self,
        name: &QueueName,
        ids: &[JobId],
    ) -> Result<Vec<(JobId, Cancelled)>> {
        let mut left = set_of(ids.iter().copied());
        let mut rounds = BTreeMap::<_, (Vec<JobId>, Vec<Ties>)>::new();
        if self.can_look_up() {
            let lookups = Vec::from_iter(left.iter().map(|id| self.look_up(name, *id)));
            let found = concurrent::try_buffered(AT_ONCE, lookups).await?;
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
        for (mut others, waiting) in rounds.into_values() {
            let ids = Vec::from_iter(waiting.iter().map(|job| job.id));
            let removals = self.end_jobs(name, waiting, Cause::Cancelled).await?;
            for (id, removal) in ids.into_iter().zip(removals) {
                match removal {
                    Removal::Removed(_) => results.push((id, Cancelled::Cancelled)),
                    Removal::Running | Removal::Missing => others.push(id),
                }
            }
            results.append(&mut self.cancel_singly(name, others).await?);
        }
        results.append(&mut self.cancel_singly(name, Vec::from_iter(left)).await?);
        Ok(results)
    }

    async fn cancel_singly(
        &self,
        name: &QueueName,
        ids: Vec<JobId>,
    ) -> Result<Vec<(JobId, Cancelled)>> {
        let cancel = async |id| Ok((id, self.job(name.as_str(), id).cancel().await?));
        let all = Vec::from_iter(ids.into_iter().map(cancel));
        concurrent::try_buffered(AT_ONCE, all).await
    }
}
