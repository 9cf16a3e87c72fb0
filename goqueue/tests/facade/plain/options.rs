//! Single options, where they meet layers, schedules and unusual values.

use std::collections::HashMap;

use goqueue::{
    QueueName, Schedule,
    driver::Selection,
    middleware::{DeadlineLayer, ExpireExt, JobRequest, Next, default_stack, from_fn},
    testing::TestQueue,
};
use goqueue_conformance::wrap::{FaultyDriver, Op};

use super::*;

#[tokio::test]
async fn a_default_never_shadows_the_layer_of_the_program() {
    let stacks: [fn(WorkerBuilder, DeadlineLayer) -> WorkerBuilder; 3] = [
        |worker, own| default_stack(worker).layer(own),
        |worker, own| default_stack(worker.layer(own)),
        |worker, own| default_stack(worker).layer((own,)),
    ];
    for stack in stacks {
        let test = TestQueue::new();
        test.queue()
            .enqueue(Plain)
            .expires_in(MINUTE)
            .await
            .unwrap();
        test.advance(HOUR);
        let worker = worker(test.queue(), &Notes::new(), note_time);
        test.drain_with(stack(worker, DeadlineLayer::new().dead_letter()))
            .await
            .unwrap();
        assert_eq!(test.dead_letters().len(), 1);
    }
}

#[tokio::test]
async fn a_layer_after_the_defaults_sees_a_panic_as_an_error() {
    async fn watch(request: JobRequest, next: Next) -> JobResult {
        let errors = request.context().state::<Notes<String>>()?.clone();
        next.run(request)
            .await
            .inspect_err(|error| _ = errors.add(error.to_string()))
    }
    let test = TestQueue::new();
    let errors = Notes::<String>::new();
    test.queue().enqueue(Plain).max_attempts(1).await.unwrap();
    let worker = worker(test.queue(), &errors, async |_, _| panic!("a bug")).state(errors.clone());
    test.drain_with(default_stack(worker).layer(from_fn(watch)))
        .await
        .unwrap();
    assert!(matches!(&errors.all()[..], [error] if error.starts_with("panicked: a bug")));
}

#[tokio::test(start_paused = true)]
async fn a_schedule_loses_only_the_times_that_its_hold_covers() {
    for (hold, expected) in [(1, 20), (2, 20), (3, 10), (4, 10), (10, 4)] {
        let driver = FaultyDriver::new(Arc::new(goqueue::memory::MemoryDriver::new()));
        let faults = driver.faults();
        let queue = Queue::new(driver);
        let runs = Notes::new();
        let job = queue.enqueue(Plain).unique_by(1).unique_for(hold * SECOND);
        queue
            .set_schedule("often", Schedule::every(2 * SECOND), job)
            .await
            .unwrap();
        start(worker(&queue, &runs, note_time));
        while runs.all().is_empty() {
            tokio::time::sleep(SECOND / 10).await;
        }
        for second in 0..39 {
            // Each job is stored a little more punctually than the one before.
            faults.slow(Op::Push, Duration::from_millis(200 - 5 * second));
            tokio::time::sleep(SECOND).await;
        }
        assert_eq!(runs.all().len(), expected, "{hold}");
    }
}

#[tokio::test]
async fn a_job_is_unique_by_its_whole_payload() {
    #[derive(Serialize, Deserialize, Job)]
    #[job(name = "whole", unique, unique_for = "1h", register = false)]
    struct Whole(HashMap<String, u128>);
    let whole =
        |entries: u8, value| Whole((0..entries).map(|key| (key.to_string(), value)).collect());
    let queue = TestQueue::new().queue().clone();
    for (entries, value) in [
        (0, 0),
        (50, 1),
        (50, 2),
        (50, u128::MAX),
        (50, u128::MAX - 1),
    ] {
        assert!(
            !queue
                .enqueue(whole(entries, value))
                .await
                .unwrap()
                .is_duplicate()
        );
        assert!(
            queue
                .enqueue(whole(entries, value))
                .await
                .unwrap()
                .is_duplicate()
        );
    }
    // The stored form, which must never change: the SHA-256 of `{}`.
    assert_eq!(
        whole(0, 0).options().unique_key.unwrap(),
        "whole#~RBNvo1WzZ4oRRq0W9-hknpT7T8If536DEMBg9hyq_4o"
    );
}

#[tokio::test]
#[ignore = "needs a server: `cargo xtask test`"]
async fn unique_values_may_be_any_text_on_every_driver() {
    let name = crate::support::unique();
    let long = "é/".repeat(1_000);
    let values = [
        "x".repeat(250),
        "x".repeat(251),
        format!("{long}a"),
        format!("{long}b"),
        "two\nlines".into(),
    ];
    for (driver, queue) in crate::retry_trace::drivers().await {
        for value in values.iter().filter(|_| driver != "sqs") {
            let enqueue = || queue.enqueue(Plain).queue(&name).unique_by(value);
            let first = enqueue().await.unwrap();
            assert!(!first.is_duplicate(), "{driver}");
            assert_eq!(
                enqueue().await.unwrap(),
                Enqueued::Duplicate(first.id()),
                "{driver}"
            );
        }
    }
}

#[tokio::test]
#[ignore = "needs a server: `cargo xtask test`"]
async fn expired_dead_letters_stay_on_every_driver() {
    let name = QueueName::new(crate::support::unique()).unwrap();
    for (driver, queue) in crate::retry_trace::drivers().await {
        let enqueue = |deadline| {
            queue
                .enqueue(Plain)
                .queue(name.as_str())
                .expires_at(deadline)
        };
        let expired = enqueue(queue.now() - SECOND).await.unwrap().id();
        enqueue(queue.now() + DAY).await.unwrap();
        let worker = worker(&queue, &Notes::<()>::new(), async |_, _| {
            Err(JobError::permanent("a bug"))
        });
        worker
            .layer(DeadlineLayer::new().dead_letter())
            .queue(name.as_str(), 1)
            .build()
            .unwrap()
            .drain()
            .await
            .unwrap();
        let inspect = queue.inspect().unwrap();
        assert_eq!(
            inspect.requeue_dead(&name, Selection::All).await.unwrap(),
            1,
            "{driver}"
        );
        let refused = inspect
            .requeue_dead(&name, Selection::Ids(vec![expired]))
            .await;
        assert!(
            matches!(refused, Err(goqueue::Error::Expired(id)) if id == expired),
            "{driver}"
        );
        assert!(
            inspect.dead_letter(&name, expired).await.unwrap().is_some(),
            "{driver}"
        );
    }
}

#[test]
fn a_report_has_the_error_of_a_backend_once() {
    #[derive(Debug, thiserror::Error)]
    #[error("database error: {0}")]
    struct Client(#[source] std::io::Error);
    let error = || goqueue::Error::Backend {
        driver: "postgres",
        operation: "push",
        transient: false,
        source: Client(std::io::Error::other("disk full")).into(),
    };
    let expected = "driver `postgres` failed to push: database error: disk full";
    assert_eq!(error().to_string(), expected);
    assert_eq!(format!("{:#}", anyhow::Error::from(error())), expected);
    for error in [error(), goqueue::Error::Batch(Arc::new(error()))] {
        assert!(JobError::from(error).downcast_ref::<Client>().is_some());
    }
}
