use std::{process::Command, time::Duration};

use async_trait::async_trait;
use goqueue::BoxError;
use goqueue_conformance::server::{PrivateServer, free_port};
use goqueue_sim::QUEUES;
use redis::{AsyncConnectionConfig, Client, FromRedisValue, InfoDict, cmd};

use super::{Backend, PATIENCE, until, until_it_serves};

/// The slots of the masters. The replica of node `n` is node `n + 3`.
const SLOTS: [(u16, u16); 3] = [(0, 5_460), (5_461, 10_922), (10_923, 16_383)];
/// After this time, the nodes consider a silent one failed.
const NODE_TIMEOUT: Duration = Duration::from_secs(5);

/// A Redis Cluster of three masters with a replica each. The processes connect to it without
/// proxies.
#[derive(Debug)]
pub(super) struct RedisCluster {
    nodes: Vec<PrivateServer>,
    /// The master that will fail, which has one of the queues.
    failing: usize,
    /// Whether the URL has only that node.
    has_short_url: bool,
}

impl RedisCluster {
    pub(super) async fn start(seed: u64) -> Result<Self, BoxError> {
        let mut cluster = Self {
            nodes: Vec::new(),
            failing: 0,
            has_short_url: seed.is_multiple_of(3),
        };
        for _ in 0..2 * SLOTS.len() {
            cluster.add_node().await?;
        }
        for node in 0..cluster.nodes.len() {
            cluster
                .reports(node, "CLUSTER INFO", "cluster_state:ok")
                .await?;
        }
        for master in 0..SLOTS.len() {
            let id: String = cluster.ask(master, "CLUSTER MYID").await?;
            let replica = master + SLOTS.len();
            let () = cluster
                .ask(replica, &format!("CLUSTER REPLICATE {id}"))
                .await?;
            cluster
                .reports(replica, "INFO replication", "master_link_status:up")
                .await?;
        }
        let queue = QUEUES[seed as usize % QUEUES.len()];
        let slot: u16 = cluster.ask(0, &format!("CLUSTER KEYSLOT {queue}")).await?;
        cluster.failing = SLOTS.partition_point(|(_, last)| *last < slot);
        cluster.resume().await;
        Ok(cluster)
    }

    async fn add_node(&mut self) -> Result<(), BoxError> {
        let (mut server, node) = (PrivateServer::new("chaos-cluster"), self.nodes.len());
        let (port, bus, timeout) = (server.port(), free_port(), NODE_TIMEOUT.as_millis());
        // No replica takes over from a master that is only slow, which could lose writes.
        let args = format!(
            "--bind 127.0.0.1 --port {port} --cluster-port {bus} --cluster-enabled yes \
             --cluster-node-timeout {timeout} --cluster-replica-no-failover yes \
             --cluster-replica-validity-factor 0 --repl-diskless-sync-delay 0"
        );
        let mut command = Command::new("redis-server");
        command
            .args(args.split(' '))
            .args(["--save", "", "--dir"])
            .arg(server.dir());
        server.launch(&mut command);
        self.nodes.push(server);
        self.reports(node, "PING", "PONG").await?;
        let () = self
            .ask(node, &format!("CLUSTER SET-CONFIG-EPOCH {}", node + 1))
            .await?;
        if let Some((first, last)) = SLOTS.get(node) {
            let () = self
                .ask(node, &format!("CLUSTER ADDSLOTSRANGE {first} {last}"))
                .await?;
        }
        for other in 0..node {
            let () = self
                .ask(other, &format!("CLUSTER MEET 127.0.0.1 {port} {bus}"))
                .await?;
        }
        Ok(())
    }

    async fn ask<T: FromRedisValue>(&self, node: usize, line: &str) -> Result<T, BoxError> {
        let config = AsyncConnectionConfig::new()
            .set_connection_timeout(Some(PATIENCE))
            .set_response_timeout(Some(PATIENCE));
        let client = Client::open(("127.0.0.1", self.nodes[node].port()))?;
        let mut connection = client
            .get_multiplexed_async_connection_with_config(&config)
            .await?;
        let words: Vec<_> = line.split(' ').collect();
        Ok(cmd(words[0])
            .arg(&words[1..])
            .query_async(&mut connection)
            .await?)
    }

    /// Waits until the reply to a command contains a text.
    async fn reports(&self, node: usize, line: &str, text: &str) -> Result<(), BoxError> {
        until(text, async || {
            Ok(self.ask::<String>(node, line).await?.contains(text))
        })
        .await
    }

    async fn offset(&self, node: usize) -> Result<u64, BoxError> {
        let info: InfoDict = self.ask(node, "INFO replication").await?;
        Ok(info
            .get("master_repl_offset")
            .ok_or("no replication offset")?)
    }
}

#[async_trait(?Send)]
impl Backend for RedisCluster {
    fn call(&self) -> &'static [u8] {
        b"EVALSHA"
    }

    fn config(&self, _port: u16) -> String {
        let nodes = self.nodes.iter().enumerate();
        let nodes: Vec<_> = nodes
            .filter(|(at, _)| !self.has_short_url || *at == self.failing)
            .map(|(_, node)| format!("127.0.0.1:{}", node.port()))
            .collect();
        format!("driver = \"redis-cluster://{}\"", nodes.join(","))
    }

    fn server(&mut self) -> &mut PrivateServer {
        &mut self.nodes[self.failing]
    }

    /// Only waits: no node is ever killed.
    async fn resume(&mut self) {
        let config = self.config(0);
        until_it_serves(self.server(), &config).await;
    }

    async fn fail_over(&mut self) -> Result<(), BoxError> {
        let (master, replica) = (self.failing, self.failing + SLOTS.len());
        // The replica gets all that was confirmed, so the checker can blame any loss on the driver.
        let () = self.ask(master, "CLIENT PAUSE 3600000 WRITE").await?;
        let written = self.offset(master).await?;
        until("replication", async || {
            Ok(self.offset(replica).await? >= written)
        })
        .await?;
        self.nodes[master].freeze();
        self.has_short_url = false;
        let () = self
            .ask(replica, "CONFIG SET cluster-replica-no-failover no")
            .await?;
        self.reports(replica, "INFO replication", "role:master")
            .await
    }
}
