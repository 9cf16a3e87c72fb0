//! Many tracked jobs and many schedules need few calls of the state store.

use std::time::Duration;

use goqueue_core::{Schedule, WorkerBuilder};

use crate::{
    rig::{Rig, Task, pass},
    wrap::Op,
};

const HOUR: Duration = Duration::from_secs(3_600);

fn calls(rig: &Rig) -> usize {
    rig.faults.calls(Op::State) + rig.faults.calls(Op::StateWrite)
}

#[tokio::test(start_paused = true)]
async fn tracked_jobs_share_reads_and_writes() {
    let rig = Rig::slow(5);
    let jobs = (0..500).map(|n| Task(n.to_string(), 0));
    rig.queue.enqueue_all(jobs).tracked(HOUR).await.unwrap();
    let worker = rig.start(|worker| worker.concurrency(100));
    pass(1).await;
    assert_eq!(worker.stats().succeeded, 500);
    assert!(calls(&rig) < 50, "{}", calls(&rig));
}

#[tokio::test(start_paused = true)]
async fn a_job_with_an_outcome_does_not_run_among_new_ones() {
    for failures in [0, 1] {
        let rig = Rig::new();
        let job = |tag: &str| {
            rig.queue
                .enqueue(Task(tag.into(), 0))
                .tracked(HOUR)
                .into_new_job()
                .unwrap()
        };
        let (old, driver) = (job("old"), rig.queue.driver());
        driver.push(vec![old.clone()]).await.unwrap();
        let worker = rig.start(|worker| worker);
        tokio::time::sleep(Duration::from_millis(1_500)).await;
        rig.faults.fail(Op::State, failures);
        driver
            .push(vec![job("new"), old, job("new")])
            .await
            .unwrap();
        pass(5).await;
        assert_eq!(
            (rig.runs("old"), rig.runs("new"), worker.stats().succeeded),
            (1, 2, 4)
        );
    }
}

#[tokio::test(start_paused = true)]
async fn schedules_that_are_due_together_share_reads_and_writes() {
    const SCHEDULES: usize = 300;
    let rig = Rig::slow(50).at_full_hour().await;
    let add = |worker: WorkerBuilder, n| {
        let schedule = Schedule::every(Duration::from_secs(4));
        worker.schedule(format!("s{n}"), schedule, move |slot| {
            Task(format!("{n} {slot:?}"), 0)
        })
    };
    rig.start(|worker| (0..SCHEDULES).fold(worker.concurrency(SCHEDULES), add));
    pass(2).await;
    for time in 1..=3 {
        let before = calls(&rig);
        pass(4).await;
        assert_eq!((rig.runs(""), rig.repeated()), (time * SCHEDULES, 0));
        let calls = calls(&rig) - before;
        assert!(calls < SCHEDULES / 4, "{calls}");
    }
}
