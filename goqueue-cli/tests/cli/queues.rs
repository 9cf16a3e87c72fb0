//! Counting, listing, enqueueing and purging, on every backend.

use std::{io::Write, process::Stdio};

use goqueue::{
    Envelope, Priority, QueueName,
    driver::{JobState, PageRequest},
};

use super::{
    golden,
    jobs::{enqueue_numbers, three_die, work},
    places::{Kind, Place, on_backends},
};

on_backends!(backends_that_list_jobs_answer_alike: listing);
async fn backends_that_list_jobs_answer_alike(kind: Kind) {
    let place = Place::new(kind).await;
    golden::check("queues-empty.txt", &place.run(&["queues"]).out());

    let queue = place.queue().await;
    three_die(&queue).await;
    let payload = r#"{"user_id": 3, "lang": "de"}"#;
    let stored = place
        .run(&["enqueue", "mail.welcome", payload, "--queue", "mail"])
        .out();
    assert_eq!(stored.trim().len(), 36, "{stored}");
    place
        .run(&[
            "enqueue",
            "mail.welcome",
            "[1.10]",
            "--queue",
            "mail",
            "--delay",
            "2h",
            "--max-attempts",
            "7",
            "--timeout",
            "30s",
            "--header",
            "request=r-18",
            "--ordering-key",
            "user-3",
        ])
        .out();
    place.run(&["enqueue", "report.nightly", "null"]).out();

    golden::check("queues.txt", &place.run(&["queues"]).out());
    golden::check("queues.json", &place.run(&["queues", "--json"]).out());
    golden::check("stats.txt", &place.run(&["stats", "mail"]).out());
    golden::check("peek-ready.txt", &place.run(&["peek", "mail"]).out());
    golden::check(
        "peek-ready.json",
        &place.run(&["peek", "mail", "--json"]).out(),
    );
    let scheduled = ["peek", "mail", "--state", "scheduled"];
    golden::check("peek-scheduled.txt", &place.run(&scheduled).out());
    let scheduled = ["peek", "mail", "--state", "scheduled", "--json"];
    golden::check("peek-scheduled.json", &place.run(&scheduled).out());

    let purged = place.run(&["purge", "mail", "--yes"]).out();
    assert_eq!(purged, "removed 2 jobs from queue `mail`\n");
    let purged = place.run(&["purge", "mail", "--yes", "--json"]).json();
    assert_eq!(purged, serde_json::json!({ "queue": "mail", "done": 0 }));
    golden::check("queues-purged.txt", &place.run(&["queues"]).out());
    place.leave().await;
}

on_backends!(a_job_is_read_from_the_standard_input_and_stored_once_per_key: listing);
async fn a_job_is_read_from_the_standard_input_and_stored_once_per_key(kind: Kind) {
    let place = Place::new(kind).await;
    let args = [
        "enqueue",
        "mail.welcome",
        "-",
        "--queue",
        "mail",
        "--unique-key",
        "w-1",
        "--json",
    ];
    let mut answers = Vec::new();
    for _ in 0..2 {
        let mut child = place
            .command(&args)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut input = child.stdin.take().unwrap();
        input.write_all(b"{ \"user_id\": 4 }\n").unwrap();
        drop(input);
        let output = child.wait_with_output().unwrap();
        assert!(output.status.success());
        answers.push(serde_json::from_slice::<serde_json::Value>(&output.stdout).unwrap());
    }
    assert_eq!(answers[0]["id"], answers[1]["id"]);
    assert_eq!(
        (&answers[0]["duplicate"], &answers[1]["duplicate"]),
        (&false.into(), &true.into())
    );

    let queue = place.queue().await;
    work(&queue, true).await;
    let stats = place.run(&["stats", "mail", "--json"]).json();
    assert_eq!(
        stats["queues"][0]["dead"], 0,
        "the job did not run: {stats}"
    );
    place.leave().await;
}

on_backends!(a_long_list_goes_on_where_it_ended: listing);
async fn a_long_list_goes_on_where_it_ended(kind: Kind) {
    let place = Place::new(kind).await;
    enqueue_numbers(&place.queue().await, 5).await;
    let mut seen = Vec::new();
    let mut after: Option<String> = None;
    loop {
        let mut args = vec!["peek", "mail", "--limit", "2", "--json"];
        if let Some(after) = &after {
            args.extend(["--after", after]);
        }
        let page = place.run(&args).json();
        let jobs = page["jobs"].as_array().unwrap();
        seen.extend(jobs.iter().map(|job| job["payload"].as_u64().unwrap()));
        match page["next"].as_str() {
            Some(next) => after = Some(next.into()),
            None => break,
        }
    }
    assert_eq!(seen, [0, 1, 2, 3, 4]);
    let refused = place
        .run(&["peek", "mail", "--after", "nonsense"])
        .refused(1);
    assert!(refused.contains("invalid page"), "{refused}");
    place.leave().await;
}

#[tokio::test]
#[ignore = "needs a server: `cargo xtask test`"]
async fn a_name_that_nobody_used_is_pointed_out() {
    let place = Place::new(Kind::Redis).await;
    place.run(&["enqueue", "n", "1", "--queue", "mail"]).out();
    let answer = place.run(&["stats", "mial"]);
    let expected = "note: queue `mial` has never been used; did you mean `mail`?\n";
    assert_eq!(answer.stderr, expected);
    let answer = place.run(&["dead", "list", "completely-else"]);
    assert!(
        answer.stderr.contains("`goqueue queues` lists all queues"),
        "{answer:?}"
    );
    place.leave().await;
}

on_backends!(enqueue_takes_groups_priorities_and_replace: listing);
async fn enqueue_takes_groups_priorities_and_replace(kind: Kind) {
    let place = Place::new(kind).await;
    for line in [
        "enqueue n 1 --unique-key k",
        "enqueue n 2 --unique-key k --replace --priority low",
        "enqueue n 3 --group a --group-concurrency 2 --group-rate 5/s",
    ] {
        place.run(&Vec::from_iter(line.split(' '))).out();
    }
    let (queue, name) = (place.queue().await, QueueName::new("default").unwrap());
    let ready = queue
        .inspect()
        .unwrap()
        .peek(&name, JobState::Ready, PageRequest::first(9));
    let ready = ready.await.unwrap().items;
    let mut jobs = Vec::from_iter(ready.iter().map(|job| Envelope::decode(&job.body).unwrap()));
    jobs.sort_by_key(|job| job.payload.to_string());
    assert_eq!((jobs.len(), jobs[0].priority), (2, Priority::Low));
    let group = jobs[1].group.take().unwrap();
    assert_eq!(
        (&*group.key, group.concurrency, group.rate.as_deref()),
        ("a", Some(2), Some("5/s"))
    );
    place.leave().await;
}
