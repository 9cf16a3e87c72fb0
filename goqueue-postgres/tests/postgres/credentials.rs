//! Passwords and certificates that change while a driver runs.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::{
    fs::{self, Permissions},
    os::unix::fs::PermissionsExt,
    path::Path,
    sync::{Arc, Mutex},
};

use goqueue_conformance::server::Certificates;
use goqueue_core::{
    Config, Queue,
    config::Login,
    driver::{self, Driver, FindingStatus},
};
use goqueue_postgres::PostgresDriver;

use crate::support::*;

/// Starts a server on which all users but `postgres` log in by this method.
async fn server(method: &str, args: &[&str]) -> (Server, Database) {
    let server = Server::with(args).await;
    let database = Database::on(&server.url()).await;
    let rules = format!("host all postgres all trust\nhost{method}");
    fs::write(server.data().join("pg_hba.conf"), rules).unwrap();
    database
        .run("CREATE ROLE app LOGIN SUPERUSER PASSWORD 'hunter2-1'; SELECT pg_reload_conf()")
        .await;
    until("the rule applies", async || {
        let connected = PostgresDriver::connect(&config(&database, "app:wrong", "")).await;
        connected.is_err()
    })
    .await;
    (server, database)
}

const PASSWORDS: &str = " all all all scram-sha-256";

fn config(database: &Database, login: &str, toml: &str) -> Config {
    let url = database.url().replace("postgres@", &format!("{login}@"));
    config_of(&url, &format!("[postgres]\n{toml}"))
}

/// Runs a statement, and ends the connections of all drivers.
async fn change(database: &Database, statement: &str) {
    database.run(statement).await;
    disconnect(database).await;
}

async fn disconnect(database: &Database) {
    let end = "SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity \
               WHERE application_name = 'goqueue'";
    database.run(end).await;
}

/// Waits for an error that contains `text`. All errors must be transient, and show no password.
async fn fails_with(database: &Database, driver: &dyn Driver, text: &str) {
    until(text, async || {
        let Err(error) = driver.ping().await else {
            // The server does not list a connection that is logging in, such as that for a
            // notification.
            disconnect(database).await;
            return false;
        };
        let said = format!("{error} {error:?}");
        assert!(error.is_transient() && !said.contains("hunter2"), "{said}");
        said.contains(text)
    })
    .await;
}

async fn works(driver: &dyn Driver) {
    until("it connects", async || driver.ping().await.is_ok()).await;
    push(driver, vec![job("x")]).await;
    assert_eq!(take(driver, 9).await.len(), 1);
}

#[tokio::test]
async fn a_password_file_is_read_for_each_connection() {
    let (server, database) = server(PASSWORDS, &[]).await;
    let file = server.data().join("password");
    let toml = format!("password_file = '{}'", file.display());
    let config = config(&database, "app:outdated", &toml);
    let findings = driver::diagnose(&config).await.unwrap();
    let last = findings.last().unwrap();
    assert_eq!(last.status, FindingStatus::Problem);
    assert!(last.found.contains("`postgres.password_file`"), "{last:?}");

    fs::write(&file, "hunter2-0\n").unwrap();
    let error = PostgresDriver::connect(&config).await.unwrap_err();
    assert!(!error.is_transient(), "it has never worked: {error}");
    fs::write(&file, "hunter2-1\n").unwrap();
    driver::migrate(&config).await.unwrap();
    let driver = PostgresDriver::connect(&config).await.unwrap();
    works(&driver).await;

    change(&database, "ALTER ROLE app PASSWORD 'hunter2-2'").await;
    fails_with(
        &database,
        &driver,
        "came from the file in `postgres.password_file`",
    )
    .await;
    fs::write(&file, "").unwrap();
    fails_with(&database, &driver, "it is empty").await;
    fs::write(&file, "hunter2-2").unwrap();
    works(&driver).await;

    // A waiting worker listens again as well.
    let mut request =
        driver::ReserveRequest::new(vec![driver::QueueShare::new(queue("q"), 1)], 1, LEASE);
    request.wait = HANG;
    let listeners = "SELECT count(*) FROM pg_stat_activity WHERE query LIKE 'LISTEN%'";
    let rotate = async {
        until("it listens", async || database.number(listeners).await == 1).await;
        change(&database, "ALTER ROLE app PASSWORD 'hunter2-3'").await;
        fs::write(&file, "hunter2-3").unwrap();
        until("it listens", async || database.number(listeners).await == 1).await;
    };
    let driver: &dyn Driver = &driver;
    let wait = async {
        loop {
            let _ = driver.reserve(request.clone()).await;
        }
    };
    tokio::select! { () = rotate => {}, _ = wait => {} }
}

