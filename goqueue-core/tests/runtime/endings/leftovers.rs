//! What a caller sees just after an end: keys, the last status, and data with a tag.

use goqueue_core::{
    BatchState, Config, JobError, driver::Selection, finished::FinishedJob, limit::Limit,
    mover::Mover,
};
use goqueue_memory::MemoryDriver;

use super::*;
use crate::rig::without_lookups;

#[tokio::test(start_paused = true)]
async fn the_keys_of_a_cancelled_batch_are_free_when_the_call_returns() {
    let rig = Rig::slow(100);
    let job = |number: u32| rig.queue.enqueue(task("member")).unique_by(number);
    let batch = rig
        .queue
        .batch("b")
        .enqueue_all((0..1_500).map(job))
        .await
        .unwrap();
    assert!(batch.cancel().await.unwrap());
    assert_eq!(waiting(&rig.queue).await, 0);
    assert!(!job(1_499).await.unwrap().is_duplicate());
}

#[tokio::test(start_paused = true)]
async fn a_watcher_waits_for_the_outcome_of_a_tracked_job_that_is_removed() {
    let rig = Rig::new();
    let id = rig
        .queue
        .enqueue(task("watched"))
        .tracked(HOUR)
        .await
        .unwrap()
        .id();
    let mut updates = rig.queue.job("default", id).watch();
    assert_eq!(updates.next().await.unwrap().unwrap(), JobStatus::Waiting);
    rig.faults.slow(Op::StateWrite, Duration::from_secs(1));
    let job = rig.queue.job("default", id);
    let (cancelled, last) = tokio::join!(job.cancel(), updates.next());
    assert_eq!(
        (cancelled.unwrap(), last.unwrap().unwrap()),
        (Cancelled::Cancelled, JobStatus::Cancelled)
    );
}

#[derive(Serialize, Deserialize)]
struct Adding(String);

impl Job for Adding {
    const NAME: &'static str = "adding";
}

#[tokio::test(start_paused = true)]
async fn erase_reaches_a_packed_member_and_what_it_adds() {
    let mut rig = Rig::new();
    rig.queue = rig
        .queue
        .with_config(Config::from_toml("finished.keep = '1d'").unwrap());
    let queue = &rig.queue;
    let member = queue.enqueue(Adding("marker".into())).tag("customer:7");
    let packed = queue.batch("b").into_job([member]).unwrap();
    let id = queue.enqueue(packed).await.unwrap().id();
    let erased = queue.erase("customer:7").await.unwrap();
    assert_eq!(
        Vec::from_iter(erased.live_jobs.iter().map(|(_, id)| *id)),
        [id]
    );

    let add = async |Adding(text), cx: JobContext| {
        cx.batch()?.enqueue(Task(text, 0)).await?;
        JobResult::Ok(())
    };
    rig.start(|worker| worker.handle(add));
    pass(5).await;
    let with_marker = async || {
        let has = |job: &&FinishedJob| {
            job.payload
                .as_ref()
                .is_some_and(|text| text.contains("marker"))
        };
        queue
            .finished()
            .await
            .unwrap()
            .items
            .iter()
            .filter(has)
            .count()
    };
    assert_eq!(with_marker().await, 2);
    assert!(!queue.erase("customer:7").await.unwrap().has_live());
    assert_eq!(with_marker().await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_job_that_a_mover_drops_is_listed_as_finished() {
    let config = Config::from_toml("finished.keep = '1d'").unwrap();
    let memory = || Queue::new(MemoryDriver::new());
    let (source, target) = (memory().with_config(config), memory());
    let id = source.enqueue(task("a")).delay(HOUR).await.unwrap().id();
    pass(1).await;
    source.cancel_named("default", Task::NAME).await.unwrap();
    let report = Mover::new(&source, &target).run().await.unwrap();
    assert_eq!((report.cancelled, report.jobs), (1, 0));
    let finished = source.finished().await.unwrap().items;
    assert_eq!(Vec::from_iter(finished.iter().map(|job| job.id)), [id]);
}

#[tokio::test(start_paused = true)]
async fn a_member_that_hangs_after_its_delay_does_not_stop_the_deadline() {
    let rig = Rig::new();
    let member = rig.queue.enqueue(Adding("hangs".into())).delay(HOUR / 60);
    let batch = rig.queue.batch("b").deadline(Duration::from_secs(10));
    let batch = batch.enqueue_all([member]).await.unwrap();
    let hang = async |_: Adding, _| std::future::pending::<JobResult>().await;
    rig.start(|worker| worker.handle(hang));
    pass(120).await;
    assert_eq!(batch.status().await.unwrap().state, BatchState::Expired);
}

#[tokio::test(start_paused = true)]
async fn a_member_behind_a_rate_stops_the_deadline() {
    let without = without_lookups(Arc::new(MemoryDriver::new()));
    for rig in [Rig::new(), Rig::on(Arc::clone(without.driver()))] {
        let limit = Limit::new(["default"]).rate("1/1m".parse().unwrap());
        rig.queue.set_limit("slow", limit).await.unwrap();
        let others = (0..30).map(|_| task("other"));
        rig.queue.enqueue_all(others).await.unwrap();
        let batch = rig.queue.batch("b").deadline(HOUR / 12);
        let batch = batch.enqueue_all([task("member")]).await.unwrap();
        rig.start(|worker| worker);
        let status = batch.wait(HOUR).await.unwrap();
        assert_eq!(
            (status.state, rig.runs("other")),
            (BatchState::Succeeded, 30)
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_that_is_removed_just_after_a_failed_run_leaves_no_step() {
    for is_permanent in [false, true] {
        let rig = Rig::slow(10);
        let fail = move |_: Adding, cx: JobContext| async move {
            cx.step("one", || async { Ok::<_, JobError>(1) }).await?;
            match is_permanent {
                true => Err(JobError::permanent("for good")),
                false => Err(JobError::retry_in(HOUR, "for now")),
            }
        };
        let id = rig
            .queue
            .enqueue(Adding("fails".into()))
            .await
            .unwrap()
            .id();
        rig.start(|worker| worker.handle(fail));
        while rig.faults.calls(Op::Settle) == 0 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        let other = rig.process().queue;
        if is_permanent {
            let (inspect, name) = (other.inspect().unwrap(), QueueName::new("default").unwrap());
            let deleted = inspect.delete_dead(&name, Selection::Ids(vec![id])).await;
            assert_eq!(deleted.unwrap(), 1);
        } else {
            let cancelled = other.job("default", id).cancel().await.unwrap();
            assert_eq!(cancelled, Cancelled::Cancelled);
        }
        pass(5).await;
        assert_eq!(
            rig.queue.steps(id).await.unwrap().len(),
            0,
            "{is_permanent}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_short_lived_outcome_outlasts_the_lease_of_a_worker_that_is_lost_after_storing_it() {
    let rig = Rig::new();
    let job = rig.queue.enqueue(task("a")).tracked(Duration::from_secs(1));
    job.await.unwrap();
    let lost = Rig::on(Arc::clone(rig.queue.driver()));
    lost.faults.slow(Op::Settle, HOUR);
    lost.start(|worker| worker.lease(Duration::from_secs(10)));
    pass(1).await;
    lost.faults.cut().await;
    pass(10).await;
    rig.start(|worker| worker);
    pass(5).await;
    assert_eq!(
        (lost.runs("a"), rig.runs("a"), waiting(&rig.queue).await),
        (1, 0, 0)
    );
}
