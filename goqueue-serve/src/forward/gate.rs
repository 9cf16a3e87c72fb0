//! Tracks the state of an endpoint in one worker, and decides whether the job or the endpoint is at
//! fault for a missing reply.
//!
//! A *miss* is a request without a reply from the handler. An *absence* is a period in which the
//! endpoint gets no jobs, and a *rest* is an absence that the endpoint has asked for. A *trial* is
//! a single job that is sent to test whether the endpoint is back.
//!
//! An endpoint that refuses connections is probed with connections alone, since no request is
//! harmless to every handler. Behind a proxy, and after a rest, one job is the trial while the
//! others wait.

use std::{
    collections::HashMap,
    time::{Duration, UNIX_EPOCH},
};

use goqueue_core::{JobId, state::EndpointState, system};
use parking_lot::Mutex;
use tokio::{
    sync::Notify,
    time::{Instant, timeout_at},
};

/// The time between two trials, and after which a trial without a reply counts as being worked on.
pub(super) const TRIAL: Duration = Duration::from_secs(1);
/// How long an endpoint counts as down if no job comes for the trial.
const UNTRIED: Duration = Duration::from_secs(3);
/// The longest rest. The endpoint may then ask for another one.
const LONGEST_REST: Duration = Duration::from_secs(300);
/// How long a job without a reply waits to see how others fare.
const DOUBT: Duration = Duration::from_millis(250);
/// The number of jobs without a reply from which the endpoint may count as down.
const FEWEST_MISSES: usize = 3;
/// The endpoint stays up if it gives more replies than this for each miss. A server that stops may
/// still reply on open connections.
const REPLIES_PER_MISS: usize = 2;
/// How many earlier misses are remembered.
const MOST_MISSES: usize = 256;
/// How often a request that may have arrived costs a job no attempt. The job itself may be what
/// stops the endpoint.
const EXCUSES: u8 = 3;
const MOST_EXCUSED: usize = 10_000;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Away {
    /// It accepts no connection.
    Unreachable(String),
    /// It accepts connections, but the handler does not reply.
    Failing(String),
    /// Until this time, in milliseconds since the Unix epoch.
    Resting(u64),
    Full,
}

#[derive(Debug)]
struct Absence {
    why: Away,
    since: Instant,
    /// When the trial may be sent. `None` if the absence ends without a trial.
    trial_at: Option<Instant>,
    tried_at: Option<Instant>,
}

/// A job that had no reply.
#[derive(Debug)]
struct Miss {
    job: JobId,
    at: Instant,
    /// The number of replies to later requests.
    replies: usize,
}

#[derive(Debug, Default)]
struct State {
    absence: Option<Absence>,
    /// The recent misses, and older misses that no reply has followed. The latest is first.
    misses: Vec<Miss>,
    /// When the endpoint was last found to be down.
    down_at: Option<Instant>,
    excused: HashMap<JobId, u8>,
}

#[derive(Debug)]
pub(super) struct Gate {
    name: String,
    state: Mutex<State>,
    /// Wakes the jobs that wait for the fate of others.
    news: Notify,
    /// Wakes the task that follows the endpoint.
    pub(super) changed: Notify,
}

impl State {
    fn forget_old_misses(&mut self) {
        // A miss is kept for longer than `DOUBT`, since a busy worker may wake its job late.
        let is_kept = |miss: &Miss| miss.replies == 0 || miss.at.elapsed() < TRIAL;
        self.misses.retain(is_kept);
    }

    /// Returns whether the endpoint is at fault for this job's miss: several jobs have had misses,
    /// and few replies have followed.
    fn is_failing(&mut self, job: JobId) -> bool {
        self.forget_old_misses();
        let own = self.misses.iter().find(|miss| miss.job == job);
        let count = self.misses.len();
        count >= FEWEST_MISSES && own.is_some_and(|own| own.replies <= count * REPLIES_PER_MISS)
    }
}

impl Gate {
    pub(super) fn new(name: &str) -> Self {
        Self {
            name: name.into(),
            state: Mutex::default(),
            news: Notify::new(),
            changed: Notify::new(),
        }
    }

    pub(super) fn away(&self) -> Option<Away> {
        Some(self.state.lock().absence.as_ref()?.why.clone())
    }

    pub(super) fn state(&self) -> EndpointState {
        match self.away() {
            Some(Away::Unreachable(error) | Away::Failing(error)) => EndpointState::Down { error },
            Some(Away::Resting(until)) if !self.takes_jobs() => EndpointState::Resting { until },
            Some(Away::Full) => EndpointState::Full,
            Some(Away::Resting(_)) | None => EndpointState::Up,
        }
    }

    pub(super) fn takes_jobs(&self) -> bool {
        let is_due = |absence: &Absence| absence.trial_at.is_some_and(|at| at <= Instant::now());
        self.state.lock().absence.as_ref().is_none_or(is_due)
    }

    /// Ends an absence that no job has tried in time. Otherwise returns when the trial or that end
    /// is due.
    pub(super) fn review(&self) -> Option<Instant> {
        let mut state = self.state.lock();
        let now = Instant::now();
        let trial_at = state.absence.as_ref()?.trial_at?;

        let next = [trial_at, trial_at + UNTRIED]
            .into_iter()
            .find(|at| *at > now);
        if next.is_none() {
            self.clear(&mut state);
        }
        next
    }

