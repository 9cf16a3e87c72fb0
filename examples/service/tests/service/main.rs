//! Runs the service as a program on the servers that `cargo xtask test` starts, and uses it over
//! HTTP.

#![cfg(unix)]
#![expect(clippy::unwrap_used, reason = "helpers of tests are tests too")]

use std::{process::Stdio, time::Duration};

use goqueue::{
    Queue,
    postgres::sqlx::{
        AssertSqlSafe, Connection, MySqlConnection, PgConnection, query_scalar, raw_sql,
    },
};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader, Lines},
    net::TcpStream,
    process::{Child, ChildStdout, Command},
    time::{sleep, timeout},
};

const PATIENCE: Duration = Duration::from_secs(60);

struct Service {
    child: Child,
    log: Lines<BufReader<ChildStdout>>,
    logged: Vec<String>,
    address: String,
    token: String,
}

impl Service {
    async fn start(program: &str, url: &str, settings: &[(&str, &str)]) -> Self {
        let mut child = Command::new(program)
            .current_dir(env!("CARGO_TARGET_TMPDIR"))
            .env_clear()
            .envs([("DATABASE_URL", url), ("LISTEN", "127.0.0.1:0")])
            .env("NO_COLOR", "1")
            .envs(settings.iter().copied())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .unwrap();
        let mut errors = BufReader::new(child.stderr.as_mut().unwrap()).lines();
        let line = errors.next_line().await.unwrap().unwrap();
        let (_, link) = line.split_once("the dashboard is at http://").expect(&line);
        let (address, token) = link.split_once("/jobs?token=").unwrap();
        Self {
            log: BufReader::new(child.stdout.take().unwrap()).lines(),
            child,
            logged: Vec::new(),
            address: address.into(),
            token: token.into(),
        }
    }

    /// Reads the log up to a line with `text`, and returns that line.
    async fn logs(&mut self, text: &str) -> String {
        loop {
            let line = timeout(PATIENCE, self.log.next_line()).await;
            let Ok(Ok(Some(line))) = line else {
                panic!("no `{text}` in {:#?}", self.logged);
            };
            self.logged.push(line.clone());
            if line.contains(text) {
                return line;
            }
        }
    }

    /// Returns the whole reply, starting with its status code.
    async fn send(&self, request: &str, body: &str) -> String {
        self.send_with(request, "", body).await
    }

    async fn send_with(&self, request: &str, headers: &str, body: &str) -> String {
        let (host, length) = (&self.address, body.len());
        let head =
            format!("{request} HTTP/1.0\r\nHost: {host}\r\n{headers}Content-Length: {length}");
        let mut stream = TcpStream::connect(host).await.unwrap();
        let request = format!("{head}\r\n\r\n{body}");
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut reply = String::new();
        let read = timeout(PATIENCE, stream.read_to_string(&mut reply));
        read.await.unwrap().unwrap();
        reply["HTTP/1.0 ".len()..].into()
    }

    /// Sends SIGTERM, and returns the whole log.
    async fn stop(mut self) -> Vec<String> {
        let id = Pid::from_raw(self.child.id().unwrap().cast_signed());
        kill(id, Signal::SIGTERM).unwrap();
        while let Some(line) = timeout(PATIENCE, self.log.next_line())
            .await
            .unwrap()
            .unwrap()
        {
            self.logged.push(line);
        }
        assert!(self.child.wait().await.unwrap().success());
        self.logged
    }
}

async fn welcomes_each_user_once(program: &str, url: &str) {
    let settings = [("GOQUEUE_WORKER__QUEUES", "mail,spare")];
    let mut service = Service::start(program, url, &settings).await;
    for (email, status) in [("a@example.com", "201"), ("a@example.com", "500")] {
        let reply = service.send("POST /users", email).await;
        assert!(reply.starts_with(status), "{reply}");
    }
    let sent = service.logs("welcome mail sent").await;
    assert!(sent.contains("mail.welcome"), "{sent}");
    let refused = service.send("GET /jobs/", "").await;
    assert!(
        refused.starts_with("401") && !refused.contains("mail"),
        "{refused}"
    );
    let link = service
        .send(&format!("GET /jobs?token={}", service.token), "")
        .await;
    let cookie = link
        .lines()
        .find_map(|line| line.strip_prefix("set-cookie: "))
        .expect(&link);
    let cookie = format!("Cookie: {}\r\n", cookie.split(';').next().unwrap());
    let page = service.send_with("GET /jobs/", &cookie, "").await;
    assert!(page.starts_with("200") && page.contains("mail"), "{page}");

    let log = service.stop().await;
    let count = |text| log.iter().filter(|line| line.contains(text)).count();
    let counts = [
        "welcome mail sent",
        "spare",
        "a second signal",
        " WARN ",
        " ERROR ",
    ]
    .map(count);
    assert_eq!(counts, [1, 1, 1, 0, 1], "{log:#?}");
}

