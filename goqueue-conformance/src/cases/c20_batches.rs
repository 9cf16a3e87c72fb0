//! Each member of a batch counts once, each callback runs once, and a batch always ends.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use async_trait::async_trait;
use goqueue_core::{
    Batch, BatchState, Error, Result,
    driver::{Driver, LeaseOutcome, PageRequest, Settlement, Verdict},
    queue::IntoEnqueue,
};

use crate::{
    check::{not_applicable, promise},
    harness::Harness,
    tools::{
        QUEUE,
        parts::{Part, Parts, ends_as},
        queue_name,
    },
    wrap::{Around, Wrapped},
};

async fn batch(p: &Parts<'_>, name: &str, members: Vec<impl IntoEnqueue + Send>) -> Batch {
    let batch = p
        .queue
        .batch(name)
        .on_success(Part::Callback("success".into()))
        .on_end(Part::Callback(name.into()));

    batch
        .enqueue_all(members)
        .await
        .unwrap_or_else(|error| panic!("enqueue failed: {error}"))
}

/// Lets every twentieth job be delivered again instead of settling it, as if its worker had been
/// killed just before.
#[derive(Debug)]
struct Unsettled(Arc<dyn Driver>, AtomicU64);

#[async_trait]
impl Around for Unsettled {
    fn inner(&self) -> &Arc<dyn Driver> {
        &self.0
    }

    async fn settle(&self, mut settlements: Vec<Settlement>) -> Result<Vec<LeaseOutcome>> {
        for one in &mut settlements {
            if self.1.fetch_add(1, Ordering::Relaxed).is_multiple_of(20) {
                one.verdict = Verdict::Retry {
                    delay: Duration::ZERO,
                    error: "killed".into(),
                };
            }
        }

        self.0.settle(settlements).await
    }
}

pub(crate) async fn a_redelivered_member_counts_and_runs_once(h: &dyn Harness) {
    let p = Parts::new(h).await;
    let size = p.size(1_000, 21);
    let batch = batch(
        &p,
        "end",
        (0..size).map(|_| Part::Note("member".into())).collect(),
    )
    .await;

    let driver = Arc::new(Wrapped(Unsettled(
        Arc::clone(&p.b.driver),
        AtomicU64::new(0),
    )));
    let workers = [(); 2].map(|()| p.worker_on(driver.clone(), |w| w));

    ends_as(
        &batch.wait(p.b.patience()).await,
        BatchState::Succeeded,
        [size, 0, 0, 0],
    );
    p.until_noted(&format!("success {size}")).await;
    p.until_noted(&format!("end {size}")).await;

    p.b.until(
        "the jobs that were not settled are delivered again",
        async || {
            let runs = workers.iter().flat_map(|worker| worker.metrics());
            runs.filter(|run| run.attempt > 1).count() as u64 >= size.div_ceil(20)
        },
    )
    .await;

    let runs = p.notes.all().len() as u64;
    promise!(runs == size + 2, "{size} members and two callbacks run once each"; "{runs} runs");
}

pub(crate) async fn a_batch_waits_for_the_members_that_members_add(h: &dyn Harness) {
    let p = Parts::new(h).await;
    let roots = p.size(100, 1);
    let depth = p.size(3, 2);
    let total = p.size(4_000, 13);

    let batch = batch(
        &p,
        "end",
        (0..roots).map(|_| Part::Tree(depth as u8)).collect(),
    )
    .await;

    let _workers = [p.worker(), p.worker()];
    ends_as(
        &batch.wait(p.b.patience()).await,
        BatchState::Succeeded,
        [total, 0, 0, 0],
    );

    let end = format!("end {total}");
    p.until_noted(&end).await;
    let runs = (p.notes.count("tree") as u64, p.notes.count(&end));
    promise!(runs == (total, 1), "{total} members and `on_end` run once each"; "{runs:?} runs");
}

pub(crate) async fn every_end_of_the_last_member_ends_its_batch(h: &dyn Harness) {
    let p = Parts::new(h).await;
    let job = |part: Part| p.queue.enqueue(part).max_attempts(1);
    let _worker = p.worker();

    for (name, last, counts) in [
        ("cancelled", job(Part::Hang), [1, 0, 1, 0]),
        ("dead", job(Part::Broken), [1, 1, 0, 0]),
        ("discarded", job(Part::Discard), [1, 0, 1, 0]),
        (
            "timed out",
            job(Part::Hang).timeout(Duration::from_millis(50)),
            [1, 1, 0, 0],
        ),
    ] {
        let batch = batch(&p, name, vec![job(Part::Note("first".into())), last]).await;

        if name == "cancelled" {
            let hanging = || {
                p.notes
                    .all()
                    .iter()
                    .find_map(|note| note.strip_prefix("hangs ")?.parse().ok())
            };
            p.b.until("the last member starts", async || hanging().is_some())
                .await;

            let job = p.queue.job(QUEUE, hanging().expect("it has started"));
            job.cancel().await.expect("the job can be cancelled");
        }

        ends_as(
            &batch.wait(p.b.patience()).await,
            BatchState::Failed,
            counts,
        );
        p.until_noted(&format!("{name} 1")).await;
    }

    promise!(p.notes.count("success 1") == 0, "`on_success` does not run"; "{:?}", p.notes.all());
}

pub(crate) async fn purged_members_end_their_batch(h: &dyn Harness) {
    let p = Parts::new(h).await;
    let Ok(inspect) = p.queue.inspect() else {
        return not_applicable("the backend cannot purge");
    };

    let batch = batch(&p, "end", vec![Part::Broken, Part::Broken]).await;
    let purged = inspect.purge(&queue_name(QUEUE)).await;
    promise!(matches!(purged, Ok(2)), "both members are purged"; "{purged:?}");
    ends_as(&batch.status().await, BatchState::Failed, [0, 0, 2, 0]);

    let _worker = p.worker();
    p.until_noted("end 0").await;
}

pub(crate) async fn a_batch_ends_at_its_deadline_and_is_deleted_later(h: &dyn Harness) {
    let p = Parts::new(h).await;
    let short = Duration::from_millis(1);
    let empty = p
        .queue
        .batch("empty")
        .keep(short)
        .enqueue_all(Vec::<Part>::new());
    let empty = empty.await.expect("the batch is stored");

    let stuck = p
        .queue
        .batch("stuck")
        .deadline(short)
        .on_end(Part::Callback("end".into()));
    stuck
        .enqueue_all([p.queue.enqueue(Part::Broken).queue("unserved")])
        .await
        .expect("the batch is stored");

    let _worker = p.worker();
    p.until_noted("end 0").await;
    p.b.until("the empty batch is deleted", async || {
        matches!(empty.status().await, Err(Error::UnknownBatch { .. }))
    })
    .await;

    let listed = p
        .queue
        .batches(PageRequest::first(10))
        .await
        .expect("batches can be listed")
        .items;
    promise!(
        matches!(&listed[..], [one] if (one.state, one.missing) == (BatchState::Expired, 1)),
        "one expired batch is listed, with one missing member"; "{listed:?}"
    );
}
