//! The situations of queues and job names.

use std::time::Duration;

use goqueue::{
    QueueName, Schedule,
    codec::Keys,
    driver::Selection,
    limit::Limit,
    middleware::{CircuitBreakerLayer, RateLimitLayer},
    prelude::*,
};
use serde::{Deserialize, Serialize};

use super::super::{
    scene::Scene,
    service::{Fault, Mail, Report, pass},
};

const SECOND: Duration = Duration::from_secs(1);

#[derive(Serialize, Deserialize)]
struct Misspelt {}

impl Job for Misspelt {
    const NAME: &'static str = "mail.sned";
    const QUEUE: &'static str = "mail";
}

#[derive(Serialize, Deserialize)]
struct AnyMail(serde_json::Value);

impl Job for AnyMail {
    const NAME: &'static str = "mail.send";
    const QUEUE: &'static str = "mail";
}

/// Lets jobs succeed until the history has them.
pub(super) async fn succeed_first(scene: &Scene) {
    scene.enqueue(50, Mail::Taking(100)).await;
    pass(20).await;
}

pub(super) async fn every_run_of_a_backlog_times_out(scene: &Scene) -> impl Future<Output = ()> {
    scene.worker(|worker| worker.concurrency(4).timeout(20 * SECOND));
    succeed_first(scene).await;
    scene.fail(Fault::Hang);
    scene.enqueue(600, Mail::Taking(100)).await;
    async { scene.fix() }
}

pub(super) async fn a_circuit_breaker_is_open(scene: &Scene) -> impl Future<Output = ()> {
    scene.worker(|worker| worker.layer(CircuitBreakerLayer::new(5, 30 * SECOND)));
    succeed_first(scene).await;
    scene.fail(Fault::Error);
    scene.enqueue(60, Mail::Taking(100)).await;
    async { scene.fix() }
}

pub(super) async fn every_run_behind_a_rate_layer_fails(scene: &Scene) -> impl Future<Output = ()> {
    scene.worker(|worker| worker.layer(RateLimitLayer::new(1, 5 * SECOND)));
    scene.fail(Fault::Error);
    scene.enqueue(100, Mail::Taking(100)).await;
    async { scene.fix() }
}

pub(super) async fn one_service_is_down_for_two_queues(scene: &Scene) -> impl Future<Output = ()> {
    scene.worker(|worker| worker);
    scene.fail(Fault::Error);
    scene.enqueue(10, Mail::Taking(100)).await;
    scene.queue.enqueue_all([Report; 10]).await.unwrap();
    async { scene.fix() }
}

pub(super) async fn jobs_fail_until_they_die(scene: &Scene) -> impl Future<Output = ()> {
    scene.worker(|worker| worker.retry(RetryPolicy::constant(20 * SECOND).max_attempts(3)));
    scene.fail(Fault::Error);
    scene.keep_enqueuing(2, Mail::Taking(100));
    async { scene.fix() }
}

pub(super) async fn more_jobs_die_than_were_deleted(scene: &Scene) -> impl Future<Output = ()> {
    scene.worker(|worker| worker);
    scene.fail(Fault::Permanent);
    scene.enqueue(40, Mail::Taking(100)).await;
    pass(20).await;

    let inspect = scene.queue.inspect().unwrap();
    let mail = QueueName::new("mail").unwrap();
    assert_eq!(
        inspect.delete_dead(&mail, Selection::All).await.unwrap(),
        40
    );
    scene.enqueue(10, Mail::Taking(100)).await;
    async { scene.fix() }
}

pub(super) async fn every_job_dies_at_once(scene: &Scene) -> impl Future<Output = ()> {
    scene.worker(|worker| worker);
    scene.fail(Fault::Permanent);
    scene.keep_enqueuing(1, Mail::Taking(100));
    async { scene.fix() }
}

pub(super) async fn a_hang_under_a_long_timeout_stops_its_queue(
    scene: &Scene,
) -> impl Future<Output = ()> {
    scene.worker(|worker| worker);
    succeed_first(scene).await;
    scene.fail(Fault::Hang);
    let mails = scene.queue.enqueue_all([Mail::Taking(100); 40]);
    mails.timeout(3_600 * SECOND).await.unwrap();
    async { scene.fix() }
}

pub(super) async fn one_hang_stops_three_queues(scene: &Scene) -> impl Future<Output = ()> {
    // So few that none is kept for the other queues.
    scene.worker(|worker| {
        worker
            .concurrency(7)
            .queue("mail", 1)
            .queue("news", 1)
            .queue("reports", 1)
    });
    scene.fail(Fault::Hang);
    scene.enqueue(40, Mail::Taking(100)).await;
    pass(1).await;

    scene
        .queue
        .enqueue(Mail::Taking(100))
        .queue("news")
        .await
        .unwrap();
    scene.queue.enqueue(Report).await.unwrap();
    async { scene.fix() }
}

pub(super) async fn a_few_runs_hang_and_no_job_waits(scene: &Scene) -> impl Future<Output = ()> {
    scene.worker(|worker| worker);
    succeed_first(scene).await;
    scene.fail(Fault::Hang);
    scene.enqueue(3, Mail::Taking(100)).await;
    async { scene.fix() }
}

