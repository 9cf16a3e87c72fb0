//! A worker serves its queues by weight, without starving any of them, or in strict order.

use std::collections::HashMap;

use goqueue_core::driver::{NewJob, QueueShare, ReserveRequest, Reserved};

use crate::{
    check::promise,
    harness::Harness,
    tools::{Act, Bench, Probe, listed, queue_name},
};

const WEIGHTED: [(&str, u32); 3] = [("critical", 6), ("default", 3), ("low", 1)];

pub(crate) async fn full_queues_are_served_by_weight(h: &dyn Harness) {
    served_by_weight(h, 1).await;
}

pub(crate) async fn weights_hold_for_many_slots(h: &dyn Harness) {
    served_by_weight(h, 20).await;
}

/// Checks that the first runs from three full queues match the weights of the queues.
async fn served_by_weight(h: &dyn Harness, concurrency: usize) {
    let b = Bench::new(h).await;
    let count = b.many(300).max(15 * concurrency);
    fill(&b, &WEIGHTED.map(|(queue, _)| queue), count).await;

    let worker = b.worker(|mut w| {
        for (queue, weight) in WEIGHTED {
            w = w.queue(queue, weight);
        }
        w.concurrency(concurrency)
    });
    b.records
        .until("the first jobs run", b.patience() * 4, |runs| {
            runs.len() >= count
        })
        .await;

    let served = served(&b, count);
    for (queue, weight) in WEIGHTED {
        let fair = count * weight as usize / 10;
        let got = served.get(queue).copied().unwrap_or(0);
        promise!(
            got.abs_diff(fair) * 10 <= fair,
            "queue `{queue}` with a weight of {weight} in 10 gets {fair} of {count} runs, within 10 %";
            "{served:?}"
        );
    }

    worker.stop(b.patience()).await;
}

pub(crate) async fn weights_hold_beside_an_empty_queue(h: &dyn Harness) {
    let b = Bench::new(h).await;
    fill(&b, &["default", "low"], 120).await;

    let worker = b.worker(|w| {
        w.queue("low", 1)
            .queue("default", 3)
            .queue("critical", 6)
            .concurrency(2)
    });
    b.records.ended(120, b.patience() * 4).await;

    let served = served(&b, 120);
    promise!(
        served.get("default").is_some_and(|runs| runs.abs_diff(90) <= 3),
        "the busy queues, with weights of 3 and 1, get 90 and 30 of 120 runs";
        "{served:?}"
    );

    worker.stop(b.patience()).await;
}

pub(crate) async fn a_full_queue_leaves_the_slots_to_the_others(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let worker = b.worker(|w| {
        w.queue("work", 9)
            .queue("mail", 1)
            .concurrency(8)
            .queue_concurrency("work", 2)
    });

    for _ in 0..10 {
        b.enqueue(Probe::gated("video")).await;
    }
    b.records.started("video", 2, b.patience()).await;

    fill(&b, &["mail"], 20).await;
    b.records.ended(20, b.patience()).await;
    promise!(b.records.of("video").len() == 2, "two jobs of a queue with a concurrency of 2 run"; "{}", b.records.summary());

    b.records.open_gate();
    b.records.ended(30, b.patience() * 4).await;
    promise!(b.records.attempts("video") == [1; 10], "waiting for a slot of the queue spends no attempt"; "{}", b.records.summary());

    worker.stop(b.patience()).await;
}

pub(crate) async fn no_queue_starves(h: &dyn Harness) {
    let b = Bench::new(h).await;
    fill(&b, &["high"], 400).await;
    fill(&b, &["low"], 1).await;

    let worker = b.worker(|w| w.queue("high", 100).queue("low", 1).concurrency(2));
    let has_run = |runs: &[crate::tools::Run]| runs.iter().any(|run| run.queue == "low");
    b.records
        .until("the job of queue `low` has run", b.patience() * 4, has_run)
        .await;

    let before = b
        .records
        .tags()
        .iter()
        .position(|tag| tag.starts_with("low"));
    promise!(
        before.is_some_and(|before| before <= 110),
        "the job of a queue with a weight of 1 in 101 starts after at most 110 others";
        "it started after {before:?}"
    );

    worker.stop(b.patience()).await;
}

