//! Starts Redis for a stand-in.

use std::{fmt::Write, fs, io, process::Command, sync::Arc};

use goqueue_conformance::server::{PrivateServer, free_port};
use rustls::{
    ServerConfig,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    net::{TcpListener, TcpStream},
};
use tokio_rustls::TlsAcceptor;

use super::{PASSWORD, Signer, StandIn};
use crate::program::{PATIENCE, run};

const SLOTS: usize = 16_384;

/// How the nodes of a cluster appear to a client.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Announced {
    ByName,
    ByAddress,
    /// A proxy shows them as a single server, which refuses calls across slots.
    NotAtAll,
}

/// The habits of a provider.
#[derive(Clone, Copy)]
pub(super) struct Redis {
    pub(super) has_tls: bool,
    pub(super) user: &'static str,
    pub(super) has_password: bool,
    /// The commands that the user may not run, as in `ACL SETUSER`.
    pub(super) denied: &'static str,
    /// The commands that the server does not have.
    pub(super) unknown: &'static [&'static str],
    pub(super) policy: &'static str,
    /// The number of nodes, if it is a cluster.
    pub(super) nodes: Option<(usize, Announced)>,
    /// How many of these nodes have no slots.
    pub(super) spare_nodes: usize,
}

impl Default for Redis {
    fn default() -> Self {
        Self {
            has_tls: true,
            user: "default",
            has_password: true,
            denied: "",
            unknown: &[],
            policy: "volatile-lru",
            nodes: None,
            spare_nodes: 0,
        }
    }
}

impl Redis {
    /// Starts the servers, with a certificate for `local`. The provider has them at `host` and
    /// `port`.
    pub(super) async fn start(
        mut self,
        signer: Signer,
        local: &str,
        host: &'static str,
        port: u16,
    ) -> StandIn {
        let mut stand_in = StandIn::new(signer, local);
        let is_hidden = matches!(self.nodes, Some((_, Announced::NotAtAll)));
        // Then the proxy has the certificate.
        self.has_tls &= !is_hidden;

        let count = self.nodes.map_or(1, |(count, _)| count);
        let mut nodes: Vec<(u16, u16)> = Vec::new();
        for at in 0..count {
            let bus = free_port();
            let server = self.server(&stand_in, bus).await;
            if self.nodes.is_some() {
                let masters = count - self.spare_nodes;
                let (from, to) = (SLOTS * at / masters, SLOTS * (at + 1) / masters - 1);
                let ask = |line: String| self.ask(server.port(), &line);
                ask(format!("CLUSTER SET-CONFIG-EPOCH {}", at + 1));
                if at < masters {
                    ask(format!("CLUSTER ADDSLOTSRANGE {from} {to}"));
                }
                for (other, bus) in &nodes {
                    ask(format!("CLUSTER MEET 127.0.0.1 {other} {bus}"));
                }
            }
            nodes.push((stand_in.keep(server), bus));
        }

        for server in stand_in.servers.iter_mut().filter(|_| self.nodes.is_some()) {
            let port = server.port();
            let serves = || async { self.knows_all_nodes(port, count) };
            server.until(PATIENCE, serves).await;
        }

        let mut first = nodes[0].0;
        if is_hidden {
            first = hide_cluster(&stand_in, first).await;
        }
        stand_in.addresses = vec![(host, port, format!("{local}:{first}"))];
        stand_in
    }

    fn knows_all_nodes(&self, port: u16, count: usize) -> bool {
        // A node's name spreads later than its slots.
        let has_names = !matches!(self.nodes, Some((_, Announced::ByName)))
            || self.ask(port, "CLUSTER NODES").matches("localhost").count() == count;
        has_names && self.ask(port, "CLUSTER INFO").contains("cluster_state:ok")
    }

    async fn server(&self, stand_in: &StandIn, bus: u16) -> PrivateServer {
        let mut server = PrivateServer::new("redis");
        let settings = server.dir().join("redis.conf");
        fs::write(&settings, self.settings(stand_in, &server, bus).unwrap()).unwrap();

        server.launch(Command::new("redis-server").arg(settings));
        let port = server.port();
        let serves = || async { TcpStream::connect(("127.0.0.1", port)).await.is_ok() };
        server.until(PATIENCE, serves).await;
        server
    }

