//! Planned waits: delays, snoozes, retry delays, pauses and holds. Neither the deadline nor the time for which records are
//! kept runs during them.
//!
//! The process that plans a wait notes its end in the head. Pauses, and waits that an earlier release has planned, are looked up
//! halfway to the deadline, and again when the time seems to be over.

use std::{collections::BTreeSet, time::Duration};

use super::{
    definition::StoredJob,
    head::Head,
    ledger::Ledger,
    marks::Mark,
    scan::{LIVE, LONG_SCAN},
};
use crate::{
    driver::JobInfo,
    error::Result,
    job::{Envelope, JobId, QueueName, membership::Role},
    retry::whole_millis,
    step::index,
    wait::StepState,
};

/// A wait is not noted if it ends at most this much later than the last one, or a sixteenth of the deadline. In milliseconds.
const SLACK: u64 = 60_000;
/// A worker that only passes a job on releases it for less than this.
const PASSED_ON: Duration = Duration::from_secs(3600);

/// Returns whether a job is not due yet because of a delay, a retry or a long snooze.
fn is_planned(info: &JobInfo, job: &Envelope) -> bool {
    let has_reason = job.delayed_for.is_some() || info.last_error.is_some();
    info.due_in
        > if has_reason {
            Duration::ZERO
        } else {
            PASSED_ON
        }
}

/// Returns when a job in a queue is due, or 0 if it has no wait that the head may lack.
fn due_at(head: &Head, progress: u64, now: u64, info: &JobInfo, job: &Envelope) -> u64 {
    let is_unnoted = head.queues.is_none();
    match job.delayed_for {
        // It was pushed at the last progress or before.
        Some(delay) if info.due_in.is_zero() && is_unnoted => {
            progress.saturating_add(delay).min(now)
        }
        _ if info.due_in.is_zero() => 0,
        _ if is_unnoted || is_planned(info, job) => now.saturating_add(whole_millis(info.due_in)),
        _ => 0,
    }
}

/// Returns when a job that blocks others is due. If it is due already, only the end of its first delay is known.
fn blocks_until(now: u64, info: &JobInfo, job: &Envelope) -> u64 {
    match job.delayed_for {
        _ if !info.due_in.is_zero() => now.saturating_add(whole_millis(info.due_in)),
        Some(delay) => job.enqueued_at.saturating_add(delay).min(now),
        None => 0,
    }
}

impl Ledger {
    /// Notes that a job waits for this long, and applies `change` as well. Mostly needs no call.
    pub(super) async fn plan(&self, wait: Duration, change: impl Fn(&mut Head)) -> Result<()> {
        let Some(head) = self.recent_head().await? else {
            return Ok(());
        };
        let until = self.now().await?.saturating_add(whole_millis(wait));
        let plan = |head: &mut Head| {
            change(head);
            let slack = (head.patience() / 16).min(SLACK);
            if whole_millis(wait) > slack && until > head.waits_until.saturating_add(slack) {
                head.wait_until(until);
            }
        };
        let mut planned = Head::clone(&head);
        plan(&mut planned);
        if planned != *head {
            self.update_head(plan).await?;
        }
        Ok(())
    }

