use std::{sync::Arc, time::Duration};

use async_trait::async_trait;
use goqueue_conformance::{Faults, Harness, NoServer, Store, Timing, server::Proxy};
use goqueue_core::driver::Driver;
use goqueue_postgres::{
    PostgresDriver,
    sqlx::{Connection, PgConnection},
};
use tokio::{
    runtime::{Builder, Runtime},
    sync::Mutex,
};

use super::{Database, Server, address_of, config_of, server_url};

/// The start of the protocol's message `Execute`.
const CALL: &[u8] = b"E\0\0\0\x09\0";

/// The driver on a server that all cases share, with one schema per case. Cases that restart the
/// server get a private one.
pub struct PostgresHarness {
    name: &'static str,
    /// The URL of a pooler in front of the server.
    pooler: Option<String>,
    own: Mutex<Vec<Server>>,
    databases: Mutex<Vec<Database>>,
}

impl PostgresHarness {
    /// Uses the shared server.
    pub fn new(name: &'static str) -> Self {
        Self {
            name,
            pooler: None,
            own: Mutex::default(),
            databases: Mutex::default(),
        }
    }

    /// Uses the pooler in an environment variable, which is in front of the usual server.
    pub fn through_pooler(name: &'static str, variable: &str) -> Self {
        Self {
            pooler: Some(server_url(variable)),
            ..Self::new(name)
        }
    }

    async fn store_on(&self, database: Database, pooler: Option<&String>) -> Store {
        let url = match pooler {
            Some(pooler) => database.url_through(address_of(pooler)),
            None => database.url(),
        };
        let schema = database.schema.as_deref().unwrap_or("public");
        let store = Store::new(format!("{url}#{schema}"));
        self.databases.lock().await.push(database);
        store
    }
}

#[async_trait]
impl Harness for PostgresHarness {
    fn name(&self) -> &str {
        self.name
    }

    fn runtime(&self) -> Runtime {
        Builder::new_multi_thread()
            .worker_threads(2)
            .enable_all()
            .build()
            .unwrap()
    }

    fn timing(&self) -> Timing {
        Timing::REAL
    }

    async fn store(&self) -> Store {
        self.store_on(Database::new().await, self.pooler.as_ref())
            .await
    }

    async fn store_to_restart(&self) -> Store {
        let server = Server::start().await;
        let store = self.store_on(Database::on(&server.url()).await, None).await;
        self.own.lock().await.push(server);
        store
    }

    async fn cancel_in_transaction(
        &self,
        store: &Store,
        job: &goqueue_core::JobRef,
    ) -> Option<goqueue_core::Result<bool>> {
        let (url, _schema) = store.as_str().split_once('#').unwrap();
        let mut connection = PgConnection::connect(url).await.unwrap();

        let mut tx = connection.begin().await.unwrap();
        let result = job.cancel_in(&mut tx).await;
        tx.commit().await.unwrap();
        Some(result)
    }

    async fn connect(&self, store: &Store) -> Arc<dyn Driver> {
        let pooler = self.pooler.is_some();
        let (url, schema) = store.as_str().rsplit_once('#').unwrap();
        let config = config_of(
            url,
            &format!("[postgres]\npooler = {pooler}\nschema = '{schema}'"),
        );
        Arc::new(PostgresDriver::connect(&config).await.unwrap())
    }

    async fn faulty(&self, store: &Store) -> (Arc<dyn Driver>, Arc<dyn Faults>) {
        let address = address_of(store.as_str());
        let proxy = Proxy::to(address, CALL).await;
        let through = format!("127.0.0.1:{}", proxy.port());
        let line = Store::new(store.as_str().replace(address, &through));
        (self.connect(&line).await, Arc::new(proxy))
    }

    async fn restart_server(&self, _: &Store) -> Result<(), NoServer> {
        let mut own = self.own.lock().await;
        if own.is_empty() {
            return Err(NoServer);
        }
        for server in own.iter_mut() {
            server.kill();
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
        for server in own.iter_mut() {
            server.resume().await;
        }
        Ok(())
    }

    async fn clean_up(&self) {
        for database in self.databases.lock().await.drain(..) {
            database.drop().await;
        }
    }
}
