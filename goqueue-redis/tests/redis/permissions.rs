//! The permissions in the README are enough.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use goqueue_core::driver::Driver;

use crate::support::{Cluster, Server, ack, bodies, config, connect, job, take};

async fn check(nodes: &[Server], url: &str) {
    let (_, section) = include_str!("../../README.md")
        .split_once("**User permissions")
        .unwrap();
    let rules = section.split('`').nth(1).unwrap();
    for node in nodes {
        node.ask(&format!("ACL SETUSER app on >pw {rules}")).await;
    }
    let url = url.replace("://", "://app:pw@");
    let driver = connect(&url).await;
    driver.push(vec![job("q", "x")]).await.unwrap();
    let jobs = take(&driver, "q", 1).await;
    assert_eq!(bodies(&jobs), ["x"]);
    driver.settle(vec![ack(&jobs[0].lease)]).await.unwrap();
    // Uses the remaining commands, such as those for notifications.
    goqueue_redis::diagnose(config(&url, "")).await;
    for node in nodes {
        assert_eq!(node.ask("ACL LOG").await, redis::Value::Array(Vec::new()));
    }
}

#[tokio::test]
async fn on_a_server() {
    let nodes = [Server::start().await];
    check(&nodes, &nodes[0].url()).await;
}

#[tokio::test]
async fn on_a_cluster() {
    let cluster = Cluster::start().await;
    check(&cluster.nodes, &cluster.url()).await;
}
