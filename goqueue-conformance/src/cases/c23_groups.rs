//! Groups have a limit over all workers, and take turns.
//!
//! A group has as many *places* as its concurrency. Only a job that has a place can be reserved.

use std::{iter::zip, time::Duration};

use futures_util::future::join_all;
use goqueue_core::{
    Priority, Queue,
    driver::{Feature, Reserved, Selection, Settlement, Verdict},
    mover::Mover,
    queue::EnqueueAll,
};
use goqueue_memory::MemoryDriver;
use tokio::time::Instant;

use crate::{
    check::{not_applicable, promise},
    harness::Harness,
    tools::{Act, Bench, Client, FAR, Probe, QUEUE, RESOLUTION, listed, tags},
};

fn group(b: &Bench<'_>, key: &str, count: usize, concurrency: u32) -> EnqueueAll {
    b.jobs(key, count).group(key).group_concurrency(concurrency)
}

async fn take_exactly(client: &Client, count: usize) -> Vec<Reserved> {
    let jobs = client.take(count).await;
    client.finds_nothing("all places are taken").await;
    jobs
}

pub(crate) async fn a_group_without_limits_runs(h: &dyn Harness) {
    let Some(b) = Bench::with(h, Feature::Groups).await else {
        return;
    };

    b.jobs("a", 3)
        .group("a 'tenant' é\"")
        .await
        .expect("enqueue");

    let client = b.client();
    for job in client.take(3).await {
        client.ack(&job.lease).await;
    }
    client.is_over(0).await;
}

pub(crate) async fn a_backlog_delays_another_group_by_its_concurrency(h: &dyn Harness) {
    let Some(b) = Bench::with(h, Feature::GroupLimits).await else {
        return;
    };

    for key in ["a", "b", "c"] {
        group(&b, key, 30, 4).await.expect("enqueue");
    }
    group(&b, "d", 1, 4).await.expect("enqueue");

    let client = b.client();
    let mut order = String::new();
    client.holds("blocked jobs as ready", [91, 0, 0, 0]).await;
    b.elapse(RESOLUTION).await;

    for _ in 0..13 {
        let jobs = client.take(1).await;
        client.ack(&jobs[0].lease).await;
        order += &tags(&jobs);
    }

    promise!(order == "aaaabbbbccccd", "the next job of a group joins the end of the queue"; "{order}");
    take_exactly(&client, 12).await;
}

pub(crate) async fn jobs_that_get_places_together_keep_their_order(h: &dyn Harness) {
    let Some(b) = Bench::with(h, Feature::GroupLimits).await else {
        return;
    };

    let jobs = group(&b, "a", 160, 16).await.expect("enqueue");
    let client = b.client();

    for expected in jobs.chunks(16) {
        let taken = client.take(16).await;
        let is_in_order = zip(&taken, expected).all(|(job, one)| job.lease.id == one.id());
        promise!(is_in_order, "the jobs of a group come in the order of their pushes"; "{}", listed(&taken));

        let ack = |job: Reserved| Settlement {
            lease: job.lease,
            verdict: Verdict::Ack,
        };
        let acks = taken.into_iter().map(ack).collect();
        b.driver.settle(acks).await.expect("settle");
    }
}

pub(crate) async fn a_place_is_only_kept_while_a_job_is_ready_or_running(h: &dyn Harness) {
    let Some(b) = Bench::with(h, Feature::GroupLimits).await else {
        return;
    };

    group(&b, "a", 1, 1).delay(FAR).await.expect("enqueue");
    group(&b, "a", 4, 1).await.expect("enqueue");
    let client = b.client();
    let next = async || take_exactly(&client, 1).await.remove(0);

    let first = next().await;
    client.release(&first.lease, Duration::ZERO).await;
    client.expire(&[next().await]).await;
    let again = next().await;
    promise!(again.lease.id == first.lease.id, "a released or recovered job keeps its place"; "{again:?}");

    client.retry(&again.lease, FAR).await;
    client.release(&next().await.lease, FAR).await;
    client.dead_letter(&next().await.lease).await;
    let last = next().await;

    let Some(admin) = client.inspect() else {
        return;
    };
    admin
        .requeue_dead(&client.queue, Selection::All)
        .await
        .expect("requeue");
    client.finds_nothing("a requeued job needs a place").await;

    client.ack(&last.lease).await;
    client.ack(&next().await.lease).await;
    client.holds("only scheduled jobs", [0, 3, 0, 0]).await;
}

pub(crate) async fn jobs_that_become_due_ask_for_a_place(h: &dyn Harness) {
    let Some(b) = Bench::with(h, Feature::GroupLimits).await else {
        return;
    };

    let client = b.client();
    for priority in Priority::ALL {
        group(&b, "a", 2, 2)
            .priority(*priority)
            .delay(RESOLUTION)
            .await
            .expect("enqueue");
    }
    client.holds("the jobs as due", [6, 0, 0, 0]).await;

    for _ in 0..3 {
        for job in take_exactly(&client, 2).await {
            promise!((job.attempt, job.lost) == (1, 0), "waiting for a place is no attempt"; "{job:?}");
            client.ack(&job.lease).await;
        }
    }

    client.is_over(0).await;
}

pub(crate) async fn a_new_concurrency_applies_to_later_jobs(h: &dyn Harness) {
    let Some(b) = Bench::with(h, Feature::GroupLimits).await else {
        return;
    };

    let client = b.client();
    for (count, concurrency) in [(3, 3), (2, 1), (2, 2)] {
        group(&b, "a", count, concurrency).await.expect("enqueue");
    }

    for job in take_exactly(&client, 3).await {
        client.ack(&job.lease).await;
    }
    for job in take_exactly(&client, 1).await {
        client.ack(&job.lease).await;
    }
    for job in client.take(1).await {
        client.ack(&job.lease).await;
    }

    take_exactly(&client, 2).await;
}

