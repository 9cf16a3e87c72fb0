//! Data in layout 1.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::time::{Duration, SystemTime};

use crate::support::*;
use goqueue_core::{
    dead_letter::DeadReason,
    driver::{
        self, Driver, FindingStatus, Inspect, JobState, NewJob, PageRequest, PushOutcome,
        Selection, UniqueKey,
    },
};
use goqueue_redis::RedisDriver;
use redis::Value;

fn ordered(body: impl std::fmt::Display) -> NewJob {
    NewJob {
        ordering_key: Some("k".into()),
        ..job("q", body.to_string())
    }
}

fn unique(job: NewJob, key: &str, hold: Duration) -> NewJob {
    NewJob {
        unique: Some(UniqueKey {
            key: key.into(),
            hold,
        }),
        ..job
    }
}

fn delayed(job: NewJob) -> NewJob {
    NewJob { delay: HOUR, ..job }
}

async fn start() -> (Server, Old) {
    let server = Server::start().await;
    server.ask("SADD goqueue:queues q").await;
    let old = Old::on(&server).await;
    (server, old)
}

fn numbered(kind: &str, jobs: usize) -> Vec<String> {
    (0..jobs).map(|n| format!("{kind} {n}")).collect()
}

async fn push_all(old: &mut Old, bodies: &[String]) {
    for body in bodies {
        old.push(&job("q", body.clone())).await;
    }
}

async fn has_marker(server: &Server) -> bool {
    server.ask("GET goqueue:min_layout").await != Value::Nil
}

async fn stored_format(url: &str) -> driver::Finding {
    let findings = driver::diagnose(&config(url, "")).await.unwrap();
    let is_format = |finding: &driver::Finding| finding.check == "stored format";
    findings.into_iter().find(is_format).unwrap()
}

/// Checks that connecting fails with an error that names the queue, the reason and the fix.
async fn assert_refused(url: &str, reason: &str) {
    let error = RedisDriver::connect(&config(url, "")).await.unwrap_err();
    let text = error.to_string();
    for part in ["queue `q`", reason, "goqueue migrate"] {
        assert!(text.contains(part), "{text}");
    }
}

async fn run_all(driver: &RedisDriver) -> Vec<String> {
    let mut ran = Vec::new();
    loop {
        let taken = take(driver, "q", 500).await;
        if taken.is_empty() {
            return ran;
        }
        ran.extend(bodies(&taken));
        driver
            .settle(taken.iter().map(|job| ack(&job.lease)).collect())
            .await
            .unwrap();
    }
}

async fn counts(driver: &RedisDriver) -> [u64; 4] {
    let stats = driver.stats(&queue("q")).await.unwrap();
    [stats.ready, stats.scheduled, stats.running, stats.dead]
}

async fn assert_holds_its_key(driver: &RedisDriver, holder: &NewJob) {
    let second = NewJob {
        unique: holder.unique.clone(),
        ..job("q", "second")
    };
    let outcome = driver.push(vec![second]).await.unwrap().remove(0);
    assert!(
        matches!(outcome, PushOutcome::Duplicate(id) if id == holder.id),
        "{outcome:?}"
    );
}

async fn opens_whole(server: &Server, url: &str) {
    let (mut old, q) = (Old::on(server).await, queue("q"));
    let live = unique(ordered("k1"), "live", HOUR);
    let ended = unique(job("q", "ended"), "ended", HOUR);
    let (retrying, letter) = (delayed(job("q", "retrying")), ordered("dead"));
    old.push(&job("q", "lost")).await;
    old.reserve(Duration::ZERO).await;
    old.failed(&job("q", "third"), 2).await;
    for job in [&live, &ordered("k2"), &delayed(ordered("k3"))] {
        old.push(job).await;
    }
    old.failed(&retrying, 4).await;
    old.take_unique(&ended, false).await;
    old.dead(&letter).await;

    let keys = server.keys().await;
    let format = stored_format(url).await;
    let expected = "5 waiting, 1 running, 1 dead, 1 held";
    assert!(format.found.contains(expected), "{format:?}");
    assert_eq!(server.keys().await, keys, "a diagnosis converts nothing");

    let driver = connect(url).await;
    assert_eq!(counts(&driver).await, [4, 2, 0, 1]);
    for (state, number) in [(JobState::Ready, 4), (JobState::Scheduled, 2)] {
        let page = driver.peek(&q, state, PageRequest::first(9)).await.unwrap();
        assert_eq!(page.items.len(), number);
    }
    assert_eq!(driver.job(&q, live.id).await.unwrap().unwrap().body, "k1");
    let found = driver.job(&q, retrying.id).await.unwrap().unwrap();
    assert_eq!(
        (found.attempts, found.last_error.as_deref()),
        (4, Some("went wrong"))
    );
    assert!(found.due_in > HOUR / 2);
    let dead = driver.dead_letter(&q, letter.id).await.unwrap().unwrap();
    assert_eq!((dead.reason, dead.attempts), (DeadReason::Exhausted, 7));
    assert_eq!(
        (&*dead.error, dead.died_at, &dead.body),
        ("two\nlines", 12_345, &letter.body)
    );
    assert_holds_its_key(&driver, &live).await;
    assert_holds_its_key(&driver, &ended).await;
    assert_eq!(stored_format(url).await.status, FindingStatus::Good);

    let keys = server.keys().await;
    assert!(
        keys.iter()
            .all(|key| key.contains(":2:") || key == "goqueue:queues"),
        "{keys:?}"
    );

    let taken = take(&driver, "q", 9).await;
    assert_eq!(bodies(&taken), ["lost", "third", "k1"]);
    let deliveries: Vec<_> = taken.iter().map(|job| (job.attempt, job.lost)).collect();
    assert_eq!(deliveries, [(2, 1), (3, 0), (1, 0)]);
    driver.settle(vec![ack(&taken[2].lease)]).await.unwrap();
    assert_holds_its_key(&driver, &live).await;
    assert_eq!(driver.requeue_dead(&q, Selection::All).await.unwrap(), 1);
    assert_eq!(
        run_all(&driver).await,
        ["k2"],
        "the dead letter waits for k3"
    );
}

