//! The situations in which some jobs are stuck, and must not stop the others. All have the default
//! settings.

use std::{sync::Arc, time::Duration};

use goqueue::{DeadLetter, QueueName, dead_letter::sink_fn, limit::Limit, prelude::*};
use serde::{Deserialize, Serialize};

use super::{
    super::{
        scene::Scene,
        service::{Fault, Mail, Report, pass},
    },
    jobs::succeed_first,
};

const DAY: Duration = Duration::from_hours(24);

/// Expects that ten mails in this queue are done within five seconds.
async fn mails_go_on(scene: &Scene, queue: &str) {
    let mails = scene.queue.enqueue_all([Mail::Unaffected(100); 10]);
    let mails = mails.queue(queue).await.unwrap();
    pass(5).await;

    for mail in mails {
        let left = scene.queue.job(queue, mail.id()).info().await.unwrap();
        assert!(left.is_none(), "{left:?}");
    }
}

async fn ready_jobs(scene: &Scene, queue: &str) -> u64 {
    let name = QueueName::new(queue).unwrap();
    let inspect = scene.queue.inspect().unwrap();
    inspect.stats(&name).await.unwrap().ready
}

pub(super) async fn an_endpoint_never_answers(scene: &Scene) -> impl Future<Output = ()> {
    scene.worker(|worker| worker);
    scene.fail(Fault::Hang);
    scene.queue.enqueue_all([Report; 40]).await.unwrap();
    pass(1).await;

    mails_go_on(scene, "mail").await;
    async { scene.fix() }
}

pub(super) async fn a_hang_leaves_long_jobs_of_another_queue_one_slot(
    scene: &Scene,
) -> impl Future<Output = ()> {
    scene.worker(|worker| worker);
    scene.fail(Fault::Hang);
    scene.queue.enqueue_all([Report; 40]).await.unwrap();
    pass(1).await;
    scene.enqueue(3, Mail::Unaffected(400_000)).await;
    async { scene.fix() }
}

/// The endpoint of a customer stays dead, so the operator takes the other half of the advice.
#[tokio::test(start_paused = true)]
async fn the_advised_timeout_frees_the_other_jobs_of_the_same_queue() {
    let scene = Scene::new(0);
    let before = scene.worker(|worker| worker);
    scene.fail(Fault::Hang);
    scene.enqueue(40, Mail::Taking(100)).await;
    scene.enqueue(10, Mail::Unaffected(100)).await;
    pass(120).await;

    let fix = scene.found().await.problems.remove(0).fix;
    let first = fix.split(", then").next().unwrap();
    assert!(
        first.ends_with("give their type a short `timeout`"),
        "{fix}"
    );
    before.retire().await;
    scene.worker(|worker| worker.timeout(Duration::from_secs(10)));

    pass(15).await;
    let left = scene.queue.jobs().queue("mail").count().await.unwrap();
    assert_eq!(left, 40, "only those that hang");
}

async fn hang_with_an_ordering_key(scene: &Scene) {
    scene.worker(|worker| worker);
    succeed_first(scene).await;
    scene.fail(Fault::Hang);
    let mails = scene.queue.enqueue_all([Mail::Taking(100); 3]);
    mails.ordering_key("ann").await.unwrap();
    pass(1).await;
}

pub(super) async fn a_hang_blocks_its_ordering_key(scene: &Scene) -> impl Future<Output = ()> {
    hang_with_an_ordering_key(scene).await;
    mails_go_on(scene, "mail").await;
    async { scene.fix() }
}

pub(super) async fn a_hang_has_ended_without_an_operator(scene: &Scene) {
    hang_with_an_ordering_key(scene).await;
    scene.fix();
    pass(30 * 60 + 10).await;
    assert_eq!(ready_jobs(scene, "mail").await, 0);
}

/// A call of a model whose limit has the name of the job's queue.
#[derive(Clone, Copy, Serialize, Deserialize)]
struct Prompt;

impl Job for Prompt {
    const NAME: &'static str = "prompt";
}

async fn ask(_: Prompt, cx: JobContext) -> JobResult {
    let spent = cx.spend(cx.queue(), 1_000).await?;
    spent.correct(1_000).await;
    Ok(())
}

pub(super) async fn four_backlogs_wait_for_tokens(scene: &Scene) {
    const MODELS: [&str; 4] = ["chat", "embed", "rank", "translate"];

    for model in MODELS {
        let limit = Limit::new([model]).concurrency(16);
        let limit = limit.units("10000/1m".parse().unwrap());
        scene.queue.set_limit(model, limit).await.unwrap();
        let prompts = scene.queue.enqueue_all([Prompt; 60]);
        prompts.queue(model).await.unwrap();
    }
    scene.worker(|worker| {
        let worker = worker.handle(ask).queue("mail", 1);
        MODELS
            .into_iter()
            .fold(worker, |worker, model| worker.queue(model, 1))
    });
    pass(10).await;

    mails_go_on(scene, "mail").await;
}

