//! Why jobs are waiting, and whether more workers would help.
//!
//! ```
//! # use goqueue_core::{JobId, Queue, Result};
//! # async fn example(queue: Queue, id: JobId) -> Result<()> {
//! let backlog = queue.backlog("mail").await?;
//! println!("more workers could start {} jobs", backlog.startable);
//!
//! for reason in queue.why_waiting("mail", id).await?.unwrap_or_default() {
//!     println!("{reason}");
//! }
//! # Ok(()) }
//! ```
//!
//! | question | call |
//! | --- | --- |
//! | Would more workers help? | [`Queue::backlog`](crate::Queue::backlog) |
//! | Whose jobs are these? | [`Queue::groups`](crate::Queue::groups) |
//! | Why does this job not run? | [`Queue::why_waiting`](crate::Queue::why_waiting) |
//!
//! Guides: `docs/src/troubleshooting.md` and `docs/src/operating.md`.

// The files:
//
// - `counts.rs` counts the jobs that could start, and `groups.rs` lists the largest groups.
// - `why.rs` finds out why one job waits, and `reason.rs` has the possible answers.

mod counts;
mod groups;
mod reason;
mod why;

pub use crate::group_hold::GroupHold;
pub use counts::{Backlog, Waiting};
pub use groups::{GroupInfo, Groups, MAX_GROUPS};
pub use reason::Reason;

use futures_util::{StreamExt, TryStreamExt, stream};

use crate::{control::PauseInfo, error::Result, limit::LimitInfo, queue::Queue};

/// Makes a call for each of many queues, and returns the results in order. Leaves most connections
/// of a pool to the worker.
#[doc(hidden)]
pub async fn few_at_a_time<T>(calls: Vec<impl Future<Output = Result<T>>>) -> Result<Vec<T>> {
    stream::iter(calls).buffered(4).try_collect().await
}

/// Returns the limits of all queues. Without a state store there are none.
async fn limits(queue: &Queue) -> Result<Vec<LimitInfo>> {
    match queue.optional_store() {
        Some(_) => queue.limits().await,
        None => Ok(Vec::new()),
    }
}

/// Returns the pause of a queue. Without a state store there is none.
async fn pause(queue: &Queue, name: &str) -> Result<Option<PauseInfo>> {
    match queue.optional_store() {
        Some(_) => queue.paused(name).await,
        None => Ok(None),
    }
}
