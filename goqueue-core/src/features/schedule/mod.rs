//! Schedules: enqueue a job at regular times, by a cron expression or an interval.
//!
//! | to create a schedule | use |
//! | --- | --- |
//! | on a job type | `#[job(cron = "0 3 * * *")]` |
//! | on a worker | [`WorkerBuilder::schedule`](crate::WorkerBuilder::schedule) |
//! | at run time, for example for each user | [`Queue::set_schedule`] |
//!
//! ```
//! # use goqueue_core::{Job, Queue, Result, Schedule};
//! # async fn example(queue: Queue, report: impl Job) -> Result<()> {
//! let working_days = Schedule::cron("0 9 * * MON-FRI").timezone("America/New_York");
//! queue.set_schedule("report:acme", working_days, report).await?;
//! # Ok(()) }
//! ```
//!
//! Running workers enqueue the jobs, so you need no separate scheduler. [`CatchUp`] decides what
//! happens after downtime, and [`Overlap`] what happens if the previous job has not ended. Nothing
//! else but a pause makes a schedule skip a time. A job learns its time from
//! [`JobContext::scheduled_for`](crate::JobContext::scheduled_for), and
//! [`Queue::backfill_schedule`] runs the times of a past period.
//!
//! Guide: `docs/src/schedules.md`.
//!
//! # Failures
//!
//! There is no leader. The backend passes a due schedule to one worker, and if that worker is lost,
//! to another one ten seconds later. In rare cases, the second worker enqueues the job again.
//!
//! A declared schedule that a worker cannot read is logged, and left to other workers. After you
//! delete it, workers store their own again.

// Up to 250 due schedules share their calls to the backend. A schedule needs calls of its own if
// its job has a key or a delay, as with [`Overlap::Queue`], if its last job has not succeeded, or
// after downtime.

// A schedule is *declared* by a worker, or *set* at run time (`run_time/`). To *fire* it is to
// enqueue the jobs of its due times.
// - `expression.rs`, `bounds.rs` and `timetable.rs` compute the times, and `record.rs` has the
//   stored state. `owed.rs` decides which times get a job, and `periods.rs` remembers them.
// - `scheduler.rs` asks for due schedules, `hold.rs` keeps other workers out, and `fire.rs` fires
//   them. `last_job.rs` finds out what has become of the previous job.
// - `declarations.rs` and `renames.rs` update the records after a deploy.
// - `admin.rs`, `backfill.rs`, `list.rs` and `late.rs` have the methods of `Queue`.

mod admin;
mod backfill;
mod bounds;
#[cfg(test)]
mod clock_tests;
mod declarations;
mod expression;
mod fire;
mod hold;
mod last_job;
mod late;
mod list;
mod owed;
mod periods;
mod record;
mod renames;
pub(crate) mod run_time;
pub(crate) mod scheduler;
mod shown;
#[cfg(test)]
mod tests;
mod timetable;
mod zone;

use std::{fmt, time::Duration};

use serde::{Deserialize, Serialize};

pub use self::late::{HeldUp, LateSchedules};
use crate::{
    error::{Error, Result, capability},
    job::Job,
    queue::{Enqueue, Queue},
    retry::{millis, whole_millis},
};

pub use crate::job::{SCHEDULED_FOR, Slot};
pub use admin::{ScheduleInfo, ScheduledJob};
pub use backfill::{Backfill, Backfilled};
pub(crate) use declarations::{DISPUTE, Declarations};
pub(crate) use hold::Hold;
pub(crate) use record::{DECLARED, HOLD, LastJob, Record, keep_until, schedule_key};

/// The maximum number of times that wait for their jobs: missed ones that [`CatchUp::All`] makes up
/// for, and those of a [backfill](Queue::backfill_schedule).
pub const MAX_CATCH_UP: u32 = 1_000;

/// When to enqueue a job, again and again.
///
/// ```
/// # use std::time::Duration;
/// # use goqueue_core::schedule::{CatchUp, Overlap, Schedule};
/// let nightly = Schedule::cron("0 3 * * *").timezone("Europe/Berlin").catch_up(CatchUp::None);
/// let often = Schedule::every(Duration::from_secs(30)).overlap(Overlap::Allow);
/// ```
///
/// On the days when clocks change, a fixed time such as `30 2 * * *` runs once: at the first moment
/// after a gap, and the first time if it exists twice. A pattern with `*` or a step in the hours,
/// minutes or seconds follows the clock: it skips a gap, and runs in both hours of a repeated one.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[must_use]
pub struct Schedule {
    #[serde(flatten)]
    rule: Rule,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    timezone: Option<String>,
    #[serde(default)]
    catch_up: CatchUp,
    #[serde(default)]
    overlap: Overlap,
    #[serde(default, with = "millis")]
    jitter: Duration,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Rule {
    Cron(String),
    /// In milliseconds.
    Every(u64),
    /// An interval of this many days on the calendar of the time zone. It is a rule of its own, since
    /// a stored `Every` may have a zone that has no effect.
    Days(u64),
    /// Another rule, with a start or an end.
    Between(Box<bounds::Between>),
}

/// What to do about times that were missed, because no worker was running or the schedule was
/// stored after its [start](Schedule::starting).
///
/// A time counts as missed if it is more than a minute ago, plus the jitter. Those that are left out
/// count as [`skipped`](ScheduleInfo::skipped).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CatchUp {
    /// Run the job once, for the latest time.
    #[default]
    Latest,
    /// Skip them.
    None,
    /// Run the job for each of them, but at most for this many, the latest ones. Up to
    /// [`MAX_CATCH_UP`]. Unless you set [`Overlap::Allow`], the jobs run one after the other, and no
    /// time is skipped because the last job has not ended.
    All(u32),
}

