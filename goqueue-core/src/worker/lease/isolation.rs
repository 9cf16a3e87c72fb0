//! Which [suspect](crate::worker::run::suspects) has the turn in a worker, and whether the worker
//! is closed to other jobs for it.
//!
//! A suspect is a job that may have killed its workers. A worker runs one suspect at a time, which
//! has the *turn*. A *closed* worker starts no other job.

use std::{collections::BTreeMap, sync::atomic::Ordering, time::Duration};

use parking_lot::Mutex;
use tokio::{
    sync::{Notify, watch},
    time::Instant,
};

use crate::{context::RunningJob, job::JobId, worker::monitor::info::REPORT_INTERVAL};

/// The longest time for which a worker stays open between the turns of two suspects.
const LONGEST_BREAK: Duration = Duration::from_secs(10);
/// How many waiting suspects a worker reports.
const MAX_WAITING: usize = 100;

#[derive(Debug)]
pub(crate) struct Isolation {
    state: watch::Sender<State>,
    /// The suspects that this worker has put off, and until when it reports each.
    waiting: Mutex<BTreeMap<JobId, Instant>>,
    has_put_off: Notify,
}

#[derive(Debug)]
struct State {
    /// The key of the suspect that has the turn. The fetcher sets it, and the job's end clears it.
    suspect: Option<u64>,
    /// Set while the worker starts no other job. The fetcher waits until it is cleared.
    closed_at: Option<Instant>,
    /// When the last turn began. Before the first turn, when the worker was built.
    began: Instant,
    /// The end of the break in which other jobs catch up.
    next_turn: Instant,
}

impl State {
    /// Lets other jobs start again. They get as much time as they have lost, so that a long row of
    /// short suspects takes at most half of the worker's time.
    fn open(&mut self) {
        if let Some(closed_at) = self.closed_at.take() {
            self.next_turn = Instant::now() + closed_at.elapsed().min(LONGEST_BREAK);
        }
    }
}

impl Isolation {
    pub(super) fn new() -> Self {
        let state = State {
            suspect: None,
            closed_at: None,
            began: Instant::now(),
            next_turn: Instant::now(),
        };

        Self {
            state: watch::Sender::new(state),
            waiting: Mutex::default(),
            has_put_off: Notify::new(),
        }
    }

    /// Returns whether no suspect has the turn, and the break after the last one is over.
    pub(crate) fn is_turn_free(&self) -> bool {
        let state = self.state.borrow();
        state.suspect.is_none() && state.next_turn <= Instant::now()
    }

    /// Returns the rest of the break between two turns, if the worker is in one.
    pub(crate) fn rest_of_break(&self) -> Option<Duration> {
        let state = self.state.borrow();
        let rest = state.next_turn.saturating_duration_since(Instant::now());
        (state.suspect.is_none() && !rest.is_zero()).then_some(rest)
    }

    /// Notes that a suspect waits in its queue for this long.
    pub(crate) fn note_waiting(&self, job: JobId, delay: Duration) {
        self.has_put_off.notify_waiters();

        // It stays in the reports until the worker that gets it next has had time to report it.
        let until = Instant::now() + delay + REPORT_INTERVAL;
        let mut waiting = self.waiting.lock();
        if waiting.len() < MAX_WAITING || waiting.contains_key(&job) {
            waiting.insert(job, until);
        }
    }

    /// Returns the suspects that probably still wait.
    pub(crate) fn waiting(&self) -> Vec<JobId> {
        let mut waiting = self.waiting.lock();
        waiting.retain(|_, until| *until > Instant::now());
        waiting.keys().copied().collect()
    }

    /// Waits until the worker next puts off a suspect.
    pub(crate) async fn wanted(&self) {
        self.has_put_off.notified().await;
    }

    /// Returns how long ago the last turn began.
    pub(crate) fn since_last_turn(&self) -> Duration {
        self.state.borrow().began.elapsed()
    }

    /// Gives the turn to a suspect, and closes the worker.
    pub(crate) fn begin_turn(&self, job: &RunningJob) {
        job.has_turn.store(true, Ordering::Release);
        self.waiting.lock().remove(&job.lease().id);

        self.state.send_modify(|state| {
            state.suspect = Some(job.key);
            state.began = Instant::now();
            state.closed_at = Some(state.began);
        });
    }

    /// Ends the turn of a job, if it has one, and opens the worker.
    pub(crate) fn end_turn(&self, job: &RunningJob) {
        if job.has_turn() {
            job.has_turn.store(false, Ordering::Release);
            self.change_for(job, |state| {
                state.suspect = None;
                state.open();
            });
        }
    }

    /// Closes the worker again for the suspect that has the turn.
    pub(crate) fn close(&self, job: &RunningJob) {
        self.change_for(job, |state| state.closed_at = Some(Instant::now()));
    }

    /// Lets other jobs run beside the suspect, which keeps the turn.
    pub(crate) fn open(&self, job: &RunningJob) {
        self.change_for(job, State::open);
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.state.borrow().closed_at.is_some()
    }

    /// Waits until the worker is open.
    pub(crate) async fn opened(&self) {
        let mut state = self.state.subscribe();
        // The sender lives as long as `self`.
        let _ = state.wait_for(|state| state.closed_at.is_none()).await;
    }

    fn change_for(&self, job: &RunningJob, change: impl FnOnce(&mut State)) {
        self.state.send_if_modified(|state| {
            let has_turn = state.suspect == Some(job.key);
            if has_turn {
                change(state);
            }
            has_turn
        });
    }
}
