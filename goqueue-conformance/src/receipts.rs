//! Checks a driver and a SQL client together: `once_in` in the client's transaction.

use std::time::Duration;

use goqueue_core::{
    BoxError, Handler, Job, JobContext, JobError, JobResult, Queue, QueueName, Report, Worker,
    WorkerHandle,
    driver::{PageRequest, Selection},
    transaction::Transaction,
};
use serde::{Deserialize, Serialize};
use tokio::{
    sync::{mpsc, oneshot},
    task::JoinHandle,
    time::timeout,
};

pub(crate) const DAY: Duration = Duration::from_secs(86_400);
/// A timeout that only expires if the test hangs.
const HANG: Duration = Duration::from_secs(120);
/// Has the special characters of SQL, of its placeholders and of arrays.
const NAME: &str = r#"x'7' "NULL", {\} ?1 $1:: goqueue_ é🚀;"#;

/// The context of a running job, and where its result goes.
pub(crate) type Delivery = (JobContext, oneshot::Sender<JobResult>);

/// A job whose handler leaves its work to the test.
#[derive(Serialize, Deserialize)]
pub(crate) struct Debit;

impl Job for Debit {
    const NAME: &'static str = "receipts.debit";
    const QUEUE: &'static str = "debits";
}

impl Handler for Debit {
    async fn handle(self, cx: JobContext) -> JobResult {
        let (answer, result) = oneshot::channel();
        let test = cx.state::<mpsc::UnboundedSender<Delivery>>()?;
        test.send((cx.clone(), answer)).map_err(|_| "no test")?;
        result.await.unwrap_or(Ok(()))
    }
}

/// A worker that passes its jobs to the test.
pub(crate) struct Deliveries {
    deliveries: mpsc::UnboundedReceiver<Delivery>,
    handle: WorkerHandle,
    task: JoinHandle<goqueue_core::Result<Report>>,
}

impl Deliveries {
    pub(crate) fn start(queue: &Queue, lease: Duration) -> Result<Self, BoxError> {
        let (sender, deliveries) = mpsc::unbounded_channel::<Delivery>();
        let worker = Worker::builder(queue).only_registered().register::<Debit>();
        let worker = worker.state(sender).concurrency(4).lease(lease).build()?;

        Ok(Self {
            deliveries,
            handle: worker.handle(),
            task: tokio::spawn(worker.run_until(std::future::pending::<()>())),
        })
    }

    pub(crate) async fn next(&mut self) -> Result<Delivery, BoxError> {
        let delivery = timeout(HANG, self.deliveries.recv()).await?;
        Ok(delivery.ok_or("the worker has stopped")?)
    }

    pub(crate) async fn stop(self) -> Result<(), BoxError> {
        self.handle.shutdown();
        Ok(self.task.await?.map(drop)?)
    }
}

/// Calls `once_in` in `tx`, for [`check`], and returns its answer.
///
/// # Errors
/// If a call fails.
///
/// # Panics
/// If a second call is not refused.
pub async fn claim<Kind>(
    cx: &JobContext,
    tx: &mut impl Transaction<Kind>,
) -> Result<bool, BoxError> {
    let is_first = cx.once_in(tx, NAME).await?;
    let again = cx.once_in(tx, NAME).await;
    let is_refused = matches!(again, Err(goqueue_core::Error::RepeatedEffect { .. }));
    assert!(is_refused, "in the same transaction: {again:?}");

    // Another name has its own receipt.
    assert_eq!(cx.once_in(tx, NAME.to_uppercase()).await?, is_first);

    for invalid in [String::new(), "x".repeat(129), "a\0".into()] {
        let error = cx.once_in(tx, &invalid).await.err().ok_or("no error")?;
        assert!(
            error
                .to_string()
                .contains(&format!("`{}`", invalid.replace('\0', r"\u{0}"))),
            "{error}"
        );
    }

    Ok(is_first)
}

/// Checks that an effect is due until its transaction commits, and never again for that job.
///
/// `transact` begins a transaction and calls [`claim`], whose answer it returns. It commits if its
/// second argument is true, and otherwise rolls back.
///
/// # Errors
/// If a call fails.
///
/// # Panics
/// If the check fails.
pub async fn check(
    queue: &Queue,
    mut transact: impl AsyncFnMut(&JobContext, bool) -> Result<bool, BoxError>,
) -> Result<(), BoxError> {
    let id = queue.enqueue(Debit).await?.id();
    let mut worker = Deliveries::start(queue, DAY / 24)?;

    let retry = || JobError::retry_in(Duration::ZERO, "once more");
    for (commits, is_due, error) in [
        (false, true, retry()),
        (true, true, retry()),
        (true, false, JobError::permanent("for good")),
    ] {
        let (cx, answer) = worker.next().await?;
        assert_eq!(transact(&cx, commits).await?, is_due, "{}", cx.attempt());
        let _ = answer.send(Err(error));
    }
    worker.stop().await?;

    let name = QueueName::new(Debit::QUEUE)?;
    let all = Selection::Ids(vec![id]);
    assert_eq!(queue.inspect()?.requeue_dead(&name, all).await?, 1);

    let mut worker = Deliveries::start(queue, DAY / 24)?;
    let (cx, answer) = worker.next().await?;
    assert!(!transact(&cx, true).await?, "as a retried dead letter");
    let _ = answer.send(Ok(()));

    let other = queue.enqueue(Debit).await?.id();
    let (cx, answer) = worker.next().await?;
    assert!(transact(&cx, true).await?, "for another job");

    // A backend with a delay limit gets a shorter snooze.
    let wait = queue
        .capabilities()
        .delay
        .max
        .map_or(DAY * 100, |_| DAY / 24);
    let _ = answer.send(Err(JobError::snooze(wait)));
    worker.stop().await?;

    let store = queue.state_store().ok_or("no state store")?;
    let records = store.scan(PageRequest::first(100)).await?.items;
    for (job, keep) in [(id, DAY * 30), (other, DAY * 400 + wait)] {
        let start = format!("{job}/");
        let receipts = records.iter().filter(|one| one.key.id.starts_with(&start));
        let fits = |left: Duration| left.abs_diff(keep) < DAY;
        let kept = receipts.map(|one| one.expires_in.is_some_and(fits));
        assert_eq!(Vec::from_iter(kept), [true; 2], "{keep:?}: {records:?}");
    }

    Ok(())
}
