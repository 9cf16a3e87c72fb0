//! Viewers of jobs, batches and workflows.
#![allow(clippy::unwrap_used, reason = "a test may panic")]

use std::time::Duration;

use futures_util::{TryStreamExt, future::join_all};
use goqueue_core::{BatchState, Error, JobId, JobRef, JobStatus, queue::Updates};

use crate::{
    rig::{Rig, Task, pass},
    wrap::Op,
};

const HOUR: Duration = Duration::from_secs(3_600);

async fn tracked(rig: &Rig) -> JobRef {
    let job = rig.queue.enqueue(Task("job".into(), 5)).tracked(HOUR);
    rig.queue.job("default", job.await.unwrap().id())
}

async fn all<T>(updates: Updates<T>) -> Vec<T> {
    updates.try_collect().await.unwrap()
}

/// Returns the reads that this many viewers cause in ten seconds.
async fn reads<T: Send + 'static>(
    rig: &Rig,
    count: usize,
    watch: impl Fn() -> Updates<T>,
) -> usize {
    let before = rig.faults.calls(Op::State);
    let viewers = Vec::from_iter((0..count).map(|_| tokio::spawn(all(watch()))));
    pass(10).await;
    viewers.iter().for_each(|viewer| viewer.abort());
    pass(1).await;
    rig.faults.calls(Op::State) - before
}

#[tokio::test(start_paused = true)]
async fn a_thousand_viewers_cost_one_poll_which_ends_with_the_last() {
    let rig = Rig::new();
    let job = tracked(&rig).await;
    let members = [Task("member".into(), 0)];
    let batch = rig.queue.batch("b").enqueue_all(members).await.unwrap();
    let mut flow = rig.queue.workflow("w");
    flow.add("first", Task("first".into(), 0));
    let flow = flow.enqueue().await.unwrap();
    // The creator checks both once more in the background.
    pass(1).await;
    let mut costs = Vec::new();
    for viewers in [1, 1_000] {
        costs.push([
            reads(&rig, viewers, || job.watch()).await,
            reads(&rig, viewers, || batch.watch()).await,
            reads(&rig, viewers, || flow.watch()).await,
        ]);
    }
    assert_eq!(costs[0], costs[1]);
    assert!(
        costs[0].iter().all(|reads| (20..80).contains(reads)),
        "{costs:?}"
    );
    assert_eq!(reads(&rig, 0, || job.watch()).await, 0);
}

#[tokio::test(start_paused = true)]
async fn each_viewer_gets_the_changes_and_a_slow_one_only_the_last() {
    let rig = Rig::new();
    let job = tracked(&rig).await;
    let mut slow = job.watch();
    assert_eq!(slow.next().await.unwrap().unwrap(), JobStatus::Waiting);
    let viewers = tokio::spawn(join_all([job.watch(), job.watch()].map(all)));
    rig.faults.fail(Op::State, 3);
    pass(3).await;
    rig.start(|worker| worker);
    for mut seen in viewers.await.unwrap() {
        seen.retain(|status| *status != JobStatus::Running(None));
        let [
            JobStatus::Waiting,
            JobStatus::Running(Some(progress)),
            JobStatus::Done,
        ] = &seen[..]
        else {
            panic!("{seen:?}");
        };
        assert_eq!(progress.text, "working");
    }
    assert_eq!(all(job.watch()).await, [JobStatus::Done]);
    assert_eq!(all(slow).await, [JobStatus::Done]);
}

#[tokio::test(start_paused = true)]
async fn a_batch_reports_its_counts_and_ends_without_a_worker_if_cancelled() {
    let rig = Rig::new();
    let members = || [2, 4].map(|seconds| Task("member".into(), seconds));
    let cancelled = rig.queue.batch("a").enqueue_all(members()).await.unwrap();
    cancelled.cancel().await.unwrap();
    let last = all(cancelled.watch()).await.pop().unwrap();
    assert_eq!(last.state, BatchState::Cancelled);

    let batch = rig.queue.batch("b").enqueue_all(members()).await.unwrap();
    rig.start(|worker| worker);
    let seen = all(batch.watch()).await;
    let mut pending = Vec::from_iter(seen.iter().map(|status| status.pending));
    pending.dedup();
    assert_eq!(pending, [2, 1, 0]);
    assert_eq!(seen.last().unwrap().state, BatchState::Succeeded);
}

