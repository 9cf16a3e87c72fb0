//! The driver's conformance cases on an AWS account. The README has the command.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::{
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use async_trait::async_trait;
use aws_config::{BehaviorVersion, Region};
use aws_sdk_sqs::Client;
use goqueue_conformance::{
    Case, Clause, Harness, NoServer, Store, Timing, real_time_runtime, run_all,
};
use goqueue_core::{JobId, driver::Driver};
use tokio::{runtime::Runtime, time::sleep};

use crate::support::{Kind, MINISTACK, connect, raw};

/// Names the region of the account. Without it, one case runs on the emulator.
const REGION: &str = "GOQUEUE_TEST_AWS_REGION";
const AT_ONCE: usize = 8;

/// The clauses about the calls of a driver. The core builds the others on these.
const CLAUSES: [Clause; 10] = {
    use Clause::*;
    [C1, C2, C3, C5, C6, C10, C11, C12, C14, C16]
};

#[test]
fn run_cases() {
    let unique = JobId::new().as_uuid().simple().to_string();
    let prefix = format!("goqueue-test-{}-", &unique[22..]);
    let runtime = real_time_runtime();

    let region = std::env::var(REGION).ok();
    let (client, url) = runtime.block_on(service(region.as_deref(), &prefix));
    // Nothing is created that could not be found again.
    assert!(runtime.block_on(queues(&client, &prefix)).is_empty());
    println!("creating queues that start with `{prefix}`; all cases make about 11,000 calls");

    let is_wanted = |case: &Case| match region {
        Some(_) => CLAUSES.contains(&case.clause),
        None => case.name == "a_stored_job_is_visible_to_all_clients",
    };
    let outcomes = [false, true].map(|is_fifo| {
        println!("with `sqs.fifo = {is_fifo}`:");
        let account = || Account {
            url: format!("{url}&fifo={is_fifo}"),
        };
        catch_unwind(AssertUnwindSafe(|| run_all(account, is_wanted, AT_ONCE)))
    });

    runtime.block_on(async {
        if region.is_some() {
            println!("waiting a minute, in case SQS does not list the newest queues yet");
            sleep(Duration::from_secs(60)).await;
        }
        delete_queues(&client, &prefix).await;
        assert!(region.is_some() || queues(&client, &prefix).await.is_empty());
    });

    for outcome in outcomes {
        outcome.unwrap_or_else(|panic| resume_unwind(panic));
    }
}

#[test]
fn child_entry() {
    goqueue_conformance::child_entry(&Account { url: String::new() });
}

/// Returns a client and a driver URL for the account, or else for the emulator.
async fn service(region: Option<&str>, prefix: &str) -> (Client, String) {
    let Some(region) = region else {
        let url = MINISTACK.url(Kind::Standard);
        let (_, options) = url.split_once("fifo=false&").unwrap();
        return (raw(&url), format!("sqs://us-east-1/{prefix}?{options}"));
    };

    let loader = aws_config::defaults(BehaviorVersion::latest());
    let config = loader.region(Region::new(region.to_owned())).load().await;
    (
        Client::new(&config),
        format!("sqs://{region}/{prefix}?create_queues=true"),
    )
}

async fn queues(client: &Client, prefix: &str) -> Vec<String> {
    let call = client
        .list_queues()
        .queue_name_prefix(prefix)
        .max_results(1_000);
    let urls = call.into_paginator().items().send().try_collect().await;
    urls.expect("failed to list queues; check the credentials and `sqs:ListQueues`")
}

async fn delete_queues(client: &Client, prefix: &str) {
    let urls = queues(client, prefix).await;
    let mut left = Vec::new();
    for url in &urls {
        if client.delete_queue().queue_url(url).send().await.is_err() {
            left.push(url);
        }
    }

    assert!(
        left.is_empty(),
        "failed to delete {left:#?}; check `sqs:DeleteQueue`"
    );
    assert!(!urls.is_empty(), "no case has created a queue");
    println!("deleted {} queues", urls.len());
}

/// Gives each store a prefix within that of the URL.
struct Account {
    url: String,
}

#[async_trait]
impl Harness for Account {
    fn name(&self) -> &str {
        "account"
    }

    fn runtime(&self) -> Runtime {
        real_time_runtime()
    }

    fn timing(&self) -> Timing {
        Timing::REAL
    }

    async fn store(&self) -> Store {
        static STORES: AtomicUsize = AtomicUsize::new(0);
        let number = STORES.fetch_add(1, Ordering::Relaxed);
        Store::new(self.url.replacen('?', &format!("{number}-?"), 1))
    }

    async fn connect(&self, store: &Store) -> Arc<dyn Driver> {
        Arc::new(connect(store.as_str()).await)
    }

    async fn restart_server(&self, _: &Store) -> Result<(), NoServer> {
        Err(NoServer)
    }
}
