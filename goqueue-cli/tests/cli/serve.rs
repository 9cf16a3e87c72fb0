//! `goqueue serve`.

use std::{
    io::{BufRead, BufReader, Read, Write},
    net::{TcpListener, TcpStream},
    process::{Child, Command, Stdio},
    time::Duration,
};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::{
    jobs::three_die,
    places::{Kind, Place, on_backends},
    program::{PATIENCE, file, goqueue, run},
};

/// A running `goqueue serve`.
pub(super) struct Served {
    process: Child,
    pub(super) address: String,
}

impl Drop for Served {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

impl Served {
    pub(super) fn start(place: &Place) -> Self {
        Self::by(place.command(&["serve", "--listen", "127.0.0.1:0"]))
    }

    /// Starts a server that needs no token.
    pub(super) fn by(mut command: Command) -> Self {
        command.env("GOQUEUE_SERVE__UNGUARDED", "true");
        Self::guarded(command)
    }

    fn guarded(mut command: Command) -> Self {
        let mut process = command.stdout(Stdio::piped()).spawn().unwrap();
        let (mut line, output) = (String::new(), process.stdout.as_mut().unwrap());
        BufReader::new(output).read_line(&mut line).unwrap();
        let address = line
            .trim()
            .strip_prefix("listening on http://")
            .unwrap()
            .into();
        Self { process, address }
    }

    /// Sends a request. With HTTP/1.0, the reply ends with its connection and has no chunks.
    fn begin(&self, line: &str, headers: &str, body: &str) -> BufReader<TcpStream> {
        let mut stream = TcpStream::connect(&self.address).unwrap();
        let host = if headers.contains("Host:") {
            ""
        } else {
            "Host: localhost\r\n"
        };
        let request = format!(
            "{line} HTTP/1.0\r\n{host}Content-Length: {}\r\n{headers}\r\n{body}",
            body.len()
        );
        stream.write_all(request.as_bytes()).unwrap();
        BufReader::new(stream)
    }

    pub(super) fn ask(&self, line: &str, headers: &str, body: &str) -> (u16, String) {
        let mut reply = String::new();
        self.begin(line, headers, body)
            .read_to_string(&mut reply)
            .unwrap();
        let (head, body) = reply.split_once("\r\n\r\n").unwrap();
        (head[9..12].parse().unwrap(), body.into())
    }

    #[track_caller]
    fn json(&self, line: &str, headers: &str, body: &Value) -> Value {
        let body = if body.is_null() {
            String::new()
        } else {
            body.to_string()
        };
        let (status, reply) = self.ask(line, headers, &body);
        assert!(status < 300, "{line}: {reply}");
        serde_json::from_str(&reply).unwrap_or_default()
    }

    fn get(&self, path: &str) -> Value {
        self.json(&format!("GET /v1/{path}"), "", &Value::Null)
    }

