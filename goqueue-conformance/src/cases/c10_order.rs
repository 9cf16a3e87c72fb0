//! Without ordering keys, a queue with one producer and one consumer is first-in, first-out. Jobs
//! with the same ordering key run one at a time, in the order of their pushes. Different keys never
//! block each other.

use std::{
    collections::{HashMap, HashSet},
    time::Duration,
};

use futures_util::future::join;
use goqueue_core::{
    Error, RetryPolicy,
    driver::{NewJob, Reserved},
};
use tokio::time::{Instant, sleep};

use crate::{
    check::{not_applicable, promise},
    harness::Harness,
    tools::{Act, Bench, Client, FAR, Probe, listed},
};

pub(crate) async fn a_queue_is_first_in_first_out(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let client = b.client();

    let mut pushed = Vec::new();
    for n in 0..10 {
        pushed.push(client.put(&format!("single {n}")).await);
    }

    let limit = b.can().batch.jobs.min(30);
    let batch: Vec<_> = (0..limit)
        .map(|n| client.job(format!("batch {n}")))
        .collect();
    pushed.extend(batch.iter().map(|job| job.id));
    client.push_all(batch).await;

    let mut got = Vec::new();
    while got.len() < pushed.len() {
        let jobs = client.take(3.min(pushed.len() - got.len())).await;
        got.extend(jobs.iter().map(|job| job.lease.id));
    }

    if !b.can().ordering {
        // A backend without ordering must still deliver every job.
        got.sort_unstable();
    }
    promise!(got == pushed, "jobs are delivered in the order of their pushes: {pushed:?}"; "{got:?}");
}

pub(crate) async fn waiting_reservations_get_jobs_in_order(h: &dyn Harness) {
    const JOBS: usize = 60;

    let b = Bench::new(h).await;
    let client = b.client();

    let produce = async {
        let mut pushed = Vec::new();
        while pushed.len() < JOBS {
            // Single jobs and batches, with some pauses in which the consumer has to wait.
            let mut batch: Vec<_> = (0..1 + pushed.len() % 3)
                .take(JOBS - pushed.len())
                .map(|n| client.job(format!("job {n}")))
                .collect();
            pushed.extend(batch.iter().map(|job| job.id));

            match batch.len() {
                1 => drop(client.push(batch.remove(0)).await),
                _ => drop(client.push_all(batch).await),
            }

            if pushed.len() % 5 == 0 {
                sleep(b.timing.tolerance / 50).await;
            }
        }
        pushed
    };

    let consume = async {
        let mut got = Vec::new();
        while got.len() < JOBS {
            let jobs = client.reserve_for(1, b.patience()).await;
            promise!(!jobs.is_empty(), "all {JOBS} jobs are delivered"; "{} were", got.len());
            for job in jobs {
                got.push(job.lease.id);
                client.ack(&job.lease).await;
            }
        }
        got
    };

    let (mut pushed, mut got) = join(produce, consume).await;
    if !b.can().ordering {
        // A backend without ordering must still deliver every job.
        got.sort_unstable();
        pushed.sort_unstable();
    }
    promise!(got == pushed, "jobs are delivered in the order of their pushes: {pushed:?}"; "{got:?}");
}

pub(crate) async fn a_leased_push_does_not_overtake(h: &dyn Harness) {
    let b = Bench::new(h).await;
    if !b.can().direct_dispatch {
        return not_applicable("the driver has no direct dispatch");
    }

    let client = b.client();
    let first = client.put("first").await;
    let second = client.job("second");
    let id = second.id;

    let reserved = client.driver.push_leased(second, FAR).await;
    promise!(
        matches!(reserved, Ok(None)),
        "push_leased stores a job behind an earlier one without a lease";
        "{reserved:?}"
    );

    let jobs = client.take(2).await;
    let got = [jobs[0].lease.id, jobs[1].lease.id];
    promise!(got == [first, id], "the earlier job is delivered first"; "{}", listed(&jobs));
    for job in jobs {
        client.ack(&job.lease).await;
    }

    let reserved = client.driver.push_leased(client.job("third"), FAR).await;
    let Ok(Some(job)) = reserved else {
        panic!("expected: push_leased leases a job of an empty queue\nhappened: {reserved:?}")
    };
    promise!(job.attempt == 1, "the lease is the first delivery (attempt 1)"; "{job:?}");

    client.finds_nothing("the only job is leased").await;
    client.ack(&job.lease).await;
    client.is_over(0).await;
}

