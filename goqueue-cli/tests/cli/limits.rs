//! `goqueue limit`

use std::time::Duration;

use goqueue::{
    QueueName,
    driver::{ClaimRequest, QueueShare},
    prelude::*,
};
use serde::{Deserialize, Serialize};
use tokio::{sync::Notify, time::timeout};

use super::{
    places::{Kind, Place, on_backends},
    program::PATIENCE,
    schema::compare,
};

static STARTED: Notify = Notify::const_new();

#[derive(Serialize, Deserialize, Job)]
#[job(name = "card.charge", queue = "cards", register = false)]
struct Charge;

impl Handler for Charge {
    async fn handle(self, _cx: JobContext) -> JobResult {
        STARTED.notify_one();
        std::future::pending().await
    }
}

on_backends!(a_limit_is_set_listed_held_and_reset: sqlite);
async fn a_limit_is_set_listed_held_and_reset(kind: Kind) {
    let place = Place::new(kind).await;
    let run = |line: &str| {
        place.run(&Vec::from_iter(
            ["limit"].into_iter().chain(line.split(' ')),
        ))
    };
    run("set stripe --queues cards,refunds --concurrency 2").out();
    assert_eq!(
        run("set stripe --rate 1/h").out(),
        "set limit `stripe` to concurrency 2 and rate 1/1h for cards, refunds\n"
    );
    for (line, code, expected) in [
        ("set stripe", 2, "--rate"),
        ("set stripe --concurrency 0", 2, "--concurrency"),
        ("set stripe --rate 5/sprint", 2, "90/10s"),
        ("set stripe --no-rate --no-concurrency", 1, "neither"),
        ("set strip --rate 5/s", 1, "add `--queues`"),
        (
            "set b --queues refunds,cards --rate 2/h",
            1,
            "contradicts limit `stripe`",
        ),
        ("hold strip --for 1m", 1, "invalid limit `strip`"),
        ("reset strip", 1, "no limit `strip`"),
    ] {
        let said = run(line).refused(code);
        assert!(said.contains(expected), "{line}: {said}");
    }

    // A worker that stalls loses the starts that it holds, so the job starts under a higher rate.
    run("set stripe --rate 1000/h").out();
    let queue = place.queue().await;
    queue.enqueue(Charge).await.unwrap();
    let worker = Worker::builder(&queue)
        .only_registered()
        .register::<Charge>();
    let worker = worker
        .concurrency(1)
        .lease(PATIENCE * 10)
        .shutdown_grace(Duration::ZERO)
        .build()
        .unwrap();
    let (handle, task) = (worker.handle(), tokio::spawn(worker.run()));
    timeout(PATIENCE, STARTED.notified()).await.unwrap();
    run("set stripe --rate 1/h").out();
    let listed = run("list").out();
    for expected in [
        "1 of 2",
        "of 1/1h",
        "rate reached until",
        &std::process::id().to_string(),
    ] {
        assert!(listed.contains(expected), "{listed}");
    }
    run("hold stripe --for 1h").out();
    run("set stripe --no-concurrency").out();
    let held = run("list --json").json();
    run("resume stripe").out();
    run("set stripe --no-rate --concurrency 1 --units 100/m").out();
    run("set tenant --queues cards --budget 5/1d").out();
    compare(
        "goqueue limit list --json",
        &[held, run("list --json").json()],
    );
    run("reset stripe").out();
    run("reset tenant").out();
    assert_eq!(queue.limits().await.unwrap(), []);
    handle.shutdown();
    task.await.unwrap().unwrap();
    place.leave().await;
}

on_backends!(a_limit_on_an_unknown_queue_is_reported: sqlite);
async fn a_limit_on_an_unknown_queue_is_reported(kind: Kind) {
    let place = Place::new(kind).await;
    place.queue().await.enqueue(Charge).await.unwrap();
    for (queue, is_unknown) in [("crads", true), ("cards", false)] {
        let set = place.run(&["limit", "set", "stripe", "--queues", queue, "--rate", "1/s"]);
        assert_eq!(
            set.stderr.contains("did you mean `cards`?"),
            is_unknown,
            "{set:?}"
        );
        set.out();
        let found = place.run(&["doctor"]).out();
        assert_eq!(
            found.contains("unknown queue `crads`"),
            is_unknown,
            "{found}"
        );
    }
    place.leave().await;
}

on_backends!(a_new_limit_says_that_it_does_not_count_running_jobs: sqlite);
async fn a_new_limit_says_that_it_does_not_count_running_jobs(kind: Kind) {
    let place = Place::new(kind).await;
    let queue = place.queue().await;
    let jobs = std::iter::repeat_with(|| Charge).take(8);
    queue.enqueue_all(jobs).await.unwrap();
    let share = QueueShare::new(QueueName::new("cards").unwrap(), 8);
    let claim = ClaimRequest::new(vec![share], PATIENCE);
    queue.driver().claim(claim).await.unwrap();

    let set = place.run(&["limit", "set", "bank", "--queues=cards", "--concurrency=3"]);
    assert!(set.stderr.contains("are not counted"), "{set:?}");
    let list = place.run(&["limit", "list"]);
    assert!(list.stderr.contains("8 jobs are running"), "{list:?}");
    place.leave().await;
}
