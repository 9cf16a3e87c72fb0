//! One clock, which a `TestQueue` moves.

use goqueue::{
    Schedule,
    limit::Limit,
    middleware::{CircuitBreakerLayer, DeadlineLayer, ExpireExt, ExpiryHook, RateLimitLayer},
    testing::TestQueue,
};

use super::*;

/// Returns a queue whose clock is far from that of the system.
fn next_year() -> TestQueue {
    let test = TestQueue::new();
    test.advance(365 * DAY);
    test
}

#[tokio::test]
async fn deadlines_follow_the_clock() {
    for (passes, expected) in [(MINUTE, 3), (HOUR, 0)] {
        let test = next_year();
        let queue = test.queue();
        let runs = Notes::new();
        queue.enqueue(Plain).expires_in(5 * MINUTE).await.unwrap();
        queue
            .enqueue_all([Plain])
            .expires_in(5 * MINUTE)
            .await
            .unwrap();
        queue
            .with_hook(ExpiryHook::new(5 * MINUTE))
            .enqueue(Plain)
            .await
            .unwrap();
        test.advance(passes);
        test.drain_with(worker(queue, &runs, note_time).layer(DeadlineLayer::new()))
            .await
            .unwrap();
        assert_eq!(runs.all().len(), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_runs_at_its_time() {
    let test = next_year();
    let runs = Notes::new();
    let began = test.now();
    test.queue().enqueue(Plain).at(began + HOUR).await.unwrap();
    test.run_for_with(DAY, worker(test.queue(), &runs, note_time))
        .await
        .unwrap();
    assert_eq!(runs.all(), [began + HOUR]);
    assert_eq!(test.now(), began + DAY);
}

#[tokio::test]
async fn rates_follow_the_clock() {
    for is_shared in [false, true] {
        let test = TestQueue::new();
        let runs = Notes::new();
        test.queue()
            .enqueue_all((0..8).map(|_| Plain))
            .await
            .unwrap();
        let mut worker = worker(test.queue(), &runs, note_time);
        if is_shared {
            let limit = Limit::new(["default"]).rate("2/1h".parse().unwrap());
            test.queue().set_limit("api", limit).await.unwrap();
        } else {
            worker = worker.layer(RateLimitLayer::new(2, HOUR));
        }
        test.run_for_with(5 * HOUR, worker).await.unwrap();
        let runs = runs.all();
        assert_eq!(runs.len(), 8, "{is_shared}");
        assert!(
            runs.windows(3)
                .all(|three| three[2] >= three[0] + HOUR - MINUTE)
        );
    }
}

#[tokio::test]
async fn a_circuit_closes_by_the_clock() {
    let test = TestQueue::new();
    let runs = Notes::new();
    test.queue().enqueue(Plain).await.unwrap();
    let worker = worker(test.queue(), &runs, async |cx, runs| {
        match runs.add(cx.now()) {
            1 => Err("down".into()),
            _ => Ok(()),
        }
    });
    test.run_for_with(DAY, worker.layer(CircuitBreakerLayer::new(1, HOUR)))
        .await
        .unwrap();
    assert!(matches!(runs.all()[..], [first, second] if second >= first + HOUR));
}

#[tokio::test]
async fn a_reminder_gives_up_after_five_days() {
    let test = next_year();
    let reminders = Notes::new();
    test.queue().enqueue(Plain).await.unwrap();
    for _ in 0..12 {
        let worker = worker(test.queue(), &reminders, async |cx, reminders| {
            if cx.now() >= cx.enqueued_at() + 5 * DAY {
                return Err(JobError::permanent("no answer"));
            }
            reminders.add(());
            Err(JobError::snooze(DAY))
        });
        test.drain_with(worker).await.unwrap();
        test.advance(DAY);
    }
    assert_eq!((reminders.all().len(), test.dead_letters().len()), (5, 1));
}

#[tokio::test]
async fn a_year_passes_in_one_call_and_advance_still_jumps() {
    let test = TestQueue::new();
    let rounds = Notes::new();
    test.queue().enqueue(Plain).await.unwrap();
    let monthly = || {
        worker(test.queue(), &rounds, async |cx, rounds| {
            for month in 0..100 {
                cx.step(format!("bill {month}"), || async {
                    Ok::<_, JobError>(rounds.add(month))
                })
                .await?;
                cx.sleep(format!("month {month}"), 30 * DAY).await?;
            }
            Ok(())
        })
    };
    test.run_for_with(365 * DAY, monthly()).await.unwrap();
    assert_eq!(rounds.all(), Vec::from_iter(0..13));
    test.advance(35 * DAY);
    test.drain_with(monthly()).await.unwrap();
    assert_eq!(rounds.all().len(), 14);
}

#[tokio::test(start_paused = true)]
async fn schedules_fire_at_each_of_their_times() {
    let test = TestQueue::new();
    let runs = Notes::new();
    test.queue()
        .set_schedule("weekly", Schedule::cron("0 5 * * 1"), Plain)
        .await
        .unwrap();
    let worker = worker(test.queue(), &runs, note_time).schedule(
        "daily",
        Schedule::cron("0 3 * * *"),
        |_| Plain,
    );
    test.run_for_with(28 * DAY, worker).await.unwrap();
    assert_eq!(runs.all().len(), 28 + 4);
}

#[tokio::test(start_paused = true)]
async fn cancellations_and_purges_reach_jobs_after_the_clock_was_moved() {
    let test = next_year();
    let queue = test.queue();
    let runs = Notes::new();
    queue.enqueue(Plain).tracked(DAY).await.unwrap();
    let name = goqueue::QueueName::new("default").unwrap();
    assert_eq!(queue.inspect().unwrap().purge(&name).await.unwrap(), 1);
    queue.enqueue(Plain).await.unwrap();
    queue.cancel_named("default", "plain").await.unwrap();
    queue.enqueue(Plain).await.unwrap();
    test.drain_with(worker(queue, &runs, note_time))
        .await
        .unwrap();
    assert_eq!(runs.all().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_pause_and_the_wait_for_a_handler_end_on_time() {
    let test = TestQueue::new();
    let runs = Notes::new();
    let began = test.now();
    test.queue()
        .pause("default")
        .resume_after(HOUR)
        .await
        .unwrap();
    test.queue().enqueue(Plain).await.unwrap();
    test.queue().enqueue_raw("unknown", "1").await.unwrap();
    let report = test
        .run_for_with(DAY + MINUTE, worker(test.queue(), &runs, note_time))
        .await
        .unwrap();
    assert_eq!(runs.all(), [began + HOUR]);
    assert_eq!((test.dead_letters().len(), report.released), (1, 5));
}
