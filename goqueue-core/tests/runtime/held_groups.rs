//! Holds of groups, the counts of what can start, and why a job does not run.
#![allow(clippy::unwrap_used, reason = "a test may panic")]

use std::time::Duration;

use goqueue_core::{
    BatchState, Error, Handler, Job, JobContext, JobError, JobId, JobResult, Queue,
    backlog::Reason,
    limit::{Limit, Rate},
    mover::Mover,
};
use goqueue_memory::MemoryDriver;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::{
    rig::{Rig, Task, pass},
    wrap::Op,
};

const QUEUE: &str = "default";
const HOUR: Duration = Duration::from_secs(3_600);

#[derive(Serialize, Deserialize)]
enum Does {
    Throttled,
    AwaitSignal,
    AwaitChild,
}

impl Job for Does {
    const NAME: &'static str = "does";
}

impl Handler for Does {
    async fn handle(self, cx: JobContext) -> JobResult {
        match self {
            Self::Throttled => cx.hold_group(HOUR).await.map_err(JobError::permanent)?,
            Self::AwaitSignal => drop(cx.wait_for::<String>("paid", HOUR).await?),
            Self::AwaitChild => {
                let child = cx.queue_handle().enqueue(Task("child".into(), 0));
                cx.call::<()>("child", child.delay(HOUR)).await?;
            }
        }
        Ok(())
    }
}

async fn fill(rig: &Rig, key: &str, jobs: usize, concurrency: u32) -> Vec<JobId> {
    let jobs = rig
        .queue
        .enqueue_all((0..jobs).map(|_| Task(key.into(), 0)));
    let stored = jobs.group(key).group_concurrency(concurrency).await;
    Vec::from_iter(stored.unwrap().iter().map(|job| job.id()))
}

async fn why(rig: &Rig, id: JobId) -> String {
    let reasons = rig.queue.why_waiting(QUEUE, id).await.unwrap().unwrap();
    let name = |one: &Reason| serde_json::to_value(one).unwrap()["reason"].to_string();
    Vec::from_iter(reasons.iter().map(name))
        .join(" ")
        .replace('"', "")
}

#[tokio::test(start_paused = true)]
async fn a_held_backlog_is_not_delivered_and_does_not_delay_others() {
    let rig = Rig::new();
    rig.queue.hold_group(QUEUE, "big", None).await.unwrap();
    fill(&rig, "big", 100_000, 5).await;
    fill(&rig, "small", 50, 5).await;
    let worker = rig.start(|worker| worker);
    pass(1).await;
    assert_eq!((rig.runs("big"), rig.runs("small")), (0, 50));
    pass(600).await;
    // The five jobs with a place, once a minute.
    assert_eq!(worker.stats().released, 5 * 11);
    let backlog = rig.queue.backlog(QUEUE).await.unwrap();
    assert_eq!((backlog.startable, backlog.waiting.group), (0, 99_995));
}

#[tokio::test(start_paused = true)]
async fn groups_cost_no_call_of_the_store_while_none_is_held() {
    let mut calls = Vec::new();
    for jobs in [0, 200] {
        let rig = Rig::new();
        fill(&rig, "a", jobs, 5).await;
        let worker = rig.start(|worker| worker);
        sleep(Duration::from_millis(3_500)).await;
        assert_eq!(rig.runs("a"), jobs);
        calls.push(rig.faults.calls(Op::State));
        worker.shutdown();
    }
    assert_eq!(calls[0], calls[1]);
}

