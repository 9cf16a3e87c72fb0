//! The calls that show which jobs are blocked by an ordering key or a group.
//!
//! A group has a limited number of *places*. Only a job that has a place can be claimed, and the
//! other jobs of the group are blocked.

use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;

use super::QuickStats;
use crate::{
    error::Result,
    job::{GroupId, JobId, QueueName},
};

/// What a driver with ordering keys or [group limits](super::Feature::GroupLimits) tells about the
/// jobs that they block.
///
/// No call may take longer beside a larger backlog, beyond the bounds that it is given.
#[async_trait]
pub trait Blocking: Send + Sync {
    /// Counts the ready jobs by what blocks them. `held` has the groups for [`ReadyCounts::held`].
    ///
    /// # Errors
    /// If the backend cannot be reached. The same applies to all methods of this trait.
    async fn ready_counts(&self, queue: &QueueName, held: &[GroupId]) -> Result<ReadyCounts>;

    /// Returns where a live job stands in its group, or among the jobs with its ordering key.
    async fn standing(&self, queue: &QueueName, id: JobId) -> Result<Option<Standing>>;

    /// Returns the groups in which a job has a place, and whether these are all. It may stop after
    /// `most`, and then adds up to as many that have blocked jobs. A group may be repeated.
    async fn group_ids(&self, queue: &QueueName, most: usize) -> Result<(Vec<GroupId>, bool)>;

    /// Counts the jobs of each group. Each count may stop at `most`.
    async fn group_counts(
        &self,
        queue: &QueueName,
        groups: &[GroupId],
        most: u64,
    ) -> Result<Vec<GroupCounts>>;

    /// Returns for each group the body of its first blocked job, or else of one with a place, if
    /// that is cheap to find.
    async fn group_jobs(&self, queue: &QueueName, groups: &[GroupId])
    -> Result<Vec<Option<Bytes>>>;

    /// Makes those jobs of a group due that are scheduled and have a place. It may leave out those
    /// that are not due `within` this time.
    async fn wake_group(&self, queue: &QueueName, group: GroupId, within: Duration) -> Result<()>;
}

/// The result of [`Blocking::ready_counts`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ReadyCounts {
    /// The jobs that a claim could take.
    pub free: u64,
    /// The free jobs that have a place in a held group.
    pub held: u64,
    /// The jobs behind an earlier one with their ordering key.
    pub by_key: u64,
    /// The jobs without a place in their group.
    pub by_group: u64,
    /// Whether no count is an estimate or has stopped early.
    pub is_exact: bool,
}

impl ReadyCounts {
    /// Creates the result from the fields in their order.
    #[must_use]
    pub fn new([free, held, by_key, by_group]: [u64; 4], is_exact: bool) -> Self {
        Self {
            free,
            held,
            by_key,
            by_group,
            is_exact,
        }
    }

    /// Creates the result from counts that stopped after [`QuickStats::LIMIT`] free jobs, and after
    /// as many blocked ones.
    #[must_use]
    pub fn limited(counts: [u64; 4]) -> Self {
        let [free, _, by_key, by_group] = counts;
        Self::new(counts, free.max(by_key + by_group) < QuickStats::LIMIT)
    }
}

/// The result of [`Blocking::standing`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Standing {
    /// Nothing blocks the job, and it has no place in a group.
    Free,
    /// The job has a place in its group.
    Placed,
    /// The job waits for a place in its group.
    BehindGroup,
    /// An earlier job has the same ordering key. Has the id of the job whose turn it is, if that is
    /// cheap to find.
    BehindKey(Option<JobId>),
}

/// An item of [`Blocking::group_counts`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct GroupCounts {
    /// The jobs that have a place.
    pub places: u64,
    /// The jobs that wait for a place.
    pub blocked: u64,
    /// Whether no count has stopped early.
    pub is_exact: bool,
}

impl GroupCounts {
    /// Creates the result from counts that each stopped at `most`.
    #[must_use]
    pub fn new(places: u64, blocked: u64, most: u64) -> Self {
        Self {
            places,
            blocked,
            is_exact: places.max(blocked) < most,
        }
    }
}
