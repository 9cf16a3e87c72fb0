//! Enqueues the jobs of due schedules.
//!
//! A worker first enqueues the job and then stores that this is done. If it is lost in between, the
//! next worker finds the job by its id, which follows from the schedule and the time.
//!
//! A *slot* is one of the times of a schedule. A worker has the *hold* of a schedule while it alone
//! may fire it (`hold.rs`).

use std::{panic::AssertUnwindSafe, time::Duration};

use futures_util::{FutureExt, StreamExt, stream};
use serde_json::value::RawValue;
use tokio::{sync::Semaphore, time::Instant};

use super::{
    CanRead, Declared, Due, HOLD, Hold, LastJob, Overlap, Record, Slot, hold::Writes, keep_until,
    timetable::Timetable,
};
use crate::{
    driver::JobState,
    error::{Error, Result},
    job::{Envelope, JobId, QueueName},
    outcome::JobStatus,
    queue::{Enqueue, Enqueued, Prepared, Queue, push},
    store::{Store, Versioned, millis},
    system::unix_millis,
    worker::panic_message,
};

/// The maximum number of calls at a time that schedules cannot share: lookups of jobs, and pushes
/// of jobs with keys.
pub(super) const SINGLE_CALLS: usize = 8;
/// If a schedule is this many milliseconds late, another worker may have held it before. Less than
/// [`HOLD`], since times are rounded.
const TAKEOVER: u64 = HOLD.as_millis() as u64 - 1_000;
/// The time after which a job no longer counts as running if the backend cannot tell, in
/// milliseconds.
const FORGET_UNKNOWN: u64 = 24 * 3_600_000;
const MISSED: &str = "schedule missed times, because no worker was running";

/// The state that is shared by schedules which fire together.
pub(super) struct Firing<'a> {
    pub(super) queue: &'a Queue,
    single_calls: &'a Semaphore,
    pub(super) writes: Writes<'a>,
    /// The time of the store, and when this worker learned it.
    now: u64,
    since: Instant,
}

/// The name of a schedule, and where its jobs come from.
#[derive(Clone, Copy)]
pub(super) struct Source<'a> {
    pub(super) name: &'a str,
    pub(super) make: &'a (dyn Fn(Slot) -> Enqueue + Sync),
    pub(super) form: Form<'a>,
}

/// What the jobs of a schedule look like now.
#[derive(Clone, Copy)]
pub(super) enum Form<'a> {
    Declared(CanRead),
    /// The job of a schedule that was set at run time.
    Set(&'a Envelope),
}

/// Fires declared schedules that the store has just returned, with `now` as its time.
pub(super) async fn fire_all(
    queue: &Queue,
    store: Store<'_>,
    single_calls: &Semaphore,
    due: Vec<(&Declared, Hold)>,
    now: u64,
) {
    let firing = Firing::new(queue, store, single_calls, now);
    let mut fires = Vec::new();
    for (declared, hold) in due {
        fires.push((declared.name.clone(), fire(&firing, declared, hold)));
    }
    firing.all(fires).await;
}

/// Fires a schedule. After a failure, it is returned again when the hold ends.
async fn try_to_fire(schedule: String, fire: impl Future<Output = Result<()>>) {
    // The function that creates the job and the hooks belong to the program and may panic.
    match AssertUnwindSafe(fire).catch_unwind().await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => tracing::warn!(schedule, %error, "failed to run schedule; retrying"),
        Err(panic) => {
            let panic = panic_message(&*panic);
            tracing::error!(schedule, panic, "schedule panicked; retrying");
        }
    }
}

/// Enqueues the jobs of a declared schedule that is due, and stores that this is done.
async fn fire(firing: &Firing<'_>, declared: &Declared, mut hold: Hold) -> Result<()> {
    let name = &declared.name;
    let writes = &firing.writes;
    let now = firing.now;

    let mut record = Versioned::<Record>::decode(&hold.key, &hold.stored)?.value;
    let Ok(timetable) = record.schedule.timetable() else {
        tracing::error!(schedule = name, rule = %record.schedule, "this worker does not understand the schedule");
        return Ok(());
    };

    let is_takeover = record
        .due(name, &timetable)
        .is_none_or(|due| due + TAKEOVER <= now);
    // The other worker may only be slow. It stops when it cannot renew its hold.
    if is_takeover && !hold.renew(writes).await? {
        return Ok(());
    }
    let is_repeated = std::mem::take(&mut record.is_changed) || is_takeover;

    record.note_name(declared, now);
    let former_name = record.former_name(declared);
    let make = |slot| {
        let job = (declared.make)(firing.queue, slot);
        match &former_name {
            Some(name) => job.with_name(name),
            None => job,
        }
    };

    let source = Source {
        name,
        make: &make,
        form: Form::Declared(declared.can_read),
    };
    let run = firing.enqueue_due(source, &mut record, &timetable, &mut hold, is_repeated);
    if !run.await? {
        return Ok(());
    }

    let write = record.write(name, &timetable, Some(&hold.stored), now);
    // After a conflict, the schedule was changed, and is due again.
    writes.write(write, firing.since).await.map(drop)
}

