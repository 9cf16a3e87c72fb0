//! A worker with one slot, on a backend that takes no job of the queue `stuck` back.
#![allow(clippy::unwrap_used, reason = "a test may panic")]

use std::{sync::Arc, time::Duration};

use async_trait::async_trait;
use goqueue_core::{
    Error, QueueName, Result, WorkerBuilder, WorkerHandle,
    driver::{Driver, Lease, LeaseOutcome, QueueShare, ReserveRequest, Settlement, Verdict},
    limit::Limit,
    middleware::{JobRequest, Next, from_fn},
};
use goqueue_memory::MemoryDriver;
use tokio::time::{Instant, sleep, timeout};

use crate::{
    prefetch::tasks,
    prefetch_refusals::refusal,
    rig::{Rig, pass},
    wrap::{Around, Op, Wrapped},
};

const LEASE: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug)]
enum Fault {
    Refused,
    Transient,
    /// The calls take effect this much later, although they have failed.
    Late(Duration),
    /// From the 10th second on, calls that extend a lease of the queue hang too.
    Locked,
    /// Each call takes ten seconds to fail.
    Slow,
    /// Releases work from the 5th second on, but the replies to new tokens are lost until the 20th.
    Unanswered,
    /// Releases work from the 5th second on, but new tokens are never given.
    NoTokens(fn() -> Error),
    /// Like `Late`, by ten seconds, and the driver cannot replace tokens.
    LateAndUnsupported,
}

#[derive(Debug)]
struct Stuck(Arc<dyn Driver>, Fault, Instant);

#[async_trait]
impl Around for Stuck {
    fn inner(&self) -> &Arc<dyn Driver> {
        &self.0
    }

    async fn extend(&self, leases: Vec<Lease>, by: Duration) -> Result<Vec<LeaseOutcome>> {
        let is_locked = matches!(self.1, Fault::Locked) && self.2.elapsed().as_secs() >= 10;
        if is_locked && leases.iter().any(|lease| lease.queue.as_str() == "stuck") {
            return std::future::pending().await;
        }
        self.0.extend(leases, by).await
    }

    async fn replace_tokens(&self, leases: Vec<Lease>) -> Result<Vec<Lease>> {
        match self.1 {
            Fault::LateAndUnsupported => return Err(unsupported()),
            Fault::NoTokens(error) => return Err(error()),
            _ => {}
        }
        let leases = self.0.replace_tokens(leases).await?;
        match self.1 {
            Fault::Unanswered if self.2.elapsed().as_secs() < 20 => Err(refusal(true)),
            _ => Ok(leases),
        }
    }

    async fn settle(&self, settlements: Vec<Settlement>) -> Result<Vec<LeaseOutcome>> {
        let is_stuck =
            |one: &Settlement| one.verdict != Verdict::Ack && one.lease.queue.as_str() == "stuck";
        let is_over = matches!(self.1, Fault::NoTokens(_) | Fault::Unanswered)
            && self.2.elapsed().as_secs() >= 5;
        if is_over || !settlements.iter().any(is_stuck) {
            return self.0.settle(settlements).await;
        }
        if let Fault::Slow = self.1 {
            pass(10).await;
        }
        let delay = match self.1 {
            Fault::Late(delay) => Some(delay),
            Fault::LateAndUnsupported => Some(Duration::from_secs(10)),
            _ => None,
        };
        if let Some(delay) = delay {
            let backend = Arc::clone(&self.0);
            tokio::spawn(async move {
                sleep(delay).await;
                backend.settle(settlements).await.unwrap();
            });
        }
        Err(refusal(!matches!(self.1, Fault::Refused)))
    }
}

fn unsupported() -> Error {
    Error::Unsupported {
        driver: "memory",
        capability: "tokens",
    }
}

fn rig_with(fault: Fault) -> Rig {
    let backend = Stuck(Arc::new(MemoryDriver::new()), fault, Instant::now());
    Rig::on(Arc::new(Wrapped(backend)))
}

async fn enqueue(rig: &Rig, queue: &str, jobs: usize, tag: &str, seconds: u64) {
    let jobs = rig.queue.enqueue_all(tasks(jobs, tag, seconds));
    jobs.queue(queue).await.unwrap();
}

