//! Reads the first timers, and fires their schedules. `mod.rs` explains the timers.

use std::time::Duration;

use tokio::sync::Semaphore;

use super::{Editor, Stuck, TIMER, Timer, is_after, record_key};
use crate::{
    batch::BatchStart,
    driver::RecordKey,
    error::Result,
    job::Envelope,
    queue::{Enqueue, Queue},
    retry::TransientBackoff,
    schedule::{
        HOLD, Hold, Record, Slot,
        fire::{Firing, Form, Source, Turn},
        schedule_key,
        scheduler::CHUNK,
    },
    store::{Pages, Reading, Store, Versioned, decode, encode},
    system::unix_millis,
    worker::Shared,
};

/// The number of timers that a worker reads to see whether any is due.
const FIRST_PAGE: usize = 8;
/// Bounds the calls of a worker if schedules are due all the time.
const SHORTEST_PAUSE: Duration = Duration::from_millis(500);
/// How often a worker reads the timers although the alarm has not changed.
const LONGEST_PAUSE: Duration = Duration::from_secs(600);
/// How long the writer of a timer may take to name it in the record, in milliseconds.
const GRACE: u64 = 600_000;

/// Fires schedules until the worker stops.
pub(crate) async fn serve(shared: &Shared, single_calls: &Semaphore) {
    let mut backoff = TransientBackoff::new();
    let mut alarm = shared.alarm(LONGEST_PAUSE);
    let mut stuck = Stuck::default();

    while !shared.stop.is_cancelled() {
        let pause = match fire_due(shared, single_calls, &mut stuck).await {
            Ok(next) => {
                backoff.reset();
                next
            }
            Err(error) => {
                tracing::debug!(%error, "failed to check the timers of schedules; retrying");
                backoff.next_pause()
            }
        };

        let pause = alarm.wait(Some(pause.max(SHORTEST_PAUSE)));
        shared.stop.run_until_cancelled(pause).await;
    }
}

/// Fires the schedules that are due, and that no other worker has. Returns how long to wait for the
/// next one.
pub(crate) async fn fire_due(
    shared: &Shared,
    single_calls: &Semaphore,
    stuck: &mut Stuck,
) -> Result<Duration> {
    let queue = &shared.queue;
    let mut pause = LONGEST_PAUSE;
    let Some(store) = queue.optional_store().map(Store::patient) else {
        return Ok(pause);
    };

    stuck.forget_old();
    let mut pages = Pages::of(FIRST_PAGE);
    loop {
        // A stopping worker waits for no backend, unless it has begun to fire.
        let due = store.next_due(TIMER, &mut pages, HOLD);
        let due = shared.stop.run_until_cancelled(due).await;
        let Some(due) = due.transpose()?.flatten() else {
            return Ok(pause);
        };

        let clock = due.clock;
        let mut timers = due.timers;
        let others = due.others.into_iter();
        timers.extend(others.filter_map(|(key, stored)| stuck.take(key, &stored, clock)));

        pause = pause.min(pages.until_due().unwrap_or(pause));
        if !timers.is_empty() {
            // The new timers may be the next ones.
            pause = Duration::ZERO;
            fire_page(queue, store, single_calls, clock, timers).await;
        }

        match pages.position() {
            Some(id) if !is_after(id, clock.time) => pages = Pages::after(id.into(), CHUNK),
            _ => return Ok(pause),
        }
    }
}

async fn fire_page(
    queue: &Queue,
    store: Store<'_>,
    single_calls: &Semaphore,
    clock: Reading,
    timers: Vec<(RecordKey, Versioned<Timer>)>,
) {
    let firing = Firing::new(queue, store, single_calls, clock.time);
    let editor = Editor::at(store, firing.writes.clone(), clock.time);

    let mut fires = Vec::new();
    for (key, Versioned { stored, value }) in timers {
        let name = value.schedule.clone();
        let hold = Hold::new(key, stored, clock.asked);
        fires.push((name, fire(store, &firing, &editor, value, hold)));
    }

    firing.all(fires).await;
    editor.finish().await;
}

