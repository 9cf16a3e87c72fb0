//! Finds the dead letters whose handlers have run further steps after a failure that a retry would
//! try again.
//!
//! Such steps often undo the earlier ones, as in a saga. A retry keeps the values of both, so it
//! would go on with work that no longer exists. The command and the dashboard ask for confirmation
//! first. That only concerns a failure in a `join!`, and old dead letters: any other failure is
//! final once a step has followed it (`journal/log/failures.rs`).

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt, TryStreamExt, future::BoxFuture, stream};

use super::{
    StepInfo, StepKind, StepState,
    failure::{Failed, failed_step},
};
use crate::{
    error::Result,
    job::JobId,
    queue::Queue,
    step::{
        self, Place,
        history::{self, Event, History, Id},
        index, shown,
    },
    store::Store,
};

/// The number of jobs whose steps are read at the same time.
const AT_ONCE: usize = 16;
/// How many generations of dead children are searched.
const GENERATIONS: u32 = 8;

/// A failure of a step that a retry would try again, although other steps have followed from it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct FollowedFailure {
    /// The job.
    pub job: JobId,
    /// The step or call that has failed, or that the handler has given up. A step of a child
    /// follows the name of its call and ` > `.
    pub step: String,
    /// The steps and calls that have succeeded before, in their order. For the step of a child,
    /// this is only its call.
    pub earlier: Vec<String>,
    /// The steps and calls that have followed the failure.
    pub later: Vec<String>,
}

impl Queue {
    /// Returns the [`FollowedFailure`] of each of these dead letters that has one. The other dead
    /// letters cost no extra call to the store. For the command and the dashboard; not part of the
    /// public API.
    ///
    /// # Errors
    /// The error of the state store.
    #[doc(hidden)]
    pub async fn followed_failures(&self, jobs: &[JobId]) -> Result<Vec<FollowedFailure>> {
        match self.optional_store() {
            Some(store) => search(self, store, jobs, GENERATIONS).await,
            None => Ok(Vec::new()),
        }
    }
}

fn search<'a>(
    queue: &'a Queue,
    store: Store<'a>,
    jobs: &'a [JobId],
    generations: u32,
) -> BoxFuture<'a, Result<Vec<FollowedFailure>>> {
    Box::pin(async move {
        let keys = Vec::from_iter(jobs.iter().copied().map(history::key));
        let histories = store.get_all::<History>(&keys).await?;

        let searches = jobs.iter().zip(histories).filter_map(|(job, history)| {
            let history = history?;
            let has_later_results = !results_after(&history, |_| true).is_empty();
            let retries_children =
                generations > 0 && history.with(|event| event == Event::Retry).next().is_some();

            (has_later_results || retries_children).then_some(async move {
                let steps = queue.steps(*job).await?;
                match find(store, *job, &history, &steps).await? {
                    None if retries_children => {
                        find_in_children(queue, store, (*job, &history), &steps, generations - 1)
                            .await
                    }
                    own => Ok(own),
                }
            })
        });

        let found = stream::iter(Vec::from_iter(searches))
            .buffered(AT_ONCE)
            .try_collect::<Vec<_>>()
            .await?;
        Ok(found.into_iter().flatten().collect())
    })
}

/// Searches the dead children that the retry of a job retries too. To start such a child over, the
/// job has to repeat its call.
async fn find_in_children(
    queue: &Queue,
    store: Store<'_>,
    (job, history): (JobId, &History),
    steps: &[StepInfo],
    generations: u32,
) -> Result<Option<FollowedFailure>> {
    let retried = BTreeSet::from_iter(history.with(|event| event == Event::Retry));
    let calls = BTreeMap::from_iter(steps.iter().filter_map(|step| match step.kind {
        StepKind::Call { id, .. } if retried.contains(&Id::of(&step.name)) => {
            Some((id, &step.name))
        }
        _ => None,
    }));

    let children = Vec::from_iter(calls.keys().copied());
    let found = search(queue, store, &children, generations).await?;

    Ok(found.into_iter().next().map(|child| FollowedFailure {
        job,
        step: format!("{} > {}", calls[&child.job], child.step),
        earlier: vec![calls[&child.job].clone()],
        later: child.later,
    }))
}

/// Finds the first step or wait that matches `is_meant` and that a retry tries again. Returns the
/// ids of the results that the handler has got after it.
fn results_after(history: &History, is_meant: impl Fn(Id) -> bool) -> BTreeSet<Id> {
    let rest =
        (history.events()).skip_while(|(event, id)| *event != Event::Again || !is_meant(*id));
    BTreeSet::from_iter(rest.filter_map(|(event, id)| (event == Event::Result).then_some(id)))
}

async fn find(
    store: Store<'_>,
    job: JobId,
    history: &History,
    steps: &[StepInfo],
) -> Result<Option<FollowedFailure>> {
    let done = Vec::from_iter(steps.iter().filter(|step| is_done(step)));

    let mut failures = failed_steps(store, job).await?;
    let calls = steps
        .iter()
        .filter(|call| matches!(call.state, StepState::Failed(_)));
    failures.extend(calls.map(|call| (call.name.clone(), call.place.clone())));
    let given_up = history.death.iter().flat_map(|death| &death.given_up);
    failures.extend(given_up.map(|step| (step.clone(), Place::default())));

    let followed = |(step, place): (String, Place)| {
        let results = results_after(history, |id| id == Id::of(&step));
        // A step that had begun by the failure, as in a `join!`, has not followed from it.
        let is_later = |other: &&StepInfo| {
            results.contains(&Id::of(&other.name)) && other.place.number > place.last
        };

        let names =
            |steps: Vec<&StepInfo>| Vec::from_iter(steps.iter().map(|step| step.name.clone()));
        let (later, earlier): (Vec<_>, Vec<_>) = done.iter().copied().partition(is_later);
        let has_succeeded_since = done.iter().any(|other| other.name == step);

        (!later.is_empty() && !has_succeeded_since).then(|| FollowedFailure {
            job,
            earlier: names(earlier),
            later: names(later),
            step,
        })
    };

    let all = failures.into_iter().filter_map(followed);
    Ok(all.max_by_key(|failure| failure.later.len()))
}

fn is_done(step: &StepInfo) -> bool {
    matches!(step.kind, StepKind::Step | StepKind::Call { .. })
        && matches!(step.state, StepState::Done(_) | StepState::Unreadable(_))
}

/// Returns the name and the place of each stored failure. A failure is stored before any step
/// follows it.
async fn failed_steps(store: Store<'_>, job: JobId) -> Result<Vec<(String, Place)>> {
    let mut names = Vec::from_iter(index::names(store, job).await?);
    names.retain(|name| failed_step(name).is_some());

    let keys = Vec::from_iter(names.iter().map(|name| step::key(job, name)));
    let records = names.iter().zip(store.get_all::<Failed>(&keys).await?);

    let failure = |(name, failed): (&String, Option<Failed>)| {
        Some((shown(failed_step(name)?).into(), failed?.place))
    };
    Ok(records.filter_map(failure).collect())
}
