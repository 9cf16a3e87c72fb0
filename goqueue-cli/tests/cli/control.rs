//! Pausing, cancelling, showing one job, and schedules.

use std::time::Duration;

use goqueue::prelude::*;
use serde::{Deserialize, Serialize};

use super::{
    jobs::{Receipt, work},
    places::{Kind, Place, on_backends},
    program::PATIENCE,
};

/// Runs once a year, so that the test decides when. Not registered, since workers of other tests
/// would find it.
#[derive(Debug, Default, Serialize, Deserialize, Job)]
#[job(
    name = "report.yearly",
    queue = "reports",
    cron = "0 0 1 1 *",
    timezone = "Europe/Berlin",
    register = false
)]
struct YearlyReport;

impl Handler for YearlyReport {
    async fn handle(self, _cx: JobContext) -> JobResult {
        Ok(())
    }
}

on_backends!(a_queue_is_paused_and_resumed: listing, sqs_with_state);
async fn a_queue_is_paused_and_resumed(kind: Kind) {
    let place = Place::new(kind).await;
    let run = |args: &[&str]| place.run(args).out();
    run(&["enqueue", "n", "1", "--queue", "mail"]);
    let said = run(&[
        "pause",
        "mail",
        "--for",
        "1h",
        "--reason",
        "provider is down",
    ]);
    assert_eq!(said, "paused queue `mail` for 1h\n");
    let queues = run(&["queues"]);
    assert!(
        queues.contains("paused since ") && queues.contains(": provider is down"),
        "{queues}"
    );
    assert_eq!(run(&["resume", "mail"]), "resumed queue `mail`\n");
    assert!(!run(&["queues"]).contains("paused"));
    let again = place.run(&["resume", "mail"]);
    assert!(
        again.stderr.contains("queue `mail` is not paused"),
        "{again:?}"
    );
    place.leave().await;
}

on_backends!(a_job_is_shown_and_cancelled: listing);
async fn a_job_is_shown_and_cancelled(kind: Kind) {
    let place = Place::new(kind).await;
    let run = |args: &[&str]| place.run(args).out();
    let id = run(&[
        "enqueue",
        "n",
        r#"{"a":1}"#,
        "--queue",
        "mail",
        "--delay",
        "1h",
    ]);
    let id = id.trim();
    let shown = run(&["show", "mail", id]);
    assert!(shown.contains("status        scheduled"), "{shown}");
    assert!(shown.contains("due in        5"), "{shown}");
    assert!(shown.contains("\"a\": 1"), "{shown}");
    assert_eq!(run(&["cancel", "mail", id]), format!("{id}  cancelled\n"));
    let gone = place.run(&["show", "mail", id]).refused(1);
    assert!(gone.contains("has no job"), "{gone}");
    let gone = place.run(&["cancel", "mail", id]).refused(1);
    assert!(gone.contains("1 of 1 jobs not found"), "{gone}");
    let unsure = place.run(&["cancel", "mail", "--name", "n"]).refused(2);
    assert!(unsure.contains("pass `--yes`"), "{unsure}");
    run(&["enqueue", "n", "1", "--queue", "mail"]);
    let all = run(&["cancel", "mail", "--name", "n", "--yes"]);
    assert_eq!(all, "cancelled all jobs named `n` of queue `mail`\n");
    place.leave().await;
}

on_backends!(a_schedule_is_listed_and_run: listing, sqs_with_state);
async fn a_schedule_is_listed_and_run(kind: Kind) {
    let place = Place::new(kind).await;
    let queue = place.queue().await;
    let worker = || {
        Worker::builder(&queue)
            .only_registered()
            .register::<YearlyReport>()
    };
    worker().build().unwrap().drain().await.unwrap();
    let run = |args: &[&str]| place.run(args).out();
    let listed = run(&["schedule", "list"]);
    assert!(
        listed.contains("report.yearly") && listed.contains("0 0 1 1 * Europe/Berlin"),
        "{listed}"
    );
    let next = run(&["schedule", "next", "report.yearly", "--count", "2"]);
    assert!(
        next.lines().count() == 2 && next.contains("-12-31T23:00:00Z"),
        "{next}"
    );
    run(&["schedule", "run", "report.yearly"]);
    let finished = async {
        loop {
            match worker().build().unwrap().drain().await.unwrap().finished {
                0 => tokio::time::sleep(Duration::from_millis(100)).await,
                finished => return finished,
            }
        }
    };
    assert_eq!(tokio::time::timeout(PATIENCE, finished).await.unwrap(), 1);
    run(&["schedule", "pause", "report.yearly"]);
    assert!(run(&["schedule", "list"]).contains("paused"));
    run(&["schedule", "resume", "report.yearly"]);
    let unknown = place.run(&["schedule", "run", "report.yaerly"]).refused(1);
    assert!(
        unknown.contains("expected a schedule that a worker has declared"),
        "{unknown}"
    );
    place.leave().await;
}

on_backends!(the_outcome_of_a_tracked_job_is_shown: listing, sqs_with_state);
async fn the_outcome_of_a_tracked_job_is_shown(kind: Kind) {
    let place = Place::new(kind).await;
    let queue = place.queue().await;
    let tracked = async |order: &str| {
        let job = queue.enqueue(Receipt {
            order: order.into(),
        });
        job.tracked(Duration::from_secs(3600))
            .await
            .unwrap()
            .id()
            .to_string()
    };
    let (good, bad, cancelled) = (tracked("1").await, tracked("").await, tracked("2").await);
    place.run(&["cancel", "mail", &cancelled]).out();
    work(&queue, true).await;
    for (id, status) in [
        (good, "done"),
        (bad, "the order has no number"),
        (cancelled, "cancelled"),
    ] {
        let shown = place.run(&["show", "mail", &id, "--json"]).json();
        assert_eq!(shown["name"], Receipt::NAME);
        assert!(
            shown["status"].as_str().unwrap().contains(status),
            "{shown}"
        );
    }
    place.leave().await;
}
