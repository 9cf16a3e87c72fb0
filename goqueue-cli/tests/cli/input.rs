//! Payloads, files and values as people pass them.

use std::{
    fs::{self, File},
    io::Write,
    process::Stdio,
    time::Duration,
};

use serde_json::{Value, json};

use crate::{
    places::{Kind, Place, on_backends},
    program::{Answer, PATIENCE, file, run},
};

fn enqueue(place: &Place, option: &str, input: impl AsRef<[u8]>) -> Answer {
    let path = place.config.with_file_name("input");
    fs::write(&path, input).unwrap();
    run(place
        .command(&["enqueue", "mail", option])
        .stdin(File::open(path).unwrap()))
}

fn payloads(place: &Place) -> Value {
    let page = place.run(&["peek", "default", "--json"]).json();
    page["jobs"]
        .as_array()
        .unwrap()
        .iter()
        .map(|job| job["payload"].clone())
        .collect()
}

on_backends!(each_line_is_a_job: sqlite, sqs);
async fn each_line_is_a_job(kind: Kind) {
    let place = Place::new(kind).await;
    let jobs = place.queue().await.capabilities().batch.jobs + 1;
    let path = file("jobs.jsonl", &"{}\n".repeat(jobs));
    let done = place.run(&[
        "enqueue",
        "mail",
        "--lines",
        path.to_str().unwrap(),
        "--queue",
        "q",
        "--json",
    ]);
    assert_eq!(
        done.json(),
        json!({ "queue": "q", "enqueued": jobs, "last_line": jobs })
    );
    assert_eq!(
        place.run(&["stats", "q", "--json"]).json()["queues"][0]["ready"],
        jobs
    );
    place.leave().await;
}

#[tokio::test]
async fn byte_order_marks_and_line_ends_do_not_matter() {
    let place = Place::new(Kind::Sqlite).await;
    enqueue(&place, "-", "\u{feff}[\r\n1\r\n]\r\n").out();
    let done = enqueue(&place, "--lines", "\u{feff}2\r\n \r\n\u{feff}\"é\"").out();
    assert_eq!(done, "enqueued 2 jobs to queue `default`\n");
    assert!(
        enqueue(&place, "-", "{}\n{}\n")
            .refused(1)
            .contains("use `--lines`")
    );
    enqueue(&place, "-", b"\xff\xfe3\0\n\0").out();
    for (how, bad, expected) in [
        ("-", &b"\"\xe9\""[..], "got invalid UTF-8"),
        ("-", b"\xff\xfe4", "got invalid UTF-16LE"),
    ] {
        let said = enqueue(&place, how, bad).refused(1);
        assert!(said.contains(expected), "{said}");
    }
    let lines = enqueue(&place, "--lines", b"\xfe\xff\x004\0\n");
    assert_eq!(lines.code, Some(1));
    assert!(lines.stderr.contains("line 1: expected UTF-8"), "{lines:?}");
    assert_eq!(payloads(&place), json!([[1], 2, "é", 3]));
    place.leave().await;
}

#[tokio::test]
async fn the_name_of_a_file_is_no_payload() {
    let place = Place::new(Kind::Sqlite).await;
    for given in ["job.json", "@job.json", "2024.json", "{id: 7}"] {
        let said = place.run(&["enqueue", "mail", given]).refused(1);
        assert!(
            said.contains("is not JSON") && said.contains("- < FILE"),
            "{said}"
        );
    }
    place.leave().await;
}

#[tokio::test]
async fn a_hold_says_how_long_it_lasts() {
    let place = Place::with(
        Kind::Sqlite,
        "limits.a = { queues = ['q'], concurrency = 1 }",
    )
    .await;
    place.run(&["migrate"]).out();
    let hold = |duration| place.run(&["limit", "hold", "a", "--for", duration]).out();
    assert_eq!(hold("400d"), "holding limit `a` for 366d\n");
    assert!(hold("1m").starts_with("limit `a` is already held until 2"));
    place.leave().await;
}

/// Runs `config check` with a file and variables.
fn check(place: &Place, toml: &str, variables: &[(&str, &str)]) -> Answer {
    fs::write(&place.config, toml).unwrap();
    let mut command = place.command(&["config", "check", "--json"]);
    run(command.envs(variables.iter().copied()))
}