/// Checks that a driver without ordering refuses ordering keys.
pub(super) async fn is_refused(b: &Bench<'_>) {
    let refused = b
        .queue()
        .enqueue(Probe::succeeding("job"))
        .ordering_key("k")
        .await;
    promise!(
        matches!(&refused, Err(Error::Unsupported { driver, capability: "ordering_key" })
            if *driver == b.can().driver),
        "enqueue with an ordering key returns `Unsupported` for `ordering_key`";
        "{refused:?}"
    );
    b.client().is_over(0).await;
}

/// Continues on a driver with ordering; on others, checks that ordering keys are refused.
macro_rules! ordered {
    ($bench:expr) => {
        if !$bench.can().ordering {
            return is_refused(&$bench).await;
        }
    };
}

pub(crate) async fn jobs_of_a_key_run_one_at_a_time_in_order(h: &dyn Harness) {
    let b = Bench::new(h).await;
    ordered!(b);

    let client = b.client();
    let other = b.another().await;
    for n in 0..5 {
        client.store(client.keyed(format!("{n}"), "key")).await;
    }

    for n in 0..5 {
        let job = client.take_one().await;
        is_job(&job, &n.to_string());
        other
            .finds_nothing("the previous job of the key is running")
            .await;
        client.ack(&job.lease).await;
    }

    client.is_over(0).await;
}

pub(crate) async fn a_reservation_gets_one_job_per_key(h: &dyn Harness) {
    let b = Bench::new(h).await;
    ordered!(b);

    let client = b.client();
    let keys = ["a", "b", "c"];
    for key in keys {
        let jobs: Vec<_> = (0..3)
            .map(|n| client.keyed(format!("{key}{n}"), key))
            .collect();
        client.push_all(jobs).await;
    }

    for round in 0..3 {
        let jobs = client.take(3).await;
        let mut bodies: Vec<_> = jobs.iter().map(body_of).collect();
        bodies.sort_unstable();
        let expected: Vec<_> = keys.iter().map(|key| format!("{key}{round}")).collect();
        promise!(
            bodies == expected,
            "reserve returns the next job of each key: {expected:?}";
            "{bodies:?}"
        );

        client.finds_nothing("every key has a running job").await;
        for job in jobs {
            client.ack(&job.lease).await;
        }
    }
}

pub(crate) async fn a_retried_job_blocks_its_key(h: &dyn Harness) {
    let b = Bench::new(h).await;
    ordered!(b);

    let client = b.client();
    client.store(client.keyed("first", "key")).await;
    client.store(client.keyed("second", "key")).await;

    let job = client.take_one().await;
    let since = Instant::now();
    client.retry(&job.lease, b.lease()).await;

    let job = b.take_after(&client, since, b.lease()).await;
    is_job(&job, "first");
    client.ack(&job.lease).await;
    is_job(&client.take_one().await, "second");
}

pub(crate) async fn a_delayed_job_blocks_its_key(h: &dyn Harness) {
    let b = Bench::new(h).await;
    ordered!(b);

    let client = b.client();
    let since = Instant::now();
    client
        .store(NewJob {
            delay: b.lease(),
            ..client.keyed("first", "key")
        })
        .await;
    client.store(client.keyed("second", "key")).await;

    let job = b.take_after(&client, since, b.lease()).await;
    is_job(&job, "first");
    client.ack(&job.lease).await;
    is_job(&client.take_one().await, "second");
}

pub(crate) async fn a_released_job_keeps_its_position_in_its_key(h: &dyn Harness) {
    let b = Bench::new(h).await;
    ordered!(b);

    let client = b.client();
    client.store(client.keyed("first", "key")).await;
    client.store(client.keyed("second", "key")).await;

    let job = client.take_one().await;
    client.release(&job.lease, Duration::ZERO).await;
    let job = client.take_one().await;
    is_job(&job, "first");

    let since = Instant::now();
    client.release(&job.lease, b.lease()).await;
    is_job(&b.take_after(&client, since, b.lease()).await, "first");
}

pub(crate) async fn a_job_with_a_lost_lease_keeps_its_position_in_its_key(h: &dyn Harness) {
    let b = Bench::new(h).await;
    ordered!(b);

    let client = b.client();
    let other = b.another().await;
    client.store(client.keyed("first", "key")).await;
    client.store(client.keyed("second", "key")).await;

    client.take_briefly().await;
    b.elapse(b.lease()).await;

    let job = other.take_one().await;
    is_job(&job, "first");
    other
        .finds_nothing("the first job of the key is running again")
        .await;

    other.ack(&job.lease).await;
    is_job(&other.take_one().await, "second");
}