pub(crate) async fn the_share_of_an_empty_queue_goes_to_the_others(h: &dyn Harness) {
    let b = Bench::new(h).await;
    fill(&b, &["low"], 20).await;
    let client = b.client().on("low");
    client.upkeep().await;

    let jobs = reserve(&b, &[("critical", 9), ("low", 1)], 10).await;
    promise!(
        jobs.len() == 10,
        "the unused share of an empty queue goes to the others: 10 jobs of `low`";
        "{:?}",
        by_queue(&jobs)
    );
}

pub(crate) async fn queues_get_their_shares(h: &dyn Harness) {
    let b = Bench::new(h).await;
    fill(&b, &["a", "b", "c"], 10).await;
    for queue in ["a", "b", "c"] {
        b.client().on(queue).upkeep().await;
    }

    let jobs = reserve(&b, &[("a", 3), ("b", 2), ("c", 1)], 6).await;
    let expected = HashMap::from([
        ("a".to_owned(), 3),
        ("b".to_owned(), 2),
        ("c".to_owned(), 1),
    ]);
    promise!(
        by_queue(&jobs) == expected,
        "every queue gets its full share: {expected:?}";
        "{:?}",
        by_queue(&jobs)
    );

    let jobs = reserve(&b, &[("c", 1), ("a", 0), ("b", 0)], 8).await;
    let expected = HashMap::from([("c".to_owned(), 8)]);
    promise!(
        by_queue(&jobs) == expected,
        "the rest of `max` goes to the queues in the order of the request: {expected:?}";
        "{:?}",
        by_queue(&jobs)
    );
}

pub(crate) async fn blocked_jobs_do_not_reduce_a_share(h: &dyn Harness) {
    let b = Bench::new(h).await;
    if !b.can().ordering {
        return super::c10_order::is_refused(&b).await;
    }

    let client = b.client().on("a");
    // The second job is due long before the first one, which blocks it.
    let first = NewJob {
        delay: b.lease(),
        ..client.keyed("first", "key")
    };
    client.push(first).await;
    client.push(client.keyed("second", "key")).await;
    client.put("free").await;

    fill(&b, &["b"], 2).await;
    b.elapse(b.lease() + b.timing.tolerance).await;
    client.upkeep().await;

    let jobs = reserve(&b, &[("a", 2), ("b", 2)], 2).await;
    promise!(
        by_queue(&jobs) == HashMap::from([("a".to_owned(), 2)]),
        "`a` fills its share with `first` and `free`";
        "{}",
        listed(&jobs)
    );
}

pub(crate) async fn strict_order_serves_the_highest_weight_first(h: &dyn Harness) {
    let b = Bench::new(h).await;
    fill(&b, &["low", "high"], 30).await;

    let worker = b.worker(|w| w.queue("low", 1).queue("high", 2).strict().concurrency(1));
    b.records.ended(60, b.patience() * 4).await;

    let queues: Vec<_> = b.records.runs().into_iter().map(|run| run.queue).collect();
    let first_low = queues.iter().position(|queue| queue == "low");
    promise!(
        first_low == Some(30),
        "all 30 jobs of queue `high` run before the first job of `low`";
        "the first job of `low` ran after {first_low:?} others"
    );

    worker.stop(b.patience()).await;
}

async fn fill(b: &Bench<'_>, queues: &[&str], count: usize) {
    for queue in queues {
        let jobs = (0..count).map(|n| Probe::new(format!("{queue} {n}"), [Act::Succeed]));
        let stored = b.queue().enqueue_all(jobs).queue(*queue).await;
        promise!(stored.is_ok(), "{count} jobs are stored in `{queue}`"; "{stored:?}");
    }
}

async fn reserve(b: &Bench<'_>, shares: &[(&str, usize)], max: usize) -> Vec<Reserved> {
    let queues = shares
        .iter()
        .map(|(queue, share)| QueueShare {
            queue: queue_name(queue),
            share: *share,
        })
        .collect();
    let request = ReserveRequest {
        queues,
        ..b.client().request(max, b.timing.late())
    };

    let jobs = b.driver.reserve(request).await;
    jobs.unwrap_or_else(|error| panic!("reserve failed: {error}"))
}

fn by_queue(jobs: &[Reserved]) -> HashMap<String, usize> {
    let mut counts = HashMap::new();
    for job in jobs {
        *counts.entry(job.lease.queue.to_string()).or_default() += 1;
    }
    counts
}

fn served(b: &Bench<'_>, runs: usize) -> HashMap<String, usize> {
    let mut counts = HashMap::new();
    for run in b.records.runs().into_iter().take(runs) {
        *counts.entry(run.queue).or_default() += 1;
    }
    counts
}
