//! Lets a job wait until its unique key is free, if other work depends on it: a job of a batch or
//! workflow, or a child. As a duplicate, it would count as done although its work is not.
//!
//! Such a job is stored without its keys, as a *stand-in*. It has the job's id, so it can be found
//! and cancelled like the job. Each delivery of the stand-in tries to store the job with its keys. If
//! that succeeds, the stand-in is removed.

use std::time::Duration;

use crate::{
    batch::{
        BatchId,
        records::{head::Head, ledger::Ledger, marks::Mark, outputs::DONE_BY_OTHER},
    },
    context::JobContext,
    dead_letter::DeadReason,
    driver::JobState,
    error::Result,
    job::{
        AWAITS_KEY, AwaitedKeys, Envelope, JobId, QueueName, membership::Role, status::JobStatus,
    },
    queue::{Enqueued, Queue, answer},
    worker::{
        Decision, Shared, ask_store,
        hooks::{Admission, BeforeRun, Check, Refusal},
    },
};

/// The bounds of the pause between two tries.
const PAUSE: (Duration, Duration) = (Duration::from_millis(250), Duration::from_secs(60));
/// How many parents and packed jobs around a job are compared with the holder of its key.
const ANCESTORS: usize = 8;

impl Envelope {
    /// Turns the job into its stand-in. That has no ordering key, since the next holder of the unique
    /// key may have the same one, and would wait for it.
    pub(crate) fn await_key(&mut self) {
        self.requires.push(AWAITS_KEY.into());
        self.awaits_key = Some(Box::new(AwaitedKeys {
            unique_key: self.unique_key.take(),
            unique_for: self.unique_for.take(),
            ordering_key: self.ordering_key.take(),
        }));
    }

    /// Returns the job that a stand-in stands for.
    fn with_awaited_keys(&self, keys: AwaitedKeys) -> Self {
        let mut job = Self {
            unique_key: keys.unique_key,
            unique_for: keys.unique_for,
            ordering_key: keys.ordering_key,
            awaits_key: None,
            ..self.clone()
        };
        job.requires.retain(|word| word != AWAITS_KEY);
        job
    }
}

/// Runs the stand-ins, which need no handler.
pub(crate) struct StandIns;

impl BeforeRun for StandIns {
    fn check<'a>(&'a self, shared: &'a Shared, job: &'a JobContext) -> Option<Check<'a>> {
        let keys = job.envelope().awaits_key.as_deref()?;
        let take = move || take_key(&shared.queue, job, keys.clone());
        Some(Box::pin(ask_store(shared, job.running(), take)))
    }
}

async fn take_key(queue: &Queue, cx: &JobContext, keys: AwaitedKeys) -> Result<Admission> {
    let name = &cx.running().lease().queue;
    let mut job = cx.envelope().with_awaited_keys(keys);
    let waited = Duration::from_millis(queue.now_millis().saturating_sub(job.first_due_at()));
    (job.queue, job.enqueued_at) = (name.clone(), queue.now_millis());
    let later = |pause: Duration| pause.max(waited / 10).clamp(PAUSE.0, PAUSE.1);

    let mut gone = None;
    loop {
        let push = queue.push_job(queue.prepare_again(job.clone(), Duration::ZERO)?.job);
        let holder = match answer(job.id, queue.within_deadline("enqueue", push).await?)? {
            Enqueued::Duplicate(holder) if holder != job.id => holder,
            _ => {
                queue.move_to_front(name, job.priority, &[job.id]).await;
                return Ok(Err(Refusal::Surplus(Decision::outdated_copy())));
            }
        };

        let refusal = match queue.look_up(name, holder).await? {
            // Each would wait for the other. The holder keeps other duplicates out meanwhile.
            Some(_) if is_ancestor(queue, &job, holder).await? => {
                (job.unique_key, job.unique_for) = (None, None);
                continue;
            }
            Some(live) if live.state == JobState::Scheduled => Refusal::Later(later(live.due_in)),
            Some(_) => Refusal::for_other_job(waited, later(Duration::ZERO)).await,
            // It may just have ended. If it still has the key then, that is due to `unique_for`.
            None if gone.replace(holder) != Some(holder) => continue,
            None if job.unique_for.is_none() => Refusal::Later(later(Duration::ZERO)),
            None => match end_like(queue, cx, name, holder).await? {
                Some(decision) => Refusal::Decided(decision),
                None => Refusal::Later(PAUSE.0),
            },
        };
        return Ok(Err(refusal));
    }
}

/// Returns whether `holder` cannot end before this job, since it is a parent or a packed job around
/// it.
async fn is_ancestor(queue: &Queue, job: &Envelope, holder: JobId) -> Result<bool> {
    let mut job = job.clone();
    for _ in 0..ANCESTORS {
        let next = match (job.parent, job.batch) {
            (Some(parent), _) => Some((parent.queue, parent.id)),
            (None, Some(of)) if of.role != Role::Start && !of.role.is_callback() => {
                let head = Ledger::new(queue, of.workflow.unwrap_or(of.id))
                    .head()
                    .await?;
                head.and_then(|head| head.unpacked_by.clone())
            }
            _ => None,
        };

        let Some((name, id)) = next else { break };
        if id == holder {
            return Ok(true);
        }
        match queue
            .follow(&name, id)
            .await?
            .map(|(_, info)| Envelope::decode(&info.body))
        {
            Some(Ok(ancestor)) => job = ancestor,
            _ => break,
        }
    }
    Ok(false)
}

/// Decides about a job with `unique_for`, whose work a job that has ended was to do. Returns `None` if
/// that job has just been retried.
async fn end_like(
    queue: &Queue,
    cx: &JobContext,
    name: &QueueName,
    holder: JobId,
) -> Result<Option<Decision>> {
    let end = match queue.job(name.as_str(), holder).status().await? {
        JobStatus::Dead { .. } => Some("is dead; retry both"),
        JobStatus::Cancelled | JobStatus::Discarded(_) => Some("has not succeeded"),
        JobStatus::Waiting | JobStatus::Running(_) => return Ok(None),
        _ => has_failed_in_batch(queue, holder)
            .await?
            .then_some("has not succeeded"),
    };
    if let Some(end) = end {
        let error = format!(
            "job {holder} keeps the unique key of this job for its `unique_for`, and {end}"
        );
        return Ok(Some(Decision::dead(DeadReason::Permanent, error)));
    }

    // The output of the holder is unknown.
    if let Some(part) = cx.running().member().filter(|member| member.is_of_fan()) {
        let note = |head: &mut Head| _ = head.displaced.insert(DONE_BY_OTHER.into());
        part.ledger.update_head(note).await?;
    }
    Ok(Some(Decision::succeeded()))
}

/// Returns whether a job that has left no other trace has not succeeded, as far as its batch knows.
async fn has_failed_in_batch(queue: &Queue, job: JobId) -> Result<bool> {
    let Some((batch, role)) = BatchId::of_job(job) else {
        return Ok(false);
    };

    let ledger = Ledger::new(queue, batch);
    Ok(match ledger.head().await? {
        Some(head) => matches!(
            ledger.mark_of_job(&head, role).await?,
            Mark::Dead | Mark::Cancelled
        ),
        None => false,
    })
}
