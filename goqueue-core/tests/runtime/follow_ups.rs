//! The job that is enqueued when another one dies.
#![allow(clippy::unwrap_used, reason = "a test may panic")]

use std::{sync::Arc, time::Duration};

use goqueue_core::{
    Dead, Job, JobContext, JobError, JobOptions, JobResult, JobStatus, Queue, RetryPolicy, Worker,
    WorkerBuilder,
    dead_letter::{DeadReason, sink_fn},
    job::FollowUp,
    queue::hook_fn,
    select::State,
    workflow::Input,
};
use goqueue_memory::{MemoryDriver, testing::TestQueue};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::{
    meddling::records,
    rig::{Rig, pass},
    wrap::{Faults, Op},
};

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
enum Ship {
    Succeeds,
    Fails,
    FailsForGood,
    /// Fails for good in its first run only.
    DiesOnce,
    IsDiscarded,
    Hangs,
}

impl Job for Ship {
    const NAME: &'static str = "ship";

    fn on_dead() -> Option<FollowUp> {
        Some(FollowUp::of::<Refund>())
    }
}

#[derive(Serialize, Deserialize)]
struct Refund(Dead<Ship>);

impl Job for Refund {
    const NAME: &'static str = "refund";

    fn options(&self) -> JobOptions {
        let mut options = JobOptions::default();
        options.unique_key = Some(format!("order {:?}", self.0.job));
        options.tags = vec!["refunds".into()];
        options
    }
}

/// Follows any type.
#[derive(Serialize, Deserialize)]
struct Ticket(Dead<Value>);

impl Job for Ticket {
    const NAME: &'static str = "ticket";
}

/// What a refund was told, and the tags that it had.
type Refunded = (Dead<Ship>, Vec<String>);

#[derive(Clone, Default)]
struct Shop {
    runs: Arc<Mutex<u32>>,
    refunds: Arc<Mutex<Vec<Refunded>>>,
    tickets: Arc<Mutex<Vec<Dead<Value>>>>,
}

impl Shop {
    fn worker(&self, queue: &Queue) -> WorkerBuilder {
        let Self {
            runs,
            refunds,
            tickets,
        } = self.clone();

        let ship = async move |job: Ship, _: JobContext| -> JobResult {
            *runs.lock() += 1;
            let is_first_run = *runs.lock() == 1;
            match job {
                Ship::Fails => Err("no carrier".into()),
                Ship::FailsForGood => Err(JobError::permanent("no address")),
                Ship::DiesOnce if is_first_run => Err(JobError::permanent("no address")),
                Ship::IsDiscarded => Err(JobError::discard("withdrawn")),
                Ship::Hangs => std::future::pending().await,
                Ship::Succeeds | Ship::DiesOnce => Ok(()),
            }
        };
        let refund = async move |Refund(dead), cx: JobContext| {
            refunds.lock().push((dead, cx.tags().to_vec()));
            JobResult::Ok(())
        };
        let ticket = async move |Ticket(dead), _: JobContext| {
            tickets.lock().push(dead);
            JobResult::Ok(())
        };

        let worker = Worker::builder(queue).only_registered();
        let retry = RetryPolicy::constant(Duration::from_secs(1)).max_attempts(3);
        worker
            .retry(retry)
            .handle(ship)
            .handle(refund)
            .handle(ticket)
    }

    async fn work(&self, queue: &Queue, seconds: u64) {
        let worker = self.worker(queue).build().unwrap();
        worker.run_until(pass(seconds)).await.unwrap();
    }

    fn refunded(&self) -> Vec<(Ship, DeadReason)> {
        let refunds = self.refunds.lock();
        Vec::from_iter(refunds.iter().map(|(dead, _)| (dead.job, dead.reason)))
    }
}