impl<'a> Firing<'a> {
    pub(super) fn new(
        queue: &'a Queue,
        store: Store<'a>,
        single_calls: &'a Semaphore,
        now: u64,
    ) -> Self {
        Self {
            queue,
            single_calls,
            writes: Writes::to(store),
            now,
            since: Instant::now(),
        }
    }

    /// Awaits the work for each schedule, by its name.
    pub(super) async fn all(&self, fires: Vec<(String, impl Future<Output = Result<()>> + Send)>) {
        let mut tries = Vec::new();
        for (name, fire) in fires {
            tries.push(try_to_fire(name, fire));
        }

        // Fire only as many schedules at once as fit into one push. Otherwise holds would expire
        // while jobs wait for their push.
        let at_once = self.queue.capabilities().batch.jobs.max(SINGLE_CALLS);
        stream::iter(tries)
            .buffer_unordered(at_once)
            .collect::<()>()
            .await;
    }

    /// Enqueues the jobs that are due, and notes them in `record`. Returns false if the hold is
    /// lost.
    ///
    /// Looks for each job first if `is_repeated` says that a worker may have enqueued it. That can
    /// take long in a large queue.
    pub(super) async fn enqueue_due(
        &self,
        source: Source<'_>,
        record: &mut Record,
        timetable: &Timetable,
        hold: &mut Hold,
        is_repeated: bool,
    ) -> Result<bool> {
        let Source { name, make, .. } = source;
        let keep = keep_until(timetable.next(self.now), self.now);

        for run in take_due_runs(name, record, timetable, self.now) {
            let overlap = record.schedule.overlap_policy();
            if overlap == Overlap::Skip
                && !run.is_requested
                && let Some(job) = &record.job
                && is_live(self, job).await?
                && !is_outdated(self, job, source.form).await?
            {
                tracing::info!(schedule = name, job = %job.id, "the last job of the schedule has not ended; skipping this time");
                record.skipped += 1;
                continue;
            }

            let mut job = make(run.slot).with_id(run.id).tracked_at_least(keep);
            if overlap == Overlap::Queue {
                job = job.ordering_key(format!("schedule {name}"));
            }
            let job = job.prepare()?;
            let queue = job.job.queue.clone();
            let own_id = job.job.id;
            let slot = unix_millis(run.slot.time());

            let id = if is_repeated && is_known(self, &queue, own_id).await? {
                Some(own_id)
            } else {
                self.enqueue(name, job, slot, timetable, hold).await?
            };
            let Some(id) = id else { return Ok(false) };

            record.skipped += u64::from(id != own_id);
            record.job = Some(LastJob { queue, id, slot });
        }

        record.last = record.last.max(self.now);
        Ok(true)
    }

    /// Enqueues the job for the time `slot`. Returns its id, or that of the job that has its unique
    /// key, or `None` if the hold is lost.
    async fn enqueue(
        &self,
        schedule: &str,
        mut job: Prepared,
        slot: u64,
        timetable: &Timetable,
        hold: &mut Hold,
    ) -> Result<Option<JobId>> {
        let _permit = if job.job.is_plain() {
            None
        } else {
            Some(self.single_calls.acquire().await)
        };

        if !hold.keep(&self.writes).await? {
            return Ok(None);
        }

        if let Some(unique) = &mut job.job.unique {
            let now = self.now + millis(self.since.elapsed());
            unique.hold = key_hold(unique.hold, slot, timetable, now);
        }

        let id = job.job.id;
        let enqueued = push(self.queue.clone(), Ok(job)).await?;
        if let Enqueued::Duplicate(existing) = enqueued
            && existing != id
        {
            tracing::warn!(
                schedule, job = %existing,
                "the job of the schedule was not enqueued, since another one has its unique key"
            );
        }

        Ok(Some(enqueued.id()))
    }
}

/// A time for which a job is to be enqueued.
struct DueRun {
    slot: Slot,
    id: JobId,
    /// Whether someone has asked for this run by hand.
    is_requested: bool,
}

