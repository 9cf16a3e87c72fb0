//! Describes stored schedules, and runs, pauses, resumes or deletes them.

use std::time::Duration;

use super::{Schedule, backfill::Request, record::Record, renames, run_time::Editor, schedule_key};
use crate::{
    codec::DecodeError,
    driver,
    error::{Error, Result, capability},
    job::{JobId, QueueName, check_job_name},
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
    /// When it is due next, including its jitter, in milliseconds since the Unix epoch. `None` if
    /// it is paused or has no further times.
    pub next: Option<u64>,
    /// The queue and the id of its last job.
    pub last_job: Option<(QueueName, JobId)>,
    /// The time of its last job, in milliseconds since the Unix epoch.
    pub last_run: Option<u64>,
    /// How many times were left out, because they were missed or paused, the last job had not ended,
    /// or its unique key was taken. One outage or pause counts for at most 10,000.
    pub skipped: u64,
    /// How many times wait for their jobs, after a change, a backfill or a failure of the last job.
    pub owed: usize,
    /// Its job if it was [set at run time](Queue::set_schedule). `None` if a worker has declared
    /// it.
    pub job: Option<ScheduledJob>,
}

/// The job of a schedule that was set at run time.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ScheduledJob {
    /// The name of the job type.
    pub name: String,
    /// The queue.
    pub queue: QueueName,
    /// The tags.
    pub tags: Vec<String>,
    /// The payload, as JSON. `null` if it cannot be decoded.
    pub payload: String,
    /// Why the payload cannot be decoded.
    pub unreadable: Option<DecodeError>,
}

impl ScheduleInfo {
    pub(super) fn new(queue: &Queue, name: String, record: &Record) -> Self {
        let timetable = record.schedule.timetable().ok();
        Self {
            next: timetable.and_then(|timetable| record.due(&name, &timetable)),
            name: record.renamed_to.clone().unwrap_or(name),
            schedule: record.schedule.clone(),
            is_paused: record.is_paused,
            last_job: record.job.as_ref().map(|job| (job.queue.clone(), job.id)),
            last_run: record.job.as_ref().map(|job| job.slot),
            skipped: record.skipped,
            owed: record.owed.len(),
            job: record.template.as_ref().map(|job| {
                let payload = queue.payload_of(job);
                ScheduledJob {
                    name: job.name.clone(),
                    queue: job.queue.clone(),
                    tags: job.tags.clone(),
                    payload: payload.as_ref().map_or("null", |json| json.get()).into(),
                    unreadable: payload.err(),
                }
            }),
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
#[derive(Clone, Copy)]
pub(super) enum Change<'a> {
    Run,
    Pause,
    Resume,
    Backfill(&'a Request),
    Delete,
}

impl Change<'_> {
    fn apply(self, name: &str, mut record: Record, now: u64) -> Result<Record> {
        match self {
            Self::Run => record.requested = Some(now),
            Self::Pause if !record.is_paused => {
                (record.is_paused, record.paused_at) = (true, Some(now));
            }
            Self::Resume if record.is_paused => {
                record.decide(&record.schedule.parse(name)?, now);
                (record.is_paused, record.paused_at) = (false, None);
            }
            Self::Backfill(request) => request.apply(name, &mut record, now)?,
            Self::Pause | Self::Resume | Self::Delete => {}
        }
        Ok(record)
    }

    fn deletes(self) -> bool {
        matches!(self, Self::Delete)
    }

    /// Returns the write for a declared schedule.
    fn write(self, name: &str, stored: &driver::Record, now: u64) -> Result<Write> {
        let key = schedule_key(name);
        if self.deletes() {
            // Delete the record even if it cannot be decoded.
            return Ok(Write::delete_if(key, stored.version));
        }

        let mut record = self.apply(name, Versioned::<Record>::decode(&key, stored)?.value, now)?;
        record.is_changed = true;
        let timetable = record.schedule.parse(name)?;
        Ok(record.write(name, &timetable, Some(stored), now))
    }
}

pub(super) fn unknown(name: &str) -> Error {
    Error::Invalid {
        what: "schedule",
        given: name.into(),
        allowed: "a schedule that a worker has declared or that was set",
    }
}

fn is_unknown(error: &Error) -> bool {
    matches!(
        error,
        Error::Invalid {
            what: "schedule",
            ..
        }
    )
}

impl Queue {
    /// Runs the job of a schedule now, in addition to its times. A worker enqueues it within ten
    /// seconds; for a declared schedule, that has to be a worker which declares it.
    ///
    /// # Errors
    /// [`Error::Invalid`] if there is no such schedule.
    pub async fn run_schedule(&self, name: &str) -> Result<()> {
        self.change_schedule(name, Change::Run).await
    }

    /// Pauses a schedule. Times that pass until it is resumed are skipped. Those that are overdue
    /// already wait for that.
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

    /// Deletes a schedule. Jobs that it has enqueued stay, and one that is due at this moment may
    /// still be enqueued. Workers that declare it store it again within a minute.
    ///
    /// Does nothing if there is no such schedule, so it is safe to repeat.
    ///
    /// # Errors
    /// [`Error::Unsupported`] without a state store, or its error.
    pub async fn delete_schedule(&self, name: &str) -> Result<()> {
        match self.delete_existing_schedule(name).await {
            Err(error) if is_unknown(&error) => Ok(()),
            deleted => deleted,
        }
    }

    /// Like [`delete_schedule`](Self::delete_schedule), but fails if there is no such schedule. Use
    /// it for a name that a person has typed.
    ///
    /// # Errors
    /// As for [`run_schedule`](Queue::run_schedule).
    pub async fn delete_existing_schedule(&self, name: &str) -> Result<()> {
        self.change_schedule(name, Change::Delete).await
    }

    pub(super) async fn change_schedule(&self, name: &str, change: Change<'_>) -> Result<()> {
        let changed = self.change_record(name, change).await;
        if !changed.as_ref().is_err_and(is_unknown) {
            return changed;
        }

        match renames::find(self.store(capability::SCHEDULES)?, name).await? {
            Some((former, _)) => self.change_record(&former, change).await,
            None => changed,
        }
    }

    async fn change_record(&self, name: &str, change: Change<'_>) -> Result<()> {
        let store = self.store(capability::SCHEDULES)?;
        let unknown = || unknown(name);
        check_job_name(name).map_err(|_| unknown())?;

        let change = async {
            let is_declared = store.read_shared(&schedule_key(name)).await?.is_some();
            if is_declared {
                // Get the time from the clock that wakes this schedule.
                let due = store.due(vec![schedule_key(name)], Duration::ZERO).await?;
                let write = |_: &(), stored: Option<&driver::Record>| {
                    let stored = stored.ok_or_else(unknown)?;
                    change.write(name, stored, due.clock.time).map(Some)
                };
                store
                    .update_all(&mut vec![()], |()| schedule_key(name), write)
                    .await?;

                // A deletion goes on, so that a schedule that was set at run time with the same
                // name does not take the place of this schedule.
                if !change.deletes() {
                    return Ok(());
                }
            }

            let editor = Editor::new(store).await?;
            if !change.deletes() {
                let edit = |record: Option<Record>| {
                    change
                        .apply(name, record.ok_or_else(unknown)?, editor.now)
                        .map(Some)
                };
                editor.change(name, edit).await?;
            } else if !editor.delete(name).await? && !is_declared {
                return Err(unknown());
            }

            editor.finish().await;
            Ok(())
        };

        self.within_deadline("change a schedule", change).await
    }
}
