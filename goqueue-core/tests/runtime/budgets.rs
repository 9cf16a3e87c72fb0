//! A budget for each group, and waits for units that would be long.
#![allow(clippy::unwrap_used, reason = "a test may panic")]

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use goqueue_core::{
    Job, JobContext, JobResult, Queue, Worker, WorkerBuilder, WorkerHandle, limit::Limit,
    select::State,
};
use goqueue_memory::{MemoryDriver, testing::TestQueue};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use crate::{
    meddling::records,
    meter::Meter,
    rig::{Rig, pass},
};

const HOUR: u64 = 3_600;

#[derive(Clone, Copy, Serialize, Deserialize)]
struct Prompt {
    tenant: u32,
    estimate: u64,
    real: u64,
    /// How many requests it makes, without a step between them.
    calls: u32,
}

impl Job for Prompt {
    const NAME: &'static str = "prompt";
}

fn prompt(tenant: u32, units: u64) -> Prompt {
    Prompt {
        tenant,
        estimate: units,
        real: units,
        calls: 1,
    }
}

#[derive(Default)]
struct Books {
    starts: u32,
    /// The tenant, the units and the time in the queue of each job that has got its units.
    served: Vec<(u32, u64, Duration)>,
}

#[derive(Clone)]
struct Service {
    queue: Queue,
    books: Arc<Mutex<Books>>,
    limits: &'static [&'static str],
}

impl Service {
    async fn on(queue: &Queue, budget: &str, quota: &str) -> Self {
        let tenant = Limit::new(["default"]).budget(budget.parse().unwrap());
        queue.set_limit("tenant", tenant).await.unwrap();
        let provider = Limit::new(["default"]).concurrency(10);
        let provider = provider.units(quota.parse().unwrap());
        queue.set_limit("provider", provider).await.unwrap();

        Self {
            queue: queue.clone(),
            books: Arc::default(),
            limits: &["tenant", "provider"],
        }
    }

    fn worker(&self, queue: &Queue) -> WorkerBuilder {
        let (books, limits) = (Arc::clone(&self.books), self.limits);
        let handle = async move |job: Prompt, cx: JobContext| -> JobResult {
            books.lock().starts += 1;
            for _ in 0..job.calls {
                let spent = cx.spend_all(limits, job.estimate).await?;
                let waited = cx
                    .now()
                    .duration_since(cx.enqueued_at())
                    .unwrap_or_default();
                books.lock().served.push((job.tenant, job.real, waited));
                sleep(Duration::from_millis(100)).await;
                spent.correct(job.real).await;
            }
            Ok(())
        };
        Worker::builder(queue).only_registered().handle(handle)
    }

    fn start_on(&self, queue: &Queue) -> WorkerHandle {
        let worker = self.worker(queue).build().unwrap();
        let handle = worker.handle();
        tokio::spawn(worker.run());
        handle
    }

    fn start(&self) -> WorkerHandle {
        self.start_on(&self.queue)
    }

    async fn ask(&self, job: Prompt, times: usize) {
        let jobs = self.queue.enqueue_all(vec![job; times]);
        jobs.group(job.tenant).group_concurrency(5).await.unwrap();
    }

    fn used_by(&self, tenant: u32) -> u64 {
        let books = self.books.lock();
        let own = books.served.iter().filter(|one| one.0 == tenant);
        own.map(|one| one.1).sum()
    }

    async fn counted(&self, tenant: u32) -> u64 {
        let budget = self.queue.budget("tenant", &tenant.to_string()).await;
        budget.unwrap().used
    }
}

