//! Producers and workers with the policy of the README and the habits of the real service.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex},
};

use futures_util::future::join_all;
use goqueue_conformance::MemoryDriver;
use goqueue_core::{
    Handler, Job, JobContext, JobError, JobResult, Queue, Worker,
    driver::{
        Driver, Inspect, NewJob, PushOutcome, QueueShare, ReserveRequest, Settlement, Verdict,
    },
    limit::Limit,
};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::{
    dead_letters::{listed, make_dead_letters},
    support::*,
};

const KINDS: [Kind; 2] = [Kind::Standard, Kind::Fifo];

/// Number 0 becomes a dead letter.
#[derive(Serialize, Deserialize)]
struct Numbered(usize);

impl Job for Numbered {
    const NAME: &'static str = "numbered";
    const QUEUE: &'static str = "q";
}

impl Handler for Numbered {
    async fn handle(self, cx: JobContext) -> JobResult {
        cx.state::<Runs>()?.0.lock().unwrap().push(self.0);
        if self.0 == 0 {
            return Err(JobError::permanent("no hope"));
        }
        Ok(())
    }
}

#[derive(Clone, Default)]
struct Runs(Arc<Mutex<Vec<usize>>>);

impl Runs {
    fn worker(&self, queue: &Queue) -> Worker {
        let builder = Worker::builder(queue)
            .only_registered()
            .register::<Numbered>();
        builder.state(self.clone()).concurrency(4).build().unwrap()
    }

    fn all(&self) -> Vec<usize> {
        self.0.lock().unwrap().clone()
    }

    fn distinct(&self) -> usize {
        BTreeSet::from_iter(self.all()).len()
    }
}

#[tokio::test]
async fn a_producer_and_a_worker_lose_no_job_and_keep_the_order_of_a_key() {
    let run = async |kind| {
        let url = MINISTACK.url(kind);
        let proxy = Proxy::strict(&url, 1).await;
        proxy.enforce(Policy::of_readme(&url).without("sqs:ListQueues"));
        let queue = client(&proxy.through(&url)).await;

        queue.enqueue_all((0..30).map(Numbered)).await.unwrap();
        for number in 30..40 {
            let mut job = queue.enqueue(Numbered(number));
            if kind == Kind::Fifo {
                job = job.ordering_key("k");
            }
            job.await.unwrap();
        }

        let runs = Runs::default();
        runs.worker(&queue)
            .run_until(until(|| runs.distinct() == 40))
            .await
            .unwrap();
        assert_eq!(listed(&connect(&url).await).await.len(), 1);
        runs.all()
    };

    let (_, mut fifo) = tokio::join!(run(Kind::Standard), run(Kind::Fifo));
    assert_eq!(fifo.len(), 40);
    fifo.retain(|number| *number >= 30);
    assert!(fifo.is_sorted(), "{fifo:?}");
}

#[tokio::test]
async fn a_drain_leaves_no_due_job() {
    let run = async |kind, has_limit| {
        let url = MINISTACK.url(kind);
        let proxy = Proxy::strict(&url, 2).await;
        let mut queue = client(&proxy.through(&url)).await;
        if has_limit {
            queue = queue.with_state(Arc::new(MemoryDriver::new()));
            queue
                .set_limit("one", Limit::new(["q"]).concurrency(1))
                .await
                .unwrap();
        }
        queue.enqueue_all((1..=12).map(Numbered)).await.unwrap();

        let runs = Runs::default();
        runs.worker(&queue).drain().await.unwrap();
        assert_eq!(runs.distinct(), 12);

        let last = proxy.requests("ReceiveMessage").pop().unwrap();
        assert_eq!(last["WaitTimeSeconds"], 1);
    };
    join_all(
        KINDS
            .into_iter()
            .flat_map(|kind| [run(kind, false), run(kind, true)]),
    )
    .await;
}

/// Fails the first entry of the next send, and claims to have stored the given ones.
fn failed_entry(stored: &[&str]) -> Instead {
    let stored = stored
        .iter()
        .map(|id| json!({ "Id": id, "MessageId": "m" }));
    let body = json!({
        "Successful": Vec::from_iter(stored),
        "Failed": [{ "Id": "0", "SenderFault": false, "Code": "InternalError" }],
    });
    Instead {
        action: "SendMessageBatch",
        status: "200 OK",
        body: body.to_string(),
        times: 1,
    }
}

#[tokio::test]
async fn a_failed_send_and_a_failed_entry_are_retried() {
    let failed_call = Instead {
        status: "503 Service Unavailable",
        body: "{}".into(),
        ..failed_entry(&[])
    };
    for kind in KINDS {
        let url = MINISTACK.url(kind);
        let proxy = Proxy::before(&url).await;
        let queue = client(&proxy.through(&url)).await;

        for failure in [failed_call.clone(), failed_entry(&[])] {
            proxy.answer(failure);
            queue.enqueue(Numbered(1)).await.unwrap();
        }
        assert_eq!(take(&connect(&url).await, "q", 9).await.len(), 2);
    }
}