#[tokio::test]
async fn everything_is_there_after_connecting() {
    let (server, _) = start().await;
    opens_whole(&server, &server.url()).await;
}

#[tokio::test]
async fn everything_is_there_on_a_cluster() {
    let cluster = Cluster::start().await;
    cluster.nodes[cluster.owner("goqueue:queues").await]
        .ask("SADD goqueue:queues q")
        .await;
    opens_whole(&cluster.nodes[cluster.owner("q").await], &cluster.url()).await;
}

#[tokio::test]
async fn everything_is_there_after_a_kill_at_each_step() {
    // More than one step moves, so that a kill falls into the conversion of each kind.
    const EACH: usize = 210;

    let (mut server, mut old) = start().await;
    let [running, ready, in_order] =
        ["running", "ready", "ordered"].map(|kind| numbered(kind, EACH));
    let mut holders = Vec::new();
    push_all(&mut old, &running).await;
    for _ in &running {
        old.reserve(HOUR).await;
    }
    push_all(&mut old, &ready).await;
    for body in &in_order {
        let live = unique(ordered(body), body, Duration::ZERO);
        let ended = unique(job("q", "ended"), &format!("ended {body}"), HOUR);
        old.push(&live).await;
        old.take_unique(&ended, false).await;
        old.failed(&delayed(job("q", "retrying")), 4).await;
        old.dead(&job("q", "dead")).await;
        holders.extend([live, ended]);
    }

    // A restarted server knows no script, so the first step of each process comes with its source.
    // The server runs that step, and the process never hears of it.
    let line = Proxy::to(format!("127.0.0.1:{}", server.port), b"unpack(KEYS)").await;
    let through_line = config(&url_through(&line), "");
    let mut kills = 0;
    line.lose_replies(usize::MAX);
    while let Err(error) = guarded(RedisDriver::connect(&through_line)).await {
        assert!(error.is_transient(), "{error}");
        server.kill();
        server.resume().await;
        assert!(!has_marker(&server).await);
        kills += 1;
        assert!(kills < 20, "the conversion makes no progress");
    }
    assert_eq!(kills, (6 * EACH).div_ceil(200));
    assert!(has_marker(&server).await);

    let driver = connect(&server.url()).await;
    assert_eq!(counts(&driver).await, [3, 1, 0, 1].map(|n| n * EACH as u64));
    for holder in &holders {
        assert_holds_its_key(&driver, holder).await;
    }
    let ran = run_all(&driver).await;
    let of_kind = |kind| Vec::from_iter(ran.iter().filter(|body| body.starts_with(kind)).cloned());
    assert_eq!(of_kind("running"), running);
    assert_eq!(of_kind("ready"), ready);
    assert_eq!(of_kind("ordered"), in_order);
    let mut keys = server.keys().await;
    keys.retain(|key| !key.contains(":2:"));
    assert_eq!(keys, ["goqueue:queues"]);
}

#[tokio::test]
async fn processes_that_connect_at_once_each_see_every_job_once() {
    let (server, mut old) = start().await;
    let expected = numbered("job", 450);
    push_all(&mut old, &expected).await;

    let url = server.url();
    let process = async || {
        let driver = connect(&url).await;
        assert_eq!(counts(&driver).await, [450, 0, 0, 0]);
        driver
    };
    let (driver, _, _) = tokio::join!(process(), process(), process());
    assert_eq!(run_all(&driver).await, expected);
}

