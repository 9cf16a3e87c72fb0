//! Server faults, and how the driver recovers.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::time::Duration;

use crate::support::*;
use goqueue_core::{
    dead_letter::DeadReason,
    driver::{
        Driver, Inspect, LeaseOutcome, Record, RecordKey, RecordWrite, Settlement, StateStore,
        Verdict, WriteCondition, WriteOutcome,
    },
};
use tokio::time::{Instant, sleep};

#[tokio::test]
async fn a_lost_script_cache_is_not_noticed() {
    let server = Server::start().await;
    let driver = connect(&server.url()).await;
    for round in 0..3 {
        driver
            .push(vec![job("q", format!("{round}"))])
            .await
            .unwrap();
        server.ask("SCRIPT FLUSH").await;
        let taken = take(&driver, "q", 1).await;
        server.ask("SCRIPT FLUSH").await;
        assert_eq!(
            driver.settle(vec![ack(&taken[0].lease)]).await.unwrap(),
            [LeaseOutcome::Done]
        );
        server.ask("SCRIPT FLUSH").await;
        driver.maintain(&[queue("q")]).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restarted_server_is_gone_on_with() {
    let mut server = Server::start().await;
    let driver = connect(&server.url()).await;
    driver
        .push(vec![job("q", "before"), job("q", "held")])
        .await
        .unwrap();
    let held = take(&driver, "q", 1).await;
    let waits = {
        let driver = driver.clone();
        tokio::spawn(async move { persist(|| driver.reserve(waiting("other", 1, GUARD))).await })
    };
    sleep(Duration::from_millis(200)).await;
    server.kill();
    let error = driver.push(vec![job("q", "lost")]).await.unwrap_err();
    assert!(error.is_transient(), "{error}");
    assert!(driver.ping().await.unwrap_err().is_transient());
    server.resume().await;

    // The first calls after the restart succeed without help.
    driver
        .push(vec![job("q", "after"), job("other", "woken")])
        .await
        .unwrap();
    driver.ping().await.unwrap();
    assert_eq!(
        driver.settle(vec![ack(&held[0].lease)]).await.unwrap(),
        [LeaseOutcome::Done]
    );
    assert_eq!(bodies(&take(&driver, "q", 5).await), ["held", "after"]);
    assert_eq!(bodies(&waits.await.unwrap()), ["woken"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_is_still_loading_is_waited_for() {
    // Loading would take over half a minute, in which the server responds with `LOADING` now and
    // then.
    let mut server = Server::with(&["--key-load-delay", "600"]).await;
    let driver = connect(&server.url()).await;
    driver.push(vec![job("q", "x")]).await.unwrap();
    let fill = "for n = 1, 60000 do redis.call('INCR', 'filler') end";
    server.run(redis::cmd("EVAL").arg(fill).arg(0)).await;
    server.kill();
    server.launch();
    // First the connection is refused, then the server is loading; both are transient.
    until(async || {
        let error = driver.ping().await.unwrap_err();
        assert!(error.is_transient(), "{error}");
        error.to_string().contains("loading")
    })
    .await;
    server.kill();
    server.args.clear();
    server.launch();
    persist(|| driver.ping()).await;
    assert_eq!(bodies(&take(&driver, "q", 3).await), ["x"]);
}

#[tokio::test]
async fn a_full_server_refuses_jobs_and_lets_workers_empty_it() {
    let server = Server::start().await;
    let driver = connect(&server.url()).await;
    let mut jobs: Vec<_> = (0..300)
        .map(|n| job("q", vec![b'0' + (n % 10) as u8; 4_000]))
        .collect();
    jobs[0].ordering_key = Some("k".into());
    driver.push(jobs).await.unwrap();
    let mut late = job("q", "late");
    late.delay = Duration::from_millis(1);
    driver.push(vec![late]).await.unwrap();
    server.ask("CONFIG SET maxmemory 1mb").await;

    for outcome in [
        driver.push(vec![job("q", "x")]).await,
        driver
            .push(vec![{
                let mut keyed = job("q", "x");
                keyed.ordering_key = Some("k".into());
                keyed
            }])
            .await,
    ] {
        let error = outcome.unwrap_err();
        assert!(error.is_transient());
        assert!(
            error.to_string().contains("the server is out of memory"),
            "{error}"
        );
    }

    // The outcome of a tracked job.
    let outcome = RecordWrite {
        expires_in: Some(LEASE),
        ..RecordWrite::new(
            RecordKey::new("job", "id"),
            WriteCondition::Absent,
            Some(Record::new("done")),
        )
    };
    let written = driver.write(vec![outcome]).await.unwrap();
    assert_eq!(written, [WriteOutcome::Done]);

    let mut done = 0;
    while done < 301 {
        let taken = driver.reserve(waiting("q", 50, GUARD)).await.unwrap();
        assert!(!taken.is_empty(), "after {done}");
        let leases = taken.iter().map(|job| job.lease.clone()).collect();
        assert!(
            driver
                .extend(leases, LEASE)
                .await
                .unwrap()
                .iter()
                .all(|o| *o == LeaseOutcome::Done)
        );
        let verdict = |n: usize| match n {
            0 => Verdict::Dead {
                reason: DeadReason::Permanent,
                error: "no".into(),
            },
            1 => Verdict::Retry {
                delay: Duration::ZERO,
                error: "again".into(),
            },
            2 => Verdict::Release {
                delay: Duration::from_millis(1),
            },
            _ => Verdict::Ack,
        };
        let settlements = taken.iter().enumerate().map(|(n, job)| Settlement {
            lease: job.lease.clone(),
            verdict: if done == 0 { verdict(n) } else { Verdict::Ack },
        });
        let outcomes = driver.settle(settlements.collect()).await.unwrap();
        assert!(
            outcomes
                .iter()
                .all(|outcome| *outcome == LeaseOutcome::Done)
        );
        done += taken.len() - if done == 0 { 2 } else { 0 };
        driver.maintain(&[queue("q")]).await.unwrap();
    }
    assert_eq!(driver.stats(&queue("q")).await.unwrap().dead, 1);
    let waits = driver
        .reserve(waiting("q", 1, Duration::from_millis(100)))
        .await
        .unwrap();
    assert!(waits.is_empty(), "a worker may wait on a full server");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_became_a_replica_is_waited_for() {
    let (server, other) = (Server::start().await, Server::start().await);
    other.freeze();
    let driver = connect(&server.url()).await;
    driver.push(vec![job("q", "x")]).await.unwrap();
    // The replica needs a master address, and keeps serving its data.
    server
        .ask(&format!("REPLICAOF 127.0.0.1 {}", other.port))
        .await;
    let error = driver.push(vec![job("q", "y")]).await.unwrap_err();
    assert!(error.is_transient(), "{error}");
    assert!(error.to_string().contains("read-only replica"), "{error}");
    assert!(
        driver
            .reserve(request("q", 1))
            .await
            .unwrap_err()
            .is_transient()
    );
    server.ask("REPLICAOF NO ONE").await;
    driver.push(vec![job("q", "y")]).await.unwrap();
    assert_eq!(bodies(&take(&driver, "q", 5).await), ["x", "y"]);
    drop(other);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failover_behind_one_address_is_followed() {
    let (old, new) = (Server::start().await, Server::start().await);
    let proxy = line_to(old.port).await;
    let driver = connect(&url_through(&proxy)).await;
    driver.push(vec![job("q", "x")]).await.unwrap();
    // The address now leads to the new master, while the old one, a replica, keeps its connections.
    old.ask(&format!("REPLICAOF 127.0.0.1 {}", new.port)).await;
    proxy.lead_to(format!("127.0.0.1:{}", new.port));
    driver.push(vec![job("q", "y")]).await.unwrap();
    assert_eq!(bodies(&take(&driver, "q", 5).await), ["y"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_reply_loses_no_job_and_stores_none_twice() {
    let server = Server::start().await;
    let proxy = line_to(server.port).await;
    let driver = connect(&url_through(&proxy)).await;
    driver.push(vec![job("q", "warm")]).await.unwrap();
    let warm = take(&driver, "q", 1).await;
    driver.settle(vec![ack(&warm[0].lease)]).await.unwrap();

    // A push: a transient error, and one stored job.
    proxy.lose_replies(1);
    let error = driver.push(vec![job("q", "x")]).await.unwrap_err();
    assert!(error.is_transient(), "{error}");
    let q = queue("q");
    assert_eq!(persist(|| driver.stats(&q)).await.ready, 1);

    // A reservation: the job is redelivered when its lease expires, with the delivery counted.
    proxy.lose_replies(1);
    let mut short = request("q", 1);
    short.lease = Duration::from_millis(300);
    let began = Instant::now();
    assert!(driver.reserve(short).await.unwrap_err().is_transient());
    let again = persist(|| driver.reserve(waiting("q", 1, GUARD))).await;
    assert!(
        began.elapsed() >= Duration::from_millis(300),
        "a live lease keeps others out"
    );
    assert_eq!((bodies(&again), again[0].attempt), (vec!["x".into()], 2));

    // A settlement: a retry reports the lease as lost, and nothing happens twice.
    proxy.lose_replies(1);
    assert!(
        driver
            .settle(vec![ack(&again[0].lease)])
            .await
            .unwrap_err()
            .is_transient()
    );
    let repeated = persist(|| driver.settle(vec![ack(&again[0].lease)])).await;
    assert_eq!(repeated, [LeaseOutcome::Lost]);
    assert_eq!(server.keys().await, ["goqueue:queues"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cut_line_fails_and_comes_back() {
    let server = Server::start().await;
    let proxy = line_to(server.port).await;
    let driver = connect(&url_through(&proxy)).await;
    let waits = {
        let driver = driver.clone();
        tokio::spawn(async move { persist(|| driver.reserve(waiting("q", 1, GUARD))).await })
    };
    sleep(Duration::from_millis(200)).await;
    proxy.cut();
    until(async || driver.ping().await.is_err()).await;
    let error = driver.push(vec![job("q", "x")]).await.unwrap_err();
    assert!(error.is_transient(), "{error}");
    proxy.restore();
    persist(|| driver.push(vec![job("q", "y")])).await;
    let woken = waits.await.unwrap();
    assert!(!woken.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_hangs_is_given_up_in_time() {
    let server = Server::start().await;
    let patient = connect(&server.url()).await;
    patient.push(vec![job("q", "x")]).await.unwrap();
    let driver = impatient(&server.url()).await;
    server.freeze();
    let error = guarded(driver.reserve(request("q", 1))).await.unwrap_err();
    assert!(error.is_transient(), "{error}");
    assert!(
        error
            .to_string()
            .contains("on driver `redis` timed out after 1s"),
        "{error}"
    );
    server.thaw();
    // The server may have run the reservation after the timeout.
    persist(|| driver.ping()).await;
    let stats = patient.stats(&queue("q")).await.unwrap();
    assert_eq!(stats.ready + stats.running, 1);
}