/// What to do if the job is still waiting or running at the next time.
///
/// A batch or workflow from `into_job` counts as running until it has ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Overlap {
    /// Skip that time. A job that waits for a retry is retried at that time instead, and the latest
    /// time gets its job afterwards.
    #[default]
    Skip,
    /// Run the job after the others.
    Queue,
    /// Enqueue the job, and run it at once.
    Allow,
}

impl Schedule {
    /// Creates a schedule from a cron expression: minute, hour, day of month, month, day of week,
    /// and optionally seconds before and a year after them. It is checked when the worker is built
    /// or the schedule is set.
    ///
    /// Six fields begin with the seconds, unless the last one is a year, as in `0 3 * * * 2027`.
    /// Monday is `1`, and Sunday is `0` or `7`. `0/15` means the same as `*/15`. The worker warns
    /// about uneven steps such as `*/45`. It refuses a step beyond its field, such as `*/90` minutes.
    ///
    /// If both fields for days are set, a day has to match only one of them, as in Unix cron. Since
    /// `1-7 * TUE` is mostly meant as the first Tuesday, it is refused; write `* * TUE#1`.
    pub fn cron(expression: impl Into<String>) -> Self {
        Self::new(Rule::Cron(expression.into()))
    }

    /// Creates a schedule with a fixed interval, at least a second. The times are multiples of it
    /// since the Unix epoch, or since the [start](Self::starting). So they do not depend on when a
    /// worker was started.
    pub fn every(interval: Duration) -> Self {
        Self::new(Rule::Every(whole_millis(interval)))
    }

    fn new(rule: Rule) -> Self {
        Self {
            rule,
            timezone: None,
            catch_up: CatchUp::default(),
            overlap: Overlap::default(),
            jitter: Duration::ZERO,
        }
    }

    /// Sets the time zone by its IANA name, such as `Europe/Berlin`. The default is UTC, never the
    /// zone of the machine. The rules are those of the system or of a bundled copy, whichever are
    /// newer.
    ///
    /// An interval has to be of whole days. It then keeps the time of day of its start, or else
    /// runs at midnight.
    pub fn timezone(mut self, name: impl Into<String>) -> Self {
        self.timezone = Some(name.into());

        let rule = match &mut self.rule {
            Rule::Between(between) => &mut between.rule,
            rule => rule,
        };
        if let Rule::Every(interval @ 1..) = *rule
            && interval.is_multiple_of(timetable::DAY)
        {
            *rule = Rule::Days(interval / timetable::DAY);
        }
        self
    }

    /// Sets what to do about missed times.
    pub fn catch_up(mut self, catch_up: CatchUp) -> Self {
        self.catch_up = catch_up;
        self
    }

    /// Sets what to do if the last job has not ended.
    pub fn overlap(mut self, overlap: Overlap) -> Self {
        self.overlap = overlap;
        self
    }

    /// Delays each time by up to this long, so that many schedules do not start at once. The delay
    /// only depends on the name and the time.
    pub fn jitter(mut self, longest: Duration) -> Self {
        // Round to milliseconds as the record does, so that the stored schedule equals the declared
        // one.
        self.jitter = Duration::from_millis(whole_millis(longest));
        self
    }
}

impl Schedule {
    /// Returns whether a time is skipped if the last job is still waiting or running.
    fn skips_overlaps(&self) -> bool {
        self.overlap == Overlap::Skip && !self.runs_each_time()
    }

    /// Returns whether the settings say that each time matters.
    fn runs_each_time(&self) -> bool {
        self.overlap == Overlap::Queue || matches!(self.catch_up, CatchUp::All(_))
    }
}

impl fmt::Display for Schedule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.rule.write(self.timezone.as_deref(), f)
    }
}

impl Rule {
    fn write(&self, zone: Option<&str>, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Cron(expression) => write!(f, "{expression}")?,
            Self::Every(interval) => {
                let interval = Duration::from_millis(*interval);
                return write!(f, "every {}", humantime::format_duration(interval));
            }
            Self::Days(1) => write!(f, "every 1day")?,
            Self::Days(days) => write!(f, "every {days}days")?,
            Self::Between(between) => {
                between.rule.write(zone, f)?;
                return write!(f, "{}", between.bounds);
            }
        }

