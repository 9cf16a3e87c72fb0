//! SQS as a target and as a source.

use tokio::time::Instant;

use super::{HOUR, of_key, pair};

#[tokio::test]
#[ignore = "needs a server: `cargo xtask test`"]
async fn a_standard_queue_takes_what_it_can_hold_and_returns_what_is_visible() {
    let (memory, sqs) = pair("memory", "sqs").await;
    let refused = [
        memory.ordered("a1"),
        memory.job("t").tracked(HOUR),
        memory.job("u").unique_key("u"),
    ];
    memory.fill(refused).await;
    memory
        .fill([memory.job("p1"), memory.job("later").delay(HOUR)])
        .await;
    let letter = memory.letter();
    memory.store(&letter).await;

    let report = memory.move_to(&sqs).await;
    assert_eq!(
        (report.jobs, report.dead_letters, report.left.len()),
        (2, 1, 3)
    );
    for (left, what) in report
        .left
        .iter()
        .zip(["ordering_key", "tracked", "unique_key"])
    {
        assert!(left.reason.contains(what), "{left:?}");
    }
    assert_eq!(memory.work_all().await, ["a1", "t", "u"]);

    let error = sqs.mover(&sqs).run().await.unwrap_err();
    assert!(error.to_string().contains("cannot verify"), "{error}");
    let report = sqs.move_to(&memory).await;
    assert_eq!(
        (report.jobs, report.dead_letters, report.left[0].count),
        (1, 1, 1)
    );
    assert_eq!(memory.work_all().await, ["p1"]);
    memory.assert_has(&letter).await;
}

#[tokio::test]
#[ignore = "needs a server: `cargo xtask test`"]
async fn a_fifo_queue_keeps_order_and_times_and_drops_no_job_that_returns() {
    let (memory, fifo) = pair("memory", "fifo").await;
    let began = Instant::now();
    let later = memory.job("later").delay(HOUR).await.unwrap().id();
    memory
        .fill([
            memory.ordered("a1"),
            memory.ordered("a2").unique_key("u"),
            memory.ordered("a3"),
        ])
        .await;
    memory.store(&memory.letter()).await;
    for (from, to) in [(&memory, &fifo), (&fifo, &memory)].repeat(2) {
        let report = from.move_to(to).await;
        assert_eq!(
            (report.jobs, report.dead_letters, report.left),
            (4, 1, vec![])
        );
    }
    assert!(
        memory
            .job("again")
            .unique_key("u")
            .await
            .unwrap()
            .is_duplicate()
    );
    assert_eq!(of_key(&memory.work(3).await, 'a'), ["a1", "a2", "a3"]);
    let job = memory
        .queue
        .inspect()
        .unwrap()
        .job(&memory.name, later)
        .await
        .unwrap();
    assert!(job.unwrap().due_in + began.elapsed() >= HOUR);
}
