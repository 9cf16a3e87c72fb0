//! Handles parents and children that end outside of a worker, for example because they are removed.
//!
//! The process that removes a job notifies its parent and cancels its children. A periodic *review*
//! finds the calls whose parent or child has gone in another way, such as through an earlier
//! release. `record.rs` defines the records.

use std::{collections::BTreeSet, time::Duration};

use futures_util::{StreamExt, future::BoxFuture, stream};
use parking_lot::Mutex;

use super::{
    child::end_calls,
    inbox,
    record::{
        CALLER, Child, Ending, Failure, START, Stamp, Start, WAITER, Waiter, Waiters, start_key,
    },
};
use crate::{
    driver::{JobState, Record, RecordKey},
    ending::{Cause, Ends, OnEnd, Ties, stage_of},
    error::{Result, capability},
    job::{Envelope, JobId, parent::Parent},
    queue::{Queue, Whereabouts},
    step::{self, index},
    store::{Pages, RecordKind, Store, Versioned, Write, decode},
};

/// The number of calls that are checked at the same time.
const AT_ONCE: usize = 16;
/// How long a waiter that is due for its review belongs to one worker.
const HOLD: Duration = Duration::from_secs(300);
/// The time between two complete reviews of the waiters for signals, which only deletes records.
const SIGNAL_REVIEWS: Duration = Duration::from_secs(20 * 24 * 3600);
const CHECK: &str = "check a waiting job";

pub(super) fn log(result: Result<()>) {
    if let Err(error) = result {
        tracing::debug!(%error, "failed to pass an end on to parents or children; a worker does it");
    }
}

/// Ends the calls of children that were removed.
pub(crate) struct Parents;

impl OnEnd for Parents {
    fn wants(&self, _: &Queue, job: &Ties) -> bool {
        job.parent.is_some()
    }

    fn ended<'a>(&'a self, queue: &'a Queue, ends: &'a Ends) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let call = |job: &Ties| {
                Some((
                    *job.parent.clone()?,
                    Ending::failed(Failure::Cancelled).of_child(job.id),
                ))
            };

            end_calls_now(queue, Vec::from_iter(ends.live().iter().filter_map(call))).await
        })
    }
}

/// Cancels the children of jobs that were removed, and deletes their steps and waits.
pub(crate) struct RemovedWaits;

impl OnEnd for RemovedWaits {
    fn wants(&self, _: &Queue, job: &Ties) -> bool {
        job.has_run
    }

    fn ended<'a>(&'a self, queue: &'a Queue, ends: &'a Ends) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let ids = Vec::from_iter(ends.jobs.iter().map(|job| job.id));
            let mut indexed = Vec::new();
            for job in index::indexed(queue.store(capability::WAITS)?, &ids).await? {
                // The selection may also name a live job.
                if ends.cause != Cause::Deleted
                    || !queue
                        .within_deadline(CHECK, queue.has_job(&ends.queue, job))
                        .await?
                {
                    indexed.push(job);
                }
            }

            // The worker of a job that has run may have been lost before it stored the index.
            let has_run = ends.jobs.iter().filter(|job| job.has_run).map(|job| job.id);
            // A job that a mover has taken still needs its steps.
            let unneeded = if ends.is_fresh { &*indexed } else { &[] };
            leave(
                queue,
                has_run.chain(indexed.iter().copied()).collect(),
                unneeded,
            )
            .await
        })
    }
}

/// Cancels the children of some jobs that have ended, and then deletes the records of those that
/// are `indexed`.
pub(crate) async fn leave(
    queue: &Queue,
    parents: BTreeSet<JobId>,
    indexed: &[JobId],
) -> Result<()> {
    let abandon = |caller: Waiter| async move { abandon(queue, &caller).await };
    for_callers(queue, parents, abandon).await?;

    for_each(Vec::from_iter(
        indexed.iter().map(|job| delete_records(queue, *job)),
    ))
    .await
}

async fn for_each(work: Vec<impl Future<Output = Result<()>> + Send>) -> Result<()> {
    let results = stream::iter(work)
        .buffer_unordered(AT_ONCE)
        .collect::<Vec<_>>()
        .await;
    results.into_iter().collect()
}

