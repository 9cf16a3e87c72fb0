//! Lets a job wait until its unique key is free, if other work depends on it: a job of a batch or
//! workflow, or a child. As a duplicate, it would count as done although its work is not. A job
//! that the holder of the key has enqueued waits too, but only for that holder.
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
    driver::{JobInfo, JobState},
    error::Result,
    job::{
        AWAITS_KEY, AwaitedKeys, Envelope, JobId, QueueName,
        membership::{Membership, Role},
        status::JobStatus,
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
        let take = move || take_key(shared, job, keys.clone());
        Some(Box::pin(ask_store(shared, job.running(), take)))
    }
}

async fn take_key(shared: &Shared, cx: &JobContext, keys: AwaitedKeys) -> Result<Admission> {
    let queue = &shared.queue;
    let name = &cx.running().lease().queue;
    let follows = keys.follows;
    if let (None, Some((caller, _))) = (&keys.unique_key, follows) {
        return wait_for_caller(queue, cx, caller).await;
    }

    let mut job = cx.envelope().with_awaited_keys(keys);
    let waited = Duration::from_millis(queue.now_millis().saturating_sub(job.first_due_at()));
    (job.queue, job.enqueued_at) = (name.clone(), queue.now_millis());
    let later = |pause: Duration| pause.max(waited / 10).clamp(PAUSE.0, PAUSE.1);

    let mut gone = None;
    loop {
        let delay = follows.map_or(0, |(_, due_at)| due_at.saturating_sub(job.enqueued_at));
        let again = queue.prepare_again(job.clone(), Duration::from_millis(delay))?;
        let push = queue.push_job(again.job);
        let holder = match answer(job.id, queue.within_deadline("enqueue", push).await?)? {
            Enqueued::Duplicate(holder) if holder != job.id => holder,
            _ => {
                if follows.is_none() {
                    queue.move_to_front(name, job.priority, &[job.id]).await;
                }
                return Ok(Err(Refusal::Surplus(Decision::outdated_copy())));
            }
        };

        // Otherwise a job that polls for ever would do so twice from now on.
        if follows.is_some_and(|(caller, _)| caller != holder) {
            let reason = format!("it is a duplicate of job {holder}");
            return Ok(Err(Refusal::Decided(Decision::discarded(&reason))));
        }

        let refusal = match queue.look_up(name, holder).await? {
            // Each would wait for the other. The holder keeps other duplicates out meanwhile.
            Some(live) if follows.is_none() && waits_for(queue, &live, &job).await? => {
                (job.unique_key, job.unique_for) = (None, None);
                continue;
            }
            Some(live) if live.state == JobState::Scheduled => Refusal::Later(later(live.due_in)),
            Some(_) => Refusal::for_other_job(waited, later(Duration::ZERO)).await,
            // It may just have ended. If it still has the key then, that is due to `unique_for`.
            None if gone.replace(holder) != Some(holder) => continue,
            None if job.unique_for.is_none() || follows.is_some() => {
                Refusal::Later(later(Duration::ZERO))
            }
            None => match end_like(shared, cx, name, holder).await? {
                Some(decision) => Refusal::Decided(decision),
                None => Refusal::Later(PAUSE.0),
            },
        };
        return Ok(Err(refusal));
    }
}

/// Admits a job that has taken its key over from `caller` once that has ended.
async fn wait_for_caller(queue: &Queue, cx: &JobContext, caller: JobId) -> Result<Admission> {
    if !queue.can_look_up()
        || queue
            .look_up(&cx.running().lease().queue, caller)
            .await?
            .is_none()
    {
        return Ok(Ok(()));
    }

    let waited = Duration::from_millis(
        queue
            .now_millis()
            .saturating_sub(cx.envelope().first_due_at()),
    );
    Ok(Err(Refusal::for_other_job(
        waited,
        (waited / 10).clamp(PAUSE.0, PAUSE.1),
    )
    .await))
}

/// Returns whether `holder` cannot end before this job: it is a parent or a packed job around it, or
/// has the ordering key of one.
async fn waits_for(queue: &Queue, holder: &JobInfo, job: &Envelope) -> Result<bool> {
    let order = Envelope::decode(&holder.body)
        .ok()
        .and_then(|holder| holder.ordering_key);
    let own_queue = job.queue.clone();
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
        if id == holder.id {
            return Ok(true);
        }
        match queue
            .follow(&name, id)
            .await?
            .map(|(name, info)| (name, Envelope::decode(&info.body)))
        {
            Some((name, Ok(ancestor)))
                if name == own_queue && order.is_some() && ancestor.ordering_key == order =>
            {
                return Ok(true);
            }
            Some((_, Ok(ancestor))) => job = ancestor,
            _ => break,
        }
    }
    Ok(false)
}

/// Decides about a job with `unique_for`, whose work a job that has ended was to do. Returns `None` if
/// that job has just been retried.
async fn end_like(
    shared: &Shared,
    cx: &JobContext,
    name: &QueueName,
    holder: JobId,
) -> Result<Option<Decision>> {
    let queue = &shared.queue;
    let end = match queue.job(name.as_str(), holder).status().await? {
        JobStatus::Dead { .. } => Some("is dead; retry both"),
        JobStatus::Cancelled | JobStatus::Discarded(_) => Some("has not succeeded"),
        JobStatus::Waiting | JobStatus::Running(_) => return Ok(None),
        _ => has_failed_in_batch(queue, holder)
            .await?
            .then_some("has not succeeded"),
    };

    // A parent or a later job would read the missing output as `null`.
    let job = cx.envelope();
    let is_node = |of: &Membership| matches!(of.role, Role::Dependent(_)) && !of.role.is_callback();
    let is_read = job.parent.is_some() || job.batch.as_deref().is_some_and(is_node);
    let lacks_output = is_read && shared.registry().has_output(&job.name);
    let end = end.or(lacks_output
        .then_some("its output is gone; use a plain unique key for a job with an output"));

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
