//! Poolers, defaults of roles and databases, and servers that are not PostgreSQL.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::{fs, process::Command};

use goqueue_conformance::{
    server::PrivateServer,
    transactions::{check, enqueue},
};
use goqueue_core::{
    Config, Queue,
    driver::{self, Driver, Finding, FindingStatus},
};
use goqueue_postgres::{
    PostgresDriver,
    sqlx::{self, AssertSqlSafe, Connection, Executor, PgConnection, Row},
};

use crate::support::*;

pub(crate) async fn own_database() -> Database {
    Database::on(&server_url("GOQUEUE_TEST_POSTGRES_URL")).await
}

async fn finding(config: &Config, check: &str) -> Option<Finding> {
    let findings = driver::diagnose(config).await.unwrap();
    findings.into_iter().find(|one| one.check == check)
}

/// Checks that connecting fails, and that the diagnosis has the same problem.
async fn is_refused(config: &Config, cause: &str) {
    let error = PostgresDriver::connect(config).await.unwrap_err();
    assert!(
        !error.is_transient() && error.to_string().contains(cause),
        "{error}"
    );
    let findings = driver::diagnose(config).await.unwrap();
    let names = |one: &Finding| one.status == FindingStatus::Problem && one.found.contains(cause);
    assert!(findings.iter().any(names), "{findings:#?}");
}

/// Returns the settings under which the driver stores a job in a schema.
async fn settings_of_a_push(database: &Database, driver: &PostgresDriver, schema: &str) -> String {
    let spy = format!(
        "ALTER TABLE {schema}.goqueue_jobs ADD settings text DEFAULT
            current_setting('transaction_isolation') || ', ' || current_setting('lock_timeout')"
    );
    database.run(&spy).await;
    push(driver, vec![job(schema)]).await;
    let read = format!("SELECT settings FROM {schema}.goqueue_jobs");
    database.run(&read).await[0].get(0)
}

/// Starts PgBouncer in front of the server of a database.
pub(crate) async fn pgbouncer(database: &Database, settings: &str) -> (PrivateServer, String) {
    let mut process = PrivateServer::new("pooler");
    let (url, own_port) = (database.url(), process.port());
    let (host, port) = address_of(&url).split_once(':').unwrap();
    let file = process.dir().join("pgbouncer.ini");
    let text = format!(
        "[databases]\n* = host={host} port={port} user=postgres\n[pgbouncer]\nlisten_addr = 127.0.0.1\n\
         listen_port = {own_port}\nunix_socket_dir =\nauth_type = any\n{settings}\n"
    );
    fs::write(&file, text).unwrap();
    let mut command = Command::new("pgbouncer");
    if nix::unistd::geteuid().is_root() {
        command.args(["-u", "daemon"]);
    }
    process.launch(command.arg(file));
    let listens = || async {
        tokio::net::TcpStream::connect(("127.0.0.1", own_port))
            .await
            .is_ok()
    };
    process.until(HANG, listens).await;
    (
        process,
        database.url_through(&format!("127.0.0.1:{own_port}")),
    )
}

#[tokio::test]
async fn behind_pgbouncer_each_program_has_its_own_jobs_and_settings() {
    const DROPS: &str = "ignore_startup_parameters = options, extra_float_digits";
    let database = own_database().await;
    let name = &database.name;
    database.driver().await;
    database
        .run(&format!(
            "ALTER DATABASE {name} SET default_transaction_isolation = serializable"
        ))
        .await;
    for (n, settings) in [
        format!("pool_mode = session\n{DROPS}"),
        format!("pool_mode = transaction\ndefault_pool_size = 1\n{DROPS}"),
        "pool_mode = session".into(),
    ]
    .iter()
    .enumerate()
    {
        let (_pooler, url) = pgbouncer(&database, settings).await;
        let mut drivers = Vec::new();
        for schema in [format!("a{n}"), format!("b{n}")] {
            let config = config_of(&url, &format!("[postgres]\nschema = '{schema}'"));
            let driver = PostgresDriver::connect(&config).await.unwrap();
            let found = settings_of_a_push(&database, &driver, &schema).await;
            assert_eq!(found, "read committed, 3min", "{settings}");
            let pooler = finding(&config, "pooler").await.unwrap();
            assert_eq!(pooler.status, FindingStatus::Warning);
            drivers.push((schema, driver));
        }
        for (schema, driver) in &drivers {
            assert_eq!(bodies_of(&take(driver, 9).await), [schema]);
        }
        let with_path = format!("{url}?options=-c%20search_path%3Da{n}");
        if !settings.contains(DROPS) {
            let error = PostgresDriver::connect(&config_of(&with_path, "")).await;
            let error = error.unwrap_err().to_string();
            assert!(error.contains("unsupported startup parameter"), "{error}");
            continue;
        }
        for toml in ["", "[postgres]\npooler = true"] {
            is_refused(&config_of(&with_path, toml), "option `search_path`").await;
        }
        // Other clients of the pooler keep their settings.
        let mut other = PgConnection::connect(&url).await.unwrap();
        let path: String = other.fetch_one("SHOW search_path").await.unwrap().get(0);
        assert_eq!(path, "\"$user\", public");
    }
    assert_eq!(
        database
            .number("SELECT count(*) FROM public.goqueue_jobs")
            .await,
        0
    );
    database.drop().await;
}

