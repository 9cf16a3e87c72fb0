use std::{
    collections::BTreeMap,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::{
    driver::{InspectCapability, RecordKey, RecordWrite, Removal},
    error::{Error, Result},
    job::{Envelope, JobId, QueueName, check_job_name},
    queue::Queue,
    state::{Versioned, now, read, replace, update},
};

/// The maximum number of running jobs of one queue that can be cancelled at the same time, each by its id. On SQS, which
/// cannot tell whether a job has ended, each one counts for at least 15 days.
pub const MAX_CANCELLED: usize = 1_000;

/// Names of cancelled jobs are forgotten after this time, in milliseconds: 400 days, since jobs can be delayed
/// by up to a year.
pub(super) const FORGET_NAME: u64 = 400 * 24 * 3_600_000;
/// If the backend cannot tell whether a job still exists, its id is kept as long as a name. A full list forgets the oldest
/// ones after this time: 15 days, since SQS keeps a job that is due for up to 14.
const FORGET_ID: u64 = 15 * 24 * 3_600_000;
/// How long a cancelled job stays in the list in any case, in milliseconds. Until then, workers that have not
/// read the list yet may put it back into its queue.
const FRESH: u64 = 10_000;
/// The number of earlier entries that each cancellation checks. More than one, so that the list shrinks.
const CHECKED: usize = 3;

pub(crate) fn cancellations_key(queue: &QueueName) -> RecordKey {
    RecordKey::new("cancelled", queue.as_str())
}

/// The cancelled jobs of a queue that cannot be removed from it, because they are running or the backend cannot
/// find them. Workers read the list every second, and end these jobs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Cancellations {
    /// Single jobs, and when they were cancelled, in milliseconds since the Unix epoch.
    #[serde(default)]
    jobs: BTreeMap<JobId, u64>,
    /// Job names. All jobs are cancelled that were enqueued before this time.
    #[serde(default)]
    names: BTreeMap<String, u64>,
    /// Whether a dead letter with a cancelled name was requeued. Otherwise workers need not check for that.
    #[serde(default)]
    pub(crate) has_requeued: bool,
}

impl Cancellations {
    pub(crate) fn is_empty(&self) -> bool {
        self.jobs.is_empty() && self.names.is_empty()
    }

    pub(crate) fn has_names(&self) -> bool {
        !self.names.is_empty()
    }

    /// Returns the time of the last cancellation by name.
    pub(super) fn last_name_at(&self) -> Option<u64> {
        self.names.values().copied().max()
    }

    pub(crate) fn has_job(&self, id: JobId) -> bool {
        self.jobs.contains_key(&id)
    }

    /// Returns the time of the cancellation by name that applies to a job, if there is one.
    pub(crate) fn by_name(&self, job: &Envelope) -> Option<u64> {
        let before = self.names.get(&job.name).copied();
        before.filter(|before| job.enqueued_at < *before)
    }

    /// Like [`by_name`](Self::by_name), for stored bytes. Only decodes them if there are cancelled names.
    pub(crate) fn by_name_in(&self, body: &[u8]) -> Option<u64> {
        if !self.has_names() {
            return None;
        }
        self.by_name(&Envelope::decode(body).ok()?)
    }

    /// Returns false if the list is full.
    fn add_job(&mut self, id: JobId) -> bool {
        let fits = self.jobs.len() < MAX_CANCELLED || self.has_job(id);
        if fits {
            self.jobs.insert(id, now());
        }
        fits
    }

    pub(super) fn remove_jobs(&mut self, ids: &[JobId]) {
        for id in ids {
            self.jobs.remove(id);
        }
    }

    /// Returns the oldest entries that are older than `age`, in milliseconds.
    fn oldest(&self, age: u64, count: usize) -> Vec<JobId> {
        let before = now().saturating_sub(age);
        let old = self.jobs.iter().filter(|(_, at)| **at < before);
        let mut old: Vec<_> = old.map(|(id, at)| (*at, *id)).collect();
        old.sort_unstable();
        old.into_iter().take(count).map(|(_, id)| id).collect()
    }
}

/// The cancellations of this process that wait to be stored. Those of one queue share a write, instead of competing for
/// its record.
#[derive(Debug, Default)]
pub(crate) struct Cancelling(Mutex<BTreeMap<QueueName, Arc<Pending>>>);

#[derive(Debug, Default)]
struct Pending {
    /// Weak, since callers may give up.
    requests: Mutex<Vec<Weak<Request>>>,
    writer: tokio::sync::Mutex<()>,
}

#[derive(Debug)]
struct Request {
    id: JobId,
    is_added: AtomicBool,
}

impl Pending {
    fn open_requests(&self) -> Vec<Arc<Request>> {
        let open = |one: &Weak<Request>| one.upgrade().filter(|one| !one.is_added.load(Relaxed));
        let mut requests = self.requests.lock();
        requests.retain(|one| open(one).is_some());
        requests.iter().filter_map(open).collect()
    }
}

