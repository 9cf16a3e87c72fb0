//! Callers that wait for results.

use std::time::Duration;

use futures_util::future::join_all;
use goqueue_core::{JobRef, JobStatus};
use tokio::time::timeout;

use crate::{
    rig::{Rig, Task, pass},
    wrap::Op,
};

const HOUR: Duration = Duration::from_secs(3_600);

/// Returns jobs that are done, on a backend whose reads take two seconds.
async fn done(rig: &Rig, jobs: usize) -> goqueue_core::Result<Vec<JobRef>> {
    let jobs = (0..jobs).map(|_| Task("job".into(), 0));
    let jobs = rig.queue.enqueue_all(jobs).tracked(HOUR).await?;
    let worker = rig.start(|worker| worker);
    pass(5).await;
    worker.shutdown();
    worker.ended().await;
    rig.faults.slow(Op::State, Duration::from_secs(2));
    Ok(jobs
        .iter()
        .map(|job| rig.queue.job("default", job.id()))
        .collect())
}

#[tokio::test(start_paused = true)]
async fn callers_share_their_reads() {
    let rig = Rig::new();
    let mut jobs = done(&rig, 50).await.unwrap();
    // A random id with these bits may be that of a workflow's job, whose status takes another read.
    jobs.retain(|job| (job.id().as_uuid().as_u128() >> 22) & 3 != 3);
    let before = rig.faults.calls(Op::State);
    for status in join_all(jobs.iter().chain(&jobs).map(JobRef::status)).await {
        assert_eq!(status.unwrap(), JobStatus::Done);
    }
    assert_eq!(rig.faults.calls(Op::State) - before, 3);
}

#[tokio::test(start_paused = true)]
async fn a_caller_that_gives_up_does_not_fail_the_others() {
    let rig = Rig::new();
    let jobs = done(&rig, 6).await.unwrap();
    let waits = [3, 3, 3, 3, 60, 60].map(Duration::from_secs);
    let callers = jobs
        .iter()
        .zip(waits)
        .map(|(job, wait)| timeout(wait, job.status()));
    let answers = join_all(callers).await;
    let is_done = answers
        .iter()
        .map(|answer| matches!(answer, Ok(Ok(JobStatus::Done))));
    assert_eq!(
        Vec::from_iter(is_done),
        [true, true, false, false, true, true]
    );
}

#[tokio::test(start_paused = true)]
async fn a_result_takes_one_read_which_may_fail_while_there_is_time_left() {
    for failures in [0, 1] {
        let rig = Rig::new();
        let job = done(&rig, 1).await.unwrap().remove(0);
        let before = rig.faults.calls(Op::State);
        rig.faults.fail(Op::State, failures);
        job.result::<()>(HOUR).await.unwrap();
        assert_eq!(rig.faults.calls(Op::State) - before, 1 + failures);
    }
}

#[tokio::test(start_paused = true)]
async fn a_retried_dead_letter_runs_although_its_first_delivery_is_lost() {
    use goqueue_core::{
        QueueName,
        driver::{QueueShare, ReserveRequest, Selection},
    };
    let (rig, second) = (Rig::new(), Duration::from_secs(1));
    let job = rig.queue.enqueue(Task("slow".into(), 9)).tracked(HOUR);
    job.timeout(second).max_attempts(1).await.unwrap();
    let name = QueueName::new("default").unwrap();
    for runs in [1, 2] {
        let worker = rig.start(|worker| worker);
        pass(15).await;
        worker.shutdown();
        worker.ended().await;
        assert_eq!(rig.runs("slow"), runs);
        let inspect = rig.queue.inspect().unwrap();
        inspect.requeue_dead(&name, Selection::All).await.unwrap();
        let lost = ReserveRequest::new(vec![QueueShare::new(name.clone(), 1)], 1, second);
        assert_eq!(rig.queue.driver().reserve(lost).await.unwrap().len(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn a_retried_dead_letter_runs_although_the_workers_before_and_after_the_retry_are_lost() {
    use goqueue_core::{
        QueueName,
        driver::{
            QueueShare, Record, RecordKey, RecordWrite, ReserveRequest, Selection, WriteCondition,
        },
    };
    for is_by_id in [false, true] {
        let (rig, second) = (Rig::new(), Duration::from_secs(1));
        let job = rig.queue.enqueue(Task("slow".into(), 9)).tracked(HOUR);
        let id = job.timeout(second).max_attempts(1).await.unwrap().id();
        let worker = rig.start(|worker| worker);
        pass(15).await;
        worker.shutdown();
        worker.ended().await;
        // The outcome as it was when the job left its queue.
        let (store, key) = (
            rig.queue.state_store().unwrap(),
            RecordKey::new("job", id.to_string()),
        );
        let stored = store
            .read(vec![key.clone()])
            .await
            .unwrap()
            .remove(0)
            .unwrap();
        let noted = str::from_utf8(&stored.value).unwrap();
        assert!(noted.contains("4294967295"), "{noted}");
        let record = Some(Record::new(noted.replace("4294967295", "1")));
        let write = RecordWrite::new(key, WriteCondition::Always, record);
        store.write(vec![write]).await.unwrap();

        let name = QueueName::new("default").unwrap();
        let which = match is_by_id {
            true => Selection::Ids(vec![id]),
            false => Selection::All,
        };
        let inspect = rig.queue.inspect().unwrap();
        inspect.requeue_dead(&name, which).await.unwrap();
        let lost = ReserveRequest::new(vec![QueueShare::new(name, 1)], 1, second);
        assert_eq!(rig.queue.driver().reserve(lost).await.unwrap().len(), 1);
        let _worker = rig.start(|worker| worker);
        pass(15).await;
        assert_eq!(rig.runs("slow"), 2, "{is_by_id}");
    }
}
