//! One wait in one run: returns its ending, or suspends the job.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures_util::future::BoxFuture;

use super::{
    hooks::Waiting,
    record::{
        Child, Ending, Failure, On, Start, Waiter, caller_key, start_key, start_name, waiter_key,
    },
    signal::signal_key,
};
use crate::{
    codec::StoredValue,
    context::JobContext,
    driver::RecordKey,
    error::{Error, Result},
    job::JobError,
    queue::Enqueue,
    step::{self, KEEP, run::Begun},
    store::{Store, Write, decode, millis},
    system::MAX_RANDOM,
};

/// When a job runs again whose wait could not reach the backend.
const AFTER_ERROR: Duration = Duration::from_secs(5);
/// A longer wait takes several snoozes.
const LONGEST_SNOOZE: Duration = Duration::from_secs(365 * 24 * 3600);
/// The shortest time between two polls of a job that cannot be woken.
const SHORTEST_POLL: Duration = Duration::from_secs(1);

/// What a handler waits for.
pub(super) enum Goal {
    Sleep(Duration),
    SleepUntil(SystemTime),
    Signal { key: String, timeout: Duration },
    Child(Box<Enqueue>),
}

pub(super) enum Progress {
    Ended(Ending),
    /// The job has to run again after this time, unless it is woken before.
    Pending(Duration),
}

pub(super) struct Wait<'a> {
    pub(super) cx: &'a JobContext,
    pub(super) store: Store<'a>,
    pub(super) begun: &'a Begun<'a>,
}

/// Boxed, so that a handler with many waits stays small.
pub(super) fn wait<'a>(
    cx: &'a JobContext,
    begun: Begun<'a>,
    goal: Goal,
) -> BoxFuture<'a, Result<Ending, JobError>> {
    Box::pin(async move {
        let queue = cx.queue_handle();
        let refuse = |why: &dyn std::fmt::Display| {
            JobError::permanent(format!("cannot wait in step `{}`: {why}", begun.name))
        };
        // Only a bulk handler applies the timeout itself.
        if cx.running().has_own_timeout() {
            return Err(refuse(&"a bulk handler shares its call with other jobs"));
        }
        if !queue.capabilities().release_without_attempt {
            return Err(refuse(&queue.unsupported("waits on FIFO queues")));
        }
        let store = queue.store("waits")?;
        let wait = Wait {
            cx,
            store,
            begun: &begun,
        };
        let (time, witness) = match wait.advance(goal).await {
            Ok(Progress::Ended(ending)) => {
                begun.finish();
                return Ok(ending);
            }
            Ok(Progress::Pending(time)) => (time, Some(start_name(&begun.name))),
            Err(error) if error.is_transient() => {
                tracing::debug!(%error, job = %cx.id(), step = begun.name, "failed to check a wait; postponing the job");
                (AFTER_ERROR, None)
            }
            // These may pass without a change of the job.
            Err(error @ (Error::Backend { .. } | Error::Closed { .. })) => return Err(error.into()),
            Err(error) => return Err(refuse(&error)),
        };
        let longest = queue.capabilities().delay.max.unwrap_or(LONGEST_SNOOZE);
        Err(begun.suspend(time.min(longest), witness).await)
    })
}

