use goqueue_core::{Config, JobId};
use goqueue_postgres::{
    PostgresDriver,
    sqlx::{
        self, AssertSqlSafe, ConnectOptions, Connection, PgConnection, Row,
        postgres::{PgConnectOptions, PgRow},
    },
};

use super::{config_of, until};

/// Returns the URL of a server that all tests share, without its database.
pub fn server_url(variable: &str) -> String {
    let url = std::env::var(variable).unwrap_or_else(|_| {
        panic!("{variable} is not set: `cargo xtask test` starts the server and sets it")
    });
    let (server, _) = url.rsplit_once('/').unwrap();
    server.to_owned()
}

/// Returns the host and port in a URL.
pub fn address_of(url: &str) -> &str {
    let (_, address) = url.rsplit_once('@').unwrap();
    address.split('/').next().unwrap()
}

/// A private schema or database for one test.
pub struct Database {
    server: String,
    pub name: String,
    pub schema: Option<String>,
}

impl Database {
    /// Creates a schema on the shared server, which is much cheaper than a database.
    pub async fn new() -> Self {
        let server = server_url("GOQUEUE_TEST_POSTGRES_URL");
        let url = std::env::var("GOQUEUE_TEST_POSTGRES_URL").unwrap();
        let schema = format!("test_{}", JobId::new().as_uuid().simple());
        let create = format!("CREATE SCHEMA {schema}");
        let database = Self {
            name: url[server.len() + 1..].into(),
            server,
            schema: Some(schema),
        };
        database.run(&create).await;
        database
    }

    /// Creates a database on any server.
    pub async fn on(server: &str) -> Self {
        let database = Self {
            server: server.into(),
            schema: None,
            name: format!("goqueue_{}", JobId::new().as_uuid().simple()),
        };
        database
            .run_in("postgres", &format!("CREATE DATABASE {}", database.name))
            .await;
        database
    }

    pub fn url(&self) -> String {
        format!("{}/{}", self.server, self.name)
    }

    /// Returns the URL of the same database through another host and port.
    pub fn url_through(&self, address: &str) -> String {
        self.url().replace(address_of(&self.server), address)
    }

    pub fn config(&self) -> Config {
        self.config_with("")
    }

    /// Returns the configuration with additional lines in the table `[postgres]`.
    pub fn config_with(&self, toml: &str) -> Config {
        let schema = self
            .schema
            .as_ref()
            .map(|name| format!("schema = '{name}'"));
        config_of(
            &self.url(),
            &format!("[postgres]\n{}\n{toml}", schema.unwrap_or_default()),
        )
    }

    pub async fn driver(&self) -> PostgresDriver {
        PostgresDriver::connect(&self.config()).await.unwrap()
    }

    pub async fn connection(&self) -> PgConnection {
        self.connection_to(&self.name).await
    }

    async fn connection_to(&self, database: &str) -> PgConnection {
        let url = format!("{}/{database}", self.server);
        // Statements of tests may contain passwords, and other tests search the log of the process
        // for them.
        let options = url
            .parse::<PgConnectOptions>()
            .unwrap()
            .options(self.schema.iter().map(|name| ("search_path", name)))
            .disable_statement_logging();
        options.connect().await.unwrap()
    }

    async fn run_in(&self, database: &str, text: &str) -> Vec<PgRow> {
        let mut connection = self.connection_to(database).await;
        let text = AssertSqlSafe(text.to_owned());
        let rows = sqlx::raw_sql(text)
            .fetch_all(&mut connection)
            .await
            .unwrap();
        connection.close().await.unwrap();
        rows
    }

    /// Runs statements directly on the server.
    pub async fn run(&self, text: &str) -> Vec<PgRow> {
        self.run_in(&self.name, text).await
    }

    /// Returns the single number that a statement selects.
    pub async fn number(&self, text: &str) -> i64 {
        self.run(text).await[0].try_get_unchecked(0).unwrap()
    }

    /// Waits until a statement waits for a lock of `holder`.
    pub async fn until_blocked_by(&self, holder: &mut PgConnection) {
        let blocked = "SELECT FROM pg_locks WHERE NOT granted AND pg_backend_pid() = ANY (pg_blocking_pids(pid))";
        until("a statement waits", async || {
            !sqlx::raw_sql(blocked)
                .fetch_all(&mut *holder)
                .await
                .unwrap()
                .is_empty()
        })
        .await;
    }

    pub async fn drop(&self) {
        if let Some(schema) = &self.schema {
            let mut connection = self.connection().await;
            // Fails in a deadlock with a worker that is still running.
            let drop = || sqlx::raw_sql(AssertSqlSafe(format!("DROP SCHEMA {schema} CASCADE")));
            while let Err(error) = drop().execute(&mut connection).await {
                assert!(error.to_string().contains("deadlock"), "{error}");
            }
            return;
        }
        let drop = format!("DROP DATABASE {} WITH (FORCE)", self.name);
        self.run_in("postgres", &drop).await;
    }
}
