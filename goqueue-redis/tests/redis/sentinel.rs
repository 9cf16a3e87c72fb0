//! Real sentinels, and their failovers.

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests too")]

use std::process::Command;

use goqueue_conformance::server::{Certificates, PrivateServer};
use goqueue_core::{
    Config,
    driver::{Driver, FindingStatus, LeaseOutcome},
};
use goqueue_redis::{RedisConfig, RedisDriver};
use redis::{AsyncConnectionConfig, Client, RedisResult, Value};
use tokio::net::TcpStream;

use crate::support::{
    GUARD, Server, ack, bodies, config, connect, finding, free_port, guarded, impatient, job,
    persist, program, take, until, waits,
};

/// Starts a sentinel for the primary `jobs`. It suspects no server until a test lowers the time.
pub(crate) async fn sentinel(primary: &str, quorum: usize, more: &str) -> PrivateServer {
    let mut server = PrivateServer::new("sentinel");
    let (port, file) = (server.port(), server.dir().join("sentinel.conf"));
    let text = format!(
        "port {port}\nbind 127.0.0.1\nsentinel resolve-hostnames yes\nsentinel announce-hostnames yes\n\
         sentinel monitor jobs {primary} {quorum}\nsentinel down-after-milliseconds jobs 600000\n\
         sentinel failover-timeout jobs 5000\n{more}\n"
    );
    std::fs::write(&file, text).unwrap();
    server.launch(Command::new(program()).arg(file).arg("--sentinel"));
    let is_up = || async move { TcpStream::connect(("127.0.0.1", port)).await.is_ok() };
    server.until(GUARD, is_up).await;
    server
}

fn address(server: &Server) -> String {
    format!("127.0.0.1 {}", server.port)
}

async fn ask(sentinel: &PrivateServer, line: &str) -> RedisResult<Value> {
    let patient = AsyncConnectionConfig::new()
        .set_connection_timeout(Some(GUARD))
        .set_response_timeout(Some(GUARD));
    let client = Client::open(("127.0.0.1", sentinel.port()))?;
    let mut connection = client
        .get_multiplexed_async_connection_with_config(&patient)
        .await?;
    redis::cmd("SENTINEL")
        .arg(line.split(' ').collect::<Vec<_>>())
        .query_async(&mut connection)
        .await
}

/// Returns the text of a permanent error.
async fn refusal(config: &Config) -> String {
    let error = guarded(RedisDriver::connect(config)).await.unwrap_err();
    assert!(
        !error.is_transient() && !error.to_string().contains("hunter"),
        "{error}"
    );
    error.to_string()
}

struct Group {
    primary: Server,
    replica: Server,
    sentinels: Vec<PrivateServer>,
}

impl Group {
    async fn start(count: usize) -> Self {
        let primary = Server::with(&["--repl-diskless-sync-delay", "0"]).await;
        let replica = Server::with(&["--replicaof", "127.0.0.1", &primary.port.to_string()]).await;
        until(async || {
            replica
                .text("INFO replication")
                .await
                .contains("link_status:up")
        })
        .await;
        let mut sentinels = Vec::new();
        for _ in 0..count {
            sentinels.push(sentinel(&address(&primary), count / 2 + 1, "").await);
        }
        for sentinel in &sentinels {
            // After a stall of 2 s, a sentinel would do nothing for 30 s, and then find the replica
            // too old.
            ask(sentinel, "DEBUG tilt-trigger 600000").await.unwrap();
            for (line, expected) in [("REPLICAS jobs", 1), ("SENTINELS jobs", count - 1)] {
                until(async || {
                    ask(sentinel, line)
                        .await
                        .unwrap()
                        .as_sequence()
                        .unwrap()
                        .len()
                        == expected
                })
                .await;
            }
        }
        Self {
            primary,
            replica,
            sentinels,
        }
    }

    fn url(&self) -> String {
        let hosts = self
            .sentinels
            .iter()
            .map(|one| format!("127.0.0.1:{}", one.port()));
        format!(
            "redis-sentinel://{}/jobs",
            hosts.collect::<Vec<_>>().join(",")
        )
    }

