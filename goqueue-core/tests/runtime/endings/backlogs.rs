//! Removing a backlog wins the race against the workers.

use tokio::time::Instant;

use super::*;

const JOBS: usize = 2_000;

/// Removes a backlog of tracked jobs, and returns how long that took. Each call of the state store
/// takes 10 ms.
async fn time_to_remove(purges: bool, has_worker: bool) -> Duration {
    let rig = Rig::slow(10);
    let jobs = (0..JOBS).map(|_| task("a"));
    let jobs = rig.queue.enqueue_all(jobs).tracked(HOUR).await.unwrap();
    if has_worker {
        rig.process().start(|worker| worker.concurrency(8));
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    let (began, name) = (Instant::now(), QueueName::new("default").unwrap());
    let removed = match purges {
        true => rig.queue.inspect().unwrap().purge(&name).await.unwrap(),
        false => rig.queue.jobs().cancel().await.unwrap().done,
    };
    let time = began.elapsed();
    pass(10).await;
    let results = jobs.iter().map(|job| async {
        let status = rig.queue.job("default", job.id()).status().await;
        status.unwrap()
    });
    let statuses = futures_util::future::join_all(results).await;
    let count = |status: JobStatus| statuses.iter().filter(|one| **one == status).count();
    let (done, cancelled) = (count(JobStatus::Done), count(JobStatus::Cancelled));
    assert_eq!((done, done + cancelled), (rig.runs("a"), JOBS));
    assert!(
        removed <= cancelled as u64 && removed > JOBS as u64 * 3 / 4,
        "{removed}"
    );
    assert_eq!(done > 0, has_worker);
    time
}

#[tokio::test(start_paused = true)]
async fn a_worker_does_not_slow_a_purge_or_a_cancellation_down_much() {
    let purge = time_to_remove(true, false).await;
    for (purges, has_worker) in [(true, true), (false, false), (false, true)] {
        let time = time_to_remove(purges, has_worker).await;
        assert!(
            time <= purge * 3,
            "{purges}, {has_worker}: {time:?} against {purge:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_cancellation_in_pages_leaves_the_other_jobs() {
    let rig = Rig::new();
    let job = |at: usize| {
        let job = match at % 6 {
            0 => return rig.queue.enqueue(task("other")),
            1 => rig.queue.enqueue(task("chosen")).delay(HOUR),
            2 => rig.queue.enqueue(task("chosen")).ordering_key("key"),
            _ => rig.queue.enqueue(task("chosen")),
        };
        job.tag("campaign")
    };
    for at in 0..1_200 {
        job(at).await.unwrap();
    }
    let changed = rig.queue.jobs().tag("campaign").cancel().await.unwrap();
    assert_eq!((changed.done, changed.unchanged), (1_000, 0));
    rig.build(|worker| worker).drain().await.unwrap();
    assert_eq!((rig.started().len(), rig.runs("other")), (200, 200));
    assert_eq!(waiting(&rig.queue).await, 0);
}

#[tokio::test(start_paused = true)]
async fn selected_jobs_that_have_ended_cost_few_calls_and_those_that_have_moved_are_cancelled() {
    let rig = Rig::new();
    let jobs = rig.queue.enqueue_all((0..400).map(|_| task("a")));
    let moved = jobs.await.unwrap()[0].id();
    let mut change = rig.queue.jobs().cancel();
    while change.is_choosing() {
        change.step().await.unwrap();
    }
    let selected = rig.queue.jobs().ids([moved]);
    selected.move_to_queue("other").await.unwrap();
    rig.build(|worker| worker).drain().await.unwrap();
    let before = rig.faults.calls(Op::State);
    let changed = change.await.unwrap();
    assert_eq!((changed.done, changed.unchanged), (1, 399));
    assert!(rig.faults.calls(Op::State) - before < 20);
}

#[tokio::test(start_paused = true)]
async fn a_campaign_behind_many_other_jobs_is_cancelled_in_pages() {
    let rig = Rig::new();
    let others = rig.queue.enqueue_all((0..6_000).map(|_| task("other")));
    others.await.unwrap();
    let campaign = rig.queue.enqueue_all((0..1_500).map(|_| task("chosen")));
    campaign.tag("campaign").await.unwrap();
    let mut change = rig.queue.jobs().tag("campaign").cancel();
    while change.changed().done == 0 && change.step().await.unwrap() {}
    assert_eq!(change.changed().done, 1_500, "one step removes all of them");
    assert_eq!(waiting(&rig.queue).await, 6_000);
}
