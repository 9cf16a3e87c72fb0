//! Batches: run many jobs, and then another job when they have ended.
//!
//! The jobs of a batch are its *members*. A *callback* is an ordinary job that the batch enqueues
//! for you. Start with [`Queue::batch`](crate::Queue::batch):
//!
//! ```
//! # use goqueue_core::{Job, Queue, Result};
//! # async fn example(queue: Queue, pages: Vec<impl Job>, publish: impl Job, alert: impl Job) -> Result<()> {
//! let batch = queue.batch("import 7")
//!     .on_success(publish) // runs when all pages have succeeded
//!     .on_first_failure(alert) // runs when the first page becomes a dead letter
//!     .enqueue_all(pages)
//!     .await?;
//!
//! let status = batch.status().await?;
//! println!("{} of {} pages imported", status.succeeded, status.total);
//! # Ok(()) }
//! ```
//!
//! Guide: `docs/src/batches-and-workflows.md`.
//!
//! A [workflow](crate::workflow) is a batch whose jobs wait for each other, so both have the same
//! ids and status.
//!
//! Callbacks run in no order among themselves. If a fault puts a second copy of one into its queue,
//! workers discard it. A batch does not end while its creator or a member is adding to it.
//!
//! # Jobs with unique keys
//!
//! If an unrelated job has the unique key of a member, a callback or a job of a workflow, the new job
//! waits until the key is free, and then runs. It only takes its place under an ordering key then.
//!
//! - Two members of one batch with the same key are one member.
//! - A job with `unique_for` counts as done if the job that keeps its key has succeeded. If that one
//!   is dead, it becomes a dead letter that names the other.
//! - A callback does not wait for a job of its own batch, nor does any job wait for one of its own
//!   workflow that has ended. It runs without its key instead.
//!
//! # Deadlines
//!
//! The time until a batch [expires](BatchBuilder::deadline) begins again when a job ends or is
//! added, and also:
//!
//! - when the delay, the snooze or the retry delay of one of its jobs is over;
//! - when such a wait is over for an unrelated job that blocks one of its jobs by an ordering key,
//!   except on SQS;
//! - at the end of a pause or of a limit's hold, if that was stopping one of its queues at the
//!   deadline or halfway to it;
//! - if one of its jobs was waiting for the rate of a limit at the deadline or halfway to it;
//! - at the end of a group's hold, if one of its jobs was in that group then.
//!
//! A single wait counts for at most ten years. A running worker checks deadlines and deletes old
//! batches within five seconds of their time, and a drain does so when it starts.
//!
//! Two faults end a batch only at its deadline, unless you cancel it:
//!
//! - Its creator is killed or loses the state store before all members are stored, and no call with
//!   the same key completes it. Its status shows at once that it is incomplete.
//! - Another tool deletes a member. [`Batch::is_stalled`] finds that once the other members have
//!   ended.
//!
//! # Cost
//!
//! | what | calls to the backend, one after the other |
//! | --- | --- |
//! | creating a batch or workflow without a key | 4; 6 on Redis Cluster, and more for hundreds of jobs |
//! | from the end of a job of a workflow to the start of the next | 5 |
//! | from the end of the last member to the start of the callback | 6; 1 more after a failure, and 1 or 2 more with over 1,024 members |
//!
//! Members that end together on a worker share one write, and workers do not conflict.
//!
//! A batch stays in the state store for [`keep`](BatchBuilder::keep) after its end, and longer
//! while its jobs are in queues. With a key, it has one more record for each member. The payload of
//! its callback stays until that job has run, while a workflow keeps all payloads for a rerun. A [`BatchStart`] keeps all its
//! payloads until the end.

// # One batch
//
// Take a batch of 2,000 members with an `on_success` callback. The folders here follow its life:
// `creation/`, `running/` and `end/`, with `records/` for what they share.
//
// 1. The creator stores a timer, the callback and the *head*, which is the main record
//    (`creation/create.rs`). The timer comes first: if the creator is killed, a worker finds it and
//    cleans up. If the store keeps the order of writes, that is one call.
// 2. It pushes the members as ordinary jobs. Each envelope has the batch's id and the member's
//    number. Then the creator *seals* the head, and from then on the batch may end.
// 3. When a member ends, its worker sets one character, its *mark*, in a record for 1,024 members
//    (`records/marking.rs`). It *patches* only that byte, so workers do not conflict. Only then is
//    the job settled. If the worker is killed in between, the job is delivered again, finds its
//    mark and does not run. Setting a mark twice changes nothing, so each member counts once.
// 4. The worker that sets the last mark of such a record counts all of them. If no member is
//    pending, one conditional write of the head ends the batch and releases the callback, and the
//    same worker pushes it (`running/advance.rs`, which decides in `running/decision.rs`). It also
//    *announces* the end, which wakes callers of `wait` before their next poll
//    (`store/changes.rs`).
// 5. If that worker is killed before the push, its member is delivered again, and the next worker
//    pushes the callback. So a callback may be pushed twice. Each push has a token, and only the
//    copy whose token is stored first runs (`records/copies.rs`, `running/admission.rs`).
// 6. The timer ends a batch that makes no progress until its deadline, and deletes the records
//    after `keep` (`end/timers.rs`). Planned waits, such as delays and pauses, do not count
//    (`end/waits.rs`).
//
// What that timer does depends on the *phase* of the batch. A pure function decides it, and asks
// its caller for what takes a call (`end/phase.rs`).
//
// ```text
//  Running ──all jobs have ended, or the deadline──▶ Ended ──────┐
//   │    ▲──────a dead letter is retried───────────────┘         ├── `keep` is over, and no job needs the head ──▶ Deleting
//   └─cancel─▶ Cancelling ──no job is left, or 5 s──▶ Cancelled ─┘
// ```
//
// A workflow is a batch whose jobs all wait in the state store like that callback, each for the
// jobs before it (`records/shape.rs`). Their marks are in the head, so that one write records an
// end and releases the next jobs. All batches and workflows of a worker share their calls
// (`store/shared.rs`).
//
// A *packed* batch has a job that stands for all of it, from `into_job`. That job creates the batch,
// and waits in its queue for the end (`running/packed.rs`).

// The files:
//
// - `handle.rs` is the reference to one batch. `status.rs` computes its status, and `watch.rs`
//   follows it.
// - `list.rs` lists batches, and `search.rs` finds and erases them by tag, key or name.

pub(crate) mod creation;
pub(crate) mod end;
mod handle;
pub(crate) mod list;
pub(crate) mod records;
pub(crate) mod running;
mod search;
mod status;
mod watch;

pub use crate::job::{
    batch_status::{BatchEnd, BatchState, BatchStatus, FanOut},
    membership::BatchId,
};
pub use creation::add::CurrentBatch;
pub use creation::builder::BatchBuilder;
pub use creation::start::BatchStart;
pub use handle::Batch;
#[doc(hidden)]
pub use list::BatchFilter;
pub use search::BatchMatches;
