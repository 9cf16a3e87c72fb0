//! Schedules that are set with the command.

use super::{
    jobs::{Receipt, work},
    places::{Kind, Place, on_backends},
};
use goqueue::{Job, JobError, JobResult, Worker};
use std::time::Duration;
use tokio::time::{sleep, timeout};

on_backends!(a_schedule_is_set_listed_and_deleted: listing, sqs_with_state);
async fn a_schedule_is_set_listed_and_deleted(kind: Kind) {
    let place = Place::new(kind).await;
    let set = |name: &str, payload: &str, rule: &[&str]| {
        let start = ["schedule", "set", name, Receipt::NAME, payload];
        place.run(&[&start[..], &["--queue", "mail"], rule].concat())
    };
    let (order, yearly) = (r#"{"order": "7"}"#, ["--cron", "0 0 1 1 *"]);
    for name in ["a:1", "a:2", "b:1"] {
        let rule = [&yearly[..], &["--timezone", "Europe/Berlin"]].concat();
        let said = set(name, order, &rule).out();
        assert!(said.ends_with("-12-31T23:00:00Z\n"), "{said}");
    }
    let list = |more: &[&str]| {
        let start = ["schedule", "list", "--json", "--prefix", "a:"];
        place.run(&[&start[..], more].concat()).json()
    };
    let first = list(&["--limit", "1"]);
    assert_eq!(first["schedules"][0]["job_name"], Receipt::NAME);
    assert_eq!(first["next"], "a:1");
    let rest = list(&["--after", "a:1"]);
    assert_eq!(rest["schedules"].as_array().unwrap().len(), 1);
    assert_eq!(rest["schedules"][0]["name"], "a:2");
    assert!(rest["next"].is_null());

    place.run(&["schedule", "run", "a:1"]).out();
    work(&place.queue().await, true).await;
    assert!(list(&[])["schedules"][0]["last_job"].is_string());
    place.run(&["schedule", "pause", "a:1"]).out();
    assert!(
        set("a:1", order, &["--every", "1h"])
            .out()
            .contains("it is paused")
    );
    place.run(&["schedule", "delete", "a:1"]).out();
    assert_eq!(list(&[])["schedules"][0]["name"], "a:2");

    for (name, payload, rule, problem) in [
        ("a b", order, &yearly, "invalid schedule name `a b`"),
        ("c", "{", &yearly, "payload"),
        ("c", order, &["--cron", "0 25 * * *"], "`0 25 * * *`"),
    ] {
        let refusal = set(name, payload, rule).refused(1);
        assert!(refusal.contains(problem), "{refusal}");
    }
    place.leave().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_names_a_schedule_whose_job_waits_for_a_retry() {
    let place = Place::new(Kind::Sqlite).await;
    let queue = place.queue().await;
    let every = ["--every", "1s", "--queue", "mail"];
    let set = [
        "schedule",
        "set",
        "often",
        Receipt::NAME,
        r#"{"order": "7"}"#,
    ];
    place.run(&[&set[..], &every].concat()).out();
    let fail = async |_: Receipt, _| -> JobResult {
        Err(JobError::retry_in(Duration::from_secs(3_600), "no"))
    };
    let worker = Worker::builder(&queue).only_registered().queue("mail", 1);
    let is_held_up = async {
        while !queue
            .late_schedules()
            .await
            .unwrap()
            .held_up
            .iter()
            .any(|held| held.job.last_error.is_some())
        {
            sleep(Duration::from_millis(100)).await;
        }
    };
    let worker = worker.handle(fail).build().unwrap();
    let ended = timeout(Duration::from_secs(120), worker.run_until(is_held_up));
    ended.await.unwrap().unwrap();
    let job = queue.late_schedules().await.unwrap().held_up[0].job.id;
    let text = place.run(&["doctor"]).out();
    let warning = format!("schedule `often` is held up: its job {job} has failed");
    let text = Vec::from_iter(text.split_whitespace()).join(" ");
    assert!(text.contains(&warning), "{text}");
    place.leave().await;
}

#[tokio::test]
async fn a_backfill_says_first_how_many_runs_it_has_and_is_safe_to_repeat() {
    let place = Place::new(Kind::Sqlite).await;
    let set = [
        "schedule",
        "set",
        "a",
        Receipt::NAME,
        r#"{"order": ""}"#,
        "--queue",
        "mail",
    ];
    let rule = ["--every", "1d", "--timezone", "Asia/Tokyo"];
    place.run(&[&set[..], &rule].concat()).out();
    let backfill = |from: &str, more: &[&str]| {
        let start = [
            "schedule",
            "backfill",
            "a",
            "--from",
            from,
            "--until",
            "2020-01-03T00:00:00Z",
        ];
        place.run(&[&start[..], more].concat())
    };

    let from = "2020-01-01T00:00:00Z";
    let listed = backfill(from, &["--dry-run"]).out();
    assert_eq!(
        listed,
        "2020-01-02T00:00:00+09:00\n2020-01-03T00:00:00+09:00\n"
    );
    assert!(backfill(from, &[]).stderr.contains("this starts 2 runs"));
    assert!(
        backfill("2010-01-01T00:00:00Z", &["--yes"])
            .stderr
            .contains("at most 1000")
    );

    assert_eq!(backfill(from, &["--yes"]).out(), "started 2 runs of `a`\n");
    assert!(backfill(from, &["--yes"]).out().contains("no runs"));

    work(&place.queue().await, false).await;
    let dead = place.run(&["dead", "list", "mail", "--json"]).out();
    assert!(dead.contains("2020-01-02T00:00:00+09:00"), "{dead}");
    place.leave().await;
}
