//! Batches and workflows that move while they run.

use std::{sync::Arc, time::Duration};

use goqueue::{BatchState, Queue, driver::Verdict};
use goqueue_conformance::wrap::{FaultyDriver, Op};
use tokio::time::sleep;

use super::{End, Fate, HOUR, pair, workers::Runs};

on_pairs!(a_workflow_continues_in_the_target_and_can_return);

async fn a_workflow_continues_in_the_target_and_can_return(source: End, target: End) {
    let runs = Runs::default();
    let mut flow = source.queue.workflow("w").on_end(source.job("end"));
    let first = flow.add("first", source.job("first")).id();
    let second = flow
        .add("second", source.job("second").delay(HOUR))
        .after(first)
        .id();
    flow.add("third", source.job("third").delay(HOUR))
        .after(second);
    let id = flow.enqueue().await.unwrap().id();
    source.drain(&runs).await;
    for (from, to) in [(&source, &target), (&target, &source)] {
        let report = from.move_to(to).await;
        assert_eq!(
            (report.jobs, report.left, report.not_carried),
            (1, vec![], vec![])
        );
        let inspect = to.queue.inspect().unwrap();
        let (state, page) = (
            goqueue::driver::JobState::Scheduled,
            goqueue::driver::PageRequest::first(1),
        );
        let waiting = inspect.peek(&to.name, state, page).await.unwrap().items[0].id;
        inspect.run_now(&to.name, &[waiting]).await.unwrap();
        let job = to.next().await;
        to.settle(
            job,
            Verdict::Release {
                delay: Duration::ZERO,
            },
        )
        .await;
        to.drain(&runs).await;
    }
    assert_eq!(runs.sorted(), ["end", "first", "second", "third"]);
    let status = source.queue.workflow_by_id(id).status().await.unwrap();
    assert_eq!(status.state, BatchState::Succeeded);
}

/// Lets a worker run with a call that always fails, kills it, and waits for the end of its leases.
async fn lose_worker(end: &End, runs: &Runs, failing: Op) {
    let driver = FaultyDriver::new(Arc::clone(end.queue.driver()));
    let faults = driver.faults();
    faults.fail(failing, usize::MAX);
    let faulty = End {
        queue: Queue::new(driver),
        name: end.name.clone(),
    };
    let worker = faulty.worker(runs).build().unwrap();
    let _ = worker.run_until(sleep(Duration::from_secs(2))).await;
    sleep(Duration::from_secs(120)).await;
}

#[tokio::test(start_paused = true)]
async fn jobs_that_were_not_acknowledged_run_once() {
    for (shares_state, is_packed) in [(false, false), (false, true), (true, false), (true, true)] {
        let ((source, mut target), runs) = (pair("memory", "memory").await, Runs::default());
        if shares_state {
            target.queue = target.queue.with_state(Arc::clone(source.queue.driver()));
        }
        let (batch, members) = (
            source.queue.batch("b").on_end(source.job("end")),
            source.jobs(["a", "b"]),
        );
        let id = if is_packed {
            let start = batch.into_job(members).unwrap();
            let id = start.id();
            source.queue.enqueue(start).await.unwrap();
            id
        } else {
            batch.enqueue_all(members).await.unwrap().id()
        };
        lose_worker(&source, &runs, Op::Settle).await;
        assert!(runs.sorted().len() >= 2 && source.live().await >= 2);

        assert_eq!(source.move_to(&target).await.left, []);
        target.drain(&runs).await;
        assert_eq!(runs.sorted(), ["a", "b", "end"]);
        let status = target.queue.batch_by_id(id).status().await.unwrap();
        assert_eq!(status.state, BatchState::Succeeded);
    }
}

#[tokio::test(start_paused = true)]
async fn a_batch_that_was_half_unpacked_runs_each_job_once() {
    let ((source, target), runs) = (pair("memory", "memory").await, Runs::default());
    let batch = source.queue.batch("b").on_end(source.job("end"));
    // The unpacking would be complete once both have run.
    let late = source.job("b").delay(Duration::from_secs(60));
    let start = batch.into_job([source.job("a"), late]).unwrap();
    source.queue.enqueue(start).await.unwrap();
    // The members are stored, and the worker never learns of it.
    let half = source.altered(|_| {}, |_| Fate::LoseReply);
    let worker = half.worker(&runs).build().unwrap();
    worker
        .run_until(sleep(Duration::from_secs(2)))
        .await
        .unwrap();
    sleep(Duration::from_secs(120)).await;
    assert!(!runs.sorted().is_empty() && source.live().await > 0);

    assert_eq!(source.move_to(&target).await.left, []);
    target.drain(&runs).await;
    assert_eq!(runs.sorted(), ["a", "b", "end"]);
}

#[tokio::test(start_paused = true)]
async fn a_batch_stays_whole_if_one_of_its_jobs_cannot_move() {
    for obstacle in ["running job", "larger than", "all queues"] {
        let ((source, target), runs) = (pair("memory", "memory").await, Runs::default());
        let large = source.job("b").header("pad", "x".repeat(1_000));
        let batch = source.queue.batch("b").on_end(source.job("end"));
        batch.enqueue_all([source.job("a"), large]).await.unwrap();
        let (mut running, mut small) = (None, target.clone());
        match obstacle {
            "running job" => running = Some(source.next().await),
            "larger than" => small = target.altered(|can| can.max_payload = 1_000, |_| Fate::Pass),
            _ => drop(source.job("p").queue("other").await.unwrap()),
        }
        let report = source.move_to(&small).await;
        assert!(
            report.jobs == 0 && report.not_carried[0].contains(obstacle),
            "{report:?}"
        );
        if let Some(job) = running {
            source
                .settle(
                    job,
                    Verdict::Release {
                        delay: Duration::ZERO,
                    },
                )
                .await;
        }
        source.drain(&runs).await;
        assert_eq!(runs.sorted(), ["a", "b", "end"]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_member_ends_its_batch_in_the_target() {
    let ((source, target), runs) = (pair("memory", "memory").await, Runs::default());
    let name = source.name.as_str();
    let batch = source.queue.batch("b").on_end(source.job("end"));
    batch
        .enqueue_all([source.queue.enqueue_raw("unwanted", "1").queue(name)])
        .await
        .unwrap();
    source.queue.cancel_named(name, "unwanted").await.unwrap();
    assert_eq!(source.move_to(&target).await.cancelled, 1);
    target.drain(&runs).await;
    assert_eq!(
        (runs.sorted(), source.live().await),
        (vec!["end".into()], 0)
    );
}