#[tokio::test]
async fn a_variable_overrides_a_name_that_it_cannot_spell() {
    let place = Place::new(Kind::Sqlite).await;
    for (name, spelt) in [
        ("model-api", "MODEL_API"),
        ("OpenAI", "OPENAI"),
        ("a.b", "A_B"),
        ("a.b", "A__B"),
    ] {
        let toml = format!(
            "limits.'{name}' = {{ queues = ['q'], rate = '1/s' }}\nworker.queues.'{name}' = 1"
        );
        let rate = format!("GOQUEUE_LIMITS__{spelt}__RATE");
        let concurrency = format!("GOQUEUE_LIMITS__{spelt}__CONCURRENCY");
        let weight = format!("GOQUEUE_WORKER__QUEUES__{spelt}");
        let set = [(&*rate, "5/2s"), (&*concurrency, "2"), (&*weight, "7")];
        let all = check(&place, &toml, &set).json();
        for (key, (source, value)) in [
            (format!("limits.{name}.rate"), set[0]),
            (format!("limits.{name}.concurrency"), set[1]),
            (format!("worker.queues.{name}"), set[2]),
        ] {
            let setting = json!({ "key": key, "value": value, "source": source });
            assert!(
                all["settings"].as_array().unwrap().contains(&setting),
                "{setting} in {all}"
            );
        }
        let said = check(&place, &toml, &[(&rate, "fast")]).stderr;
        assert!(
            said.contains(&format!("`limits.{name}.rate` ({rate})")),
            "{said}"
        );
    }
    let set = [("GOQUEUE_WORKER__QUEUES__A_B", "7")];
    let said = check(&place, "worker.queues = { a-b = 1, A_B = 1 }", &set).stderr;
    assert!(said.contains("the variable may mean"), "{said}");
    check(&place, "worker.queues = { a-b = 1, a_b = 1 }", &set).out();
    place.leave().await;
}

#[tokio::test]
async fn a_contradiction_is_found_among_many_limits() {
    let place = Place::new(Kind::Sqlite).await;
    let limit = |n| format!("l{n} = {{ queues = ['q{n}', 'all'], rate = '1/s' }}\n");
    let toml = format!("[limits]\n{}", String::from_iter((0..2_000).map(limit)));
    let toml = format!("{toml}a = {{ queues = ['all', 'q77'], rate = '2/s' }}");
    let said = check(&place, &toml, &[]).stderr;
    assert!(said.contains("contradicts limit `l77`"), "{said}");
    place.leave().await;
}

#[tokio::test]
async fn a_bad_line_is_named_and_nothing_after_it_is_enqueued() {
    let place = Place::new(Kind::Sqlite).await;
    let fits_without_envelope = format!("\"{}\"", "x".repeat((8 << 20) - 9));
    for (bad, cause) in [
        (&b"{no}"[..], "at column 2"),
        (b"\"\xe9\"", "UTF-8"),
        (fits_without_envelope.as_bytes(), "8388608"),
    ] {
        let Answer { code, stderr, .. } =
            enqueue(&place, "--lines", [b"1\n\n", bad, b"\n4\n"].concat());
        assert_eq!(code, Some(1));
        assert!(
            ["line 3: ", cause, "tail -n +2"]
                .iter()
                .all(|part| stderr.contains(part)),
            "{stderr}"
        );
    }
    assert_eq!(payloads(&place), json!([1, 1, 1]));
    place.leave().await;
}

#[cfg(unix)]
#[tokio::test]
async fn endless_input_is_refused_at_the_size_limit() {
    let place = Place::new(Kind::Sqlite).await;
    for option in ["-", "--lines"] {
        let answer = run(place
            .command(&["enqueue", "mail", option])
            .stdin(File::open("/dev/zero").unwrap()));
        assert_eq!(answer.code, Some(1));
        assert!(
            answer
                .stderr
                .contains("8388608 bytes, the size limit of driver `sqlite`"),
            "{answer:?}"
        );
    }
    place.leave().await;
}

#[tokio::test]
async fn a_line_is_enqueued_before_the_input_ends() {
    let place = Place::new(Kind::Sqlite).await;
    place.run(&["migrate"]).out();
    let mut command = place.command(&["enqueue", "mail", "-", "--lines"]);
    let mut child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .spawn()
        .unwrap();
    child.stdin.as_mut().unwrap().write_all(b"1\n2").unwrap();
    let stored = async {
        while payloads(&place) != json!([1]) {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    tokio::time::timeout(PATIENCE, stored).await.unwrap();
    assert!(child.wait().unwrap().success());
    assert_eq!(payloads(&place), json!([1, 2]));
    place.leave().await;
}

#[tokio::test]
async fn a_capital_m_is_refused() {
    let place = Place::new(Kind::Sqlite).await;
    let answer = place.run(&["pause", "mail", "--for", "30M"]);
    assert!(
        answer.stderr.contains("error") && answer.stderr.contains("ambiguous; write `30m`"),
        "{answer:?}"
    );
    place.leave().await;
}

#[cfg(unix)]
#[tokio::test]
async fn a_url_with_a_line_end_names_the_same_database() {
    let place = Place::new(Kind::Sqlite).await;
    fs::write(place.config.with_file_name("jobs.db\r"), "").unwrap();
    let answer = run(place
        .command(&["enqueue", "mail", "1"])
        .env("GOQUEUE_DRIVER", format!("{}\r", place.url)));
    assert!(answer.stderr.contains("jobs.db%0D`"), "{answer:?}");
    assert_eq!(payloads(&place), json!([1]));
    place.leave().await;
}
