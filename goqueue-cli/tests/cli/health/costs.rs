//! What a scrape costs, and what it says if calls fail.

#[path = "../../../../goqueue-web/tests/web/counting.rs"]
mod counting;

use std::sync::{Arc, atomic::Ordering::Relaxed};

use goqueue::{Queue, serve::Probes};
use goqueue_conformance::wrap::{FaultyDriver, Op};

use super::{
    scene::{Scene, scrape},
    service::{Fault, Mail, pass},
};

/// More jobs than a scrape reads of any list.
const FEW: usize = 3_000;

/// Returns the calls of one scrape, five minutes into a situation.
async fn calls(fault: Option<Fault>, backlog: usize) -> u64 {
    let scene = Scene::new(0);
    scene.dependency.set(fault);
    let process = scene.worker(|worker| worker.concurrency(2));
    for enqueued in (0..backlog).step_by(1_000) {
        scene
            .enqueue(1_000.min(backlog - enqueued), Mail::Taking(1_000))
            .await;
    }
    pass(300).await;

    let (queue, calls) = counting::counted(&scene.queue);
    let metrics = scrape(&Probes::new(&queue)).await;
    assert!(
        metrics.contains("goqueue_problems{kind=\"unchecked\",queue=\"\"} 0"),
        "{metrics}"
    );
    process.kill().await;
    calls.load(Relaxed)
}

/// `GOQUEUE_TEST_JOBS` sets the larger backlog.
#[tokio::test(start_paused = true)]
async fn the_calls_of_a_scrape_do_not_grow_with_the_backlog() {
    let jobs = std::env::var("GOQUEUE_TEST_JOBS").map_or(6_000, |jobs| jobs.parse().unwrap());
    println!("idle: {} calls", calls(None, 1).await);

    for fault in [None, Some(Fault::Hang), Some(Fault::SlowRetry)] {
        let few = calls(fault, FEW.max(jobs / 10)).await;
        println!("{fault:?}: {few} calls");
        assert_eq!(calls(fault, jobs).await, few, "{fault:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn no_kind_is_zero_while_a_check_fails() {
    let scene = Scene::new(0);
    scene.enqueue(1, Mail::Taking(0)).await;
    let driver = FaultyDriver::new(Arc::clone(scene.queue.driver()));
    driver.faults().fail(Op::State, usize::MAX);

    let metrics = scrape(&Probes::new(&Queue::new(driver))).await;
    let mut series = metrics
        .lines()
        .filter(|line| line.starts_with("goqueue_problems{"));
    assert!(
        metrics.contains("goqueue_problems{kind=\"unchecked\",queue=\"\"} 1"),
        "{metrics}"
    );
    assert!(
        series.all(|line| line.contains("unchecked") || line.ends_with(" NaN")),
        "{metrics}"
    );
}