    /// Looks for waits that the head does not know. Returns the end of the last wait.
    pub(super) async fn find_waits(&self, head: &Head, progress: u64, now: u64) -> Result<u64> {
        let (mut until, mut queues, mut ordering) =
            (head.waits_until, BTreeSet::new(), BTreeSet::new());
        let (mut groups, mut is_held) = (BTreeSet::new(), false);
        let mut see = |info: &JobInfo, job: &Envelope| {
            until = until.max(due_at(head, progress, now, info, job));
            queues.insert(job.queue.clone());
            groups.extend((job.group.as_ref()).map(|group| (job.queue.clone(), group.key.clone())));
            ordering.extend(job.ordering_key.clone().map(|key| (job.queue.clone(), key)));
        };
        let mut unseen = Vec::new();
        let is_pending =
            |at: &usize| matches!(head.dependents.get(*at), Mark::Queued | Mark::Released);
        for at in (0..head.dependents.0.len()).filter(is_pending) {
            let jobs = self
                .read_documents::<StoredJob>(&[self.job_key(at)])
                .await?;
            let Some(job) = jobs.into_iter().flatten().next() else {
                continue;
            };
            match self.look_up(&job.envelope.queue, job.envelope.id).await? {
                Some(info) => see(&info, &Envelope::decode(&info.body).unwrap_or(job.envelope)),
                None => unseen.push((job.envelope.queue, job.delay)),
            }
        }
        // Until the seal, the batch may wait for the job that unpacks it.
        if (head.initial + head.added > 0 || !head.is_sealed) && !head.is_final() {
            // Ready jobs only matter if they may be blocked, or an earlier release has not noted their waits.
            let has_holds = self.has_held_groups(head.queues.as_ref()).await?;
            let states = &LIVE[..if head.queues.is_none() || head.has_keys || has_holds {
                LIVE.len()
            } else {
                1
            }];
            let scan = self.scan_queues(Some(head), states, LONG_SCAN / 2, |job| {
                let is_parent = |(id, at)| job.role_in(id) == Some(Role::Dependent(at));
                if job.role_in(self.id).is_some() || head.parent.is_some_and(is_parent) {
                    see(job.info, job.envelope);
                }
            });
            // A member that the scan has not reached may be in a held group.
            is_held = !scan.await? && has_holds;
            queues.extend(head.queues.iter().flatten().cloned());
        }
        for (queue, delay) in unseen {
            if !self.queue.can_look_up() && head.queues.is_none() && delay > 0 {
                until = until.max(progress.saturating_add(delay));
            }
            queues.insert(queue);
        }
        if !ordering.is_empty() {
            // A job also waits for as long as an earlier one with its ordering key does.
            let mut due = Vec::new();
            self.scan_queues(Some(head), &LIVE, LONG_SCAN / 2, |job| {
                let key = job.envelope.ordering_key.clone();
                if key.is_some_and(|key| ordering.contains(&(job.queue.clone(), key)))
                    && job.role_in(self.id).is_none()
                {
                    until = until.max(blocks_until(now, job.info, job.envelope));
                    if job.info.due_in.is_zero() {
                        due.push(job.envelope.id);
                    }
                }
            })
            .await?;
            if self.is_any_in_wait(&due).await? {
                until = until.max(now);
            }
        }
        for queue in BTreeSet::from_iter(groups.iter().map(|(queue, _)| queue)) {
            let mut held = self.queue.group_holds(queue).await?.into_keys();
            is_held |= held.any(|key| groups.contains(&(queue.clone(), key)));
        }
        let is_paused = is_held || self.is_any_paused(&queues).await?;
        // Nothing tells when a pause has ended, so the time starts over when that is noticed.
        if is_paused || head.was_paused {
            until = until.max(now);
        }
        let note = |head: &mut Head| {
            head.was_paused = is_paused;
            head.wait_until(until);
        };
        if until > head.waits_until || is_paused != head.was_paused {
            self.update_head(note).await?;
        }
        Ok(until)
    }

    /// Returns whether one of these jobs is in a wait. Such a job is due now and then, to check the wait.
    async fn is_any_in_wait(&self, jobs: &[JobId]) -> Result<bool> {
        for job in index::indexed(self.store()?, jobs).await? {
            let steps = self.queue.steps(job).await?;
            if (steps.iter()).any(|step| matches!(step.state, StepState::Waiting)) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    pub(super) async fn has_held_groups(
        &self,
        queues: Option<&BTreeSet<QueueName>>,
    ) -> Result<bool> {
        for queue in queues.unwrap_or(&BTreeSet::new()) {
            if !self.queue.group_holds(queue).await?.is_empty() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    pub(super) async fn is_any_paused(&self, queues: &BTreeSet<QueueName>) -> Result<bool> {
        for queue in queues {
            if self.queue.paused(queue.as_str()).await?.is_some() {
                return Ok(true);
            }
        }
        let limits = self.queue.limits().await?;
        let held = limits.iter().filter(|limit| limit.held_until.is_some());
        let mut held = held.flat_map(|limit| &limit.limit.queues);
        Ok(held.any(|name| queues.iter().any(|queue| queue.as_str() == name)))
    }
}
