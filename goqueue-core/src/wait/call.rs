//! The parent's side of a call.
//!
//! It stores the id of the child, pushes the child, and then registers as its caller. A run that finds the id without the caller
//! cannot know whether the push took effect, and looks for the child.

use std::{fmt, time::Duration};

use super::{
    pending::{Progress, Wait},
    purges::may_be_purged,
    record::{Child, Ending, Failure, On, Start, Waiter},
};
use crate::{
    dead_letter::DeadReason,
    error::{Error, Result},
    job::{CHILD, Envelope, JobId, parent::Parent},
    queue::{Enqueue, Enqueued, push},
    step::index::exists,
    system::now_millis,
};

/// For how long a parent is snoozed. The end of its child wakes it.
const SNOOZE: Duration = Duration::from_secs(24 * 3600);

/// A child job has not succeeded. [`JobContext::call`](crate::JobContext::call) returns it inside a permanent error.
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
    /// Its handler has discarded it for this reason, or another job had its unique key.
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
    pub(super) fn of(step: &str, ending: &Ending) -> Option<Self> {
        let end = match ending.failure.clone()? {
            Failure::Dead { reason, error } => ChildEnd::Dead { reason, error },
            Failure::Discarded { reason } => ChildEnd::Discarded(reason),
            Failure::Cancelled | Failure::TimedOut => ChildEnd::Cancelled,
        };
        let (step, id) = (step.into(), ending.child?);
        Some(Self { step, id, end })
    }
}

impl Wait<'_> {
    pub(super) async fn call(
        &self,
        job: Enqueue,
        start: Option<Start>,
        caller: Option<Waiter>,
    ) -> Result<Progress> {
        let known = match start.map(|start| start.on) {
            None => None,
            Some(On::Child(child)) => Some(child),
            Some(_) => return Err(self.other_kind()),
        };
        if let Some(child) = &known
            && caller.is_some_and(|caller| caller.child.as_ref() == Some(child))
        {
            if may_be_purged(self.cx.queue_handle(), child).await? {
                let ending = Ending::new(None, Some(Failure::Cancelled));
                return self.end(ending.of_child(child.id)).await;
            }
            return Ok(self.until_woken(SNOOZE, child.id.age()));
        }
        let (queue, is_new) = (job.handle().clone(), known.is_none());
        let (mut envelope, delay) = self.prepare(job)?;
        let own = Child {
            id: envelope.id,
            queue: envelope.queue.clone(),
            name: envelope.name.clone(),
        };
        let child = match known {
            Some(child) => child,
            None => match self.start(now_millis(), On::Child(own.clone())).await?.on {
                On::Child(child) => child,
                _ => return Err(self.other_kind()),
            },
        };
        let is_repeated = !is_new || child != own;
        let is_there = is_repeated
            && queue.can_look_up()
            && queue
                .within_deadline("look up a job", exists(&queue, &child.queue, child.id))
                .await?;
        if !is_there {
            (envelope.id, envelope.queue) = (child.id, child.queue.clone());
            envelope.requires.push(CHILD.into());
            envelope.parent = Some(Box::new(Parent {
                id: self.cx.id(),
                queue: self.cx.running().lease().queue.clone(),
                step: self.name().into(),
                is_repeated,
            }));
            if let Enqueued::Duplicate(other) =
                push(queue.clone(), queue.prepare_again(envelope, delay)).await?
                && other != child.id
            {
                let reason = format!("job {other} has its unique key");
                let ending = Ending::new(None, Some(Failure::Discarded { reason }));
                return self.end(ending.of_child(child.id)).await;
            }
        }
        let waited = child.id.age();
        self.store
            .write_one(self.waiter(None, Some(child)).write())
            .await?;
        Ok(self.until_woken(SNOOZE, waited))
    }

    /// Runs the hooks and validates the child. Returns it with its delay.
    fn prepare(&self, job: Enqueue) -> Result<(Envelope, Duration)> {
        let job = job.prepare()?.job;
        let own = self.cx.envelope();
        if let Some(key) = job.ordering_key
            && own.ordering_key.as_ref() == Some(&key)
            && job.queue == self.cx.running().lease().queue
        {
            return Err(Error::Invalid {
                what: "ordering key of a child",
                given: key,
                allowed: "another one than that of its parent, since each would wait for the other",
            });
        }
        let envelope = serde_json::from_slice(&job.body).map_err(|source| Error::Record {
            record: format!("child `{}`", self.name()),
            source,
        })?;
        Ok((envelope, job.delay))
    }
}
