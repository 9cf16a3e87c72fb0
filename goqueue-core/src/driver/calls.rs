//! What a driver receives and returns: jobs to store, requests for jobs, settlements.

use std::time::Duration;

use bytes::Bytes;

use super::{Lease, Reserved};
use crate::{
    dead_letter::DeadReason,
    error::{Error, Result},
    job::{Envelope, JobId, Priority, QueueName},
};

/// The end of the body of an [extra job](NewJob::to_extra).
const EXTRA: &[u8] = br#","is_extra":true}"#;

pub(crate) fn is_extra(body: &[u8]) -> bool {
    body.ends_with(EXTRA)
}

/// A job to be stored.
#[derive(Clone, Debug)]
pub struct NewJob {
    /// The id of the job.
    pub id: JobId,
    /// The queue to store it in.
    pub queue: QueueName,
    /// The bytes to store and return unchanged. Usually an encoded [`Envelope`](crate::Envelope),
    /// but drivers must not rely on it.
    pub body: Bytes,
    /// The delay until it is due, by the backend's clock.
    pub delay: Duration,
    /// Jobs of one queue with the same key run one at a time, in the order they were pushed. A job
    /// that is delayed or waits for a retry blocks the jobs after it.
    pub ordering_key: Option<String>,
    /// Allows at most one live job per queue and key.
    pub unique: Option<UniqueKey>,
}

impl NewJob {
    /// Returns whether the job is due at once and has no keys.
    #[must_use]
    pub fn is_plain(&self) -> bool {
        self.delay.is_zero() && self.ordering_key.is_none() && self.unique.is_none()
    }

    /// Returns whether the job frees its unique key when it starts. This decodes the body of a job
    /// with both kinds of keys.
    #[must_use]
    pub fn is_unique_until_started(&self) -> bool {
        self.unique.is_some()
            && self.ordering_key.is_some()
            && Envelope::decode(&self.body).is_ok_and(|job| job.is_unique_until_started())
    }

    /// Returns a number that differs each time a job with this id starts afresh, as in a rerun of its
    /// workflow. It is 0 at first. This decodes the body.
    #[must_use]
    pub fn generation(&self) -> u32 {
        Envelope::decode(&self.body).map_or(0, |job| job.restarts)
    }

    /// Returns a job that [is unique until started](Self::is_unique_until_started) as an *extra
    /// job*, which takes no unique key. A transaction stores that if it cannot get the key at once.
    /// Workers merge such jobs.
    #[must_use]
    pub fn to_extra(&self) -> Self {
        let fields = self.body.strip_suffix(b"}");
        Self {
            body: fields.map_or_else(
                || self.body.clone(),
                |fields| [fields, EXTRA].concat().into(),
            ),
            unique: None,
            ..self.clone()
        }
    }

    /// Returns whether the job was accepted earlier, and has waited elsewhere: a callback, a job of
    /// a workflow, or a member that a worker unpacks. A full backend should store it, or may never
    /// drain. This decodes the body.
    #[must_use]
    pub fn is_promised(&self) -> bool {
        let job = Envelope::decode(&self.body).ok();
        job.and_then(|job| job.batch)
            .is_some_and(|of| of.has_waited())
    }
}

/// A key that only one live job of a queue can hold.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UniqueKey {
    /// The key, unique within one queue.
    pub key: String,
    /// The minimum time after the push for which the key stays taken, even if the job ends earlier.
    /// Zero frees the key with the job.
    pub hold: Duration,
}

impl UniqueKey {
    /// Creates a key that is freed with its job.
    #[must_use]
    pub fn new(key: String) -> Self {
        let hold = Duration::ZERO;
        Self { key, hold }
    }
}

/// Where a job that is due, and that no key blocks, goes among the ready jobs of its queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Position {
    /// Behind the ready jobs, as usual.
    Back,
    /// Before the ready jobs, if the backend can do that.
    Front,
}

/// The result of pushing one job.
#[derive(Debug)]
pub enum PushOutcome {
    /// The job was stored.
    Stored,
    /// The job was not stored, since the job with this id holds its unique key. If that job waits
    /// with a lower priority, a driver with priorities [raises](crate::job::Route::raised) it to
    /// that of the duplicate.
    Duplicate(JobId),
    /// The job was not stored because of this error.
    Refused(Error),
}

