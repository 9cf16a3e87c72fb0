use goqueue_core::{BatchState::*, Error, driver::PageRequest};
use tokio::time::{sleep, timeout};

use super::*;
use crate::wrap::Op;

#[tokio::test(start_paused = true)]
async fn an_empty_batch_ends_at_once() {
    let app = App::succeeding();
    let batch = app
        .queue
        .batch("b")
        .on_success(tag("success"))
        .on_end(tag("end"))
        .on_first_failure(tag("failure"));
    let batch = batch.enqueue_all(Vec::<Tag>::new()).await.unwrap();
    assert_eq!(counts(batch.status().await), (Succeeded, [0; 4]));
    assert!(!batch.cancel().await.unwrap());
    app.drain().await;
    assert_eq!(app.notes(), "success end");
}

#[tokio::test(start_paused = true)]
async fn a_duplicate_is_no_member() {
    let app = App::new(|_, cx| async move {
        let again = cx.queue_handle().enqueue(tag("added")).unique_key("k");
        assert!(cx.batch()?.enqueue(again).await?.is_duplicate());
        Ok(())
    });
    let jobs = || ["first", "second"].map(|name| app.queue.enqueue(tag(name)).unique_key("k"));
    let direct = app.queue.batch("b").enqueue_all(jobs()).await.unwrap();
    app.drain().await;
    let start = app.queue.batch("b").into_job(jobs()).unwrap();
    let packed = app.queue.batch_by_id(start.id());
    app.queue.enqueue(start).await.unwrap();
    app.drain().await;
    for batch in [direct, packed] {
        assert_eq!(counts(batch.status().await), (Succeeded, [1, 0, 0, 0]));
    }
}

#[tokio::test(start_paused = true)]
async fn a_retried_member_adds_only_what_is_missing() {
    let app = App::new(|name, cx| async move {
        match (&*name, cx.attempt()) {
            ("parent", 1) => {
                cx.batch()?
                    .enqueue_all(["a", "a", "b"].iter().map(|name| tag(*name)))
                    .await?;
                return Err("again".into());
            }
            ("parent", _) => drop(
                cx.batch()?
                    .enqueue_all(["c", "b", "a", "a"].map(tag))
                    .await?,
            ),
            _ => {}
        }
        Ok(())
    });
    let batch = app
        .queue
        .batch("b")
        .deadline(MINUTE)
        .keep(MINUTE)
        .enqueue_all([tag("parent")])
        .await
        .unwrap();
    app.drain().await;
    let early = batch.wait(Duration::ZERO).await.unwrap_err();
    assert_eq!(
        early.to_string(),
        "`b` has not ended: 1 of 4 jobs are pending"
    );
    app.drain_after(DAY).await;
    assert_eq!(counts(batch.status().await), (Succeeded, [5, 0, 0, 0]));
    assert_eq!(["a", "b", "c"].map(|name| app.count(name)), [2, 1, 1]);
}