#[tokio::test(start_paused = true)]
async fn a_tenant_without_budget_waits_in_no_slot_and_goes_on_in_the_next_window() {
    let service = Service::on(&Rig::new().queue, "100/1h", "60000/1m").await;
    let worker = service.start();
    service.ask(prompt(1, 30), 6).await;
    pass(HOUR / 2).await;

    service.ask(prompt(2, 30), 1).await;
    pass(1).await;
    assert_eq!([1, 2].map(|tenant| service.used_by(tenant)), [90, 30]);
    assert_eq!(service.queue.limits().await.unwrap()[0].permits, 0);
    // The parked jobs do not reach their handlers.
    assert!(service.books.lock().starts <= 7);

    let group = service.queue.group("default", "1").await.unwrap();
    assert!(group.budgets[0].used == 90 && group.budgets[0].held_until.is_some());
    let waiting = service.queue.jobs().list().next().await.unwrap().unwrap();
    let reasons = service.queue.why_waiting("default", waiting.id()).await;
    let reason = reasons.unwrap().unwrap()[0].to_string();
    assert!(
        reason.contains("has used up its budget `tenant`"),
        "{reason}"
    );

    pass(HOUR / 2 - 10).await;
    assert_eq!(service.used_by(1), 90);
    pass(20).await;
    assert_eq!(service.used_by(1), 180);
    assert_eq!((worker.stats().succeeded, worker.stats().retried), (7, 0));

    pass(HOUR + 10).await;
    assert!(records(&service.queue, "budget").await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_budget_of_one_group_applies_at_once_and_to_what_it_has_spent() {
    let service = Service::on(&Rig::new().queue, "100/30d", "60000/1m").await;
    let queue = &service.queue;
    service.start();
    for tenant in [1, 2] {
        service.ask(prompt(tenant, 50), 10).await;
    }
    pass(1_000).await;

    let more = "300/30d".parse().unwrap();
    queue.set_budget("tenant", "1", more).await.unwrap();
    pass(2).await;
    assert_eq!([1, 2].map(|tenant| service.used_by(tenant)), [300, 100]);

    // What it has spent before this shorter window no longer counts.
    let shorter = "100/10m".parse().unwrap();
    queue.set_budget("tenant", "2", shorter).await.unwrap();
    pass(2).await;
    assert_eq!(service.used_by(2), 200);

    assert!(queue.reset_budget("tenant", "1").await.unwrap());
    assert!(!queue.reset_budget("tenant", "1").await.unwrap());
    assert_eq!(service.counted(1).await, 300);

    // Nothing wakes the jobs after a change of the limit, but they ask again.
    let all = Limit::new(["default"]).budget("500/30d".parse().unwrap());
    queue.set_limit("tenant", all).await.unwrap();
    pass(610).await;
    assert_eq!(service.used_by(1), 500);
}

#[tokio::test(start_paused = true)]
async fn corrections_make_room_for_the_jobs_that_were_refused() {
    let service = Service::on(&Rig::new().queue, "1000/30d", "60000/1m").await;
    service.start();
    let job = Prompt {
        real: 20,
        ..prompt(1, 400)
    };
    service.ask(job, 10).await;

    pass(30).await;
    assert_eq!((service.used_by(1), service.counted(1).await), (200, 200));
}

#[tokio::test(start_paused = true)]
async fn the_first_limit_gets_its_units_back_if_the_second_refuses() {
    let mut service = Service::on(&Rig::new().queue, "1000/30d", "100/1d").await;
    let worker = service.start();
    service.ask(prompt(1, 80), 3).await;
    pass(630).await;
    assert_eq!((service.used_by(1), service.counted(1).await), (80, 80));
    worker.abort();

    service = Service::on(&Rig::new().queue, "100/30d", "1000/5m").await;
    service.limits = &["provider", "tenant"];
    service.start();
    service.ask(prompt(1, 80), 3).await;
    pass(5).await;
    assert_eq!(service.queue.limits().await.unwrap()[0].units_used, 80);
}

#[tokio::test(start_paused = true)]
async fn a_long_wait_for_any_limit_frees_its_slot_and_leaves_the_backlog_alone() {
    let mut service = Service::on(&Rig::new().queue, "1/1s", "100/1h").await;
    service.limits = &["provider"];
    let worker = service.start();
    let jobs = vec![prompt(1, 50); 1_000];
    service.queue.enqueue_all(jobs).await.unwrap();

    pass(630).await;
    let info = service.queue.limits().await.unwrap().remove(0);
    assert_eq!(
        (info.units_used, info.units_waiters, info.permits),
        (100, 0, 0)
    );
    // Each minute, one job for each permit asks again.
    assert!(service.books.lock().starts <= 12 * 11);

    pass(HOUR - 600).await;
    assert_eq!((service.used_by(1), worker.stats().retried), (200, 0));
}

#[tokio::test(start_paused = true)]
async fn a_job_with_several_calls_starts_again_only_when_all_of_them_fit() {
    let service = Service::on(&Rig::new().queue, "100/1h", "60000/1m").await;
    let worker = service.start();
    service.ask(prompt(1, 50), 1).await;
    pass(HOUR / 2).await;

    let job = Prompt {
        calls: 2,
        ..prompt(1, 40)
    };
    service.ask(job, 1).await;
    pass(HOUR + 60).await;
    assert_eq!((worker.stats().succeeded, service.used_by(1)), (2, 170));
}

#[tokio::test(start_paused = true)]
async fn bad_input_is_named_and_changes_nothing() {
    let service = Service::on(&Rig::new().queue, "100/30d", "60000/1m").await;
    let queue = &service.queue;
    let rate = |text: &str| text.parse().unwrap();
    let limit = || Limit::new(["default"]);

    let errors = [
        (
            queue.set_limit("a", limit().budget(rate("9/32d"))).await,
            "31 days",
        ),
        (
            queue
                .set_limit("a", limit().budget(rate("9/1d")).concurrency(1))
                .await,
            "another limit",
        ),
        (
            queue.set_budget("tenant", "1", rate("9/32d")).await,
            "31 days",
        ),
        (
            queue.set_budget("tenants", "1", rate("9/1d")).await,
            "with a `budget`",
        ),
        (
            queue.set_budget("provider", "1", rate("9/1d")).await,
            "with a `budget`",
        ),
        (queue.set_budget("tenant", "", rate("9/1d")).await, "group"),
        (
            queue.hold_limit("tenant", Duration::MAX).await,
            "hold a group",
        ),
    ];
    for (result, text) in errors {
        let error = result.unwrap_err().to_string();
        assert!(error.contains(text), "{error}");
    }
    assert_eq!(queue.limits().await.unwrap().len(), 2);

    service.start();
    queue.enqueue(prompt(1, 1)).max_attempts(1).await.unwrap();
    let too_large = queue.enqueue(prompt(1, 101)).group(1);
    too_large.max_attempts(1).await.unwrap();
    pass(5).await;
    for text in ["needs a job with a `group`", "needs 101 units"] {
        let dead = queue.jobs().state(State::Dead).error(text);
        assert_eq!(dead.count().await.unwrap(), 1, "{text}");
    }
    assert!(records(queue, "budget").await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_test_queue_skips_the_months() {
    let test = TestQueue::new();
    let service = Service::on(test.queue(), "100/30d", "60000/1m").await;
    service.ask(prompt(1, 50), 6).await;

    test.drain_with(service.worker(test.queue())).await.unwrap();
    assert_eq!(service.used_by(1), 100);
    let months = Duration::from_secs(61 * 24 * HOUR);
    let worker = service.worker(test.queue());
    test.run_for_with(months, worker).await.unwrap();
    assert_eq!(service.used_by(1), 300);
}

/// What the tenants with room have got.
#[derive(Debug)]
struct Served {
    /// The wait that 95 % of their jobs stay below.
    wait: Duration,
    calls: usize,
    bytes_stored: usize,
}

/// Each tenant with room sends one job. Every tenth has used up its budget, and has a backlog if
/// `has_backlogs` is set. The workers are 10 ms away.
async fn serve(tenants: u32, has_backlogs: bool) -> Served {
    // The longest pause of a parked job, so each of them is delivered while the others are served.
    const SPAN: Duration = Duration::from_secs(600);

    let service = Service::on(&Queue::new(MemoryDriver::new()), "1000/30d", "900000/1m").await;
    let meter = Arc::<Meter>::default();
    let workers = [(); 2].map(|()| service.start_on(&meter.connect(&service.queue)));

    for tenant in (0..tenants).step_by(10).filter(|_| has_backlogs) {
        service.ask(prompt(tenant, 1_000), 20).await;
    }
    sleep(SPAN).await;

    for tenant in (0..tenants).filter(|tenant| tenant % 10 > 0) {
        service.ask(prompt(tenant, 100), 1).await;
        sleep(SPAN / (tenants / 10 * 9)).await;
    }
    pass(10).await;
    workers.iter().for_each(WorkerHandle::abort);

    let budgets = records(&service.queue, "budget").await.into_iter();
    let mut used = BTreeMap::<u32, u64>::new();
    let mut waits = Vec::new();
    for (tenant, units, wait) in &service.books.lock().served {
        *used.entry(*tenant).or_default() += units;
        waits.extend((tenant % 10 > 0).then_some(*wait));
    }
    assert!(used.values().all(|units| *units <= 1_000));
    assert_eq!(waits.len() as u32, tenants / 10 * 9);

    waits.sort();
    Served {
        wait: waits[waits.len() * 95 / 100],
        calls: meter.take().calls,
        bytes_stored: budgets.map(|one| one.record.unwrap().value.len()).sum(),
    }
}

#[tokio::test(start_paused = true)]
async fn tenants_without_budget_do_not_delay_the_others() {
    let (alone, beside) = (serve(1_000, false).await, serve(1_000, true).await);
    println!("alone: {alone:?}\nbeside: {beside:?}");

    // A job may wait for the calls of one parked job that has the permit before it.
    assert!(beside.wait <= alone.wait + 4 * crate::meter::ROUND_TRIP);
}

#[tokio::test(start_paused = true)]
async fn calls_and_records_grow_no_faster_than_the_tenants() {
    let (few, many) = (serve(1_000, true).await, serve(10_000, true).await);
    println!("1,000: {few:?}\n10,000: {many:?}");

    assert!(many.calls <= few.calls * 10 && many.bytes_stored <= few.bytes_stored * 10);
}

#[tokio::test(start_paused = true)]
async fn the_provider_is_used_beside_tenants_without_budget() {
    const MINUTES: u64 = 10;

    let service = Service::on(&Queue::new(MemoryDriver::new()), "3000/30d", "60000/1m").await;
    for tenant in 0..100 {
        let budget = "1000/30d".parse().unwrap();
        let key = tenant.to_string();
        service
            .queue
            .set_budget("tenant", &key, budget)
            .await
            .unwrap();
        service.ask(prompt(tenant, 1_000), 20).await;
    }
    let meter = Arc::<Meter>::default();
    for _ in 0..3 {
        service.start_on(&meter.connect(&service.queue));
    }
    pass(120).await;

    for tenant in 100..1_000 {
        service.ask(prompt(tenant, 500), 3).await;
    }
    let before = service.books.lock().served.len();
    let began = Instant::now();
    pass(MINUTES * 60).await;

    let books = service.books.lock();
    let used: u64 = books.served[before..].iter().map(|one| one.1).sum();
    let percent = used * 100 / (MINUTES * 60_000);
    println!("{percent} % of the quota in {:?}", began.elapsed());
    assert!(percent >= 85 && books.served[before..].iter().all(|one| one.0 >= 100));
}

#[tokio::test(start_paused = true)]
async fn a_job_that_waits_for_the_provider_has_spent_no_budget() {
    let service = Service::on(&Rig::new().queue, "1000/30d", "100/1m").await;
    service.start();
    service.ask(prompt(1, 100), 1).await;
    pass(1).await;

    service.ask(prompt(2, 100), 1).await;
    pass(10).await;
    assert_eq!(service.books.lock().starts, 2);
    assert_eq!(service.used_by(2), 0);
    assert_eq!(service.counted(2).await, 0);
    pass(60).await;
    assert_eq!(service.counted(2).await, 100);
}

#[tokio::test(start_paused = true)]
async fn a_shorter_window_applies_to_the_units_that_are_spent() {
    let service = Service::on(&Rig::new().queue, "1000/30d", "100/30d").await;
    service.start();
    service.ask(prompt(1, 100), 1).await;
    pass(1).await;

    let provider = Limit::new(["default"]).concurrency(10);
    let provider = provider.units("100/2s".parse().unwrap());
    service.queue.set_limit("provider", provider).await.unwrap();
    service.ask(prompt(1, 100), 3).await;
    pass(15).await;
    assert_eq!(service.used_by(1), 400);
}

#[tokio::test(start_paused = true)]
async fn concurrent_steps_that_can_never_fit_fail_instead_of_being_snoozed() {
    let queue = Service::on(&Rig::new().queue, "100/1m", "60000/1m")
        .await
        .queue;
    let job = queue.enqueue(prompt(1, 30)).group(1);
    job.max_attempts(1).await.unwrap();

    let handle = async |job: Prompt, cx: JobContext| -> JobResult {
        let request = async || {
            cx.spend("tenant", job.estimate).await?;
            pass(1).await;
            JobResult::Ok(())
        };
        let steps = (0..5).map(|at| cx.step(format!("request {at}"), request));
        futures_util::future::try_join_all(steps).await.map(drop)
    };
    let worker = Worker::builder(&queue).only_registered().handle(handle);
    worker.build().unwrap().run_until(pass(10)).await.unwrap();

    let dead = queue.jobs().state(State::Dead).error("units for one step");
    assert_eq!(dead.count().await.unwrap(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_bulk_call_has_the_jobs_of_one_payer() {
    use goqueue_core::{
        Handler,
        bulk::{self, BulkHandler, Jobs},
    };

    #[derive(Serialize, Deserialize)]
    struct Embed;

    impl Job for Embed {
        const NAME: &'static str = "embed";
    }
    impl Handler for Embed {
        async fn handle(self, cx: JobContext) -> JobResult {
            bulk::handle::<Self>(cx, 10, Duration::from_secs(1)).await
        }
    }
    impl BulkHandler for Embed {
        async fn handle_all(jobs: Jobs<Self>) -> JobResult {
            let units = 10 * jobs.len() as u64;
            jobs.context(0).spend("tenant", units).await.map(drop)
        }
    }

    let service = Service::on(&Rig::new().queue, "100/30d", "60000/1m").await;
    for tenant in [1, 2, 2, 3, 2] {
        service.queue.enqueue(Embed).group(tenant).await.unwrap();
    }
    let worker = Worker::builder(&service.queue).only_registered();
    let worker = worker.register::<Embed>().build().unwrap();
    worker.run_until(pass(10)).await.unwrap();

    for (tenant, units) in [(1, 10), (2, 30), (3, 10)] {
        assert_eq!(service.counted(tenant).await, units);
    }
}

#[tokio::test(start_paused = true)]
async fn an_idle_group_is_listed_while_it_has_its_own_budget() {
    let service = Service::on(&Rig::new().queue, "100/30d", "60000/1m").await;
    let queue = &service.queue;
    let more = "500/30d".parse().unwrap();
    queue.set_budget("tenant", "1", more).await.unwrap();
    service.start();
    service.ask(prompt(1, 30), 1).await;
    service.ask(prompt(2, 30), 1).await;
    pass(5).await;

    let listed = queue.groups("default", 20).await.unwrap().groups;
    let used = listed.iter().map(|one| (&*one.key, one.budgets[0].used));
    assert_eq!(Vec::from_iter(used), [("1", 30)]);

    queue.reset_budget("tenant", "1").await.unwrap();
    assert_eq!(queue.groups("default", 20).await.unwrap().groups, []);
}
