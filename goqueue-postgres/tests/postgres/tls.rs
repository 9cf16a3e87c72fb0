//! TLS with valid and invalid certificates, and a server that requires it.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::{fs::Permissions, os::unix::fs::PermissionsExt};

use crate::support::{Database, Server, config_of};
use goqueue_conformance::server::Certificates;

use goqueue_postgres::PostgresDriver;

#[tokio::test]
async fn a_server_has_to_prove_who_it_is() {
    if let Ok(url) = std::env::var(CHILD_URL) {
        return with_system_roots(&url).await;
    }
    let (right, wrong) = (Certificates::for_localhost(), Certificates::for_localhost());
    // The server refuses a key that others can read.
    std::fs::set_permissions(right.key(), Permissions::from_mode(0o600)).unwrap();
    let cert = format!("ssl_cert_file={}", right.cert().display());
    let key = format!("ssl_key_file={}", right.key().display());
    let server = Server::with(&["-c", "ssl=on", "-c", &cert, "-c", &key]).await;
    let database = Database::on(&server.url()).await;
    // Only with TLS, and only the right password.
    database
        .run("CREATE ROLE app LOGIN SUPERUSER PASSWORD 'hunter2'")
        .await;
    server.require_passwords("hostssl").await;

    let connect = async |host: &str, mode: &str, certificates: &Certificates| {
        let url = database
            .url()
            .replace("postgres@127.0.0.1", &format!("app:hunter2@{host}"));
        let url = format!(
            "{url}?sslmode={mode}&sslrootcert={}",
            certificates.ca().display()
        );
        let connected = PostgresDriver::connect(&database.config().with_driver(&*url)).await;
        connected.map(drop).map_err(|error| {
            assert!(
                !format!("{error} {error:?}").contains("hunter2"),
                "{error:?}"
            );
            assert!(!error.is_transient(), "{error}");
            error.to_string()
        })
    };
    connect("localhost", "verify-full", &right).await.unwrap();
    connect("127.0.0.1", "verify-ca", &right).await.unwrap();
    connect("127.0.0.1", "require", &right).await.unwrap();
    for mode in ["allow", "prefer", "require", "verify-ca", "verify-full"] {
        let other_ca = connect("localhost", mode, &wrong).await.unwrap_err();
        assert!(other_ca.contains("certificate"), "{other_ca}");
    }
    let other_name = connect("127.0.0.1", "verify-full", &right)
        .await
        .unwrap_err();
    assert!(other_name.contains("not valid for"), "{other_name}");
    let plain = connect("localhost", "disable", &right).await.unwrap_err();
    assert!(
        plain.contains("add `?sslmode=require` to the URL"),
        "{plain}"
    );

    let url = database
        .url()
        .replace("postgres@127.0.0.1", "app:hunter2@localhost");
    let untrusted = connect_to(&url, "sslrootcert=system").await.unwrap_err();
    assert!(untrusted.to_string().contains("certificate"), "{untrusted}");
    // The variable and the crypto provider belong to a process.
    let child = tokio::process::Command::new(std::env::current_exe().unwrap())
        .args(["--exact", "tls::a_server_has_to_prove_who_it_is"])
        .env(CHILD_URL, url)
        .env("SSL_CERT_FILE", right.ca())
        .output()
        .await
        .unwrap();
    assert!(
        String::from_utf8_lossy(&child.stdout).contains("1 passed"),
        "{child:?}"
    );
}

/// Set in the process that has the server's authority among the system's roots.
const CHILD_URL: &str = "GOQUEUE_TEST_TRUSTED_URL";

async fn connect_to(url: &str, options: &str) -> goqueue_core::Result<PostgresDriver> {
    PostgresDriver::connect(&config_of(&format!("{url}?{options}"), "")).await
}

async fn with_system_roots(url: &str) {
    let provider = rustls::crypto::CryptoProvider::get_default;
    connect_to(url, "sslrootcert=system").await.unwrap();
    connect_to(url, "sslmode=verify-full").await.unwrap();
    assert!(provider().is_none());
    // It is there before sqlx looks for it, which would panic beside a second crypto library.
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("postgres://{}", silent.local_addr().unwrap());
    connect_to(&url, "sslmode=verify-ca&connect_timeout=1")
        .await
        .unwrap_err();
    assert!(provider().is_some());
}
