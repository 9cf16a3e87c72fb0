//! The steps and waits of a job, for operators.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::SystemTime,
};

use futures_util::{StreamExt, TryStreamExt, stream};
use serde_json::value::RawValue;

use super::{
    ChildError,
    failure::{Failed, failed_step},
    family, inbox,
    record::{START, Waiter, caller_key, second_chance_name, start_key, start_name, waiter_key},
    summary::StepSummary,
};
use crate::{
    attempts::failed_attempts,
    codec::DecodeError,
    driver::{JobInfo, JobState, RecordKey, Selection},
    error::{Error, Result, capability},
    job::{JobId, QueueName},
    queue::Queue,
    step::{
        self, Place,
        history::{self, Event, History, Id},
        index,
    },
    store::Store,
};

/// One step or wait of a job, from [`Queue::steps`] or a
/// [finished job](crate::finished::FinishedJob::steps).
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct StepInfo {
    /// Its name. A wait for a signal is named `signal:KEY`, and `signal:KEY#2` for the second one.
    /// The names of waits for messages begin with `message:`.
    pub name: String,
    /// What it is.
    pub kind: StepKind,
    /// How far it has come.
    pub state: StepState,
    /// When it began. `None` for a step that has failed, or that was stored without a time.
    pub began_at: Option<SystemTime>,
    /// When it got its result, if that is known.
    pub ended_at: Option<SystemTime>,
    pub(super) place: Place,
    /// The name of its records.
    pub(super) stored_name: String,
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
    /// A wait for a message.
    #[non_exhaustive]
    Message {
        /// The key of the message.
        key: String,
        /// When it times out.
        until: SystemTime,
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
    /// No signal or message came in time.
    TimedOut,
    /// The child has not succeeded.
    Failed(ChildError),
    /// The step has returned an error with this text, and the handler has gone on. Later runs get
    /// it again, unless they retry the step.
    Error(String),
    /// It has a value that was too large to keep with the finished job.
    NotKept,
    /// The handler has gone on without its result, for example because it has lost a `select!`.
    Dropped,
}

impl StepInfo {
    /// Returns the key of the waiter, if this kind of step has one.
    pub(super) fn waiter_key(&self, job: JobId) -> Option<RecordKey> {
        match &self.kind {
            StepKind::Signal { key, .. } => Some(waiter_key(key, job, &self.stored_name)),
            StepKind::Message { key, .. } => {
                Some(waiter_key(&inbox::signal_of(key), job, &self.stored_name))
            }
            StepKind::Call { .. } => Some(caller_key(job, &self.stored_name)),
            _ => None,
        }
    }
}

impl Queue {
    /// Returns the steps and waits of a job that is waiting or dead, in the order in which they
    /// began. A run adds its steps when it begins to wait or has ended, and they are deleted when
    /// the job is done. Empty without a state store.
    ///
    /// # Errors
    /// The error of the state store.
    pub async fn steps(&self, job: JobId) -> Result<Vec<StepInfo>> {
        let steps = self.step_summaries(job).await?.into_iter();
        Ok(steps.map(|step| step.into_info(self.codecs())).collect())
    }

    /// Gives each scheduled job with steps an error exactly if it waits for a retry, or its handler
    /// keeps the error of a step.
    ///
    /// A job that is woken during its retry delay is put back with a delay, and drivers then clear
    /// its error. A stored job that has begun a wait may still have the error of an earlier
    /// attempt. The error of a step beside a wait is only in the history.
    #[doc(hidden)]
    pub async fn correct_errors(&self, jobs: &mut [JobInfo]) -> Result<()> {
        let scheduled = jobs.iter().filter(|job| job.state == JobState::Scheduled);
        let ids = Vec::from_iter(scheduled.map(|job| job.id));
        let Some(store) = self.optional_store().filter(|_| !ids.is_empty()) else {
            return Ok(());
        };

        let with_steps = index::indexed(store, &ids).await?;
        let keys = Vec::from_iter(with_steps.iter().copied().map(history::key));
        let histories = self.codecs().reveal(store.get_all::<History>(&keys).await?);
        let histories = BTreeMap::from_iter(with_steps.into_iter().zip(histories));

        let correct = async |job: &mut JobInfo| {
            let history = histories[&job.id].as_ref();
            let of_step = history.and_then(|history| match &history.step_retry {
                Some(retry) => Some(&retry.error),
                None => history.kept_error.as_ref(),
            });
            let is_waiting = |step: &StepInfo| matches!(step.state, StepState::Waiting);

            match (
                history.and_then(|history| history.not_before),
                &job.last_error,
            ) {
                (Some(_), None) if job.attempts > 0 => {
                    let last = failed_attempts(self, job.id).await?.pop();
                    job.last_error = last.map(|failed| failed.error);
                }
                (None, _) if of_step.is_some() => job.last_error = of_step.cloned(),
                (None, Some(_)) if self.steps(job.id).await?.iter().any(is_waiting) => {
                    job.last_error = None;
                }
                _ => {}
            }

            Ok(())
        };

        let is_meant = |job: &&mut JobInfo| {
            job.state == JobState::Scheduled && histories.contains_key(&job.id)
        };
        let checks = Vec::from_iter(jobs.iter_mut().filter(is_meant).map(correct));
        stream::iter(checks).buffered(16).try_collect().await
    }

    pub(crate) async fn step_summaries(&self, job: JobId) -> Result<Vec<StepSummary>> {
        let Some(store) = self.optional_store() else {
            return Ok(Vec::new());
        };

        let all = index::names(store, job).await?;
        let history = if all.contains(history::NAME) {
            store.get::<History>(&history::key(job)).await?
        } else {
            None
        };
        let history = history.unwrap_or_default();
        let lost = BTreeSet::from_iter(history.with(|event| event == Event::Lost));

        let (others, names): (Vec<_>, Vec<_>) =
            all.into_iter().partition(|name| name.ends_with(START));
        let endings = Vec::from_iter(names.iter().map(|name| step::key(job, name)));
        let starts = Vec::from_iter(names.iter().map(|name| start_key(job, name)));
        let starts = store.get_all(&starts).await?;
        let endings = store.get_all(&endings).await?;

        let mut steps = Vec::new();
        let mut failed = failed_steps(store, job, &others, &history).await?;
        for ((name, start), ending) in names.into_iter().zip(starts).zip(endings) {
            if let Some(step) = StepSummary::new(name.clone(), start, ending) {
                failed.remove(&name);
                steps.push(step.dropped_if(lost.contains(&Id::of(&name))));
            }
        }

        let failed = failed.into_iter();
        steps.extend(
            failed.map(|(name, one)| StepSummary::failed(name, one.place, &one.text, one.at)),
        );

        steps.sort_by_key(|step| step.place.number);
        Ok(self.codecs().reveal(steps))
    }

    /// Returns the steps that [`retry_from`](Self::retry_from) would repeat: this one, the later
    /// ones, and those that it is inside of. For a step that the handler has given up while it ran,
    /// that is only the step itself.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the job has no such [step](Self::steps), or the error of the state
    /// store.
    pub async fn steps_from(&self, job: JobId, step: &str) -> Result<Vec<StepInfo>> {
        if let Some(steps) = from_step(self.steps(job).await?, step) {
            return Ok(steps);
        }

        // A step that was given up has no record, and the later ones did not depend on its value.
        let history = match self.optional_store() {
            Some(store) => store.get::<History>(&history::key(job)).await?,
            None => None,
        };
        let history = history.unwrap_or_default();
        if !history.with(Event::is_drop).any(|id| id == Id::of(step)) {
            return Err(Error::Invalid {
                what: "step",
                given: step.into(),
                allowed: "one that the job has stored",
            });
        }

        Ok(vec![StepInfo {
            name: step.into(),
            kind: StepKind::Step,
            state: StepState::Dropped,
            began_at: None,
            ended_at: None,
            place: Place::default(),
            stored_name: step::stored_name(history.restarts, step),
        }])
    }

    /// Requeues a dead letter, and has it repeat the [steps from this one](Self::steps_from) on.
    /// Cancels the children of those steps. Returns false if there is no such dead letter, or if it
    /// stays because a live job has its unique key.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the job has no such [step](Self::steps), or the error of the backend.
    /// If the dead letter stays, the steps may be forgotten nevertheless.
    pub async fn retry_from(&self, queue: &str, job: JobId, step: &str) -> Result<bool> {
        let queue = QueueName::new(queue)?;
        let store = self.store(capability::STEPS)?;
        let inspect = self.inspect()?;

        let Some(letter) = inspect.dead_letter(&queue, job).await? else {
            return Ok(false);
        };
        if let Ok(letter) = crate::job::Envelope::decode(&letter.body)
            && self.expired(&letter).await?.is_some()
        {
            return Err(Error::Expired(job));
        }

        let forgotten = self.steps_from(job, step).await?;
        let waiters = Vec::from_iter(forgotten.iter().filter_map(|step| step.waiter_key(job)));
        for waiter in store
            .get_all::<Waiter>(&waiters)
            .await?
            .into_iter()
            .flatten()
        {
            family::abandon(self, &waiter).await?;
        }

        let ids = BTreeSet::from_iter(forgotten.iter().map(|step| Id::of(&step.name)));
        let (given, others): (Vec<_>, _) = forgotten.into_iter().partition(|one| one.name == step);
        // The given step goes last, so that a call that has failed can be repeated.
        for steps in [others, given] {
            let names = steps.iter().map(|step| {
                [
                    start_name(&step.stored_name),
                    second_chance_name(&step.stored_name),
                ]
            });
            let starts = BTreeSet::from_iter(names.flatten());
            let endings = BTreeSet::from_iter(steps.iter().map(|step| step.stored_name.clone()));

            index::delete_steps(store, job, &starts).await?;
            index::delete_steps(store, job, &endings).await?;
        }

        let forget = |history: &mut History| {
            let mut events = Vec::from_iter(history.events());
            let mut follows_result = false;
            for (event, id) in &mut events {
                let is_forgotten =
                    ids.contains(id) && !matches!(event, Event::Denied | Event::Lost);
                follows_result |= is_forgotten && event.is_result();
                // The handler may have dropped a step because of a result that is now forgotten.
                if is_forgotten || (follows_result && event.is_drop()) {
                    *event = Event::Again;
                }
            }

            history.set_events(events);
        };
        history::edit(store, &[job], forget).await?;

        Ok(inspect
            .requeue_dead(&queue, Selection::Ids(vec![job]))
            .await?
            > 0)
    }
}

/// Returns a failure of each step that later runs get again. `names` are the names of records, not
/// of steps.
async fn failed_steps(
    store: Store<'_>,
    job: JobId,
    names: &[String],
    history: &History,
) -> Result<BTreeMap<String, Failed>> {
    let mut names = Vec::from_iter(
        names
            .iter()
            .filter_map(|name| Some((failed_step(name)?, name))),
    );

    // A dead letter also shows the failure that its retry would try again.
    let is_shown = |event| match event {
        Event::Again => history.death.is_some(),
        _ => matches!(event, Event::Failure | Event::Held),
    };
    let failed = history.with(is_shown);
    let failed = BTreeSet::from_iter(failed);
    names.retain(|(step, _)| failed.contains(&Id::of(step)));

    let keys = Vec::from_iter(names.iter().map(|(_, name)| step::key(job, name)));
    let found = names.into_iter().zip(store.get_all(&keys).await?);
    Ok(found
        .filter_map(|((step, _), failed)| Some((step.into(), failed?)))
        .collect())
}

/// Keeps the steps that have to be forgotten for this one to run again.
fn from_step(mut steps: Vec<StepInfo>, name: &str) -> Option<Vec<StepInfo>> {
    let find = |name: &str| steps.iter().find(|step| step.name == name);
    let first = find(name)?;

    let most = steps.len();
    let around = |step: &&StepInfo| find(step::shown(step.place.within.as_ref()?));
    let outer = std::iter::successors(Some(first), around);
    let number = first.place.number;
    let outer = Vec::from_iter(outer.take(most).map(|step| step.name.clone()));

    steps.retain(|step| step.place.number >= number || outer.contains(&step.name));
    Some(steps)
}
