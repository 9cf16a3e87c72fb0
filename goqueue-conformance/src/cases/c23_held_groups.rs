//! Blocked jobs are counted separately from jobs that could start, and groups can be listed and
//! held.
//!
//! A group has as many *places* as its concurrency. A *parked* job was released with a delay and
//! keeps its place.

use std::time::Duration;

use goqueue_core::{
    Error, JobId, Priority,
    backlog::Reason,
    driver::{Feature, Inspect, QuickStats},
    queue::EnqueueAll,
};

use crate::{
    check::promise,
    harness::Harness,
    tools::{Bench, FAR, Probe, QUEUE},
};

/// A key with characters that mean something in SQL, JSON, Lua patterns and Redis patterns.
const ODD: &str = "a 'tenant' é\"%*[#+-\\";

/// Creates a bench if the driver shows its groups. Otherwise checks that it refuses, and does not
/// claim exact counts.
async fn bench(h: &dyn Harness) -> Option<Bench<'_>> {
    let b = Bench::new(h).await;
    let shows = b.driver.inspect().and_then(Inspect::blocking).is_some();
    if shows && b.driver.routing_for(Feature::GroupLimits).is_some() {
        return Some(b);
    }

    let queue = b.queue();
    let results = [
        queue.hold_group(QUEUE, "a", FAR).await,
        queue.resume_group(QUEUE, "a").await.map(drop),
        queue.groups(QUEUE, 1).await.map(drop),
    ];
    let is_refused = |result| matches!(result, &Err(Error::Unsupported { .. }));
    promise!(results.iter().all(is_refused), "groups are neither held nor listed"; "{results:?}");

    if !shows && b.driver.inspect().is_some() {
        b.job("a").await.expect("enqueue");
        let backlog = queue.backlog(QUEUE).await.expect("count");
        promise!(backlog.is_estimate, "the counts are marked as estimates"; "{backlog:?}");
    }

    None
}

fn group(b: &Bench<'_>, key: &str, count: usize, concurrency: u32) -> EnqueueAll {
    b.jobs(key, count).group(key).group_concurrency(concurrency)
}

/// Waits for exact numbers of jobs that are startable, running, and waiting for a key, a group and
/// a pause.
async fn counts(b: &Bench<'_>, expected: [u64; 5]) {
    let what = format!("the counts {expected:?}");
    b.until(&what, async || {
        let all = b.queue().backlog(QUEUE).await.expect("count");
        let key = all.waiting.key;
        let group = all.waiting.group;
        let pause = all.waiting.pause;
        !all.is_estimate && [all.startable, all.running, key, group, pause] == expected
    })
    .await;
}

pub(crate) async fn ready_jobs_are_counted_by_what_blocks_them(h: &dyn Harness) {
    let Some(b) = bench(h).await else { return };
    counts(&b, [0; 5]).await;

    group(&b, ODD, 7, 2).await.expect("enqueue");
    let urgent = group(&b, "b", 4, 3).priority(Priority::High);
    urgent.await.expect("enqueue");
    b.jobs("k", 4).ordering_key("k").await.expect("enqueue");
    b.job("k")
        .ordering_key("k")
        .delay(FAR)
        .await
        .expect("enqueue");
    b.jobs("plain", 5).await.expect("enqueue");
    counts(&b, [11, 0, 3, 6, 0]).await;

    let queue = b.queue();
    for (key, startable) in [(ODD, 9), ("b", 6)] {
        queue.hold_group(QUEUE, key, FAR).await.expect("hold");
        counts(&b, [startable, 0, 3, 17 - startable, 0]).await;
    }

    queue.pause(QUEUE).await.expect("pause");
    counts(&b, [0, 0, 3, 11, 6]).await;

    b.client().take(11).await;
    counts(&b, [0, 11, 3, 6, 0]).await;
}

pub(crate) async fn a_waiting_job_has_its_reason(h: &dyn Harness) {
    let Some(b) = bench(h).await else { return };
    let queue = b.queue();
    let client = b.client();

    let why = async |id| {
        let mut reasons = queue.why_waiting(QUEUE, id).await.expect("look up")?;
        reasons.retain(|one| *one != Reason::NoWorker);
        Some(reasons)
    };

    let rated = group(&b, ODD, 2, 1).group_rate("1/h");
    let grouped = rated.await.expect("enqueue");
    let ordered = b.jobs("k", 2).ordering_key("k").await.expect("enqueue");
    for id in [grouped[0].id(), ordered[0].id()] {
        let found = why(id).await;
        promise!(found == Some(Vec::new()), "a first job only lacks a worker"; "{found:?}");
    }

    for job in client.take(2).await {
        if job.lease.id == grouped[0].id() {
            client.release(&job.lease.with_place(), FAR).await;
        } else {
            client.retry(&job.lease, FAR).await;
        }
    }

    let mut found = Vec::new();
    for job in grouped.iter().chain(&ordered) {
        found.extend(why(job.id()).await.into_iter().flatten());
    }
    promise!(
        matches!(&found[..], [
            Reason::GroupRate { .. },
            Reason::GroupFull { group, concurrency: 1, .. },
            Reason::Retry { .. },
            Reason::OrderingKey { job, .. },
        ] if group == ODD && job.is_none_or(|job| job == ordered[0].id())),
        "the jobs wait for the rate, a place, a retry and the key"; "{found:?}"
    );

    let missing = why(JobId::new()).await;
    promise!(missing.is_none(), "a job that does not exist has no reason"; "{missing:?}");
}

