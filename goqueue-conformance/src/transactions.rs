//! Checks a driver and a SQL client together: enqueueing and signalling in the client's
//! transaction.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use goqueue_core::{
    BoxError, Enqueued, Error, Handler, Job, JobContext, JobError, JobOptions, JobResult, Priority,
    Queue, QueueName, Worker,
    driver::{Feature, QueueShare, ReserveRequest},
    job::Route,
    transaction::Transaction,
};
use serde::{Deserialize, Serialize};

const DAY: Duration = Duration::from_secs(86_400);
/// Has the special characters of SQL, of its placeholders and of arrays.
const ODD: &str = r#"x'7' "NULL", {\} ?1 $1:: goqueue_ é🚀;"#;
/// The key of a signal that was sent and deleted before. A table may still have its row.
const REUSED: &str = "reused";
/// The queue of the jobs with a group or a priority.
const ROUTED: &str = "routed";
/// The queue of the job with `unique_until_started`.
const SYNCED: &str = "synced";
/// More jobs than MySQL stores with one statement.
const BULK: std::ops::Range<u32> = 100..210;

/// The numbers of the jobs that have run.
type Runs = Arc<Mutex<Vec<u32>>>;

#[derive(Serialize, Deserialize)]
struct Parcel(u32, String);

fn parcel(number: u32) -> Parcel {
    Parcel(number, ODD.into())
}

impl Job for Parcel {
    const NAME: &'static str = "transactions.parcel";
    const QUEUE: &'static str = "outbox";

    fn options(&self) -> JobOptions {
        let mut options = JobOptions::default();
        options.unique_key = BULK.contains(&self.0).then(|| self.0.to_string());
        options
    }
}

impl Handler for Parcel {
    async fn handle(self, cx: JobContext) -> JobResult {
        assert_eq!(self.1, ODD);
        cx.state::<Runs>()?
            .lock()
            .expect("not poisoned")
            .push(self.0);

        // Parcel 5 snoozes, so that it keeps the ordering key and blocks parcel 6.
        if self.0 == 5 {
            Err(JobError::snooze(DAY))
        } else {
            Ok(())
        }
    }
}

/// A job that outputs the value of the signal with this key.
#[derive(Serialize, Deserialize)]
struct Listener(String);

impl Job for Listener {
    const NAME: &'static str = "transactions.listener";
    const QUEUE: &'static str = "listeners";
}

impl Handler for Listener {
    async fn handle(self, cx: JobContext) -> JobResult {
        let value = cx.wait_for::<String>(&self.0, DAY).await?;

        for expected in [Some(1), Some(2), None] {
            let timeout = if expected.is_some() {
                DAY
            } else {
                Duration::ZERO
            };
            assert_eq!(cx.receive::<u8>(&self.0, timeout).await?, expected);
        }

        cx.output(&value)
    }
}

/// Enqueues jobs of every kind in `tx` and sends signals and messages, for [`check`].
///
/// # Errors
/// If a call fails.
///
/// # Panics
/// If a result is wrong.
pub async fn enqueue<Kind>(queue: &Queue, tx: &mut impl Transaction<Kind>) -> Result<(), BoxError> {
    queue.enqueue_in(tx, parcel(0)).await?;
    queue.enqueue_in(tx, parcel(1)).delay(DAY).await?;

    let first = queue
        .enqueue_in(tx, parcel(2))
        .unique_key(ODD)
        .unique_for(DAY)
        .await?;
    let again = queue.enqueue_in(tx, parcel(3)).unique_key(ODD).await?;
    assert_eq!(again, Enqueued::Duplicate(first.id()));

    if queue.driver().routing_for(Feature::Pins).is_some() {
        let mut results = Vec::new();
        for _ in 0..2 {
            let job = queue.enqueue_in(tx, parcel(10)).queue(SYNCED);
            results.push(job.unique_key(ODD).unique_until_started().await?);
        }
        assert_eq!(
            results,
            [Enqueued::Stored, Enqueued::Duplicate].map(|told| told(results[0].id()))
        );
    }

    queue
        .enqueue_all([4, 5, 6].map(parcel))
        .ordering_key(ODD)
        .store_in(tx)
        .await?;

    let jobs = [BULK.start].into_iter().chain(BULK).chain([7]).map(parcel);
    let all = queue.enqueue_all(jobs).store_in(tx).await?;
    assert_eq!(all[1], Enqueued::Duplicate(all[0].id()));
    assert_eq!(
        all.iter().filter(|one| !one.is_duplicate()).count(),
        BULK.len() + 1
    );

    if has_routes(queue) {
        let grouped = queue.enqueue_all([0, 1, 2].map(parcel)).queue(ROUTED);
        grouped.group(ODD).group_concurrency(2).store_in(tx).await?;

        // The duplicate raises the priority.
        for priority in [Priority::Low, Priority::High] {
            let job = queue.enqueue_in(tx, parcel(3)).queue(ROUTED);
            job.unique_key(ODD).priority(priority).await?;
        }
    }

    for (key, value) in [(ODD, ODD), (ODD, "second"), (REUSED, ODD)] {
        queue.signal(key, value).store_in(tx).await?;
    }

    for key in [ODD, REUSED] {
        for (number, is_new) in [(1, true), (1, false), (2, true)] {
            let message = queue.send(key, number).id(number.to_string());
            assert_eq!(message.store_in(tx).await?, is_new);
        }
    }

    // The second round finds the key free. A driver need not be able to cancel.
    for _ in 0..2 {
        let job = queue.enqueue_in(tx, parcel(11)).queue("cancelled");
        let job = job.unique_key(ODD).unique_for(DAY).await?;
        match queue.job("cancelled", job.id()).cancel_in(tx).await {
            Err(Error::Unsupported { .. }) => break,
            is_removed => assert!(is_removed? && !job.is_duplicate()),
        }
    }

    // `unique_for` is invalid here, since the second job has no unique key.
    let invalid = queue
        .enqueue_all([BULK.start, 8].map(parcel))
        .queue("invalid");
    let invalid = invalid.unique_for(DAY).store_in(tx).await;
    assert!(
        matches!(invalid, Err(Error::InvalidSetting { .. })),
        "{invalid:?}"
    );

    assert_eq!(live(queue, Parcel::QUEUE).await?, 0, "before the commit");
    Ok(())
}