pub(super) async fn a_retry_blocks_its_ordering_key(scene: &Scene) -> impl Future<Output = ()> {
    scene.worker(|worker| worker);
    scene.fail(Fault::SlowRetry);
    scene.keep_enqueuing(3, Mail::Unaffected(100));
    for _ in 0..51 {
        let mail = scene.queue.enqueue(Mail::Taking(100));
        mail.ordering_key("ann").await.unwrap();
    }
    async { scene.fix() }
}

pub(super) async fn a_queue_never_gets_its_turn(scene: &Scene) -> impl Future<Output = ()> {
    scene.enqueue(1_000, Mail::Taking(1_000)).await;
    scene.queue.enqueue(Report).await.unwrap();
    scene.worker(|worker| {
        worker
            .concurrency(1)
            .queue("mail", 2)
            .queue("reports", 1)
            .strict()
    });
    async {
        scene.worker(|worker| worker.queue("reports", 1));
    }
}

pub(super) async fn the_last_worker_dies_with_work_for_it(
    scene: &Scene,
) -> impl Future<Output = ()> {
    let process = scene.worker(|worker| worker);
    let every = Schedule::every(30 * SECOND);
    scene
        .queue
        .set_schedule("often", every, scene.queue.enqueue(Report))
        .await
        .unwrap();
    succeed_first(scene).await;

    process.kill().await;
    scene.keep_enqueuing(1, Mail::Taking(100));
    scene.queue.enqueue(Report).await.unwrap();
    async {
        scene.worker(|worker| worker);
    }
}

pub(super) async fn a_queue_has_no_worker(scene: &Scene) -> impl Future<Output = ()> {
    scene.worker(|worker| worker);
    scene
        .queue
        .enqueue(Mail::Taking(100))
        .queue("mial")
        .await
        .unwrap();
    async {
        scene.worker(|worker| worker.queue("mial", 1));
    }
}

pub(super) async fn no_worker_has_the_handler(scene: &Scene) -> impl Future<Output = ()> {
    scene.worker(|worker| worker);
    scene
        .queue
        .enqueue_raw("mail.sned", "{}")
        .queue("mail")
        .await
        .unwrap();
    async {
        scene.worker(|worker| worker.handle(async |_: Misspelt, _| JobResult::Ok(())));
    }
}