#[tokio::test(start_paused = true)]
async fn a_handler_holds_its_group_at_once_and_for_its_time() {
    let rig = Rig::new();
    let first = rig.queue.enqueue(Does::Throttled).group("a");
    first.group_concurrency(1).await.unwrap();
    fill(&rig, "a", 3, 1).await;
    let alone = rig.queue.enqueue(Does::Throttled).await.unwrap().id();
    rig.start(|worker| worker.register::<Does>());
    pass(5).await;
    rig.queue.hold_group(QUEUE, "a", HOUR / 2).await.unwrap();
    pass(3_594).await;
    assert_eq!(rig.runs("a"), 0);
    pass(2).await;
    assert_eq!(rig.runs("a"), 3);
    assert_eq!(rig.queue.groups(QUEUE, 9).await.unwrap().groups, []);
    let status = rig.queue.job(QUEUE, alone).status().await.unwrap();
    assert!(
        format!("{status:?}").contains("a job with a `group`"),
        "{status:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_resume_reaches_the_jobs_that_are_being_parked() {
    for (millis, stops) in (0..1_500)
        .step_by(100)
        .flat_map(|at| [(at, false), (at, true)])
    {
        let rig = Rig::slow(20);
        rig.faults.slow(Op::Settle, Duration::from_millis(300));
        rig.queue.hold_group(QUEUE, "a", None).await.unwrap();
        fill(&rig, "a", 2, 1).await;
        let first = rig.start(|worker| worker);
        sleep(Duration::from_millis(millis)).await;
        assert!(rig.queue.resume_group(QUEUE, "a").await.unwrap());
        if stops {
            first.shutdown();
            pass(1).await;
            rig.start(|worker| worker);
        }
        pass(5).await;
        assert_eq!(rig.runs("a"), 2, "after {millis} ms, stops: {stops}");
    }
}

#[tokio::test(start_paused = true)]
async fn too_many_holds_and_invalid_keys_are_refused() {
    let queue = Queue::new(MemoryDriver::new());
    for key in ["", "a\n", &"k".repeat(257)] {
        let result = queue.hold_group(QUEUE, key, None).await;
        assert!(matches!(result, Err(Error::Invalid { .. })), "{result:?}");
    }
    let (key, mut held) = (|n: usize| format!("{n:0>256}"), 0);
    let error = loop {
        match queue.hold_group(QUEUE, &key(held), Duration::MAX).await {
            Ok(()) => held += 1,
            Err(error) => break error,
        }
    };
    assert!(error.to_string().contains("pause the queue"), "{error}");
    assert_eq!(queue.groups(QUEUE, 0).await.unwrap().groups.len(), held);
    assert!(queue.resume_group(QUEUE, &key(0)).await.unwrap());
    assert!(!queue.resume_group(QUEUE, &key(0)).await.unwrap());
    queue.hold_group(QUEUE, &key(held), HOUR).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_batch_does_not_expire_while_its_group_is_held() {
    let rig = Rig::new();
    rig.queue.hold_group(QUEUE, "a", HOUR / 4).await.unwrap();
    fill(&rig, "a", 1, 1).await;
    let mut batches = Vec::new();
    let member = || rig.queue.enqueue(Task("member".into(), 0));
    // No worker serves the second one, which the hold of another group does not excuse.
    for member in [
        member().group("a").group_concurrency(1),
        member().group("b").queue("unserved"),
    ] {
        let batch = rig
            .queue
            .batch("import")
            .deadline(HOUR / 20)
            .enqueue_all([member]);
        batches.push(batch.await.unwrap());
    }
    rig.queue.hold_group("unserved", "a", None).await.unwrap();
    rig.start(|worker| worker.queue(QUEUE, 1));
    pass(1_000).await;
    assert_eq!(
        batches[0].status().await.unwrap().state,
        BatchState::Succeeded
    );
    assert_eq!(
        batches[1].status().await.unwrap().state,
        BatchState::Expired
    );
}

#[tokio::test(start_paused = true)]
async fn a_move_carries_the_holds() {
    let [source, target] = [(); 2].map(|()| Queue::new(MemoryDriver::new()));
    let jobs = source.enqueue_all((0..3).map(|_| Task("a".into(), 0)));
    jobs.group("a").group_concurrency(1).await.unwrap();
    source.hold_group(QUEUE, "a", HOUR).await.unwrap();
    let before = source.group(QUEUE, "a").await.unwrap();
    let mover = Mover::new(&source, &target).queues([QUEUE]);
    mover.run().await.unwrap();
    assert_eq!(target.group(QUEUE, "a").await.unwrap(), before);
}

#[tokio::test(start_paused = true)]
async fn limits_and_workers_are_counted_and_named() {
    let rig = Rig::new();
    let jobs = rig
        .queue
        .enqueue_all((0..10).map(|_| Task("a".into(), 3_600)));
    let ids = Vec::from_iter(jobs.await.unwrap().iter().map(|job| job.id()));
    let see = async || {
        let backlog = rig.queue.backlog(QUEUE).await.unwrap();
        (
            backlog.startable,
            backlog.waiting.limit,
            why(&rig, ids[9]).await,
        )
    };
    let limit = Limit::new([QUEUE]).concurrency(3);
    rig.queue.set_limit("api", limit.clone()).await.unwrap();
    assert_eq!(see().await, (3, 7, "no_worker".into()));
    rig.start(|worker| worker.concurrency(2));
    pass(6).await;
    assert_eq!(see().await, (1, 7, "workers_busy".into()));
    assert_eq!(why(&rig, ids[0]).await, "");
    rig.start(|worker| worker);
    pass(6).await;
    assert_eq!(see().await, (0, 7, "limit_full".into()));
    let rate = limit.concurrency(9).rate(Rate::new(1, HOUR).unwrap());
    rig.queue.set_limit("api", rate).await.unwrap();
    pass(6).await;
    assert_eq!(see().await, (0, 6, "limit_rate".into()));
    rig.queue.hold_limit("api", HOUR).await.unwrap();
    rig.queue.pause(QUEUE).await.unwrap();
    assert_eq!(see().await, (0, 0, "paused limit_held".into()));
}

#[tokio::test(start_paused = true)]
async fn waits_are_counted_and_named() {
    let rig = Rig::new();
    let jobs = [Does::AwaitSignal, Does::AwaitSignal, Does::AwaitChild];
    let stored = rig.queue.enqueue_all(jobs).await.unwrap();
    let delayed = rig.queue.enqueue(Task("a".into(), 0)).delay(HOUR);
    let delayed = delayed.await.unwrap().id();
    rig.start(|worker| worker.register::<Does>());
    pass(5).await;
    let waiting = rig.queue.backlog(QUEUE).await.unwrap().waiting;
    assert_eq!(
        (waiting.signal, waiting.child, waiting.has_more_waits),
        (2, 1, false)
    );
    assert_eq!(why(&rig, stored[0].id()).await, "signal");
    assert_eq!(why(&rig, stored[2].id()).await, "child");
    let reasons = rig
        .queue
        .why_waiting(QUEUE, delayed)
        .await
        .unwrap()
        .unwrap();
    assert_eq!(reasons[0].to_string(), "It is not due for 59m 55s.");
}