/// A request for jobs that are ready now. [`Driver::claim`](super::Driver::claim) never waits.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ClaimRequest {
    /// The queues to take jobs from, each with the maximum number of jobs, at least 1.
    pub queues: Vec<QueueShare>,
    /// The duration of the leases.
    pub lease: Duration,
    /// How long the caller has been without jobs. For [`Claim::next`] of drivers that poll, and for
    /// a cheaper query when there is most likely no job.
    pub idle: Duration,
    /// How long the caller continues to wait if there is no job. Zero if it does not wait.
    pub wait: Duration,
    /// Takes only jobs of this priority. `None` takes any, high ones first where that costs
    /// nothing.
    pub priority: Option<Priority>,
    /// Takes no further job of a queue once the bodies from that queue have this size, and then
    /// sets [`Claim::has_more`]. It is at least 1. A worker that reserves ahead sets it to bound
    /// its memory, since it does not know the size of the next jobs.
    pub max_bytes: Option<usize>,
    /// Whether an empty result ends a drain. A driver whose claims ask only some of its servers has
    /// to ask all of them, even if that takes longer.
    pub is_exhaustive: bool,
}

impl ClaimRequest {
    /// Creates a request of a caller that does not wait.
    #[must_use]
    pub fn new(queues: Vec<QueueShare>, lease: Duration) -> Self {
        Self {
            queues,
            lease,
            idle: Duration::ZERO,
            wait: Duration::ZERO,
            priority: None,
            max_bytes: None,
            is_exhaustive: false,
        }
    }
}

/// A queue, and how many jobs to take from it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueueShare {
    /// The queue.
    pub queue: QueueName,
    /// The maximum number of jobs.
    pub share: usize,
}

impl QueueShare {
    /// Creates a share.
    #[must_use]
    pub fn new(queue: QueueName, share: usize) -> Self {
        Self { queue, share }
    }
}

/// The jobs that were claimed from one queue.
#[derive(Clone, Debug, Default)]
pub struct Claim {
    /// The jobs, in the order they should run.
    pub jobs: Vec<Reserved>,
    /// Whether the queue may have more ready jobs. If there are none in `jobs`, the queue is asked
    /// again immediately, so this must not stay true forever.
    pub has_more: bool,
    /// When to ask this queue again, unless the caller is woken before: the time until the next job
    /// is due or the next lease expires, and at most the driver's poll interval. `None` means that
    /// the caller is always woken.
    pub next: Option<Duration>,
}

impl Claim {
    /// Combines the results of separate calls for each queue. Jobs that were claimed must be
    /// delivered, so the error of one queue is only returned if no queue had a job. The next claim
    /// finds it again.
    ///
    /// # Errors
    /// The last error, if there are no jobs.
    pub fn all(results: impl IntoIterator<Item = Result<Self>>) -> Result<Vec<Self>> {
        let mut failed = None;
        let claims: Vec<Self> = results
            .into_iter()
            .map(|result| {
                result.unwrap_or_else(|error| {
                    failed = Some(error);
                    Self::default()
                })
            })
            .collect();

        match failed {
            Some(error) if claims.iter().all(|claim| claim.jobs.is_empty()) => Err(error),
            _ => Ok(claims),
        }
    }
}

/// The settlement of one delivery.
#[derive(Clone, Debug)]
pub struct Settlement {
    /// The lease of the delivery.
    pub lease: Lease,
    /// What to do with the job.
    pub verdict: Verdict,
}

/// What to do with a job when its delivery ends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Acknowledge the job and delete it.
    Ack,
    /// The job failed and is due again after `delay`.
    Retry {
        /// The delay until it is due, by the backend's clock.
        delay: Duration,
        /// The error.
        error: String,
    },
    /// The job did not fail and is due again after `delay`, at the front of its queue if that is
    /// zero. Its attempt is given back if the backend supports it
    /// ([`release_without_attempt`](super::Capabilities::release_without_attempt)).
    /// With a delay, its last error is cleared, so that it no longer counts as retrying.
    Release {
        /// The delay until it is due, by the backend's clock.
        delay: Duration,
    },
    /// Dead-letter the job.
    Dead {
        /// The reason.
        reason: DeadReason,
        /// The last error.
        error: String,
    },
}

/// Whether a lease was still valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseOutcome {
    /// The lease was valid, and the call took effect.
    Done,
    /// The lease was lost, and nothing was changed.
    Lost,
}

/// The result of one maintenance pass.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Maintenance {
    /// Scheduled jobs that became ready.
    pub promoted: u64,
    /// Jobs recovered after their lease expired.
    pub recovered: u64,
    /// Dead letters removed after their retention period.
    pub purged: u64,
    /// How long to wait before the next pass. Zero if this one reached its limit.
    pub next: Duration,
}