#[tokio::test(start_paused = true)]
async fn a_retried_dead_letter_heals_its_batch() {
    let app = App::new(|name, cx| async move {
        assert!(cx.state::<App>()?.notes() != "bad", "the first run panics");
        if name == "end" {
            assert!(matches!(
                cx.batch()?.enqueue(tag("x")).await,
                Err(Error::BatchClosed(_))
            ));
        }
        Ok(())
    });
    let batch = app
        .queue
        .batch("b")
        .on_success(tag("success"))
        .on_end(tag("end"))
        .on_first_failure(tag("failure"));
    let jobs = [
        app.queue.enqueue(tag("bad")).max_attempts(1),
        app.queue.enqueue(tag("late")).delay(MINUTE),
    ];
    let batch = batch.enqueue_all(jobs).await.unwrap();
    app.drain().await;
    app.drain_after(MINUTE).await;
    assert_eq!(counts(batch.status().await), (Failed, [1, 1, 0, 0]));
    app.retry_dead().await;
    assert_eq!(counts(batch.status().await), (Succeeded, [2, 0, 0, 0]));
    assert_eq!(app.notes(), "bad failure late end bad success");
    assert_eq!(app.test.errors(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn members_that_never_run_count() {
    let app = App::succeeding();
    let jobs = ["tag", "unknown", "unwanted"].map(|name| app.queue.enqueue_raw(name, "7"));
    let batch = app.queue.batch("b").enqueue_all(jobs).await.unwrap();
    app.queue.cancel_named("default", "unwanted").await.unwrap();
    app.test
        .drain_with(app.worker(&app.queue).unknown_job_timeout(Duration::ZERO))
        .await
        .unwrap();
    assert_eq!(counts(batch.status().await), (Failed, [0, 2, 1, 0]));
}

#[tokio::test(start_paused = true)]
async fn cancelling_stops_running_members_and_drops_delayed_ones() {
    let app = App::new(|name, cx| async move {
        if name == "running" {
            cx.cancelled().await;
            cx.state::<App>()?.note("told");
            return Err("stopped".into());
        }
        Ok(())
    });
    let jobs = [
        app.queue.enqueue(tag("running")),
        app.queue.enqueue(tag("delayed")).delay(100 * DAY),
    ];
    let batch = app
        .queue
        .batch("b")
        .on_end(tag("end"))
        .enqueue_all(jobs)
        .await
        .unwrap();
    let cancel = async {
        sleep(3 * SECOND).await;
        assert!(batch.cancel().await.unwrap());
        sleep(2 * SECOND).await;
        assert_eq!(app.notes(), "running told end");
        sleep(10 * SECOND).await;
    };
    app.worker(&app.queue)
        .build()
        .unwrap()
        .run_until(cancel)
        .await
        .unwrap();
    assert_eq!(counts(batch.status().await), (Cancelled, [0, 0, 2, 0]));
    app.drain_after(50 * DAY).await;
    app.drain_after(50 * DAY).await;
    assert_eq!(app.notes(), "running told end");
    assert!(app.test.enqueued::<Tag>().is_empty());
}

#[tokio::test(start_paused = true)]
async fn the_deadline_counts_from_the_last_progress() {
    let app = App::new(|name, cx| async move {
        if name == "end" {
            let missing = cx.batch()?.status().await?.missing;
            cx.state::<App>()?.note(&missing.to_string());
        }
        Ok(())
    });
    let jobs = [
        app.queue.enqueue(tag("slow")).delay(10 * DAY),
        app.queue.enqueue(tag("lost")).queue("unserved"),
    ];
    let batch = app
        .queue
        .batch("b")
        .on_end(tag("end"))
        .enqueue_all(jobs)
        .await
        .unwrap();
    app.drain_after(10 * DAY).await;
    app.drain_after(14 * DAY - MINUTE).await;
    assert_eq!(counts(batch.status().await), (Running, [1, 0, 0, 1]));
    app.drain_after(2 * MINUTE).await;
    assert_eq!(counts(batch.status().await), (Expired, [1, 0, 0, 1]));
    assert_eq!(app.notes(), "slow end 1");
    app.drain_after(15 * DAY).await;
    assert!(matches!(
        batch.status().await,
        Err(Error::UnknownBatch { .. })
    ));
}

#[tokio::test(start_paused = true)]
async fn a_batch_waits_for_its_creator_and_shares_writes() {
    let app = App::succeeding();
    let ((producer, slow), (consumer, calls)) = (app.faulty(), app.faulty());
    slow.slow(Op::Push, SECOND);
    calls.slow(Op::StateWrite, SECOND / 1_000);
    tokio::spawn(
        app.worker(&consumer)
            .concurrency(100)
            .build()
            .unwrap()
            .run(),
    );
    let jobs = (0..2_100).map(|number| {
        assert!(
            number != 2_099 || slow.calls(Op::Push) > 0,
            "all jobs are in memory at once"
        );
        tag("member")
    });
    let batch = producer
        .batch("b")
        .on_end(tag("end"))
        .enqueue_all(jobs)
        .await
        .unwrap();
    assert_eq!(
        counts(batch.wait(MINUTE).await),
        (Succeeded, [2_100, 0, 0, 0])
    );
    sleep(SECOND).await;
    assert!(app.notes().ends_with("member end") && app.count("end") == 1);
    assert!(
        calls.calls(Op::StateWrite) < 42 && calls.calls(Op::State) < 84,
        "{calls:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn plain_jobs_need_no_state() {
    let app = App::succeeding();
    let (queue, calls) = app.faulty();
    queue
        .enqueue_all((0..100).map(|_| tag("plain")))
        .await
        .unwrap();
    app.test.drain_with(app.worker(&queue)).await.unwrap();
    // The worker reads the pauses, and the timers of batches, schedules, waits and ends. Its report
    // to the history takes the other calls.
    assert_eq!(
        [Op::State, Op::StateWrite].map(|op| calls.calls(op)),
        [7, 1]
    );
}

#[tokio::test(start_paused = true)]
async fn a_batch_whose_creation_fails_is_cancelled() {
    for is_dropped in [false, true] {
        let app = App::succeeding();
        let (queue, faults) = app.faulty();
        match is_dropped {
            true => faults.slow(Op::Push, Duration::MAX),
            false => faults.lose(Op::Push, 1),
        }
        let create = queue
            .batch("b")
            .on_end(tag("end"))
            .enqueue_all(["a", "b"].map(tag));
        assert!(!matches!(timeout(SECOND, create).await, Ok(Ok(_))));
        sleep(MINUTE).await;
        app.drain().await;
        assert_eq!(app.notes(), "end");
        assert_eq!(
            app.queue
                .batches(PageRequest::first(9))
                .await
                .unwrap()
                .items[0]
                .state,
            Cancelled
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_callback_that_cannot_be_pushed_holds_up_no_member() {
    let app = App::succeeding();
    let (queue, faults) = app.faulty();
    queue
        .batch("b")
        .on_end(tag("end"))
        .enqueue_all([tag("a")])
        .await
        .unwrap();
    faults.fail(Op::Push, usize::MAX);
    assert_eq!(
        app.test
            .drain_with(app.worker(&queue))
            .await
            .unwrap()
            .finished,
        1
    );
    app.drain_after(2 * SECOND).await;
    assert_eq!(app.notes(), "a end");
}
