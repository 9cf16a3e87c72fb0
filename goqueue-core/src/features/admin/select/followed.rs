//! What a retry of many dead letters does about those that have run further steps after their
//! failure.

use std::collections::BTreeMap;

use crate::{
    error::Result,
    job::{JobId, QueueName},
    queue::Queue,
    wait::FollowedFailure,
};

/// What a retry does with a dead letter that has run further steps after its failure.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum OnFollowed {
    /// The retry does not look for such dead letters.
    #[default]
    Ignore,
    /// The retry lists and retries them.
    List,
    /// The retry lists them, and they stay dead.
    SetAside,
}

/// The dead letters of a retry that have run further steps after their failure.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Followed {
    /// What to do with them.
    pub handling: OnFollowed,
    /// Those that were found so far.
    pub found: BTreeMap<(QueueName, JobId), FollowedFailure>,
}

impl Followed {
    /// Finds the dead letters among `ids` that have run further steps. With `SetAside`, removes
    /// them from `ids`.
    pub(super) async fn examine(
        &mut self,
        backend: &Queue,
        queue: &QueueName,
        ids: &mut Vec<JobId>,
    ) -> Result<()> {
        if self.handling == OnFollowed::Ignore {
            return Ok(());
        }

        for failure in backend.followed_failures(ids).await? {
            self.found.insert((queue.clone(), failure.job), failure);
        }

        if self.handling == OnFollowed::SetAside {
            ids.retain(|id| !self.found.contains_key(&(queue.clone(), *id)));
        }
        Ok(())
    }
}
