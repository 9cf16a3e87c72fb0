//! Deletes the records that a job no longer needs, and keeps the others.
//!
//! A *waiter* is the record by which a sender or a child finds a waiting job. The job *leaves* a
//! wait by deleting its waiter.

use std::{collections::BTreeSet, mem, sync::Arc, time::Duration};

use futures_util::future::{BoxFuture, join_all, try_join_all};

use super::{
    Journal,
    state::{Known, State},
    work::{self, Work},
};
use crate::{
    context::{JobContext, RunningJob},
    driver::RecordKey,
    error::{Result, capability},
    job::JobId,
    queue::Queue,
    step::{self, index},
    store::millis,
    system::now_millis,
    telemetry::JobOutcome,
    wait::{family, inbox, record::Start},
};

const DAY: Duration = Duration::from_secs(24 * 3600);

/// The waiter of a wait that is over.
struct Left {
    waiter: RecordKey,
    /// The message that the wait has claimed. It comes with the message key if the handler has not
    /// got it, so that it can be given back.
    message: Option<(inbox::Entry, Option<String>)>,
}

impl State {
    /// Marks the waiter of a wait as gone, and returns it for the caller to delete. Returns `None`
    /// if there is no waiter.
    fn left(&mut self, job: JobId, name: &str) -> Option<Left> {
        let known = self
            .known
            .get_mut(name)
            .filter(|known| known.may_have_waiter())?;
        known.has_waiter = Some(false);
        let start = known.start.as_ref()?;

        // A wait that is seen but not in use was begun and then dropped by this run, so the handler
        // has not got its message. If this run has never come to the wait, an earlier one got it.
        let unread = start
            .inbox()
            .filter(|_| !self.leaves.is_used(name) && self.leaves.is_seen(name))
            .map(String::from);
        let message = known
            .ending
            .as_ref()
            .and_then(|ending| ending.message.clone());

        Some(Left {
            waiter: start.waiter_key(job, name)?,
            message: message.map(|message| (message, unread)),
        })
    }

    /// Returns the names of the job's records, unless its index has them all and is good for a wait
    /// of this length.
    fn to_keep(&self, delay: Duration, can_look_up: bool) -> Option<BTreeSet<String>> {
        let records = &self.records;
        let now = now_millis();

        // Without lookups, the index alone tells for how long the job exists. A day of slack saves
        // a write for each short wait. It has to stay below two days: `index::check` deletes the
        // steps 30 days after `due_at`, and SQS may keep a job that is due for 28.
        let is_current = records
            .index
            .as_ref()
            .map(|index| &index.value)
            .is_none_or(|index| {
                index.renewed_at(now).is_some()
                    && (can_look_up
                        || now.saturating_add(millis(delay)) < index.due_at + millis(DAY))
            });

        let names = || records.may_exist.union(&records.strays);
        let is_needed = !is_current || !names().all(|name| records.is_indexed(name));

        // `keep` is called by a hook of the run, and again after the job is settled. Names are only
        // added in between, so an equal count means that nothing is new.
        if !is_needed || records.kept == Some(names().count()) {
            return None;
        }
        Some(names().cloned().collect())
    }

    /// Takes the waits from `to_leave`, except those for which it is still unknown whether they
    /// have a waiter.
    fn take_left(&mut self, job: JobId) -> Vec<Left> {
        // The waiters of a job that has ended are deleted with its other records.
        if self.is_final {
            return Vec::new();
        }

        let is_unknown = |name: &String| {
            let known = self.known.get(name);
            known.is_some_and(|known| known.is_waiter_unknown())
        };
        let (unknown, names): (Vec<_>, Vec<_>) =
            self.to_leave.iter().cloned().partition(is_unknown);
        self.to_leave = unknown;

        Vec::from_iter(names.iter().filter_map(|name| self.left(job, name)))
    }

    /// Takes all waits but the calls of children that have not ended, and returns whether there are
    /// such calls.
    fn take_waits(&mut self, job: JobId) -> (Vec<Left>, bool) {
        let is_pending = |known: &Known| {
            known.ending.is_none() && known.start.as_ref().and_then(Start::child).is_some()
        };
        let ended = self
            .known
            .iter()
            .filter(|(_, known)| known.may_have_waiter() && !is_pending(known));
        let ended = Vec::from_iter(ended.map(|(name, _)| name.clone()));
        let waits = Vec::from_iter(ended.iter().filter_map(|name| self.left(job, name)));

        (waits, self.known.values().any(|known| is_pending(known)))
    }

    fn take_remains(&mut self, job: JobId) -> Remains {
        let (waits, has_children) = self.take_waits(job);

        let mut names = mem::take(&mut self.records.may_exist);
        names.append(&mut self.records.strays);
        let index = self.records.index.take().map(|index| index.value.names);
        let has_index = (!self.records.is_outdated).then_some(index.is_some());
        names.extend(index.into_iter().flatten());

        Remains {
            job,
            names,
            waits,
            has_children,
            has_index,
        }
    }
}

/// Uses up or gives back the messages of waits. That has to come before their waiters are deleted:
/// a wait without a waiter counts as left, so after a crash in between, its message would stay.
async fn end_messages(queue: &Queue, job: JobId, waits: &[Left]) -> Result<()> {
    let ends =
        waits
            .iter()
            .filter_map(|left| left.message.as_ref())
            .map(async |(entry, unread)| match unread {
                Some(key) => inbox::give_back(queue, key, entry, job).await,
                None => inbox::use_up(queue.store(capability::MESSAGES)?, entry, job).await,
            });

    try_join_all(ends).await.map(drop)
}