/// Deletes the waiters of a job, the steps that its index names, and the index.
pub(crate) async fn delete_records(queue: &Queue, job: JobId) -> Result<()> {
    let store = queue.store(capability::WAITS)?;
    let names = index::names(store, job).await?;

    let waits = names.iter().filter_map(|name| name.strip_suffix(START));
    let waits = Vec::from_iter(waits);
    let keys = Vec::from_iter(waits.iter().map(|name| start_key(job, name)));
    let waiter = |((name, key), record): ((&&str, &RecordKey), Option<Record>)| {
        Versioned::<Start>::decode(key, &record?)
            .ok()?
            .value
            .waiter_key(job, name)
    };
    let starts = waits.iter().zip(&keys).zip(store.read(&keys).await?);

    store
        .forget(&Vec::from_iter(starts.filter_map(waiter)))
        .await?;
    index::delete_steps(store, job, &names).await?;
    store.forget(&[index::index_key(job)]).await
}

/// Returns whether these records of a job only have the outputs of children that have succeeded
/// after their calls were deleted. No run can read those.
pub(crate) async fn are_late_outputs(
    store: Store<'_>,
    job: JobId,
    keys: &[RecordKey],
) -> Result<bool> {
    let mut starts = Vec::new();
    for (key, record) in keys.iter().zip(store.read(keys).await?) {
        let ending = decode::<Ending>(key, record.as_ref()).ok().flatten();
        let is_of_child = step::STEP.has(key) && ending.is_some_and(|one| one.child.is_some());
        match key.id.split_once('/') {
            Some((_, name)) if is_of_child => starts.push(start_key(job, name)),
            _ => return Ok(false),
        }
    }

    Ok(store.read(&starts).await?.iter().all(Option::is_none))
}

/// Cancels the children that a job waits for. Boxed, since they may have children.
pub(crate) fn cancel_children(queue: &Queue, parent: JobId) -> BoxFuture<'_, ()> {
    Box::pin(async move {
        let abandon = |caller: Waiter| async move { abandon(queue, &caller).await };
        log(for_callers(queue, [parent].into(), abandon).await);
    })
}

/// Cancels the children that a job has called before its restart with the number `restarts`.
pub(crate) fn cancel_former_children(
    queue: &Queue,
    parent: JobId,
    restarts: u32,
) -> BoxFuture<'_, Result<()>> {
    let abandon = move |caller: Waiter| async move {
        if step::restarts_in(&caller.step) < restarts {
            abandon(queue, &caller).await
        } else {
            Ok(())
        }
    };
    Box::pin(for_callers(queue, [parent].into(), abandon))
}

/// Cancels the children of a job that may run once more. The records of its calls stay until it
/// ends. Without them, that run would enqueue the children again.
pub(crate) fn stop_children(queue: &Queue, parent: JobId) -> BoxFuture<'_, ()> {
    Box::pin(async move {
        let cancel = |caller: Waiter| async move { cancel_child(queue, &caller).await };
        log(for_callers(queue, [parent].into(), cancel).await);
    })
}

/// Visits the calls of these jobs. A child that may block others comes last, since those would
/// start if it was cancelled first.
async fn for_callers<F: Future<Output = Result<()>> + Send>(
    queue: &Queue,
    parents: BTreeSet<JobId>,
    visit: impl Fn(Waiter) -> F + Sync,
) -> Result<()> {
    let blocking = Mutex::new(Vec::new());
    let visit_or_keep = async |caller: Waiter| {
        if may_block(queue, &caller).await? {
            blocking.lock().push(caller);
            Ok(())
        } else {
            visit(caller).await
        }
    };

    let of_parent = async |parent: JobId| {
        let mut callers = <Waiters>::new(CALLER, format!("{parent}/"));
        let mut result = Ok(());
        while let Some(store) = queue.optional_store()
            && let Some(page) = callers.next(store).await?
        {
            result =
                result.and(for_each(Vec::from_iter(page.into_iter().map(&visit_or_keep))).await);
        }
        result
    };

    let result = for_each(Vec::from_iter(parents.into_iter().map(of_parent))).await;
    let blocking = std::mem::take(&mut *blocking.lock());
    result.and(for_each(Vec::from_iter(blocking.into_iter().map(&visit))).await)
}

async fn may_block(queue: &Queue, caller: &Waiter) -> Result<bool> {
    let Some(child) = caller.child.as_ref().filter(|_| queue.can_look_up()) else {
        return Ok(false);
    };

    let found = queue.look_up(&child.queue, child.id).await?;
    Ok(found.is_some_and(|info| {
        let job = Envelope::decode(&info.body).ok();
        stage_of(job.as_ref(), info.state == JobState::Ready).blocks_others()
    }))
}

/// Deletes the waiter of a job that no longer waits, and cancels its child unless that has ended.
pub(crate) async fn abandon(queue: &Queue, waiter: &Waiter) -> Result<()> {
    cancel_child(queue, waiter).await?;
    queue
        .store(capability::WAITS)?
        .forget(&[waiter.key()])
        .await
}

