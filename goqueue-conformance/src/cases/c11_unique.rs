//! While a job with a unique key is scheduled, ready, running or waiting for a retry, enqueueing
//! another job with that key stores nothing and returns the id of the first one.

use std::time::Duration;

use goqueue_core::{
    Enqueued, Error, JobId,
    driver::{NewJob, PushOutcome, UniqueCapability},
};
use tokio::{task::JoinSet, time::Instant};

use crate::{
    check::promise,
    harness::Harness,
    tools::{Act, Bench, Client, FAR, Probe},
};

const NO_HOLD: Duration = Duration::ZERO;

/// Checks that a driver without exact unique keys refuses them or deduplicates within its window.
pub(crate) async fn keeps_what_it_claims(b: &Bench<'_>) {
    let probe = || Probe::succeeding("job");

    match b.can().unique {
        UniqueCapability::Exact => {}
        UniqueCapability::None => {
            let refused = b.queue().enqueue(probe()).unique_key("k").await;
            promise!(
                matches!(&refused, Err(Error::Unsupported { driver, capability: "unique_key" })
                    if *driver == b.can().driver),
                "enqueue with a unique key returns `Unsupported` for `unique_key`";
                "{refused:?}"
            );
            b.client().is_over(0).await;
        }
        UniqueCapability::Window(longest) => {
            let first = b.queue().enqueue(probe()).unique_key("k").await;
            let again = b.queue().enqueue(probe()).unique_key("k").await;
            promise!(
                matches!((&first, &again), (Ok(first), Ok(Enqueued::Duplicate(id)))
                    if first.id() == *id),
                "a second job with the same key within the window is a duplicate of the first one";
                "{first:?}, then {again:?}"
            );

            let beyond = longest + Duration::from_secs(1);
            let refused = b
                .queue()
                .enqueue(probe())
                .unique_key("l")
                .unique_for(beyond)
                .await;
            promise!(
                matches!(refused, Err(Error::Unsupported { .. })),
                "`unique_for` beyond the window of {longest:?} returns `Unsupported`";
                "{refused:?}"
            );
        }
    }
}

/// Continues on a driver with exact unique keys; on others, checks what their capability says.
macro_rules! exact {
    ($bench:expr) => {
        if $bench.can().unique != UniqueCapability::Exact {
            return keeps_what_it_claims(&$bench).await;
        }
    };
}

async fn is_taken_by(client: &Client, key: &str, holder: JobId, when: &str) {
    let outcome = client.push(client.unique(key, NO_HOLD)).await;
    promise!(
        matches!(outcome, PushOutcome::Duplicate(id) if id == holder),
        "{when}, a push with the same key is a duplicate of job {holder}";
        "{outcome:?}"
    );
}

/// Stores a job and checks that its key was free.
async fn is_free(client: &Client, key: &str, when: &str) -> JobId {
    let job = client.unique(key, NO_HOLD);
    let id = job.id;

    let outcome = client.push(job).await;
    promise!(
        matches!(outcome, PushOutcome::Stored),
        "{when}, a job with unique key {key:?} is stored";
        "{outcome:?}"
    );

    id
}

pub(crate) async fn a_key_is_taken_in_every_state(h: &dyn Harness) {
    let b = Bench::new(h).await;
    exact!(b);

    let client = b.client();
    let other = b.another().await;

    let scheduled = NewJob {
        delay: b.lease(),
        ..client.unique("key", NO_HOLD)
    };
    let id = client.store(scheduled).await;
    is_taken_by(&other, "key", id, "while the job is scheduled").await;

    b.elapse(b.lease()).await;
    client.upkeep().await;
    is_taken_by(&other, "key", id, "while the job is ready").await;

    let job = client.take_one().await;
    is_taken_by(&other, "key", id, "while the job is running").await;
    client.retry(&job.lease, b.lease()).await;
    is_taken_by(&other, "key", id, "while the job waits for its retry").await;

    b.elapse(b.lease()).await;
    let job = client.take_one().await;
    client.release(&job.lease, NO_HOLD).await;
    is_taken_by(&other, "key", id, "after the job was released").await;

    client.take_briefly().await;
    b.elapse(b.lease()).await;
    client.upkeep().await;
    is_taken_by(&other, "key", id, "after the lease of the job expired").await;

    let job = client.take_one().await;
    client.finds_nothing("no duplicate was stored").await;
    client.ack(&job.lease).await;
    client.is_over(0).await;
}