        zone.map_or(Ok(()), |zone| write!(f, " {zone}"))
    }
}

type Make = dyn Fn(&Queue, Slot) -> Enqueue + Send + Sync;

/// A schedule that a worker fires, and the job that it enqueues. `#[derive(Job)]` creates one for
/// `cron`; use [`WorkerBuilder::schedule`](crate::WorkerBuilder::schedule) otherwise.
#[derive(Clone)]
pub struct Declared {
    /// The name under which its record is stored.
    pub(crate) name: String,
    /// The name that the program gives it, if that is not `name`.
    renamed_to: Option<String>,
    aliases: &'static [&'static str],
    pub(crate) schedule: Schedule,
    pub(crate) make: std::sync::Arc<Make>,
    pub(crate) can_read: CanRead,
}

/// Returns whether a job with this name and payload is of the schedule's type, as this build has
/// it.
pub(crate) type CanRead = fn(&str, &str) -> bool;

impl Declared {
    /// Creates the schedule of a job type, which has its name. Each run gets the default value.
    pub fn of<J: Job + Default>(schedule: Schedule) -> Self {
        Self::new(J::NAME.into(), schedule, |_| J::default())
    }

    pub(crate) fn new<J: Job>(
        name: String,
        schedule: Schedule,
        make: impl Fn(Slot) -> J + Send + Sync + 'static,
    ) -> Self {
        Self {
            aliases: if name == J::NAME { J::ALIASES } else { &[] },
            name,
            renamed_to: None,
            schedule,
            make: std::sync::Arc::new(move |queue, slot| queue.enqueue(make(slot))),
            can_read: |name, payload| {
                let names = [&[J::NAME], J::ALIASES, J::NAMES_OF_VARIANTS].concat();
                names.contains(&name) && crate::job::from_payload::<J>(payload).is_ok()
            },
        }
    }

    /// Checks the name and the schedule.
    pub(crate) fn check(&self, queue: &Queue) -> Result<()> {
        crate::job::check_job_name(&self.name)?;

        // Only a clock gives a time with a fraction of a second. Each worker would then bring its
        // own start, so a deploy would repeat the first run, or put it off again.
        if let Some(start) = self.schedule.bounds().start
            && !start.is_multiple_of(1000)
            && start + timetable::ON_TIME > queue.now_millis()
        {
            let allowed = "a fixed start in whole seconds, since each worker declares it again";
            return Err(invalid(&self.name, "a start from the clock", allowed));
        }
        self.schedule.check(&self.name, queue)
    }

    /// Returns whether the start seems to be the time at which this worker was built.
    fn starts_about(&self, now: u64) -> bool {
        let start = self.schedule.bounds().start;
        start.is_some_and(|start| start.abs_diff(now) < timetable::ON_TIME)
    }
}

/// Returns the error for what is wrong with the schedule of this name.
fn invalid(name: &str, given: &str, allowed: &'static str) -> Error {
    Error::InvalidSetting {
        setting: "schedule",
        given: format!("{given} for `{name}`"),
        allowed,
    }
}

impl Schedule {
    /// Checks that a queue can run the schedule, and that it means what it seems to. A stored
    /// schedule only has to [parse](Self::parse).
    fn check(&self, name: &str, queue: &Queue) -> Result<()> {
        if let CatchUp::All(times) = self.catch_up
            && !(1..=MAX_CATCH_UP).contains(&times)
        {
            let given = format!("`CatchUp::All({times})`");
            return Err(invalid(name, &given, "1 to 1000 missed times"));
        }

        queue.store(capability::SCHEDULES)?;
        self.parse(name)?;

        match (self.rule.unbounded(), &self.timezone) {
            (Rule::Cron(cron), _) => {
                expression::check(cron)
                    .map_err(|(given, allowed)| invalid(name, &given, allowed))?;
                if let Some(warning) = expression::warning(cron) {
                    tracing::warn!(schedule = name, "{warning}");
                }
            }
            (Rule::Every(_), Some(zone)) if !zone.trim().eq_ignore_ascii_case("UTC") => {
                let given = format!("`{self}` with the time zone `{zone}`");
                let allowed =
                    "a time zone only with a cron expression, or an interval of whole days";
                return Err(invalid(name, &given, allowed));
            }
            _ => {}
        }
        Ok(())
    }

    /// Like [`timetable`](Self::timetable), with an error that names the schedule.
    fn parse(&self, name: &str) -> Result<timetable::Timetable> {
        self.timetable()
            .map_err(|(given, allowed)| invalid(name, &given, allowed))
    }
}

impl fmt::Debug for Declared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.name, self.schedule)
    }
}
