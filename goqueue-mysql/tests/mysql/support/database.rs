use goqueue_core::{Config, JobId};
use goqueue_mysql::{
    MysqlDriver,
    sqlx::{
        self, AssertSqlSafe, ConnectOptions, Connection, MySqlConnection, MySqlPool, Row,
        mysql::{MySqlConnectOptions, MySqlRow},
    },
};

use super::{Kind, config_of, until};

/// Returns the URL of the server that all tests in this binary share.
pub fn server_url() -> String {
    Kind::of_this_binary().url()
}

/// A private database for one test.
pub struct Database {
    server: String,
    pub name: String,
}

impl Database {
    /// Creates a database on the shared server.
    pub async fn new() -> Self {
        Self::on(&server_url()).await
    }

    /// Creates a database on any server; a database in the URL is ignored.
    pub async fn on(url: &str) -> Self {
        let (scheme, rest) = url.split_once("://").unwrap();
        let server = format!("{scheme}://{}", rest.split('/').next().unwrap());
        let name = format!("goqueue_{}", JobId::new().as_uuid().simple());
        let database = Self { server, name };
        let mut connection = database.connection("mysql").await;
        let text = format!("CREATE DATABASE {}", database.name);
        sqlx::query(AssertSqlSafe(text))
            .execute(&mut connection)
            .await
            .unwrap();
        database
    }

    pub fn url(&self) -> String {
        format!("{}/{}", self.server, self.name)
    }

    /// Returns the URL of the same database through a local port: that of a proxy that parses the
    /// traffic, so TLS is disabled.
    pub fn url_through(&self, port: u16) -> String {
        let before = self.server.strip_suffix(self.address()).unwrap();
        format!("{before}127.0.0.1:{port}/{}?ssl-mode=disabled", self.name)
    }

    /// Returns the server's host and port.
    pub fn address(&self) -> &str {
        self.server.rsplit(['/', '@']).next().unwrap()
    }

    pub fn config(&self) -> Config {
        self.config_with("")
    }

    /// Returns the configuration with additional settings in TOML.
    pub fn config_with(&self, toml: &str) -> Config {
        config_of(&self.url(), toml)
    }

    pub async fn driver(&self) -> MysqlDriver {
        MysqlDriver::connect(&self.config()).await.unwrap()
    }

    pub fn options(&self) -> MySqlConnectOptions {
        self.url().parse().unwrap()
    }

    pub async fn pool(&self) -> MySqlPool {
        MySqlPool::connect_with(self.options()).await.unwrap()
    }

    pub async fn connect(&self) -> MySqlConnection {
        self.connection(&self.name).await
    }

    /// Waits until another connection runs a statement whose text or state contains `text`.
    pub async fn until_running(&self, text: &str) {
        let column = |row: &MySqlRow, name: &str| {
            let bytes: Option<Vec<u8>> = row.get_unchecked(name);
            String::from_utf8_lossy(&bytes.unwrap_or_default()).into_owned()
        };
        let matches = |row: &MySqlRow| {
            column(row, "db") == self.name
                && (column(row, "Info") + &column(row, "State")).contains(text)
        };
        // On MySQL 9, `information_schema.processlist` fails while a statement with binary data
        // waits.
        let list = "SHOW FULL PROCESSLIST";
        until(text, async || self.rows(list).await.iter().any(matches)).await;
    }

    async fn connection(&self, database: &str) -> MySqlConnection {
        let url = format!("{}/{database}", self.server);
        let options: MySqlConnectOptions = url.parse().unwrap();
        // Statements of tests may contain passwords, and other tests search the log of the process
        // for them.
        let options = options.disable_statement_logging();
        options.connect().await.unwrap()
    }

    /// Runs a statement directly on the server.
    pub async fn run(&self, text: &str) -> u64 {
        let mut connection = self.connection(&self.name).await;
        let done = sqlx::raw_sql(AssertSqlSafe(text.to_owned()))
            .execute(&mut connection)
            .await;
        done.unwrap().rows_affected()
    }

    /// Returns the rows of a statement.
    pub async fn rows(&self, text: &str) -> Vec<MySqlRow> {
        let mut connection = self.connection(&self.name).await;
        loop {
            let rows = sqlx::raw_sql(AssertSqlSafe(text.to_owned())).fetch_all(&mut connection);
            match rows.await {
                // MySQL 9 fails to list its connections while another one sends binary data.
                Err(error) if error.to_string().contains("Cannot convert string") => continue,
                rows => return rows.unwrap(),
            }
        }
    }

    /// Returns the single number that a statement selects.
    pub async fn number(&self, text: &str) -> i64 {
        self.rows(text).await[0].try_get_unchecked(0).unwrap()
    }

    /// Requires that the driver's tables are empty, except for queues and migrations.
    pub async fn is_empty(&self) {
        for table in [
            "jobs",
            "lanes",
            "lane_jobs",
            "group_jobs",
            "unique_keys",
            "dead_letters",
        ] {
            let rows = self
                .number(&format!("SELECT COUNT(*) FROM goqueue_{table}"))
                .await;
            assert_eq!(rows, 0, "rows left in {table}");
        }
    }

    pub async fn drop(&self) {
        let mut connection = self.connection("mysql").await;
        let text = format!("DROP DATABASE {}", self.name);
        sqlx::query(AssertSqlSafe(text))
            .execute(&mut connection)
            .await
            .unwrap();
        let _ = connection.close().await;
    }
}
