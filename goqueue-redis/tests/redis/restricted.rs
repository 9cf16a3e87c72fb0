//! Servers and users that lack something.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use goqueue_core::{
    Config, Queue,
    driver::{Driver, FindingStatus, Inspect, JobState, PageRequest, Polling},
    worker::HealthStatus,
};
use goqueue_redis::RedisDriver;

use crate::support::*;

/// Checks that a worker stops with an error that names the command, and has taken no job.
async fn is_refused(url: &str, command: &str) {
    let handle = Queue::new(connect(url).await);
    let error = guarded(worker(&handle).run()).await.unwrap_err();
    let text = error.to_string();
    assert!(
        error.is_fatal() && text.to_uppercase().contains(command),
        "{text}"
    );
}

#[tokio::test]
async fn a_worker_names_the_command_that_its_user_lacks() {
    let server = Server::start().await;
    let admin = connect(&server.url()).await;
    admin.push(vec![job("default", "x")]).await.unwrap();
    let (keys, url) = (server.keys().await, server.url().replace("//", "//app:pw@"));
    for command in ["LTRIM", "ZREM", "DEL", "TIME", "MGET", "EVAL", "EVALSHA"] {
        server
            .ask(&format!(
                "ACL SETUSER app reset on >pw ~* &* +@all -{command}"
            ))
            .await;
        is_refused(&url, command).await;
        let findings = goqueue_redis::diagnose(config(&url, "")).await;
        let names_it = |finding: &goqueue_core::driver::Finding| {
            finding.status == FindingStatus::Problem
                && finding.found.to_uppercase().contains(command)
        };
        assert!(findings.iter().any(names_it), "{command}: {findings:#?}");
    }
    let stats = admin.stats(&queue("default")).await.unwrap();
    assert_eq!((stats.ready, stats.running), (1, 0));
    let mut left = server.keys().await;
    left.retain(|key| key.contains("{default}") || key.ends_with(":probe"));
    assert_eq!(left, keys[1..]);
}

#[tokio::test]
async fn a_worker_names_a_renamed_command() {
    for command in ["HSET", "EVALSHA"] {
        let server = Server::with(&["--rename-command", command, "OTHER"]).await;
        is_refused(&server.url(), command).await;
    }
}

#[tokio::test]
async fn a_user_who_only_reads_can_still_do_so() {
    let server = Server::start().await;
    let admin = connect(&server.url()).await;
    admin.push(vec![job("q", "x")]).await.unwrap();
    server
        .ask("ACL SETUSER app on >pw ~* +@read +@scripting +@connection +time")
        .await;
    let reader = connect(&server.url().replace("//", "//app:pw@")).await;
    assert_eq!(reader.stats(&queue("q")).await.unwrap().ready, 1);
    let reader = Queue::new(reader);
    assert!(reader.paused("q").await.unwrap().is_none() && reader.health().await.is_healthy());
}

