//! Jobs that wait: for a time, for a signal, for a message, or for a child job.
//!
//! **A handler does what it would do if it had never been stopped, if every effect is a
//! [step](crate::JobContext::step), and so is every await that decides what it does next.** While
//! it only waits, the job is in its queue and holds no slot. Then the handler starts again from the
//! top, and its steps and waits return their stored results in the same order.
//!
//! ```
//! # use {goqueue_core::{Job, JobContext, JobResult, Queue}, std::time::Duration};
//! # async fn example(cx: JobContext, queue: Queue, render: impl Job) -> JobResult {
//! let day = Duration::from_secs(86_400);
//! cx.sleep("trial", 14 * day).await?;
//! let paid: Option<u64> = cx.wait_for("paid:7", 3 * day).await?;
//! let pages: u32 = cx.call("render", render).await?;
//!
//! // In any process:
//! queue.signal("paid:7", 1990).await?;
//! # Ok(()) }
//! ```
//!
//! Guides: `docs/src/waits.md` and `docs/src/steps-in-production.md`.
//!
//! # Waiting jobs
//!
//! - A waiting job counts as scheduled, and middleware sees a snooze. It does not count towards a
//!   limit or its group. The wait does not count as time in the queue, but an `expires_in` still
//!   applies.
//! - Running the job early does not end its wait. A wait also ends while a step is running beside
//!   it.
//! - A wait that has begun keeps its deadline if a deploy changes the duration.
//! - Waiting jobs cost an idle worker nothing, except that one worker a day pages through them to
//!   clean up.
//!
//! Names, keys and the ids of messages have up to 128 bytes, without control characters.
//!
//! # Several waits at once
//!
//! - In a `select!`, events less than 50 ms apart may count in either order.
//! - In a loop around a `select!`, a sleep, a call or a `wait_for` that has lost continues in the
//!   next round, with its first deadline and its first child. It gets a new deadline if the handler
//!   gives another time. A `receive` has its whole timeout in each round.
//! - Waits for one key that begin together are told apart by their timeouts, or by their order in a
//!   `join!`. A `select!` has no fixed order. So the job fails if two of its branches begin a
//!   `receive` with the same key and timeout. To name a wait, put it into a step.
//! - Two such waits for a signal are told apart by their lines in the source code. If they have the
//!   same line, or a deploy has moved them, the job fails when one wins and the other is dropped.
//!
//! # Lingering
//!
//! If a handler awaits something else beside a wait, the worker keeps it in memory until it has
//! used no step or wait for five seconds. The job *lingers*, and the worker runs another one
//! meanwhile.
//!
//! | case | what happens |
//! | --- | --- |
//! | The handler has a `FuturesUnordered` of waits, or a `join_all` of more than 30. | The job lingers too. |
//! | The other awaits have ended when the job goes back to its queue. | Later runs pause at that point to let them end again. The pauses of a run take up to four seconds in all. |
//! | More than 1,000 jobs linger on a worker. | The further ones count towards `worker.concurrency`. |
//! | A job in a group or under a limit awaits its children in a stream or a `FuturesUnordered`. | It lingers for only 250 ms, so that it does not block them. |
//! | The worker drains. | It waits for jobs that linger. In a test, that takes no time under `#[tokio::test(start_paused = true)]`. |
//!
//! # Limits of the rule
//!
//! | the handler | what happens | instead |
//! | --- | --- | --- |
//! | awaits something else beside a wait for more than five seconds, such as a long `tokio::time::timeout` | That future is dropped, and starts again when the wait has ended. Each worker warns once per job type, unless a stream or a `FuturesUnordered` hides it. | Put it into a step, or use `cx.sleep`. |
//! | waits while it does not poll a step that has begun, as in the body of a loop over a stream | The job lingers until the wait ends. In a drain, in a group, under a limit, or beside 1,000 lingering jobs, it does so for a minute. Then the step counts as [given up](crate::step), with a warning. | Collect the stream first, or wait inside its items. |
//! | lets awaits outside of steps decide a race, such as two timers of tokio, the last awaits of the futures in a `FuturesUnordered`, or a channel that lets two calls of `receive` begin at once | A later run may have another winner. | Put the await into a step. |
//! | lets a `select!` choose between two waits with the same signal, timeout and line of code | The job becomes a dead letter: at once if the loser is dropped, and otherwise when a later run comes to other steps, even after a deploy. | Put each wait into a step. |
//! | spawns tasks whose waits race with each other | Their order may differ between runs. Each worker warns once per job type. | Await them in the handler. |
//! | looks at the error of a step only after a `join!` with a wait or a call | The step is [retried](crate::step) first, so the handler may never see the error. | Handle the error inside the branch. |
//! | calls `downcast_ref` on the error of a step, and then waits or is interrupted | Later runs have only the kind and the text of the error, or a `ChildError`. The call returns `None`, with a warning. | Return the cases as the value of the step. |

