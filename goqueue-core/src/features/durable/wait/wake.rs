//! Wakes jobs whose waits have ended, by making them due. Timers repeat a wake that may have had no
//! effect.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};

use super::{
    StepState, family, inbox,
    record::{CALLER, Waiter, Waiters},
    signal::{Sent, deliver_late},
};
use crate::{
    driver::{JobState, RecordKey},
    ending::repair::finish_earlier,
    error::{Error, Result, capability},
    job::{JobId, QueueName},
    queue::Queue,
    step::{self, history},
    store::{Labels, OnMove, Owner, Pages, RecordKind, Write},
    system::random_uuid,
};

/// A [`Timer`]. It may be the only record of a signal that was stored in a transaction.
pub(crate) const TIMER: RecordKind = RecordKind {
    name: "waketimer",
    owner: Owner::None,
    on_move: OnMove::Copied,
    labels: Labels::In(|json| {
        let timer: Timer = serde_json::from_slice(json)?;
        Ok(timer.signal.as_ref().map_or("", Sent::labels).into())
    }),
};

/// When a timer is first due. The process that has set it is mostly done by then.
pub(super) const REPEAT: Duration = Duration::from_secs(3);
/// How long a due timer belongs to one worker. It is due again afterwards if one of its jobs is
/// still running.
const HOLD: Duration = Duration::from_secs(15);
/// The most waiters of one timer.
const CHUNK: usize = 200;
const PAGE: usize = 16;
const WAKE: &str = "wake a job";

/// A job to wake, with the record that exists until it has read the ending.
pub(super) struct Sleeper {
    pub(super) job: JobId,
    pub(super) queue: QueueName,
    pub(super) waiter: RecordKey,
}

impl From<&Waiter> for Sleeper {
    fn from(waiter: &Waiter) -> Self {
        Self {
            job: waiter.job,
            queue: waiter.queue.clone(),
            waiter: waiter.key(),
        }
    }
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Timer {
    /// A signal that may not have reached its waiters.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) signal: Option<Sent>,
    /// The key of a message whose receivers may not have been woken.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    messages: Option<String>,
    /// Whether one of them was woken, so that the others only have to run if a message is left.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_one_woken: bool,
    /// The kinds and ids of waiters that may not have been woken.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) waiters: Vec<(String, String)>,
    /// Jobs that had a surplus copy, which may have been woken in their place.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) copied: Vec<JobId>,
    /// A job that a transaction has cancelled, whose batch or parent may not have been told.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    cancelled: Option<JobId>,
}

impl Timer {
    pub(super) fn of(signal: Sent) -> Self {
        Self {
            signal: Some(signal),
            ..Self::default()
        }
    }

    pub(super) fn of_messages(key: &str) -> Self {
        Self {
            messages: Some(key.into()),
            ..Self::default()
        }
    }

    pub(super) fn of_untaken_messages(key: &str) -> Self {
        Self {
            is_one_woken: true,
            ..Self::of_messages(key)
        }
    }

    pub(super) fn of_cancellation(job: JobId) -> Self {
        Self {
            cancelled: Some(job),
            ..Self::default()
        }
    }

    pub(super) fn new_key() -> RecordKey {
        TIMER.key(random_uuid().to_string())
    }

