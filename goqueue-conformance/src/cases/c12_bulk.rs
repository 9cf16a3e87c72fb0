//! `enqueue_all` takes any number of jobs, splits them to fit the backend's limits, and returns an
//! outcome for each one. Failed calls are not retried.

use std::{
    collections::HashSet,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use async_trait::async_trait;
use goqueue_core::{
    Enqueued, Error, Queue,
    driver::{
        BatchLimits, Capabilities, Driver, LeaseOutcome, NewJob, PushOutcome, Settlement, Verdict,
    },
    queue::BulkError,
};

use crate::{
    check::promise,
    harness::Harness,
    tools::{Bench, Probe},
    wrap::{Around, Call, Spy, Wrapped},
};

pub(crate) async fn thousands_are_stored_in_order(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let count = b.many(3_000);
    let (spy, queue) = watched(&b);

    let stored = queue
        .enqueue_all((0..count).map(|n| Probe::succeeding(format!("{n}"))))
        .await;
    let stored = stored.unwrap_or_else(|error| panic!("enqueue_all failed: {error}"));

    let ids: Vec<_> = stored.iter().map(Enqueued::id).collect();
    promise!(
        ids.len() == count && stored.iter().all(|answer| !answer.is_duplicate()),
        "enqueue_all returns `Stored` for each of {count} jobs";
        "{} outcomes, {} duplicates",
        ids.len(),
        stored.iter().filter(|answer| answer.is_duplicate()).count()
    );
    keeps_to_the_limits(&spy, b.can().batch);

    let client = b.client();
    let mut got = Vec::new();
    while got.len() < count {
        let jobs = client.take(100.min(count - got.len())).await;
        got.extend(jobs.iter().map(|job| job.lease.id));

        let acks = jobs.into_iter().map(|job| Settlement {
            lease: job.lease,
            verdict: Verdict::Ack,
        });
        let acked = client.driver.settle(acks.collect()).await;
        promise!(acked.is_ok(), "the jobs are acked"; "{acked:?}");
    }
    client.is_over(0).await;

    let in_order = got == ids;
    got.sort_unstable();
    promise!(got == ids, "each job is delivered once"; "other jobs were delivered");
    // Backends without ordering may deliver the jobs in any order.
    promise!(
        in_order || !b.can().ordering,
        "the jobs are delivered in the order of the batch";
        "the order differs"
    );
}

pub(crate) async fn a_full_batch_is_stored(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let client = b.client();
    let count = b.can().batch.jobs.min(1_000);

    let outcomes = client
        .push_all((0..count).map(|n| client.job(format!("{n}"))).collect())
        .await;
    let stored = outcomes
        .iter()
        .filter(|o| matches!(o, PushOutcome::Stored))
        .count();
    promise!(stored == count, "a batch of {count} jobs is stored in one call"; "{stored} were stored");

    let nothing = client.push_all(Vec::new()).await;
    promise!(nothing.is_empty(), "an empty batch returns no outcomes"; "{nothing:?}");
    client
        .counts(&format!("{count} ready jobs"), |stats| {
            stats.ready == count as u64
        })
        .await;
}

/// Enqueues ten bodies that are valid one by one, and may exceed the limit of a call together.
pub(crate) async fn a_batch_is_split_by_its_bytes(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let (spy, queue) = watched(&b);
    // Leaves room for the envelope.
    let size = b.can().max_payload.min(1 << 20) - 1_000;
    let text = "x".repeat(size);

    let stored = queue
        .enqueue_all((0..10).map(|_| Probe::succeeding(&text)))
        .await;
    promise!(stored.is_ok(), "ten jobs of {size} bytes are stored"; "{:?}", stored.err());
    keeps_to_the_limits(&spy, b.can().batch);

    let client = b.client();
    let mut ids = HashSet::new();
    for _ in 0..10 {
        let job = client.take_one().await;
        promise!(
            job.body.len() > size,
            "a large body is delivered in full, with more than {size} bytes";
            "{} bytes",
            job.body.len()
        );
        ids.insert(job.lease.id);
    }

    promise!(ids.len() == 10, "each of ten jobs is delivered once"; "{} different jobs", ids.len());
}

pub(crate) async fn failures_within_a_batch_are_reported(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let limit = b.can().max_payload;
    if limit > 64 << 20 {
        return unlimited_payloads_are_taken(&b).await;
    }

    let huge = "x".repeat(limit);
    let jobs = ["one", huge.as_str(), "three"].map(Probe::succeeding);
    let answer = b.queue().enqueue_all(jobs).await;
    let Err(Error::PartialBatch(failed)) = answer else {
        panic!(
            "expected: a batch with one payload that is too large returns `PartialBatch`\nhappened: {answer:?}"
        )
    };

    promise!(
        failed.failed().eq([1])
            && matches!(failed.outcomes(), [Ok(_), Err(Error::PayloadTooLarge { .. }), Ok(_)]),
        "the second of three jobs fails with `PayloadTooLarge` and the others are stored";
        "{failed}: {:?}",
        failed.outcomes()
    );

    let mut got: Vec<_> = b
        .client()
        .take(2)
        .await
        .iter()
        .map(|job| job.lease.id)
        .collect();
    got.sort_unstable();
    promise!(got == stored_ids(&failed), "the jobs reported as stored are delivered"; "{got:?}");
    b.client()
        .finds_nothing("the refused job was not stored")
        .await;
}

async fn unlimited_payloads_are_taken(b: &Bench<'_>) {
    let large = "x".repeat(8 << 20);
    let stored = b.queue().enqueue(Probe::succeeding(&large)).await;
    promise!(stored.is_ok(), "a driver without a payload limit stores 8 MiB"; "{stored:?}");

    let job = b.client().take_one().await;
    promise!(job.body.len() > large.len(), "the body is delivered in full"; "{} bytes", job.body.len());
}

pub(crate) async fn a_failed_call_ends_the_batch(h: &dyn Harness) {
    partial(h, false).await;
}

pub(crate) async fn a_lost_reply_ends_the_batch(h: &dyn Harness) {
    partial(h, true).await;
}

/// Lets the second of three calls fail: the first chunk is stored, the rest is reported as failed,
/// and nothing is sent again. If `acts` is true, the backend stores the jobs of the failing call.
async fn partial(h: &dyn Harness, acts: bool) {
    const PART: usize = 7;

    let b = Bench::new(h).await;
    let mut can = b.can().clone();
    can.batch.jobs = PART;
    let inner = Arc::clone(&b.driver);
    let broken = BrokenSecond {
        inner,
        can,
        pushes: AtomicUsize::new(0),
        acts,
    };
    let driver = Arc::new(Wrapped(broken));
    let queue = b.queue_on(driver.clone());

    let jobs = (0..PART * 3).map(|n| Probe::succeeding(format!("{n}")));
    let answer = queue.enqueue_all(jobs).await;
    let Err(Error::PartialBatch(failed)) = answer else {
        panic!("expected: a batch with a failed call returns `PartialBatch`\nhappened: {answer:?}")
    };

    promise!(
        failed.failed().eq(PART..PART * 3) && failed.outcomes().len() == PART * 3,
        "the jobs of the first call are reported as stored and all others as failed";
        "{:?}",
        failed.outcomes()
    );

    let first = stored_ids(&failed);
    let error = Error::PartialBatch(failed);
    promise!(error.is_transient(), "the error is transient"; "{error}");
    let calls = driver.0.pushes.load(Ordering::Relaxed);
    promise!(calls == 2, "a failed call is not retried and ends the batch: 2 calls"; "{calls}");

    let expected = if acts { PART * 2 } else { PART };
    let got: HashSet<_> = b
        .client()
        .take(expected)
        .await
        .iter()
        .map(|job| job.lease.id)
        .collect();
    promise!(
        first.iter().all(|id| got.contains(id)),
        "the jobs reported as stored are delivered: {first:?}";
        "{got:?}"
    );
    b.client()
        .finds_nothing("the third call was not made")
        .await;
}

/// A driver with a small batch limit whose second push fails.
#[derive(Debug)]
struct BrokenSecond {
    inner: Arc<dyn Driver>,
    can: Capabilities,
    pushes: AtomicUsize,
    /// Whether the backend stores the jobs of the failing call.
    acts: bool,
}

#[async_trait]
impl Around for BrokenSecond {
    fn inner(&self) -> &Arc<dyn Driver> {
        &self.inner
    }

    fn capabilities(&self) -> &Capabilities {
        &self.can
    }

    async fn push(&self, jobs: Vec<NewJob>) -> Result<Vec<PushOutcome>, Error> {
        if self.pushes.fetch_add(1, Ordering::Relaxed) != 1 {
            return self.inner.push(jobs).await;
        }

        if self.acts {
            self.inner.push(jobs).await?;
        }
        Err(Error::Backend {
            driver: self.can.driver,
            operation: "push",
            transient: true,
            source: "the connection broke".into(),
        })
    }
}

fn watched(b: &Bench<'_>) -> (Arc<Wrapped<Spy>>, Queue) {
    let spy = Spy::on(Arc::clone(&b.driver));
    let queue = b.queue_on(spy.clone());
    (spy, queue)
}

fn keeps_to_the_limits(spy: &Wrapped<Spy>, limits: BatchLimits) {
    for call in spy.0.calls() {
        let Call::Push(sizes) = call else { continue };
        let bytes: usize = sizes.iter().sum();
        promise!(
            sizes.len() <= limits.jobs && (bytes <= limits.bytes || sizes.len() == 1),
            "no call has more than {} jobs and {} bytes", limits.jobs, limits.bytes;
            "a call with {} jobs and {bytes} bytes",
            sizes.len()
        );
    }
}

fn stored_ids(failed: &BulkError) -> Vec<goqueue_core::JobId> {
    failed
        .outcomes()
        .iter()
        .flatten()
        .map(Enqueued::id)
        .collect()
}

pub(crate) async fn many_long_errors_are_settled_together(h: &dyn Harness) {
    const JOBS: usize = 140;

    let b = Bench::new(h).await;
    let client = b.client();
    let stored = b.queue().enqueue_all(vec![Probe::succeeding("job"); JOBS]);
    stored.await.expect("the jobs are stored");

    let failed = client.take(JOBS).await.into_iter().map(|job| Settlement {
        lease: job.lease,
        verdict: Verdict::Retry {
            delay: Duration::ZERO,
            error: "é".repeat(32_000),
        },
    });
    let outcomes = client.driver.settle(failed.collect()).await;

    promise!(
        matches!(&outcomes, Ok(all) if *all == [LeaseOutcome::Done; JOBS]),
        "settling {JOBS} failed jobs with an error of 64 KB each returns Done for all";
        "{outcomes:?}"
    );
    client.take(JOBS).await;
}
