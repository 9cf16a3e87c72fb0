//! Servers that keep their connections and never reply.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use crate::support::*;
use goqueue_core::driver::{Driver, FindingStatus, Inspect, RecordKey, StateStore};
use goqueue_redis::RedisDriver;
use tokio::time::timeout;

/// Calls until a call succeeds, and drops each call before the driver's own timeout.
async fn hurry(driver: &RedisDriver) {
    until(async || {
        let stats = timeout(SHORT / 2, driver.stats(&queue("q"))).await;
        stats.is_ok_and(|stats| stats.is_ok())
    })
    .await;
}

#[tokio::test]
async fn the_successor_of_a_silent_server_is_found_at_its_address() {
    let (old, new) = (Server::start().await, Server::start().await);
    let proxy = line_to(old.port).await;
    let url = url_through(&proxy);
    let (driver, hurried) = (impatient(&url).await, impatient(&url).await);
    old.freeze();
    proxy.lead_to(format!("127.0.0.1:{}", new.port));
    persist(|| driver.push(vec![job("q", "x")])).await;
    hurry(&hurried).await;
    assert_eq!(take(&connect(&new.url()).await, "q", 1).await.len(), 1);
}

#[tokio::test]
async fn the_replica_of_a_silent_cluster_master_is_followed() {
    let cluster = Cluster::start().await;
    let master = &cluster.nodes[cluster.owner("q").await];
    connect(&cluster.url())
        .await
        .push(vec![job("q", "before")])
        .await
        .unwrap();
    let replica = cluster.replica_of(master).await;
    // They know the other nodes only from the cluster.
    let url = format!("redis-cluster://127.0.0.1:{}", master.port);
    let (driver, hurried) = (impatient(&url).await, impatient(&url).await);
    master.freeze();
    assert!(driver.stats(&queue("q")).await.unwrap_err().is_transient());
    replica.ask("CLUSTER FAILOVER TAKEOVER").await;
    persist(|| driver.push(vec![job("q", "after")])).await;
    hurry(&hurried).await;
    let new = connect(&format!("redis-cluster://127.0.0.1:{}", replica.port)).await;
    assert_eq!(bodies(&take(&new, "q", 2).await), ["before", "after"]);
}

#[tokio::test]
async fn a_silent_node_in_a_cluster_url_is_not_waited_for() {
    let (cluster, silent) = (Cluster::start().await, Server::start().await);
    silent.freeze();
    let url = cluster
        .url()
        .replace("://", &format!("://127.0.0.1:{},", silent.port));
    let driver = connect(&url).await;
    driver.push(vec![job("q", "x")]).await.unwrap();
    let findings = guarded(goqueue_redis::diagnose(config(&url, ""))).await;
    assert!(
        findings
            .iter()
            .all(|finding| finding.status == FindingStatus::Good),
        "{findings:#?}"
    );
}

#[tokio::test]
async fn a_silent_cluster_master_stops_only_its_own_queues() {
    let cluster = Cluster::start().await;
    let silent = cluster.owner("goqueue:queues").await;
    // These are on three nodes.
    let names = ["b", "c", "a"];
    let name = names[(silent + 1) % 3];
    let driver = connect(&cluster.url()).await;
    cluster.nodes[silent].freeze();
    guarded(driver.push(vec![job(name, "x")])).await.unwrap();

    let (started_later, name) = (impatient(&cluster.url()).await, queue(name));
    assert_eq!(persist(|| started_later.stats(&name)).await.ready, 1);
    let keys = names.map(|name| RecordKey::new("pause", name));
    let error = started_later.read(keys.to_vec()).await.unwrap_err();
    assert!(error.is_transient(), "{error}");
}
