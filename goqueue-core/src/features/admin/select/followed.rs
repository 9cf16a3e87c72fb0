//! What a retry of many dead letters does about those that have run further steps after their
//! failure, and its advice on those for which a plain retry is not enough.

use std::collections::BTreeMap;

use futures_util::{StreamExt, TryStreamExt, stream};

use crate::{
    error::Result,
    job::{Envelope, JobId, QueueName, parent::Parent},
    queue::Queue,
    step::{
        history::{self, Event, History, Id},
        index,
    },
    store::Store,
    wait::{
        FollowedFailure, StepInfo, StepKind, StepState,
        record::{Start, start_key},
        signal::signal_key,
    },
};

/// The number of dead letters that are checked for advice at the same time.
const AT_ONCE: usize = 16;
/// The most ancestors of a job that are read for its advice, and the most descendants.
const RELATIVES: usize = 8;

/// What a retry does with a dead letter that has run further steps after its failure.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum OnFollowed {
    /// The retry does not look for such dead letters.
    #[default]
    Ignore,
    /// The retry lists and retries them.
    List,
    /// The retry lists them, and they stay dead.
    SetAside,
}

/// The dead letters of a retry that have run further steps after their failure.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Followed {
    /// What to do with them.
    pub handling: OnFollowed,
    /// Those that were found so far.
    pub found: BTreeMap<(QueueName, JobId), FollowedFailure>,
    /// The advice on the first [`ADVISED`](Self::ADVISED) dead letters. None is set aside for it.
    pub advice: Vec<RetryAdvice>,
    /// The number of dead letters that were examined.
    pub examined: usize,
    /// Those of them that were checked for advice.
    advised: Vec<JobId>,
}

/// A further retry that a job needs.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RetryAdvice {
    /// The job that the advice is about.
    pub job: JobId,
    /// The dead letter to retry: the job or a descendant if there is a `timeout`, and otherwise its
    /// furthest dead ancestor.
    pub retry: (QueueName, JobId),
    /// The name of a wait whose stored timeout a plain retry would get again.
    pub timeout: Option<String>,
    /// Whether the signal of that wait has been sent since.
    pub has_signal: bool,
}

impl Followed {
    /// The most dead letters of a retry that are checked for advice, since each takes a lookup.
    pub const ADVISED: usize = 100;

    /// Adds the advice on a job whose stored form is `body`. A live job can only have a dead
    /// parent.
    ///
    /// # Errors
    /// The error of the backend or the state store.
    pub async fn advise(
        &mut self,
        backend: &Queue,
        (queue, id): (&QueueName, JobId),
        body: &[u8],
        is_dead: bool,
    ) -> Result<()> {
        let Some(store) = backend.optional_store() else {
            return Ok(());
        };

        if is_dead {
            let timeout = stored_timeout(backend, store, queue, id).await?;
            self.advice.extend(timeout);
        }
        let ancestor = dead_ancestor(backend, store, id, body).await?;
        self.advice.extend(ancestor);
        Ok(())
    }

    /// Adds the advice on dead letters that are about to be retried. Leaves out the ancestors that
    /// this retry includes.
    ///
    /// # Errors
    /// The error of the backend or the state store.
    pub async fn advise_all(
        &mut self,
        backend: &Queue,
        queue: &QueueName,
        ids: &[JobId],
    ) -> Result<()> {
        let room = Self::ADVISED.saturating_sub(self.examined);
        let first = &ids[..room.min(ids.len())];
        self.examined += ids.len();

        if let Some(store) = backend.optional_store().filter(|_| !first.is_empty()) {
            let advice = advice_on(backend, store, queue, first).await?;
            self.advice.extend(advice);
            self.advised.extend(first);
        }

        let is_included = |id| ids.contains(&id) || self.advised.contains(&id);
        self.advice
            .retain(|advice| advice.timeout.is_some() || !is_included(advice.retry.1));
        Ok(())
    }

    /// Finds the dead letters among `ids` that have run further steps. With `SetAside`, removes
    /// them from `ids`.
    pub(super) async fn examine(
        &mut self,
        backend: &Queue,
        queue: &QueueName,
        ids: &mut Vec<JobId>,
    ) -> Result<()> {
        if self.handling == OnFollowed::Ignore {
            return Ok(());
        }

        for failure in backend.followed_failures(ids).await? {
            self.found.insert((queue.clone(), failure.job), failure);
        }

        self.advise_all(backend, queue, ids).await?;

        if self.handling == OnFollowed::SetAside {
            ids.retain(|id| !self.found.contains_key(&(queue.clone(), *id)));
        }
        Ok(())
    }
}

