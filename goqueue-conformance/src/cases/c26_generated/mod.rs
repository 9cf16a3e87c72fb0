//! A handler that keeps to the rule for steps does what it would do if it had never been stopped.
//!
//! Each generated handler runs on a reference and on goqueue, and gets the same events in the same
//! order. On a virtual clock, its workers are also killed or stopped while they handle the events.
//!
//! - An *event* ends a wait or a slow step of the handler, for example with a signal or a deadline.
//! - An *effect* is one execution of the code of a step or a child job.
//! - A *fact* is a string that records progress, such as `began PATH`.
//! - A *script* is a handler with its events, and with the facts, effects and outcome of the
//!   reference.

mod effects;
mod handler;
mod on_goqueue;
mod reference;
mod run;

use std::{convert::Infallible, env, future::pending, sync::Arc, time::Duration};

use fastrand::Rng;
use futures_util::future::join_all;
use goqueue_core::{
    JobError,
    driver::InspectCapability,
    middleware::{JobRequest, Next, from_fn},
};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use self::{
    on_goqueue::{End, GAP, Generated, Stage, Stages, WorkerNumber},
    reference::Script,
};
use super::c26_waits::parts;
use crate::{
    check::{not_applicable, promise},
    harness::Harness,
    tools::{QUEUE, TestWorker, parts::Parts, queue_name},
    wrap::{FaultControl, Faults, FaultyDriver, Op},
};

/// How many handlers run at the same time.
const AT_ONCE: usize = 100;
/// At most one of this many handlers may stop because it cannot follow its history.
const ONE_STOP_IN: usize = 200;

pub(crate) async fn generated_handlers_agree_with_one_that_is_never_stopped(h: &dyn Harness) {
    compare(h, false).await;
}

/// Plays the scripts that are meant for a real clock on a virtual clock, where the stalls of a busy
/// machine are reproducible.
pub(crate) async fn generated_handlers_agree_although_calls_stall(h: &dyn Harness) {
    if h.timing().is_virtual {
        compare(h, true).await;
    } else {
        not_applicable("the clock is real");
    }
}

async fn compare(h: &dyn Harness, has_stalls: bool) {
    let number = |name| {
        env::var(name)
            .ok()
            .map(|text| text.parse::<u64>().expect("it is a number"))
    };

    let mut seeds = number("GOQUEUE_TEST_FIRST_SEED").unwrap_or(0)..;
    let mut left = None;
    let mut ends = Vec::new();
    while left != Some(0) {
        let Some(p) = parts(h).await else { return };
        let has_clock = p.b.timing.is_virtual && !has_stalls;
        let wanted = || number("GOQUEUE_TEST_HANDLERS").unwrap_or_else(|| p.size(300, 20)) as usize;
        let left = left.get_or_insert_with(wanted);

        let first_seed = seeds.start;
        let scripts = (&mut seeds).filter_map(|seed| Some((seed, Script::of(seed, has_clock)?)));
        let stages = scripts
            .take(AT_ONCE.min(*left))
            .map(|(seed, script)| (seed, Stage::new(seed, script, has_clock)));
        let stages = Stages(Arc::new(stages.collect()));
        *left -= stages.0.len();

        tokio::select! {
            biased;
            never = run_workers(&p, &stages, first_seed, has_stalls) => match never {},
            more = play(&p, &stages, first_seed) => ends.extend(more),
        }
    }

    let stops = ends.iter().filter(|end| **end == End::Stopped).count();
    println!("{stops} of {} generated handlers have stopped", ends.len());
    promise!(stops * ONE_STOP_IN < ends.len(), "fewer than one in {ONE_STOP_IN} handlers stop"; "{stops} of {} do", ends.len());
}