impl Wait<'_> {
    pub(super) fn name(&self) -> &str {
        &self.begun.name
    }

    fn ending_key(&self) -> RecordKey {
        step::key(self.cx.id(), self.name())
    }

    async fn advance(&self, goal: Goal) -> Result<Progress> {
        let (job, name) = (self.cx.id(), self.name());
        let mut keys = vec![self.ending_key(), start_key(job, name)];
        match &goal {
            Goal::Signal { key, .. } => keys.extend([waiter_key(key, job, name), signal_key(key)]),
            Goal::Child(_) => keys.push(caller_key(job, name)),
            Goal::Sleep(_) | Goal::SleepUntil(_) => {}
        }
        let records = self.store.read(&keys).await?;
        let record = |at: usize| records.get(at).and_then(Option::as_ref);
        let (ending, start) = (
            decode(&keys[0], record(0))?,
            decode::<Start>(&keys[1], record(1))?,
        );
        let waiter = record(2).map(|record| decode::<Waiter>(&keys[2], Some(record)));
        let waiter = waiter.transpose()?.flatten();
        self.begun.may_store(name);
        self.begun.may_store(&start_name(name));
        let waiting = Waiting::of(self.cx);
        if let Some(start) = &start {
            self.begun.found(&start.place);
            waiting.note_resumed();
        }
        let mut has_waiter = waiter.is_some();
        let progress = match (ending, goal) {
            (Some(ending), _) => Progress::Ended(ending),
            (None, Goal::Child(child)) => self.call(*child, start, waiter).await?,
            (None, Goal::Signal { key, timeout }) => {
                let signal = decode(&keys[3], record(3))?;
                self.signal(key, timeout, start, signal, &mut has_waiter)
                    .await?
            }
            (None, Goal::Sleep(time)) => self.sleep(start, |now| later(now, time)).await?,
            (None, Goal::SleepUntil(time)) => {
                let time = time.duration_since(UNIX_EPOCH).unwrap_or_default();
                self.sleep(start, |_| later(0, time)).await?
            }
        };
        match (&progress, keys.get(2)) {
            (Progress::Pending(_), Some(waiter)) => waiting.add(self.ending_key(), waiter.clone()),
            (Progress::Ended(_), Some(waiter)) if has_waiter => waiting.leave(waiter.clone()),
            _ => {}
        }
        Ok(progress)
    }

    async fn sleep(&self, start: Option<Start>, until: impl Fn(u64) -> u64) -> Result<Progress> {
        let now = self.store.now().await?;
        let start = match start {
            Some(start) => start,
            None => self.start(now, On::Time { until: until(now) }).await?,
        };
        match start.on {
            On::Time { until } if now < until => {
                Ok(Progress::Pending(Duration::from_millis(until - now)))
            }
            On::Time { .. } => self.end(Ending::new(None, None)).await,
            _ => Err(self.other_kind()),
        }
    }

    async fn signal(
        &self,
        key: String,
        timeout: Duration,
        start: Option<Start>,
        mut signal: Option<StoredValue>,
        has_waiter: &mut bool,
    ) -> Result<Progress> {
        let now = self.store.now().await?;
        let start = match start {
            Some(start) => start,
            None => {
                let (key, until) = (key.clone(), later(now, timeout));
                self.start(now, On::Signal { key, until }).await?
            }
        };
        let On::Signal { until, .. } = start.on else {
            return Err(self.other_kind());
        };
        // No sender would have found this job since the first read.
        if signal.is_none() && !*has_waiter {
            if now < until {
                *has_waiter = true;
                let waiter = self.waiter(Some(key.clone()), None);
                self.store.write_one(waiter.write()).await?;
            }
            signal = self.store.get(&signal_key(&key)).await?;
        }
        match signal {
            Some(signal) => self.end(Ending::new(Some(signal), None)).await,
            None if now >= until => self.end(Ending::new(None, Some(Failure::TimedOut))).await,
            None => {
                let [left, waited] =
                    [until - now, now.saturating_sub(start.since)].map(Duration::from_millis);
                Ok(self.until_woken(left, waited))
            }
        }
    }

    /// Stores the start, and returns it, or the one that another delivery has stored first.
    pub(super) async fn start(&self, since: u64, on: On) -> Result<Start> {
        let (key, place) = (start_key(self.cx.id(), self.name()), self.begun.place());
        self.insert(key, Start { place, since, on }).await
    }

    /// Likewise stores the ending.
    pub(super) async fn end(&self, ending: Ending) -> Result<Progress> {
        self.insert(self.ending_key(), ending)
            .await
            .map(Progress::Ended)
    }

    async fn insert<T: serde::Serialize + serde::de::DeserializeOwned>(
        &self,
        key: RecordKey,
        value: T,
    ) -> Result<T> {
        let write = Write::insert(key.clone(), &value).expires_in(KEEP);
        if self.store.write_one(write).await? {
            return Ok(value);
        }
        Ok(self.store.get(&key).await?.unwrap_or(value))
    }

    pub(super) fn waiter(&self, signal: Option<String>, child: Option<Child>) -> Waiter {
        Waiter {
            job: self.cx.id(),
            queue: self.cx.running().lease().queue.clone(),
            name: self.cx.name().into(),
            step: self.name().into(),
            batch: self.cx.envelope().batch.as_ref().map(|of| of.id),
            signal,
            child,
        }
    }

    /// Waits for at most `longest`. A job that cannot be woken polls, after a tenth of the time that it has waited.
    pub(super) fn until_woken(&self, longest: Duration, waited: Duration) -> Progress {
        Progress::Pending(match self.cx.queue_handle().can_look_up() {
            true => longest,
            false => longest.min((waited / 10).max(SHORTEST_POLL)),
        })
    }

    pub(super) fn other_kind(&self) -> Error {
        Error::Invalid {
            what: "step",
            given: self.name().into(),
            allowed: "the same kind of wait as in the earlier runs of the job",
        }
    }
}

/// Adds a duration to a time, up to the largest number that all readers of JSON keep exact.
fn later(time: u64, by: Duration) -> u64 {
    time.saturating_add(millis(by)).min(MAX_RANDOM)
}
