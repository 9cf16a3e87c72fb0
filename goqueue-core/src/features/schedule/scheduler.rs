//! Asks for due schedules, without a leader: the store returns each to one worker at a time.
//!
//! Each chunk of schedules has its own timer. So a wake-up only sends the keys of its chunk, and a
//! worker only holds the schedules that it is about to fire, which leaves the others to other
//! workers.

use std::{collections::HashSet, time::Duration};

use futures_util::future::{BoxFuture, OptionFuture, join, join_all};
use tokio::{sync::Semaphore, time::sleep};

use super::{
    Declarations, Declared, HOLD, Hold, Schedule, Slot,
    fire::{SINGLE_CALLS, fire_all},
    renames, run_time, schedule_key,
};
use crate::{
    error::{Error, Result, capability},
    job::Job,
    queue::Queue,
    registry::Registry,
    retry::TransientBackoff,
    worker::{Mode, Shared, WorkerBuilder, hooks::Background},
};

/// The longest pause between two polls. A schedule that was deleted, or that the backend has lost,
/// changes no alarm, and has to be stored again within a minute.
const LONGEST_PAUSE: Duration = Duration::from_secs(45);
const SHORTEST_PAUSE: Duration = Duration::from_millis(1);
/// The number of schedules per call, and of chunks that are served at the same time.
pub(super) const CHUNK: usize = 250;
const CHUNKS_AT_ONCE: usize = 3;

impl WorkerBuilder {
    /// Enqueues a job at the times of a schedule. `make` gets the time. All workers may declare the
    /// same schedule: each of its times has one job. The name identifies the schedule in the
    /// backend, so it must stay the same.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use goqueue_core::{Job, Queue, Schedule, Worker};
    /// # #[derive(serde::Serialize, serde::Deserialize)]
    /// # struct Cleanup { before: std::time::SystemTime }
    /// # impl Job for Cleanup { const NAME: &'static str = "cleanup"; }
    /// # fn example(queue: &Queue) {
    /// let every_15_minutes = Schedule::every(Duration::from_secs(900));
    /// Worker::builder(queue).schedule("cleanup", every_15_minutes, |slot| Cleanup { before: slot.time() });
    /// # }
    /// ```
    #[doc(alias("beat_schedule", "crontab", "periodic", "repeat"))]
    pub fn schedule<J: Job>(
        mut self,
        name: impl Into<String>,
        schedule: Schedule,
        make: impl Fn(Slot) -> J + Send + Sync + 'static,
    ) -> Self {
        let mut scheduler: Scheduler = self.options.remove().unwrap_or_default();
        scheduler.0.push(Declared::new(name.into(), schedule, make));
        self.options.insert(scheduler);
        self
    }
}

/// The schedules of a worker.
#[derive(Clone, Default)]
pub(crate) struct Scheduler(Vec<Declared>);

impl Scheduler {
    /// Takes the schedules of a builder and of its job types, and validates them.
    pub(crate) fn new(builder: &WorkerBuilder, registry: &Registry) -> Result<Self> {
        let Self(mut schedules) = builder.options.get::<Self>().cloned().unwrap_or_default();
        schedules.extend(registry.schedules());
        check_schedules(&builder.queue, &schedules)?;
        Ok(Self(schedules))
    }

    /// Returns the names under which the schedules may be stored.
    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.0.iter().flat_map(|one| {
            let aliases = one.aliases.iter().copied();
            aliases.chain([one.name.as_str()])
        })
    }

    /// Returns the schedules with the names of their records.
    async fn resolve(&self, shared: &Shared) -> Result<Vec<Declared>> {
        if self.0.is_empty() {
            return Ok(Vec::new());
        }
        renames::resolve(shared.patient.store(capability::SCHEDULES)?, &self.0).await
    }

    /// Like `resolve`, but retries until the store answers.
    async fn resolve_patiently(&self, shared: &Shared) -> Vec<Declared> {
        let mut backoff = TransientBackoff::new();
        loop {
            match self.resolve(shared).await {
                Ok(schedules) => return schedules,
                Err(error) => warn_of(shared, &error),
            }
            sleep(backoff.next_pause()).await;
        }
    }
}

