use std::time::Duration;

use super::{Schedule, record::Record, schedule_key};
use crate::{
    driver,
    error::{Error, Result},
    job::{JobId, QueueName},
    queue::Queue,
    store::{Versioned, Write},
    system::now_millis,
};

/// A schedule as it is stored.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct ScheduleInfo {
    /// The name.
    pub name: String,
    /// The schedule.
    pub schedule: Schedule,
    /// Whether it is paused.
    pub is_paused: bool,
    /// When it is due next, including its jitter, in milliseconds since the Unix epoch. `None` if it is paused.
    pub next: Option<u64>,
    /// The queue and the id of its last job.
    pub last_job: Option<(QueueName, JobId)>,
    /// The time of its last job, in milliseconds since the Unix epoch.
    pub last_run: Option<u64>,
    /// How many times were left out, because no worker was running or the last job had not ended.
    pub skipped: u64,
}

impl ScheduleInfo {
    fn new(name: String, record: &Record) -> Self {
        let timetable = record.schedule.timetable().ok();
        Self {
            next: timetable.and_then(|timetable| record.due(&name, &timetable)),
            name,
            schedule: record.schedule.clone(),
            is_paused: record.is_paused,
            last_job: record.job.as_ref().map(|job| (job.queue.clone(), job.id)),
            last_run: record.job.as_ref().map(|job| job.slot),
            skipped: record.skipped,
        }
    }

    /// Returns how long it has been due, or zero.
    #[must_use]
    pub fn overdue(&self) -> Duration {
        let next = self.next.unwrap_or(u64::MAX);
        Duration::from_millis(now_millis().saturating_sub(next))
    }

    /// Returns the next times from now on, in milliseconds since the Unix epoch, without jitter.
    #[must_use]
    pub fn upcoming(&self, count: usize) -> Vec<u64> {
        let Ok(timetable) = self.schedule.timetable() else {
            return Vec::new();
        };
        let next = |at: &u64| timetable.next(*at);
        std::iter::successors(timetable.next(now_millis()), next)
            .take(count)
            .collect()
    }
}

/// A change of a stored schedule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Change {
    Run,
    Pause,
    Resume,
    Delete,
}

impl Change {
    fn write(self, name: &str, stored: &driver::Record, now: u64) -> Result<Write> {
        let key = schedule_key(name);
        if self == Self::Delete {
            // Also if the record cannot be read.
            return Ok(Write::delete_if(key, stored.version));
        }
        let mut record = Versioned::<Record>::decode(&key, stored)?.value;
        record.is_changed = true;
        match self {
            Self::Run => record.requested = Some(now),
            Self::Pause => record.is_paused = true,
            Self::Resume if record.is_paused => {
                record.is_paused = false;
                record.last = record.last.max(now);
            }
            Self::Resume | Self::Delete => {}
        }
        let invalid = |(given, allowed)| Error::InvalidSetting {
            setting: "schedule",
            given,
            allowed,
        };
        let timetable = record.schedule.timetable().map_err(invalid)?;
        Ok(record.write(name, &timetable, Some(stored), now))
    }
}

impl Queue {
    /// Returns all schedules that a worker has declared, sorted by name. Logs and leaves out those that this program
    /// cannot read.
    ///
    /// # Errors
    /// [`Error::Unsupported`] if there is no store for them, or the error of the backend. The same applies to the other
    /// methods for schedules.
    pub async fn schedules(&self) -> Result<Vec<ScheduleInfo>> {
        let records = self
            .store("schedules")?
            .list_all("schedule")
            .await?
            .into_iter();
        Ok(records
            .map(|(name, record)| ScheduleInfo::new(name, &record.value))
            .collect())
    }

    /// Runs the job of a schedule now, in addition to its times. A worker that declares the schedule enqueues it within
    /// ten seconds.
    ///
    /// # Errors
    /// [`Error::Invalid`] if there is no such schedule. The same applies to the other changes.
    pub async fn run_schedule(&self, name: &str) -> Result<()> {
        self.change_schedule(name, Change::Run).await
    }

    /// Pauses a schedule. Times that pass until it is resumed are skipped.
    ///
    /// # Errors
    /// As for [`run_schedule`](Queue::run_schedule).
    pub async fn pause_schedule(&self, name: &str) -> Result<()> {
        self.change_schedule(name, Change::Pause).await
    }

    /// Resumes a paused schedule with its next time.
    ///
    /// # Errors
    /// As for [`run_schedule`](Queue::run_schedule).
    pub async fn resume_schedule(&self, name: &str) -> Result<()> {
        self.change_schedule(name, Change::Resume).await
    }

    /// Deletes a schedule that no worker declares anymore. Workers that declare it store it again within a minute.
    ///
    /// # Errors
    /// As for [`run_schedule`](Queue::run_schedule).
    pub async fn delete_schedule(&self, name: &str) -> Result<()> {
        self.change_schedule(name, Change::Delete).await
    }

    async fn change_schedule(&self, name: &str, change: Change) -> Result<()> {
        let store = self.store("schedules")?;
        let change = async {
            // By the clock that wakes this schedule.
            let now = store
                .due(vec![schedule_key(name)], Duration::ZERO)
                .await?
                .clock
                .time;
            let write = |_: &(), stored: Option<&driver::Record>| {
                let stored = stored.ok_or_else(|| Error::Invalid {
                    what: "schedule",
                    given: name.into(),
                    allowed: "a schedule that a worker has declared",
                })?;
                change.write(name, stored, now).map(Some)
            };
            store
                .update_all(&mut vec![()], |()| schedule_key(name), write)
                .await
        };
        self.within_deadline("change a schedule", change).await
    }
}
