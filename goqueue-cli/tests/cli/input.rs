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
    assert!(
        enqueue(&place, "-", b"\xff\xfe1\0")
            .refused(1)
            .contains("got UTF-16")
    );
    assert_eq!(payloads(&place), json!([[1], 2, "é"]));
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
async fn months_get_one_warning() {
    let place = Place::with(Kind::Sqlite, "worker.timeout = '5M'").await;
    let answer = place.run(&["pause", "mail", "--for", "30M"]);
    for warning in [
        "months; write `30m`",
        "`worker.timeout`: `M` in `5M` means months; write `5m`",
    ] {
        assert_eq!(answer.stderr.matches(warning).count(), 1, "{answer:?}");
    }
    answer.out();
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