pub(crate) async fn the_largest_groups_are_listed(h: &dyn Harness) {
    let Some(b) = bench(h).await else { return };
    let queue = b.queue();

    group(&b, "running", 3, 3).await.expect("enqueue");
    b.client().take(3).await;
    group(&b, ODD, 9, 2)
        .group_rate("5/s")
        .await
        .expect("enqueue");
    b.jobs("d", 4).group("default").await.expect("enqueue");
    group(&b, "small", 1, 1).await.expect("enqueue");

    // This group must not be listed, although the name of its queue begins with `QUEUE`.
    let other = group(&b, "other", 20, 1).queue(format!("{QUEUE}-2"));
    other.await.expect("enqueue");
    queue.hold_group(QUEUE, "held", None).await.expect("hold");

    let found = queue.groups(QUEUE, 3).await.expect("list");
    let lines = Vec::from_iter(found.groups.iter().map(|one| {
        let key = one.key.as_str();
        let rate = one.rate.as_deref();
        (
            key,
            one.places,
            one.blocked,
            one.concurrency,
            rate,
            one.hold.is_some(),
        )
    }));

    let expected = [
        (ODD, 2, 7, Some(2), Some("5/s"), false),
        ("default", 4, 0, Some(100), None, false),
        ("running", 3, 0, Some(3), None, false),
        ("held", 0, 0, None, None, true),
    ];
    promise!(lines == expected && found.is_complete, "the three largest groups and the held one"; "{found:?}");

    for listed in &found.groups {
        let one = queue.group(QUEUE, &listed.key).await.expect("read");
        promise!(one == *listed, "a group is read as it is listed"; "{one:?}");
    }
}

pub(crate) async fn a_large_group_is_counted_and_found_among_many(h: &dyn Harness) {
    const LARGE: u64 = QuickStats::LIMIT + 100;
    const SMALL: u64 = 520;

    let Some(b) = bench(h).await else { return };
    let queue = b.queue();
    let client = b.client();

    group(&b, "large", LARGE as usize, 2)
        .await
        .expect("enqueue");
    let small = (0..SMALL).map(|n| b.job("small").group(n.to_string()).into_new_job());
    let small = small.collect::<Result<Vec<_>, _>>().expect("encode");
    for jobs in small.chunks(b.can().batch.jobs) {
        client.push_all(jobs.to_vec()).await;
    }

    let backlog = queue.backlog(QUEUE).await.expect("count");
    let blocked = backlog.waiting.group;
    let exact = LARGE - 2;
    promise!(
        (backlog.startable, backlog.waiting.key) == (SMALL + 2, 0)
            && (blocked == exact || (backlog.is_estimate && blocked >= QuickStats::LIMIT)),
        "the startable jobs are counted, and the blocked ones at least estimated"; "{backlog:?}"
    );

    let found = queue.groups(QUEUE, 2).await.expect("list");
    let first = &found.groups[0];
    promise!(
        (first.key.as_str(), first.blocked, first.has_more) == ("large", exact, false),
        "the large group is first, with all of its jobs"; "{found:?}"
    );
}

pub(crate) async fn a_parked_job_keeps_its_place_until_its_group_is_woken(h: &dyn Harness) {
    const PARKED: Duration = Duration::from_secs(59);

    let Some(b) = bench(h).await else { return };
    let client = b.client();

    let low = group(&b, "a", 1, 2).priority(Priority::Low);
    low.await.expect("enqueue");
    group(&b, "a", 4, 2).await.expect("enqueue");
    group(&b, "b", 2, 1).await.expect("enqueue");
    group(&b, "a", 1, 2).delay(PARKED).await.expect("enqueue");

    // These are more jobs than a driver may read in one call, and all are due before the parked
    // jobs.
    let later = b
        .queue()
        .enqueue_all(vec![Probe::succeeding("later"); 1_100]);
    later.delay(PARKED).await.expect("enqueue");

    for job in client.take(3).await {
        client.release(&job.lease.with_place(), PARKED).await;
    }
    client.finds_nothing("parked jobs keep their places").await;

    b.queue().resume_group(QUEUE, "a").await.expect("resume");
    for job in client.take(2).await {
        promise!(job.attempt == 1, "waiting for a hold does not count as an attempt"; "{job:?}");
    }
    client
        .holds(
            "that only the parked jobs of `a` were woken",
            [4, 1_102, 2, 0],
        )
        .await;
}

pub(crate) async fn a_held_group_waits_while_the_others_run(h: &dyn Harness) {
    let Some(b) = bench(h).await else { return };
    let queue = b.queue();
    queue.hold_group(QUEUE, "held", None).await.expect("hold");
    group(&b, "held", 30, 3).await.expect("enqueue");
    group(&b, "free", 10, 3).await.expect("enqueue");

    let workers = [
        b.worker(|worker| worker),
        b.worker_on(b.another().await.driver, |worker| worker),
    ];
    b.records.ended(10, b.patience()).await;

    let parked = "that only the jobs with a place were delivered";
    b.client().holds(parked, [27, 3, 0, 0]).await;
    let early = b.records.of("held").len();
    promise!(early == 0, "no job of a held group starts"; "{early} have");

    let was_held = queue.resume_group(QUEUE, "held").await.expect("resume");
    b.records.ended(40, b.patience()).await;
    let attempts = b.records.attempts("held");
    promise!(was_held && attempts == [1; 30], "after the resume each job runs its first attempt"; "{attempts:?}");

    for worker in workers {
        worker.stop(b.patience()).await;
    }
}
