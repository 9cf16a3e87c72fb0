//! The tests that the PostgreSQL and MySQL drivers share.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use goqueue_conformance::{database_tests, databases};
use goqueue_core::{BoxError, Config, Enqueued, queue::Enqueue, transaction::SqlClient};
use goqueue_mysql::{
    MysqlDriver,
    sqlx::{AssertSqlSafe, Executor, MySqlConnection, Row},
};

use crate::{
    clients::Client,
    support::{Database, Kind},
};

database_tests!(Database);

impl databases::Database for Database {
    type Driver = MysqlDriver;
    type Connection = MySqlConnection;
    type Session = Session;

    const INSERT_LATE_JOB: &str =
        "INSERT INTO goqueue_jobs (queue, id, body, visible_after) VALUES ('q', '', 'late', 1)";

    fn begin_at(level: &str) -> String {
        format!("SET TRANSACTION ISOLATION LEVEL {level}; BEGIN")
    }

    fn session_settings() -> &'static [&'static str] {
        match Kind::of_this_binary() {
            Kind::Mysql => &[""],
            Kind::MariaDb => &[
                "SET innodb_snapshot_isolation = OFF; ",
                "SET innodb_snapshot_isolation = ON; ",
            ],
        }
    }

    async fn create() -> Self {
        Self::new().await
    }

    async fn remove(self) {
        self.drop().await;
    }

    fn config(&self) -> Config {
        self.config()
    }

    fn address(&self) -> String {
        self.address().into()
    }

    fn url_through(&self, port: u16) -> String {
        self.url_through(port)
    }

    async fn driver(config: &Config) -> MysqlDriver {
        MysqlDriver::connect(config).await.unwrap()
    }

    async fn connection(&self) -> MySqlConnection {
        self.connect().await
    }

    async fn execute(connection: &mut MySqlConnection, sql: &'static str) {
        connection.execute(sql).await.unwrap();
    }

    async fn session(&self) -> Session {
        Session(self.connect().await)
    }

    fn client(connection: &mut MySqlConnection) -> impl SqlClient {
        Client(connection)
    }
}

#[expect(unreachable_pub, reason = "the type of a public trait")]
pub struct Session(MySqlConnection);

impl databases::copies::Session for Session {
    async fn run(&mut self, sql: String) -> Result<Vec<i64>, BoxError> {
        let rows = self.0.fetch_all(AssertSqlSafe(sql)).await?;
        Ok(rows.iter().map(|row| row.get(0)).collect())
    }

    async fn enqueue(&mut self, job: Enqueue) -> goqueue_core::Result<Enqueued> {
        job.store_in(&mut self.0).await
    }
}
