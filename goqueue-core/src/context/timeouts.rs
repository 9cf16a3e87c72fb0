//! When a run has taken too long.
//!
//! The time in which a handler waits for a limit is *excused*. A backlog would otherwise let jobs
//! time out before they have done anything. All timeouts around a handler use this file: those of
//! the job, of a layer, of a step and of a bulk call.

use std::{
    collections::VecDeque,
    future::pending,
    pin::{Pin, pin},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{
    task::unconstrained,
    time::{Instant, sleep, timeout},
};

use super::{Attachment, JobContext, RunningJob};
use crate::retry::whole_millis;

/// The shortest time until the next check of a timeout that stands still.
const SHORTEST_CHECK: Duration = Duration::from_millis(100);
/// The most spans that a run remembers one by one.
const MAX_SPANS: usize = 256;

/// What ends a run that takes too long. A bulk call has the lowest one of its jobs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Timeout {
    After(Duration),
    /// The job has no timeout, and is stopped if it seems to hang (`silence.rs`).
    Silence,
    Never,
}

/// The error of a run that has taken too long.
#[derive(Clone, Copy, Debug, thiserror::Error)]
pub(crate) enum Overrun {
    #[error("timed out after {0:?}")]
    Timeout(Duration),
    #[error(
        "stopped after {} without progress; if the job is only slow, call `cx.progress`, use steps, \
         or set its `timeout`, which may be \"none\"",
        humantime::format_duration(*.0)
    )]
    Silence(Duration),
}

/// Attached to a run when it first waits, so that other runs pay nothing.
#[derive(Debug, Default)]
struct Excused(Mutex<Spans>);

impl Attachment for Excused {}

#[derive(Debug, Default)]
struct Spans {
    /// The end and the length of each span, the oldest first.
    ended: VecDeque<(Instant, Duration)>,
    /// The start of the current span, and the number of waits that keep it open.
    open: Option<(Instant, usize)>,
}

impl Spans {
    /// Returns the excused time since this instant.
    fn since(&self, start: Instant) -> Duration {
        let open = self.open.map(|(at, _)| (Instant::now(), at.elapsed()));
        let all = self.ended.iter().copied().chain(open);
        all.map(|(end, length)| length.min(end.saturating_duration_since(start)))
            .sum()
    }
}

/// Excuses the time of a run until it is dropped.
pub(crate) struct Excuse<'a>(&'a Excused);

impl Drop for Excuse<'_> {
    fn drop(&mut self) {
        let mut spans = self.0.0.lock();
        match spans.open.take() {
            Some((start, 1)) => spans.ended.push_back((Instant::now(), start.elapsed())),
            Some((start, waits)) => spans.open = Some((start, waits - 1)),
            None => {}
        }

        if spans.ended.len() > MAX_SPANS
            && let Some((_, oldest)) = spans.ended.pop_front()
        {
            spans.ended[0].1 += oldest;
        }
    }
}

impl RunningJob {
    pub(crate) fn excuse_time(&self) -> Excuse<'_> {
        let excused = self.attachments.get_or_default::<Excused>();
        let mut spans = excused.0.lock();
        spans.open.get_or_insert((Instant::now(), 0)).1 += 1;
        Excuse(excused)
    }

    /// Returns when to check a timeout again that counts from `start`, or `None` if it has expired.
    fn time_left(&self, limit: Duration, start: Instant) -> Option<Duration> {
        let mut counted = start.elapsed();
        let mut shortest = Duration::ZERO;
        if let Some(Excused(spans)) = self.attachments.get() {
            let spans = spans.lock();
            counted = counted.saturating_sub(spans.since(start));
            if spans.open.is_some() {
                shortest = SHORTEST_CHECK;
            }
        }

        let left = limit.saturating_sub(counted);
        (!left.is_zero()).then(|| left.max(shortest))
    }

    /// Like [`time_left`](Self::time_left), for the timeout of the job. An attachment may have
    /// moved its start.
    pub(super) fn more_time(&self, limit: Duration, began: Instant) -> Option<Duration> {
        let mut attachments = self.attachments.iter();
        let moved = attachments.find_map(|value| value.timeout_start());
        self.time_left(limit, moved.unwrap_or(began).max(began))
    }
}

impl Timeout {
    /// `Duration::MAX` stands for no limit. An envelope stores it as the most milliseconds.
    pub(crate) fn of(given: Option<Duration>) -> Self {
        match given {
            None => Self::Silence,
            Some(time) if whole_millis(time) == u64::MAX => Self::Never,
            Some(time) => Self::After(time),
        }
    }

    /// Awaits the handler of these jobs, for as long as one of them has time left.
    pub(crate) async fn apply<F: Future>(
        self,
        jobs: &[JobContext],
        handler: Pin<&mut F>,
    ) -> Result<F::Output, Overrun> {
        // `overrun` is only polled if the handler has to wait, so most jobs set no timer. It is
        // unconstrained, or a handler that always uses up tokio's budget would never time out.
        let began = Instant::now();
        tokio::select! {
            biased;
            output = handler => Ok(output),
            overrun = unconstrained(self.overrun(jobs, began)) => Err(overrun),
        }
    }

    async fn overrun(self, jobs: &[JobContext], began: Instant) -> Overrun {
        let runs = || jobs.iter().map(JobContext::running);
        match self {
            Self::After(limit) => {
                while let Some(left) = runs().filter_map(|run| run.more_time(limit, began)).max() {
                    sleep(left).await;
                }
                Overrun::Timeout(limit)
            }
            Self::Silence => {
                while let Some(left) = runs().filter_map(|run| run.silence_left(began)).max() {
                    sleep(left).await;
                }
                let allowed = runs().map(RunningJob::allowed_silence).max();
                Overrun::Silence(allowed.unwrap_or_default())
            }
            Self::Never => pending().await,
        }
    }
}

/// Keeps a run from counting as silent until it is dropped.
struct TimedAwait<'a>(&'a RunningJob);

impl Drop for TimedAwait<'_> {
    fn drop(&mut self) {
        self.0.end_timed_await();
    }
}

impl JobContext {
    /// Awaits a part of this run for at most `limit`, not counting the time in
    /// [`spend`](Self::spend). Public for `TimeoutLayer`; not part of the API.
    #[doc(hidden)]
    pub async fn within<F: Future>(&self, limit: Duration, work: F) -> Option<F::Output> {
        let running = self.running();
        running.begin_timed_await();
        let _timed = TimedAwait(running);

        let began = Instant::now();
        let mut work = pin!(work);
        let mut left = limit;
        loop {
            if let Ok(output) = timeout(left, &mut work).await {
                return Some(output);
            }
            left = running.time_left(limit, began)?;
        }
    }
}