#[tokio::test]
async fn a_replica_can_be_read_unless_it_would_accept_jobs() {
    let server = Server::start().await;
    let (primary, name) = (connect(&server.url()).await, queue("q"));
    let jobs = vec![job("q", "dead"), job("q", "ready")];
    let ready = jobs[1].id;
    primary.push(jobs).await.unwrap();
    let lease = &take(&primary, "q", 1).await[0].lease;
    primary
        .settle(vec![settled(lease, dead("no"))])
        .await
        .unwrap();
    // It becomes due, and no worker moves it.
    let mut due = job("q", "due");
    due.delay = std::time::Duration::from_millis(1);
    primary.push(vec![due]).await.unwrap();
    until(async || primary.stats(&name).await.unwrap().ready == 2).await;
    // It keeps its data while the primary does not answer.
    server
        .ask(&format!("REPLICAOF 127.0.0.1 {}", free_port()))
        .await;

    let reader = connect(&server.url()).await;
    let error = reader.push(vec![job("q", "x")]).await.unwrap_err();
    assert!(error.to_string().contains("read-only replica"), "{error}");
    assert_eq!(reader.queues().await.unwrap(), [queue("q")]);
    assert_eq!(reader.stats(&name).await.unwrap().ready, 2);
    for (state, jobs) in [
        (JobState::Ready, 2),
        (JobState::Scheduled, 0),
        (JobState::Running, 0),
    ] {
        let page = reader.peek(&name, state, PageRequest::first(9)).await;
        assert_eq!(page.unwrap().items.len(), jobs, "{state}");
    }
    let blocking = reader.blocking().unwrap();
    blocking.ready_counts(&name, &[]).await.unwrap();
    assert!(blocking.standing(&name, ready).await.unwrap().is_some());
    assert!(blocking.group_ids(&name, 9).await.unwrap().0.is_empty());
    let letters = reader.dead_letters(&name, PageRequest::first(9)).await;
    assert_eq!(letters.unwrap().items.len(), 1);
    let reader = Queue::new(reader);
    assert!(reader.paused("q").await.unwrap().is_none());
    assert!(reader.schedules().await.unwrap().is_empty());
    assert!(reader.limits().await.unwrap().is_empty());
    assert!(reader.steps(ready).await.unwrap().is_empty());
    assert!(
        reader
            .batches(PageRequest::first(9))
            .await
            .unwrap()
            .items
            .is_empty()
    );
    assert!(reader.fleet().await.unwrap().workers.is_empty());
    assert!(reader.job("q", ready).info().await.unwrap().is_some());

    server.ask("CONFIG SET replica-read-only no").await;
    let error = RedisDriver::connect(&config(&server.url(), ""))
        .await
        .unwrap_err();
    assert!(error.to_string().contains("got a replica"), "{error}");
}

#[tokio::test]
async fn a_worker_that_cannot_read_pauses_is_unhealthy_while_it_runs_jobs() {
    let server = Server::start().await;
    let queue = Queue::new(connect(&server.url()).await);
    let worker = worker(&queue);
    let handle = worker.handle();
    tokio::spawn(worker.run());
    until(async || handle.health().status == HealthStatus::Healthy).await;
    server.ask("ACL SETUSER default -mget").await;
    until(async || handle.health().status == HealthStatus::Unhealthy).await;
    queue.enqueue_raw("unknown", "{}").await.unwrap();
    until(async || handle.stats().released > 0).await;
    let health = handle.health();
    assert_eq!(health.status, HealthStatus::Unhealthy);
    assert!(health.last_error.unwrap().contains("mget"));
    server.ask("ACL SETUSER default +mget").await;
    until(async || handle.health().status == HealthStatus::Healthy).await;
}

#[tokio::test]
async fn idle_poll_applies_only_while_notifications_arrive() {
    let server = Server::start().await;
    let url = server.url().replace("//", "//app:pw@");
    let config = Config::from_toml(&format!("driver = '{url}'\nworker.idle_poll = '1h'")).unwrap();
    for lacks in ["-publish", "-subscribe", "resetchannels"] {
        server
            .ask(&format!("ACL SETUSER app reset on >pw ~* &* +@all {lacks}"))
            .await;
        server.ask("ACL LOG RESET").await;
        let (driver, producer) = (
            persist(|| RedisDriver::connect(&config)).await,
            connect(&url).await,
        );
        let (jobs, ()) = tokio::join!(guarded(driver.reserve(waiting("q", 1, HOUR))), async {
            until(async || server.ask("ACL LOG").await != redis::Value::Array(vec![])).await;
            producer.push(vec![job("q", "x")]).await.unwrap();
        });
        assert!(jobs.unwrap().len() == 1 && !driver.is_notified(&queue("q")));
        server.ask("ACL SETUSER app allchannels +@all").await;
        until(async || driver.is_notified(&queue("q"))).await;
    }
}
