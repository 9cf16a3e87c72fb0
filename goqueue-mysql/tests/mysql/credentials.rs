//! Passwords and certificates that change while a driver runs.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::{
    fs,
    io::{Read, Write},
    net::TcpListener,
    sync::{Arc, Mutex},
};

use goqueue_conformance::server::Certificates;
use goqueue_core::{config::Login, driver::Driver};
use goqueue_mysql::{
    MysqlDriver,
    sqlx::{Executor, MySqlPool, Row, mysql::MySqlConnectOptions},
};
use rustls::{
    ServerConfig, ServerConnection, StreamOwned,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
};

use crate::support::*;

/// Each connection is soon replaced.
const SHORT: &str = "[mysql]\nmax_lifetime = '100ms'";

/// Waits for an error that contains `text`. All errors must be transient, and show no password.
async fn fails_with(driver: &dyn Driver, text: &str) {
    until(text, async || {
        let Err(error) = driver.ping().await else {
            return false;
        };
        let said = format!("{error} {error:?}");
        assert!(error.is_transient() && !said.contains("hunter2"), "{said}");
        said.contains(text)
    })
    .await;
}

async fn works(driver: &MysqlDriver) {
    push(driver, vec![job("q", "x")]).await;
    assert_eq!(bodies(driver, 9).await, ["x"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn each_connection_has_the_current_credentials() {
    let (trusted, other) = (Certificates::for_localhost(), Certificates::for_localhost());
    let files = [
        ("ca", trusted.ca()),
        ("cert", trusted.cert()),
        ("key", trusted.key()),
    ];
    let files = files.map(|(name, file)| format!("--ssl-{name}={}", file.display()));
    let server = Server::with(&files.each_ref().map(String::as_str)).await;
    let database = Database::on(&server.url()).await;
    let user = async |verb: &str, name: &str, rest: &str| {
        let grant = format!("GRANT ALL ON {}.* TO {name}", database.name);
        database
            .run(&format!("{verb} USER {name} {rest}; {grant}"))
            .await;
    };
    let url = database.url().replace("root@", "app:outdated@");

    user("CREATE", "app", "IDENTIFIED BY 'hunter2-1'").await;
    let file = server.dir().join("password");
    let config = config_of(
        &url,
        &format!("{SHORT}\npassword_file = '{}'", file.display()),
    );
    let findings = goqueue_mysql::diagnose(config.clone()).await;
    assert!(
        findings[0].found.contains("`mysql.password_file`"),
        "{findings:?}"
    );
    fs::write(&file, "hunter2-1\n").unwrap();
    goqueue_mysql::migrate(&config).await.unwrap();
    let driver = MysqlDriver::connect(&config).await.unwrap();
    user("ALTER", "app", "IDENTIFIED BY 'hunter2-2'").await;
    fails_with(&driver, "came from the file in `mysql.password_file`").await;
    fs::write(&file, "hunter2-2\n").unwrap();
    works(&driver).await;

    let token = Arc::new(Mutex::new(Login::new("hunter2-2")));
    let issued = Arc::clone(&token);
    let config =
        config.with_password(move || std::future::ready(Ok(issued.lock().unwrap().clone())));
    let driver = MysqlDriver::connect(&config).await.unwrap();
    user("ALTER", "app", "IDENTIFIED BY 'hunter2-3'").await;
    fails_with(&driver, "came from the callback").await;
    user("CREATE", "app2", "IDENTIFIED BY 'hunter2-4'").await;
    *token.lock().unwrap() = Login::new("hunter2-4").with_user("app2");
    works(&driver).await;

    let options: MySqlConnectOptions = url.parse().unwrap();
    let pool = MySqlPool::connect_lazy_with(options.clone().password("hunter2-3"));
    let config = config_of("memory://", SHORT);
    let driver = MysqlDriver::with_pool(pool.clone(), &config).await.unwrap();
    user("ALTER", "app", "IDENTIFIED BY 'hunter2-5'").await;
    fails_with(&driver, "Access denied").await;
    pool.set_connect_options(options.password("hunter2-5"));
    works(&driver).await;

    user("CREATE", "signed", "REQUIRE X509").await;
    let (cert, key) = (server.dir().join("cert"), server.dir().join("key"));
    let install = |from: &Certificates| {
        fs::copy(from.cert(), &cert).unwrap();
        fs::copy(from.key(), &key).unwrap();
    };
    install(&trusted);
    let url = database.url().replace("root@", "signed@");
    let url = format!(
        "{url}?ssl-cert={}&ssl-key={}",
        cert.display(),
        key.display()
    );
    let driver = MysqlDriver::connect(&config_of(&url, SHORT)).await.unwrap();
    works(&driver).await;
    install(&other);
    fails_with(&driver, "").await;
    install(&trusted);
    works(&driver).await;
}

fn read_packet(from: &mut impl Read) -> Option<Vec<u8>> {
    let mut head = [0; 4];
    from.read_exact(&mut head).ok()?;
    let mut body = vec![0; usize::from(u16::from_le_bytes([head[0], head[1]]))];
    from.read_exact(&mut body).ok().map(|()| body)
}

fn write_packet(to: &mut impl Write, number: u8, body: &[u8]) {
    to.write_all(&[&[body.len() as u8, 0, 0, number], body].concat())
        .unwrap();
    to.flush().unwrap();
}

/// Asks one client for its password in clear text, as a server does for an IAM token. Returns the
/// answer.
fn ask_for_token(listener: &TcpListener, certificates: &Certificates) -> Option<Vec<u8>> {
    let (mut socket, _) = listener.accept().unwrap();
    // All capabilities, and a challenge in two parts.
    let greeting = b"\x0a8.0.40\0\x01\0\0\0abcdefgh\0\xff\xff\xff\x02\0\xff\x00\x15\
                     \0\0\0\0\0\0\0\0\0\0ijklmnopqrst\0mysql_native_password\0";
    write_packet(&mut socket, 0, greeting);
    read_packet(&mut socket)?;
    goqueue_sql::tls::ensure_provider();
    let cert = CertificateDer::from_pem_file(certificates.cert()).unwrap();
    let key = PrivateKeyDer::from_pem_file(certificates.key()).unwrap();
    let provider = rustls::crypto::CryptoProvider::get_default().unwrap();
    let tls = ServerConfig::builder_with_provider(Arc::clone(provider))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth();
    let tls = Arc::new(tls.with_single_cert(vec![cert], key).unwrap());
    let mut socket = StreamOwned::new(ServerConnection::new(tls).unwrap(), socket);
    read_packet(&mut socket)?;
    write_packet(&mut socket, 3, b"\xfemysql_clear_password\0");
    read_packet(&mut socket)
}

#[tokio::test]
async fn a_token_is_sent_in_clear_text_only_if_tls_is_required() {
    let token = "hunter2&".repeat(200);
    for (mode, is_sent) in [("required", true), ("preferred", false)] {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!(
            "mysql://app@{}/shop?ssl-mode={mode}",
            listener.local_addr().unwrap()
        );
        let asked = move || ask_for_token(&listener, &Certificates::for_localhost());
        let (answer, issued) = (tokio::task::spawn_blocking(asked), token.clone());
        let config =
            config_of(&url, "").with_password(move || std::future::ready(Ok(issued.clone())));
        let error = MysqlDriver::connect(&config).await.unwrap_err().to_string();
        assert_eq!(
            error.contains("`ssl-mode=verify_identity`"),
            !is_sent,
            "{error}"
        );
        let expected = is_sent.then(|| format!("{token}\0").into_bytes());
        assert_eq!(answer.await.unwrap(), expected);
    }
}

#[tokio::test]
async fn a_user_that_is_revoked_under_open_connections_is_replaced() {
    let server = Server::start().await;
    let database = Database::on(&server.url()).await;
    database.driver().await;
    database.run("CREATE USER one IDENTIFIED BY 'hunter2', two IDENTIFIED BY 'hunter2', three IDENTIFIED BY 'hunter2'").await;
    // A session would keep privileges on the whole database.
    for table in database
        .connect()
        .await
        .fetch_all("SHOW TABLES")
        .await
        .unwrap()
    {
        let table: String = table.get_unchecked(0);
        database
            .run(&format!("GRANT ALL ON {table} TO one, two, three"))
            .await;
    }
    let user = Arc::new(Mutex::new("one"));
    let issued = Arc::clone(&user);
    let config = database.config().with_password(move || {
        std::future::ready(Ok(Login::new("hunter2").with_user(*issued.lock().unwrap())))
    });
    let driver = MysqlDriver::connect(&config).await.unwrap();
    works(&driver).await;
    *user.lock().unwrap() = "two";
    database.run("DROP USER one").await;
    works(&driver).await;

    // The callback is late.
    database
        .run("REVOKE ALL PRIVILEGES, GRANT OPTION FROM two")
        .await;
    let error = driver.push(vec![job("q", "x")]).await.unwrap_err();
    assert!(error.is_transient(), "{error}");
    *user.lock().unwrap() = "three";
    works(&driver).await;
}

#[tokio::test]
async fn calls_share_the_connections_that_the_limit_of_a_user_allows() {
    let server = Server::start().await;
    let database = Database::on(&server.url()).await;
    database.driver().await;
    database
        .run("CREATE USER few IDENTIFIED BY 'hunter2' WITH MAX_USER_CONNECTIONS 3")
        .await;
    database
        .run(&format!("GRANT ALL ON {}.* TO few", database.name))
        .await;

    let login = || std::future::ready(Ok(Login::new("hunter2").with_user("few")));
    let driver = MysqlDriver::connect(&database.config().with_password(login))
        .await
        .unwrap();

    let pushes = (0..200).map(|_| driver.push(vec![job("q", "1")]));
    let pushed = futures_util::future::try_join_all(pushes).await;
    assert_eq!(pushed.unwrap().len(), 200);
}