pub(crate) async fn a_dead_job_frees_its_key(h: &dyn Harness) {
    let b = Bench::new(h).await;
    ordered!(b);

    let client = b.client();
    client.store(client.keyed("first", "key")).await;
    client.store(client.keyed("second", "key")).await;

    let job = client.take_one().await;
    client.dead_letter(&job.lease).await;
    is_job(&client.take_one().await, "second");
}

pub(crate) async fn keys_do_not_block_each_other(h: &dyn Harness) {
    let b = Bench::new(h).await;
    ordered!(b);

    let client = b.client();
    client
        .store(NewJob {
            delay: FAR,
            ..client.keyed("a1", "a")
        })
        .await;
    for n in 0..30 {
        client.store(client.keyed(format!("a{}", n + 2), "a")).await;
    }

    client.store(client.keyed("b1", "b")).await;
    client.put("keyless").await;
    client
        .on("other")
        .store(client.on("other").keyed("elsewhere", "a"))
        .await;

    let bodies: HashSet<_> = client.take(2).await.iter().map(body_of).collect();
    promise!(
        bodies.contains("b1") && bodies.contains("keyless"),
        "a blocked ordering key does not block other keys or jobs without a key";
        "{bodies:?}"
    );
    is_job(&client.on("other").take_one().await, "elsewhere");
}

pub(crate) async fn a_released_job_goes_to_the_front(h: &dyn Harness) {
    let b = Bench::new(h).await;
    ordered!(b);

    let client = b.client();
    for name in ["first", "second", "third"] {
        client.put(name).await;
    }

    let job = client.take_one().await;
    client.release(&job.lease, Duration::ZERO).await;
    in_order(&client, &["first", "second", "third"]).await;
}

async fn in_order(client: &Client, names: &[&str]) {
    for name in names {
        is_job(&client.take_one().await, name);
    }
}

/// Two workers with four slots each run jobs of five keys, of which some fail once.
pub(crate) async fn workers_keep_the_order_of_each_key(h: &dyn Harness) {
    const KEYS: usize = 5;
    const JOBS: usize = 8;

    let b = Bench::new(h).await;
    ordered!(b);

    for n in 0..JOBS {
        for key in 0..KEYS {
            let work = Act::work(b.timing.tolerance / 20);
            let acts = if n % 3 == 0 {
                vec![Act::Fail("once".into()), work]
            } else {
                vec![work]
            };

            let job = Probe::new(format!("{key}/{n}"), acts);
            let enqueued = b
                .queue()
                .enqueue(job)
                .ordering_key(format!("key {key}"))
                .await;
            promise!(enqueued.is_ok(), "the job is stored"; "{enqueued:?}");
        }
    }

    let soon = RetryPolicy::constant(b.timing.tolerance / 10);
    let first = b.worker(|w| w.concurrency(4).retry(soon));
    let second = b.worker_on(h.connect(&b.store).await, |w| w.concurrency(4).retry(soon));

    let retried = JOBS.div_ceil(3) * KEYS;
    b.records
        .ended(KEYS * JOBS + retried, b.patience() * 10)
        .await;
    b.client().is_over(0).await;

    // For each key: the job number and the end of its latest run.
    let mut last: HashMap<String, (usize, Instant)> = HashMap::new();
    for run in b.records.runs() {
        let (key, n) = run.tag.split_once('/').expect("tags have two parts");
        let n: usize = n.parse().expect("the second part is a number");
        let ended = run.end.map_or(run.started, |end| end.at);

        if let Some((before, until)) = last.insert(key.to_owned(), (n, ended)) {
            promise!(
                before <= n && until <= run.started,
                "job {n} of key {key} starts after job {before} of the key is done";
                "the runs were:{}",
                b.records.summary()
            );
        }
    }

    first.stop(b.patience()).await;
    second.stop(b.patience()).await;
}

fn body_of(job: &Reserved) -> String {
    String::from_utf8_lossy(&job.body).into_owned()
}

fn is_job(job: &Reserved, body: &str) {
    promise!(
        job.body == body,
        "the next job is `{body}`";
        "{}",
        listed(std::slice::from_ref(job))
    );
}
