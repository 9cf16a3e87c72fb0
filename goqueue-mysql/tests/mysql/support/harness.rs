use std::{sync::Arc, time::Duration};

use async_trait::async_trait;
use goqueue_conformance::{Faults, Harness, NoServer, Store, Timing};
use goqueue_core::driver::Driver;
use goqueue_mysql::{
    MysqlDriver,
    sqlx::{Connection, MySqlConnection},
};
use tokio::{
    runtime::{Builder, Runtime},
    sync::Mutex,
};

use super::{Database, Kind, Server, config_of, line_to, server_url};

/// The driver on a server that all cases share, with one database per case. Cases that restart the
/// server get a private one.
#[derive(Default)]
pub struct MysqlHarness {
    own: Mutex<Vec<Server>>,
    databases: Mutex<Vec<Database>>,
}

impl MysqlHarness {
    pub fn new() -> Self {
        Self::default()
    }

    async fn store_on(&self, url: &str) -> Store {
        let database = Database::on(url).await;
        let store = Store::new(database.url());
        // Create the tables before a case measures time.
        self.connect(&store).await;
        self.databases.lock().await.push(database);
        store
    }
}

#[async_trait]
impl Harness for MysqlHarness {
    fn name(&self) -> &str {
        Kind::of_this_binary().name()
    }

    fn runtime(&self) -> Runtime {
        Builder::new_multi_thread()
            .worker_threads(2)
            .enable_all()
            .build()
            .unwrap()
    }

    fn timing(&self) -> Timing {
        Timing {
            // It polls every 125 ms.
            idle_calls: 12,
            ..Timing::REAL
        }
    }

    async fn store(&self) -> Store {
        self.store_on(&server_url()).await
    }

    async fn store_to_restart(&self) -> Store {
        let server = Server::start().await;
        let store = self.store_on(&server.url()).await;
        self.own.lock().await.push(server);
        store
    }

    async fn cancel_in_transaction(
        &self,
        store: &Store,
        job: &goqueue_core::JobRef,
    ) -> Option<goqueue_core::Result<bool>> {
        let mut connection = MySqlConnection::connect(store.as_str()).await.unwrap();

        let mut tx = connection.begin().await.unwrap();
        let result = job.cancel_in(&mut tx).await;
        tx.commit().await.unwrap();
        Some(result)
    }

    async fn connect(&self, store: &Store) -> Arc<dyn Driver> {
        let config = config_of(store.as_str(), "");
        Arc::new(MysqlDriver::connect(&config).await.unwrap())
    }

    async fn faulty(&self, store: &Store) -> (Arc<dyn Driver>, Arc<dyn Faults>) {
        let databases = self.databases.lock().await;
        let database = databases.iter().find(|its| its.url() == store.as_str());
        let database = database.expect("the store belongs to this harness");
        let proxy = line_to(database.address()).await;
        let line = Store::new(database.url_through(proxy.port()));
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