#[derive(Clone, Copy, Serialize, Deserialize)]
struct Order;

impl Job for Order {
    const NAME: &'static str = "order";
    const QUEUE: &'static str = "orders";
}

async fn await_mail(_: Order, cx: JobContext) -> JobResult {
    // All slots are taken before the first mail exists.
    pass(1).await;
    let queue = cx.queue_handle();
    let id = queue
        .enqueue(Mail::Unaffected(100))
        .tracked(DAY)
        .await?
        .id();
    Ok(queue.job("mail", id).result(DAY).await?)
}

pub(super) async fn parents_wait_for_children_in_another_queue(scene: &Scene) {
    scene.queue.enqueue_all([Order; 40]).await.unwrap();
    scene.worker(|worker| worker.handle(await_mail));
    pass(30).await;

    let orders = scene.queue.jobs().queue("orders").count().await.unwrap();
    assert_eq!(orders, 0);
}

pub(super) async fn the_sink_of_dead_letters_is_down(scene: &Scene) -> impl Future<Output = ()> {
    let dependency = Arc::clone(&scene.dependency);
    scene.worker(move |worker| {
        let dependency = Arc::clone(&dependency);
        worker.dead_letters(sink_fn(move |_: DeadLetter| {
            let answer = match dependency.fault() {
                Some(_) => Err("the tickets are down".into()),
                None => Ok(()),
            };
            std::future::ready(answer)
        }))
    });
    scene.fail(Fault::Permanent);
    scene.enqueue(32, Mail::Taking(100)).await;
    pass(1).await;

    mails_go_on(scene, "mail").await;
    async { scene.fix() }
}

pub(super) async fn a_retry_inside_a_packed_workflow_blocks_its_key(
    scene: &Scene,
) -> impl Future<Output = ()> {
    scene.worker(|worker| worker);
    scene.fail(Fault::SlowRetry);
    scene.keep_enqueuing(3, Mail::Unaffected(100));

    for _ in 0..13 {
        let mut flow = scene.queue.workflow("invoice");
        let first = flow.add("mail", Mail::Unaffected(100)).id();
        flow.add("report", Report).after(first);
        let packed = scene.queue.enqueue(flow.into_job().unwrap());
        packed.ordering_key("ann").await.unwrap();
    }

    mails_go_on(scene, "mail").await;
    async { scene.fix() }
}

pub(super) async fn a_failing_job_holds_its_unique_key(scene: &Scene) -> impl Future<Output = ()> {
    scene.worker(|worker| worker);
    succeed_first(scene).await;
    scene.keep_enqueuing(6, Mail::Unaffected(100));
    scene.fail(Fault::Error);
    let sync = scene.queue.enqueue(Mail::Taking(100));
    sync.unique_key("shop 7").await.unwrap();

    mails_go_on(scene, "mail").await;
    async { scene.fix() }
}

pub(super) async fn a_holder_of_a_unique_key_keeps_timing_out(
    scene: &Scene,
) -> impl Future<Output = ()> {
    let pause = Duration::from_secs(10);
    scene.worker(|worker| worker);
    succeed_first(scene).await;
    scene.keep_enqueuing(6, Mail::Unaffected(100));
    scene.fail(Fault::Hang);

    let sync = scene.queue.enqueue(Mail::Taking(100)).unique_key("shop 7");
    let retry = RetryPolicy::constant(pause).max_attempts(100);
    sync.timeout(pause).retry(retry).await.unwrap();
    async { scene.fix() }
}

async fn arrive_beyond(scene: &Scene, limit: Limit, mail: Mail) -> impl Future<Output = ()> {
    scene.queue.set_limit("provider", limit).await.unwrap();
    scene.worker(|worker| worker);
    scene.keep_enqueuing(15, mail);
    mails_go_on(scene, "reports").await;

    async {
        let limit = Limit::new(["mail"]).rate("1000/1m".parse().unwrap());
        scene.queue.set_limit("provider", limit).await.unwrap();
    }
}

pub(super) async fn three_times_the_rate_of_a_limit_arrives(
    scene: &Scene,
) -> impl Future<Output = ()> {
    let limit = Limit::new(["mail"]).rate("30/1m".parse().unwrap());
    arrive_beyond(scene, limit, Mail::Taking(100)).await
}

pub(super) async fn three_times_the_concurrency_of_a_limit_arrives(
    scene: &Scene,
) -> impl Future<Output = ()> {
    let limit = Limit::new(["mail"]).concurrency(2);
    arrive_beyond(scene, limit, Mail::Taking(4_000)).await
}