    async fn replicate(&self) {
        self.primary.ask("SET mark 1").await;
        until(async || self.replica.ask("EXISTS mark").await == Value::Int(1)).await;
    }

    /// Lets the first sentinel promote the replica.
    async fn fail_over(&self) {
        ask(&self.sentinels[0], "SET jobs failover-timeout 600000")
            .await
            .unwrap();
        until(async || {
            // Not asked of the replica, whose connections the sentinel closes.
            let primary = ask(&self.sentinels[0], "GET-MASTER-ADDR-BY-NAME jobs").await;
            let (_, port): (String, u16) = redis::from_redis_value(primary.unwrap()).unwrap();
            if port == self.replica.port {
                return true;
            }
            // Fails until the sentinel knows enough about the replica, and during the failover.
            let _ = ask(&self.sentinels[0], "FAILOVER jobs").await;
            false
        })
        .await;
    }

    /// Waits until a driver has subscribed at the new primary.
    async fn is_followed(&self) {
        until(async || self.replica.ask("PUBSUB CHANNELS goqueue:*").await != Value::Array(vec![]))
            .await;
    }
}

#[tokio::test]
async fn jobs_and_leases_survive_a_crash_of_the_primary() {
    let mut group = Group::start(3).await;
    let driver = connect(&group.url()).await;
    until(async || finding(config(&group.url(), ""), "failover").await.0 == FindingStatus::Good)
        .await;
    assert_eq!(
        finding(config(&group.url(), ""), "sentinels").await.0,
        FindingStatus::Good
    );
    driver
        .push(vec![job("q", "running"), job("q", "waiting")])
        .await
        .unwrap();
    let running = take(&driver, "q", 1).await.remove(0);
    group.replicate().await;

    group.primary.kill();
    for sentinel in &group.sentinels {
        ask(sentinel, "SET jobs down-after-milliseconds 3000")
            .await
            .unwrap();
    }
    persist(|| driver.push(vec![job("q", "after")])).await;
    assert_eq!(
        persist(|| driver.settle(vec![ack(&running.lease)])).await,
        [LeaseOutcome::Done]
    );
    assert_eq!(bodies(&take(&driver, "q", 2).await), ["waiting", "after"]);
}

/// Nothing times out or polls, so only the sentinel can tell the driver.
#[tokio::test]
async fn a_waiting_worker_leaves_a_silent_primary_and_is_notified() {
    let group = Group::start(1).await;
    let driver = connect(&group.url()).await;
    let waiting = waits(&group.primary, &driver, "q").await;
    group.primary.freeze();
    group.fail_over().await;
    group.is_followed().await;
    let producer = connect(&group.url()).await;
    producer.push(vec![job("q", "first")]).await.unwrap();
    assert_eq!(bodies(&waiting.await.unwrap()), ["first"]);

    let waiting = waits(&group.replica, &driver, "other").await;
    producer.push(vec![job("other", "second")]).await.unwrap();
    assert_eq!(bodies(&waiting.await.unwrap()), ["second"]);
}

#[test]
fn a_failover_is_followed_after_the_runtime_that_connected_has_ended() {
    let (first, second) = (crate::runtimes::runtime(), crate::runtimes::runtime());
    let group = second.block_on(Group::start(1));
    let driver = first.block_on(connect(&group.url()));
    let waiting = second.block_on(waits(&group.primary, &driver, "q"));
    drop(first);
    second.block_on(async {
        group.primary.freeze();
        group.fail_over().await;
        group.is_followed().await;
        let producer = connect(&group.url()).await;
        producer.push(vec![job("q", "first")]).await.unwrap();
        assert_eq!(bodies(&waiting.await.unwrap()), ["first"]);
    });
}