async fn cancel_child(queue: &Queue, waiter: &Waiter) -> Result<()> {
    let store = queue.store(capability::WAITS)?;
    if let Some(child) = &waiter.child
        && store
            .read_one(&step::key(waiter.job, &waiter.step))
            .await?
            .is_none()
    {
        queue.job(child.queue.as_str(), child.id).cancel().await?;
    }

    Ok(())
}

async fn end(queue: &Queue, caller: &Waiter, child: &Child, failure: Failure) -> Result<()> {
    let parent = Parent {
        id: caller.job,
        queue: caller.queue.clone(),
        step: caller.step.clone(),
        is_repeated: false,
        copy: None,
        is_in_workflow: false,
    };

    let ending = Ending::failed(failure).of_child(child.id);
    end_calls_now(queue, vec![(parent, ending)]).await
}

pub(crate) async fn end_calls_now(queue: &Queue, mut ends: Vec<(Parent, Ending)>) -> Result<()> {
    if ends.is_empty() {
        return Ok(());
    }

    let now = queue.store(capability::WAITS)?.now().await?;
    for (_, ending) in &mut ends {
        ending.at = Some(Stamp::new(now));
    }

    end_calls(queue, &ends).await
}

/// Abandons a wait whose job is gone, and ends a call whose child is gone. Returns whether the job
/// still exists.
pub(super) async fn check(queue: &Queue, waiter: &Waiter) -> Result<bool> {
    let keys = [
        start_key(waiter.job, &waiter.step),
        step::key(waiter.job, &waiter.step),
    ];
    let records = queue.store(capability::WAITS)?.read(&keys).await?;

    // Without lookups, a job is there for as long as its steps are.
    if records[0].is_none()
        || queue.whereabouts(&waiter.queue, waiter.job).await? == Whereabouts::Gone
    {
        return abandon(queue, waiter).await.map(|()| false);
    }

    if let Some(child) = waiter
        .child
        .as_ref()
        .filter(|_| records[1].is_none() && queue.can_look_up())
        && let Some(failure) = queue
            .within_deadline(CHECK, failure_of(queue, child))
            .await?
    {
        // A child that has run has stored its ending before it left its queue, and this write does
        // not replace that ending.
        end(queue, waiter, child, failure).await?;
    }

    Ok(true)
}

/// Returns how a child has ended if no worker has seen that, or `None` while it is in its queue.
async fn failure_of(queue: &Queue, child: &Child) -> Result<Option<Failure>> {
    let inspect = queue.inspect()?;
    if inspect.job(&child.queue, child.id).await?.is_some() {
        return Ok(None);
    }

    let moved = queue.moved_to(&child.queue, child.id).await?;
    let name = moved.as_ref().unwrap_or(&child.queue);
    Ok(match inspect.dead_letter(name, child.id).await? {
        Some(dead) => Some(Failure::Dead {
            reason: dead.reason,
            error: queue.codecs().conceal(dead.error),
        }),
        // It may have been requeued or moved in between.
        None => (!queue.has_job(name, child.id).await?).then_some(Failure::Cancelled),
    })
}

/// Checks the waiters that are due for a review. Every worker reads the first page, and one worker
/// a day reads the remaining pages.
pub(super) async fn review(queue: &Queue) {
    for (kind, pause) in [(CALLER, None), (WAITER, Some(SIGNAL_REVIEWS))] {
        if let Err(error) = review_kind(queue, kind, pause).await {
            tracing::debug!(%error, "failed to review waiting jobs");
        }
    }

    if let Some(store) = queue.optional_store()
        && let Err(error) = inbox::review(store).await
    {
        tracing::debug!(%error, "failed to delete expired messages");
    }
}

async fn review_kind(queue: &Queue, kind: RecordKind, pause: Option<Duration>) -> Result<()> {
    let (mut pages, Some(store)) = (Pages::of(100), queue.optional_store()) else {
        return Ok(());
    };

    while let Some(due) = store.next_due::<Waiter>(kind, &mut pages, HOLD).await? {
        for (key, waiter) in due.timers {
            if check(queue, &waiter.value).await? {
                let again = Write::renew(key, &waiter.stored).listed();
                store
                    .write_one(again.wakes_in(waiter.value.next_review()))
                    .await?;
            }
        }

        if !store.may_go_on(&mut pages, 1, kind.name).await? {
            return Ok(());
        }
    }

    match pause {
        Some(pause) if pages.read > 1 => store.end_turn(kind.name, pause).await,
        _ => Ok(()),
    }
}