impl Background for Scheduler {
    fn run<'a>(&'a self, shared: &'a Shared, mode: Mode) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            if mode == Mode::Serve && shared.queue.0.fires_schedules {
                let passes = Semaphore::new(CHUNKS_AT_ONCE);
                let single_calls = Semaphore::new(SINGLE_CALLS);

                let declared = async {
                    let all = shared
                        .stop
                        .run_until_cancelled(self.resolve_patiently(shared));
                    let all = all.await.unwrap_or_default();
                    let chunks = all.chunks(CHUNK);
                    let served = chunks.map(|chunk| serve(shared, chunk, &passes, &single_calls));
                    join_all(served).await;
                };

                let has_store = shared.queue.state_store().is_some();
                let set = has_store.then(|| run_time::serve(shared, &single_calls));
                join(declared, OptionFuture::from(set)).await;
            }
        })
    }

    /// Makes one pass over all schedules.
    fn before_drain<'a>(&'a self, shared: &'a Shared) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            if !shared.queue.0.fires_schedules {
                return Ok(());
            }

            let single_calls = Semaphore::new(SINGLE_CALLS);
            for chunk in self.resolve(shared).await?.chunks(CHUNK) {
                pass(
                    &shared.queue,
                    chunk,
                    &mut Declarations::new(chunk),
                    &single_calls,
                )
                .await?;
            }

            let mut stuck = run_time::Stuck::default();
            run_time::fire_due(shared, &single_calls, &mut stuck)
                .await
                .map(drop)
        })
    }
}

fn check_schedules(queue: &Queue, schedules: &[Declared]) -> Result<()> {
    let mut names = HashSet::new();
    for declared in schedules {
        declared.check(queue)?;
        if !names.insert(&declared.name) {
            return Err(Error::InvalidSetting {
                setting: "schedule",
                given: format!("`{}` twice", declared.name),
                allowed: "each name once",
            });
        }
    }

    Ok(())
}

async fn serve(shared: &Shared, chunk: &[Declared], passes: &Semaphore, single_calls: &Semaphore) {
    let mut backoff = TransientBackoff::new();
    let mut known = Declarations::new(chunk);
    let mut alarm = shared.alarm(LONGEST_PAUSE);

    while let Some(permit) = shared.stop.run_until_cancelled(passes.acquire()).await {
        let pause = match pass(&shared.queue, chunk, &mut known, single_calls).await {
            Ok(pause) => {
                backoff.reset();
                pause.map(|pause| pause.max(SHORTEST_PAUSE))
            }
            Err(error) => {
                warn_of(shared, &error);
                Some(backoff.next_pause())
            }
        };

        drop(permit);
        shared.stop.run_until_cancelled(alarm.wait(pause)).await;
    }
}

fn warn_of(shared: &Shared, error: &Error) {
    if !error.is_transient() || shared.may_warn_of_store() {
        tracing::warn!(%error, "failed to check schedules; retrying");
    }
}

/// Fires the due schedules, and stores those that are new or have changed. Returns how long to wait
/// for the next one.
async fn pass(
    queue: &Queue,
    chunk: &[Declared],
    known: &mut Declarations,
    single_calls: &Semaphore,
) -> Result<Option<Duration>> {
    let store = queue.store(capability::SCHEDULES)?.patient();
    let schedules = known.readable(chunk);
    let keys = schedules.iter().map(|one| schedule_key(&one.name));
    let due = store.due(keys.collect(), HOLD).await?;
    let now = due.clock.time;
    let asked = due.clock.asked;

    let mut held = Vec::new();
    for (declared, record) in schedules.into_iter().zip(due.records) {
        let hold = |record| Hold::new(schedule_key(&declared.name), record, asked);
        held.extend(record.map(|record| (declared, hold(record))));
    }

    let has_fired = !held.is_empty();
    if has_fired {
        fire_all(queue, store, single_calls, held, now).await;
    }

    if known.compare(store, chunk, now).await? || has_fired {
        // Asks again for the next times.
        return Ok(Some(Duration::ZERO));
    }

    Ok(due.next.into_iter().chain(known.until_next(asked)).min())
}