// This folder has the records of waits, and the code that ends waits. The job's own side is in
// `journal/`, whose `mod.rs` defines the terms.
//
// | part | files |
// | --- | --- |
// | the records | `record.rs`, `failure.rs` |
// | sending | `signal.rs`, `message.rs`, `transaction.rs` |
// | unread messages | `inbox.rs`, `backlog.rs` |
// | parents and children | `call.rs`, `child.rs`, `family.rs`, `copies.rs`, `purges.rs` |
// | waking jobs, and the worker's part | `wake.rs`, `hooks.rs`, `deadlines.rs` |
// | what operators see | `inspect.rs`, `summary.rs`, `counts.rs`, `waiting.rs`, `followed.rs` |
//
// # One wait
//
// Take a job that waits for a signal.
//
// 1. `wait_for` opens a *leaf* in the *journal* of the run, and stays pending. Steps are leaves
//    too, and no leaf makes a call. A task reads the job's records, stores the deadline, and
//    registers a *waiter* under the key (`journal/work.rs`). It shares its calls with the tasks of
//    other jobs (`store/shared.rs`).
// 2. Meanwhile the *conductor* polls the handler, each time with a new waker
//    (`journal/conduct.rs`). If nothing keeps a clone of that, the handler only waits. It is then
//    dropped, and the job snoozed until the deadline (`journal/idle.rs`).
// 3. The sender stores the signal with its time, and a timer. It lists the waiters, stores the
//    value as the result of each wait, and makes their jobs due (`wait/signal.rs`). A result is
//    written only if there is none, so a wait has one.
// 4. A job that is still running cannot be made due. Its task polls for the result, and its worker
//    reads that once more after it has settled the job (`journal/hooks.rs`). If that worker or the
//    sender is killed, a timer finishes the work (`wait/wake.rs`).
// 5. The handler starts again. Whenever it is pending, the conductor gives one leaf its result
//    (`journal/turns.rs`): first in the order of the earlier runs, then by time. That order is
//    stored as the job's *history*, before any effect that depends on it. So are the errors that
//    the handler has caught, and the leaves that it has dropped (`journal/log/`). A run that cannot
//    follow the history stops (`journal/stop.rs`). The top of `journal/mod.rs` lists the
//    invariants.
//
// A child job takes the place of the sender: its worker stores the result and wakes the parent
// before it settles the child (`wait/child.rs`). `wait/family.rs` does that for ends outside a
// worker. A message is claimed by the job itself, when it is the turn of its leaf
// (`wait/inbox.rs`).

// # The order of writes
//
// No call changes a job and a record at once, so each side writes first and reads afterwards:
//
// - The job registers as a waiter, then reads the signal. The sender stores the signal, then lists
//   the waiters.
// - The sender, or the worker of a child, stores the ending of the wait, then makes the job due.
//   That does nothing while the job runs. So the job's worker settles it, then reads the endings.
// - A timer repeats the work of a sender that is lost, and makes the job due if its worker is lost
//   before that last read.

pub(crate) mod backlog;
pub(crate) mod call;
mod child;
pub(crate) mod copies;
mod counts;
mod deadlines;
pub(crate) mod failure;
pub(crate) mod family;
mod followed;
mod hooks;
pub(crate) mod inbox;
mod inspect;
mod message;
pub(crate) mod purges;
pub(crate) mod record;
pub(crate) mod signal;
pub(crate) mod summary;
pub(crate) mod transaction;
mod waiting;
pub(crate) mod wake;

pub use self::{
    call::{ChildEnd, ChildError},
    inbox::{MAX_UNREAD, MESSAGE_KEEP},
    inspect::{StepInfo, StepKind, StepState},
    message::Message,
    signal::{DEFAULT_KEEP, Signal},
};
pub(crate) use self::{
    child::{Children, StoredEndings},
    counts::WaitCounts,
    deadlines::Deadlines,
    hooks::Waits,
};
#[doc(hidden)]
pub use self::{followed::FollowedFailure, waiting::WaitingJob};