    fn settings(
        &self,
        stand_in: &StandIn,
        server: &PrivateServer,
        bus: u16,
    ) -> Result<String, std::fmt::Error> {
        let Self { user, denied, .. } = self;
        let mut text = String::from("bind 127.0.0.1\nsave ''\nmaxmemory 100mb\n");
        writeln!(text, "maxmemory-policy {}", self.policy)?;
        writeln!(text, "dir {}", server.dir().display())?;

        writeln!(text, "user provider on >provider ~* &* +@all")?;
        if *user != "default" {
            writeln!(text, "user default off")?;
        }
        let password = match self.has_password {
            true => format!(">{PASSWORD}"),
            false => "nopass".into(),
        };
        writeln!(text, "user {user} on {password} ~* &* +@all {denied}")?;
        for command in self.unknown {
            writeln!(text, "rename-command {command} ''")?;
        }

        let files = &stand_in.certificates;
        if self.has_tls {
            writeln!(text, "port 0\ntls-port {}", server.port())?;
            writeln!(text, "tls-auth-clients no\ntls-cluster yes")?;
            writeln!(text, "tls-cert-file {}", files.cert().display())?;
            writeln!(text, "tls-key-file {}", files.key().display())?;
            writeln!(text, "tls-ca-cert-file {}", files.ca().display())?;
        } else {
            writeln!(text, "port {}", server.port())?;
        }

        if let Some((_, announced)) = self.nodes {
            writeln!(text, "cluster-enabled yes\ncluster-port {bus}")?;
            writeln!(text, "cluster-node-timeout 600000")?;
            writeln!(text, "cluster-announce-ip 127.0.0.1")?;
            if announced == Announced::ByName {
                writeln!(text, "cluster-announce-hostname localhost")?;
                writeln!(text, "cluster-preferred-endpoint-type hostname")?;
            }
        }
        Ok(text)
    }

    /// Sends a command as the provider.
    pub(super) fn ask(&self, port: u16, line: &str) -> String {
        let mut client = Command::new("redis-cli");
        client.args(["--user", "provider", "--pass", "provider", "-e"]);
        if self.has_tls {
            client.args(["--tls", "--insecure"]);
        }
        run(client.args(["-p", &port.to_string()]).args(line.split(' '))).out()
    }
}

/// Starts a proxy with TLS that makes a cluster node look like a single server. Returns its port.
async fn hide_cluster(stand_in: &StandIn, node: u16) -> u16 {
    let chain = vec![CertificateDer::from_pem_file(stand_in.certificates.cert()).unwrap()];
    let key = PrivateKeyDer::from_pem_file(stand_in.certificates.key()).unwrap();
    let provider = rustls::crypto::aws_lc_rs::default_provider();
    let config = ServerConfig::builder_with_provider(Arc::new(provider))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth();
    let tls = TlsAcceptor::from(Arc::new(config.with_single_cert(chain, key).unwrap()));

    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(relay(tls.clone(), client, node));
        }
    });
    port
}

async fn relay(tls: TlsAcceptor, client: TcpStream, node: u16) -> io::Result<()> {
    let server = TcpStream::connect(("127.0.0.1", node)).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let (mut calls, mut to_client) = tokio::io::split(tls.accept(client).await?);
    let (replies, mut to_server) = server.into_split();

    let back = async {
        let (mut replies, mut line) = (BufReader::new(replies), Vec::new());
        while replies.read_until(b'\n', &mut line).await? > 0 {
            if line == b"cluster_enabled:1\r\n" {
                line = b"cluster_enabled:0\r\n".into();
            }
            to_client.write_all(&line).await?;
            to_client.flush().await?;
            line.clear();
        }
        Ok(())
    };
    tokio::select! {
        copied = tokio::io::copy(&mut calls, &mut to_server) => copied.map(drop),
        ended = back => ended,
    }
}
