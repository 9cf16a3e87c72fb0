//! Records the runs of jobs, and lets cases wait for them.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use goqueue_core::{JobContext, JobId};
use parking_lot::{Mutex, MutexGuard};
use tokio::{
    sync::Notify,
    time::{Instant, timeout},
};
use tokio_util::sync::CancellationToken;

use crate::check::promise;

/// The runs of all workers of a case. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct Records(Arc<Inner>);

#[derive(Debug, Default)]
struct Inner {
    runs: Mutex<Vec<Run>>,
    changed: Notify,
    gate: CancellationToken,
}

/// One run of one job.
#[derive(Clone, Debug)]
pub(crate) struct Run {
    pub(crate) tag: String,
    pub(crate) id: JobId,
    pub(crate) attempt: u32,
    pub(crate) queue: String,
    pub(crate) headers: BTreeMap<String, String>,
    pub(crate) started: Instant,
    pub(crate) end: Option<End>,
}

/// How a run ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct End {
    pub(crate) at: Instant,
    /// Whether its future was dropped, or it panicked.
    pub(crate) is_dropped: bool,
    /// Whether it had been cancelled.
    pub(crate) was_cancelled: bool,
}

impl Records {
    pub(super) fn start(&self, tag: &str, cx: &JobContext) -> Running {
        let mut runs = self.lock();
        let nth = runs.iter().filter(|run| run.id == cx.id()).count();
        let place = runs.len();
        runs.push(Run {
            tag: tag.into(),
            id: cx.id(),
            attempt: cx.attempt(),
            queue: cx.queue().into(),
            headers: cx.headers().clone(),
            started: Instant::now(),
            end: None,
        });
        drop(runs);

        self.0.changed.notify_waiters();
        Running {
            records: self.clone(),
            place,
            nth,
            is_over: false,
        }
    }

    /// Lets all runs of `Act::Gated` return, including later runs.
    pub(crate) fn open_gate(&self) {
        self.0.gate.cancel();
    }

    pub(super) async fn gate(&self) {
        self.0.gate.cancelled().await;
    }

    /// Records a run that has ended.
    pub(crate) fn note(&self, tag: &str, cx: &JobContext) {
        self.start(tag, cx).end(cx.is_cancelled());
    }

    /// Returns all runs so far, in the order of their start.
    pub(crate) fn runs(&self) -> Vec<Run> {
        self.lock().clone()
    }

    /// Returns the runs of one job.
    pub(crate) fn of(&self, tag: &str) -> Vec<Run> {
        self.lock()
            .iter()
            .filter(|run| run.tag == tag)
            .cloned()
            .collect()
    }

    /// Returns the tags of all runs, in the order of their start.
    pub(crate) fn tags(&self) -> Vec<String> {
        self.lock().iter().map(|run| run.tag.clone()).collect()
    }

    /// Returns the attempts of the runs of one job.
    pub(crate) fn attempts(&self, tag: &str) -> Vec<u32> {
        self.of(tag).iter().map(|run| run.attempt).collect()
    }

    /// Waits until the runs match.
    pub(crate) async fn until(&self, what: &str, within: Duration, hold: impl Fn(&[Run]) -> bool) {
        let reached = async {
            loop {
                let changed = self.0.changed.notified();
                if hold(&self.lock()) {
                    return;
                }
                changed.await;
            }
        };

        let is_reached = timeout(within, reached).await.is_ok();
        promise!(is_reached, "within {within:?}, {what}"; "the runs were:{}", self.summary());
    }

    /// Waits until `count` runs have returned.
    pub(crate) async fn ended(&self, count: usize, within: Duration) {
        let is_ended = |run: &&Run| run.end.is_some_and(|end| !end.is_dropped);
        let what = format!("{count} runs have returned");
        self.until(&what, within, |runs| {
            runs.iter().filter(is_ended).count() >= count
        })
        .await;
    }

    /// Waits until a job has started `nth` times.
    pub(crate) async fn started(&self, tag: &str, nth: usize, within: Duration) {
        let what = format!("run {nth} of `{tag}` has started");
        let is_it = |run: &&Run| run.tag == tag;
        self.until(&what, within, |runs| {
            runs.iter().filter(is_it).count() >= nth
        })
        .await;
    }

    /// Formats the runs for failure messages.
    pub(crate) fn summary(&self) -> String {
        let runs = self.lock();
        let first = runs.first().map(|run| run.started);
        let told = runs.iter().take(40).map(|run| {
            let at = |time: Instant| time - first.unwrap_or(time);
            let end = match run.end {
                None => "still running".into(),
                Some(end) => format!(
                    "{} at {:?}{}",
                    if end.is_dropped { "dropped" } else { "ended" },
                    at(end.at),
                    if end.was_cancelled { ", cancelled" } else { "" }
                ),
            };

            let tag = &run.tag;
            let attempt = run.attempt;
            format!(
                "\n  `{tag}` attempt {attempt}, started at {:?}, {end}",
                at(run.started)
            )
        });

        let more = runs.len().saturating_sub(40);
        let more = if more > 0 {
            format!("\n  … and {more} more")
        } else {
            String::new()
        };

        if runs.is_empty() {
            " none".into()
        } else {
            told.collect::<String>() + &more
        }
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Run>> {
        self.0.runs.lock()
    }
}

/// A current run. Dropping it records that the run was dropped.
#[derive(Debug)]
pub(super) struct Running {
    records: Records,
    place: usize,
    nth: usize,
    is_over: bool,
}

impl Running {
    /// Returns the number of earlier runs of the same job.
    pub(super) fn nth(&self) -> usize {
        self.nth
    }

    pub(super) fn end(mut self, was_cancelled: bool) {
        self.finish(End {
            at: Instant::now(),
            is_dropped: false,
            was_cancelled,
        });
    }

    fn finish(&mut self, end: End) {
        if !std::mem::replace(&mut self.is_over, true) {
            self.records.lock()[self.place].end = Some(end);
            self.records.0.changed.notify_waiters();
        }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.finish(End {
            at: Instant::now(),
            is_dropped: true,
            was_cancelled: false,
        });
    }
}