#[tokio::test]
async fn each_server_gets_the_tokens_of_its_own_callback() {
    let (_server, database) = server(PASSWORDS, &[]).await;
    database
        .run("CREATE ROLE state LOGIN SUPERUSER PASSWORD 'hunter2-state'")
        .await;
    let token = Arc::new(Mutex::new(Some(Login::new("hunter2-1"))));
    let issued = Arc::clone(&token);
    let mut config = config(&database, "app", "").with_password(move || {
        let token = issued.lock().unwrap().clone();
        async move { Ok(token.ok_or("the issuer is down")?) }
    });
    let state = database.url().replace("postgres@", "state@");
    config.state = Some((&*state).into());
    let config = config.with_password_for(&*state, || async { Ok("hunter2-state") });
    assert!(!format!("{config:?}").contains("hunter2"));
    let queue = Queue::connect(&config).await.unwrap();
    let driver = &**queue.driver();

    change(&database, "ALTER ROLE app VALID UNTIL '2000-01-01'").await;
    fails_with(&database, driver, "came from the callback").await;
    *token.lock().unwrap() = None;
    fails_with(&database, driver, "the callback: the issuer is down").await;
    // As Vault does it.
    database
        .run("CREATE ROLE app2 LOGIN SUPERUSER PASSWORD 'hunter2-2'")
        .await;
    *token.lock().unwrap() = Some(Login::new("hunter2-2").with_user("app2"));
    works(driver).await;
    until("the state store connects", async || {
        queue.fleet().await.is_ok()
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_callback_that_hangs_is_a_timeout() {
    let unused = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("postgres://app@{}/shop", unused.local_addr().unwrap());
    let config = config_of(&url, "").with_password::<_, String>(std::future::pending);
    let error = PostgresDriver::connect(&config).await.unwrap_err();
    let said = error.to_string();
    assert!(
        said.ends_with("getting the password from the callback"),
        "{said}"
    );
}

/// Set in the process that has a password file.
const CHILD_SERVER: &str = "GOQUEUE_TEST_PGPASS_SERVER";

#[tokio::test]
async fn pgpass_is_read_for_each_connection() {
    let write = |file: &Path, password| {
        fs::write(file, format!("*:*:*:app:{password}\n")).unwrap();
        fs::set_permissions(file, Permissions::from_mode(0o600)).unwrap();
    };
    if let Ok(server) = std::env::var(CHILD_SERVER) {
        let (database, file) = (
            Database::on(&server).await,
            std::env::var("PGPASSFILE").unwrap(),
        );
        write(file.as_ref(), "hunter2-1");
        let driver = PostgresDriver::connect(&config(&database, "app", "")).await;
        let driver = driver.unwrap();
        change(&database, "ALTER ROLE app PASSWORD 'hunter2-2'").await;
        fails_with(&database, &driver, "password authentication failed").await;
        write(file.as_ref(), "hunter2-2");
        return works(&driver).await;
    }
    let (server, _) = server(PASSWORDS, &[]).await;
    // The variable belongs to a process.
    let child = tokio::process::Command::new(std::env::current_exe().unwrap())
        .args(["--exact", "credentials::pgpass_is_read_for_each_connection"])
        .env(CHILD_SERVER, server.url())
        .env("PGPASSFILE", server.data().join("pgpass"))
        .env_remove("PGPASSWORD")
        .output()
        .await
        .unwrap();
    let said = String::from_utf8_lossy(&child.stdout);
    assert!(said.contains("1 passed"), "{child:?}");
}

#[tokio::test]
async fn a_renewed_client_certificate_is_used() {
    let [own, old, new] = [(); 3].map(|()| Certificates::for_localhost());
    // The server refuses a key that others can read.
    fs::set_permissions(own.key(), Permissions::from_mode(0o600)).unwrap();
    let files = [("cert", own.cert()), ("key", own.key()), ("ca", old.ca())];
    let files = files.map(|(name, file)| format!("--ssl_{name}_file={}", file.display()));
    let args = ["--ssl=on", &files[0], &files[1], &files[2]];
    let (_server, database) = server("ssl all all all cert", &args).await;
    database.run("CREATE ROLE localhost LOGIN SUPERUSER").await;
    let (cert, key) = (old.cert(), old.key());
    let url = format!(
        "{}?sslmode=require&sslcert={}&sslkey={}",
        database.url().replace("postgres@", "localhost@"),
        cert.display(),
        key.display()
    );
    let driver = PostgresDriver::connect(&config_of(&url, "")).await.unwrap();

    fs::copy(new.ca(), old.ca()).unwrap();
    database.run("SELECT pg_reload_conf()").await;
    until("the old certificate is refused", async || {
        PostgresDriver::connect(&config_of(&url, "")).await.is_err()
    })
    .await;
    fs::remove_file(&cert).unwrap();
    change(&database, "SELECT").await;
    fails_with(&database, &driver, "not found").await;
    fs::copy(new.cert(), cert).unwrap();
    fs::copy(new.key(), key).unwrap();
    works(&driver).await;
}

#[tokio::test]
async fn a_user_that_is_revoked_under_open_connections_is_replaced() {
    let (_server, database) = server(PASSWORDS, &[]).await;
    for (schema, pooler) in [("public", false), ("jobs", false), ("pooled", true)] {
        let toml = format!("schema = '{schema}'\npooler = {pooler}");
        driver::migrate(&config(&database, "postgres", &toml))
            .await
            .unwrap();
        for name in ["one", "two", "three"] {
            let create = format!(
                "CREATE ROLE {name} LOGIN PASSWORD 'hunter2'; GRANT USAGE ON SCHEMA {schema} TO {name}; \
             GRANT ALL ON ALL TABLES IN SCHEMA {schema} TO {name}"
            );
            database.run(&create).await;
        }
        let user = Arc::new(Mutex::new("one"));
        let issued = Arc::clone(&user);
        let config = config(&database, "app", &toml).with_password(move || {
            std::future::ready(Ok(Login::new("hunter2").with_user(*issued.lock().unwrap())))
        });
        let driver = PostgresDriver::connect(&config).await.unwrap();
        works(&driver).await;
        for (next, revoke) in [
            ("two", "DROP OWNED BY one; DROP ROLE one"),
            ("three", "DROP OWNED BY two"),
        ] {
            *user.lock().unwrap() = next;
            database.run(revoke).await;
            works(&driver).await;
        }
        database.run("DROP OWNED BY three").await;
        assert!(
            !driver
                .push(vec![job("x")])
                .await
                .unwrap_err()
                .is_transient()
        );
        database.run("DROP ROLE two, three").await;
    }
}