pub(crate) async fn cancelled_and_purged_jobs_free_their_places(h: &dyn Harness) {
    let Some(b) = Bench::with(h, Feature::GroupLimits).await else {
        return;
    };
    let client = b.client();
    let Some(admin) = client.inspect() else {
        return not_applicable("the backend cannot remove jobs");
    };

    let jobs = group(&b, "a", 6, 2).await.expect("enqueue");
    // Removes a blocked job, and then a job that has a place.
    for at in [2, 0] {
        admin
            .remove(&client.queue, jobs[at].id())
            .await
            .expect("remove");
    }

    let running = take_exactly(&client, 2).await;
    client.ack(&running[0].lease).await;
    let purged = admin.purge(&client.queue).await.expect("purge");
    promise!(purged == 2, "a purge deletes the ready and the blocked job"; "it deleted {purged}");

    group(&b, "a", 3, 2).await.expect("enqueue");
    take_exactly(&client, 1).await;
}

pub(crate) async fn moved_jobs_keep_their_group_and_priority(h: &dyn Harness) {
    let Some(b) = Bench::with(h, Feature::GroupLimits).await else {
        return;
    };
    if b.driver.transfer().is_none() {
        return not_applicable("the backend cannot move jobs");
    }

    group(&b, "a", 5, 2).await.expect("enqueue");
    group(&b, "b", 3, 1)
        .priority(Priority::High)
        .await
        .expect("enqueue");

    let own = b.queue();
    let other = Queue::new(MemoryDriver::new());
    for (from, to) in [(&own, &other), (&other, &own)] {
        let report = Mover::new(from, to)
            .queues([QUEUE])
            .lease(FAR)
            .run()
            .await
            .expect("move");
        promise!(report.jobs == 8, "all 8 jobs move once"; "{report:?}");
    }

    let order = tags(&take_exactly(&b.client(), 3).await);
    promise!(order == "baa", "the job with high priority is first"; "{order}");
}

pub(crate) async fn workers_and_producers_together_keep_the_concurrency(h: &dyn Harness) {
    let Some(b) = Bench::with(h, Feature::GroupLimits).await else {
        return;
    };

    let mut workers = Vec::new();
    for _ in 0..3 {
        workers.push(b.worker_on(b.another().await.driver, |worker| worker.concurrency(4)));
    }

    let produce = async |key: &str| {
        for n in 0..6 {
            let acts = [Act::snooze(RESOLUTION), Act::work(RESOLUTION * 5)];
            let probe = Probe::new(format!("{key}{n}"), &acts[n % 2..]);
            b.queue()
                .enqueue(probe)
                .group(&key[..1])
                .group_concurrency(2)
                .await
                .expect("enqueue");
        }
    };
    join_all(["a1", "a2", "b1", "b2"].map(produce)).await;
    b.records.ended(36, b.patience()).await;

    let runs = b.records.runs();
    for run in &runs {
        let beside = runs.iter().filter(|other| {
            let has_ended = other.end.as_ref().is_some_and(|end| end.at <= run.started);
            other.tag[..1] == run.tag[..1] && other.started <= run.started && !has_ended
        });
        let count = beside.count();
        promise!(count <= 2, "at most 2 jobs of a group run at once"; "{count} at the start of {}", run.tag);
    }

    for worker in workers {
        worker.stop(b.patience()).await;
    }
}

pub(crate) async fn a_snoozed_job_gives_up_its_place_in_a_group_with_a_rate(h: &dyn Harness) {
    let Some(b) = Bench::with(h, Feature::GroupLimits).await else {
        return;
    };
    if b.driver.state().is_none() {
        return not_applicable("the backend has no state store");
    }

    let jobs = (0..5).map(|_| Probe::new("a", [Act::snooze(FAR)]));
    let jobs = b.queue().enqueue_all(jobs).group("a").group_concurrency(2);
    jobs.group_rate("100/s").await.expect("enqueue");

    let worker = b.worker(|worker| worker);
    b.client()
        .holds("that all jobs have run and snooze", [0, 5, 0, 0])
        .await;
    worker.stop(b.patience()).await;
}

pub(crate) async fn a_rate_holds_over_all_workers_and_only_for_its_group(h: &dyn Harness) {
    let Some(b) = Bench::with(h, Feature::GroupLimits).await else {
        return;
    };
    if b.driver.state().is_none() {
        return not_applicable("the backend has no state store");
    }

    group(&b, "slow", 9, 3)
        .group_rate("2/10m")
        .await
        .expect("enqueue");
    group(&b, "fast", 6, 3)
        .group_rate("2/200ms")
        .await
        .expect("enqueue");

    let other = b.another().await;
    let began = Instant::now();
    let workers = [
        b.worker(|worker| worker),
        b.worker_on(other.driver, |worker| worker),
    ];
    b.records.ended(8, b.patience()).await;

    b.client()
        .holds(
            "that only jobs with a place wait for the rate",
            [4, 3, 0, 0],
        )
        .await;

    for (n, run) in (0..).zip(b.records.of("fast")) {
        let after = run.started - began;
        let earliest = Duration::from_millis(n / 2 * 200);
        promise!(
            after + RESOLUTION >= earliest && run.attempt == 1,
            "start {n} is a first attempt, after {earliest:?} or later";
            "attempt {} after {after:?}", run.attempt
        );
    }

    for worker in workers {
        worker.stop(b.patience()).await;
    }
}
