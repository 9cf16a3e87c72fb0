//! What moves beside the jobs.

use std::{sync::Arc, time::Duration};

use goqueue::{
    JobStatus, Mover, Schedule,
    driver::{PageRequest, Record, RecordKey, RecordWrite, Verdict, WriteCondition},
    limit::Limit,
};
use tokio::time::{Instant, sleep};

use super::{
    End, HOUR, guarded, pair,
    workers::{Label, Runs},
};

on_pairs!(
    steps_attempts_and_results_arrive,
    pauses_limits_and_holds_arrive_once,
    all_records_are_listed_with_their_times
);

async fn steps_attempts_and_results_arrive(source: End, target: End) {
    let (runs, name) = (Runs::default(), source.name.as_str());
    let id = source.job("steps").await.unwrap().id();
    source.drain(&runs).await;
    let done = source.job("done").tracked(HOUR).await.unwrap().id();
    source.drain(&runs).await;
    let unwanted = source.queue.enqueue_raw("unwanted", "1").queue(name);
    let unwanted = source.fill([unwanted.tracked(HOUR)]).await[0];
    source.queue.cancel_named(name, "unwanted").await.unwrap();

    let report = source.move_to(&target).await;
    assert_eq!(
        (report.jobs, report.restarted, report.not_carried),
        (1, 0, vec![])
    );
    let inspect = target.queue.inspect().unwrap();
    let job = inspect.job(&target.name, id).await.unwrap().unwrap();
    assert_eq!(
        (job.attempts, job.last_error.as_deref()),
        (1, Some("later"))
    );
    let result = target
        .queue
        .job(name, done)
        .result::<String>(Duration::ZERO)
        .await;
    assert_eq!(result.unwrap(), "done");
    let status = target.queue.job(name, unwanted).status().await.unwrap();
    assert_eq!(status, JobStatus::Cancelled);

    inspect.run_now(&target.name, &[id]).await.unwrap();
    let retry = target.next().await;
    target
        .settle(
            retry,
            Verdict::Release {
                delay: Duration::ZERO,
            },
        )
        .await;
    target.drain(&runs).await;
    assert_eq!(runs.sorted(), ["charge", "done", "receipt 1 in attempt 2"]);
}

async fn pauses_limits_and_holds_arrive_once(source: End, target: End) {
    let (name, old, new) = (source.name.as_str(), &source.queue, &target.queue);
    let limit = Limit::new([name]).concurrency(1);
    source.job("p").await.unwrap();
    old.set_limit("api", limit.clone()).await.unwrap();
    old.hold_limit("api", HOUR).await.unwrap();
    old.pause(name)
        .reason("moving")
        .resume_after(HOUR)
        .await
        .unwrap();

    let report = source.move_to(&target).await;
    assert_eq!((report.carried.len(), report.not_carried), (3, vec![]));
    let (before, after) = (old.limits().await.unwrap(), new.limits().await.unwrap());
    assert_eq!(
        (&after[0].limit, after[0].held_until),
        (&limit, before[0].held_until)
    );
    assert_eq!(
        new.paused(name).await.unwrap(),
        old.paused(name).await.unwrap()
    );
    assert!(new.paused(name).await.unwrap().is_some());

    new.resume(name).await.unwrap();
    new.reset_limit("api").await.unwrap();
    assert_eq!(source.move_to(&target).await.carried, [""; 0]);
    assert_eq!(
        (new.paused(name).await.unwrap(), new.limits().await.unwrap()),
        (None, vec![])
    );
}

async fn all_records_are_listed_with_their_times(source: End, _: End) {
    let (store, began) = (source.queue.state_store().unwrap(), Instant::now());
    let write = |n: usize| RecordWrite {
        expires_in: n.is_multiple_of(2).then_some(HOUR),
        wakes_in: n.is_multiple_of(3).then_some(2 * HOUR),
        ..RecordWrite::new(
            RecordKey::new(if n < 15 { "one" } else { "two" }, format!("{{a/{n:02}}}")),
            WriteCondition::Absent,
            Some(Record::new(n.to_string())),
        )
    };
    let mut written: Vec<_> = (0..30).map(write).collect();
    store.write(written.clone()).await.unwrap();
    let deleted = written.remove(7).key;
    store.forget(vec![deleted]).await.unwrap();

    let (mut request, mut found) = (PageRequest::first(4), Vec::new());
    loop {
        let page = store.scan(request.clone()).await.unwrap();
        found.extend(page.items);
        request.after = page.next;
        if request.after.is_none() {
            break;
        }
    }
    found.sort_by(|a, b| a.key.cmp(&b.key));
    found.dedup_by(|a, b| a.key == b.key);
    assert_eq!(found.len(), written.len());
    let slack = began.elapsed() + Duration::from_secs(1);
    for (found, written) in found.iter().zip(&written) {
        assert_eq!((&found.key, &found.record), (&written.key, &written.record));
        for times in [
            (found.expires_in, written.expires_in),
            (found.wakes_in, written.wakes_in),
        ] {
            match times {
                (Some(left), Some(all)) => assert!(left.abs_diff(all) <= slack, "{found:?}"),
                _ => assert_eq!(times, (None, None)),
            }
        }
    }
}