/// Enqueues the jobs of a timer's schedule, and moves the timer.
async fn fire(
    store: Store<'_>,
    firing: &Firing<'_>,
    editor: &Editor<'_>,
    mut timer: Timer,
    mut hold: Hold,
) -> Result<()> {
    let name = &timer.schedule.clone();
    let id = Some(hold.key.id.clone());
    let key = record_key(name);
    let declared = schedule_key(name);
    let (stored, declared) = tokio::join!(store.read_shared(&key), store.read_shared(&declared));
    let stored = decode::<Record>(&key, stored?.as_ref())?;

    let is_deleted = stored.is_none() && !timer.is_first;
    let Some(before) = stored.filter(|record| record.timer == id) else {
        // Only delete a timer that is certainly stale. The writer of a new timer may be about to
        // name it in the record.
        if is_deleted || timer.is_taken || editor.now > timer.written_at + GRACE {
            editor.spend(hold.key);
        }
        return Ok(());
    };

    if declared?.is_some() {
        tracing::warn!(
            schedule = name,
            "deleting a schedule that was set at run time, since a worker declares one with its name"
        );
        return editor.delete(name).await.map(drop);
    }

    let timetable = before.schedule.parse(name)?;
    let Some(template) = before.template.as_deref() else {
        return Ok(());
    };

    let mut after = before.clone();
    let due = before.due(name, &timetable);
    let is_due = due.is_some_and(|due| due <= editor.now);
    let is_repeated = before.is_changed || timer.is_taken;
    timer.is_taken = true;
    hold.stored.value = encode(&timer).value;

    let make = |slot: Slot| {
        let own = before.template_at(unix_millis(slot.time()));
        job_like(firing.queue, own.unwrap_or(template))
    };
    let source = Source {
        name,
        make: &make,
        form: Form::Set(template),
    };

    // The write also stops any other worker that has the timer. So an early timer needs it too: that
    // worker may find the schedule due a moment later.
    let mut is_held = hold.renew(&firing.writes).await?;
    if is_held && is_due {
        after.is_changed = false;
        let turn = Turn {
            source,
            record: &mut after,
            timetable: &timetable,
            hold: &mut hold,
            is_repeated,
        };
        is_held = firing.enqueue_due(turn).await?;
    }
    if !is_held {
        // Redis lists a deleted timer again after a write that had a conflict.
        if store.read_one(&hold.key).await?.is_none() {
            editor.spend(hold.key);
        }
        return Ok(());
    }

    // Keeps what others have changed meanwhile. Starting over instead would never end while a
    // schedule is set in a loop.
    let note = |current: Option<Record>| {
        let current = current.filter(|current| current.timer == id);
        Ok(current.map(|current| with_run(current, &before, &after, editor.now)))
    };
    editor.change(name, note).await?;

    editor.spend(hold.key);
    Ok(())
}

/// Returns a new job like a template. Each time has a batch or workflow of its own.
fn job_like(queue: &Queue, template: &Envelope) -> Enqueue {
    let packed = template.is_packed().then(|| template.payload.get());
    match packed.map(serde_json::from_str::<BatchStart>) {
        Some(Ok(start)) => {
            let job = queue.enqueue(start.renewed(queue.now_millis()));
            job.with_options_of(template)
        }
        _ => queue.enqueue_like(template),
    }
}

/// Returns the record that the worker has made of `before`, with what others have changed since, and
/// without a timer.
fn with_run(current: Record, before: &Record, after: &Record, now: u64) -> Record {
    let mut merged = Record {
        requested: current.requested.filter(|at| Some(*at) != before.requested),
        timer: None,
        ..after.clone()
    };

    // Apply the edit or the resumption of another process again, to the worker's record.
    if current.schedule != before.schedule {
        merged = merged.changed_to(current.schedule.clone(), now);
    } else if before.is_paused
        && let Ok(timetable) = merged.schedule.timetable()
    {
        merged.decide(&timetable, current.last);
    }

    let is_new =
        |time: &&u64| current.backfilled.contain(**time) && !before.backfilled.contain(**time);
    let is_new = |time: &&u64| is_new(time) && !after.served.contain(**time);
    merged.owed.extend(current.owed.iter().filter(is_new));
    if current.backfilled != before.backfilled {
        merged.backfilled = current.backfilled;
    }

    merged.is_paused = current.is_paused;
    merged.paused_at = current.paused_at;
    merged.template = current.template;
    merged.former_templates = current.former_templates;
    merged.forget_former_templates();
    merged
}
