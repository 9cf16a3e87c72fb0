use goqueue_core::{Config, JobId};
use goqueue_postgres::{
    PostgresDriver,
    sqlx::{
        self, AssertSqlSafe, ConnectOptions, Connection, PgConnection, Row,
        postgres::{PgConnectOptions, PgRow},
    },
};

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

/// A private database for one test.
pub struct Database {
    server: String,
    pub name: String,
}

impl Database {
    /// Creates a database on the shared server.
    pub async fn new() -> Self {
        Self::on(&server_url("GOQUEUE_TEST_POSTGRES_URL")).await
    }

    /// Creates a database on any server.
    pub async fn on(server: &str) -> Self {
        let database = Self {
            server: server.into(),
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
        Config::default().with_driver(&*self.url())
    }

    /// Returns the configuration with additional settings in TOML.
    pub fn config_with(&self, toml: &str) -> Config {
        Config::from_toml(&format!("driver = \"{}\"\n{toml}", self.url())).unwrap()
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

    pub async fn drop(&self) {
        let drop = format!("DROP DATABASE {} WITH (FORCE)", self.name);
        self.run_in("postgres", &drop).await;
    }
}
