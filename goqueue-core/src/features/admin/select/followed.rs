//! What a retry of many dead letters does about those that have run further steps after their failure.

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
    /// It does not look for them.
    #[default]
    Ignore,
    /// It lists and retries them.
    List,
    /// It lists them, and they stay dead.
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
    /// Looks for them among `ids`, and removes those that it sets aside.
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
