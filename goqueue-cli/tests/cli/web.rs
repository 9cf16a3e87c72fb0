//! `goqueue web` and `goqueue workers`.

use std::{
    io::{BufRead, BufReader, Read, Write},
    net::TcpStream,
    process::{Child, Command, Stdio},
    time::Duration,
};

use goqueue::{JobId, QueueName, Worker, driver::NewJob};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use serde_json::Value;
use tokio::time::{Instant, sleep};

use super::{
    gate::Gate,
    jobs::three_die,
    places::{Kind, Place, on_backends},
    program::{PATIENCE, goqueue, run},
    schema::compare_fields,
};

/// A running `goqueue web`.
pub(super) struct Web {
    process: Child,
    address: String,
    token: String,
}

impl Drop for Web {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

impl Web {
    pub(super) fn start(place: &Place, args: &[&str]) -> Self {
        let args = [&["web", "--listen", "127.0.0.1:0"], args].concat();
        Self::of(place.command(&args))
    }

    fn of(mut command: Command) -> Self {
        let mut process = command
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let mut line = String::new();
        let output = process.stdout.as_mut().unwrap();
        BufReader::new(output).read_line(&mut line).unwrap();
        let address = line.trim().strip_prefix("http://").unwrap();
        let (address, query) = address.split_once('/').unwrap();
        Self {
            process,
            address: address.into(),
            token: query.trim_start_matches("?token=").into(),
        }
    }

    /// Sends a request and returns the status and the body.
    pub(super) fn ask(
        &self,
        request: &str,
        host: &str,
        headers: &str,
        body: &str,
    ) -> (u16, String) {
        let mut stream = TcpStream::connect(&self.address).unwrap();
        let length = body.len();
        let token = &self.token;
        write!(
            stream,
            "{request} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\nContent-Length: {length}\r\n\
             Authorization: Bearer {token}\r\n{headers}\r\n{body}"
        )
        .unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).unwrap();
        let (head, body) = answer.split_once("\r\n\r\n").unwrap();
        let status = head.split(' ').nth(1).unwrap().parse().unwrap();
        (status, body.to_owned())
    }

    pub(super) fn first_page(&self) -> String {
        self.ask("GET /", &self.address, "", "").1
    }

    fn json(&self, link: &str) -> Value {
        let json = "Accept: application/json\r\n";
        let (status, body) = self.ask(&format!("GET /{link}"), &self.address, json, "");
        if status == 504 {
            return serde_json::json!({ "error": body });
        }
        assert_eq!(status, 200, "{link}: {body}");
        serde_json::from_str(&body).unwrap()
    }

    /// Reads a page until it is current: on a stalled machine, the dashboard gives up and reads
    /// again later.
    async fn current(&self, link: &str) -> Value {
        let until = Instant::now() + PATIENCE;
        loop {
            let page = self.json(link);
            if page["error"].is_null() {
                return page;
            }
            assert!(Instant::now() < until, "{page}");
            sleep(Duration::from_millis(500)).await;
        }
    }

    /// Sends SIGINT, and checks that the command exits successfully.
    fn stop(mut self) {
        kill(
            Pid::from_raw(self.process.id().try_into().unwrap()),
            Signal::SIGINT,
        )
        .unwrap();
        assert!(self.process.wait().unwrap().success());
    }
}