#[tokio::test]
async fn the_defaults_of_a_role_do_not_matter() {
    let database = own_database().await;
    let role = &database.name;
    let mut create = format!("CREATE ROLE {role} LOGIN SUPERUSER;");
    for setting in [
        "default_transaction_isolation = serializable",
        "statement_timeout = 1",
        "lock_timeout = 1",
        "idle_in_transaction_session_timeout = 1",
        "idle_session_timeout = 1",
        "search_path = ''",
        "timezone = 'Pacific/Kiritimati'",
        "datestyle = 'German, DMY'",
        "intervalstyle = iso_8601",
        "client_encoding = LATIN1",
        "bytea_output = escape",
        "standard_conforming_strings = off",
        "array_nulls = off",
        "transform_null_equals = on",
        "extra_float_digits = -15",
        "quote_all_identifiers = on",
    ] {
        create += &format!("ALTER ROLE {role} SET {setting};");
    }
    database.run(&create).await;
    let url = database.url().replace("postgres@", &format!("{role}@"));
    let config = config_of(&url, "[postgres]\nschema = 'Jobs'");
    let queue = Queue::connect(&config).await.unwrap();
    let mut connection = database.connection().await;
    check(&queue, async |commit| {
        let mut tx = connection.begin().await?;
        enqueue(&queue, &mut tx).await?;
        match commit {
            true => Ok(tx.commit().await?),
            false => Ok(tx.rollback().await?),
        }
    })
    .await
    .unwrap();
    assert_eq!(finding(&config, "pooler").await, None);
    assert_eq!(
        finding(&config, "clock offset").await.unwrap().status,
        FindingStatus::Good
    );

    database
        .run(&format!(
            "ALTER ROLE {role} SET default_transaction_read_only = on"
        ))
        .await;
    assert_eq!(
        finding(&config, "role").await.unwrap().status,
        FindingStatus::Problem
    );
    let driver = PostgresDriver::connect(&config).await.unwrap();
    let error = Driver::push(&driver, vec![job("x")]).await.unwrap_err();
    assert!(
        error
            .to_string()
            .contains("`default_transaction_read_only`"),
        "{error}"
    );
    drop_with_role(&database).await;
}

async fn drop_with_role(database: &Database) {
    database.drop().await;
    let url = std::env::var("GOQUEUE_TEST_POSTGRES_URL")
        .expect("GOQUEUE_TEST_POSTGRES_URL is not set: `cargo xtask test` starts the server");
    let mut connection = PgConnection::connect(&url).await.unwrap();
    let drop = AssertSqlSafe(format!("DROP ROLE {}", database.name));
    sqlx::raw_sql(drop).execute(&mut connection).await.unwrap();
}

#[tokio::test]
async fn what_would_hide_or_block_jobs_is_refused_and_found() {
    let database = own_database().await;
    let role = &database.name;
    database.driver().await;
    database
        .run(&format!(
            "CREATE ROLE {role} LOGIN; GRANT ALL ON ALL TABLES IN SCHEMA public TO {role}"
        ))
        .await;
    let config = config_of(
        &database.url().replace("postgres@", &format!("{role}@")),
        "",
    );
    for (change, cause, fix) in [
        (
            "ALTER ROLE app SET session_replication_role = replica",
            "`session_replication_role`",
            "ALTER ROLE app RESET session_replication_role",
        ),
        (
            "ALTER TABLE goqueue_jobs DISABLE TRIGGER ALL",
            "is disabled",
            "ALTER TABLE goqueue_jobs ENABLE TRIGGER ALL",
        ),
        (
            "ALTER TABLE goqueue_jobs ENABLE ROW LEVEL SECURITY",
            "row-level security",
            "CREATE POLICY goqueue ON goqueue_jobs TO app USING (true)",
        ),
    ] {
        database.run(&change.replace("app", role)).await;
        is_refused(&config, cause).await;
        database.run(&fix.replace("app", role)).await;
        PostgresDriver::connect(&config).await.unwrap();
    }

    let mut other = database.connection().await;
    other
        .execute("BEGIN; SELECT pg_current_xact_id()")
        .await
        .unwrap();
    let vacuum = finding(&config, "vacuum").await.unwrap();
    assert_eq!(vacuum.status, FindingStatus::Unknown);
    assert!(vacuum.fix.unwrap().contains("pg_read_all_stats"));
    database
        .run(&format!("GRANT pg_read_all_stats TO {role}"))
        .await;
    assert_ne!(
        finding(&config, "vacuum").await.unwrap().status,
        FindingStatus::Unknown
    );
    drop_with_role(&database).await;
}

