//! The shop of `docs/src/fixing-failing-jobs.md`, and its four incidents. The tests in `rigs/http`
//! use it too.
//!
//! Each incident has a second tenant whose names begin like those of the first.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::api::{
    Handler, Job, JobContext, JobError, JobResult, Queue, RetryPolicy, Worker, Workflow,
};

const WEEK: Duration = Duration::from_secs(7 * 24 * 3600);
pub(crate) const FLOOD: u64 = 1_200;

struct IsBroken(bool);

#[derive(Serialize, Deserialize)]
struct Fulfil {
    order: u64,
    is_large: bool,
}

impl Job for Fulfil {
    const NAME: &'static str = "order.fulfil";
    const QUEUE: &'static str = "orders";
}

impl Handler for Fulfil {
    async fn handle(self, cx: JobContext) -> JobResult {
        let Self { order, is_large } = self;
        let charge = || async {
            match is_large && cx.attempt() == 1 {
                true => Err(JobError::from("the bank answered 503")),
                false => Ok(format!("receipt-{order}")),
            }
        };
        cx.step("charge", charge).await?;
        if is_large {
            let key = format!("approved:{order}");
            cx.wait_for::<serde_json::Value>(key, WEEK).await?;
        }
        cx.call::<String>("ship", Parcel { order }).await.map(drop)
    }
}

#[derive(Serialize, Deserialize)]
struct Parcel {
    order: u64,
}

impl Job for Parcel {
    const NAME: &'static str = "parcel.send";
    const QUEUE: &'static str = "shipping";
}

impl Handler for Parcel {
    async fn handle(self, cx: JobContext) -> JobResult {
        match cx.state::<IsBroken>()?.0 {
            true => Err(JobError::permanent("unknown field `zip`")),
            false => cx.output(&format!("parcel-{}", self.order)),
        }
    }
}

/// Waits for the signal with this key, if there is one.
#[derive(Serialize, Deserialize)]
struct Invoice(Option<String>);

impl Job for Invoice {
    const NAME: &'static str = "invoice.step";
    const QUEUE: &'static str = "orders";
}

impl Handler for Invoice {
    async fn handle(self, cx: JobContext) -> JobResult {
        match self.0 {
            Some(key) => cx.wait_for::<bool>(key, WEEK).await.map(drop),
            None => Ok(()),
        }
    }
}

/// Runs all orders and parcels that are due.
pub(crate) async fn work(queue: &Queue, is_broken: bool) {
    loop {
        let worker = Worker::builder(queue).only_registered().concurrency(1);
        let worker = worker
            .register::<Fulfil>()
            .register::<Parcel>()
            .register::<Invoice>();
        let worker = worker.state(IsBroken(is_broken));
        let worker = worker.retry(RetryPolicy::constant(Duration::ZERO));
        if worker.build().unwrap().drain().await.unwrap().finished == 0 {
            return;
        }
    }
}

async fn order(queue: &Queue, customer: u64, order: u64, is_large: bool) {
    let job = queue.enqueue(Fulfil { order, is_large });
    let job = job.tag(format!("customer:{customer}"));
    job.tag(format!("order:{order}")).await.unwrap();
}

/// Two orders of customer 7 and one of customer 71 die, each with its parcel.
pub(crate) async fn bad_deploy(queue: &Queue) {
    for (customer, number) in [(7, 1), (7, 2), (71, 3)] {
        order(queue, customer, number, false).await;
        work(queue, true).await;
    }
}

/// The group `acme` has [`FLOOD`] jobs, and `acme-eu` three.
pub(crate) async fn flood(queue: &Queue) {
    for (tenant, jobs) in [("acme", FLOOD), ("acme-eu", 3)] {
        let export = |page| queue.enqueue_raw("report.export", serde_json::json!({ "page": page }));
        let jobs = (0..jobs).map(|page| {
            export(page)
                .queue("exports")
                .group(tenant)
                .tag(format!("tenant:{tenant}"))
        });
        queue.enqueue_each(jobs.collect()).await.unwrap();
    }
}

/// The workflows of the customers 7 and 71 wait for their reviews.
pub(crate) async fn stuck_workflows(queue: &Queue) -> [Workflow; 2] {
    let begin = async |customer: u64| {
        let mut flow = queue
            .workflow("monthly invoice")
            .tag(format!("customer:{customer}"));
        let draft = flow.add("draft", Invoice(None)).id();
        let review = Invoice(Some(format!("reviewed:{customer}")));
        let review = flow.add("review", review).after(draft).id();
        flow.add("send", Invoice(None)).after(review);
        flow.enqueue().await.unwrap()
    };
    let flows = [begin(7).await, begin(71).await];
    work(queue, false).await;
    flows
}

/// The orders 4711 and 47110 fail once, are approved, and are shipped.
pub(crate) async fn finished_orders(queue: &Queue) {
    for (customer, number) in [(7, 4711), (71, 47110)] {
        order(queue, customer, number, true).await;
        work(queue, false).await;
        let approval = serde_json::json!({ "by": "sales" });
        queue
            .signal(format!("approved:{number}"), approval)
            .await
            .unwrap();
        work(queue, false).await;
    }
}