/// Deletes the waiters of the waits that are over, without delaying the handler. At the end of a
/// run, waits for the deletion: the next run may begin a dropped wait again, and must not lose its
/// new waiter.
pub(super) async fn leave(&Work { journal, cx, .. }: &Work<'_>) {
    let (waits, is_closing) = {
        let mut state = journal.lock();
        (state.take_left(cx.id()), state.is_closing)
    };
    if waits.is_empty() {
        return;
    }

    let leave = delete_waiters(cx.queue_handle().clone(), cx.id(), waits);
    if is_closing {
        Box::pin(leave).await;
    } else {
        work::spawn(cx, leave);
    }
}

async fn delete_waiters(queue: Queue, job: JobId, waits: Vec<Left>) {
    let delete = async {
        end_messages(&queue, job, &waits).await?;
        let waiters = Vec::from_iter(waits.iter().map(|left| left.waiter.clone()));
        queue.store(capability::WAITS)?.forget_shared(waiters).await
    };

    if let Err(error) = delete.await {
        tracing::debug!(%error, "failed to delete waiters; a review does it");
    }
}

/// Cancels the children of a job that starts afresh, and deletes its waiters. Its next run deletes
/// the steps.
pub(super) async fn leave_all(journal: &Journal, cx: &JobContext) {
    let (waits, has_children) = journal.lock().take_waits(cx.id());
    if has_children {
        family::cancel_children(cx.queue_handle(), cx.id()).await;
    }
    if !waits.is_empty() {
        delete_waiters(cx.queue_handle().clone(), cx.id(), waits).await;
    }
}

/// Stores the index of a job that may run again, unless that is up to date.
pub(super) async fn keep(queue: &Queue, job: &RunningJob, outcome: JobOutcome) -> Result<()> {
    let delay = match outcome {
        JobOutcome::Retried(delay) | JobOutcome::Snoozed(delay) => delay,
        // A dead letter keeps its steps, since it may be requeued.
        JobOutcome::Dead(_) => queue.config().dead_letter.retention,
        _ => Duration::ZERO,
    };

    let Some(journal) = job.attachments.get::<Journal>() else {
        return Ok(());
    };
    let Some(names) = journal.lock().to_keep(delay, queue.can_look_up()) else {
        return Ok(());
    };

    let lease = job.lease();
    let count = names.len();
    index::keep(
        queue.store(capability::STEPS)?,
        lease.id,
        lease.queue.clone(),
        names,
        delay,
    )
    .await?;

    journal.lock().records.kept = Some(count);
    Ok(())
}

/// Keeps the steps of the jobs that will run again, and deletes the others.
pub(super) async fn keep_or_delete(queue: Queue, jobs: Vec<(Arc<RunningJob>, JobOutcome)>) {
    let queue = &queue;
    let mut plain = Vec::new();
    let mut updates = Vec::<BoxFuture<'_, Result<()>>>::new();

    for (running, outcome) in jobs {
        let Some(journal) = running.attachments.get::<Journal>() else {
            continue;
        };
        // The journal's task may still be storing a value, which would outlive the deletion.
        work::until_idle(journal).await;

        if !outcome.is_final() || matches!(outcome, JobOutcome::Dead(_)) {
            updates.push(Box::pin(
                async move { keep(queue, &running, outcome).await },
            ));
            continue;
        }

        match journal.lock().take_remains(running.lease().id) {
            remains if remains.is_plain() => plain.push(remains),
            remains => updates.push(Box::pin(remains.delete_alone(queue))),
        }
    }
    updates.push(Box::pin(delete(queue, plain)));

    let updates = Vec::from_iter(
        updates
            .into_iter()
            .map(|update| queue.within_deadline("update steps", update)),
    );
    for error in join_all(updates).await.into_iter().filter_map(Result::err) {
        tracing::debug!(%error, "failed to keep or delete steps; they will expire");
    }
}

/// The records of a job that has ended.
struct Remains {
    job: JobId,
    names: BTreeSet<String>,
    waits: Vec<Left>,
    has_children: bool,
    /// `None` if the index has to be read.
    has_index: Option<bool>,
}

impl Remains {
    /// Returns whether the records only have to be deleted.
    fn is_plain(&self) -> bool {
        !self.has_children
            && self.has_index.is_some()
            && self.waits.iter().all(|left| left.message.is_none())
    }

    async fn delete_alone(mut self, queue: &Queue) -> Result<()> {
        if self.has_children {
            family::cancel_children(queue, self.job).await;
        }
        if self.has_index.is_none() {
            self.names
                .extend(index::names(queue.store(capability::STEPS)?, self.job).await?);
        }

        end_messages(queue, self.job, &self.waits).await?;
        delete(queue, vec![self]).await
    }
}

async fn delete(queue: &Queue, jobs: Vec<Remains>) -> Result<()> {
    let store = queue.store(capability::STEPS)?;
    let mut keys = Vec::new();
    let mut indexes = Vec::new();
    for Remains {
        job,
        names,
        waits,
        has_index,
        ..
    } in jobs
    {
        keys.extend(waits.into_iter().map(|left| left.waiter));
        keys.extend(names.iter().map(|name| step::key(job, name)));
        indexes.extend((has_index != Some(false)).then(|| index::index_key(job)));
    }

    store.forget_shared(keys).await?;
    // Delete the indexes last, since they are the only way to find the other records.
    store.forget_shared(indexes).await
}