#[tokio::test]
async fn servers_that_are_not_postgresql_are_refused_by_name() {
    let database = Database::new().await;
    let schema = database.schema.as_ref().unwrap();
    // The schema then hides the server's own function.
    let url = format!(
        "{}?options[search_path]={schema},pg_catalog",
        database.url()
    );
    for (version, name) in [
        (
            "CockroachDB CCL v25.4.1 (x86_64-pc-linux-gnu)",
            "CockroachDB",
        ),
        ("PostgreSQL 15.12-YB-2025.1.0.0-b0 on x86_64", "YugabyteDB"),
        (
            "PostgreSQL 8.0.2 on i686-pc-linux-gnu, Redshift 1.0.77467",
            "Redshift",
        ),
    ] {
        database
            .run(&format!(
                "CREATE OR REPLACE FUNCTION version() RETURNS text RETURN '{version}'"
            ))
            .await;
        is_refused(&config_of(&url, ""), &format!("{name} is not supported")).await;
    }
    let untested = "CREATE OR REPLACE FUNCTION version() RETURNS text RETURN 'PostgreSQL 16.9 (Apache Cloudberry 3)'";
    database.run(untested).await;
    let config = config_of(&url, "");
    PostgresDriver::connect(&config).await.unwrap();
    assert_eq!(
        finding(&config, "version").await.unwrap().status,
        FindingStatus::Warning
    );
    database.drop().await;
}

/// Stores the jobs `a` and `b` of one key, and a finished job, with numbers that the sequences have
/// not reached.
async fn replicate(database: &Database, first: u64) {
    let copy = format!(
        "ALTER TABLE goqueue_jobs ALTER seq RESTART {first}; ALTER TABLE goqueue_finished ALTER seq RESTART {first};
        INSERT INTO goqueue_jobs (queue, ordering_key, body) VALUES ('q', 'k', 'a'), ('q', 'k', 'b'); COMMIT;
        INSERT INTO goqueue_finished (ended_at, id, name, queue, outcome, tags, details)
        VALUES (now(), gen_random_uuid(), 'n', 'q', 'succeeded', '{{}}', '{{}}');
        ALTER TABLE goqueue_jobs ALTER seq RESTART; ALTER TABLE goqueue_finished ALTER seq RESTART"
    );
    database.run(&copy).await;
}

async fn run_in_order(driver: &PostgresDriver, bodies: [&str; 3]) {
    for body in bodies {
        let jobs = take(driver, 9).await;
        assert_eq!(bodies_of(&jobs), [body]);
        settle(driver, &jobs, driver::Verdict::Ack).await;
    }
}

#[tokio::test]
async fn sequences_that_are_behind_are_found_and_advanced() {
    let database = Database::new().await;
    let config = database.config();
    driver::migrate(&config).await.unwrap();
    for first in [1, 500, 5_000_000_000] {
        replicate(&database, first).await;
        assert_eq!(
            finding(&config, "sequences").await.unwrap().status,
            FindingStatus::Problem
        );
        let driver = database.driver().await;
        assert_eq!(finding(&config, "sequences").await, None);
        push(&driver, vec![ordered("k", "c")]).await;
        run_in_order(&driver, ["a", "b", "c"]).await;
        driver.close().await.unwrap();
    }
    database.drop().await;
}

#[tokio::test]
async fn maintenance_unblocks_a_key_after_a_pooler_has_switched_to_a_copy() {
    let database = Database::new().await;
    let config = database.config_with("pooler = true\nmax_connections = 1");
    let driver = PostgresDriver::connect(&config).await.unwrap();
    replicate(&database, 500).await;
    push(&driver, vec![ordered("k", "c")]).await;
    assert!(claim(&driver, 9).await.is_empty());
    driver.maintain(&[queue("q")]).await.unwrap();
    run_in_order(&driver, ["c", "a", "b"]).await;
    database.drop().await;
}

#[tokio::test]
async fn a_user_who_may_not_advance_the_sequences_is_refused() {
    let database = own_database().await;
    let role = &database.name;
    driver::migrate(&database.config()).await.unwrap();
    let create =
        format!("CREATE ROLE {role} LOGIN; GRANT ALL ON ALL TABLES IN SCHEMA public TO {role}");
    database.run(&create).await;
    let config = config_of(
        &database.url().replace("postgres@", &format!("{role}@")),
        "",
    );
    replicate(&database, 500).await;
    is_refused(&config, "is behind the rows of `goqueue_jobs`").await;
    driver::migrate(&database.config()).await.unwrap();
    let driver = PostgresDriver::connect(&config).await.unwrap();
    push(&driver, vec![ordered("k", "c")]).await;
    run_in_order(&driver, ["a", "b", "c"]).await;
    assert_eq!(
        database.number("SELECT count(*) FROM goqueue_jobs").await,
        0
    );
    assert_eq!(finding(&config, "sequences").await, None);
    database
        .run("ALTER TABLE goqueue_finished ALTER seq RESTART")
        .await;
    assert!(finding(&config, "sequences").await.is_some());
    drop_with_role(&database).await;
}
