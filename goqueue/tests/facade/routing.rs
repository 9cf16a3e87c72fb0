//! The options for groups, priorities and debouncing.

use std::time::Duration;

use goqueue::{BatchState, Envelope, Priority, job::Route, memory::MemoryDriver, prelude::*};
use serde::{Deserialize, Serialize};

const HOUR: Duration = Duration::from_secs(3_600);

#[derive(Serialize, Deserialize, Job)]
#[job(name = "routing.import", register = false, priority = "low")]
#[job(group = "self.0", group_concurrency = 5, group_rate = "2/h")]
struct Import(char);

impl Handler for Import {
    async fn handle(self, _: JobContext) -> JobResult {
        Ok(())
    }
}

#[tokio::test]
async fn the_stored_route_never_changes() {
    let queue = Queue::new(MemoryDriver::new());
    let body = queue.enqueue(Import('a')).into_new_job().unwrap().body;
    let text = str::from_utf8(&body).unwrap();
    assert!(
        text.starts_with(r#"{"route":"lr0005d228cb696f1a8caf78912b704e4a8964","v":1,"#),
        "{text}"
    );
    let end = r#""requires":["group"],"with_priority":"low","in_group":{"key":"a","concurrency":5,"rate":"2/h"}}"#;
    assert!(text.ends_with(end), "{text}");
    assert_eq!(Envelope::decode(&body).unwrap().encode(), body);
    for length in 0..60 {
        let route = Route::of(&body[..length]);
        assert_eq!(route.priority == Priority::Low, length >= 11);
        assert_eq!(
            route.group.map(|group| group.concurrency),
            (length >= 48).then_some(5)
        );
    }
}

#[tokio::test]
async fn invalid_options_are_named() {
    let queue = Queue::new(MemoryDriver::new());
    let job = || queue.enqueue_raw("any", "1");
    let mut cases = vec![
        (job().group(""), "invalid group"),
        (job().group_concurrency(1), "a `group` as well"),
        (job().group_rate("1/s"), "a `group` as well"),
        (job().group(1).group_concurrency(0), "1 to 1000, got 0"),
        (job().group(1).group_concurrency(1_001), "group_concurrency"),
        (
            job().group(1).ordering_key("k"),
            "either `group` or `ordering_key`",
        ),
        (job().replace(), "a `unique_key` as well"),
        (
            job().unique_by(1).replace().group(1),
            "either `replace` or `group`",
        ),
        (
            job().unique_by(1).replace().unique_for(HOUR),
            "either `replace` or `unique_for`",
        ),
    ];
    let rates = ["", "5", "0/s", "-1/s", "5/0s", "5/10", "5/parsec", "5/M"];
    cases.extend(rates.map(|rate| (job().group(1).group_rate(rate), "group_rate")));
    for (job, expected) in cases {
        let error = job.await.unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
    let replacing = || job().unique_by(1).replace();
    let in_batch = queue.batch("b").enqueue_all([replacing()]).await;
    for error in [
        replacing().into_new_job().unwrap_err(),
        in_batch.unwrap_err(),
    ] {
        assert!(
            error
                .to_string()
                .contains("replace in a transaction, batch"),
            "{error}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn members_of_a_batch_keep_their_group() {
    let queue = Queue::new(MemoryDriver::new());
    let batch = queue
        .batch("b")
        .enqueue_all("aaab".chars().map(Import))
        .await
        .unwrap();
    let began = tokio::time::Instant::now();
    let worker = Worker::builder(&queue)
        .only_registered()
        .register::<Import>();
    worker.build().unwrap().drain().await.unwrap();
    assert!(
        began.elapsed() >= HOUR,
        "the third job of `a` waits for the rate"
    );
    assert_eq!(batch.status().await.unwrap().state, BatchState::Succeeded);
}

#[tokio::test]
async fn a_replaced_job_is_cancelled() {
    let queue = Queue::new(MemoryDriver::new());
    let replace = || {
        queue
            .enqueue_raw("any", "1")
            .unique_by(1)
            .tracked(HOUR)
            .replace()
    };
    let first = replace().await.unwrap().id();
    replace().await.unwrap();
    let status = queue.job("default", first).status().await.unwrap();
    assert!(
        matches!(status, goqueue::JobStatus::Cancelled),
        "{status:?}"
    );
}
