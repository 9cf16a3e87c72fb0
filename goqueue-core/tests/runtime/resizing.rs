//! Changing the concurrency of a running worker.
#![allow(clippy::unwrap_used, reason = "a test may panic")]

use crate::{
    rig::{Rig, Task, pass},
    wrap::Op,
};

async fn enqueue(rig: &Rig, jobs: usize, seconds: u64) {
    let jobs = (0..jobs).map(|number| Task(number.to_string(), seconds));
    rig.queue.enqueue_all(jobs).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn an_increase_starts_jobs_at_once_and_a_decrease_lets_them_end() {
    for prefetch in [0, 16] {
        let rig = Rig::new();
        let worker = rig.start(|worker| worker.concurrency(2).prefetch(prefetch));
        enqueue(&rig, 30, 100).await;
        pass(10).await;
        assert_eq!(rig.runs(""), 2);
        worker.set_concurrency(6).unwrap();
        pass(10).await;
        assert_eq!(rig.runs(""), 6);
        worker.set_concurrency(1).unwrap();
        worker.set_concurrency(3).unwrap();
        // The first two have ended, and four still run.
        pass(85).await;
        assert_eq!((rig.runs(""), worker.stats().in_flight), (6, 4));
        pass(20).await;
        assert_eq!((rig.runs(""), worker.stats().in_flight), (9, 3));
        assert_eq!((worker.concurrency(), rig.repeated()), (3, 0));
        assert_eq!(rig.queue.fleet().await.unwrap().workers[0].concurrency, 3);
    }
}

#[tokio::test(start_paused = true)]
async fn a_waiting_reservation_follows_the_new_number() {
    for (before, after) in [(8, 2), (2, 8)] {
        let rig = Rig::new();
        let worker = rig.start(|worker| worker.concurrency(before));
        pass(1).await;
        worker.set_concurrency(after).unwrap();
        enqueue(&rig, 20, 100).await;
        pass(2).await;
        assert_eq!(rig.runs(""), after);
    }
}

#[tokio::test]
async fn a_number_out_of_range_changes_nothing() {
    let worker = Rig::new().start(|worker| worker.concurrency(4));
    for jobs in [0, 100_001] {
        let error = worker.set_concurrency(jobs).unwrap_err().to_string();
        assert!(error.ends_with(&format!("expected 1 to 100000, got {jobs}")));
    }
    assert_eq!(worker.concurrency(), 4);
}

/// A program may set the number in a loop, and some backends bill each claim.
#[tokio::test(start_paused = true)]
async fn the_same_number_costs_no_claim() {
    let rig = Rig::new();
    let worker = rig.start(|worker| worker.concurrency(4));
    pass(1).await;

    for (jobs, claims) in [(4, 0), (5, 1)] {
        let before = rig.faults.calls(Op::Claim);
        worker.set_concurrency(jobs).unwrap();
        pass(1).await;
        assert_eq!(rig.faults.calls(Op::Claim) - before, claims, "{jobs}");
    }
}