fn one_slot(worker: WorkerBuilder) -> WorkerBuilder {
    let worker = worker.queue("stuck", 1).queue("other", 1);
    worker.concurrency(1).lease(LEASE)
}

#[track_caller]
fn assert_all_in_order(rig: &Rig, jobs: usize, tag: &str) {
    let mut started = rig.started();
    started.retain(|one| one.starts_with(tag));
    let all = Vec::from_iter(tasks(jobs, tag, 0).map(|task| task.0));
    assert_eq!(started, all);
}

/// Enqueues jobs so that a worker with `prefetch` has to release those with the tag `kept`, which take some seconds each.
async fn behind_long_job(rig: &Rig, jobs: usize, seconds: u64) {
    enqueue(rig, "stuck", 20, "short", 0).await;
    enqueue(rig, "stuck", 1, "long", 3).await;
    enqueue(rig, "stuck", jobs, "kept", seconds).await;
}

fn slowed(worker: WorkerBuilder) -> WorkerBuilder {
    one_slot(worker).layer(from_fn(|request: JobRequest, next: Next| async move {
        sleep(Duration::from_millis(2)).await;
        next.run(request).await
    }))
}

/// Pauses the backlog, and returns when the worker has failed to release a job of it.
async fn pause(rig: &Rig, worker: &WorkerHandle) {
    sleep(Duration::from_millis(900)).await;
    rig.queue.pause("stuck").await.unwrap();
    // The worker looks for pauses at each full second, and is getting a job then.
    rig.faults.slow(Op::Claim, Duration::from_millis(300));
    pass(1).await;
    rig.faults.slow(Op::Claim, Duration::ZERO);
    pass(2).await;
    assert!(!worker.is_ready(), "no release has failed");
}

