//! A schedule whose runs are compared with a plain list of its times, after all other jobs have ended.
//!
//! It starts late, is edited, and lives through outages and failing jobs. Its worker is the only one,
//! so the list says exactly which times its rule for catching up keeps. Behind a failing job,
//! `Overlap::Skip` may skip those too, except for the latest.
//!
//! | rule | demands |
//! | --- | --- |
//! | owed run | Each time that is kept succeeds once, and no other. A backfill adds the others, once. |
//! | skipped runs | The other times are counted. |
//! | order of runs | Unless the schedule allows overlaps, the times succeed in their order. |
//! | time of run | Each run knows its time. |
//! | payload of run | Each run has the payload that was set at its time. |

use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use fastrand::Rng;
use goqueue::{
    Job, JobContext, JobResult, Queue, Result, RetryPolicy, Schedule, Worker,
    driver::UniqueCapability,
    schedule::{CatchUp, Overlap},
};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::World;

pub(super) const QUEUE: &str = "owed";
const NAME: &str = "owed";
/// Times are in seconds since the Unix epoch.
const HOUR: u64 = 3_600;
const STEPS: usize = 8;
/// How long the worker runs at a time.
const SHIFT: Duration = Duration::from_secs(40);

#[derive(Serialize, Deserialize)]
struct Instalment {
    /// When the schedule was set with this payload.
    since: u64,
}

impl Job for Instalment {
    const NAME: &'static str = "sim.instalment";
    const QUEUE: &'static str = QUEUE;
}

#[derive(Clone, Copy, Debug)]
enum JobKey {
    None,
    Ordering,
    Unique,
    Group,
}

#[derive(Debug, Default)]
struct Books {
    is_failing: bool,
    /// The times whose jobs have succeeded, in that order.
    done: Vec<u64>,
    /// The payload with which each of them has run.
    prices: Vec<(u64, u64)>,
    has_wrong_time: bool,
}

/// The schedule, and what has to become of its times.
#[derive(Debug)]
struct Plan {
    catch_up: CatchUp,
    overlap: Overlap,
    key: JobKey,
    start: u64,
    every: u64,
    end: u64,
    /// When the payload was last changed, or zero.
    priced_at: u64,
    /// The times up to here are in one of the two lists.
    decided: u64,
    kept: Vec<u64>,
    skipped: Vec<u64>,
}

fn time(seconds: u64) -> SystemTime {
    UNIX_EPOCH + Duration::from_secs(seconds)
}

fn seconds(time: SystemTime) -> u64 {
    time.duration_since(UNIX_EPOCH)
        .unwrap_or_default()
        .as_secs()
}

impl Plan {
    fn draw(random: &mut Rng, now: u64, is_sqs: bool) -> Self {
        let catch_up = [
            CatchUp::Latest,
            CatchUp::None,
            CatchUp::All(3),
            CatchUp::All(50),
        ];
        let overlap =
            [Overlap::Skip, Overlap::Skip, Overlap::Allow, Overlap::Queue][random.usize(..4)];
        let keys = [
            JobKey::None,
            JobKey::Ordering,
            JobKey::Unique,
            JobKey::Group,
        ];
        // A unique key would make `Allow` skip.
        let has_key = !is_sqs && overlap != Overlap::Allow;
        let start = now + 2 * HOUR - 300 - HOUR * random.u64(..6);

        Self {
            catch_up: catch_up[random.usize(..4)],
            overlap,
            key: keys[if has_key { random.usize(..4) } else { 0 }],
            start,
            every: HOUR,
            end: start + 1_000 * HOUR,
            priced_at: 0,
            decided: start - 1,
            kept: Vec::new(),
            skipped: Vec::new(),
        }
    }

    /// Sorts the times up to `now` into the lists. The worker or an edit sees them at that moment.
    fn decide(&mut self, now: u64) {
        let all = (self.start..=now.min(self.end)).step_by(self.every as usize);
        let mut times = Vec::from_iter(all.filter(|time| *time > self.decided));
        self.decided = self.decided.max(now);

        let kept = match self.catch_up {
            CatchUp::None => usize::from(times.last().is_some_and(|time| now - time < 60)),
            CatchUp::Latest => 1,
            CatchUp::All(most) => most as usize,
        };
        self.kept
            .extend(times.split_off(times.len().saturating_sub(kept)));
        self.skipped.extend(times);
    }

    async fn set(&self, queue: &Queue) -> Result<()> {
        let schedule = Schedule::every(Duration::from_secs(self.every));
        let schedule = schedule.starting(time(self.start)).until(time(self.end));

        let retry = RetryPolicy::constant(Duration::from_secs(5 * HOUR));
        let job = queue
            .enqueue(Instalment {
                since: self.priced_at,
            })
            .retry(retry)
            .max_attempts(1_000);
        let job = match self.key {
            JobKey::None => job,
            JobKey::Ordering => job.ordering_key(NAME),
            JobKey::Unique => job.unique_key(NAME),
            JobKey::Group => job.group(NAME),
        };
        let schedule = schedule.catch_up(self.catch_up).overlap(self.overlap);
        queue.set_schedule(NAME, schedule, job).await
    }
}