#[tokio::test]
async fn a_former_primary_and_an_outdated_sentinel_are_left() {
    let mut group = Group::start(1).await;
    // It watches a server that never hears of the failover.
    let cut_off = Server::start().await;
    let driver = connect(&group.url()).await;
    let _waiting = waits(&group.primary, &driver, "idle").await;
    group.fail_over().await;
    group.is_followed().await;
    persist(|| driver.push(vec![job("q", "while it is writable")])).await;
    group
        .primary
        .ask(&format!("REPLICAOF {}", address(&group.replica)))
        .await;
    driver
        .push(vec![job("q", "after it was demoted")])
        .await
        .unwrap();

    group
        .sentinels
        .insert(0, sentinel(&address(&cut_off), 2, "").await);
    assert_eq!(take(&connect(&group.url()).await, "q", 3).await.len(), 2);
    let (status, found) = finding(config(&group.url(), ""), "sentinels").await;
    assert!(
        status == FindingStatus::Warning
            && found.contains(&format!("names 127.0.0.1:{}", cut_off.port)),
        "{found}"
    );
}

#[tokio::test]
async fn the_majority_of_an_epoch_wins_and_a_tie_is_refused() {
    let servers = [Server::start().await, Server::start().await];
    for (right, wrong) in [(&servers[0], &servers[1]), (&servers[1], &servers[0])] {
        let mut sentinels = Vec::new();
        for server in [wrong, right, right] {
            sentinels.push(sentinel(&address(server), 9, "").await);
        }
        let hosts = Vec::from_iter(
            sentinels
                .iter()
                .map(|one| format!("127.0.0.1:{}", one.port())),
        );
        let url = |count| format!("redis-sentinel://{}/jobs", hosts[..count].join(","));
        let driver = connect(&url(3)).await;
        driver.push(vec![job("q", "x")]).await.unwrap();
        assert_eq!(take(&connect(&right.url()).await, "q", 2).await.len(), 1);
        let (status, found) = finding(config(&url(3), ""), "sentinels").await;
        assert_eq!(status, FindingStatus::Warning, "{found}");

        let error = RedisDriver::connect(&config(&url(2), ""))
            .await
            .unwrap_err();
        assert!(error.to_string().contains("no majority"), "{error}");
        let (status, found) = finding(config(&url(2), ""), "reachable").await;
        assert!(
            status == FindingStatus::Problem && found.contains("no majority"),
            "{found}"
        );
    }
}

#[tokio::test]
async fn a_replica_is_refused_although_the_sentinels_name_it() {
    let unused = free_port().to_string();
    let args = [
        "--replicaof",
        "127.0.0.1",
        &unused,
        "--replica-read-only",
        "no",
    ];
    let replica = Server::with(&args).await;
    let sentinel = sentinel(&address(&replica), 9, "").await;
    let config = config(
        &format!("redis-sentinel://127.0.0.1:{}/jobs", sentinel.port()),
        "",
    );
    let error = RedisDriver::connect(&config).await.unwrap_err();
    assert!(
        error.is_transient() && error.to_string().contains("got a replica"),
        "{error}"
    );
    assert_eq!(finding(config, "role").await.0, FindingStatus::Problem);
}

#[tokio::test]
async fn one_sentinel_is_enough_to_connect_and_none_to_continue() {
    let mut server = Server::start().await;
    let (silent, mut live) = (
        sentinel(&address(&server), 9, "").await,
        sentinel(&address(&server), 9, "").await,
    );
    silent.freeze();
    let url = format!(
        "redis-sentinel://127.0.0.1:{},127.0.0.1:{}/jobs",
        silent.port(),
        live.port()
    );
    let driver = impatient(&url).await;
    let only_live = config(
        &format!("redis-sentinel://127.0.0.1:{}/jobs", live.port()),
        "",
    );
    assert_eq!(
        finding(only_live.clone(), "failover").await.0,
        FindingStatus::Problem
    );

    live.kill();
    server.kill();
    server.resume().await;
    persist(|| driver.push(vec![job("q", "still")])).await;
    let error = RedisDriver::connect(&only_live).await.unwrap_err();
    assert!(
        error.is_transient() && error.to_string().contains("sentinel"),
        "{error}"
    );
}

