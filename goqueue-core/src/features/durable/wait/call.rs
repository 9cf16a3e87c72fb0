//! The parent's side of a call, which is a wait for a child job.
//!
//! The parent stores the id of the child, pushes the child, and then registers as its caller. A run
//! that finds the id without the caller cannot know whether the push took effect, and looks for the
//! child. On a backend without lookups it pushes the child again, and only one of the copies runs
//! (`copies.rs`).

use std::{fmt, time::Duration};

use tokio::time::{Instant, sleep};

use super::{
    family,
    record::{Child, Ending, Failure, Waiter, second_chance_name},
};
use crate::{
    codec::Codecs,
    context::JobContext,
    dead_letter::DeadReason,
    driver::{JobState, RecordKey, Selection},
    error::{Error, Result, capability},
    job::{CHILD, Envelope, JobId, hash_key, parent::Parent, status::JobStatus},
    queue::{Enqueue, JobScope, Queue, Whereabouts, push},
    step,
    store::{Store, Write, decode},
};

/// For how long a run waits for a child to leave its queue, before it is postponed.
const LEAVES_WITHIN: Duration = Duration::from_secs(2);
const LOOK_UP: &str = "look up a job";

/// A child job has not succeeded. [`JobContext::call`](crate::JobContext::call) returns it inside a
/// permanent error.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("child `{step}` ({id}) {end}")]
#[non_exhaustive]
pub struct ChildError {
    /// The name of the call.
    pub step: String,
    /// The id of the child.
    pub id: JobId,
    /// How it has ended.
    pub end: ChildEnd,
}

/// How a child job has ended without success.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ChildEnd {
    /// It has failed for good.
    Dead {
        /// The reason.
        reason: DeadReason,
        /// Its last error.
        error: String,
    },
    /// It was cancelled, replaced or purged.
    Cancelled,
    /// Its handler has discarded it for this reason.
    Discarded(String),
}

impl fmt::Display for ChildEnd {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Dead { error, .. } => write!(f, "is dead: {error}"),
            Self::Cancelled => f.write_str("was cancelled"),
            Self::Discarded(reason) => write!(f, "was discarded: {reason}"),
        }
    }
}

impl ChildError {
    pub(crate) fn of(step: &str, ending: &Ending, codecs: &Codecs) -> Option<Self> {
        let failure = codecs.reveal(ending.failure.clone())?;
        Some(Self::new(step, ending.child?, failure))
    }

    pub(super) fn new(step: &str, id: JobId, failure: Failure) -> Self {
        let end = match failure {
            Failure::Dead { reason, error } => ChildEnd::Dead { reason, error },
            Failure::Discarded { reason } => ChildEnd::Discarded(reason),
            Failure::Cancelled | Failure::TimedOut => ChildEnd::Cancelled,
        };

        let step = step::shown(step).into();
        Self { step, id, end }
    }

    pub(super) fn to_ending(&self) -> Ending {
        let failure = match self.end.clone() {
            ChildEnd::Dead { reason, error } => Failure::Dead { reason, error },
            ChildEnd::Discarded(reason) => Failure::Discarded { reason },
            ChildEnd::Cancelled => Failure::Cancelled,
        };
        Ending::failed(failure).of_child(self.id)
    }
}

/// A valid child that is still to be pushed.
#[derive(Clone, Debug)]
pub(crate) struct NewChild {
    queue: Queue,
    envelope: Envelope,
    delay: Duration,
    /// The tags of its parent.
    inherited: Vec<String>,
}

impl NewChild {
    /// Runs the hooks and validates the child.
    pub(crate) fn prepare(parent: &JobContext, step: &str, job: Enqueue) -> Result<Self> {
        let queue = job.handle().clone();
        // Leave the job's scope, or a child with its parent's unique key would wait for the parent to end.
        let job = JobScope::default().enter(|| job.prepare())?.job;
        if let Some(key) = job.ordering_key
            && parent.envelope().ordering_key.as_ref() == Some(&key)
            && job.queue == parent.running().lease().queue
        {
            return Err(Error::Invalid {
                what: "ordering key of a child",
                given: key,
                allowed: "another one than that of its parent, since each would wait for the other",
            });
        }

        let envelope = serde_json::from_slice(&job.body).map_err(|source| Error::Record {
            record: format!("child `{step}`"),
            source,
        })?;
        Ok(Self {
            queue,
            envelope,
            delay: job.delay,
            inherited: parent.envelope().tags.clone(),
        })
    }

    /// Returns the id that this child has in each run of the workflow around its parent, so that it
    /// guards the child's effects in a rerun. Returns `None` if an earlier child with that id is still
    /// live or a dead letter.
    pub(crate) async fn lasting_id(&self, parent: &Envelope, step: &str) -> Result<Option<JobId>> {
        // A packed job has the id of its batch. Without lookups, the time in an id has to be true.
        if self.envelope.is_packed() || !self.queue.can_look_up() {
            return Ok(None);
        }

        let hash = hash_key(&format!(
            "{} {} {}",
            parent.id,
            parent.own_restarts(),
            step::shown(step)
        ));
        let mut bytes = hash.to_be_bytes();
        bytes[..6].copy_from_slice(&parent.id.as_uuid().as_bytes()[..6]);
        let id = uuid::Builder::from_random_bytes(bytes).with_version(uuid::Version::SortRand);
        let queue = &self.envelope.queue;
        let id = JobId::from(id.into_uuid());

        match self.queue.job(queue.as_str(), id).status().await? {
            JobStatus::Gone => {}
            JobStatus::Dead { .. } => return Ok(None),
            status if status.has_ended() => self.queue.forget_ends(&[(queue.clone(), id)]).await?,
            _ => return Ok(None),
        }
        Ok(Some(id))
    }

