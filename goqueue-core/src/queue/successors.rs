//! The ways in which a job may follow a running one that had its unique key: with `replace`, with
//! `unique_until_started`, or because that job has enqueued it.
//!
//! [`ending`](crate::ending) stores a job with `replace`, and [`unique`](crate::unique) frees the
//! key for `unique_until_started`.

use std::time::Duration;

use super::{Enqueue, JobScope, Prepared, Queue, push, request::wrap};
use crate::{
    driver::{Feature, UniqueCapability},
    error::{Error, Result},
    job::{
        AWAITS_KEY, AwaitedKeys, Enqueued, Envelope, JobId, JobOptions,
        membership::Role,
        reserved::{NEXT, ordering_key_of},
    },
    retry::whole_millis,
};

impl Enqueue {
    /// Replaces the waiting job that has the same unique key, instead of being dropped as its
    /// duplicate. If that job is running, this one runs after it. With a [`delay`](Self::delay),
    /// this debounces: the job runs once the calls have paused for that long.
    ///
    /// The new job has its own id, and the replaced one counts as cancelled. Refused with
    /// `unique_for` or `group`, and in transactions, batches and workflows.
    ///
    /// - Use the same ordering key on every call, or none. Otherwise a running job does not block
    ///   the new one.
    /// - A replaced job that is running is cancelled if it fails or snoozes, even if the new job is
    ///   gone by then.
    /// - Concurrent calls all succeed, and any may be the last.
    /// - Repeat a call that has failed. It may have left the key free, and the earlier job then
    ///   runs unless a later one is stored before it is due.
    pub fn replace(mut self) -> Self {
        self.over.replaces = true;
        self
    }

    /// Frees the unique key when the job starts, not when it ends. So a run starts after each call,
    /// or after the commit of its transaction. At most one job with the key waits for its start,
    /// and two never run at once.
    ///
    /// Needs a unique key. Refused with `unique_for`, `replace` or `group`, in batches and
    /// workflows, and on SQS.
    ///
    /// - The key also acts as an ordering key. If you set one yourself, use the same one for all jobs
    ///   of the unique key.
    /// - If the earlier job waits for a retry, it is retried at once, and the new one follows it.
    /// - No caller waits for a handler. A run also starts after each call through an outbox.
    /// - Overlapping transactions do not wait for each other. They may store extra jobs, which
    ///   workers merge.
    /// - A retried dead letter has no unique key, so it may wait beside another job. They still run
    ///   one at a time.
    pub fn unique_until_started(mut self) -> Self {
        self.over.options.unique_until_started = true;
        self
    }
}

/// Validates the options of a job with `replace` or `unique_until_started`, and adds its ordering
/// key.
pub(super) fn prepare(queue: &Queue, options: &mut JobOptions, replaces: bool) -> Result<()> {
    let (setting, [with_hold, with_group]) = match (replaces, options.unique_until_started) {
        (false, false) => return Ok(()),
        (true, _) => (
            "replace",
            [
                "either `replace` or `unique_for`",
                "either `replace` or `group`",
            ],
        ),
        (false, true) => (
            "unique_until_started",
            [
                "either `unique_until_started` or `unique_for`",
                "either `unique_until_started` or `group`",
            ],
        ),
    };

    let invalid = |given: &str, allowed| {
        Err(Error::InvalidSetting {
            setting,
            given: given.into(),
            allowed,
        })
    };

    if queue.driver().routing_for(Feature::Replace).is_none() {
        return Err(queue.unsupported(setting));
    }
    let Some(key) = &options.unique_key else {
        return invalid("none", "a `unique_key` as well");
    };

    if replaces && options.unique_until_started {
        return invalid("both", "either `replace` or `unique_until_started`");
    }
    if options.unique_for.is_some() {
        return invalid("both", with_hold);
    }
    if options.group.is_some() {
        return invalid("both", with_group);
    }

    let own = || ordering_key_of(key);
    options.ordering_key.get_or_insert_with(own);
    Ok(())
}

/// Returns the running job that enqueues this one, if it holds its unique key.
pub(super) fn caller_with_key(job: &Envelope) -> Option<JobId> {
    // The jobs of a batch wait for their keys anyway.
    let is_member = job.batch.as_ref().is_some_and(|of| of.role != Role::Start);
    let key = job
        .unique_key
        .as_ref()
        .filter(|_| !is_member && !job.is_unique_until_started())?;
    JobScope::holder_of_key(&job.queue, key)
}

/// Encodes a job whose `caller` has its unique key, as for the next page of an import. It would
/// otherwise be dropped as a duplicate of that job.
///
/// A single call [takes the key over](Queue::push_after_caller). A transaction or a call with many jobs
/// cannot, and stores a stand-in.
pub(super) fn wrap_successor(
    queue: &Queue,
    mut job: Envelope,
    delay: Duration,
    caller: JobId,
    is_single_call: bool,
) -> Result<Prepared> {
    // A retry of the caller must not add a second successor.
    let own_key = format!("{NEXT}{caller}");
    let follows = Some((caller, job.enqueued_at.saturating_add(whole_millis(delay))));

    // SQS keeps a key for five minutes, whatever becomes of its job. The envelope keeps the key, so
    // that this job knows its own successor too.
    if queue.capabilities().unique != UniqueCapability::Exact {
        let mut prepared = wrap(queue, job, delay)?;
        if let Some(unique) = &mut prepared.job.unique {
            unique.key = own_key;
        }
        return Ok(prepared);
    }

    if is_single_call {
        job.requires.push(AWAITS_KEY.into());
        job.awaits_key = Some(Box::new(AwaitedKeys {
            follows,
            ..AwaitedKeys::default()
        }));
        let mut prepared = wrap(queue, job, delay)?;
        prepared.takes_key_from = Some(caller);
        return Ok(prepared);
    }

    job.await_key(follows);
    job.unique_key = Some(own_key);
    wrap(queue, job, Duration::ZERO)
}

impl Queue {
    /// Frees the unique key of the running job `caller`, and stores its successor with that key. So no
    /// other job gets the key between the two runs.
    pub(super) async fn push_after_caller(self, job: Prepared, caller: JobId) -> Result<Enqueued> {
        let routing = self.driver().routing_for(Feature::Replace);
        if let Some((routing, unique)) = routing.zip(job.job.unique.as_ref()) {
            let free = routing.free_key(&job.job.queue, &unique.key, caller);
            self.within_deadline("enqueue", free).await?;
        }
        push(self, Ok(job)).await
    }
}
