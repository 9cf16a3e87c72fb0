//! Enqueues the jobs of due schedules.
//!
//! A worker first enqueues the job and then stores that this is done. If it is lost in between, the
//! next worker finds the job by its id, which follows from the schedule and the time.
//!
//! A *slot* is one of the times of a schedule. A worker has the *hold* of a schedule while it alone
//! may fire it (`hold.rs`).

use std::{panic::AssertUnwindSafe, time::Duration};

use futures_util::{FutureExt, StreamExt, stream};
use tokio::{sync::Semaphore, time::Instant};

use super::{
    CanRead, Declared, HOLD, Hold, LastJob, Overlap, Record, SCHEDULED_FOR, Slot,
    hold::Writes,
    keep_until,
    last_job::{self, State},
    record::{job_id, second_job_id},
    timetable::Timetable,
};
use crate::{
    driver::JobInfo,
    error::{Error, Result},
    job::{Envelope, JobId, QueueName, hash_key_in},
    outcome::JobStatus,
    queue::{Enqueue, Prepared, Queue, push},
    store::{Store, Versioned, millis},
    worker::panic_message,
};

/// The maximum number of calls at a time that schedules cannot share: lookups of jobs, and pushes
/// of jobs with keys.
pub(super) const SINGLE_CALLS: usize = 8;
/// If a schedule is this many milliseconds late, another worker may have held it before. Less than
/// [`HOLD`], since times are rounded.
const TAKEOVER: u64 = HOLD.as_millis() as u64 - 1_000;
/// The bounds of the pause between two polls of a job that blocks owed times, in milliseconds.
const POLL_PAUSE: (u64, u64) = (100, 300_000);
/// The shortest time between two retries that a schedule brings forward, in milliseconds. One of every
/// second would otherwise spend all attempts of its job at once.
const BETWEEN_RETRIES: u64 = 30_000;
const MISSED: &str = "schedule missed times, because no worker was running";