on_backends!(the_dashboard_shows_what_the_command_prints: redis, mysql, postgres, sqlite, sqs);
async fn the_dashboard_shows_what_the_command_prints(kind: Kind) {
    let place = Place::new(kind).await;
    three_die(&place.queue().await).await;
    let web = Web::start(&place, &[]);
    let printed = place.run(&["queues", "--json"]).json();
    let shown = web.current("?").await;
    for name in ["queue", "ready", "scheduled", "running", "dead"] {
        let of = |value: &Value| value["queues"][0][name].clone();
        assert_eq!(of(&shown), of(&printed), "{kind:?}: {name}");
    }
    let causes = web.current("?view=failures").await;
    assert_eq!(causes["all"], 3, "{kind:?}: {causes}");
    let (status, page) = web.ask("GET /?queue=mail&state=ready", "localhost", "", "");
    assert_eq!(status, 200, "{kind:?}: {page}");
    let cannot_list = page.contains("does not support listing jobs");
    assert_eq!(cannot_list, kind == Kind::Sqs, "{page}");
    web.stop();
    place.leave().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a server: `cargo xtask test`"]
async fn the_dashboard_is_safe_by_default() {
    let place = Place::new(Kind::Redis).await;
    let web = Web::start(&place, &["--read-only", "--host", "jobs.example.org"]);
    for (host, status) in [
        ("localhost:1", 200),
        ("[::1]:80", 200),
        ("Jobs.example.org", 200),
        ("attacker.example", 403),
    ] {
        assert_eq!(web.ask("GET /", host, "", "").0, status, "{host}");
    }
    let form = "action=pause&queue=mail";
    let (status, text) = web.ask("POST /?queue=mail", "localhost", "", form);
    assert_eq!((status, text.contains("read-only")), (403, true), "{text}");
    web.stop();

    for password in ["null", "", "\n"] {
        let said = run(goqueue().arg("web").env("GOQUEUE_WEB_PASSWORD", password)).refused(2);
        assert!(said.contains("got a placeholder"), "{said}");
    }
    place.leave().await;
}

on_backends!(running_workers_are_listed: redis, mysql, postgres, sqlite);
async fn running_workers_are_listed(kind: Kind) {
    let place = Place::new(kind).await;
    let queue = place.queue().await;
    let none = place.run(&["workers"]);
    assert!(none.stderr.contains("no worker is running"), "{none:?}");
    let worker = Worker::builder(&queue).build().unwrap();
    let handle = worker.handle();
    let running = tokio::spawn(worker.run());
    while queue.fleet().await.unwrap().workers.is_empty() {
        sleep(Duration::from_millis(100)).await;
    }
    let listed = place.run(&["workers", "--json"]).json();
    compare_fields("goqueue workers --json", &listed);
    assert_eq!(listed["workers"][0]["process"], std::process::id());
    let table = place.run(&["workers"]).out();
    assert!(table.contains("0 of "), "{table}");
    handle.shutdown();
    running.await.unwrap().unwrap();
    assert!(queue.fleet().await.unwrap().workers.is_empty());
    place.leave().await;
}

#[tokio::test]
async fn only_the_printed_token_gets_in_unless_the_dashboard_is_unguarded() {
    let place = Place::new(Kind::Sqlite).await;
    for (args, status) in [
        (&["--host", "jobs.example.org"][..], 401),
        (&["--unguarded"], 200),
    ] {
        let mut web = Web::start(&place, args);
        assert_eq!(web.ask("GET /", "localhost", "", "").0, 200);
        web.token = "another".into();
        assert_eq!(web.ask("GET /", "localhost", "", "").0, status);
        web.stop();
    }
    place.leave().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a server: `cargo xtask test`"]
async fn the_counts_of_a_slow_backend_are_late_and_not_missing() {
    const QUEUES: usize = 30;
    let place = Place::new(Kind::Redis).await;
    let queue = place.queue().await;
    for n in 0..QUEUES {
        queue
            .enqueue_raw("n", "1")
            .queue(format!("q{n}"))
            .await
            .unwrap();
    }
    let (gate, command) = Gate::before(&place, &["web", "--listen", "127.0.0.1:0"]).await;
    // Two requests per queue add up to more than the dashboard's time limit.
    tokio::spawn(gate.delay(Duration::from_millis(200)));
    let shown = Web::of(command).current("?").await;
    assert_eq!(shown["queues"].as_array().unwrap().len(), QUEUES);
    place.leave().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_estimate_is_marked_and_exact_counts_are_available() {
    let place = Place::new(Kind::Sqlite).await;
    let queue = place.queue().await;
    let job = |_| NewJob {
        id: JobId::new(),
        queue: QueueName::new("mail").unwrap(),
        body: "x".into(),
        delay: Duration::ZERO,
        ordering_key: None,
        unique: None,
    };
    for _ in 0..11 {
        queue
            .driver()
            .push((0..1_000).map(job).collect())
            .await
            .unwrap();
    }
    let watch = |more: &[&str]| {
        let watch = ["stats", "--watch", "--count=2", "--interval=100ms"];
        place.run(&[&watch, more].concat()).out()
    };
    assert_eq!(
        watch(&[])
            .matches("ready ~11000 (-/s)  scheduled 0")
            .count(),
        2
    );
    assert!(watch(&["--exact"]).contains("ready 11000 (0/s)"));
    let web = Web::start(&place, &[]);
    assert_eq!(
        web.current("").await["queues"][0]["estimated"],
        serde_json::json!(["ready"])
    );
    place.leave().await;
}

#[derive(serde::Serialize, serde::Deserialize, goqueue::Job)]
#[job(name = "receipt", max_attempts = 3, timeout = "1m", register = false)]
struct FormerReceipt;

#[derive(serde::Serialize, serde::Deserialize, goqueue::Job)]
#[job(name = "receipt", max_attempts = 9, register = false)]
struct Receipt;

#[tokio::test(flavor = "multi_thread")]
async fn jobs_are_shown_with_the_options_of_the_deployed_type() {
    let place = Place::new(Kind::Sqlite).await;
    let queue = place.queue().await;
    let later = || queue.enqueue(FormerReceipt).delay(PATIENCE * 100);
    let dead = queue.enqueue(FormerReceipt).await.unwrap().id().to_string();
    let waiting = later().await.unwrap().id().to_string();
    let of_call = later().max_attempts(5).await.unwrap().id().to_string();

    let json = |args: &[&str]| place.run(&[args, &["--json"]].concat()).json();
    assert_eq!(
        json(&["show", "default", &waiting])["job"]["max_attempts"],
        3
    );

    let die = |_: Receipt, _| async { Err(goqueue::JobError::permanent("no printer")) };
    let worker = || Worker::builder(&queue).only_registered().handle(die);
    worker().build().unwrap().drain().await.unwrap();
    let _worker = tokio::spawn(worker().build().unwrap().run());
    let until = Instant::now() + PATIENCE;
    while queue.fleet().await.unwrap().workers.is_empty() {
        assert!(Instant::now() < until, "the worker has not reported itself");
        sleep(Duration::from_millis(100)).await;
    }

    let web = Web::start(&place, &[]);
    for shown in [
        &json(&["show", "default", &waiting])["job"],
        &json(&["peek", "default", "--state", "scheduled"])["jobs"][0],
        &json(&["dead", "show", "default", &dead]),
        &json(&["dead", "list", "default"])["dead_letters"][0],
        &web.current(&format!("?queue=default&job={waiting}")).await["job"],
        &web.json(&format!("?queue=default&job={dead}")),
        &web.current("?queue=default&state=dead").await["dead_letters"][0],
    ] {
        assert_eq!(shown["max_attempts"], 9, "{shown}");
        assert_eq!(shown["timeout_ms"], Value::Null, "{shown}");
    }
    assert_eq!(
        json(&["show", "default", &of_call])["job"]["max_attempts"],
        5
    );

    let text = place.run(&["dead", "show", "default", &dead]).out();
    assert!(text.contains("1 attempt; its type now allows 9"), "{text}");
}
