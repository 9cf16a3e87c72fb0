//! Stores the runs of a worker, many per call.
//!
//! A job waits for its run to be stored, but not for a store that is *away* (unreachable or slow).
//! Runs are then kept in memory until the store is back, and counted as missed once there are too
//! many.

use std::{collections::VecDeque, sync::atomic::Ordering, time::Duration};

use parking_lot::Mutex;
use tokio::{
    sync::Notify,
    task::yield_now,
    time::{Instant, sleep, timeout},
};

use crate::{
    driver::StoredRun, error::Result, queue::Queue, retry::TransientBackoff, worker::Shared,
};

/// How long a job or a caller waits for the store.
pub(super) const PATIENCE: Duration = Duration::from_secs(2);
/// The most runs of one call, and their bytes.
pub(super) const RUNS_PER_CALL: usize = 500;
const BYTES_PER_CALL: usize = 1 << 20;
/// The most bytes of runs that wait in memory.
const MAX_WAITING: usize = 16 << 20;
/// The time between two warnings.
const QUIET: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(super) struct Writer {
    state: Mutex<State>,
    added: Notify,
    /// Notified after each call.
    called: Notify,
}

#[derive(Debug, Default)]
struct State {
    runs: VecDeque<StoredRun>,
    /// The bytes of `runs` and of the call in progress.
    bytes: usize,
    /// The number of runs that were accepted, and of those that are stored or given up.
    accepted: u64,
    done: u64,
    /// Whether jobs go on without waiting.
    is_away: bool,
    warned_at: Option<Instant>,
}

impl State {
    fn may_warn(&mut self) -> bool {
        let may = self.warned_at.is_none_or(|at| at.elapsed() >= QUIET);
        if may {
            self.warned_at = Some(Instant::now());
        }
        may
    }
}

impl Queue {
    pub(super) async fn add_runs(&self, runs: &[StoredRun]) -> Result<()> {
        let add = self.finished_store().await?.add_runs(runs);
        self.within_deadline("store finished jobs", add).await
    }

    /// Counts runs that are not stored. Returns the number of all so far.
    pub(super) fn miss_runs(&self, runs: u64) -> u64 {
        self.finished_backend()
            .missed
            .fetch_add(runs, Ordering::Relaxed)
            + runs
    }
}

impl Writer {
    /// Takes a run. Returns the number to [wait for](Self::wait_for).
    /// A run that does not fit into memory gets 0, which needs no wait.
    pub(super) fn add(&self, queue: &Queue, run: StoredRun) -> u64 {
        let mut state = self.state.lock();
        // While the store answers, each job waits for its run to be stored, so few runs are in memory.
        // Only an outage, in which jobs go on, needs a bound.
        if state.is_away && state.bytes + run.size() > MAX_WAITING {
            let missed = queue.miss_runs(1);
            let may_warn = state.may_warn();
            drop(state);

            if may_warn {
                tracing::warn!(
                    missed,
                    "too many finished jobs wait for their store; missing further ones"
                );
            }
            return 0;
        }

        state.bytes += run.size();
        state.runs.push_back(run);
        state.accepted += 1;
        self.added.notify_one();
        state.accepted
    }

    /// Waits until the run with this number is stored, unless the store is away.
    pub(super) async fn wait_for(&self, number: u64) {
        let stored = async {
            loop {
                // Created before the check, so that no call is missed.
                let called = self.called.notified();
                let is_over = {
                    let state = self.state.lock();
                    state.is_away || state.done >= number
                };
                if is_over {
                    return;
                }

                called.await;
            }
        };

        if timeout(PATIENCE, stored).await.is_err() {
            self.state.lock().is_away = true;
        }
    }

    /// Stores runs until the worker has settled its last job. Calls `stored` with the number of
    /// runs that each call has stored.
    pub(super) async fn run(&self, shared: &Shared, stored: impl Fn(u64)) {
        // Counts the remaining runs as missed, even if this future is dropped.
        let _rest = Rest(self, &shared.queue);
        let mut runs = Vec::new();

        let work = async {
            loop {
                self.added.notified().await;
                // Jobs that end at the same time share a call.
                yield_now().await;

                let mut backoff = TransientBackoff::new();
                while !self.flush(shared, &mut runs, &stored).await {
                    sleep(backoff.next_pause()).await;
                }
            }
        };
        shared.until_settled(work).await;

        let last = timeout(PATIENCE, self.flush(shared, &mut runs, &stored));
        shared.unless_aborted(last).await;
    }

    /// Stores `runs` and all that wait. Returns false if that has to be tried again.
    async fn flush(
        &self,
        shared: &Shared,
        runs: &mut Vec<StoredRun>,
        stored: &impl Fn(u64),
    ) -> bool {
        while self.fill(runs) {
            let result = shared.patient.add_runs(runs).await;
            let count = runs.len() as u64;

            let mut state = self.state.lock();
            let is_done = !result.as_ref().is_err_and(|error| error.is_transient());
            if is_done {
                state.bytes -= runs.drain(..).map(|run| run.size()).sum::<usize>();
                state.done += count;
            }

            // Until it has caught up, the store is too slow to wait for.
            state.is_away = !is_done || (state.is_away && state.runs.len() > RUNS_PER_CALL);
            let may_warn = result.is_err() && state.may_warn();
            drop(state);
            self.called.notify_waiters();

            let Err(error) = result else {
                stored(count);
                continue;
            };

            let missed = shared.queue.miss_runs(if is_done { count } else { 0 });
            if may_warn {
                tracing::warn!(%error, missed, "failed to store finished jobs; jobs go on without waiting for that");
            }
            if !is_done {
                return false;
            }
        }

        true
    }

    /// Takes the runs of the next call, unless the last one has to be repeated. Returns whether
    /// there are any.
    fn fill(&self, runs: &mut Vec<StoredRun>) -> bool {
        if runs.is_empty() {
            *runs = take_call(&mut self.state.lock().runs);
        }
        !runs.is_empty()
    }
}

/// Takes as many runs as one call stores.
pub(super) fn take_call(waiting: &mut VecDeque<StoredRun>) -> Vec<StoredRun> {
    let mut runs = Vec::new();
    let mut bytes = 0;
    while runs.len() < RUNS_PER_CALL
        && bytes < BYTES_PER_CALL
        && let Some(run) = waiting.pop_front()
    {
        bytes += run.size();
        runs.push(run);
    }
    runs
}

/// Counts the runs that a worker leaves behind.
struct Rest<'a>(&'a Writer, &'a Queue);

impl Drop for Rest<'_> {
    fn drop(&mut self) {
        let left = {
            let state = self.0.state.lock();
            state.accepted - state.done
        };

        if left > 0 {
            let missed = self.1.miss_runs(left);
            tracing::warn!(
                missed,
                "the worker has stopped before it could store all finished jobs"
            );
        }
    }
}