#[tokio::test]
async fn an_entry_is_not_retried_behind_a_later_job_of_its_key() {
    let url = MINISTACK.url(Kind::Fifo);
    let proxy = Proxy::before(&url).await;
    let driver = connect(&proxy.through(&url)).await;
    let keyed = |key: &str| NewJob {
        ordering_key: Some(key.into()),
        ..job("q", "body")
    };

    for (later, is_retried) in [("a", false), ("b", true)] {
        proxy.answer(failed_entry(&["1"]));
        let outcomes = driver.push(vec![keyed("a"), keyed(later)]).await.unwrap();
        assert_eq!(
            matches!(outcomes[0], PushOutcome::Stored),
            is_retried,
            "{outcomes:?}"
        );
    }
}

#[tokio::test]
async fn a_producer_and_a_worker_name_a_missing_permission() {
    for kind in KINDS {
        for action in [
            "sqs:CreateQueue",
            "sqs:SendMessage",
            "sqs:ReceiveMessage",
            "sqs:ChangeMessageVisibility",
            "sqs:DeleteMessage",
        ] {
            let url = MINISTACK.url(kind);
            let proxy = Proxy::before(&url).await;
            proxy.enforce(Policy::of_readme(&url).without(action));

            let backend = client(&proxy.through(&url)).await;
            let error = enqueue_and_finish(&backend).await.unwrap_err().to_string();
            assert!(
                error.contains(action) && error.contains(&on_sqs(&url, "q")),
                "{error}"
            );
        }
    }
}

/// Makes the calls of a producer and a worker, which would only log most of their errors.
async fn enqueue_and_finish(backend: &Queue) -> goqueue_core::Result<()> {
    backend.enqueue(Numbered(1)).await?;

    let driver = backend.driver();
    let request = ReserveRequest::new(vec![QueueShare::new(queue("q"), 1)], 1, LEASE);
    let lease = driver.reserve(request).await?.remove(0).lease;
    driver.extend(vec![lease.clone()], LEASE).await?;

    let verdict = dead("no hope");
    driver.settle(vec![Settlement { lease, verdict }]).await?;
    Ok(())
}

#[tokio::test]
async fn a_listing_is_partial_if_another_process_hides_dead_letters() {
    let url = MINISTACK.url(Kind::Standard);
    let driver = connect(&url).await;
    make_dead_letters(&driver, 3).await;
    let receive = raw(&url)
        .receive_message()
        .queue_url(url_of(&url, "q-dead").await);
    receive.visibility_timeout(600).send().await.unwrap();

    assert_eq!(listed(&driver).await.len(), 2);
}

/// The calls are made one after another, so the seed decides everything.
#[tokio::test]
async fn the_proxy_shows_each_habit() {
    let url = MINISTACK.url(Kind::Standard);
    let proxy = Proxy::strict(&url, 3).await;
    let driver = connect(&proxy.through(&url)).await;

    let mut old_counts = 0;
    for sent in [10, 20, 30, 40] {
        let jobs = (sent - 10..sent).map(|number| job("q", format!("{number:02}")));
        driver.push(jobs.collect()).await.unwrap();
        old_counts += u32::from(driver.stats(&queue("q")).await.unwrap().ready < sent);
    }
    assert!(old_counts > 0);
    assert!(
        proxy.requests("SendMessageBatch").len() > 4,
        "no send has failed"
    );

    let mut bodies = Vec::new();
    let mut empty_polls = 0;
    let mut copies = 0;
    while bodies.len() < 40 {
        let Some(job) = take(&driver, "q", 1).await.pop() else {
            empty_polls += 1;
            continue;
        };
        settle(&driver, &job.lease, Verdict::Ack).await;
        if bodies.contains(&job.body) {
            copies += 1;
        } else {
            bodies.push(job.body);
        }
    }
    assert!(empty_polls > 0 && copies > 0 && !bodies.is_sorted());
}

#[tokio::test]
async fn a_drain_does_without_a_default_queue_that_is_missing_or_denied() {
    for denied in ["default", "other"] {
        let url = MINISTACK.url(Kind::Standard);
        client(&url)
            .await
            .enqueue_all((1..10).map(Numbered))
            .await
            .unwrap();

        let proxy = Proxy::strict(&url, 1).await;
        proxy.enforce(Policy::of_readme(&url).without_on("sqs:GetQueueUrl", denied));
        let url = proxy
            .through(&url)
            .replace("create_queues=true", "create_queues=false");

        let runs = Runs::default();
        runs.worker(&client(&url).await).drain().await.unwrap();
        assert_eq!(runs.distinct(), 9);

        let queue = client(&url).await;
        let only_default = Worker::builder(&queue)
            .register::<Numbered>()
            .queue("default", 1);
        let error = only_default.build().unwrap().drain().await.unwrap_err();
        assert!(error.to_string().contains("default"), "{error}");
    }
}