/// Checks that a rollback leaves no job and no key, and that a commit leaves each job once.
///
/// `transact` begins a transaction and calls [`enqueue`]. It then commits if its argument is true,
/// and otherwise rolls back.
///
/// # Errors
/// If a call fails.
///
/// # Panics
/// If the check fails.
pub async fn check(
    queue: &Queue,
    mut transact: impl AsyncFnMut(bool) -> Result<(), BoxError>,
) -> Result<(), BoxError> {
    queue.signal(REUSED, "former").await?;
    queue.delete_signal(REUSED).await?;

    let listen = async |key: &str| {
        let id = queue.enqueue(Listener(key.into())).tracked(DAY).await?.id();
        Ok::<_, Error>(queue.job(Listener::QUEUE, id))
    };
    let listeners = || {
        let worker = Worker::builder(queue).only_registered();
        worker.register::<Listener>().lease(DAY / 24).build()
    };
    let waiting = [listen(ODD).await?, listen(REUSED).await?];

    transact(false).await?;
    listeners()?.drain().await?;
    assert_eq!(live(queue, Listener::QUEUE).await?, 2, "after the rollback");
    assert_eq!(live(queue, Parcel::QUEUE).await?, 0, "after the rollback");

    transact(true).await?;
    let received = async {
        for job in waiting {
            assert_eq!(job.result::<String>(DAY / 720).await?, ODD);
        }
        Ok::<_, Error>(())
    };

    let worker = listeners()?;
    let handle = worker.handle();
    let worker = tokio::spawn(worker.run());
    received.await?;
    handle.shutdown();
    worker.await??;

    assert!(!queue.signal(REUSED, "later").await?);
    assert_eq!(live(queue, "invalid").await?, 0);
    let has_pins = queue.driver().routing_for(Feature::Pins).is_some();
    assert_eq!(live(queue, SYNCED).await?, u64::from(has_pins));
    assert!(queue.enqueue(parcel(BULK.end - 1)).await?.is_duplicate());

    if has_routes(queue) {
        let share = QueueShare::new(QueueName::new(ROUTED)?, 9);
        let jobs = queue
            .driver()
            .reserve(ReserveRequest::new(vec![share], 9, DAY))
            .await?;
        let priorities = jobs.iter().map(|job| Route::of(&job.body).priority);
        assert_eq!(
            Vec::from_iter(priorities),
            [Priority::High, Priority::Normal, Priority::Normal]
        );
    }

    let runs = Runs::default();
    let worker = Worker::builder(queue)
        .only_registered()
        .register::<Parcel>();
    worker
        .state(Arc::clone(&runs))
        .lease(DAY / 24)
        .concurrency(64)
        .build()?
        .drain()
        .await?;

    let mut runs = runs.lock().expect("not poisoned").clone();
    runs.sort_unstable();
    assert_eq!(
        runs,
        Vec::from_iter([0, 2, 4, 5, 7].into_iter().chain(BULK))
    );
    assert_eq!(
        live(queue, Parcel::QUEUE).await?,
        3,
        "delayed, snoozed and blocked"
    );

    assert!(
        queue
            .enqueue(parcel(9))
            .unique_key(ODD)
            .await?
            .is_duplicate()
    );
    assert!(!queue.enqueue(parcel(BULK.start)).await?.is_duplicate());
    Ok(())
}

fn has_routes(queue: &Queue) -> bool {
    let has = |feature| queue.driver().routing_for(feature).is_some();
    has(Feature::GroupLimits) && has(Feature::Priorities)
}

async fn live(queue: &Queue, name: &str) -> Result<u64, Error> {
    let stats = queue.inspect()?.stats(&QueueName::new(name)?).await?;
    Ok(stats.ready + stats.scheduled + stats.running)
}
