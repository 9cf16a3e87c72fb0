use std::{fs, time::Duration};

use async_trait::async_trait;
use goqueue::{
    BoxError,
    mysql::sqlx::{Connection, PgConnection, query_scalar},
};
use goqueue_conformance::server::{PrivateServer, Proxy};
use tokio::{process::Command, time::sleep};

use super::{Backend, postgres::Postgres, until};

/// How long the primary is silent before its standby is promoted.
const DETECTION: Duration = Duration::from_secs(5);

/// A PostgreSQL primary and its standby behind one address. Replication is synchronous, so the
/// checker can blame any loss on the driver.
#[derive(Debug)]
pub(super) struct PostgresStandby {
    primary: Postgres,
    standby: Postgres,
    /// The way to the first primary.
    network: Proxy,
    port: u16,
}

impl PostgresStandby {
    pub(super) async fn start() -> Result<Self, BoxError> {
        let (mut primary, mut standby) = (Postgres::create()?, Postgres::without_data()?);
        let mut copy = Command::new("cp");
        copy.arg("-Rp").arg(primary.data()).arg(standby.data());
        if !copy.status().await?.success() {
            return Err("failed to copy the database for the standby".into());
        }
        let port = primary.server().port();
        let source = format!("primary_conninfo = 'host=127.0.0.1 port={port} user=postgres'");
        fs::write(standby.data().join("standby.signal"), "")?;
        for (server, setting) in [
            (&mut primary, "synchronous_standby_names = '*'"),
            (&mut standby, &source),
        ] {
            // No server is killed, so none needs its disk.
            let settings = format!("{setting}\nfsync = off\nwal_retrieve_retry_interval = 200ms\n");
            fs::write(server.data().join("postgresql.auto.conf"), settings)?;
            server.launch();
        }
        let is_replicated =
            "SELECT count(*) > 0 FROM pg_stat_replication WHERE sync_state = 'sync'";
        until("replication", async || ask(port, is_replicated).await).await?;
        primary.until_it_serves().await;
        let network = Proxy::to(format!("127.0.0.1:{port}"), primary.call()).await;
        Ok(Self {
            primary,
            standby,
            port: network.port(),
            network,
        })
    }
}

async fn ask(port: u16, question: &'static str) -> Result<bool, BoxError> {
    let url = format!("postgres://postgres@127.0.0.1:{port}/postgres?sslmode=disable");
    let mut connection = PgConnection::connect(&url).await?;
    Ok(query_scalar(question).fetch_one(&mut connection).await?)
}

#[async_trait(?Send)]
impl Backend for PostgresStandby {
    fn call(&self) -> &'static [u8] {
        self.primary.call()
    }

    fn config(&self, port: u16) -> String {
        self.primary.config(port)
    }

    fn server(&mut self) -> &mut PrivateServer {
        self.primary.server()
    }

    fn port(&mut self) -> u16 {
        self.port
    }

    async fn resume(&mut self) {
        self.primary.resume().await;
    }

    async fn fail_over(&mut self) -> Result<(), BoxError> {
        // Freezing the server would not freeze its sessions, which are processes of their own.
        self.network.slow_down(Duration::from_secs(86_400));
        sleep(DETECTION).await;
        self.port = self.standby.server().port();
        match ask(self.port, "SELECT pg_promote(true, 120)").await? {
            true => Ok(()),
            false => Err("timed out promoting the standby".into()),
        }
    }
}