#[tokio::test(start_paused = true)]
async fn a_job_of_a_paused_queue_holds_up_no_other_queue_and_runs_after_the_resume() {
    for fault in [Fault::Refused, Fault::Transient] {
        for (prefetch, paused_for) in [(0, 5), (0, 999), (50, 5), (50, 999)] {
            let rig = rig_with(fault);
            enqueue(&rig, "stuck", 500, "job", 0).await;
            let worker = rig.start(|worker| slowed(worker).prefetch(prefetch));
            pause(&rig, &worker).await;
            let before = rig.runs("job");
            enqueue(&rig, "other", 20, "other", 0).await;
            pass(1).await;
            assert_all_in_order(&rig, 20, "other");
            pass(paused_for).await;
            assert_eq!(rig.runs("job"), before);
            rig.queue.resume("stuck").await.unwrap();
            pass(3).await;
            assert_all_in_order(&rig, 500, "job");
            assert!(worker.is_ready());
            assert_eq!(worker.stats().lease_lost, 0);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_drain_ends_beside_a_job_of_a_paused_queue() {
    for fault in [Fault::Refused, Fault::Transient] {
        let rig = rig_with(fault);
        enqueue(&rig, "stuck", 500, "job", 0).await;
        let worker = rig.build(|worker| slowed(worker).strict());
        let (handle, drain) = (worker.handle(), tokio::spawn(worker.drain()));
        enqueue(&rig, "other", 2_000, "other", 0).await;
        pause(&rig, &handle).await;
        let report = timeout(LEASE, drain).await.unwrap().unwrap().unwrap();
        assert_eq!(report.abandoned, 1);
        assert_all_in_order(&rig, 2_000, "other");
    }
}

#[tokio::test(start_paused = true)]
async fn a_drain_runs_the_jobs_that_it_cannot_release() {
    for fault in [Fault::Refused, Fault::Transient] {
        let rig = rig_with(fault);
        behind_long_job(&rig, 99, 0).await;
        let worker = rig.build(|worker| one_slot(worker).prefetch(50));
        let report = timeout(LEASE * 3, worker.drain()).await.unwrap().unwrap();
        assert_eq!((report.finished, report.abandoned), (120, 0));
        assert_all_in_order(&rig, 99, "kept");
    }
}

#[tokio::test(start_paused = true)]
async fn other_queues_go_on_while_releases_fail_with_a_transient_error() {
    let rig = rig_with(Fault::Transient);
    behind_long_job(&rig, 99, 0).await;
    rig.start(|worker| one_slot(worker).prefetch(50));
    pass(5).await;
    enqueue(&rig, "other", 99, "other", 0).await;
    pass(1).await;
    assert_all_in_order(&rig, 99, "other");
    assert_all_in_order(&rig, 99, "kept");
}

#[tokio::test(start_paused = true)]
async fn the_jobs_beside_a_suspect_run_after_it() {
    for fault in [Fault::Refused, Fault::Transient] {
        let rig = rig_with(fault);
        enqueue(&rig, "stuck", 2, "suspect", 1).await;
        let share = QueueShare::new(QueueName::new("stuck").unwrap(), 2);
        let request = ReserveRequest::new(vec![share], 2, Duration::from_secs(1));
        assert_eq!(rig.queue.driver().reserve(request).await.unwrap().len(), 2);
        enqueue(&rig, "stuck", 20, "short", 0).await;
        pass(2).await;
        let queues = [QueueName::new("stuck").unwrap()];
        rig.queue.driver().maintain(&queues).await.unwrap();
        enqueue(&rig, "stuck", 99, "kept", 0).await;
        let worker = rig.start(|worker| one_slot(worker).prefetch(50).max_lost_workers(2));
        pass(70).await;
        assert_all_in_order(&rig, 20, "short");
        assert_all_in_order(&rig, 2, "suspect");
        assert_all_in_order(&rig, 99, "kept");
        assert!(
            worker.health().last_error.is_some(),
            "no release has failed"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn kept_jobs_take_their_turns_by_weight_or_in_strict_order() {
    for (weight, is_strict, share) in [(1, false, 9..=11), (4, false, 3..=5), (4, true, 0..=0)] {
        let rig = rig_with(Fault::Refused);
        behind_long_job(&rig, 30, 1).await;
        let worker = rig.start(|worker| {
            let worker = worker.queue("stuck", 1).queue("other", weight);
            let worker = worker.concurrency(1).prefetch(50);
            if is_strict { worker.strict() } else { worker }
        });
        sleep(Duration::from_millis(3_500)).await;
        assert!(worker.stats().in_flight > 12);
        enqueue(&rig, "other", 30, "other", 1).await;
        let before = rig.runs("kept");
        pass(20).await;
        let kept = rig.runs("kept") - before;
        assert!(share.contains(&kept), "{weight}, {is_strict}: {kept}");
        pass(60).await;
        assert_all_in_order(&rig, 30, "kept");
    }
}

#[tokio::test(start_paused = true)]
async fn a_kept_job_waits_for_a_limit() {
    let rig = rig_with(Fault::Refused);
    behind_long_job(&rig, 12, 0).await;
    let worker = rig.start(|worker| one_slot(worker).prefetch(50));
    sleep(Duration::from_millis(500)).await;
    assert_eq!(worker.stats().in_flight, 13);
    let limit = Limit::new(["stuck"]).rate("2/10s".parse().unwrap());
    rig.queue.set_limit("limit", limit).await.unwrap();
    pass(5).await;
    enqueue(&rig, "other", 9, "other", 0).await;
    pass(5).await;
    assert_eq!((rig.runs("kept"), rig.runs("other")), (2, 9));
    pass(70).await;
    assert_all_in_order(&rig, 12, "kept");
}

#[tokio::test(start_paused = true)]
async fn a_kept_job_can_be_cancelled() {
    let rig = rig_with(Fault::Transient);
    enqueue(&rig, "stuck", 20, "short", 0).await;
    enqueue(&rig, "stuck", 1, "long", 9).await;
    let jobs = rig.queue.enqueue_all(tasks(3, "kept", 0)).queue("stuck");
    let jobs = jobs.await.unwrap();
    let worker = rig.start(|worker| one_slot(worker).prefetch(50));
    pass(5).await;
    assert_eq!(worker.stats().in_flight, 4);
    assert!(!worker.is_ready(), "no release has failed");
    rig.queue.job("stuck", jobs[1].id()).cancel().await.unwrap();
    pass(65).await;
    assert_eq!(rig.started()[21..], ["kept 0", "kept 2"]);
    assert_eq!(rig.queue.jobs().count().await.unwrap(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_release_that_takes_effect_late_repeats_no_job() {
    let late = [1, 10, 29, 35, 70, 200].map(|delay| Fault::Late(Duration::from_secs(delay)));
    for fault in late.into_iter().chain([Fault::LateAndUnsupported]) {
        let rig = rig_with(fault);
        behind_long_job(&rig, 9, 20).await;
        rig.start(|worker| one_slot(worker).prefetch(50));
        pass(5).await;
        rig.process().start(one_slot);
        pass(300).await;
        assert_eq!((rig.runs("kept"), rig.repeated()), (9, 0), "{fault:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn jobs_keep_their_order_if_releases_are_slow_or_new_tokens_are_not_confirmed() {
    for fault in [Fault::Slow, Fault::Unanswered] {
        let rig = rig_with(fault);
        behind_long_job(&rig, 40, 1).await;
        let worker = rig.start(|worker| one_slot(worker).prefetch(50));
        pass(80).await;
        assert_all_in_order(&rig, 40, "kept");
        assert_eq!(worker.stats().lease_lost, 0, "{fault:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn kept_jobs_get_their_share_of_a_rate_that_another_queue_uses_too() {
    let rig = rig_with(Fault::Refused);
    behind_long_job(&rig, 12, 0).await;
    rig.start(|worker| one_slot(worker).prefetch(50));
    sleep(Duration::from_millis(500)).await;
    let limit = Limit::new(["stuck", "other"]).rate("1/2s".parse().unwrap());
    rig.queue.set_limit("limit", limit).await.unwrap();
    enqueue(&rig, "other", 99, "other", 0).await;
    pass(22).await;
    let runs = [rig.runs("kept"), rig.runs("other")];
    assert!(runs.iter().all(|runs| (4..=6).contains(runs)), "{runs:?}");
    pass(40).await;
    assert_all_in_order(&rig, 12, "kept");
}

#[tokio::test(start_paused = true)]
async fn a_drain_under_a_limit_claims_four_times_a_second_while_it_waits_for_kept_jobs() {
    let rig = rig_with(Fault::Transient);
    behind_long_job(&rig, 12, 0).await;
    tokio::spawn(rig.build(|worker| one_slot(worker).prefetch(50)).drain());
    sleep(Duration::from_millis(500)).await;
    let limit = Limit::new(["stuck"]).concurrency(5);
    rig.queue.set_limit("limit", limit).await.unwrap();
    rig.faults.slow(Op::Claim, Duration::from_millis(1));
    pass(5).await;
    let before = rig.faults.calls(Op::Claim);
    pass(10).await;
    assert!(rig.faults.calls(Op::Claim) - before <= 40);
    pass(60).await;
    assert_all_in_order(&rig, 12, "kept");
}

#[tokio::test(start_paused = true)]
async fn a_job_that_finds_its_limit_full_keeps_its_place() {
    let rig = rig_with(Fault::Refused);
    let limit = Limit::new(["stuck", "third"]).concurrency(1);
    rig.queue.set_limit("limit", limit).await.unwrap();
    enqueue(&rig, "third", 1, "third", 5).await;
    rig.process().start(|worker| worker.queue("third", 1));
    pass(1).await;
    enqueue(&rig, "stuck", 5, "job", 0).await;
    let worker = rig.start(one_slot);
    pass(3).await;
    assert_eq!((rig.runs("job"), worker.stats().in_flight), (0, 1));
    pass(9).await;
    assert_all_in_order(&rig, 5, "job");
    assert_eq!(worker.stats().released, 0);
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_releases_the_job_of_another_queue() {
    for fault in [Fault::Refused, Fault::Transient] {
        let rig = rig_with(fault);
        enqueue(&rig, "stuck", 500, "job", 0).await;
        let worker = rig.start(|worker| slowed(worker).shutdown_grace(Duration::ZERO));
        pause(&rig, &worker).await;
        enqueue(&rig, "other", 1, "other", 99).await;
        pass(1).await;
        worker.shutdown();
        worker.ended().await;
        assert_eq!((rig.runs("other"), worker.stats().released), (1, 1));
    }
}

#[tokio::test(start_paused = true)]
async fn a_lock_on_a_kept_job_costs_no_other_job_its_lease() {
    let rig = rig_with(Fault::Locked);
    behind_long_job(&rig, 9, 0).await;
    rig.start(|worker| one_slot(worker).prefetch(50));
    pass(5).await;
    enqueue(&rig, "other", 1, "other", 99).await;
    pass(300).await;
    assert_eq!((rig.runs("other"), rig.runs("kept")), (1, 9));
}

#[tokio::test(start_paused = true)]
async fn a_kept_job_leaves_the_slot_of_its_queue_free() {
    let rig = rig_with(Fault::Refused);
    enqueue(&rig, "other", 20, "short", 0).await;
    enqueue(&rig, "other", 1, "long", 3).await;
    enqueue(&rig, "stuck", 5, "kept", 0).await;
    let worker = rig.start(|worker| {
        let worker = worker.queue("other", 2).queue("stuck", 1).strict();
        let worker = worker.queue_concurrency("stuck", 1);
        worker.concurrency(1).prefetch(50)
    });
    pass(2).await;
    assert!(!worker.is_ready(), "no release has failed");
    pass(3).await;
    assert_all_in_order(&rig, 5, "kept");
}

#[tokio::test(start_paused = true)]
async fn a_queue_saves_up_no_turns_while_its_kept_jobs_cannot_start() {
    let rig = rig_with(Fault::Transient);
    behind_long_job(&rig, 99, 1).await;
    rig.start(|worker| one_slot(worker).prefetch(50));
    pass(55).await;
    enqueue(&rig, "other", 99, "other", 1).await;
    pass(10).await;
    assert!(rig.runs("kept") > 0);
    let before = rig.runs("other");
    pass(20).await;
    assert!((9..=11).contains(&(rig.runs("other") - before)));
}

#[tokio::test(start_paused = true)]
async fn a_drain_keeps_the_order_while_new_tokens_are_not_confirmed() {
    let rig = rig_with(Fault::Unanswered);
    behind_long_job(&rig, 99, 0).await;
    let worker = rig.build(|worker| one_slot(worker).prefetch(50));
    timeout(LEASE, worker.drain()).await.unwrap().unwrap();
    assert_all_in_order(&rig, 99, "kept");
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_counts_no_job_as_released_whose_new_token_it_has_missed() {
    let rig = rig_with(Fault::Unanswered);
    behind_long_job(&rig, 9, 0).await;
    let worker = rig.start(|worker| one_slot(worker).prefetch(50).shutdown_grace(Duration::ZERO));
    pass(5).await;
    worker.shutdown();
    worker.ended().await;
    assert_eq!(worker.stats().released, 0);
}

#[tokio::test(start_paused = true)]
async fn a_queue_goes_on_if_its_jobs_never_get_new_tokens() {
    for error in [|| refusal(false), || refusal(true), unsupported] {
        let rig = rig_with(Fault::NoTokens(error));
        behind_long_job(&rig, 99, 0).await;
        rig.start(|worker| one_slot(worker).prefetch(50));
        pass(70).await;
        assert_all_in_order(&rig, 99, "kept");
    }
}

#[tokio::test(start_paused = true)]
async fn a_drain_waits_for_the_release_of_jobs_that_get_no_new_tokens() {
    for error in [|| refusal(false), || refusal(true), unsupported] {
        let rig = rig_with(Fault::NoTokens(error));
        behind_long_job(&rig, 9, 0).await;
        rig.faults.slow(Op::Settle, Duration::from_secs(2));
        let worker = rig.build(|worker| one_slot(worker).prefetch(50));
        timeout(LEASE * 3, worker.drain()).await.unwrap().unwrap();
        assert_all_in_order(&rig, 9, "kept");
    }
}