/// The state that is shared by schedules which fire together.
pub(super) struct Firing<'a> {
    pub(super) queue: &'a Queue,
    pub(super) single_calls: &'a Semaphore,
    pub(super) writes: Writes<'a>,
    /// The time of the store, and when this worker learned it.
    pub(super) now: u64,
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
    let turn = Turn {
        source,
        record: &mut record,
        timetable: &timetable,
        hold: &mut hold,
        is_repeated,
    };
    if !firing.enqueue_due(turn).await? {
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

    /// Enqueues the jobs that are due, and notes them in the record. Returns false if the hold is
    /// lost.
    pub(super) async fn enqueue_due(&self, mut turn: Turn<'_>) -> Result<bool> {
        let new = turn.decide(self.now);
        let requested = turn.record.requested.take();
        let requested = requested.map(|at| (at, turn.id_of_request(at)));

        let mut is_last_over = turn.record.job.is_none();
        if new > 0 && turn.record.schedule.overlap == Overlap::Skip {
            is_last_over = self.skip_overlaps(&mut turn, new).await?;
        }

        turn.record.look_at = None;
        while let Some(&time) = turn.record.owed.first()
            && time <= self.now
            && !turn.record.is_paused
        {
            let is_free = std::mem::take(&mut is_last_over);
            match self.enqueue_owed(&mut turn, time, is_free).await? {
                Owed::Done => {}
                Owed::Blocked => break,
                Owed::HoldLost => return Ok(false),
            }
        }

        if let Some((at, id)) = requested {
            let is_ordered = turn.record.schedule.overlap == Overlap::Queue;
            let job = self.prepare(&turn, at, id, is_ordered)?;
            let Some(job) = self.store(&mut turn, job, at).await? else {
                return Ok(false);
            };

            if job.id != id {
                note_duplicate(turn.source.name, job.id);
                turn.record.skipped += 1;
            }
            turn.record.job = Some(job);
        }
        Ok(true)
    }

    /// Applies [`Overlap::Skip`] to the last `new` of the owed times. Returns whether the last job
    /// has ended.
    async fn skip_overlaps(&self, turn: &mut Turn<'_>, new: usize) -> Result<bool> {
        let record = &mut *turn.record;
        let mut state = State::Over;
        let mut is_skipped = false;

        if let Some(last) = &mut record.job {
            state = last_job::state(self, last, turn.source.form).await?;
            // A backfill must not cost the schedule its present times.
            is_skipped = state == State::Busy && !record.backfilled.contain(last.slot);
            self.retry_early(turn.source.name, turn.timetable, last, state)
                .await?;
        }

        if record.schedule.skips_overlaps() {
            if is_skipped {
                tracing::info!(
                    schedule = turn.source.name,
                    "the last job of the schedule has not ended; skipping this time"
                );
            }

            // Only the latest time waits for a job that has not ended. Times that are due together
            // would overlap each other too.
            let end = record.owed.len();
            let is_regular = |time: &&u64| !record.backfilled.contain(**time);
            let overlapping = match state {
                State::Over => new,
                _ if is_skipped => new,
                _ => new.max(record.owed.iter().rev().take_while(is_regular).count()),
            };
            record.skip(end - overlapping..end - usize::from(!is_skipped));
        }
        Ok(state == State::Over)
    }

    /// Makes the retry of the last job due now, or that of the job that blocks it. After a long outage,
    /// that retry would be hours away. The attempts of a step keep their delays.
    async fn retry_early(
        &self,
        name: &str,
        timetable: &Timetable,
        last: &mut LastJob,
        state: State,
    ) -> Result<()> {
        let failed = match state {
            State::Retrying { is_due: false } => Some(last.id),
            State::Busy => {
                let first = last_job::first_ahead(self, name, last, timetable).await?;
                first.filter(JobInfo::waits_for_retry).map(|job| job.id)
            }
            _ => None,
        };

        if let Some(id) = failed
            && last.since + BETWEEN_RETRIES <= self.now
        {
            let _permit = self.single_calls.acquire().await;
            self.queue
                .job(last.queue.as_str(), id)
                .retry_early()
                .await?;
            last.since = self.now;
        }
        Ok(())
    }

    /// Enqueues the job of the first owed time, unless it has to wait for another job. `is_free` says
    /// that the last job is known to have ended.
    async fn enqueue_owed(&self, turn: &mut Turn<'_>, time: u64, is_free: bool) -> Result<Owed> {
        let schedule = &turn.record.schedule;
        let must_run = schedule.runs_each_time() || turn.record.backfilled.contain(time);
        let is_in_turn = turn.record.takes_turns(time);

        // If each time has to run, an ordering key lets all jobs be enqueued at once. A job without
        // that key stays owed until the one before it has ended.
        let id = job_id(turn.source.name, time);
        let job = self.prepare(turn, time, id, is_in_turn && must_run)?;

        if let Some(last) = turn
            .record
            .job
            .as_ref()
            .filter(|last| is_in_turn && !is_free && turn.record.takes_turns(last.slot))
        {
            let is_behind = must_run && last.order.is_some() && last.order == order_of(&job);
            if !is_behind && last_job::state(self, last, turn.source.form).await? != State::Over {
                turn.record.look_at = Some(self.next_poll(last.since));
                return Ok(Owed::Blocked);
            }
        }

        let Some(mut job) = self.store(turn, job, time).await? else {
            return Ok(Owed::HoldLost);
        };
        let record = &mut *turn.record;
        let before = record
            .job
            .as_ref()
            .filter(|last| !is_free && last.order.is_some() && last.order == job.order);
        job.behind = before.map(|last| last.behind.unwrap_or(last.slot).min(time));

        if job.id == id {
            record.owed.remove(0);
        } else if must_run {
            let since = record.job.as_ref().map_or(time, |last| last.since);
            record.look_at = Some(self.next_poll(since));
            return Ok(Owed::Blocked);
        } else {
            note_duplicate(turn.source.name, job.id);
            record.skip(0..1);
        }

        record.job = Some(job);
        Ok(Owed::Done)
    }

    /// Returns when to poll again for the end of a job that has blocked the schedule since `since`.
    fn next_poll(&self, since: u64) -> u64 {
        self.now + (self.now.saturating_sub(since) / 4).clamp(POLL_PAUSE.0, POLL_PAUSE.1)
    }

    /// Makes the job for a time. With `is_ordered`, it gets the ordering key of the schedule if it can.
    fn prepare(&self, turn: &Turn<'_>, time: u64, id: JobId, is_ordered: bool) -> Result<Prepared> {
        let mut keep = keep_until(turn.timetable.next(self.now), self.now);
        // Without lookups, a job whose outcome has expired during an outage would count as running.
        if !self.queue.can_look_up() && turn.record.takes_turns(time) {
            keep = keep.max(Duration::from_millis(last_job::FORGET_UNKNOWN));
        }
        let slot = turn.timetable.slot(time);

        let mut job = (turn.source.make)(slot).with_id(id).tracked_at_least(keep);
        // Without a key, each time waits for the job before it. But the schedule does not know of a dead
        // letter that is retried, which would then run beside the job of a later time.
        if is_ordered && self.queue.capabilities().ordering {
            job.over.spare_ordering_key = Some(format!("schedule {}", turn.source.name));
        }
        job.header(SCHEDULED_FOR, slot.to_string()).prepare()
    }

    /// Stores the job for a time, unless a lost worker has. Returns it, or the job that has its unique
    /// key, or `None` if the hold is lost.
    async fn store(
        &self,
        turn: &mut Turn<'_>,
        job: Prepared,
        time: u64,
    ) -> Result<Option<LastJob>> {
        let queue = job.job.queue.clone();
        let own = job.job.id;
        let order = order_of(&job);

        let id = if turn.is_repeated && is_known(self, &queue, own).await? {
            Some(own)
        } else {
            self.enqueue(job, time, turn.timetable, turn.hold).await?
        };
        Ok(id.map(|id| LastJob {
            queue,
            id,
            slot: time,
            since: self.now,
            order: order.filter(|_| id == own),
            behind: None,
        }))
    }

    /// Enqueues the job for the time `slot`. Returns its id, or that of the job that has its unique
    /// key, or `None` if the hold is lost.
    async fn enqueue(
        &self,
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

        Ok(Some(push(self.queue.clone(), Ok(job)).await?.id()))
    }
}