/// Adds a job to the list, and removes others that have ended.
pub(crate) async fn cancel_running(queue: &Queue, name: &QueueName, id: JobId) -> Result<()> {
    let pending = Arc::clone(queue.cancelling().0.lock().entry(name.clone()).or_default());
    let own = Arc::new(Request {
        id,
        is_added: AtomicBool::new(false),
    });
    pending.requests.lock().push(Arc::downgrade(&own));
    let add = async || {
        queue
            .within_deadline("cancel", add(queue, name, &pending, &own))
            .await
    };
    // First, since looking for the others can take long in a large queue.
    let to_check = add().await?;
    let forget = forget_ended(queue, name, to_check);
    let forgotten = queue.within_deadline("cancel", forget).await;
    if !own.is_added.load(Relaxed) {
        forgotten?;
        add().await?;
    } else if let Err(error) = forgotten {
        tracing::debug!(%error, queue = %name, "failed to remove former cancellations");
    }
    if own.is_added.load(Relaxed) {
        return Ok(());
    }
    Err(Error::InvalidSetting {
        setting: "cancel",
        given: format!("more in queue `{name}`"),
        allowed: "up to 1000 running jobs at once (`cancel_named` cancels any number)",
    })
}

/// Adds all pending jobs that fit into the list, unless another caller has added this one. Returns the entries that this
/// caller is to check.
async fn add(
    queue: &Queue,
    name: &QueueName,
    pending: &Pending,
    own: &Request,
) -> Result<Vec<JobId>> {
    let _writer = pending.writer.lock().await;
    let (mut added, mut to_check) = (Vec::new(), Vec::new());
    if own.is_added.load(Relaxed) {
        return Ok(to_check);
    }
    let change = |mut list: Cancellations| {
        added = pending.open_requests();
        added.retain(|one| list.add_job(one.id));
        to_check = match queue.capabilities().inspect {
            InspectCapability::Full => list.oldest(FRESH, CHECKED * added.len().max(1)),
            _ if list.jobs.len() >= MAX_CANCELLED => list.oldest(FORGET_ID, MAX_CANCELLED / 10),
            _ => list.oldest(FORGET_NAME, MAX_CANCELLED),
        };
        Ok((!added.is_empty()).then_some(list))
    };
    update(queue.state("cancel")?, cancellations_key(name), change).await?;
    for one in added {
        one.is_added.store(true, Relaxed);
    }
    Ok(to_check)
}

/// Removes the entries of those jobs that have ended, as far as it gets in a quarter of the timeout.
async fn forget_ended(queue: &Queue, name: &QueueName, jobs: Vec<JobId>) -> Result<()> {
    let (began, mut ended) = (Instant::now(), Vec::new());
    for id in jobs {
        if began.elapsed() > queue.config().enqueue_timeout / 4 {
            break;
        }
        // A job is back in its queue if it had failed just then.
        if queue.capabilities().inspect != InspectCapability::Full
            || queue.job(name.as_str(), id).remove(name).await? != Removal::Running
        {
            ended.push(id);
        }
    }
    if ended.is_empty() {
        return Ok(());
    }
    let forget = |mut list: Cancellations| {
        list.remove_jobs(&ended);
        Ok(Some(list))
    };
    update(queue.state("cancel")?, cancellations_key(name), forget).await
}

/// Removes the entries that no job can need any more, and the list with the last one. Otherwise workers would read it for
/// good.
pub(super) async fn tidy_cancellations(queue: &Queue, name: &QueueName) -> Result<()> {
    let (store, key) = (queue.state("cancel")?, cancellations_key(name));
    let Some(found) = read::<Cancellations>(store, &key).await? else {
        return Ok(());
    };
    let can_look_up = queue.capabilities().inspect == InspectCapability::Full;
    let age = if can_look_up { FRESH } else { FORGET_NAME };
    forget_ended(queue, name, found.value.oldest(age, MAX_CANCELLED)).await?;
    let Some(Versioned {
        stored,
        value: mut list,
    }) = read::<Cancellations>(store, &key).await?
    else {
        return Ok(());
    };
    let (now, names) = (now(), list.names.len());
    list.names.retain(|_, before| *before + FORGET_NAME > now);
    if list.is_empty() || list.names.len() < names {
        // After a conflict, the next call does it.
        let (condition, record) = replace(Some(&stored), &list);
        store
            .write(vec![RecordWrite::new(
                key,
                condition,
                (!list.is_empty()).then_some(record),
            )])
            .await?;
    }
    Ok(())
}

impl Queue {
    /// Cancels all jobs of a queue that have this name and were enqueued before now, by the clocks of their
    /// producers: waiting jobs do not start, and running ones are stopped within two seconds. Takes one small
    /// write, however many they are. Dead letters that are requeued later run.
    ///
    /// A waiting job keeps its keys until a worker comes to it. Workers look for those that are scheduled or in a paused queue.
    /// Until then, a new job with the same unique key is a duplicate.
    ///
    /// # Errors
    /// An invalid name, [`Error::Unsupported`] if there is no store for it, or the error of the backend.
    pub async fn cancel_named(&self, queue: &str, name: &str) -> Result<()> {
        check_job_name(name)?;
        let key = cancellations_key(&QueueName::new(queue)?);
        let cancel = update(self.state("cancel")?, key, |mut list: Cancellations| {
            let now = now();
            list.names.retain(|_, before| *before + FORGET_NAME > now);
            // Jobs that were enqueued in this millisecond are meant as well. Each cancellation has a time of its own.
            let before = list.names.entry(name.into()).or_default();
            *before = now.max(*before) + 1;
            Ok(Some(list))
        });
        self.within_deadline("cancel", cancel).await
    }
}
