//! Jobs that end outside a worker. The table of causes and listeners is in the conformance suite.
#![allow(clippy::unwrap_used, reason = "a test may panic")]

mod backlogs;
mod cancellations;
mod costs;
mod erasing;
mod erasing_records;
mod key_starts;
mod keys;
mod left_out;
mod leftovers;
mod refusals;
mod stateless;

use std::{fs, path::Path, sync::Arc, time::Duration};

use goqueue_core::{
    Error, Handler, Job, JobContext, JobId, JobResult, JobStatus, Queue, QueueName, RetryPolicy,
    driver::PageRequest, state::Cancelled,
};
use serde::{Deserialize, Serialize};

use crate::{
    rig::{Rig, Task, pass},
    wrap::{Faults, FaultyDriver, Op},
};

const HOUR: Duration = Duration::from_secs(3600);

fn task(tag: &str) -> Task {
    Task(tag.into(), 0)
}

/// Returns the end that `result` gives without waiting for its timeout.
async fn end_of(queue: &Queue, id: JobId) -> JobStatus {
    let job = queue.job("default", id);
    match tokio::time::timeout(Duration::from_secs(1), job.result::<()>(HOUR)).await {
        Ok(Err(Error::NoResult { status, .. })) => *status,
        other => panic!("{other:?}"),
    }
}

async fn waiting(queue: &Queue) -> u64 {
    let name = QueueName::new("default").unwrap();
    let stats = queue.inspect().unwrap().stats(&name).await.unwrap();
    stats.ready + stats.scheduled
}

