//! Concurrent, slow and cancelled operations on dead letters.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::collections::BTreeSet;

use crate::support::*;
use goqueue_core::{
    JobId,
    driver::{Driver, Inspect, NewJob, PageRequest, Selection, Settlement},
};
use goqueue_sqs::SqsDriver;

const KINDS: [Kind; 2] = [Kind::Standard, Kind::Fifo];

/// Creates dead letters, and returns the ids of their jobs.
pub(crate) async fn make_dead_letters(driver: &SqsDriver, count: usize) -> BTreeSet<JobId> {
    let jobs: Vec<NewJob> = (0..count).map(|_| job("q", "body")).collect();
    let ids = jobs.iter().map(|job| job.id).collect();
    die(driver, jobs).await;
    ids
}

async fn die(driver: &SqsDriver, jobs: Vec<NewJob>) {
    let count = jobs.len();
    driver.push(jobs).await.unwrap();
    dead_letter(driver, count).await;
}

async fn dead_letter(driver: &SqsDriver, mut left: usize) {
    while left > 0 {
        let taken = take(driver, "q", 10).await;
        left -= taken.len();
        let settlements = taken.into_iter().map(|job| Settlement {
            lease: job.lease,
            verdict: dead("no hope"),
        });
        driver.settle(settlements.collect()).await.unwrap();
    }
}

pub(crate) async fn listed(driver: &SqsDriver) -> BTreeSet<JobId> {
    let page = PageRequest::first(10_000);
    let letters = driver.dead_letters(&queue("q"), page).await.unwrap();
    letters.items.into_iter().map(|letter| letter.id).collect()
}

/// Reserves every ready job.
pub(crate) async fn taken(driver: &SqsDriver) -> BTreeSet<JobId> {
    let mut ids = BTreeSet::new();
    while driver.stats(&queue("q")).await.unwrap().ready > 0 {
        let jobs = take(driver, "q", 10).await;
        ids.extend(jobs.into_iter().map(|job| job.lease.id));
    }
    ids
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_that_fails_again_during_a_requeue_keeps_its_new_dead_letter() {
    for kind in KINDS {
        let url = MINISTACK.url(kind);
        let driver = connect(&url).await;
        let all = make_dead_letters(&driver, 15).await;
        let proxy = Proxy::before(&url).await;
        let (slow, name) = (connect(&proxy.through(&url)).await, queue("q"));
        let second_batch = proxy.hold("ReceiveMessage", 1);
        let fail_again = async {
            let held = second_batch.await.unwrap();
            dead_letter(&driver, 10).await;
            held.send(()).unwrap();
        };
        let (requeued, ()) = tokio::join!(slow.requeue_dead(&name, Selection::All), fail_again);
        assert_eq!(requeued.unwrap(), 15, "each once");
        let mut left = listed(&driver).await;
        assert_eq!(left.len(), 10);
        left.extend(taken(&driver).await);
        assert_eq!(left, all);
        driver.close().await.unwrap();
    }
}

#[tokio::test]
async fn a_second_dead_letter_of_a_job_goes_with_the_first() {
    let name = queue("q");
    for is_requeue in [true, false] {
        let driver = connect(&MINISTACK.url(Kind::Standard)).await;
        let first = job("q", "body");
        // As after a lost response.
        let second = first.clone();
        let which = Selection::Ids(vec![first.id]);
        die(&driver, vec![first, second]).await;
        assert_eq!(driver.stats(&name).await.unwrap().dead, 2);
        let done = if is_requeue {
            driver.requeue_dead(&name, which).await.unwrap()
        } else {
            driver.delete_dead(&name, which).await.unwrap()
        };
        let stats = driver.stats(&name).await.unwrap();
        let ready = u64::from(is_requeue);
        assert_eq!((done, stats.ready, stats.dead), (1, ready, 0));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cancelled_call_leaves_each_job_in_one_queue_and_visible() {
    tokio::join!(cancel_calls(Kind::Standard), cancel_calls(Kind::Fifo));
}

async fn cancel_calls(kind: Kind) {
    const COUNT: usize = 27;
    let url = MINISTACK.url(kind);
    let maker = connect(&url).await;
    let all = make_dead_letters(&maker, COUNT).await;
    let (proxy, name) = (Proxy::before(&url).await, queue("q"));
    let every_other = || Some(Selection::Ids(all.iter().copied().step_by(2).collect()));
    for (during, which) in [
        ("ReceiveMessage", None),
        ("ChangeMessageVisibilityBatch", None),
        ("SendMessageBatch", every_other()),
        ("ReceiveMessage", Some(Selection::All)),
        ("DeleteMessageBatch", Some(Selection::All)),
    ] {
        let driver = connect(&proxy.through(&url)).await;
        let call = async {
            match which {
                Some(which) => drop(driver.requeue_dead(&name, which).await),
                None => drop(listed(&driver).await),
            }
        };
        let held = tokio::select! {
            held = proxy.hold(during, 0) => held.unwrap(),
            () = call => panic!("it ended without {during}"),
        };
        held.send(()).unwrap();
        driver.close().await.unwrap();
        let stats = maker.stats(&name).await.unwrap();
        assert_eq!(stats.ready + stats.dead, COUNT as u64, "{stats:?}");
        let shown = listed(&maker).await;
        assert_eq!(shown.len() as u64, stats.dead, "some are hidden");
        assert!(stats.dead > 0, "it was not cancelled");
    }
    maker.requeue_dead(&name, Selection::All).await.unwrap();
    assert_eq!(taken(&maker).await, all);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_listing_makes_dead_letters_visible_again() {
    for kind in KINDS {
        let driver = connect(&MINISTACK.url(kind)).await;
        let all = make_dead_letters(&driver, 25).await;
        for _ in 0..3 {
            assert_eq!(listed(&driver).await, all);
        }
        let id = *all.first().unwrap();
        let found = driver.dead_letter(&queue("q"), id).await.unwrap();
        assert_eq!(found.map(|letter| letter.id), Some(id));
        assert_eq!(listed(&driver).await, all);
    }
}