#[tokio::test]
#[ignore = "needs a server: `cargo xtask test`"]
async fn attempts_pass_through_sqs() {
    let (memory, sqs) = pair("memory", "sqs").await;
    memory.job("p").await.unwrap();
    let retry = Verdict::Retry {
        delay: Duration::ZERO,
        error: "no".into(),
    };
    memory.settle(memory.next().await, retry).await;
    memory.queue.pause(memory.name.as_str()).await.unwrap();
    let report = memory.move_to(&sqs).await;
    assert!(
        report.not_carried[0].starts_with("the pause of queue"),
        "{report:?}"
    );
    assert_eq!(sqs.move_to(&memory).await.restarted, 0);
    assert_eq!(memory.next().await.attempt, 2);
}

#[tokio::test(start_paused = true)]
async fn lost_deliveries_stay_apart_from_failures() {
    let (source, target) = pair("memory", "memory").await;
    source.job("p").await.unwrap();
    source.next().await;
    sleep(2 * HOUR).await;
    source.move_to(&target).await;
    let job = target.next().await;
    assert_eq!((job.attempt, job.lost), (2, 1));
}

#[tokio::test(start_paused = true)]
async fn the_settings_of_the_target_and_of_other_queues_stay() {
    let (source, target) = pair("memory", "memory").await;
    let (name, old, new) = (source.name.as_str(), &source.queue, &target.queue);
    source.job("p").queue("other").await.unwrap();
    old.pause("other").await.unwrap();
    old.set_limit("others", Limit::new(["other"]).concurrency(1))
        .await
        .unwrap();
    old.set_limit("api", Limit::new([name]).concurrency(1))
        .await
        .unwrap();
    let own = Limit::new([name]).concurrency(9);
    new.set_limit("api", own.clone()).await.unwrap();
    target.job("own").await.unwrap();
    old.cancel_named(name, "moved").await.unwrap();

    let report = source.move_to(&target).await;
    assert_eq!(
        (report.carried.len(), report.not_carried.len()),
        (0, 2),
        "{report:?}"
    );
    let limits: Vec<_> = new
        .limits()
        .await
        .unwrap()
        .into_iter()
        .map(|one| one.limit)
        .collect();
    assert_eq!(
        (limits, new.paused("other").await.unwrap()),
        (vec![own], None)
    );
}

#[tokio::test(start_paused = true)]
async fn a_worker_of_the_target_starts_no_job_of_a_paused_queue() {
    let ((source, target), runs) = (pair("memory", "memory").await, Runs::default());
    source.job("p").await.unwrap();
    source.queue.pause(source.name.as_str()).await.unwrap();
    let moving = async {
        sleep(Duration::from_millis(10_100)).await;
        source.move_to(&target).await;
        sleep(Duration::from_secs(60)).await;
    };
    target
        .worker(&runs)
        .build()
        .unwrap()
        .run_until(moving)
        .await
        .unwrap();
    assert_eq!((runs.sorted().len(), target.live().await), (0, 1));
}

#[tokio::test(start_paused = true)]
async fn a_schedule_stays_paused_also_if_the_target_has_declared_it() {
    for is_declared in [false, true] {
        let (source, target) = pair("memory", "memory").await;
        for end in [&source, &target]
            .into_iter()
            .take(1 + usize::from(is_declared))
        {
            let yearly = Schedule::every(366 * 24 * HOUR);
            let worker = end
                .worker(&Runs::default())
                .schedule("s", yearly, |_| Label("tick".into()));
            worker
                .build()
                .unwrap()
                .run_until(sleep(Duration::from_secs(5)))
                .await
                .unwrap();
        }
        source.queue.pause_schedule("s").await.unwrap();
        guarded(Mover::new(&source.queue, &target.queue).run())
            .await
            .unwrap();
        assert!(target.queue.schedules().await.unwrap()[0].is_paused);
    }
}

#[tokio::test(start_paused = true)]
async fn a_shared_store_is_left_alone() {
    let (source, mut target) = pair("memory", "memory").await;
    target.queue = target.queue.with_state(Arc::clone(source.queue.driver()));
    let batch = source
        .queue
        .batch("b")
        .enqueue_all(source.jobs(["a"]))
        .await
        .unwrap();
    assert_eq!(source.move_to(&target).await.records, 0);
    assert_eq!(batch.status().await.unwrap().pending, 1);
}
