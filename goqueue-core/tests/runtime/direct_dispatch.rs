//! A push whose job was meant for a reservation that ends before the job is stored.
#![allow(clippy::unwrap_used, reason = "a test may panic")]

use std::time::Duration;

use crate::{
    prefetch::tasks,
    rig::{Rig, pass},
    wrap::Op,
};

/// Enqueues three jobs, one after the other. The first push outlasts a reservation, and the next
/// settlements fail.
async fn push_slowly(slots: usize) -> Rig {
    let rig = Rig::new();
    rig.start(|worker| worker.concurrency(slots).lease(Duration::from_secs(600)));
    // A reservation waits for 20 seconds.
    pass(19).await;
    rig.faults.slow(Op::Push, Duration::from_secs(2));
    rig.faults.fail(Op::Settle, 3);
    for job in tasks(3, "job", 0) {
        rig.queue.enqueue(job).await.unwrap();
        rig.faults.slow(Op::Push, Duration::ZERO);
    }
    pass(5).await;
    rig
}

#[tokio::test(start_paused = true)]
async fn one_slot_keeps_the_order() {
    assert_eq!(push_slowly(1).await.started(), ["job 0", "job 1", "job 2"]);
}

#[tokio::test(start_paused = true)]
async fn the_job_does_not_wait_for_its_lease_to_expire() {
    let rig = push_slowly(4).await;
    assert_eq!((rig.runs("job"), rig.repeated()), (3, 0));
}