pub(crate) async fn a_done_job_frees_its_key(h: &dyn Harness) {
    let b = Bench::new(h).await;
    exact!(b);

    let client = b.client();
    is_free(&client, "key", "in an empty queue").await;
    let job = client.take_one().await;
    client.ack(&job.lease).await;

    let id = is_free(&client, "key", "after the job is done").await;
    is_taken_by(&client, "key", id, "while the second job is ready").await;
    client.take_one().await;
}

pub(crate) async fn a_dead_job_frees_its_key(h: &dyn Harness) {
    let b = Bench::new(h).await;
    exact!(b);

    let client = b.client();
    is_free(&client, "key", "in an empty queue").await;
    let job = client.take_one().await;
    client.dead_letter(&job.lease).await;

    is_free(&client, "key", "after the job is dead").await;
    client.take_one().await;
}

pub(crate) async fn a_discarded_job_frees_its_key(h: &dyn Harness) {
    let b = Bench::new(h).await;
    exact!(b);

    let job = Probe::new("job", [Act::Discard("no longer wanted".into())]);
    let first = b.queue().enqueue(job).unique_key("key").await;
    promise!(matches!(first, Ok(Enqueued::Stored(_))), "the job is stored"; "{first:?}");

    let worker = b.worker(|w| w);
    worker.reported(1, b.patience()).await;
    worker.stop(b.patience()).await;

    is_free(&b.client(), "key", "after the job is discarded").await;
}

pub(crate) async fn a_purged_job_frees_its_key(h: &dyn Harness) {
    let b = Bench::new(h).await;
    exact!(b);

    let client = b.client();
    let Some(inspect) = client.inspect() else {
        return crate::cases::c06_dead_letters::inspection_is_refused(&b);
    };

    client.store(client.unique("key", FAR)).await;
    let purged = inspect.purge(&client.queue).await;
    promise!(matches!(purged, Ok(1)), "purge removes one job"; "{purged:?}");

    is_free(&client, "key", "after the job is purged").await;
    client.take_one().await;
}

pub(crate) async fn a_key_with_a_hold_outlives_its_job(h: &dyn Harness) {
    let b = Bench::new(h).await;
    exact!(b);

    let client = b.client();
    for (ending, key) in [("done", "one"), ("dead", "two")] {
        let hold = b.lease() * 2;
        let since = Instant::now();
        let id = client.store(client.unique(key, hold)).await;

        let job = client.take_one().await;
        if ending == "done" {
            client.ack(&job.lease).await;
        } else {
            client.dead_letter(&job.lease).await;
        }

        b.until_after(
            since,
            hold,
            &format!("the key of a job that is {ending} is free"),
            async || {
                client.upkeep().await;
                let outcome = client.push(client.unique(key, NO_HOLD)).await;
                !matches!(outcome, PushOutcome::Duplicate(of) if of == id)
            },
        )
        .await;

        let job = client.take_one().await;
        client.ack(&job.lease).await;
    }
}

pub(crate) async fn a_short_hold_does_not_free_a_live_job(h: &dyn Harness) {
    let b = Bench::new(h).await;
    exact!(b);

    let client = b.client();
    let hold = b.lease() / 2;
    let id = client.store(client.unique("key", hold)).await;

    b.elapse(b.lease()).await;
    client.upkeep().await;
    is_taken_by(&client, "key", id, "while the job is ready, after the hold").await;

    let job = client.take_one().await;
    client.ack(&job.lease).await;
    is_free(&client, "key", "after the job is done and its hold is over").await;
}

pub(crate) async fn keys_are_compared_exactly_and_per_queue(h: &dyn Harness) {
    let b = Bench::new(h).await;
    exact!(b);

    let client = b.client();
    let other = client.on("other");

    is_free(&client, "key", "in an empty queue").await;
    is_free(&other, "key", "in another queue").await;
    is_free(&client, "Key", "in upper case").await;
    is_free(&client, "key ", "with a trailing space").await;
    is_free(&client, "kéy", "with an accent").await;
    client.take(4).await;
}

pub(crate) async fn duplicates_within_a_batch_are_found(h: &dyn Harness) {
    let b = Bench::new(h).await;
    exact!(b);

    let client = b.client();
    let first = client.unique("key", NO_HOLD);
    let id = first.id;
    let outcomes = client
        .push_all(vec![
            first,
            client.unique("key", NO_HOLD),
            client.job("plain"),
            client.unique("other", NO_HOLD),
        ])
        .await;

    use PushOutcome::{Duplicate, Stored};
    promise!(
        matches!(outcomes.as_slice(), [Stored, Duplicate(of), Stored, Stored] if *of == id),
        "the second of four jobs is a duplicate of the first, {id}";
        "{outcomes:?}"
    );

    client.take(3).await;
    client.finds_nothing("the duplicate was not stored").await;
}

