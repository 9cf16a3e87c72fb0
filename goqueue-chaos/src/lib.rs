//! Chaos tests: check the contract while processes, connections and servers fail.
//!
//! A run has producer and worker processes and a private server of one backend. Its [faults], generated
//! from a seed, kill, freeze and restart the processes and the server, and cut and slow down the
//! connections between them. Each process records its events in an append-only [ledger] outside of the
//! backend. At the end all faults are removed and the queues run empty. Then the [checker](check) reads
//! the ledgers and reports violations of the contract.
//!
//! The processes use the library at random, with the same seed: workers are dropped, aborted and shut
//! down after some seconds, `enqueue` calls are dropped, and transactions are rolled back. At the end
//! one worker runs the remaining jobs, and every key that was used must be free again.
//!
//! A [scenario] replaces these faults with a slow backend, or with a failover from a silent primary.
//!
//! A seed always gives the same faults, but the timing of the processes varies. A seed that failed is
//! therefore likely, but not certain, to fail again.
//!
//! The SQS server keeps its queues in memory and would lose them on SIGKILL, so it is frozen instead of
//! killed. A backend without the capability `stale_settle`, such as SQS, cannot refuse late settlements.
//! There a late worker may settle a job again or dead-letter it twice, which is not a violation.
//!
//! See `cargo xtask chaos --help` for the command. A new driver needs a file in [`backend`] and a line
//! in its table.

pub mod actor;
pub mod backend;
mod batches;
pub mod check;
pub mod faults;
pub mod ledger;
mod limits;
pub mod run;
pub mod scenario;
pub mod stage;
pub mod task;
