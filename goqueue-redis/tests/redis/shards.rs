//! Several shards behind one address, which refuses calls across slots.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use goqueue_core::{
    Queue, Schedule, Worker, batch::BatchState, driver::FindingStatus, limit::Limit,
};
use tokio::{
    io::{self, AsyncBufReadExt, AsyncWriteExt, BufReader},
    net::{TcpListener, TcpStream},
};

use crate::support::*;

/// Returns a cluster node with all slots, and the URL of a relay that makes it look like a single
/// server.
async fn sharded(policy: &str) -> (Server, String) {
    let node = Cluster::node(&["--maxmemory-policy", policy]).await;
    let slots = Vec::from_iter(0..16_384);
    node.run(redis::cmd("CLUSTER").arg("ADDSLOTS").arg(slots))
        .await;
    until(async || node.text("CLUSTER INFO").await.contains("state:ok")).await;
    node.ask("ACL SETUSER default -cluster").await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (url, port) = (
        format!("redis://{}", listener.local_addr().unwrap()),
        node.port,
    );
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(relay(client, port));
        }
    });
    (node, url)
}

async fn relay(mut client: TcpStream, port: u16) -> io::Result<()> {
    let mut server = TcpStream::connect(("127.0.0.1", port)).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let ((mut calls, mut to_client), (replies, mut to_server)) = (client.split(), server.split());
    let back = async {
        let (mut replies, mut line) = (BufReader::new(replies), Vec::new());
        while replies.read_until(b'\n', &mut line).await? > 0 {
            if line == b"cluster_enabled:1\r\n" {
                line = b"cluster_enabled:0\r\n".into();
            }
            to_client.write_all(&line).await?;
            line.clear();
        }
        Ok(())
    };
    tokio::select! {
        copied = io::copy(&mut calls, &mut to_server) => copied.map(drop),
        ended = back => ended,
    }
}

async fn all_features_work(policy: &str) {
    let (_node, url) = sharded(policy).await;
    // Each finds out by itself.
    let fresh = async || Queue::new(connect(&url).await);
    let flow = two_jobs(&fresh().await, 1).await.unwrap();
    let batch = fresh().await.batch("b").on_success(Echo("end".into()));
    let batch = batch
        .enqueue_all([Echo("a".into()), Echo("b".into())])
        .await
        .unwrap();
    let queue = fresh().await;
    let limit = Limit::new(["default"]).concurrency(5);
    queue.set_limit("api", limit).await.unwrap();
    let mut tracked = Vec::new();
    for text in ["c", "d"] {
        let job = queue
            .enqueue(Echo(text.into()))
            .tracked(HOUR)
            .await
            .unwrap();
        tracked.push((job.id(), text));
    }
    let mut worker = Worker::builder(&fresh().await)
        .only_registered()
        .register::<Echo>();
    for name in ["one", "two"] {
        worker = worker.schedule(name, Schedule::every(SHORT), move |_| Echo(name.into()));
    }
    let worker = worker.build().unwrap();
    let handle = worker.handle();
    tokio::spawn(worker.run());
    for (id, text) in tracked {
        let output = queue.job("default", id).result::<String>(GUARD).await;
        assert_eq!(output.unwrap(), text);
    }
    until(async || flow.status().await.unwrap().state == BatchState::Succeeded).await;
    until(async || batch.status().await.unwrap().state == BatchState::Succeeded).await;
    // Those after the seventh are from the schedules.
    until(async || handle.stats().succeeded >= 9).await;

    let (status, found) = finding(config(&url, ""), "shared state").await;
    assert!(
        status == FindingStatus::Good && found.contains("shards"),
        "{found}"
    );
}

#[tokio::test]
async fn all_features_work_with_noeviction() {
    all_features_work("noeviction").await;
}

#[tokio::test]
async fn all_features_work_with_a_volatile_policy() {
    all_features_work("volatile-lru").await;
}