pub(crate) async fn one_of_many_concurrent_duplicates_is_stored(h: &dyn Harness) {
    const PRODUCERS: usize = 16;

    let b = Bench::new(h).await;
    exact!(b);

    let first = b.client();
    let second = b.another().await;

    for round in 0..5 {
        let mut tasks = JoinSet::new();
        for n in 0..PRODUCERS {
            let client = if n % 2 == 0 {
                first.clone()
            } else {
                second.clone()
            };
            let job = client.unique(&format!("key {round}"), NO_HOLD);
            tasks.spawn(async move { (job.id, client.push(job).await) });
        }
        let outcomes = tasks.join_all().await;

        let stored: Vec<_> = outcomes
            .iter()
            .filter(|(_, outcome)| matches!(outcome, PushOutcome::Stored))
            .map(|(id, _)| *id)
            .collect();
        promise!(
            stored.len() == 1,
            "one of {PRODUCERS} concurrent pushes with the same key is stored";
            "{outcomes:?}"
        );

        let agree = outcomes.iter().all(|(_, outcome)| match outcome {
            PushOutcome::Duplicate(of) => *of == stored[0],
            other => matches!(other, PushOutcome::Stored),
        });
        promise!(agree, "the other pushes are duplicates of job {}", stored[0]; "{outcomes:?}");

        let taken = first.take_one().await;
        first.finds_nothing("only one job was stored").await;
        first.ack(&taken.lease).await;
    }
}

/// Producers push batches with the same keys in different orders, while a worker ends the jobs.
pub(crate) async fn batches_share_keys_without_errors(h: &dyn Harness) {
    const PRODUCERS: usize = 8;
    const KEYS: usize = 5;

    let b = Bench::new(h).await;
    exact!(b);

    let client = b.client();
    let mut producers = JoinSet::new();
    for producer in 0..PRODUCERS {
        let client = client.clone();
        producers.spawn(async move {
            let mut stored = 0;
            for round in 0..20 {
                let key = |key| client.unique(&format!("key {key}"), NO_HOLD);
                let mut batch: Vec<_> = (0..KEYS).map(key).collect();
                batch.rotate_left((producer + round) % KEYS);

                for outcome in client.push_all(batch).await {
                    let is_refused = matches!(outcome, PushOutcome::Refused(_));
                    promise!(!is_refused, "the job is stored or a duplicate"; "{outcome:?}");
                    stored += usize::from(matches!(outcome, PushOutcome::Stored));
                }
            }
            stored
        });
    }

    let mut stored = 0;
    let mut run = 0;
    loop {
        while let Some(done) = producers.try_join_next() {
            stored += done.unwrap_or_else(|error| panic!("a producer failed: {error}"));
        }

        // Checked before the reservation, so that the last reservation follows all pushes.
        let is_last = producers.is_empty();
        let jobs = client.reserve(KEYS).await;
        if jobs.is_empty() && is_last {
            break;
        }

        run += jobs.len();
        for job in jobs {
            client.ack(&job.lease).await;
        }
    }

    promise!(run == stored, "each of the {stored} stored jobs runs once"; "{run} ran");
}

pub(crate) async fn a_duplicate_returns_the_existing_job(h: &dyn Harness) {
    let b = Bench::new(h).await;
    exact!(b);

    let enqueue = || {
        b.queue()
            .enqueue(Probe::succeeding("job"))
            .unique_key("key")
    };

    let first = enqueue().await;
    let again = enqueue().await;
    promise!(
        matches!((&first, &again), (Ok(Enqueued::Stored(id)), Ok(Enqueued::Duplicate(of)))
            if id == of),
        "the second enqueue returns `Duplicate` with the id of the first job";
        "{first:?}, then {again:?}"
    );

    let worker = b.worker(|w| w);
    worker.reported(1, b.patience()).await;

    let third = enqueue().await;
    promise!(
        matches!(third, Ok(Enqueued::Stored(_))),
        "after the first job is done, enqueue stores a new one";
        "{third:?}"
    );

    worker.reported(2, b.patience()).await;
    worker.stop(b.patience()).await;
}