#[test]
fn only_one_module_removes_jobs() {
    fn visit(path: &Path, found: &mut Vec<String>) {
        if path.is_dir() {
            return fs::read_dir(path)
                .unwrap()
                .for_each(|entry| visit(&entry.unwrap().path(), found));
        }
        let code: String = fs::read_to_string(path)
            .unwrap()
            .split_whitespace()
            .collect();
        let calls = [
            "inspect.remove(",
            "inspect()?.remove(",
            "driver()?.remove(",
            ".purge(",
            "export.remove(",
            "driver()?.delete_dead(",
            "Verdict::Ack",
        ];
        // Through `Queue::inspect`, dead letters are deleted in that module.
        let has_own_letters = code.contains("driver_inspect()") && code.contains(".delete_dead(");
        if has_own_letters || calls.iter().any(|call| code.contains(call)) {
            found.push(path.to_str().unwrap().split_once("/src/").unwrap().1.into());
        }
    }
    let mut found = Vec::new();
    visit(
        &Path::new(env!("CARGO_MANIFEST_DIR")).join("src"),
        &mut found,
    );
    assert!(found.iter().any(|file| file == "ending/purge.rs"));
    // Workers settle the jobs that they have run, and a mover removes those that it has stored
    // elsewhere.
    let allowed = [
        "ending/",
        "worker/",
        "features/status/outcome/recorder.rs",
        "driver/",
        "features/admin/mover/",
    ];
    found.retain(|file| !allowed.iter().any(|start| file.starts_with(start)));
    assert_eq!(found, [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn all_jobs_of_a_cancelled_workflow_have_their_result_at_once() {
    let queue = Rig::new().queue;
    let mut flow = queue.workflow("w");
    let first = flow
        .add("queued", queue.enqueue(task("a")).tracked(HOUR))
        .id();
    flow.add("unpushed", queue.enqueue(task("b")).tracked(HOUR))
        .after(first);
    let flow = flow.enqueue().await.unwrap();
    assert!(flow.cancel().await.unwrap());
    for job in flow.jobs().await.unwrap() {
        assert_eq!(
            end_of(&queue, job.id).await,
            JobStatus::Cancelled,
            "{}",
            job.name
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_tracked_job_in_a_large_purge_has_its_result_at_once() {
    let queue = Rig::new().queue;
    queue
        .enqueue_all((0..10_500).map(|_| task("a")))
        .await
        .unwrap();
    let id = queue.enqueue(task("b")).tracked(HOUR).await.unwrap().id();
    let name = QueueName::new("default").unwrap();
    assert_eq!(queue.inspect().unwrap().purge(&name).await.unwrap(), 10_501);
    assert_eq!(end_of(&queue, id).await, JobStatus::Cancelled);
}

#[tokio::test(start_paused = true)]
async fn a_large_queue_is_purged_although_the_store_refuses_writes() {
    let rig = Rig::new();
    let jobs = (0..10_500).map(|_| task("a"));
    rig.queue.enqueue_all(jobs).tracked(HOUR).await.unwrap();
    rig.faults.fail(Op::StateWrite, usize::MAX);
    let name = QueueName::new("default").unwrap();
    assert_eq!(
        rig.queue.inspect().unwrap().purge(&name).await.unwrap(),
        10_500
    );
}

#[tokio::test(start_paused = true)]
async fn workers_end_the_rest_of_a_large_cancelled_batch_in_a_paused_queue() {
    let rig = Rig::slow(100);
    let queue = &rig.queue;
    queue.pause("default").await.unwrap();
    let members = (0..3_000).map(|_| queue.enqueue(task("a")).tracked(HOUR));
    let batch = queue.batch("b").enqueue_all(members).await.unwrap();
    assert!(batch.cancel().await.unwrap());
    assert_eq!(waiting(queue).await, 2_900);
    rig.start(|worker| worker);
    pass(120).await;
    assert_eq!(
        (
            waiting(queue).await,
            batch.status().await.unwrap().cancelled
        ),
        (0, 3_000)
    );
}

#[tokio::test(start_paused = true)]
async fn a_repeated_cancellation_finishes_the_first_without_a_worker() {
    for calls in 1.. {
        let rig = Rig::new();
        let id = rig
            .queue
            .enqueue(task("a"))
            .tracked(HOUR)
            .await
            .unwrap()
            .id();
        let job = rig.queue.job("default", id);
        rig.faults.cut_after(calls);
        if job.cancel().await.is_ok() {
            break;
        }
        rig.faults.restore().await;
        let again = job.cancel().await.unwrap();
        assert!(
            matches!(
                again,
                Cancelled::Cancelled | Cancelled::Ended(JobStatus::Cancelled)
            ),
            "{calls}: {again:?}"
        );
        assert_eq!(end_of(&rig.queue, id).await, JobStatus::Cancelled);
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_stays_if_the_store_refuses_the_writes_of_its_cancellation() {
    let rig = Rig::new();
    let id = rig
        .queue
        .enqueue(task("a"))
        .tracked(HOUR)
        .await
        .unwrap()
        .id();
    let job = rig.queue.job("default", id);
    rig.faults.fail(Op::StateWrite, usize::MAX);
    job.cancel().await.unwrap_err();
    assert_eq!(job.status().await.unwrap(), JobStatus::Waiting);
}

#[tokio::test(start_paused = true)]
async fn a_replacement_that_fails_after_freeing_the_key_ends_the_old_job_only_if_it_is_repeated() {
    for (pause, is_repeated) in [(0, true), (100, true), (100, false)] {
        let rig = Rig::new();
        let job = |queue: &Queue, tag| queue.enqueue(task(tag)).unique_key("key").replace();
        // They keep the old job from the first pages of a review.
        rig.queue
            .enqueue_all((0..300).map(|_| task("other")))
            .delay(HOUR / 7)
            .await
            .unwrap();
        let old = job(&rig.queue, "old")
            .delay(HOUR / 6)
            .tracked(HOUR * 9)
            .await
            .unwrap()
            .id();
        rig.start(|worker| worker);
        pass(30).await;
        // The first push finds the holder, and then the intention is stored.
        let driver = FaultyDriver::new(Arc::clone(rig.queue.driver()));
        driver.faults().cut_after(2);
        job(&Queue::new(driver), "lost").await.unwrap_err();
        pass(pause).await;
        if is_repeated {
            job(&rig.queue, "new").await.unwrap();
            pass(120).await;
            assert_eq!(
                (end_of(&rig.queue, old).await, rig.runs("new")),
                (JobStatus::Cancelled, 1)
            );
        } else {
            pass(600).await;
            assert_eq!(rig.runs("old"), 1);
        }
    }
}

#[derive(Serialize, Deserialize)]
enum Special {
    FailsLate,
    Calls(u8),
}

impl Job for Special {
    const NAME: &'static str = "special";
}

impl Handler for Special {
    async fn handle(self, cx: JobContext) -> JobResult {
        match self {
            Self::FailsLate => {
                pass(60).await;
                Err("late".into())
            }
            Self::Calls(0) => cx.output(&cx.tags()),
            Self::Calls(depth) => {
                let child = cx.queue_handle().enqueue(Self::Calls(depth - 1));
                let child = (0..8).fold(child, |child, at| child.tag(format!("{depth}:{at}")));
                cx.output(&cx.call::<Vec<String>>("child", child).await?)
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_running_job_stays_replaced_when_its_successor_is_cancelled() {
    let rig = Rig::new();
    let job = || {
        rig.queue
            .enqueue(Special::FailsLate)
            .unique_key("key")
            .replace()
    };
    let old = job()
        .tracked(HOUR)
        .retry(RetryPolicy::constant(HOUR))
        .await
        .unwrap()
        .id();
    rig.start(|worker| worker.register::<Special>());
    pass(1).await;
    let new = job().await.unwrap().id();
    assert_eq!(
        rig.queue.job("default", new).cancel().await.unwrap(),
        Cancelled::Cancelled
    );
    pass(200).await;
    assert_eq!(
        (end_of(&rig.queue, old).await, waiting(&rig.queue).await),
        (JobStatus::Cancelled, 0)
    );
    let left = rig
        .queue
        .state_store()
        .unwrap()
        .list("ending", PageRequest::first(9));
    assert!(left.await.unwrap().items.is_empty());
}

#[tokio::test(start_paused = true)]
async fn children_inherit_tags_however_many_they_have() {
    let rig = Rig::new();
    rig.start(|worker| worker.register::<Special>());
    for (depth, count) in [(1, 9), (6, 32)] {
        let id = rig
            .queue
            .enqueue(Special::Calls(depth))
            .tag("customer:7")
            .tracked(HOUR)
            .await
            .unwrap()
            .id();
        let tags: Vec<String> = rig.queue.job("default", id).result(HOUR).await.unwrap();
        assert_eq!((&*tags[0], tags.len()), ("customer:7", count));
    }
}
