//! Jobs that are cancelled or replaced while they go back to wait, on a paused clock.
#![allow(clippy::unwrap_used, reason = "a test may panic")]

use std::{sync::Arc, time::Duration};

use goqueue_core::{
    Handler, Job, JobContext, JobError, JobResult, QueueName,
    dead_letter::DeadReason,
    driver::{Lease, QueueShare, RecordKey, ReserveRequest, Selection, Settlement, Verdict},
    queue::Enqueue,
    state::Cancelled,
};
use serde::{Deserialize, Serialize};

use crate::{
    rig::{Rig, Task, pass},
    wrap::Op,
};

const HOUR: Duration = Duration::from_secs(3600);

/// Works for ten seconds, and then waits for an hour.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
enum Waits {
    Retry,
    Snooze,
}

impl Job for Waits {
    const NAME: &'static str = "waits";
}

impl Handler for Waits {
    async fn handle(self, _: JobContext) -> JobResult {
        pass(10).await;
        Err(match self {
            Self::Retry => JobError::retry_in(HOUR, "failed"),
            Self::Snooze => JobError::snooze(HOUR),
        })
    }
}

fn keyed(rig: &Rig, job: impl Job) -> Enqueue {
    rig.queue.enqueue(job).unique_key("k").ordering_key("k")
}

fn next(rig: &Rig) -> Enqueue {
    keyed(rig, Task("next".into(), 0))
}