#[tokio::test]
async fn a_full_server_is_converted_and_old_jobs_run_first() {
    let (server, mut old) = start().await;
    let producer = connect(&server.url()).await;
    server.ask("DEL goqueue:min_layout").await;
    let mut expected = numbered("job", 450);
    push_all(&mut old, &expected).await;

    // Ids have the time in milliseconds.
    let pushed_at = SystemTime::now();
    until(async || pushed_at.elapsed().unwrap_or_default().as_millis() > 1).await;
    producer.push(vec![job("q", "new")]).await.unwrap();
    expected.push("new".into());

    server.ask("CONFIG SET maxmemory 1").await;
    connect(&server.url()).await;
    // This one cannot store the marker.
    let driver = connect(&server.url()).await;
    assert_eq!(run_all(&driver).await, expected);
    assert_eq!(server.keys().await, ["goqueue:queues"]);
}

#[tokio::test]
async fn only_doctor_and_migrate_search_the_queues_once_the_marker_is_set() {
    let (server, mut old) = start().await;
    let url = server.url();
    connect(&url).await;
    assert!(has_marker(&server).await);

    old.push(&job("q", "late")).await;
    server.ask("RPUSH goqueue:{q}:ready foreign").await;
    let driver = connect(&url).await;
    assert_eq!(counts(&driver).await, [0; 4]);
    let finding = stored_format(&url).await;
    assert_eq!(finding.status, FindingStatus::Warning);
    assert!(finding.needs_migration, "`doctor` would connect");

    for from in [1, 2] {
        let change = driver::migrate(&config(&url, "")).await.unwrap();
        assert_eq!((change.from, change.to), (from, 2));
    }
    assert_eq!(run_all(&driver).await, ["late", "foreign"]);
}

#[tokio::test]
async fn maintenance_converts_if_connecting_could_not_search() {
    let (server, mut old) = start().await;
    old.push(&job("q", "old")).await;
    let line = Proxy::to(format!("127.0.0.1:{}", server.port), b"min_layout").await;
    line.fail_next(1);
    let driver = connect(&url_through(&line)).await;
    assert_eq!(server.ask("LLEN goqueue:{q}:ready").await, Value::Int(1));

    let queues = [queue("q")];
    persist(|| driver.maintain(&queues)).await;
    assert_eq!(run_all(&driver).await, ["old"]);
}

#[tokio::test]
async fn a_user_who_may_not_read_the_marker_converts_too() {
    let (server, mut old) = start().await;
    old.push(&job("q", "old")).await;
    let keys = "~goqueue:{* ~goqueue:queues ~goqueue:state:*";
    let user = format!("ACL SETUSER app reset on >pw {keys} &* +@all");
    server.ask(&user).await;

    let driver = connect(&server.url().replace("//", "//app:pw@")).await;
    assert_eq!(run_all(&driver).await, ["old"]);
}

#[tokio::test]
async fn a_program_that_cannot_convert_is_refused_and_changes_nothing() {
    let (server, mut old) = start().await;
    old.push(&ordered("old")).await;
    let keys = server.keys().await;

    let url = server.url().replace("//", "//app:pw@");
    for (lacks, reason) in [
        ("-ltrim", "`LTRIM`"),
        ("-lpop", "`LPOP`"),
        ("-@write", "`RPUSH`"),
        ("-@scripting", "permission"),
    ] {
        let user = format!("ACL SETUSER app reset on >pw ~* &* +@all {lacks}");
        server.ask(&user).await;
        assert_refused(&url, reason).await;
    }

    // It keeps its data while the primary does not answer.
    let follow = format!("REPLICAOF 127.0.0.1 {}", free_port());
    server.ask(&follow).await;
    assert_refused(&server.url(), "replica").await;
    assert_eq!(server.keys().await, keys);
}

#[tokio::test]
async fn a_step_moves_few_large_jobs_and_none_if_it_fails() {
    let (server, mut old) = start().await;
    for _ in 0..3 {
        old.push(&job("q", vec![b'x'; 600_000])).await;
    }
    server.ask("SET goqueue:{q}:2:blocked foreign").await;
    assert_refused(&server.url(), "unexpected type").await;
    assert_eq!(server.ask("LLEN goqueue:{q}:ready").await, Value::Int(3));

    server.ask("DEL goqueue:{q}:2:blocked").await;
    server.ask("CONFIG RESETSTAT").await;
    let driver = connect(&server.url()).await;
    // The last step finds that nothing is left.
    assert!(server.calls().await.contains(&("evalsha".into(), 4)));
    assert_eq!(counts(&driver).await, [3, 0, 0, 0]);
}
