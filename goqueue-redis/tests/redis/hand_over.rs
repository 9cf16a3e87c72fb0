//! Direct dispatch: a job is pushed while a reservation of the same driver waits.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use crate::support::*;
use goqueue_core::driver::{Driver, Inspect, LeaseOutcome};

async fn scripts(server: &Server) -> u64 {
    let calls = server.calls().await;
    let scripts = calls.iter().filter(|(name, _)| name.starts_with("eval"));
    scripts.map(|(_, calls)| calls).sum()
}

#[tokio::test]
async fn it_is_stored_and_handed_over_in_one_call() {
    let server = Server::start().await;
    let driver = connect(&server.url()).await;
    driver.push(vec![job("q", "first")]).await.unwrap();
    let first = take(&driver, "q", 1).await.remove(0);
    for body in ["not known to the server", "known"] {
        let waits = waits(&server, &driver, "q").await;
        server.ask("CONFIG RESETSTAT").await;
        driver.push_one(job("q", body)).await.unwrap();
        let jobs = waits.await.unwrap();
        let calls = scripts(&server).await;
        assert_eq!(bodies(&jobs), [body]);
        assert_eq!(jobs[0].attempt, 1);
        assert_eq!(driver.stats(&queue("q")).await.unwrap().running, 2);
        let settled = driver.settle(vec![ack(&jobs[0].lease)]).await.unwrap();
        assert_eq!(settled, [LeaseOutcome::Done]);
        // The first call sends the source of the script.
        let most = if body == "known" { 1 } else { 2 };
        assert_eq!(calls, most, "{body}");
    }
    driver.settle(vec![ack(&first.lease)]).await.unwrap();
    let left: Vec<_> = server.keys().await;
    let left: Vec<_> = left
        .iter()
        .filter(|key| !key.ends_with("waiting"))
        .collect();
    assert_eq!(left.len(), 1, "the names of the queues: {left:?}");
}

#[tokio::test]
async fn a_job_with_others_before_it_takes_its_turn() {
    let server = Server::start().await;
    let (driver, other) = (connect(&server.url()).await, connect(&server.url()).await);
    driver.push(vec![job("q", "to be moved")]).await.unwrap();
    let ready = server.keys().await;
    let ready = ready.iter().find(|key| key.ends_with("ready")).unwrap();
    // Hidden, and restored without a notification.
    server.ask(&format!("RENAME {ready} {ready}.aside")).await;
    let waits = waits(&server, &driver, "q").await;
    server.ask(&format!("RENAME {ready}.aside {ready}")).await;
    driver.push_one(job("q", "next")).await.unwrap();
    let jobs = waits.await.unwrap();
    assert_eq!(bodies(&jobs)[0], "to be moved");
    if jobs.len() == 1 {
        assert_eq!(bodies(&take(&other, "q", 10).await), ["next"]);
    }
}

#[tokio::test]
async fn a_full_server_refuses_it_and_nobody_gets_it() {
    let server = Server::start().await;
    let driver = connect(&server.url()).await;
    let waits = waits(&server, &driver, "q").await;
    server.ask("CONFIG SET maxmemory 1").await;
    let outcome = driver.push_one(job("q", "no room")).await;
    let told = format!("{outcome:?}");
    assert!(told.contains("OOM"), "{told}");
    assert!(!waits.is_finished());
    server.ask("CONFIG SET maxmemory 0").await;
    driver.push_one(job("q", "room")).await.unwrap();
    assert_eq!(bodies(&waits.await.unwrap()), ["room"]);
}