    pub(super) fn write(&self, key: RecordKey) -> Write {
        Write::insert(key, self).listed().wakes_in(REPEAT)
    }
}

/// Makes jobs due. Sets a timer for jobs that may be running, or that could not be woken because of
/// an error.
pub(super) async fn wake(queue: &Queue, sleepers: &[Sleeper]) -> Result<()> {
    if !queue.can_look_up() {
        return Ok(());
    }

    let mut queues = BTreeMap::<_, BTreeSet<_>>::new();
    for sleeper in sleepers {
        queues
            .entry(&sleeper.queue)
            .or_default()
            .insert(sleeper.job);
    }

    let mut left = Vec::new();
    for (name, jobs) in queues {
        let jobs = Vec::from_iter(jobs);
        if run_now(queue, name, &jobs).await.ok() != Some(jobs.len() as u64) {
            // The announcement makes running jobs read their endings at once.
            jobs.iter()
                .for_each(|job| queue.announce(&history::key(*job)));
            left.extend(sleepers.iter().filter(|sleeper| sleeper.queue == *name));
        }
    }

    wake_later(queue, &left).await
}

/// Sets timers that wake these jobs.
async fn wake_later(queue: &Queue, sleepers: &[&Sleeper]) -> Result<()> {
    let timer = |sleepers: &[&Sleeper]| {
        let id = |one: &&Sleeper| (one.waiter.kind.to_owned(), one.waiter.id.clone());
        let waiters = Vec::from_iter(BTreeSet::from_iter(sleepers.iter().map(id)));
        let timer = Timer {
            waiters,
            ..Timer::default()
        };
        timer.write(Timer::new_key())
    };

    let timers = Vec::from_iter(sleepers.chunks(CHUNK).map(timer));
    queue
        .store(capability::WAITS)?
        .write(timers)
        .await
        .map(drop)
}

/// Sets a timer that wakes these jobs if their waits have ended. A surplus copy has the id of its
/// job, so the backend may have woken the copy instead.
pub(super) async fn wake_copied(queue: &Queue, jobs: &[JobId]) -> Result<()> {
    let timer = |jobs: &[JobId]| {
        let timer = Timer {
            copied: jobs.to_vec(),
            ..Timer::default()
        };
        timer.write(Timer::new_key())
    };

    let timers = Vec::from_iter(jobs.chunks(CHUNK).map(timer));
    queue
        .store(capability::WAITS)?
        .write(timers)
        .await
        .map(drop)
}

/// Unlike [`Queue::run_now`], this does not end the delay of a retry.
pub(crate) async fn run_now(queue: &Queue, name: &QueueName, jobs: &[JobId]) -> Result<u64> {
    let inspect = queue.driver_inspect()?;
    queue
        .within_deadline(WAKE, inspect.run_now(name, jobs))
        .await
}

/// Fires the timers that are due, and that no other worker has. Returns the time until the next
/// timer is due.
pub(super) async fn fire_due(queue: &Queue) -> Result<Option<Duration>> {
    let Some(store) = queue.optional_store() else {
        return Ok(None);
    };

    let mut pages = Pages::of(PAGE);
    while let Some(due) = store.next_due::<Timer>(TIMER, &mut pages, HOLD).await? {
        let fires = due
            .timers
            .into_iter()
            .map(|(key, timer)| fire(queue, key, timer.value));
        for error in join_all(fires).await.into_iter().filter_map(Result::err) {
            tracing::debug!(%error, "failed to wake waiting jobs; retrying");
        }
    }

    Ok(pages.until_due())
}

/// Does the work of a timer. The timer is deleted last, and only if none of its jobs is running, so
/// it fires again after a crash or an error.
pub(super) async fn fire(queue: &Queue, key: RecordKey, timer: Timer) -> Result<()> {
    let store = queue.store(capability::WAITS)?;

    if let Some(job) = timer.cancelled {
        Box::pin(finish_earlier(queue, job)).await?;
    }
    if let Some(sent) = timer.signal {
        deliver_late(queue, sent).await?;
    }
    match timer.messages {
        Some(key) if timer.is_one_woken => inbox::wake_all_receivers(queue, &key).await?,
        Some(key) => inbox::wake_receiver(queue, &key).await?,
        None => {}
    }

    let mut keys = Vec::from_iter(
        timer
            .waiters
            .iter()
            .filter_map(|(kind, id)| Some(RecordKind::named(kind)?.key(id))),
    );
    for job in BTreeSet::from_iter(timer.copied) {
        keys.extend(ended_waits(queue, job).await?);
    }

    let mut states = BTreeMap::new();
    let mut is_done = true;
    for waiter in store.get_all::<Waiter>(&keys).await?.into_iter().flatten() {
        let state = match states.get(&waiter.job) {
            Some(state) => *state,
            None => wake_one(queue, &waiter).await?,
        };
        states.insert(waiter.job, state);

        match state {
            Some(JobState::Running) => is_done = false,
            Some(_) => {}
            None => drop(family::check(queue, &waiter).await?),
        }
    }

    if is_done {
        store.forget(&[key]).await?;
    }

    Ok(())
}

/// Returns the keys of the waiters for those waits of a job that have ended.
async fn ended_waits(queue: &Queue, job: JobId) -> Result<BTreeSet<RecordKey>> {
    let steps = queue.steps(job).await?.into_iter();
    let ended = steps.filter(|step| !matches!(step.state, StepState::Waiting));
    let mut keys = BTreeSet::from_iter(ended.filter_map(|step| step.waiter_key(job)));

    // The list of steps is not stored again after an error. Calls can be found without it.
    let store = queue.store(capability::WAITS)?;
    let mut callers = <Waiters>::new(CALLER, format!("{job}/"));
    while let Some(page) = callers.next(store).await? {
        let endings = Vec::from_iter(page.iter().map(|caller| step::key(job, &caller.step)));
        let found = page.iter().zip(store.read(&endings).await?);
        keys.extend(found.filter_map(|(caller, ending)| ending.map(|_| caller.key())));
    }

    Ok(keys)
}

/// Returns the state that the job had. If that is not `Running`, its next run begins after now.
/// Returns `None` if the job was not found.
async fn wake_one(queue: &Queue, waiter: &Waiter) -> Result<Option<JobState>> {
    if !queue.can_look_up() {
        return Ok(Some(JobState::Ready));
    }

    let Some((name, job)) = queue.follow(&waiter.queue, waiter.job).await? else {
        return Ok(None);
    };

    if job.state == JobState::Scheduled {
        match run_now(queue, &name, &[waiter.job]).await {
            // The job has started or moved since the lookup, so the timer has to look again.
            Ok(0) => return Ok(Some(JobState::Running)),
            Ok(_) | Err(Error::Unsupported { .. }) => {}
            Err(error) => return Err(error),
        }
    }

    Ok(Some(job.state))
}