/// Returns the runs that are due in their order, and removes them from `record`. Counts the times
/// that were missed.
fn take_due_runs(name: &str, record: &mut Record, timetable: &Timetable, now: u64) -> Vec<DueRun> {
    let outstanding = record.outstanding.take().map(Slot::at);
    let mut due = Due::default();
    if !record.is_paused {
        due = record.schedule.due(timetable, record.last, now);
        due.slots.splice(..0, outstanding);
    }

    match due.skipped {
        0 => {}
        // No warning, since there may be 100,000 schedules that were set at run time.
        skipped if record.template.is_some() => {
            tracing::info!(schedule = name, skipped, "{MISSED}");
        }
        skipped => tracing::warn!(schedule = name, skipped, "{MISSED}"),
    }
    record.skipped += due.skipped;

    let mut runs = Vec::from_iter(due.slots.into_iter().map(|slot| DueRun {
        slot,
        id: slot.job_id(name),
        is_requested: false,
    }));

    if let Some(at) = record.requested.take() {
        // A run by hand may be requested just at a time of this schedule or of the former one, and
        // then needs another id.
        let is_id_taken = timetable.next(at.saturating_sub(1)) == Some(at)
            || outstanding == Some(Slot::at(at))
            || record.job.as_ref().is_some_and(|job| job.slot == at);

        let slot = Slot::at(at);
        runs.push(DueRun {
            slot,
            id: if is_id_taken {
                slot.second_job_id(name)
            } else {
                slot.job_id(name)
            },
            is_requested: true,
        });
    }

    runs
}

/// Returns for how long from `now` the job for the time `slot` keeps its unique key.
///
/// Each job is enqueued a little late. So with a `unique_for` as long as the interval, the key
/// would often still be taken at the next time. The hold therefore ends shortly before the first
/// time that `unique_for` allows.
fn key_hold(unique_for: Duration, slot: u64, timetable: &Timetable, now: u64) -> Duration {
    const MARGIN: u64 = 10_000;

    let hold = millis(unique_for);
    let Some(next) = timetable.next(slot) else {
        return unique_for;
    };

    let interval = next - slot;
    // A day of 23 hours, or a February, is a whole interval too.
    let allowed = if interval >= hold - hold / 10 {
        Some(next)
    } else {
        timetable.next(slot.saturating_add(hold - 1))
    };

    let left =
        |time: u64| Duration::from_millis(time.saturating_sub(now + MARGIN.min(interval / 2)));
    allowed.map_or(unique_for, left).min(unique_for)
}

/// Returns whether a worker that was lost has enqueued the job.
async fn is_known(firing: &Firing<'_>, queue: &QueueName, id: JobId) -> Result<bool> {
    let job = firing.queue.job(queue.as_str(), id);
    let _permit = firing.single_calls.acquire().await;
    let mut status = job.status().await;
    if matches!(status, Err(Error::Timeout { .. })) {
        // A backend that does not answer may still have the job, so fail unless it answers a ping.
        firing.queue.ping().await?;
        status = job.status().await;
    }

    match status {
        // The lookup can time out on backends that scan the whole queue. A second copy of the job
        // only runs if it starts before the first one has ended.
        Err(Error::Timeout { .. }) => Ok(false),
        status => Ok(!matches!(status?, JobStatus::Gone | JobStatus::Unknown)),
    }
}

/// Returns whether the last job has not ended.
async fn is_live(firing: &Firing<'_>, job: &LastJob) -> Result<bool> {
    let last = firing.queue.job(job.queue.as_str(), job.id);
    // In the usual case the job is done, and all schedules share this read.
    if last.outcome().await? == Some(JobStatus::Done) {
        return Ok(false);
    }

    let _permit = firing.single_calls.acquire().await;
    Ok(match last.status().await? {
        JobStatus::Unknown => firing.now < job.slot.saturating_add(FORGET_UNKNOWN),
        status => !status.has_ended(),
    })
}

/// Returns whether the last job waits in a former form that workers cannot run, as after a
/// rollback. The schedule would otherwise skip its times until that job dies.
async fn is_outdated(firing: &Firing<'_>, last: &LastJob, form: Form<'_>) -> Result<bool> {
    let queue = firing.queue;
    if !queue.can_look_up() {
        return Ok(false);
    }

    let _permit = firing.single_calls.acquire().await;
    let found = queue.job(last.queue.as_str(), last.id).info().await?;
    let waiting = found.filter(|job| job.state != JobState::Running);
    let job = waiting.and_then(|job| Envelope::decode(&job.body).ok());
    let Some(job) = job.filter(|job| !job.is_packed()) else {
        return Ok(false);
    };
    let Ok(payload) = queue.payload_of(&job) else {
        return Ok(false);
    };

    match form {
        Form::Declared(can_read) => Ok(!can_read(&job.name, payload.get())),
        Form::Set(next) => {
            let has_payload = |own: Box<RawValue>| own.get() == payload.get();
            if next.name == job.name && queue.payload_of(next).is_ok_and(has_payload) {
                return Ok(false);
            }

            // This worker may not have the type, so it asks the others.
            let fleet = queue.fleet().await?;
            let lacks_handler = fleet.without_handler.contains(&job.name);
            Ok(lacks_handler || fleet.unreadable.contains_key(&job.name))
        }
    }
}
