use std::process::Command;

use super::{Server, free_port, server::program, until};

const SLOTS: [(u16, u16); 3] = [(0, 5460), (5461, 10_922), (10_923, 16_383)];

/// A private cluster of three nodes.
pub struct Cluster {
    pub nodes: Vec<Server>,
}

impl Cluster {
    pub async fn start() -> Self {
        Self::with(&[]).await
    }

    /// Starts a cluster with additional `redis-server` arguments.
    pub async fn with(more: &[&str]) -> Self {
        let mut nodes = Vec::new();
        for _ in SLOTS {
            nodes.push(Self::node(more).await);
        }
        for (at, (from, to)) in SLOTS.into_iter().enumerate() {
            nodes[at]
                .ask(&format!("CLUSTER SET-CONFIG-EPOCH {}", at + 1))
                .await;
            let slots: Vec<_> = (from..=to).collect();
            nodes[at]
                .run(redis::cmd("CLUSTER").arg("ADDSLOTS").arg(slots))
                .await;
            meet(&nodes[at], &nodes[..at]).await;
        }
        let cluster = Self { nodes };
        cluster.is_well().await;
        cluster
    }

    /// Starts a node without slots, which does not take a slow node for a failed one.
    pub async fn node(more: &[&str]) -> Server {
        let mut args = vec![
            "--cluster-enabled",
            "yes",
            "--cluster-node-timeout",
            "600000",
        ];
        args.extend(["--repl-diskless-sync-delay", "0"]);
        args.extend(more);
        let version = Command::new(program()).arg("--version").output().unwrap();
        let bus = free_port().to_string();
        // Redis 6 always uses the port that is 10,000 higher.
        if !String::from_utf8_lossy(&version.stdout).contains(" v=6.") {
            args.extend(["--cluster-port", &bus]);
        }
        Server::with(&args).await
    }

    /// Starts a replica, and waits until it has the data and all nodes know it.
    pub async fn replica_of(&self, master: &Server) -> Server {
        let replica = Self::node(&[]).await;
        meet(&replica, &self.nodes).await;
        let own = replica.text("CLUSTER MYID").await;
        for node in &self.nodes {
            until(async || node.text("CLUSTER NODES").await.contains(&own)).await;
        }
        until(|| async {
            replica
                .text("CLUSTER INFO")
                .await
                .contains("cluster_state:ok")
        })
        .await;
        let id = master.text("CLUSTER MYID").await;
        replica.ask(&format!("CLUSTER REPLICATE {id}")).await;
        until(|| async {
            replica
                .text("INFO replication")
                .await
                .contains("master_link_status:up")
        })
        .await;
        replica
    }

    /// Waits until every node sees every slot served.
    pub async fn is_well(&self) {
        for node in &self.nodes {
            until(|| async {
                let info = node.text("CLUSTER INFO").await;
                info.contains("cluster_state:ok") && info.contains("cluster_known_nodes:3")
            })
            .await;
        }
    }

    /// Returns the position of the node that was given the slot of a key.
    pub async fn owner(&self, key: &str) -> usize {
        let slot = self.nodes[0].ask(&format!("CLUSTER KEYSLOT {key}")).await;
        let slot: u16 = redis::from_redis_value(slot).unwrap();
        SLOTS.iter().position(|(_, last)| slot <= *last).unwrap()
    }

    pub fn url(&self) -> String {
        let nodes: Vec<_> = self
            .nodes
            .iter()
            .map(|node| format!("127.0.0.1:{}", node.port))
            .collect();
        format!("redis-cluster://{}", nodes.join(","))
    }
}

async fn meet(node: &Server, others: &[Server]) {
    let mut meet = redis::cmd("CLUSTER");
    let bus = node
        .args
        .iter()
        .skip_while(|arg| *arg != "--cluster-port")
        .nth(1);
    meet.arg("MEET").arg("127.0.0.1").arg(node.port).arg(bus);
    for other in others {
        other.run(&meet).await;
    }
}
