//! Planned waits: delays, snoozes, retry delays, pauses, holds and rates. Neither the deadline nor
//! the time for which records are kept runs during them.
//!
//! The process that plans a wait notes its end in the head. Pauses, and waits that an earlier
//! release has planned, are looked up halfway to the deadline, and again when the time seems to be
//! over.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use super::find::{Found, SHORT_SEARCH, Search, Which};
use crate::{
    batch::{
        BatchState,
        creation::definition::StoredJob,
        records::{head::Head, ledger::Ledger, marks::Mark},
    },
    driver::{JobInfo, JobState, Standing},
    error::Result,
    job::{Envelope, JobId, QueueName},
    retry::whole_millis,
    step::index,
    wait::StepState,
};

/// A wait is not noted if it ends at most this much later than the last one, or a sixteenth of the
/// deadline. In milliseconds.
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
    // For a running job, `due_in` is the rest of its lease, which does not count as a wait.
    let is_due = info.due_in.is_zero() || info.state == JobState::Running;

    match job.delayed_for {
        // It was pushed at the last progress or before.
        Some(delay) if is_due && is_unnoted => progress.saturating_add(delay).min(now),
        _ if is_due => 0,
        _ if is_unnoted || is_planned(info, job) => now.saturating_add(whole_millis(info.due_in)),
        _ => 0,
    }
}

/// Returns when a job that blocks others is due. If it is due already, only the end of its first
/// delay is known.
fn blocks_until(now: u64, info: &JobInfo, job: &Envelope) -> u64 {
    match job.delayed_for {
        _ if !info.due_in.is_zero() => now.saturating_add(whole_millis(info.due_in)),
        Some(delay) => job.enqueued_at.saturating_add(delay).min(now),
        None => 0,
    }
}