    fn terminate(&self) {
        let id = Pid::from_raw(self.process.id().try_into().unwrap());
        kill(id, Signal::SIGTERM).unwrap();
    }
}

on_backends!(the_api_returns_what_the_command_prints: redis, mysql, postgres, sqlite);
async fn the_api_returns_what_the_command_prints(kind: Kind) {
    let place = Place::new(kind).await;
    three_die(&place.queue().await).await;
    let served = Served::start(&place);
    let printed = |args: &[&str]| place.run(&[args, &["--json"]].concat()).json();
    assert_eq!(served.get("queues"), printed(&["stats"]));
    let letters = served.get("queues/mail/dead-letters");
    assert_eq!(letters, printed(&["dead", "list", "mail"]));
    let id = letters["dead_letters"][0]["id"].as_str().unwrap();
    assert_eq!(
        served.get(&format!("queues/mail/jobs/{id}")),
        printed(&["show", "mail", id])
    );

    let longest = 200 * 365 * 24 * 3_600_000_u64;
    let job =
        json!({ "name": "n", "delay_ms": longest, "tracked_ms": longest, "timeout_ms": longest });
    let enqueue = || {
        served.json(
            "POST /v1/queues/a/jobs",
            "Idempotency-Key: 7\r\n",
            &json!([job, job]),
        )
    };
    let (first, second) = (enqueue(), enqueue());
    assert_eq!(
        (&second[1]["id"], &second[1]["duplicate"]),
        (&first[1]["id"], &json!(true))
    );
    assert_eq!(served.get("queues/a")["scheduled"], 2);
    let cancel = format!(
        "POST /v1/queues/a/jobs/{}/cancel",
        first[0]["id"].as_str().unwrap()
    );
    assert_eq!(
        served.json(&cancel, "", &Value::Null)["status"],
        "cancelled"
    );
    served.json(
        "POST /v1/queues/a/pause",
        "",
        &json!({ "resume_after_ms": longest }),
    );
    let unique = json!({ "name": "n", "unique_key": "k", "unique_for_ms": longest });
    served.json("POST /v1/queues/a/jobs", "", &unique);

    let flow = json!({ "name": "w", "jobs": [{ "name": "a", "job": { "name": "n" } }] });
    let flow = served.json("POST /v1/workflows", "", &flow);
    let id = flow["id"].as_str().unwrap();
    assert_eq!(
        served.get(&format!("workflows/{id}?why=true")),
        printed(&["workflow", "show", id])
    );
    for list in [
        "queues/mail/jobs",
        "queues/mail/dead-letters",
        "workflows",
        "schedules",
    ] {
        let (status, reply) = served.ask(&format!("GET /v1/{list}?after=%C3%BC:-1"), "", "");
        assert!([200, 400].contains(&status), "{list}: {reply}");
    }
    drop(served);
    place.leave().await;
}

#[tokio::test]
async fn payloads_are_encrypted_in_the_backend_and_plain_in_replies() {
    let key = file("key", &("A".repeat(43) + "="));
    let settings = format!(
        "encryption = {{ write = 'k', keys.k = '{}' }}",
        key.display()
    );
    let place = Place::with(Kind::Sqlite, &settings).await;
    let served = Served::start(&place);
    served.json(
        "POST /v1/queues/a/jobs",
        "",
        &json!({ "name": "n", "payload": "hunter2" }),
    );
    let job = served.get("queues/a/jobs")["jobs"][0].take();
    let id = job["id"].as_str().unwrap();
    assert_eq!(
        [
            &job["payload"],
            &served.get(&format!("queues/a/jobs/{id}"))["job"]["payload"]
        ],
        ["hunter2"; 2]
    );
    let stored = place
        .queue()
        .await
        .job("a", id.parse().unwrap())
        .info()
        .await;
    assert!(!String::from_utf8_lossy(&stored.unwrap().unwrap().body).contains("hunter2"));
    place.leave().await;
}

#[tokio::test]
#[ignore = "needs a server: `cargo xtask test`"]
async fn sqs_takes_jobs_and_names_what_it_lacks() {
    let place = Place::new(Kind::Sqs).await;
    let (served, job) = (Served::start(&place), json!({ "name": "n" }));
    let id = served.json("POST /v1/queues/a/jobs", "", &job)["id"].take();
    let path = format!("queues/a/jobs/{}", id.as_str().unwrap());
    assert_eq!(served.get(&path)["status"], "not finished");
    for (line, headers, lacking) in [
        (&*format!("GET /v1/{path}/events"), "", "state.url"),
        (
            "POST /v1/queues/a/jobs",
            "Idempotency-Key: 7\r\n",
            "unique_key",
        ),
    ] {
        let (status, reply) = served.ask(line, headers, &job.to_string());
        assert!(status == 422 && reply.contains(lacking), "{reply}");
    }
    place.leave().await;
}

#[tokio::test]
async fn tokens_guard_the_api_the_metrics_and_the_dashboard() {
    let files = [
        ("enqueue", "old\r\ne\r\n"),
        ("read", "r\n"),
        ("admin", "#ops\n # since May\na"),
    ];
    let settings = files
        .map(|(right, text)| format!("serve.tokens.{right} = '{}'\n", file(right, text).display()));
    let place = Place::with(Kind::Sqlite, &(settings.concat() + "serve.max_body = 2000")).await;
    let served = Served::guarded(place.command(&["serve", "--listen", "127.0.0.1:0"]));
    let job = r#"{"name":"n"}"#;
    // The passwords are `e`, `r` and `a`.
    let callers = [
        "",
        "Bearer e",
        "Bearer r",
        "Bearer a",
        "Basic OmU=",
        "Basic OnI=",
        "Basic OmE=",
    ];
    for (line, body, expected) in [
        (
            "POST /v1/queues/a/jobs",
            job,
            [401, 201, 403, 201, 401, 401, 401],
        ),
        (
            "GET /v1/queues/a/jobs",
            "",
            [401, 403, 200, 200, 401, 401, 401],
        ),
        (
            "POST /v1/queues/a/cancel",
            job,
            [401, 403, 403, 204, 401, 401, 401],
        ),
        ("GET /metrics", "", [401, 403, 200, 200, 401, 401, 401]),
        ("GET /", "", [401, 401, 200, 200, 401, 200, 200]),
        ("POST /", "", [401, 401, 403, 400, 401, 403, 400]),
        ("GET /live", "", [200; 7]),
        ("GET /other", "", [404; 7]),
        ("POST /v1/callbacks/unknown", "{}", [404; 7]),
    ] {
        let headers =
            callers.map(|caller| format!("Host: jobs.example.org\r\nAuthorization: {caller}\r\n"));
        assert_eq!(
            headers.map(|headers| served.ask(line, &headers, body).0),
            expected,
            "{line}"
        );
    }
    let comment = served.ask("GET /v1/queues", "Authorization: Bearer #ops\r\n", "");
    assert_eq!(comment.0, 401);
    let large = served.ask(
        "POST /v1/queues/a/jobs",
        "Authorization: Bearer old\r\n",
        &" ".repeat(2_001),
    );
    assert!(large.1.contains("at most 2000 bytes"), "{large:?}");
    place.leave().await;
}

#[tokio::test]
async fn streams_and_idle_connections_leave_room_below_the_limit_of_open_files() {
    let place = Place::new(Kind::Sqlite).await;
    let (serve, mut command) = (
        place.command(&["serve", "--listen", "127.0.0.1:0"]),
        Command::new("sh"),
    );
    command.args(["-c", r#"ulimit -n 256 && exec "$@""#, "sh"]);
    command.arg(serve.get_program()).args(serve.get_args());
    let (served, job) = (Served::by(command), json!({ "name": "n" }));
    let id = served.json("POST /v1/queues/a/jobs", "", &job)["id"].take();
    let events = format!("GET /v1/queues/a/jobs/{}/events", id.as_str().unwrap());
    let (mut streams, mut refused) = (Vec::new(), 0);
    for _ in 0..300 {
        let (mut stream, mut line) = (served.begin(&events, "", ""), String::new());
        stream.read_line(&mut line).unwrap();
        match line.contains(" 200 ") {
            true => streams.push(stream),
            false => refused += usize::from(line.contains(" 503 ")),
        }
    }
    assert_eq!((streams.len(), refused), (96, 204));
    let _idle = Vec::from_iter((0..100).map(|_| TcpStream::connect(&served.address).unwrap()));
    assert_eq!(served.ask("GET /live", "", "").0, 200);
    served.json("POST /v1/queues/a/jobs", "", &job);
    place.leave().await;
}

#[tokio::test]
async fn a_change_is_logged_without_its_token() {
    let token = "a-token-that-may-do-everything";
    let settings = format!("serve.tokens.admin = '{}'", file("logged", token).display());
    let place = Place::with(Kind::Sqlite, &settings).await;
    let mut command = place.command(&["serve", "--listen", "127.0.0.1:0"]);
    command.stderr(Stdio::piped());
    let mut served = Served::guarded(command);
    let header = format!("Authorization: Bearer {token}\r\n");
    assert_eq!(served.ask("POST /v1/queues/a/pause", &header, "").0, 204);
    let mut lines = BufReader::new(served.process.stderr.take().unwrap()).lines();
    let line = lines.find_map(|line| {
        line.ok()
            .filter(|line| line.contains("change through the API"))
    });
    let line = line.unwrap();
    assert!(
        line.contains("POST /v1/queues/a/pause")
            && line.contains("status=204")
            && !line.contains(token),
        "{line}"
    );
    place.leave().await;
}

#[tokio::test]
async fn without_tokens_only_the_printed_token_or_the_password_gets_in() {
    let place = Place::new(Kind::Sqlite).await;
    let command = || place.command(&["serve", "--listen", "127.0.0.1:0"]);
    let check = |served: &Served, secret: &str| {
        let header = format!("Authorization: Bearer {secret}\r\n");
        for path in ["/", "/metrics", "/v1/queues"] {
            let status = |headers| served.ask(&format!("GET {path}"), headers, "").0;
            assert_eq!([status(""), status(&header)], [401, 200], "{path}");
        }
        assert_eq!(served.ask("GET /live", "", "").0, 200);
    };

    let mut random = command();
    random.stderr(Stdio::piped());
    let mut served = Served::guarded(random);
    let mut lines = BufReader::new(served.process.stderr.as_mut().unwrap()).lines();
    let line = lines.find_map(|line| line.ok().filter(|line| line.contains("?token=")));
    let line = line.unwrap();
    let (_, token) = line
        .split_once(&format!("http://{}/?token=", served.address))
        .unwrap();
    check(&served, token);
    assert_eq!(served.ask(&format!("GET /?token={token}"), "", "").0, 303);

    let password = "a-password-of-some-length";
    let with = |password| {
        let mut command = command();
        command.env("GOQUEUE_WEB_PASSWORD", password);
        command
    };
    let served = Served::guarded(with(password));
    check(&served, password);
    assert_eq!(
        served.ask(&format!("GET /?token={password}"), "", "").0,
        401
    );

    assert!(
        run(&mut with(""))
            .refused(2)
            .contains("expected a password")
    );
    let said = run(with(password).env("GOQUEUE_SERVE__UNGUARDED", "true")).refused(2);
    assert!(said.contains("only without `serve.tokens`"), "{said}");

    let said = place
        .run(&["serve", "--listen", &served.address])
        .refused(1);
    assert!(
        said.contains(&format!("failed to listen on {}", served.address)),
        "{said}"
    );
    place.leave().await;
}

#[test]
fn a_short_token_gets_a_warning_that_does_not_show_it() {
    for (token, warnings) in [("hunter2-hunter2", 1), ("hunter2--hunter2", 0)] {
        let mut command = goqueue();
        command.env("GOQUEUE_SERVE__TOKENS__READ", file("short", token));
        let answer = run(command.args(["config", "check"]));
        let said = answer.stderr.clone() + &answer.out();
        let found = said.matches("`read` has fewer than 16 characters").count();
        assert!(found == warnings && !said.contains("hunter2"), "{said}");
    }
}

#[test]
fn invalid_settings_are_named_and_no_token_is_shown() {
    let (empty, spaced) = (file("empty", "\n"), file("spaced", "Bearer hunter2"));
    let (comment, null) = (file("comment", "#hunter2"), file("null", "hunter2\nnull"));
    for (key, value, expected) in [
        ("SERVE__LISTEN", "8080", "an IP address and a port"),
        ("SERVE__PORT", "8080", "unknown field `port`"),
        ("SERVE__MAX_BODY", "4", "at least 1024"),
        ("SERVE__PUBLIC_URL", "jobs:8080", "`http` or `https`"),
        ("SERVE__TOKENS", "hunter2", "`serve.tokens`"),
        ("SERVE__TOKENS__ADMIN", "hunter2", "expected a file"),
        ("SERVE__TOKENS__ADMIN", "", "expected a file"),
        (
            "SERVE__TOKENS__READ",
            empty.to_str().unwrap(),
            "it is empty",
        ),
        (
            "SERVE__TOKENS__READ",
            spaced.to_str().unwrap(),
            "has a space",
        ),
        (
            "SERVE__TOKENS__READ",
            comment.to_str().unwrap(),
            "only comments",
        ),
        ("SERVE__TOKENS__READ", null.to_str().unwrap(), "placeholder"),
        ("FORWARD__OCR__JOBS", "ocr.*", "missing field `url`"),
    ] {
        let said = run(goqueue()
            .args(["config", "check"])
            .env(format!("GOQUEUE_{key}"), value))
        .refused(1);
        assert!(
            said.contains(expected) && !said.contains("hunter2"),
            "{key}: {said}"
        );
    }
}

#[tokio::test]
async fn a_stop_lets_a_forwarded_job_finish_and_then_ends_the_streams() {
    let endpoint = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/", endpoint.local_addr().unwrap());
    let settings =
        format!("worker.shutdown_grace = '5m'\nforward.all = {{ jobs = 'n', url = '{url}' }}");
    let place = Place::with(Kind::Sqlite, &settings).await;
    let mut served = Served::start(&place);
    let [running, waiting] = ["default", "idle"].map(|queue| {
        let job = json!({ "name": "n", "tracked_ms": 3_600_000 });
        let id = served.json(&format!("POST /v1/queues/{queue}/jobs"), "", &job)["id"].take();
        (queue, id.as_str().unwrap().to_owned())
    });
    let mut events = served
        .begin(
            &format!("GET /v1/queues/idle/jobs/{}/events", waiting.1),
            "",
            "",
        )
        .lines();
    assert!(events.any(|line| line.unwrap().contains(r#""status":"waiting""#)));
    let (mut request, _) = endpoint.accept().unwrap();
    assert!(request.read(&mut [0; 4_096]).unwrap() > 0);
    let until = Instant::now() + PATIENCE;
    let until_ready_is = async |status| {
        while served.ask("GET /ready", "", "").0 != status {
            assert!(Instant::now() < until);
            sleep(Duration::from_millis(20)).await;
        }
    };
    until_ready_is(200).await;

    served.terminate();
    until_ready_is(503).await;
    assert_eq!(served.get("queues/default")["running"], 1);
    request
        .write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 1\r\n\r\n7")
        .unwrap();
    assert!(events.all(|line| !line.unwrap().starts_with("data")));
    assert!(served.process.wait().unwrap().success());
    assert_eq!(
        place.run(&["show", running.0, &running.1, "--json"]).json()["output"],
        7
    );
    place.leave().await;
}
