//! Unavailable backends: every command ends, with the cause.

use std::{
    path::Path,
    process::{Child, Stdio},
    time::Duration,
};

use tokio::{
    net::TcpListener,
    time::{Instant, sleep},
};

use super::{
    places::{Kind, on_backends, timeouts},
    program::{PATIENCE, closed, file, goqueue},
};

const SECRET: &str = "hunter2";
const ID: &str = "0190a8f1-7c3e-7b4a-9d2e-3f1a5b6c7d8e";

const COMMANDS: [&[&str]; 13] = [
    &["queues"],
    &["queues", "--json"],
    &["stats", "mail"],
    &["stats", "--watch"],
    &["peek", "mail"],
    &["enqueue", "n", "1"],
    &["purge", "mail", "--yes"],
    &["dead", "list", "mail"],
    &["dead", "show", "mail", ID],
    &["dead", "retry", "mail", "--all"],
    &["dead", "delete", "mail", ID, "--yes"],
    &["dead", "purge", "mail", "--yes"],
    &["doctor"],
];

/// Returns the driver's name, and its URL with this address.
fn url(kind: Kind, address: &str) -> (&'static str, String) {
    match kind {
        Kind::Redis => ("redis", format!("redis://:{SECRET}@{address}/0")),
        Kind::RedisCluster => ("redis", format!("redis-cluster://:{SECRET}@{address}")),
        Kind::Mysql => ("mysql", format!("mysql://root:{SECRET}@{address}/shop")),
        Kind::Postgres => (
            "postgres",
            format!("postgres://root:{SECRET}@{address}/shop"),
        ),
        _ => (
            "sqs",
            format!(
                "sqs://us-east-1/shop-?endpoint=http://{address}&access_key_id=key\
             &secret_access_key={SECRET}&session_token={SECRET}"
            ),
        ),
    }
}

/// A running command.
struct Call {
    driver: &'static str,
    args: Vec<&'static str>,
    child: Child,
}

impl Call {
    fn begin(driver: &'static str, url: &str, config: &Path, args: &[&'static str]) -> Self {
        let mut command = goqueue();
        command
            .args(args)
            .env("GOQUEUE_DRIVER", url)
            .env("GOQUEUE_CONFIG", config);
        let command = command.stdout(Stdio::piped()).stderr(Stdio::piped());
        let child = command.spawn().unwrap();
        let args = args.to_vec();
        Self {
            driver,
            args,
            child,
        }
    }

    async fn ends_well(mut self, until: Instant) {
        let what = format!("{} on {}", self.args.join(" "), self.driver);
        while self.child.try_wait().unwrap().is_none() {
            if Instant::now() > until {
                self.child.kill().unwrap();
                panic!("`{what}` does not end");
            }
            sleep(Duration::from_millis(20)).await;
        }
        let output = self.child.wait_with_output().unwrap();
        let said = String::from_utf8(output.stderr).unwrap();
        let answer = String::from_utf8(output.stdout).unwrap();
        assert!(!said.contains("panicked"), "`{what}`: {said}");
        assert!(
            !format!("{said}{answer}").contains(SECRET),
            "`{what}`: {said}{answer}"
        );
        if self.args == ["doctor"] {
            // The findings are tested with each driver.
            assert!(answer.contains("configuration"), "`{what}`: {said}{answer}");
            return;
        }
        assert_eq!(output.status.code(), Some(1), "`{what}`: {said}{answer}");
        assert_eq!(answer, "", "`{what}`");
        let driver = format!("driver `{}", self.driver);
        assert!(
            said.starts_with("goqueue: ") && said.contains(&driver),
            "`{what}`: {said}"
        );
        let advice = "help: this may be temporary; run `goqueue doctor` to find the cause";
        assert!(said.contains(advice), "`{what}`: {said}");
    }
}

async fn commands_end(kind: Kind, address: &str) {
    let more: &[&[&str]] = match kind {
        Kind::Mysql => &[&["migrate"], &["log", "topics"]],
        Kind::Postgres => &[&["migrate"]],
        _ => &[],
    };
    let config = file("away.toml", &timeouts("1s"));
    let (driver, url) = url(kind, address);
    let calls: Vec<_> = COMMANDS
        .iter()
        .chain(more)
        .map(|args| Call::begin(driver, &url, &config, args))
        .collect();
    for call in calls {
        call.ends_well(Instant::now() + PATIENCE).await;
    }
    std::fs::remove_file(config).unwrap();
}

on_backends!(on_a_port_that_refuses: redis, cluster, mysql, postgres, sqs);
async fn on_a_port_that_refuses(kind: Kind) {
    commands_end(kind, &closed("CLOSED")).await;
}

on_backends!(on_a_port_that_accepts_and_never_answers: redis, cluster, mysql, postgres, sqs);
async fn on_a_port_that_accepts_and_never_answers(kind: Kind) {
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    commands_end(kind, &silent.local_addr().unwrap().to_string()).await;
}
