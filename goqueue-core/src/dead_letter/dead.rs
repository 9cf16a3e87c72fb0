//! The payload of a follow-up.

use serde::{Deserialize, Serialize};
use serde_json::value::{RawValue, to_raw_value};

use super::DeadReason;
use crate::job::{DEFAULT_QUEUE, Job, JobId};

/// A job that has died, as the payload of its *follow-up*: the job that is enqueued for it.
///
/// Name the follow-up with `#[job(on_dead = TYPE)]`, or with
/// [`Enqueue::on_dead`](crate::queue::Enqueue::on_dead). That type wraps `Dead<T>`, where `T` is the
/// type of the job that has died. One that follows several types wraps `Dead<serde_json::Value>`.
///
/// ```
/// # use goqueue_core::{Dead, Handler, Job, JobContext, JobResult};
/// # use serde::{Deserialize, Serialize};
/// # #[derive(Serialize, Deserialize)]
/// # struct Ship { order: u64 }
/// # impl Job for Refund { const NAME: &'static str = "refund"; }
/// #[derive(Serialize, Deserialize)]
/// struct Refund(Dead<Ship>);
///
/// impl Handler for Refund {
///     async fn handle(self, _cx: JobContext) -> JobResult {
///         let Refund(dead) = self;
///         println!("refunding order {}: {}", dead.job.order, dead.error);
///         Ok(())
///     }
/// }
/// ```
///
/// - It follows each death, for any [reason](DeadReason), also if a sink takes the dead letter or the
///   worker discards it. A job that is cancelled or discarded has not died.
/// - It is an ordinary job, with the attributes of its own type. It inherits the tags and the headers
///   of the dead job, except its deadline, and belongs to no batch or workflow. It can read the
///   [inputs](crate::workflow::Input) of the dead job.
/// - A worker that is lost just after it has enqueued the follow-up leaves the job to another one,
///   which enqueues it again. So use [`id`](Self::id) as the key of an effect that must not repeat.
/// - If only the call has named it, the worker of the dead job has to have its type too. Otherwise it
///   is enqueued by name, without the keys, the group and the priority of that type.
#[doc(alias("on_failure", "onFailure", "retries_exhausted"))]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Dead<T> {
    /// The id of the job, which its dead letter has too.
    pub id: JobId,
    /// The name that it was stored with.
    pub name: String,
    /// The queue in which it has died.
    pub queue: String,
    /// Its payload.
    pub job: T,
    /// Why it is dead.
    pub reason: DeadReason,
    /// Its last error.
    pub error: String,
}

impl<T: Job> Dead<T> {
    /// Creates a job that has used up its attempts, for testing a follow-up.
    #[must_use]
    pub fn new(job: T, error: impl Into<String>) -> Self {
        Self {
            id: JobId::new(),
            name: T::NAME.into(),
            queue: T::QUEUE.into(),
            job,
            reason: DeadReason::Exhausted,
            error: error.into(),
        }
    }
}

impl<'a> Dead<&'a RawValue> {
    /// Returns a payload like that of the follow-up of this job, if it should die.
    pub(crate) fn sample(id: JobId, job: &'a RawValue) -> serde_json::Result<Box<RawValue>> {
        to_raw_value(&Self {
            id,
            name: String::new(),
            queue: DEFAULT_QUEUE.into(),
            job,
            reason: DeadReason::Exhausted,
            error: String::new(),
        })
    }
}
