//! How many calls the first page makes to the backend.

use std::sync::atomic::Ordering::Relaxed;

use super::{Access, Browser, Dashboard, Right};
use crate::{
    counting::counted,
    outages::{Mail, Server, enqueue, hang_tenant, pass},
};

/// Returns the calls of a new dashboard for its first page, five minutes into a situation.
async fn calls(situation: &str, backlog: usize) -> u64 {
    let queue = Browser::open().queue;
    Server::start(&queue, |worker| worker.concurrency(8));
    match situation {
        "idle" => enqueue(&queue, Mail::Taking(0), 10).await,
        "failing" => enqueue(&queue, Mail::Refused, 214).await,
        "tenant" => hang_tenant(&queue).await,
        "hanging" => enqueue(&queue, Mail::Hanging, 8).await,
        _ => {}
    }
    for _ in 0..backlog / 1_000 {
        enqueue(&queue, Mail::Taking(1), 1_000).await;
    }
    pass(300).await;

    let (queue, calls) = counted(&queue);
    let dashboard = Dashboard::new(&queue, Access::by(|_| Right::Read));
    Browser { queue, dashboard }.see("?").await;
    calls.load(Relaxed)
}

#[tokio::test(start_paused = true)]
async fn the_first_page_makes_few_calls_in_each_situation() {
    // Every page reads the counts, the history, the workers and the schedules.
    let idle = calls("idle", 0).await;
    assert!(idle <= 10, "{idle}");

    // Jobs add their backlog and the limits, and a problem a few pages of the jobs that explain it.
    for (situation, backlog) in [
        ("failing", 0),
        ("tenant", 0),
        ("busy", 5_000),
        ("hanging", 5_000),
    ] {
        let calls = calls(situation, backlog).await;
        assert!(calls <= idle + 13, "{situation}: {calls}");
    }
}

/// `GOQUEUE_TEST_JOBS` sets the larger backlog.
#[tokio::test(start_paused = true)]
async fn the_calls_of_the_first_page_do_not_grow_with_the_backlog() {
    let jobs = std::env::var("GOQUEUE_TEST_JOBS").map_or(50_000, |jobs| jobs.parse().unwrap());
    for situation in ["busy", "hanging"] {
        let few = calls(situation, jobs / 10).await;
        println!("{situation}: {few} calls");
        assert_eq!(calls(situation, jobs).await, few, "{situation}");
    }
}
