//! Drains of jobs whose groups have rates.
#![allow(clippy::unwrap_used, reason = "a test may panic")]

use std::time::Duration;

use tokio::time::Instant;

use crate::{
    rig::{Rig, Task, pass},
    wrap::Op,
};

#[tokio::test(start_paused = true)]
async fn a_drain_waits_for_the_rate_of_a_group_and_not_for_a_delay() {
    for (slots, settling) in [(1, 0), (8, 0), (8, 4)] {
        let rig = Rig::new();
        rig.faults.slow(Op::Settle, Duration::from_secs(settling));
        let job = |tag: &str| {
            let job = rig.queue.enqueue(Task(tag.into(), 0));
            job.group("acme").group_rate("1/3s")
        };
        for _ in 0..5 {
            job("due").await.unwrap();
        }
        job("later").delay(Duration::from_secs(3600)).await.unwrap();
        let began = Instant::now();
        let worker = rig.build(|worker| worker.concurrency(slots));
        worker.drain().await.unwrap();
        assert_eq!(rig.started(), ["due"; 5], "{slots}, {settling}");
        assert!(began.elapsed() >= Duration::from_secs(12));
    }
}

#[tokio::test(start_paused = true)]
async fn a_drain_that_waits_for_one_group_runs_other_jobs_meanwhile() {
    let rig = Rig::new();
    for _ in 0..2 {
        let job = rig.queue.enqueue(Task("slow".into(), 0));
        job.group("acme").group_rate("1/1h").await.unwrap();
    }
    let drain = tokio::spawn(rig.build(|worker| worker).drain());
    pass(60).await;
    rig.queue.enqueue(Task("other".into(), 0)).await.unwrap();
    pass(2).await;
    assert_eq!(rig.started(), ["slow", "other"]);
    assert_eq!(drain.await.unwrap().unwrap().finished, 3);
}
