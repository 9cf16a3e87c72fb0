//! The steps and waits of a job, for operators.

use std::{
    collections::BTreeSet,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use serde_json::value::RawValue;

use super::{
    ChildError, family,
    record::{
        Ending, Failure, On, START, Start, Waiter, caller_key, start_key, start_name, waiter_key,
    },
};
use crate::{
    codec::{Codecs, DecodeError},
    driver::{RecordKey, Selection},
    error::{Error, Result},
    job::{JobId, QueueName},
    queue::Queue,
    step::{self, index, run::Place},
};

/// One step or wait of a job, from [`Queue::steps`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct StepInfo {
    /// Its name. That of a wait for a signal is `signal:KEY`, and `signal:KEY#2` for the second one.
    pub name: String,
    /// What it is.
    pub kind: StepKind,
    /// How far it has come.
    pub state: StepState,
    place: Place,
}

/// What a step is. Times are by the clock of the state store.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum StepKind {
    /// A part of the handler.
    Step,
    /// A wait for a time.
    #[non_exhaustive]
    Sleep {
        /// Its end.
        until: SystemTime,
    },
    /// A wait for a signal.
    #[non_exhaustive]
    Signal {
        /// The key of the signal.
        key: String,
        /// When it times out.
        until: SystemTime,
    },
    /// A wait for a child job.
    #[non_exhaustive]
    Call {
        /// The id of the child.
        id: JobId,
        /// Its queue.
        queue: QueueName,
        /// The name of its type.
        name: String,
    },
}

/// How far a step has come.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum StepState {
    /// The wait has no result yet.
    Waiting,
    /// It has this value, as JSON.
    Done(Box<RawValue>),
    /// It has a value that this handle cannot decode.
    Unreadable(DecodeError),
    /// No signal came in time.
    TimedOut,
    /// The child has not succeeded.
    Failed(ChildError),
}

impl StepInfo {
    /// Returns the key of the waiter, if this kind of step has one.
    pub(super) fn waiter_key(&self, job: JobId) -> Option<RecordKey> {
        match &self.kind {
            StepKind::Signal { key, .. } => Some(waiter_key(key, job, &self.name)),
            StepKind::Call { .. } => Some(caller_key(job, &self.name)),
            _ => None,
        }
    }

    fn new(
        codecs: &Codecs,
        name: String,
        start: Option<Start>,
        ending: Option<Ending>,
    ) -> Option<Self> {
        let time = |millis| UNIX_EPOCH + Duration::from_millis(millis);
        let (place, kind) = match start {
            None => (ending.as_ref()?.place.clone(), StepKind::Step),
            Some(Start { place, on, .. }) => (
                place,
                match on {
                    On::Time { until } => StepKind::Sleep { until: time(until) },
                    On::Signal { key, until } => StepKind::Signal {
                        key,
                        until: time(until),
                    },
                    On::Child(child) => StepKind::Call {
                        id: child.id,
                        queue: child.queue,
                        name: child.name,
                    },
                },
            ),
        };
        let state = match ending {
            None => StepState::Waiting,
            Some(Ending {
                failure: Some(Failure::TimedOut),
                ..
            }) => StepState::TimedOut,
            Some(ending) => match ChildError::of(&name, &ending) {
                Some(error) => StepState::Failed(error),
                None => ending
                    .into_value()
                    .json(codecs)
                    .map_or_else(StepState::Unreadable, StepState::Done),
            },
        };
        Some(Self {
            name,
            kind,
            state,
            place,
        })
    }
}

impl Queue {
    /// Returns the steps and waits of a job that is waiting or dead, in the order in which they began. A run adds its own just
    /// after it has ended, and they are deleted when the job is done. Empty without a state store.
    ///
    /// # Errors
    /// The error of the state store.
    pub async fn steps(&self, job: JobId) -> Result<Vec<StepInfo>> {
        let Some(store) = self.optional_store() else {
            return Ok(Vec::new());
        };
        let mut names = Vec::from_iter(index::names(store, job).await?);
        names.retain(|name| !name.ends_with(START));
        let endings = Vec::from_iter(names.iter().map(|name| step::key(job, name)));
        let starts = Vec::from_iter(names.iter().map(|name| start_key(job, name)));
        let (starts, endings) = (
            store.get_all(&starts).await?,
            store.get_all(&endings).await?,
        );
        let all = names.into_iter().zip(starts).zip(endings);
        let mut steps = Vec::from_iter(all.filter_map(|((name, start), ending)| {
            StepInfo::new(self.codecs(), name, start, ending)
        }));
        steps.sort_by_key(|step| step.place.number);
        Ok(steps)
    }

    /// Requeues a dead letter, and has it repeat this step, the later ones, and those that it is inside of. Cancels the children
    /// of those steps. Returns false if there is no such dead letter, or if it stays because a live job has its unique key.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the job has no such [step](Self::steps), or the error of the backend. If the dead letter stays, the
    /// steps may be forgotten nevertheless.
    pub async fn retry_from(&self, queue: &str, job: JobId, step: &str) -> Result<bool> {
        let (queue, store, inspect) = (
            QueueName::new(queue)?,
            self.store("steps")?,
            self.inspect()?,
        );
        if inspect.dead_letter(&queue, job).await?.is_none() {
            return Ok(false);
        }
        let steps = self.steps(job).await?;
        let forgotten = from_step(&steps, step).ok_or_else(|| Error::Invalid {
            what: "step",
            given: step.into(),
            allowed: "one that the job has stored",
        })?;
        let waiters = Vec::from_iter(forgotten.iter().filter_map(|step| step.waiter_key(job)));
        for waiter in store
            .get_all::<Waiter>(&waiters)
            .await?
            .into_iter()
            .flatten()
        {
            family::abandon(self, &waiter).await?;
        }
        // The given step goes last, so that a call that has failed can be repeated.
        let (given, others): (Vec<&StepInfo>, _) =
            forgotten.into_iter().partition(|one| one.name == step);
        for steps in [others, given] {
            let starts = BTreeSet::from_iter(steps.iter().map(|step| start_name(&step.name)));
            let endings = BTreeSet::from_iter(steps.iter().map(|step| step.name.clone()));
            index::delete_steps(store, job, &starts).await?;
            index::delete_steps(store, job, &endings).await?;
        }
        Ok(inspect
            .requeue_dead(&queue, Selection::Ids(vec![job]))
            .await?
            > 0)
    }
}

/// Returns the steps that have to be forgotten for this one to run again.
fn from_step<'a>(steps: &'a [StepInfo], name: &str) -> Option<Vec<&'a StepInfo>> {
    let find = |name: &str| steps.iter().find(|step| step.name == name);
    let first = find(name)?;
    let outer = std::iter::successors(Some(first), |step| find(step.place.within.as_ref()?));
    let outer = Vec::from_iter(outer.take(steps.len()).map(|step| &step.name));
    let is_forgotten =
        |step: &&StepInfo| step.place.number >= first.place.number || outer.contains(&&step.name);
    Some(steps.iter().filter(is_forgotten).collect())
}