impl Ledger {
    /// Notes that a job waits for this long, and applies `change` as well. Mostly needs no call.
    pub(crate) async fn plan(&self, wait: Duration, change: impl Fn(&mut Head)) -> Result<()> {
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

    /// Looks for waits that the head does not know. Returns the end of the last wait, and at least
    /// `now` if the search was cut.
    pub(crate) async fn find_waits(
        &self,
        head: &Head,
        progress: u64,
        now: u64,
        search: &mut Search,
    ) -> Result<u64> {
        let mut until = head.waits_until;
        let mut queues = BTreeSet::new();
        let mut groups = BTreeSet::new();
        let mut ordering = BTreeMap::new();
        let mut is_held = false;
        let mut with_ready = BTreeSet::new();

        let mut see = |info: &JobInfo, job: &Envelope| {
            with_ready.extend((info.state == JobState::Ready).then(|| job.queue.clone()));
            until = until.max(due_at(head, progress, now, info, job));
            queues.insert(job.queue.clone());
            groups.extend((job.group.as_ref()).map(|group| (job.queue.clone(), group.key.clone())));
            if let Some(key) = job.ordering_key.clone() {
                ordering.entry((job.queue.clone(), key)).or_insert(job.id);
            }
        };

        let mut unseen = Vec::new();
        let mut has_running_batch = false;
        let is_pending =
            |at: &usize| matches!(head.dependents.get(*at), Mark::Queued | Mark::Released);
        for at in (0..head.dependents.0.len())
            .filter(is_pending)
            .filter(|_| search.position == 0)
        {
            let jobs = self
                .read_documents::<StoredJob>(&[self.job_key(at)])
                .await?;
            let Some(job) = jobs.into_iter().flatten().next() else {
                continue;
            };
            // A batch inside this workflow has a deadline of its own.
            if let Some(inner) = job.envelope.packed_id() {
                let inner = self.other(inner).head().await?;
                has_running_batch |= inner.is_some_and(|head| head.state == BatchState::Running);
            }

            match self.look_up(&job.envelope.queue, job.envelope.id).await? {
                Some(info) => see(&info, &Envelope::decode(&info.body).unwrap_or(job.envelope)),
                None => unseen.push((job.envelope.queue, job.delay)),
            }
        }

        if (head.initial + head.added > 0 || !head.is_sealed) && !head.is_final() {
            // Until the seal, the batch may wait for the job that unpacks it.
            if let Some((queue, id)) = head.unpacked_by.as_ref().filter(|_| !head.is_sealed)
                && let Some(info) = self.look_up(queue, *id).await?
            {
                Envelope::decode(&info.body)
                    .iter()
                    .for_each(|job| see(&info, job));
            }

            search.position = search.position.max(head.dependents.0.len() as u64);
            while let Some(jobs) = self.next_jobs(head, Which::Pending, search).await? {
                jobs.iter().for_each(|job| see(&job.info, &job.envelope));
            }
            queues.extend(head.queues.iter().flatten().cloned());
        }

        for (queue, delay) in unseen {
            if !self.queue.can_look_up() && head.queues.is_none() && delay > 0 {
                until = until.max(progress.saturating_add(delay));
            }
            queues.insert(queue);
        }

        until = until.max(self.blocked_until(head, ordering, now).await?);
        for queue in BTreeSet::from_iter(groups.iter().map(|(queue, _)| queue)) {
            let mut held = self.queue.group_holds(queue).await?.into_keys();
            is_held |= held.any(|key| groups.contains(&(queue.clone(), key)));
        }

        // Without lookups, no job was seen.
        let with_ready = if self.queue.can_look_up() {
            &with_ready
        } else {
            &queues
        };
        let is_paused =
            is_held || self.is_any_paused(&queues).await? || self.is_any_slowed(with_ready).await?;

        // Nothing tells when a pause has ended, so the time starts over when that is noticed.
        if is_paused || head.was_paused || has_running_batch {
            until = until.max(now);
        }

        let note = |head: &mut Head| {
            head.was_paused = is_paused;
            head.wait_until(until);
        };
        if until > head.waits_until || is_paused != head.was_paused {
            self.update_head(note).await?;
        }

        Ok(if search.is_cut { until.max(now) } else { until })
    }

    /// Returns until when unrelated jobs block the jobs of this batch. `jobs` has one job of the
    /// batch for each queue and ordering key.
    async fn blocked_until(
        &self,
        head: &Head,
        jobs: BTreeMap<(QueueName, String), JobId>,
        now: u64,
    ) -> Result<u64> {
        let mut blockers = Vec::new();
        let mut unknown = BTreeSet::new();
        for ((queue, key), id) in jobs {
            let standing = match self.queue.inspect()?.blocking() {
                Some(blocking) => {
                    self.queue
                        .within_deadline("look up a job", blocking.standing(&queue, id))
                        .await?
                }
                None => Some(Standing::BehindKey(None)),
            };
            match standing {
                Some(Standing::BehindKey(Some(first))) => {
                    blockers.extend(self.look_up(&queue, first).await?);
                }
                Some(Standing::BehindKey(None)) => drop(unknown.insert((queue, key))),
                _ => {}
            }
        }

        let mut search = Search::from(0, SHORT_SEARCH);
        while !unknown.is_empty()
            && let Some(jobs) = self.next_listed(Some(head), &mut search).await?
        {
            let has_key = |job: &Found| {
                (job.envelope.ordering_key.clone())
                    .is_some_and(|key| unknown.contains(&(job.queue.clone(), key)))
            };
            blockers.extend(jobs.into_iter().filter(has_key).map(|job| job.info));
        }

        let mut until = if search.is_cut { now } else { 0 };
        let mut due = Vec::new();
        for info in blockers {
            if let Ok(job) = Envelope::decode(&info.body)
                && job.batch.as_ref().is_none_or(|of| of.id != self.id)
            {
                until = until.max(blocks_until(now, &info, &job));
                due.extend(info.due_in.is_zero().then_some(job.id));
            }
        }

        Ok(if self.is_any_in_wait(&due).await? {
            until.max(now)
        } else {
            until
        })
    }

    /// Returns whether one of these jobs is in a wait. Such a job is due now and then, to check the
    /// wait.
    async fn is_any_in_wait(&self, jobs: &[JobId]) -> Result<bool> {
        for job in index::indexed(self.store()?, jobs).await? {
            let steps = self.queue.steps(job).await?;
            if (steps.iter()).any(|step| matches!(step.state, StepState::Waiting)) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns whether a queue of the batch is paused, or has a held group.
    pub(crate) async fn is_held(&self, head: &Head) -> Result<bool> {
        let queues = head.queues.clone().unwrap_or_default();
        let mut is_held = self.is_any_paused(&queues).await?;
        for queue in &queues {
            is_held = is_held || !self.queue.group_holds(queue).await?.is_empty();
        }
        Ok(is_held)
    }

    /// Returns whether a rate holds back one of these queues. A rate counts as used up at half of
    /// its starts, since each start is free for a moment before a worker takes it.
    async fn is_any_slowed(&self, queues: &BTreeSet<QueueName>) -> Result<bool> {
        if queues.is_empty() {
            return Ok(false);
        }

        Ok(self.queue.limits().await?.iter().any(|info| {
            (info.limit.rate).is_some_and(|rate| info.starts >= rate.count().div_ceil(2))
                && queues.iter().any(|queue| info.limit.covers(queue))
        }))
    }

    pub(crate) async fn is_any_paused(&self, queues: &BTreeSet<QueueName>) -> Result<bool> {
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