async fn dead_letters(queue: &Queue) -> u64 {
    queue.jobs().state(State::Dead).count().await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn it_follows_each_death_and_nothing_else() {
    let (queue, shop) = (Rig::new().queue, Shop::default());
    let invalid = queue.enqueue(Ship::FailsForGood).tag("customer:7");
    let invalid = invalid.await.unwrap().id();
    let others = [Ship::Succeeds, Ship::Fails, Ship::IsDiscarded];
    queue.enqueue_all(others).await.unwrap();
    let cancelled = queue.enqueue(Ship::Hangs).await.unwrap().id();

    let cancel = async {
        pass(1).await;
        queue.job("default", cancelled).cancel().await.unwrap();
    };
    tokio::join!(shop.work(&queue, 20), cancel);

    let expected = [
        (Ship::FailsForGood, DeadReason::Permanent),
        (Ship::Fails, DeadReason::Exhausted),
    ];
    assert_eq!(shop.refunded(), expected);
    let (dead, tags) = shop.refunds.lock()[0].clone();
    assert_eq!((dead.id, &*dead.error), (invalid, "no address"));
    assert_eq!((&*dead.name, &*dead.queue), ("ship", "default"));
    assert_eq!(tags, ["customer:7", "refunds"]);
    assert_eq!(dead_letters(&queue).await, 2);
    assert!(records(&queue, "job").await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn it_follows_a_job_that_kills_its_workers() {
    let (rig, shop) = (Rig::new(), Shop::default());
    rig.queue.enqueue(Ship::Hangs).await.unwrap();

    for _ in 0..4 {
        let process = Rig::on(Arc::clone(rig.queue.driver()));
        let worker = shop.worker(&process.queue).build().unwrap();
        let (handle, runs) = (worker.handle(), *shop.runs.lock());
        tokio::spawn(worker.run());
        while *shop.runs.lock() == runs && shop.refunded().is_empty() {
            pass(1).await;
        }
        process.faults.cut().await;
        handle.abort();
    }
    assert_eq!(shop.refunded(), [(Ship::Hangs, DeadReason::WorkerLost)]);
}

#[tokio::test(start_paused = true)]
async fn a_retry_that_dies_is_followed_again_and_one_that_succeeds_is_not_dead() {
    for (job, refunds) in [(Ship::FailsForGood, 2), (Ship::DiesOnce, 1)] {
        let (queue, shop) = (Rig::new().queue, Shop::default());
        let id = queue.enqueue(job).await.unwrap().id();
        shop.work(&queue, 5).await;

        assert_eq!(queue.jobs().retry().await.unwrap().done, 1);
        shop.work(&queue, 5).await;
        assert_eq!(shop.refunded().len(), refunds, "{job:?}");

        let status = queue.job("default", id).status().await.unwrap();
        assert_eq!(matches!(status, JobStatus::Dead { .. }), refunds == 2);
    }
}

/// The job would succeed if it ran again.
#[tokio::test(start_paused = true)]
async fn after_a_kill_at_any_call_only_a_dead_job_is_followed() {
    let mut ends = [0, 0];
    for calls in 0..25 {
        let (backend, shop) = (Arc::new(MemoryDriver::new()), Shop::default());
        let queue = Queue::from_shared(backend.clone());
        queue.enqueue(Ship::DiesOnce).await.unwrap();

        let doomed = Rig::on(backend);
        doomed.faults.cut_after(calls);
        let worker = shop.worker(&doomed.queue).build().unwrap();
        let handle = worker.handle();
        tokio::spawn(worker.run());
        pass(2).await;
        handle.abort();

        // No worker comes for hours.
        pass(3 * 3600).await;
        shop.work(&queue, 5).await;
        let is_dead = dead_letters(&queue).await == 1;
        assert_eq!(!shop.refunded().is_empty(), is_dead, "after {calls} calls");
        ends[usize::from(is_dead)] += 1;
    }
    assert!(ends[0] > 0 && ends[1] > 0, "{ends:?}");
}

#[tokio::test(start_paused = true)]
async fn it_outlasts_an_outage_and_follows_a_letter_that_a_sink_takes() {
    let (rig, shop) = (Rig::new(), Shop::default());
    rig.queue.enqueue(Ship::FailsForGood).await.unwrap();
    rig.faults.fail(Op::Push, 20);

    let worker = shop.worker(&rig.queue);
    let worker = worker.dead_letters(sink_fn(|_| async { Ok(()) }));
    worker.build().unwrap().run_until(pass(50)).await.unwrap();
    assert_eq!((shop.refunded().len(), *shop.runs.lock()), (1, 1));
    assert_eq!(dead_letters(&rig.queue).await, 0);
}

#[tokio::test(start_paused = true)]
async fn the_call_overrides_the_type_and_a_job_by_name_has_that_of_its_type() {
    let (queue, shop) = (Rig::new().queue, Shop::default());
    let call = queue.enqueue(Ship::Fails).on_dead::<Ticket>();
    call.await.unwrap();
    let by_name = queue.enqueue_raw("ship", json!("FailsForGood"));
    by_name.await.unwrap();
    shop.work(&queue, 20).await;

    assert_eq!(
        shop.refunded()[..],
        [(Ship::FailsForGood, DeadReason::Permanent)]
    );
    assert_eq!(shop.tickets.lock()[0].job, "Fails");
}

#[tokio::test(start_paused = true)]
async fn it_waits_for_a_unique_key_that_the_dead_job_still_holds() {
    let (queue, shop) = (Rig::new().queue, Shop::default());
    let job = queue.enqueue(Ship::FailsForGood).tag("customer:7");
    job.unique_key("order FailsForGood").await.unwrap();

    shop.work(&queue, 20).await;
    assert_eq!(shop.refunded().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_dead_letter_says_that_a_hook_has_refused_its_follow_up() {
    let (queue, shop) = (Rig::new().queue, Shop::default());
    queue.enqueue(Ship::FailsForGood).await.unwrap();
    let strict = queue.with_hook(hook_fn(|_| Err("no tenant".into())));
    shop.work(&strict, 5).await;

    let letter = queue.jobs().list().next().await.unwrap().unwrap();
    let error = letter.error().unwrap();
    assert!(error.starts_with("no address\nits follow-up was not enqueued"));
}

#[tokio::test(start_paused = true)]
async fn a_job_that_succeeds_costs_no_further_call() {
    let calls = async |has_follow_up: bool| {
        let (rig, shop) = (Rig::new(), Shop::default());
        let job = match has_follow_up {
            true => rig.queue.enqueue(Ship::Succeeds),
            false => rig.queue.enqueue(Ticket(
                serde_json::from_value(json!(Dead::new(Ship::Fails, ""))).unwrap(),
            )),
        };
        job.await.unwrap();
        shop.work(&rig.queue, 1).await;
        [Op::Push, Op::State, Op::StateWrite].map(|op| rig.faults.calls(op))
    };
    assert_eq!(calls(true).await, calls(false).await);
}

#[tokio::test]
async fn a_follow_up_that_cannot_run_is_refused() {
    let test = TestQueue::new();
    let queue = test.queue();
    let packed = queue.batch("b").into_job([Ship::Succeeds]).unwrap();
    let ticket = Ticket(serde_json::from_value(json!(Dead::new(Ship::Fails, ""))).unwrap());

    for (call, text) in [
        (
            queue.enqueue_raw("pack", "7").on_dead::<Refund>(),
            "cannot read a dead `pack`",
        ),
        (
            queue.enqueue(packed).on_dead::<Ticket>(),
            "`on_first_failure`",
        ),
        (queue.enqueue(ticket).on_dead::<Ticket>(), "for itself"),
    ] {
        let error = call.await.unwrap_err().to_string();
        assert!(error.contains(text), "{error}");
    }
    assert_eq!(queue.jobs().count().await.unwrap(), 0);

    let without_handler = || {
        let worker = Worker::builder(queue).only_registered();
        worker.handle(async |_: Ship, _| JobResult::Ok(()))
    };
    let error = without_handler().build().unwrap_err().to_string();
    assert!(
        error.contains("`refund` for `ship`, without a handler"),
        "{error}"
    );
    assert!(without_handler().queue("shipping", 1).build().is_ok());
}

#[tokio::test]
async fn a_test_queue_runs_it_in_the_same_drain() {
    let (test, shop) = (TestQueue::new(), Shop::default());
    test.queue().enqueue(Ship::FailsForGood).await.unwrap();
    test.drain_with(shop.worker(test.queue())).await.unwrap();
    assert_eq!((shop.refunded().len(), test.dead_letters().len()), (1, 1));
}

#[tokio::test(start_paused = true)]
async fn it_reads_the_inputs_of_a_dead_job_of_a_workflow() {
    #[derive(Serialize, Deserialize)]
    struct Charge;
    #[derive(Serialize, Deserialize)]
    struct Send(Input<String>);
    #[derive(Serialize, Deserialize)]
    struct Undo(Dead<Send>);

    impl Job for Charge {
        const NAME: &'static str = "charge";
    }
    impl goqueue_core::HasOutput for Charge {
        type Output = String;
    }
    impl Job for Send {
        const NAME: &'static str = "send";

        fn on_dead() -> Option<FollowUp> {
            Some(FollowUp::of::<Undo>())
        }
    }
    impl Job for Undo {
        const NAME: &'static str = "undo";
    }

    let queue = Rig::new().queue;
    let mut flow = queue.workflow("order");
    let paid = flow.wire("charge", |_| Charge);
    flow.wire("send", |w| Send(w.output(&paid)));
    flow.enqueue().await.unwrap();

    let undone = Arc::<Mutex<Vec<String>>>::default();
    let receipts = Arc::clone(&undone);
    let worker = Worker::builder(&queue)
        .only_registered()
        .handle_with_output(async |_: Charge, _: JobContext| {
            Ok::<_, JobError>("receipt 12".to_owned())
        })
        .handle(async |_: Send, _: JobContext| JobResult::Err(JobError::permanent("no address")))
        .handle(async move |Undo(dead), cx: JobContext| {
            let receipt = dead.job.0.get(&cx).await?;
            receipts.lock().push(receipt);
            JobResult::Ok(())
        });
    worker.build().unwrap().run_until(pass(5)).await.unwrap();
    assert_eq!(*undone.lock(), ["receipt 12"]);
}