/// Runs the only worker for a while.
async fn work(queue: &Queue, books: &Arc<Mutex<Books>>) -> Result<()> {
    let books = Arc::clone(books);
    let handle = async move |job: Instalment, cx: JobContext| -> JobResult {
        let of_id = cx
            .id()
            .as_uuid()
            .get_timestamp()
            .map(|time| time.to_unix().0);
        let mut books = books.lock();
        books.has_wrong_time |= cx.scheduled_for().map(|slot| seconds(slot.time())) != of_id;
        if books.is_failing {
            return Err(std::io::Error::other("the bank is closed").into());
        }
        books.done.extend(of_id);
        books.prices.extend(of_id.map(|time| (time, job.since)));
        Ok(())
    };

    let worker = Worker::builder(queue).only_registered().queue(QUEUE, 1);
    let worker = worker.handle(handle).build()?;
    Box::pin(worker.run_until(sleep(SHIFT))).await.map(drop)
}

impl World {
    /// Needs the fleet to be stopped.
    pub(super) async fn check_owed_runs(self: &Arc<Self>) {
        self.network.is_instant.store(true, Relaxed);
        self.observer()
            .expect(Box::pin(self.run_instalments()).await);
        self.network.is_instant.store(false, Relaxed);
    }

    async fn jump_to(self: &Arc<Self>, queue: &Queue, to: u64) {
        while let Ok(left) = time(to).duration_since(queue.now())
            && !left.is_zero()
        {
            self.jump(left).await;
        }
        self.network.is_instant.store(true, Relaxed);
    }

    async fn run_instalments(self: &Arc<Self>) -> Result<()> {
        let queue = &self.observer().queue();
        let now = || seconds(queue.now());
        let is_sqs = queue.capabilities().unique != UniqueCapability::Exact;

        let mut random = Rng::with_seed(self.program.seed);
        let mut plan = Plan::draw(&mut random, now(), is_sqs);
        let books = Arc::new(Mutex::new(Books::default()));
        let mut has_same_times = true;
        let mut failing_since = u64::MAX;
        let mut changes = vec![0];
        plan.set(queue).await?;

        for _ in 0..STEPS {
            // Just after the next hour of the schedule, or in the middle of a later one.
            let next = now() + HOUR - (now() + 10 * HOUR - plan.start) % HOUR;
            let late = if random.bool() {
                2
            } else {
                HOUR * random.u64(..5) + 1_200
            };
            self.jump_to(queue, next + late).await;
            plan.decide(now());

            // SQS cannot tell a job that waits for a retry from one that runs.
            let is_failing = !is_sqs && random.u8(..3) == 0;
            books.lock().is_failing = is_failing;
            match random.u8(..6) {
                0 => {
                    plan.end += HOUR;
                    plan.priced_at = now();
                    changes.push(plan.priced_at);
                }
                1 => (plan.every, has_same_times) = (3 * HOUR - plan.every, false),
                _ => {
                    if is_failing {
                        let last = books.lock().done.last().copied();
                        failing_since = failing_since.min(last.unwrap_or_default());
                    }
                    work(queue, &books).await?;
                    continue;
                }
            }
            plan.set(queue).await?;
        }

        plan.end = now().max(plan.start);
        plan.set(queue).await?;
        books.lock().is_failing = false;
        // The retries are due by then. The schedule notices their ends within five minutes.
        for pause in [12 * HOUR, 600] {
            self.jump_to(queue, now() + pause).await;
            plan.decide(now());
            work(queue, &books).await?;
        }

        let skipped = queue.schedule(NAME).await?.map(|info| info.skipped);
        let done = std::mem::take(&mut books.lock().done);
        let mut sorted = done.clone();
        sorted.sort_unstable();

        if plan.overlap == Overlap::Skip && !matches!(plan.catch_up, CatchUp::All(_)) {
            let latest = plan.kept.last().copied();
            let is_skipped = |time: &mut u64| {
                *time > failing_since && Some(*time) != latest && !done.contains(time)
            };
            plan.skipped.extend(plan.kept.extract_if(.., is_skipped));
            plan.skipped.sort_unstable();
        }

        let demand = |holds: bool, rule, found: String| {
            if !holds {
                self.observer()
                    .report(rule, format!("{found}, with {plan:?}"));
            }
        };
        demand(
            sorted == plan.kept,
            "owed run",
            format!("these ran: {done:?}"),
        );
        demand(
            skipped == Some(plan.skipped.len() as u64),
            "skipped runs",
            format!("it counts {skipped:?}"),
        );
        demand(
            sorted == done || plan.overlap == Overlap::Allow,
            "order of runs",
            format!("they ran as {done:?}"),
        );

        for (time, since) in std::mem::take(&mut books.lock().prices) {
            let in_force = changes.iter().rfind(|at| **at < time);
            demand(
                in_force == Some(&since),
                "payload of run",
                format!("{time} has that of {since}"),
            );
        }

        if has_same_times {
            for expected in [&plan.skipped[..], &[]] {
                queue.backfill_schedule(NAME, time(0), queue.now()).await?;
                work(queue, &books).await?;
                let done = std::mem::take(&mut books.lock().done);
                demand(
                    done == expected,
                    "owed run",
                    format!("a backfill ran {done:?}"),
                );
            }
        }
        demand(
            !books.lock().has_wrong_time,
            "time of run",
            "a job had another time".into(),
        );
        queue.delete_schedule(NAME).await
    }
}
