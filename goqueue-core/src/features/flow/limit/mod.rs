//! Concurrency and rate limits over all workers, for example to stay within the quota of an API.
//!
//! ```
//! # use goqueue_core::{Queue, Result, limit::Limit};
//! # async fn example(queue: Queue) -> Result<()> {
//! // At most 4 jobs of the queue `sms` run at once, and at most 50 start in any 10 seconds.
//! let limit = Limit::new(["sms"]).concurrency(4).rate("50/10s".parse()?);
//! queue.set_limit("sms-provider", limit).await?;
//! # Ok(()) }
//! ```
//!
//! Guide: `docs/src/limits.md`.
//!
//! # How jobs are counted
//!
//! A [`Limit`] names queues, and says how many of their jobs may run at once and start in a window.
//! It comes from the configuration (`[limits.NAME]`) or from
//! [`Queue::set_limit`](crate::Queue::set_limit). A worker takes *permits* in the state store
//! before it reserves jobs, so a job over the limit stays in its queue.
//!
//! A rate counts calls of the handler. A job that is cancelled before that, or that a layer snoozes
//! or skips, does not count. Two limits on the same set of queues must not have different
//! concurrencies, or different counts for one window.
//!
//! While a deploy lowers a concurrency from 10 to 5, old workers start jobs until 10 run over all
//! workers, and new ones until 5 do. Jobs that started before their queue had the limit are not
//! counted.
//!
//! A limit can also count *units*, such as the tokens of a language model. Handlers take those with
//! [`JobContext::spend`](crate::JobContext::spend). A [*budget*](Limit::budget) counts
//! them for each group, such as a tenant.
//!
//! # Sharing a limit
//!
//! A worker keeps its permits while it has jobs, so one machine may run them all. It gives up some
//! when a worker of another queue of the limit has waited for two seconds. While it waits for one
//! limit, it holds no permit of another. At most 250 workers hold permits of one limit.
//!
//! If the queues of a limit have different workers, those with a backlog get equal parts of a rate.
//! What one queue cannot use goes to the other queues.
//!
//! [`Worker::drain`](crate::Worker::drain) waits for a limit while its queues have ready jobs. On a
//! driver without `Inspect`, it also needs a permit to see that they are empty.
//!
//! # Failures
//!
//! | event | effect |
//! | --- | --- |
//! | A worker is killed. | Its permits are free within `worker.lease` and a second. The part of a rate that it has reserved is lost for the current window. |
//! | The store fails or hangs. | After a few seconds, limited queues start nothing new. Other queues continue. |
//! | A worker cannot renew its permits for a whole lease. | It cancels and releases its jobs under a `concurrency`, before other workers get the permits. |
//! | A process is frozen for longer than its lease. | Its jobs may run beside their successors for a moment when it wakes. |
//! | The store loses data. | The counts start over, and workers store their configured limits again. Those set at run time are gone. |
//!
//! In a window of more than ten seconds, a worker reserves at most one second's worth of the rate,
//! or one job, and more if the store is slow. If eight or more workers with long jobs share a rate,
//! each also keeps a small part for later windows, which is free again when its permits are.
//!
//! # Cost
//!
//! A busy worker reuses its permits, so short jobs share a few calls to the store each second. At a
//! full limit, a worker reads about three times a second, and less often if many workers compete.
//! An idle queue costs no write, except on SQS FIFO queues. A job of a limited queue is never
//! dispatched directly to a waiting worker.

// # One limit
//
// Take a limit of 10 running jobs and 90 starts in 10 seconds.
//
// 1. The limit is one record, with an entry for each worker and the recent starts (`usage.rs`).
// 2. Before a worker claims jobs, it takes *permits* and starts with a conditional write
//    (`exchange.rs`). It then claims at most that many jobs (`reserve.rs`). So a job over the limit
//    stays in its queue, in its place. From a queue that may be empty, it claims one job first, so
//    that idle workers write nothing.
// 3. Each job gets a permit as an attachment (`permit.rs`). When the job ends, the worker uses the
//    permit for the next one without a call. It returns what it no longer needs, or what other
//    workers wait for (`allowance.rs`, `share.rs`).
// 4. A start counts from when it is granted until one window after it was used. So no delay between
//    the store and the handler can put more than 90 starts into one window. It is used when the
//    handler is called, so a job that a layer refuses returns it. Among many workers with long
//    jobs, each keeps its starts and uses them again in the next window, without a write
//    (`reuse.rs`).
// 5. A worker renews its entry as it does its leases. The entry of a killed worker expires, and its
//    permits are free again.

// A *permit* lets one job run, and a *start* is one unit of a rate. A worker's *room* is the number
// of jobs that it may still reserve with the permits and starts that it holds. Its *pool* for a
// limit gets and returns them in an *exchange* with the store. Debug builds assert these rules:
//
// 1. A job takes room before it is reserved, and only room that the store has granted.
// 2. Each permit begins once, so the active jobs never outnumber those that have taken room.
// 3. A worker's part of a limit grows only by what is free. The exception is a running job whose
//    permit has expired in the store.
// 4. A worker never counts on more permits than its entry in the store has.

// The other files:
// - `catalog.rs` stores the definitions of all limits, and `admin.rs` lists and changes them.
// - `worker.rs` keeps a pool for each limit of a worker, and `pool.rs` decides when an exchange is
//   due.
// - `backlog.rs` decides when to poll a limited queue.
// - `units/` counts what handlers spend, and `budget/` what each group spends. They share only the
//   catalog and the holds with the rest.

mod admin;
mod allowance;
mod backlog;
mod budget;
mod catalog;
mod exchange;
mod permit;
mod pool;
mod reserve;
mod reuse;
mod share;
mod units;
mod usage;
mod worker;

pub use crate::{config::limit::Limit, job::rate::Rate};
pub use admin::{LimitHolder, LimitInfo};
pub use budget::BudgetInfo;
pub use units::Spent;

use crate::{config::limit::check_all, error::capability::LIMITS};
pub(crate) use budget::{BUDGET, Budgets};
pub(crate) use catalog::CATALOG;
use permit::Permit;
pub(crate) use units::record::UNITS;
pub(crate) use usage::USAGE;
pub(crate) use worker::Limits;