async fn play(p: &Parts<'_>, stages: &Stages, first_seed: u64) -> Vec<End> {
    let patience = GAP.max(p.b.patience() * 2);
    let plays = stages.0.values().map(|one| one.play(&p.queue, patience));
    let (ends, faults): (Vec<_>, Vec<_>) =
        join_all(plays).await.into_iter().partition(Result::is_ok);

    let faults = Vec::from_iter(faults.into_iter().filter_map(Result::err));
    promise!(faults.is_empty(), "each handler agrees with the reference";
        "{} of the {} from seed {first_seed} on do not, such as:\n{}", faults.len(), stages.0.len(),
        faults.iter().min_by_key(|text| text.len()).map_or("", |text| text));
    let ends = Vec::from_iter(ends.into_iter().flatten());

    // The queue only becomes empty if no handler has stopped, since the children of a dead letter
    // keep running.
    if let Ok(inspect) = p.queue.inspect()
        && p.b.can().inspect == InspectCapability::Full
        && !ends.contains(&End::Stopped)
    {
        if p.b.timing.is_virtual {
            // The worker that would have cancelled the children may have been killed.
            sleep(GAP * 2).await;
        }

        let is_empty = async || {
            let stats = inspect.stats(&queue_name(QUEUE)).await;
            let stats = stats.expect("the jobs can be counted");
            stats.ready + stats.scheduled + stats.running == 0
        };
        let cancelled = "the children that have lost a race are cancelled";
        p.b.until(cancelled, is_empty).await;
    }

    ends
}

/// Runs a worker. On a virtual clock, the worker is killed or stopped at a random call after two of
/// three events, and a new worker takes over.
async fn run_workers(p: &Parts<'_>, stages: &Stages, seed: u64, has_stalls: bool) -> Infallible {
    let (mut worker, mut faults) = start_worker(p, stages, 0);
    if !p.b.timing.is_virtual {
        pending::<Infallible>().await;
    }

    let mut rng = Rng::with_seed(seed);
    if has_stalls {
        stall(&faults, rng).await;
    }

    let mut event_at = Instant::now();
    let mut number = 0;
    loop {
        sleep_until(event_at).await;
        event_at += GAP;

        match rng.u8(..3) {
            0 => continue,
            1 => {
                faults.cut_after(rng.usize(1..60));
                let _ = timeout(GAP / 10, faults.until_cut()).await;
                faults.cut().await;
                stages.note_end_of_worker(number);
                worker.drop_future().await;
            }
            _ => {
                sleep(Duration::from_millis(rng.u64(..500))).await;
                stages.note_end_of_worker(number);
                worker.stop(GAP).await;
            }
        }

        number += 1;
        (worker, faults) = start_worker(p, stages, number);
    }
}

/// Delays a quarter of the worker's calls by up to several times the interval between two events.
async fn stall(faults: &FaultControl, mut rng: Rng) -> Infallible {
    loop {
        for op in [Op::State, Op::StateWrite, Op::Push, Op::Settle] {
            let longest = if rng.u8(..4) == 0 { 400 } else { 5 };
            faults.slow(op, Duration::from_millis(rng.u64(..longest)));
        }
        sleep(Duration::from_millis(20)).await;
    }
}

fn start_worker(p: &Parts<'_>, stages: &Stages, number: usize) -> (TestWorker, FaultControl) {
    let driver = FaultyDriver::new(Arc::clone(&p.b.driver));
    let faults = driver.faults();
    if p.b.timing.is_virtual {
        for (op, millis) in [
            (Op::State, 7),
            (Op::StateWrite, 40),
            (Op::Push, 20),
            (Op::Settle, 15),
        ] {
            faults.slow(op, Duration::from_millis(millis));
        }
    }

    let all = stages.clone();
    let for_layer = stages.clone();
    let absence = from_fn(move |request: JobRequest, next: Next| {
        let absence = for_layer.absence(request.context());
        async move {
            match absence {
                Some(time) => Err(JobError::snooze(time)),
                None => next.run(request).await,
            }
        }
    });

    let worker = p.worker_on(Arc::new(driver), |worker| {
        let worker = worker.register::<Generated>().state(stages.clone());
        let worker = worker.state(WorkerNumber(number)).max_lost_workers(1_000);
        let worker = worker.concurrency(AT_ONCE * 2).layer(absence);
        worker.on_job_complete(move |run| all.note_end(run, number))
    });

    (worker, faults)
}