async fn advice_on(
    backend: &Queue,
    store: Store<'_>,
    queue: &QueueName,
    ids: &[JobId],
) -> Result<Vec<RetryAdvice>> {
    let with_steps = &index::indexed(store, ids).await?;
    let advise = |&id: &JobId| async move {
        let mut advice = Vec::new();
        if with_steps.contains(&id) {
            advice.extend(stored_timeout(backend, store, queue, id).await?);
        }

        if backend.can_look_up()
            && let Some(letter) = backend.inspect()?.dead_letter(queue, id).await?
        {
            advice.extend(dead_ancestor(backend, store, id, &letter.body).await?);
        }
        Result::<_>::Ok(advice)
    };

    let all = Vec::from_iter(ids.iter().map(advise));
    let all = stream::iter(all)
        .buffered(AT_ONCE)
        .try_collect::<Vec<_>>()
        .await?;
    Ok(all.into_iter().flatten().collect())
}

/// Finds the furthest dead letter whose retry would take up this job through a chain of calls.
async fn dead_ancestor(
    backend: &Queue,
    store: Store<'_>,
    job: JobId,
    body: &[u8],
) -> Result<Option<RetryAdvice>> {
    // Without lookups, finding one dead letter means receiving all of them.
    if !backend.can_look_up() {
        return Ok(None);
    }

    let parent_in = |body: &[u8]| Envelope::decode(body).ok()?.parent;
    let mut next = parent_in(body);
    let mut child = job;
    let mut furthest = None;

    for _ in 0..RELATIVES {
        let Some(parent) = next else { break };
        if !takes_up(store, &parent, child).await? {
            break;
        }

        let moved = backend.moved_to(&parent.queue, parent.id).await?;
        let queue = moved.unwrap_or(parent.queue);
        let Some(letter) = backend.inspect()?.dead_letter(&queue, parent.id).await? else {
            break;
        };

        next = parent_in(&letter.body);
        child = parent.id;
        furthest = Some((queue, parent.id));
    }

    Ok(furthest.map(|retry| RetryAdvice {
        job,
        retry,
        timeout: None,
        has_signal: false,
    }))
}

/// Returns whether a retry of the parent would use the result of this child. That is not so if the
/// parent has handled the child's failure, or has repeated the call with another child.
async fn takes_up(store: Store<'_>, parent: &Parent, child: JobId) -> Result<bool> {
    let calls = retried_calls(store, parent.id).await?;
    if !calls.contains(&Id::of(&parent.step)) {
        return Ok(false);
    }

    let key = start_key(parent.id, &parent.step);
    let start = store.get::<Start>(&key).await?;
    Ok(start.is_some_and(|start| start.child().is_some_and(|called| called.id == child)))
}

/// Returns the calls without whose results a job has died.
async fn retried_calls(store: Store<'_>, job: JobId) -> Result<Vec<Id>> {
    let history = store.get::<History>(&history::key(job)).await?;
    let history = history.unwrap_or_default();
    Ok(history.with(|event| event == Event::Retry).collect())
}

/// Finds a timeout that the retry of a dead letter would get again, in the job itself or in a dead
/// child that is retried with it.
async fn stored_timeout(
    backend: &Queue,
    store: Store<'_>,
    queue: &QueueName,
    job: JobId,
) -> Result<Option<RetryAdvice>> {
    let mut family = vec![(queue.clone(), job)];

    for _ in 0..=RELATIVES {
        let Some((queue, id)) = family.pop() else {
            break;
        };

        let steps = backend.steps(id).await?;
        if let Some((wait, has_signal)) = timed_out(store, &steps).await? {
            return Ok(Some(RetryAdvice {
                job,
                retry: (queue, id),
                timeout: Some(wait.name.clone()),
                has_signal,
            }));
        }

        let has_failed = |step: &StepInfo| matches!(step.state, StepState::Failed(_));
        if !steps.iter().any(has_failed) {
            continue;
        }

        let retried = retried_calls(store, id).await?;
        for step in steps.into_iter().filter(has_failed) {
            if let StepKind::Call { id, queue, .. } = step.kind
                && retried.contains(&Id::of(&step.name))
            {
                family.push((queue, id));
            }
        }
    }

    Ok(None)
}

/// Returns the last wait that is worth repeating, and whether its signal has been sent since it
/// timed out. Many handlers go on after a timeout, so without a signal only the last step counts.
async fn timed_out<'a>(
    store: Store<'_>,
    steps: &'a [StepInfo],
) -> Result<Option<(&'a StepInfo, bool)>> {
    let is_timeout = |step: &StepInfo| matches!(step.state, StepState::TimedOut);

    // An earlier wait for the same key was only one round of a loop.
    let mut last_waits = BTreeMap::new();
    for step in steps {
        if let StepKind::Signal { key, .. } = &step.kind {
            last_waits.insert(key, step);
        }
    }
    last_waits.retain(|_, wait| is_timeout(wait));

    let keys = Vec::from_iter(last_waits.keys().map(|key| signal_key(key)));
    let signals = match keys[..] {
        [] => Vec::new(),
        _ => store.read(&keys).await?,
    };
    let waits = last_waits.into_values().zip(signals);
    let sent = waits.filter_map(|(wait, signal)| signal.map(|_| wait));

    Ok(match sent.max_by_key(|wait| wait.began_at) {
        Some(wait) => Some((wait, true)),
        None => (steps.last())
            .filter(|last| is_timeout(last))
            .map(|last| (last, false)),
    })
}
