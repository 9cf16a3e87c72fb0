use std::time::{Duration, UNIX_EPOCH};

use fastrand::Rng;
use goqueue::{
    Queue, Result, RetryPolicy, Schedule, Worker, WorkerBuilder,
    schedule::{CatchUp, Overlap, Slot},
};
use tokio::{
    runtime::Runtime,
    task::spawn_blocking,
    time::{MissedTickBehavior, interval, sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use super::{LEASE, Part};
use crate::{
    batches::{self, Piece},
    ledger::{Event, Ledger},
    limits::{self, Call},
    scenario::Scenario,
    task::{INTERVAL, QUEUES, SCHEDULE, Task},
};

/// The interval of the heartbeats in the ledger.
pub(crate) const BEAT: Duration = Duration::from_millis(200);

/// The maximum lifetime of a worker.
const LIFE: Duration = Duration::from_secs(6);

/// The lease of a worker that lives for the whole run.
const LONG_LEASE: Duration = Duration::from_secs(20);

/// Runs jobs until `stop` is cancelled, with two short-lived workers at a time if the faults are mixed.
pub(super) async fn work(
    part: &Part,
    queue: &Queue,
    ledger: &Ledger,
    stop: &CancellationToken,
) -> Result<()> {
    if part.scenario != Scenario::Mixed {
        // Few slots, so that no worker takes all jobs.
        let worker = steady(queue, ledger, &QUEUES)
            .concurrency(2)
            .lease(LONG_LEASE);
        let worker = with_schedule(worker, queue, ledger)?;
        return worker
            .run_until(stop.clone().cancelled_owned())
            .await
            .map(drop);
    }
    let lives = async |seed| {
        let mut rng = Rng::with_seed(seed);
        loop {
            live(part, queue, ledger, &mut rng).await?;
            sleep(Duration::from_millis(rng.u64(0..200))).await;
        }
    };
    tokio::select! {
        () = stop.cancelled() => Ok(()),
        ended = lives(part.seed) => ended,
        ended = lives(!part.seed) => ended,
        () = beat(queue, ledger) => Ok(()),
    }
}

/// Runs a worker that is shut down, aborted, or dropped with or without its runtime.
async fn live(part: &Part, queue: &Queue, ledger: &Ledger, rng: &mut Rng) -> Result<()> {
    let life = LIFE.mul_f64(rng.f64());
    let ending = rng.u8(0..7);
    if ending == 0 {
        // Drop the worker together with its runtime and connections.
        let (part, ledger, mut rng) = (part.clone(), ledger.clone(), rng.fork());
        let gone = spawn_blocking(move || {
            let runtime = Runtime::new().expect("the runtime can be created");
            runtime.block_on(async {
                let living = async { any(&part.queue().await?, &ledger, &mut rng)?.run().await };
                timeout(life, living).await
            })
        });
        return outcome(gone.await.expect("a worker does not panic").ok());
    }
    let worker = any(queue, ledger, rng)?;
    let handle = worker.handle();
    outcome(match ending {
        // Drop the worker as `select!` does.
        1 | 2 => timeout(life, worker.run()).await.ok(),
        3 => timeout(life, worker.drain()).await.ok(),
        4 => {
            let task = tokio::spawn(worker.run());
            sleep(life).await;
            task.abort();
            task.await.ok()
        }
        5 => {
            let abort = async {
                sleep(life).await;
                handle.abort();
            };
            Some(tokio::join!(worker.run(), abort).0)
        }
        _ => Some(worker.run_until(sleep(life)).await),
    })
}

/// Ignores transient errors. Only a permanent error may stop a worker, but a drain also returns an error
/// when it cannot reach the backend.
fn outcome<T>(ended: Option<Result<T>>) -> Result<()> {
    match ended {
        Some(Err(error)) if !error.is_transient() => Err(error),
        _ => Ok(()),
    }
}

fn any(queue: &Queue, ledger: &Ledger, rng: &mut Rng) -> Result<Worker> {
    let queues = [&QUEUES[..], &QUEUES[..1], &QUEUES[1..]];
    let worker = steady(queue, ledger, queues[rng.usize(0..3)])
        .concurrency(rng.usize(1..12))
        .lease(LEASE * rng.u32(1..4))
        .shutdown_grace(Duration::from_secs(rng.u64(0..3)));
    // Workers without a limit reserve jobs in another way.
    with_schedule(with_batches(worker, queue, rng.u8(0..3) > 0), queue, ledger)
}

/// Adds the queue of batches, and on request the limited one, if there is a store for them.
pub(crate) fn with_batches(
    worker: WorkerBuilder,
    queue: &Queue,
    is_limited: bool,
) -> WorkerBuilder {
    match queue.state_store() {
        Some(_) if is_limited => worker.queue(batches::QUEUE, 1).queue(limits::QUEUE, 1),
        Some(_) => worker.queue(batches::QUEUE, 1),
        None => worker,
    }
}

fn with_schedule(worker: WorkerBuilder, queue: &Queue, ledger: &Ledger) -> Result<Worker> {
    if queue.state_store().is_none() {
        return worker.build();
    }
    let schedule = Schedule::every(INTERVAL)
        .catch_up(CatchUp::All(1_000))
        .overlap(Overlap::Allow);
    let ledger = ledger.clone();
    let job = move |slot: Slot| {
        let time = slot.time().duration_since(UNIX_EPOCH).unwrap_or_default();
        let task = Task::scheduled(time.as_millis());
        ledger.note(Event::Intent(task.clone()));
        task
    };
    worker.schedule(SCHEDULE, schedule, job).build()
}

/// Builds a worker that runs until it is shut down.
pub(crate) fn steady(queue: &Queue, ledger: &Ledger, queues: &[&str]) -> WorkerBuilder {
    let settled = ledger.clone();
    let builder = Worker::builder(&limits::configured(queue))
        .only_registered()
        .register::<Task>()
        .register::<Piece>()
        .register::<Call>()
        .lease(LEASE)
        .retry(RetryPolicy::constant(Duration::from_millis(100)))
        .state(ledger.clone())
        .on_job_complete(move |run| {
            if [batches::QUEUE, limits::QUEUE].contains(&run.queue.as_str()) {
                return;
            }
            settled.note(Event::Settled {
                id: run.id.to_string(),
                attempt: run.attempt,
                outcome: run.outcome.as_str().into(),
            });
        });
    let with = |builder: WorkerBuilder, queue: &&str| builder.queue(*queue, 1);
    queues.iter().fold(builder, with)
}

async fn beat(queue: &Queue, ledger: &Ledger) {
    let mut ticks = interval(BEAT);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        if queue.ping().await.is_ok() {
            ledger.note(Event::Beat);
        }
    }
}