    /// Waits until a job may be sent. If the endpoint is away, fails with the known remaining time,
    /// or with zero.
    pub(super) async fn admit(&self) -> Result<(), Duration> {
        loop {
            let news = self.news.notified();
            let until = {
                let mut state = self.state.lock();
                let now = Instant::now();
                let Some(absence) = &mut state.absence else {
                    return Ok(());
                };

                match (absence.trial_at, absence.tried_at) {
                    (None, _) => return Err(Duration::ZERO),
                    (Some(at), _) if now < at => return Err(at - now),
                    (_, Some(at)) if now < at + TRIAL => at + TRIAL,
                    (_, Some(_)) => {
                        self.clear(&mut state);
                        return Ok(());
                    }
                    (_, None) => {
                        absence.tried_at = Some(now);
                        return Ok(());
                    }
                }
            };

            let _ = timeout_at(until, news).await;
        }
    }

    /// Notes that the handler has replied to a request that was sent at this time.
    pub(super) fn replied(&self, sent_at: Instant) {
        let mut state = self.state.lock();
        for miss in &mut state.misses {
            miss.replies += usize::from(miss.at < sent_at);
        }
        state.forget_old_misses();

        let is_over = |absence: &Absence| absence.tried_at.is_some_and(|at| at <= sent_at);
        if state.absence.as_ref().is_some_and(is_over) {
            self.clear(&mut state);
        }
    }

    /// Begins a rest, unless a longer one has begun.
    pub(super) fn rest(&self, time: Duration) {
        let time = time.min(LONGEST_REST);
        let until = (system::now() + time).duration_since(UNIX_EPOCH);
        let until = u64::try_from(until.unwrap_or_default().as_millis()).unwrap_or(u64::MAX);
        self.leave(Away::Resting(until), Some(time));
    }

    pub(super) fn leave(&self, why: Away, trial_in: Option<Duration>) {
        let mut state = self.state.lock();
        let now = Instant::now();
        let trial_at = trial_in.map(|time| now + time);
        if matches!(why, Away::Unreachable(_) | Away::Failing(_)) {
            state.down_at = Some(now);
        }

        let before = state.absence.as_ref();
        let is_longer = |known: &Absence| known.trial_at > trial_at.max(Some(now));
        if before.is_some_and(is_longer) {
            return;
        }

        let same = before
            .filter(|known| std::mem::discriminant(&known.why) == std::mem::discriminant(&why));
        match (&why, &self.name) {
            _ if same.is_some() => {}
            (Away::Unreachable(error) | Away::Failing(error), endpoint) => {
                tracing::warn!(endpoint, error, "endpoint is down; its jobs wait");
            }
            (Away::Resting(_), endpoint) => {
                tracing::info!(endpoint, time = ?trial_in, "endpoint has asked for a rest");
            }
            (Away::Full, _) => {}
        }

        state.absence = Some(Absence {
            since: same.map_or(now, |known| known.since),
            why,
            trial_at,
            tried_at: None,
        });
        self.tell();
    }

    /// Ends an absence that needs no trial, unless another one has taken its place.
    pub(super) fn come_back(&self, from: &Away) {
        let mut state = self.state.lock();
        let is_same =
            |known: &Absence| std::mem::discriminant(&known.why) == std::mem::discriminant(from);
        if state.absence.as_ref().is_some_and(is_same) {
            self.clear(&mut state);
        }
    }

    fn clear(&self, state: &mut State) {
        if let Some(Absence { why, since, .. }) = state.absence.take() {
            if matches!(why, Away::Unreachable(_) | Away::Failing(_)) {
                tracing::info!(endpoint = self.name, after = ?since.elapsed(), "endpoint gets jobs again");
            }
            self.tell();
        }
    }

    fn tell(&self) {
        self.news.notify_waiters();
        self.changed.notify_one();
    }

    /// Returns whether the endpoint is down, after a job that was sent at this time has had no
    /// reply from its handler. `probe` tries a connection.
    pub(super) async fn is_down<F: Future<Output = ()>>(
        &self,
        (job, sent_at): (JobId, Instant),
        error: &str,
        probe: impl Fn() -> F,
    ) -> bool {
        let failed_at = Instant::now();
        {
            let misses = &mut self.state.lock().misses;
            misses.retain(|other| other.job != job);
            misses.truncate(MOST_MISSES);
            misses.insert(
                0,
                Miss {
                    job,
                    at: failed_at,
                    replies: 0,
                },
            );
        }

        let was_down = || self.state.lock().down_at >= Some(sent_at);
        probe().await;
        while Instant::now() < failed_at + DOUBT {
            let news = self.news.notified();
            if was_down() {
                return true;
            }
            let _ = timeout_at(failed_at + DOUBT, news).await;
        }

        // A process that is killed may close its connections before it stops listening.
        probe().await;
        if !was_down() && self.state.lock().is_failing(job) {
            self.leave(Away::Failing(error.into()), Some(TRIAL));
        }

        was_down()
    }

    /// Returns whether a job may be spared another attempt, and counts that.
    pub(super) fn excuse(&self, job: JobId) -> bool {
        let excused = &mut self.state.lock().excused;
        if excused.len() >= MOST_EXCUSED {
            excused.clear();
        }

        let count = excused.entry(job).or_default();
        *count = count.saturating_add(1);
        *count <= EXCUSES
    }
}