#[tokio::test]
async fn wrong_urls_are_explained() {
    let server = Server::start().await;
    let sentinel = sentinel(&address(&server), 1, "").await;
    for (scheme, port, path, expected) in [
        ("redis", sentinel.port(), "", "use `redis-sentinel://"),
        ("redis", sentinel.port(), "/1", "use `redis-sentinel://"),
        ("redis-sentinel", sentinel.port(), "/job", "got `job`"),
        ("redis-sentinel", server.port, "/jobs", "use `redis://`"),
    ] {
        let config = config(&format!("{scheme}://127.0.0.1:{port}{path}"), "");
        let error = refusal(&config).await;
        assert!(error.contains(expected), "{error}");
        let (status, found) = finding(config, "reachable").await;
        assert!(
            status == FindingStatus::Problem && found.contains(expected),
            "{found}"
        );
    }
}

#[tokio::test]
async fn sentinels_have_no_login_the_same_or_their_own() {
    let server = Server::with(&["--requirepass", "hunter1"]).await;
    let user = "user default off\nuser app on >hunter3 +hello +sentinel";
    for (settings, table) in [
        ("", ""),
        ("requirepass hunter1", ""),
        ("requirepass hunter2", "sentinel_password = 'hunter2'"),
        (
            user,
            "sentinel_username = 'app'\nsentinel_password = 'hunter3'",
        ),
    ] {
        let sentinel = sentinel(&address(&server), 1, settings).await;
        let url = format!(
            "redis-sentinel://:hunter1@127.0.0.1:{}/jobs/2",
            sentinel.port()
        );
        let right = config(&url, table);
        let driver = RedisDriver::connect(&right).await.unwrap();
        driver.push(vec![job("q", "in 2")]).await.unwrap();
        let parsed: RedisConfig = right.driver_table("redis").unwrap();
        let shown = format!("{driver:?} {right:?} {parsed:?} {:?}", right.settings());
        assert!(!shown.contains("hunter"), "{shown}");
        if !table.is_empty() {
            let error = refusal(&config(&url, "")).await;
            assert!(error.contains("`redis.sentinel_password`"), "{error}");
        }
    }
    let direct = connect(&format!("redis://:hunter1@127.0.0.1:{}/2", server.port)).await;
    assert_eq!(take(&direct, "q", 9).await.len(), 4);
}

#[tokio::test]
async fn tls_covers_the_sentinels_and_the_primary() {
    let (right, wrong) = (Certificates::for_localhost(), Certificates::for_localhost());
    let [ca, cert, key] =
        [right.ca(), right.cert(), right.key()].map(|file| file.display().to_string());
    let [port, sentinel_port] = [free_port(), free_port()].map(|port| port.to_string());
    let files = ["--tls-cert-file", &cert, "--tls-key-file", &key];
    let _server =
        Server::with(&[files, ["--tls-port", &port, "--tls-ca-cert-file", &ca]].concat()).await;
    let settings = format!(
        "tls-port {sentinel_port}\ntls-replication yes\ntls-cert-file {cert}\ntls-key-file {key}\n\
         tls-ca-cert-file {ca}"
    );
    let _sentinel = sentinel(&format!("localhost {port}"), 1, &settings).await;
    let trusting = |ca: &str| {
        let table =
            format!("ca_file = '{ca}'\nclient_cert_file = '{cert}'\nclient_key_file = '{key}'");
        config(
            &format!("rediss-sentinel://localhost:{sentinel_port}/jobs"),
            &table,
        )
    };
    let config = trusting(&ca);
    let driver = persist(|| RedisDriver::connect(&config)).await;
    driver.push(vec![job("q", "secret")]).await.unwrap();
    assert_eq!(finding(config, "wake-ups").await.0, FindingStatus::Good);
    let error = refusal(&trusting(wrong.ca().to_str().unwrap())).await;
    assert!(error.contains("certificate"), "{error}");
}