/// Returns the hash of a job's queue and ordering key. The key may be personal data.
fn order_of(Prepared { job, .. }: &Prepared) -> Option<u64> {
    Some(hash_key_in(&job.queue, job.ordering_key.as_ref()?) as u64)
}

fn note_duplicate(schedule: &str, holder: JobId) {
    tracing::warn!(
        schedule, job = %holder,
        "the job of the schedule was not enqueued, since another one has its unique key"
    );
}

/// What has become of the first owed time.
enum Owed {
    /// It has its job, or was skipped.
    Done,
    /// It stays owed until another job has ended.
    Blocked,
    HoldLost,
}

/// A schedule that is being fired.
pub(super) struct Turn<'a> {
    pub(super) source: Source<'a>,
    pub(super) record: &'a mut Record,
    pub(super) timetable: &'a Timetable,
    pub(super) hold: &'a mut Hold,
    /// Whether a worker may have enqueued some of the jobs. Each is then looked up first, which can
    /// take long in a large queue.
    pub(super) is_repeated: bool,
}

impl Turn<'_> {
    /// Decides the times that have passed, and logs those that are missed. Returns how many are newly
    /// owed.
    fn decide(&mut self, now: u64) -> usize {
        let name = self.source.name;
        let before = self.record.skipped;
        let new = self.record.decide(self.timetable, now);

        match self.record.skipped - before {
            0 => {}
            // No warning, since there may be 100,000 schedules that were set at run time.
            skipped if self.record.template.is_some() || self.record.is_paused => {
                tracing::info!(schedule = name, skipped, "{MISSED}");
            }
            skipped => tracing::warn!(schedule = name, skipped, "{MISSED}"),
        }
        new
    }

    /// Returns the id for a run that was requested by hand at this time. That may be just a time of
    /// this schedule or of the former one, whose job has the usual id.
    fn id_of_request(&self, at: u64) -> JobId {
        let is_taken = self.timetable.next(at.saturating_sub(1)) == Some(at)
            || self.record.owed.contains(&at)
            || self.record.job.as_ref().is_some_and(|job| job.slot == at);

        let id = if is_taken { second_job_id } else { job_id };
        id(self.source.name, at)
    }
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
