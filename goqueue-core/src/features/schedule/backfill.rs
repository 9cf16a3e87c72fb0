//! Runs the times of a past period.
//!
//! Only a worker can make the job of a declared schedule. So a backfill adds its times to those that
//! the record owes, in one write, and workers enqueue them like any others.

use std::{future::IntoFuture, time::SystemTime};

use futures_util::future::BoxFuture;
use parking_lot::Mutex;

use super::{
    MAX_CATCH_UP, Record, Slot,
    admin::{Change, unknown},
    invalid,
};
use crate::{
    error::{Result, capability},
    queue::Queue,
    system::unix_millis,
};

/// The most times that a period may have, including those that have had a job.
const MOST_EXAMINED: usize = 100_000;

/// The runs of a past period, from [`Queue::backfill_schedule`]. Awaiting it starts them.
///
/// # Errors
/// [`Error::Invalid`](crate::Error::Invalid) if there is no such schedule.
/// [`Error::InvalidSetting`](crate::Error::InvalidSetting) if the period ends before it begins, or if
/// more than [`MAX_CATCH_UP`] times would wait for their jobs. After an error of the backend, the call
/// can be repeated.
#[must_use = "a backfill starts when this is awaited"]
#[derive(Debug)]
pub struct Backfill {
    queue: Queue,
    name: String,
    request: Request,
}

/// The times of the period of a [`Backfill`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Backfilled {
    /// The times that get a job, in their order.
    pub runs: Vec<Slot>,
    /// How many times are left out, since they have had a job or wait for one.
    pub done: usize,
}

#[derive(Debug)]
pub(super) struct Request {
    /// In milliseconds since the Unix epoch.
    from: u64,
    until: u64,
    /// What the last call of `apply` has found.
    found: Mutex<Backfilled>,
}

impl Queue {
    /// Runs the times of a schedule from `from` to `until` that have had no job: those that were
    /// skipped, or came before the schedule was stored. Both bounds are inclusive, and times that are
    /// still to come are left to the schedule. Repeating the call adds no further runs.
    ///
    /// The jobs run one after the other, the earliest first. A worker begins to enqueue them within
    /// ten seconds, or when a paused schedule is resumed.
    ///
    /// ```
    /// # use {goqueue_core::{Queue, Result}, std::time::{Duration, SystemTime}};
    /// # async fn example(queue: Queue) -> Result<()> {
    /// let now = SystemTime::now();
    /// let last_week = queue.backfill_schedule("report", now - Duration::from_secs(7 * 24 * 3600), now);
    /// println!("{} runs", last_week.preview().await?.runs.len());
    /// last_week.await?;
    /// # Ok(()) }
    /// ```
    ///
    /// A schedule remembers the last 32 periods in which it has skipped nothing, and its last 32
    /// backfills. Any other time counts as one without a job. Its job has the same id as an earlier
    /// one for that time.
    pub fn backfill_schedule(
        &self,
        name: impl Into<String>,
        from: impl Into<SystemTime>,
        until: impl Into<SystemTime>,
    ) -> Backfill {
        Backfill {
            queue: self.clone(),
            name: name.into(),
            request: Request {
                from: unix_millis(from.into()),
                until: unix_millis(until.into()),
                found: Mutex::default(),
            },
        }
    }
}

impl Backfill {
    /// Returns what awaiting the backfill would do now, and changes nothing.
    ///
    /// # Errors
    /// As for awaiting it.
    pub async fn preview(&self) -> Result<Backfilled> {
        let found = self.queue.schedule_record(&self.name).await?;
        let (name, mut record) = found.ok_or_else(|| unknown(&self.name))?;
        let now = self.queue.store(capability::SCHEDULES)?.now().await?;

        self.request.apply(&name, &mut record, now)?;
        Ok(self.request.found.lock().clone())
    }
}

impl IntoFuture for Backfill {
    type Output = Result<Backfilled>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            let change = Change::Backfill(&self.request);
            self.queue.change_schedule(&self.name, change).await?;
            Ok(self.request.found.into_inner())
        })
    }
}

impl Request {
    /// Adds the times without a job to those that a record owes.
    pub(super) fn apply(&self, name: &str, record: &mut Record, now: u64) -> Result<()> {
        if self.until < self.from {
            let allowed = "a backfill that does not end before it begins";
            return Err(invalid(name, "a period with a negative length", allowed));
        }

        let timetable = record.schedule.parse(name)?;
        record.decide(&timetable, now);

        let until = self.until.min(now);
        let all = timetable.latest(self.from.saturating_sub(1), until);
        let mut times = Vec::from_iter(all.take(MOST_EXAMINED + 1));
        let all = times.len();
        times.retain(|time| {
            !(record.served.contain(*time)
                || record.backfilled.contain(*time)
                || record.owed.contains(time))
        });
        times.reverse();

        let waiting = record.owed.len();
        let excess = match times.len() {
            _ if all > MOST_EXAMINED => {
                Some(format!("a period with more than {MOST_EXAMINED} times"))
            }
            runs @ 1.. if runs + waiting > MAX_CATCH_UP as usize => {
                Some(format!("{runs} runs, beside {waiting} that wait,"))
            }
            _ => None,
        };
        if let Some(given) = excess {
            let allowed = "at most 1000 runs at a time; backfill a shorter period";
            return Err(invalid(name, &given, allowed));
        }

        if let (Some(first), Some(last)) = (times.first(), times.last()) {
            record.backfilled.add(*first, *last);
            record.owed.extend(&times);
            record.owed.sort_unstable();
            record.look_at = None;
        }

        *self.found.lock() = Backfilled {
            runs: times.iter().map(|time| timetable.slot(*time)).collect(),
            done: all - times.len(),
        };
        Ok(())
    }
}