#[tokio::test(start_paused = true)]
async fn a_job_that_is_ended_during_its_settlement_frees_its_keys() {
    for job in [Waits::Retry, Waits::Snooze] {
        for how in ["id", "name", "replace"] {
            let rig = Rig::new();
            let id = keyed(&rig, job).await.unwrap().id();
            rig.faults.slow(Op::Settle, Duration::from_secs(10));
            rig.start(|w| w.register::<Waits>().lease(HOUR));
            pass(11).await;
            match how {
                "id" => {
                    let cancelled = rig.queue.job("default", id).cancel().await;
                    assert_eq!(cancelled.unwrap(), Cancelled::Stopping);
                }
                "name" => rig
                    .queue
                    .cancel_named("default", Waits::NAME)
                    .await
                    .unwrap(),
                _ => drop(next(&rig).replace().await.unwrap()),
            }
            pass(12).await;
            next(&rig).await.unwrap();
            pass(1).await;
            assert_eq!(rig.runs("next"), 1, "{job:?} {how}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_replaced_job_that_fails_is_cancelled_at_once() {
    for job in [Waits::Retry, Waits::Snooze] {
        let rig = Rig::new();
        keyed(&rig, job).replace().await.unwrap();
        let worker = rig.start(|w| w.register::<Waits>());
        pass(1).await;
        next(&rig).replace().await.unwrap();
        pass(10).await;
        assert_eq!(
            (rig.runs("next"), worker.stats().retried),
            (1, 0),
            "{job:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_replaced_job_that_is_fetched_before_its_removal_counts_as_cancelled() {
    let rig = Rig::new();
    keyed(&rig, Task("old".into(), 0)).replace().await.unwrap();
    // The caller finds the holder, stores its intention, stores the new job, and is gone.
    let caller = Rig::on(Arc::clone(rig.queue.driver()));
    caller.faults.cut_after(3);
    next(&caller).replace().delay(HOUR).await.unwrap_err();

    let worker = rig.start(|w| w);
    pass(1).await;
    let stats = worker.stats();
    assert_eq!((stats.finished(), stats.cancelled), (1, 1));
    pass(3600).await;
    assert_eq!((rig.runs("old"), rig.runs("next")), (0, 1));
}

async fn take(rig: &Rig) -> Lease {
    let queues = vec![QueueShare::new(QueueName::new("default").unwrap(), 1)];
    let jobs = rig
        .queue
        .driver()
        .reserve(ReserveRequest::new(queues, 1, HOUR));
    jobs.await.unwrap().remove(0).lease
}

#[tokio::test(start_paused = true)]
async fn jobs_that_another_worker_has_put_back_are_found() {
    for is_replaced in [false, true] {
        let rig = Rig::new();
        let earlier = rig.queue.enqueue_all([Waits::Retry; 250]);
        earlier.delay(HOUR / 2).await.unwrap();
        keyed(&rig, Waits::Retry).replace().await.unwrap();
        let lease = take(&rig).await;
        if is_replaced {
            next(&rig).replace().await.unwrap();
        } else {
            rig.queue.job("default", lease.id).cancel().await.unwrap();
        }
        let verdict = Verdict::Release { delay: HOUR };
        let settle = rig
            .queue
            .driver()
            .settle(vec![Settlement { lease, verdict }]);
        settle.await.unwrap();
        rig.start(|w| w);
        pass(6).await;
        if !is_replaced {
            next(&rig).await.unwrap();
            pass(1).await;
        }
        assert_eq!(rig.runs("next"), 1, "{is_replaced}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_that_is_cancelled_by_name_frees_its_keys_before_a_worker_gets_it() {
    for delay in [Duration::ZERO, HOUR] {
        let rig = Rig::new();
        rig.queue.pause("default").await.unwrap();
        keyed(&rig, Waits::Retry).delay(delay).await.unwrap();
        rig.start(|w| w);
        pass(20).await;
        assert!(next(&rig).await.unwrap().is_duplicate());
        rig.queue
            .cancel_named("default", Waits::NAME)
            .await
            .unwrap();
        pass(6).await;
        assert!(!next(&rig).await.unwrap().is_duplicate(), "{delay:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_ready_job_that_is_cancelled_by_name_frees_its_keys_while_the_workers_are_busy() {
    let rig = Rig::new();
    rig.queue.enqueue(Task("long".into(), 3600)).await.unwrap();
    rig.start(|w| w.concurrency(1));
    pass(20).await;
    keyed(&rig, Waits::Retry).await.unwrap();
    let cancel = rig.queue.cancel_named("default", Waits::NAME);
    cancel.await.unwrap();
    pass(6).await;
    assert!(!next(&rig).await.unwrap().is_duplicate());
}

#[tokio::test(start_paused = true)]
async fn a_search_for_jobs_that_are_cancelled_by_name_is_repeated_after_an_error() {
    let rig = Rig::new();
    // The search needs a write to go beyond its first page.
    let others = rig.queue.enqueue_all([Waits::Retry; 250]);
    others.delay(HOUR).await.unwrap();
    keyed(&rig, Waits::Retry).delay(2 * HOUR).await.unwrap();
    rig.start(|w| w);
    pass(20).await;
    let cancel = rig.queue.cancel_named("default", Waits::NAME);
    cancel.await.unwrap();
    rig.faults.fail(Op::StateWrite, usize::MAX);
    pass(6).await;
    let with_key = rig.queue.jobs().unique_keys(["k"]);
    assert_eq!(with_key.count().await.unwrap(), 1);
    rig.faults.fail(Op::StateWrite, 0);
    pass(10).await;
    assert_eq!(with_key.count().await.unwrap(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_new_job_takes_the_key_of_one_that_is_cancelled_by_name_at_once() {
    let rig = Rig::new();
    let task = |label: &str| Task(label.into(), 0);
    for key in ["one", "many"] {
        rig.queue
            .enqueue(Waits::Retry)
            .unique_key(key)
            .await
            .unwrap();
    }
    let other = || rig.queue.enqueue(task("other")).unique_key("other");
    other().await.unwrap();
    rig.queue
        .cancel_named("default", Waits::NAME)
        .await
        .unwrap();
    for is_duplicate in [false, true] {
        let one = rig.queue.enqueue(task("new")).unique_key("one");
        assert_eq!(one.await.unwrap().is_duplicate(), is_duplicate);
    }
    let many = ["many", "many"].map(|key| rig.queue.enqueue(task("new")).unique_key(key));
    rig.queue.batch("new").enqueue_all(many).await.unwrap();
    assert!(other().await.unwrap().is_duplicate());
    rig.start(|w| w);
    pass(20).await;
    assert_eq!((rig.runs("other"), rig.runs("new")), (1, 2));
}

#[tokio::test(start_paused = true)]
async fn a_replaced_job_is_removed_although_its_key_was_free_when_it_went_back() {
    let rig = Rig::new();
    let first = keyed(&rig, Waits::Snooze).replace().await.unwrap().id();
    rig.start(|w| w.register::<Waits>());
    pass(5).await;
    let second = next(&rig).replace().await.unwrap().id();
    // Stored data may lack the note that a running job was replaced.
    let note = RecordKey::new("ending", format!("{first}/replaced"));
    rig.queue
        .state_store()
        .unwrap()
        .forget(vec![note])
        .await
        .unwrap();
    // A third caller has freed the key, and is slow to store its job.
    let (name, driver) = (QueueName::new("default").unwrap(), rig.queue.driver());
    let job = rig.queue.job("default", first).info().await.unwrap();
    let envelope = goqueue_core::Envelope::decode(&job.unwrap().body).unwrap();
    let key = envelope.unique_key.unwrap();
    let free = driver.routing().unwrap().free_key(&name, &key, second);
    free.await.unwrap();
    pass(9).await;
    next(&rig).replace().await.unwrap();
    pass(4).await;
    assert_eq!(rig.runs("next"), 1);
}

#[tokio::test(start_paused = true)]
async fn a_replacement_does_not_yield_to_an_older_dead_letter_that_is_retried_meanwhile() {
    let (rig, name) = (Rig::new(), QueueName::new("default").unwrap());
    let (driver, inspect) = (rig.queue.driver(), rig.queue.inspect().unwrap());
    // The wall clock is not paused, so the job is stored again with an earlier time.
    let id = keyed(&rig, Waits::Retry).replace().await.unwrap().id();
    let old = rig.queue.job("default", id);
    let body = old.info().await.unwrap().unwrap().body;
    let mut envelope = goqueue_core::Envelope::decode(&body).unwrap();
    envelope.enqueued_at -= 9_000;
    old.cancel().await.unwrap();
    let mut old = keyed(&rig, Waits::Retry).into_new_job().unwrap();
    (old.id, old.body) = (id, envelope.encode());
    driver.push_one(old).await.unwrap();
    let request = ReserveRequest::new(vec![QueueShare::new(name.clone(), 1)], 1, HOUR);
    let lease = driver.reserve(request).await.unwrap().remove(0).lease;
    let (reason, error) = (DeadReason::Permanent, "no".into());
    let verdict = Verdict::Dead { reason, error };
    let settled = driver.settle(vec![Settlement { lease, verdict }]);
    settled.await.unwrap();
    keyed(&rig, Waits::Snooze).await.unwrap();

    let distant = Rig::on(std::sync::Arc::clone(driver));
    distant.faults.slow(Op::Push, Duration::from_secs(2));
    let retry = async {
        // Between the two pushes, while the key is free.
        pass(3).await;
        assert_eq!(
            inspect.requeue_dead(&name, Selection::All).await.unwrap(),
            1
        );
    };
    let (new, ()) = tokio::join!(next(&distant).replace().into_future(), retry);
    let new = rig.queue.job("default", new.unwrap().id());
    assert!(new.info().await.unwrap().is_some());
}

#[tokio::test(start_paused = true)]
async fn a_mover_removes_the_job_that_it_replaces_although_a_later_one_takes_the_key() {
    for point in 0..12 {
        let outbox = goqueue_memory::MemoryDriver::new();
        let (source, target) = (Rig::on(std::sync::Arc::new(outbox.clone())), Rig::new());
        let first = keyed(&target, Waits::Retry).replace().delay(HOUR);
        let first = target.queue.job("default", first.await.unwrap().id());
        keyed(&source, Waits::Retry).replace().await.unwrap();
        let distant = Rig::on(std::sync::Arc::clone(target.queue.driver()));
        distant.faults.slow(Op::Push, Duration::from_secs(2));
        let later = async {
            pass(point).await;
            next(&target).replace().await.unwrap();
        };
        let mover =
            goqueue_core::mover::Mover::new(&goqueue_core::Queue::new(outbox), &distant.queue);
        tokio::join!(mover.run(), later).0.unwrap();
        assert!(first.info().await.unwrap().is_none(), "{point}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_that_takes_a_cancelled_key_keeps_its_place_among_many() {
    let rig = Rig::new();
    keyed(&rig, Waits::Retry).await.unwrap();
    rig.queue
        .cancel_named("default", Waits::NAME)
        .await
        .unwrap();
    let second = rig.queue.enqueue(Task("second".into(), 0));
    let both = [
        keyed(&rig, Task("first".into(), 60)),
        second.ordering_key("k"),
    ];
    rig.queue.batch("both").enqueue_all(both).await.unwrap();
    rig.start(|w| w);
    pass(30).await;
    assert_eq!((rig.runs("first"), rig.runs("second")), (1, 0));
}