pub(super) async fn no_worker_can_read_a_payload(scene: &Scene) -> impl Future<Output = ()> {
    let process = scene.worker(|worker| worker);
    scene.keep_enqueuing(2, Mail::Taking(100));
    let newer = scene.queue.enqueue_raw("mail.send", r#""ByPost""#);
    newer.queue("mail").await.unwrap();
    async move {
        process.kill().await;
        let worker = Worker::builder(&scene.queue).only_registered();
        let worker = worker.handle(async |_: AnyMail, _| JobResult::Ok(()));
        tokio::spawn(worker.build().unwrap().run());
    }
}

pub(super) async fn the_workers_lack_a_key(scene: &Scene) -> impl Future<Output = ()> {
    let producer = scene.queue.with_codec(Keys::new("new", [7; 32]));
    let process = scene.worker(|worker| worker);
    producer
        .enqueue_all([Mail::Unaffected(100); 3])
        .await
        .unwrap();
    async move {
        process.kill().await;
        let worker = Worker::builder(&producer)
            .only_registered()
            .register::<Mail>();
        tokio::spawn(worker.build().unwrap().run());
    }
}

pub(super) async fn there_are_too_few_workers(scene: &Scene) -> impl Future<Output = ()> {
    scene.worker(|worker| worker.concurrency(2));
    scene.keep_enqueuing(8, Mail::Taking(5_000));
    async {
        scene.worker(|worker| worker);
    }
}

pub(super) async fn an_hourly_quota_is_used_up(scene: &Scene) {
    // The next hour has room for all that arrives meanwhile.
    let quota = Limit::new(["mail"]).rate("400/1h".parse().unwrap());
    scene.queue.set_limit("quota", quota).await.unwrap();
    scene.worker(|worker| worker);
    scene.enqueue(400, Mail::Taking(100)).await;
    scene.keep_enqueuing(1, Mail::Taking(100));
}

pub(super) async fn a_queue_is_paused_and_has_no_worker(scene: &Scene) {
    scene.queue.pause("mail").await.unwrap();
    scene.keep_enqueuing(5, Mail::Taking(100));
}

pub(super) async fn a_group_is_held_and_has_no_worker(scene: &Scene) {
    scene.queue.hold_group("mail", "acme", None).await.unwrap();
    for _ in 0..10 {
        let mail = scene.queue.enqueue(Mail::Taking(100));
        mail.group("acme").group_concurrency(2).await.unwrap();
    }
}

pub(super) async fn one_tenant_imports_more_and_more(scene: &Scene) {
    scene.worker(|worker| worker.concurrency(4));
    scene.keep_enqueuing(2, Mail::Taking(100));

    let queue = scene.queue.clone();
    tokio::spawn(async move {
        loop {
            let mail = queue.enqueue(Mail::Taking(10_000));
            mail.group("acme").group_concurrency(4).await.unwrap();
            pass(1).await;
        }
    });
}

pub(super) async fn a_large_backlog_shrinks(scene: &Scene) {
    scene.worker(|worker| worker.concurrency(4));
    scene.enqueue(600, Mail::Taking(5_000)).await;
    scene.keep_enqueuing(4, Mail::Taking(5_000));
}

pub(super) async fn a_job_is_retried_once_in_a_quiet_queue(scene: &Scene) {
    scene.worker(|worker| worker.retry(RetryPolicy::constant(240 * SECOND)));
    scene.enqueue(1, Mail::FailingOnce).await;
}

pub(super) async fn a_job_fails_slowly_twice_in_a_quiet_queue(scene: &Scene) {
    scene.worker(|worker| worker);
    scene.enqueue(1, Mail::FailingSlowly).await;
}

pub(super) async fn one_job_keeps_failing_while_a_few_others_succeed(scene: &Scene) {
    scene.worker(|worker| worker.retry(RetryPolicy::constant(40 * SECOND).max_attempts(1_000)));
    scene.enqueue(1, Mail::Misaddressed).await;
    pass(1_800).await;
    scene.enqueue(1, Mail::Taking(100)).await;

    // The success leaves the history of the last hour while the page is watched. It is then still
    // in that of the last day, whose steps are half an hour.
    pass(3_400).await;
}

pub(super) async fn the_first_jobs_of_a_type_are_slow_within_their_timeout(scene: &Scene) {
    scene.worker(|worker| worker.concurrency(4));
    let mails = scene.queue.enqueue_all([Mail::Taking(300_000); 40]);
    mails.timeout(600 * SECOND).await.unwrap();
}

pub(super) async fn handlers_poll_by_snoozing(scene: &Scene) {
    scene.worker(|worker| worker);
    scene.enqueue(20, Mail::Polling).await;
}

pub(super) async fn jobs_sleep_or_are_delayed(scene: &Scene) {
    scene.worker(|worker| worker.concurrency(2));
    scene.enqueue(20, Mail::Sleeping).await;
    scene
        .queue
        .enqueue(Report)
        .delay(3_600 * SECOND)
        .await
        .unwrap();
    for mail in [Mail::Sleeping, Mail::Taking(100)] {
        scene.queue.enqueue(mail).ordering_key("ann").await.unwrap();
    }
}

pub(super) async fn a_rate_layer_snoozes_a_backlog(scene: &Scene) {
    scene.worker(|worker| worker.layer(RateLimitLayer::new(1, 300 * SECOND)));
    scene.enqueue(30, Mail::Taking(100)).await;
}

pub(super) async fn one_worker_is_killed_and_replaced(scene: &Scene) {
    let process = scene.worker(|worker| worker.concurrency(4));
    scene.enqueue(200, Mail::Taking(20_000)).await;
    pass(150).await;
    process.kill().await;
    scene.worker(|worker| worker.concurrency(4));
}

pub(super) async fn a_queue_is_resumed_after_a_deploy(scene: &Scene) {
    scene.queue.pause("mail").await.unwrap();
    scene.enqueue(100, Mail::Taking(40_000)).await;
    pass(600).await;

    scene.worker(|worker| worker.concurrency(4));
    scene.worker(|worker| worker.concurrency(4));
    pass(10).await;
    scene.queue.resume("mail").await.unwrap();
}

pub(super) async fn failing_jobs_were_cancelled_beside_a_backlog(scene: &Scene) {
    // More than one check reads.
    let reports = scene.queue.enqueue_all(vec![Report; 300]).queue("mail");
    scene.worker(|worker| worker.concurrency(1));
    scene.fail(Fault::Error);
    scene.enqueue(6, Mail::Taking(100)).await;
    pass(30).await;

    scene.queue.jobs().queue("mail").cancel().await.unwrap();
    scene.fix();
    let quota = Limit::new(["mail"]).rate("1/1h".parse().unwrap());
    scene.queue.set_limit("quota", quota).await.unwrap();
    pass(5).await;
    reports.await.unwrap();
    pass(180).await;
}

pub(super) async fn dead_letters_were_deleted(scene: &Scene) {
    scene.worker(|worker| worker);
    scene.fail(Fault::Permanent);
    scene.enqueue(6, Mail::Taking(100)).await;
    pass(20).await;

    let inspect = scene.queue.inspect().unwrap();
    let mail = QueueName::new("mail").unwrap();
    inspect.delete_dead(&mail, Selection::All).await.unwrap();
}

pub(super) async fn one_key_has_a_long_run_and_another_a_short_retry(scene: &Scene) {
    scene.worker(|worker| worker.retry(RetryPolicy::constant(20 * SECOND)));
    for mail in [Mail::Taking(300_000), Mail::Taking(100)] {
        let mail = scene.queue.enqueue(mail).timeout(600 * SECOND);
        mail.ordering_key("ann").await.unwrap();
    }
    pass(120).await;

    for mail in [Mail::FailingOnce, Mail::Taking(100)] {
        scene.queue.enqueue(mail).ordering_key("bob").await.unwrap();
    }
}