/// Returns the URL in a variable, the name of a new database on that server, and the URL of that
/// database.
fn places(variable: &str, test: &str) -> (String, String, String) {
    let url = std::env::var(variable)
        .unwrap_or_else(|_| panic!("{variable} is not set: `cargo xtask test` starts the server"));
    let name = format!("goqueue_service_{test}_{}", std::process::id());
    let own = format!("{}/{name}", url.rsplit_once('/').unwrap().0);
    (url, name, own)
}

#[tokio::test]
async fn the_real_service_runs_on_postgres() {
    let (url, name, own) = places("GOQUEUE_TEST_POSTGRES_URL", "runs");
    let mut server = PgConnection::connect(&url).await.unwrap();
    let statement = |verb| raw_sql(AssertSqlSafe(format!("{verb} DATABASE {name}")));
    statement("CREATE").execute(&mut server).await.unwrap();
    welcomes_each_user_once(env!("CARGO_BIN_EXE_service-postgres"), &own).await;
    statement("DROP").execute(&mut server).await.unwrap();
}

#[tokio::test]
async fn the_real_service_runs_on_mysql() {
    let (url, name, own) = places("GOQUEUE_TEST_MYSQL_URL", "runs");
    let mut server = MySqlConnection::connect(&url).await.unwrap();
    let statement = |verb| raw_sql(AssertSqlSafe(format!("{verb} DATABASE {name}")));
    statement("CREATE").execute(&mut server).await.unwrap();
    welcomes_each_user_once(env!("CARGO_BIN_EXE_service-mysql"), &own).await;
    statement("DROP").execute(&mut server).await.unwrap();
}

/// Waits until this many handlers hold a connection and wait for the table `orders`.
async fn until_blocked(database: &mut PgConnection, handlers: i64) {
    let count = "SELECT count(*) FROM pg_locks WHERE relation = 'orders'::regclass AND NOT granted \
                 AND database = (SELECT oid FROM pg_database WHERE datname = current_database())";
    loop {
        let blocked: i64 = query_scalar(count).fetch_one(&mut *database).await.unwrap();
        if blocked == handlers {
            return;
        }
        sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test]
async fn a_request_gets_a_connection_while_a_backlog_holds_one_in_each_slot() {
    let (url, name, own) = places("GOQUEUE_TEST_POSTGRES_URL", "backlog");
    let mut server = PgConnection::connect(&url).await.unwrap();
    let statement = |verb| raw_sql(AssertSqlSafe(format!("{verb} DATABASE {name}")));
    statement("CREATE").execute(&mut server).await.unwrap();

    // No job can end before the commit, so the request cannot get a job's connection.
    let mut database = PgConnection::connect(&own).await.unwrap();
    for sql in ["CREATE TABLE orders (id INT)", "BEGIN", "LOCK TABLE orders"] {
        raw_sql(sql).execute(&mut database).await.unwrap();
    }
    let queue = Queue::connect_url(&own).await.unwrap();
    // In both queues, since the worker keeps a slot for one that is idle.
    for name in ["default", "mail"].repeat(50) {
        let report = queue.enqueue_raw("orders.report", "null");
        report.queue(name).await.unwrap();
    }
    queue.close().await.unwrap();

    let mut service = Service::start(env!("CARGO_BIN_EXE_service-grown"), &own, &[]).await;
    let started = service.logs("worker started").await;
    let slots = started.split_once("concurrency=").unwrap().1;
    let blocked = until_blocked(&mut database, slots.parse().unwrap());
    timeout(PATIENCE, blocked)
        .await
        .expect("the pool has no connection for each slot");

    let reply = service.send("POST /users", "a@example.com").await;
    assert!(reply.starts_with("201"), "{reply}");

    raw_sql("COMMIT").execute(&mut database).await.unwrap();
    database.close().await.unwrap();
    service.stop().await;
    statement("DROP").execute(&mut server).await.unwrap();
}

#[test]
fn the_real_service_is_the_one_that_the_guide_shows() {
    let guide = include_str!("../../../../docs/src/real-service.md");
    let blocks = guide.split("```rs\n").skip(1);
    let shown: Vec<_> = blocks
        .map(|rest| rest.split_once("```").unwrap().0)
        .collect();
    let first_lines = |program: &'static str| program.split("\n\n").nth(1).unwrap();
    let postgres = first_lines(include_str!("../../src/postgres.rs"));
    let mysql = first_lines(include_str!("../../src/mysql.rs"));
    let service = format!("{postgres}\n\n{}", include_str!("../../src/service.rs"));
    assert_eq!(shown, [&service, &format!("{mysql}\n")]);
    assert!(shown.concat().lines().count() <= 100);
}
