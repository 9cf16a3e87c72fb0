//! `goqueue finished`, `goqueue erase` and `goqueue enqueue --tag`.

use std::time::Duration;

use goqueue::{JobLogs, RetryPolicy, prelude::*};
use serde::{Deserialize, Serialize};
use tracing_subscriber::prelude::*;

use super::{
    places::{Kind, Place, on_backends},
    program::file,
    schema::compare_fields,
};

const HOSTILE: &str = "red\u{1b}[31m\u{9b}2J\u{202e}";

/// Logs its text, and fails once.
#[derive(Serialize, Deserialize, Job)]
#[job(name = "say", register = false)]
struct Say(String);

impl Handler for Say {
    async fn handle(self, cx: JobContext) -> JobResult {
        tracing::info!("{}\nattempt 9: forged", self.0);
        match cx.attempt() {
            1 => Err(self.0.into()),
            _ => cx.output(&self.0),
        }
    }
}

/// Runs a worker until this many jobs with the name `say` have finished.
async fn work(place: &Place, jobs: usize) {
    // For all threads. Another test of this process may have done the same.
    let _ = tracing_subscriber::registry()
        .with(JobLogs::new())
        .try_init();
    let queue = place.queue().await;
    let worker = Worker::builder(&queue).only_registered().register::<Say>();
    let worker = worker
        .retry(RetryPolicy::constant(Duration::ZERO))
        .build()
        .unwrap();
    let have_finished = async move {
        while queue.finished().name("say").await.unwrap().items.len() < jobs {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    worker.run_until(have_finished).await.unwrap();
}

#[tokio::test]
async fn a_logged_password_is_hidden_as_in_the_dashboard() {
    let place = Place::with(Kind::Sqlite, "[finished]\nkeep = '1d'").await;
    let id = place.run(&[
        "enqueue",
        "say",
        r#""password=hunter2""#,
        "--max-attempts",
        "1",
    ]);
    work(&place, 1).await;
    let shown = place.run(&["finished", "show", id.out().trim()]).out();
    let (attempts, _) = shown.split_once("\npayload\n").unwrap();
    for text in [attempts, &place.run(&["finished", "list"]).out()] {
        assert!(
            text.contains("password=•••") && !text.contains("hunter2"),
            "{text}"
        );
    }
    place.leave().await;
}

on_backends!(a_tag_leads_to_its_jobs_and_erases_them: sqlite);
async fn a_tag_leads_to_its_jobs_and_erases_them(kind: Kind) {
    let place = Place::with(kind, "[finished]\nkeep = '1d'").await;
    let enqueue = |args: &[&str]| {
        let payload = serde_json::to_string(HOSTILE).unwrap();
        let id = place.run(&[&["enqueue", "say", &payload, "--tag", "order:7"], args].concat());
        id.out().trim().to_owned()
    };
    let (done, waiting) = (
        enqueue(&["--tag", "red\u{202e}"]),
        enqueue(&["--delay", "1h"]),
    );
    enqueue(&["--max-attempts", "1"]);
    work(&place, 2).await;

    let list = |args: &[&str]| {
        place
            .run(&[&["finished", "list", "--json"], args].concat())
            .json()
    };
    for (args, jobs) in [
        (&["--tag", "order:7", "--since", "1h"][..], 2),
        (&["--outcome", "dead", "--queue", "default"], 1),
        (&["--until", "2020-01-01T00:00:00Z"], 0),
    ] {
        assert_eq!(
            list(args)["jobs"].as_array().unwrap().len(),
            jobs,
            "{args:?}"
        );
    }
    let first = list(&["--limit", "1"]);
    let second = list(&["--after", first["next"].as_str().unwrap()]);
    assert!(second["jobs"][0]["id"] != first["jobs"][0]["id"] && second["next"].is_null());
    compare_fields("goqueue finished list --json", &list(&["--tag", "none"]));
    let shown = place.run(&["finished", "show", &done, "--json"]).json();
    compare_fields("goqueue finished show --json", &shown);
    assert_eq!(
        [&shown["output"], &shown["attempts"][0]["error"]],
        [HOSTILE; 2]
    );
    for args in [
        &["list"][..],
        &["show", &done],
        &["show", "--tag", "red\u{202e}"],
        &["list", "--json"],
    ] {
        let text = place.run(&[&["finished"], args].concat()).out();
        assert!(
            text.contains("red\\u") && !text.contains(['\u{1b}', '\u{9b}', '\u{202e}']),
            "{text:?}"
        );
        assert!(!text.contains("\nattempt 9"), "{text}");
    }
    assert!(
        place
            .run(&["show", "default", &done])
            .refused(1)
            .contains("it has ended as succeeded")
    );
    assert!(
        place
            .run(&["finished", "show", &waiting])
            .refused(1)
            .contains("no finished job")
    );
    assert!(
        place
            .run(&["finished", "list", "--since", "then"])
            .refused(2)
            .contains("such as 2h")
    );

    assert!(
        place
            .run(&["erase", "--tag", "order:7"])
            .refused(2)
            .contains("--yes")
    );
    let partly = place.run(&["erase", "--tag", "order:7", "--yes", "--json"]);
    let erased: serde_json::Value = serde_json::from_str(&partly.stdout).unwrap();
    compare_fields("goqueue erase --json", &erased);
    assert_eq!([&erased["dead_letters"], &erased["finished_jobs"]], [1, 2]);
    assert!(partly.code == Some(1) && erased["live_jobs"][0]["id"] == *waiting);
    place.run(&["cancel", "default", &waiting]).out();
    assert!(
        place
            .run(&["erase", "--tag", "order:7", "--yes"])
            .out()
            .contains("finished jobs  1")
    );
    assert!(list(&[])["jobs"][0].is_null());
    place.leave().await;
}

on_backends!(another_backend_keeps_the_finished_jobs: sqs);
async fn another_backend_keeps_the_finished_jobs(kind: Kind) {
    let without = Place::with(kind, "[finished]\nkeep = '1d'").await;
    assert!(
        without
            .run(&["finished", "list"])
            .refused(1)
            .contains("set `finished.url`")
    );
    let worker = Worker::builder(&without.queue().await)
        .register::<Say>()
        .build();
    assert!(
        worker
            .unwrap_err()
            .to_string()
            .contains("set `finished.url`")
    );
    without.leave().await;

    let url = format!("sqlite://{}", file("finished.db", "").display());
    let place = Place::with(kind, &format!("[finished]\nkeep = '1d'\nurl = '{url}'")).await;
    assert!(
        place
            .run(&["migrate"])
            .out()
            .contains("`finished.url`: migrated")
    );
    place.run(&["enqueue", "say", "\"hi\"", "--tag", "t"]).out();
    work(&place, 1).await;
    assert_eq!(
        place
            .run(&["finished", "show", "--tag", "t", "--json"])
            .json()["output"],
        "hi"
    );
    place.leave().await;
}
