//! Gathers jobs for the calls of bulk handlers. A job keeps its slot until a call has room for it,
//! so a worker never holds more jobs than its calls and slots can take.

use std::{
    collections::{BTreeMap, HashMap},
    future::ready,
    sync::Arc,
    time::Duration,
};

use futures_util::{FutureExt, future::BoxFuture};
use parking_lot::Mutex;
use tokio::{
    sync::{mpsc, oneshot},
    time::timeout,
};

use super::{
    call::{self, TimedOutCall},
    jobs::Members,
};
use crate::{
    context::JobContext,
    job::{JobResult, QueueName},
    worker::{QueueSlots, Settings, Shared, Slots},
};

/// A job type with a bulk handler.
#[derive(Clone, Copy)]
pub(super) struct Kind {
    pub(super) name: &'static str,
    pub(super) most: usize,
    pub(super) wait: Duration,
    pub(super) handler: fn(Members) -> BoxFuture<'static, JobResult>,
}

/// A job that waits for its result. Dropping it releases the job.
pub(super) struct Waiting {
    pub(super) cx: JobContext,
    pub(super) reply: oneshot::Sender<JobResult>,
}

/// Jobs share a call if they agree in type, queue and the size of the call.
type Key = (&'static str, QueueName, usize);

/// The bulk calls of a worker.
pub(crate) struct Gatherer {
    collectors: Mutex<HashMap<Key, mpsc::UnboundedSender<Waiting>>>,
    /// Calls do not take the slots of jobs, since a waiting reservation holds all free ones.
    calls: Slots,
    calls_of_queues: QueueSlots,
}

pub(super) fn join(cx: JobContext, mut kind: Kind) -> BoxFuture<'static, JobResult> {
    Box::pin(async move {
        // The earlier attempts may have ended because of another job, through a layer's timeout or
        // a crash.
        if cx.is_last_attempt() && cx.running().run_number() > 1 {
            kind.most = 1;
        }

        // A call does not wait for jobs that cannot come.
        if cx.running().has_turn() {
            kind.most = 1;
        }
        if let Some(most) = cx.running().most_starts_within(kind.wait) {
            kind.most = kind.most.min(most);
        }

        // The job's timeout applies to each call of the handler, and not to the whole run.
        cx.running().take_over_timeout();

        let result = cx.state::<Gatherer>()?.add(&cx, kind);
        let Ok(result) = result.await else {
            return Err(cx.running().leave_uncalled());
        };

        // Tells the tasks that the handler has spawned for this job.
        if result.is_err() && cx.running().attachments.get::<TimedOutCall>().is_some() {
            cx.time_out(ready(())).await;
        }
        result
    })
}

impl Gatherer {
    pub(crate) fn new(settings: &Settings) -> Self {
        Self {
            collectors: Mutex::default(),
            calls: Slots::of(settings),
            calls_of_queues: QueueSlots::new(settings),
        }
    }

    fn add(&self, cx: &JobContext, kind: Kind) -> oneshot::Receiver<JobResult> {
        let key = (kind.name, cx.running().lease().queue.clone(), kind.most);
        let mut collectors = self.collectors.lock();
        let collector = collectors.entry(key).or_insert_with(|| {
            let (sender, arrivals) = mpsc::unbounded_channel();
            if let Some(shared) = Shared::of(cx) {
                let collect = collect(
                    Arc::clone(&shared),
                    self.calls.clone(),
                    self.calls_of_queues.clone(),
                    kind,
                    arrivals,
                );
                shared.tasks.spawn(
                    shared
                        .stop
                        .clone()
                        .run_until_cancelled_owned(collect)
                        .boxed(),
                );
            }
            sender
        });

        let (reply, result) = oneshot::channel();
        // Fails if the worker is stopping.
        let _ = collector.send(Waiting {
            cx: cx.clone(),
            reply,
        });

        result
    }
}

async fn collect(
    shared: Arc<Shared>,
    calls: Slots,
    calls_of_queues: QueueSlots,
    kind: Kind,
    mut arrivals: mpsc::UnboundedReceiver<Waiting>,
) {
    while let Some(first) = arrivals.recv().await {
        let queue = &first.cx.running().lease().queue;
        let of_queue = calls_of_queues.take_one(queue).await;
        calls.resize(shared.slots.size());
        let permit = calls.take_one(queue).await;

        first.cx.running().free_slot();
        let mut jobs = vec![first];
        let fill = async {
            while jobs.len() < kind.most
                && let Some(job) = arrivals.recv().await
            {
                job.cx.running().free_slot();
                jobs.push(job);
            }
        };
        let _ = timeout(kind.wait, fill).await;

        let worker = Arc::clone(&shared);
        let task = async move {
            for jobs in by_payer(jobs) {
                call::run(kind, jobs, &worker).await;
            }
            drop((of_queue, permit));
        };
        shared.tasks.spawn(task.boxed());
    }
}

/// Splits the jobs of a call by the group whose budget they spend. A handler spends through one of its
/// jobs, so one tenant would otherwise pay for all.
fn by_payer(jobs: Vec<Waiting>) -> Vec<Vec<Waiting>> {
    let mut calls = BTreeMap::<Option<String>, Vec<_>>::new();
    for job in jobs {
        let payer = match &job.cx.envelope().group {
            Some(group) if !job.cx.budgets().is_empty() => Some(group.key.clone()),
            _ => None,
        };
        calls.entry(payer).or_default().push(job);
    }
    calls.into_values().collect()
}