#[tokio::test(start_paused = true)]
async fn a_job_of_a_workflow_is_not_gone_while_it_is_pushed() {
    let rig = Rig::new();
    let mut flow = rig.queue.workflow("w");
    let first = flow.add("first", Task("first".into(), 1)).id();
    flow.add("second", Task("second".into(), 2)).after(first);
    let second = flow.enqueue().await.unwrap().jobs().await.unwrap()[1].id;
    rig.faults.slow(Op::Push, Duration::from_secs(3));
    rig.start(|worker| worker);
    let seen = all(rig.queue.job("default", second).watch()).await;
    let expected = [
        JobStatus::Waiting,
        JobStatus::Running(None),
        JobStatus::Gone,
    ];
    assert_eq!(seen, expected);
}

#[tokio::test(start_paused = true)]
async fn each_viewer_gets_a_lasting_error() {
    let (rig, id) = (Rig::new(), JobId::new());
    assert_eq!(
        all(rig.queue.job("default", id).watch()).await,
        [JobStatus::Gone]
    );
    let batch = rig.queue.batch_by_id(id.to_string().parse().unwrap());
    let viewers = [batch.watch(), batch.watch()].map(|mut updates| async move {
        let error = updates.next().await.unwrap().unwrap_err();
        assert!(matches!(error, Error::UnknownBatch { .. }), "{error}");
        assert!(updates.next().await.is_none());
    });
    join_all(viewers).await;
}

#[tokio::test(start_paused = true)]
async fn a_packed_workflow_is_followed_from_before_its_commit() {
    goqueue_core::system::simulate(1, std::time::SystemTime::now());
    let rig = Rig::new();
    let pack = || {
        let mut flow = rig.queue.workflow("w").key("once");
        flow.add("first", Task("first".into(), 5));
        let start = flow.into_job().unwrap();
        let updates = rig.queue.workflow_by_id(start.id()).watch();
        (start, tokio::spawn(updates.try_collect::<Vec<_>>()))
    };
    let [(first, own), (second, joined), (_, rolled_back)] = [pack(), pack(), pack()];
    pass(10).await;
    rig.queue.enqueue_all([first, second]).await.unwrap();
    // No worker for longer than a transaction is waited for.
    pass(600).await;
    rig.start(|worker| worker);
    for viewer in [own, joined] {
        let seen = viewer.await.unwrap().unwrap();
        assert!(seen[0].is_incomplete && !seen[0].has_ended());
        assert_eq!(seen.last().unwrap().state, BatchState::Succeeded);
    }
    let failed = rolled_back.await.unwrap();
    assert!(
        matches!(failed, Err(Error::UnknownBatch { .. })),
        "{failed:?}"
    );
}

#[derive(serde::Serialize, serde::Deserialize)]
struct Split;

impl goqueue_core::Job for Split {
    const NAME: &'static str = "split";
}

impl goqueue_core::Handler for Split {
    async fn handle(self, cx: goqueue_core::JobContext) -> goqueue_core::JobResult {
        let parts = [5, 10, 15].map(|seconds| Task(format!("part {seconds}"), seconds));
        cx.batch()?.enqueue_all(parts).await?;
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn the_jobs_of_a_fan_out_are_counted_until_the_workflow_has_ended() {
    let rig = Rig::new();
    let mut flow = rig.queue.workflow("w");
    let split = flow.add("split", Split).id();
    flow.add("merge", Task("merge".into(), 5)).after(split);
    let flow = flow.enqueue().await.unwrap();
    rig.start(|worker| worker.register::<Split>().concurrency(10));
    let seen = all(flow.watch()).await;
    let mut done = Vec::from_iter(
        seen.iter()
            .map(|one| (one.fan_out.succeeded, one.fan_out.total)),
    );
    done.dedup();
    assert!(
        done.ends_with(&[(0, 3), (1, 3), (2, 3), (3, 3)]),
        "{done:?}"
    );
    assert_eq!(seen.last(), Some(&flow.status().await.unwrap()));
    assert_eq!(seen.last().unwrap().total, 2);
}