    pub(crate) fn describe(&self) -> Child {
        Child {
            id: self.envelope.id,
            queue: self.envelope.queue.clone(),
            name: self.envelope.name.clone(),
            has_key: self.envelope.unique_key.is_some(),
        }
    }

    /// Pushes the child with the id and queue that the call has stored, unless an earlier run has
    /// done so. If another job has its unique key, it waits for that.
    pub(crate) async fn push(self, child: &Child, parent: Parent) -> Result<()> {
        let Self {
            queue,
            mut envelope,
            delay,
            inherited,
        } = self;

        if parent.is_repeated
            && queue.whereabouts(&child.queue, child.id).await? == Whereabouts::Here
        {
            return Ok(());
        }

        (envelope.id, envelope.queue) = (child.id, child.queue.clone());
        envelope.requires.push(CHILD.into());
        envelope.parent = Some(Box::new(parent));
        let unique = envelope.unique_key.is_some().then(|| envelope.clone());

        let prepared = queue.prepare_inheriting(envelope, delay, &inherited);
        if push(queue.clone(), prepared).await?.id() != child.id
            && let Some(mut stand_in) = unique
        {
            stand_in.await_key(None);
            let prepared = queue.prepare_inheriting(stand_in, delay, &inherited);
            push(queue, prepared).await?;
        }
        Ok(())
    }
}

/// Waits until a child has freed its unique key. Its worker stores the ending first, and settles it
/// afterwards.
pub(crate) async fn until_settled(queue: &Queue, child: &Child, ending: &Ending) -> Result<()> {
    let began = Instant::now();
    let mut pause = Duration::from_millis(2);

    while queue.can_look_up()
        && let Some(job) = queue.within_deadline(LOOK_UP, queue.inspect()?.job(&child.queue, child.id)).await?
        // A dead child may have been requeued.
        && (job.state == JobState::Running || !ending.is_dead())
    {
        if began.elapsed() >= LEAVES_WITHIN {
            return Err(Error::Timeout {
                driver: queue.capabilities().driver,
                operation: "settle a child",
                after: LEAVES_WITHIN,
            });
        }

        sleep(pause).await;
        pause *= 2;
    }

    Ok(())
}

/// Takes up the child of a call again, after its parent has died and was requeued. A dead child is
/// requeued as well, and the call waits for its next end. If the child has been retried already, and
/// has ended without dying, that becomes the result. Safe to repeat.
pub(crate) async fn take_up(
    queue: &Queue,
    caller: &Waiter,
    child: &Child,
    is_dead: bool,
) -> Result<()> {
    let store = queue.store(capability::WAITS)?;
    let (key, second) = (
        step::key(caller.job, &caller.step),
        step::key(caller.job, &second_chance_name(&caller.step)),
    );

    if is_dead && let Some(death) = store.read_one(&key).await? {
        let moved = queue
            .within_deadline(LOOK_UP, queue.moved_to(&child.queue, child.id))
            .await?;
        let requeued = match queue
            .inspect()?
            .requeue_dead(
                moved.as_ref().unwrap_or(&child.queue),
                Selection::Ids(vec![child.id]),
            )
            .await
        {
            Err(Error::Unsupported { .. } | Error::Expired(_)) => return Ok(()),
            requeued => requeued?,
        };

        let is_gone =
            requeued == 0 && queue.whereabouts(&child.queue, child.id).await? == Whereabouts::Gone;
        if is_gone && store.read_one(&second).await?.is_none() {
            return Ok(());
        }

        // The child may have died again by now, since a requeue takes a second on SQS. Its worker has
        // then changed the ending, which has to stay. Without lookups, nothing else would end this call.
        let deletion = Write::delete_if(key.clone(), death.version);
        store
            .write_in_order([vec![caller.write()], vec![deletion]])
            .await?;
        use_later_failure(store, key).await?;
    }

    // Read this after the deletion, since the worker of the child writes this record first and then
    // tries the ending once more.
    match store.get::<Ending>(&second).await? {
        Some(ending) if ending.child == Some(child.id) => store
            .write_one(ending.write(caller.job, &caller.step))
            .await
            .map(drop),
        // The child may still be dead, because another job has its unique key.
        _ if is_dead => family::check(queue, caller).await.map(drop),
        _ => Ok(()),
    }
}

/// Makes the latest death of a child the result of its call, if the ending has one.
async fn use_later_failure(store: Store<'_>, key: RecordKey) -> Result<()> {
    let stored = store.read_one(&key).await?;
    if let Some(mut ending) = decode::<Ending>(&key, stored.as_ref())?
        && ending.later_failure.is_some()
    {
        ending.failure = ending.later_failure.take();
        let write = Write::replace(key, stored.as_ref(), &ending);
        store.write_one(write.expires_in(step::KEEP)).await?;
    }
    Ok(())
}
