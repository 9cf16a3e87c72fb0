//! TLS with valid and invalid certificates, and a server that requires it.

use std::{fs::Permissions, os::unix::fs::PermissionsExt};

use crate::support::{Database, Server};
use goqueue_conformance::server::Certificates;

use goqueue_postgres::PostgresDriver;

#[tokio::test]
async fn a_server_has_to_prove_who_it_is() {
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
}
