//! One pass over the jobs of a queue.
//!
//! A mover reads jobs without leases, since a claim reaches neither delayed nor blocked jobs. It
//! keeps no state of its own: it deletes a job from the source after the target has stored it.

use std::{
    collections::{BTreeSet, HashSet},
    mem, slice,
    sync::atomic::Ordering::Relaxed,
};

use tokio::time::Instant;

use super::{
    Mode, Mover, Reasons,
    batches::BATCH_STAYS,
    prepare::{Needs, holder, is_remembered},
};
use crate::{
    batch::end::removal,
    control::{Cancellations, cancellations_key, is_requeued},
    driver::{AttemptsById, Export, ExportedJob, Feature, NewJob, PushOutcome, is_extra},
    ending::{Cause, Ends, Ties},
    error::Result,
    job::{Envelope, QueueName},
    queue::Whereabouts,
};

const PINNED: &str = "an open transaction has dropped a duplicate of it";

/// A job for the target, and its position in the page.
type Pending = (usize, NewJob);

pub(super) struct Pass<'a> {
    mover: &'a Mover,
    queue: &'a QueueName,
    mode: Mode,
    /// The ordering keys of jobs that stay.
    blocked: HashSet<String>,
    /// Whether a job could not be removed. The pass ends, so that no later one overtakes it.
    is_outdated: bool,
    pub(super) removed: u64,
    pub(super) left: Reasons,
}

impl Mover {
    pub(super) async fn pass<'a>(&'a self, queue: &'a QueueName, mode: Mode) -> Result<Pass<'a>> {
        let mut pass = Pass {
            mover: self,
            queue,
            mode,
            blocked: HashSet::new(),
            is_outdated: false,
            removed: 0,
            left: Reasons::default(),
        };

        if !pass.is_over()
            && let Some(mut export) = self.transfer()?.export(queue).await?
        {
            let done = pass.run(&mut *export).await;
            export.end().await;
            done?;
        }

        Ok(pass)
    }
}

impl Pass<'_> {
    fn is_over(&self) -> bool {
        self.is_outdated || self.mover.stop.is_cancelled()
    }

    async fn run(&mut self, export: &mut dyn Export) -> Result<()> {
        while !self.is_over() {
            let page = export.next().await?;
            if page.is_empty() {
                break;
            }

            let read_at = Instant::now();
            let bodies = page.iter().map(|exported| &exported.job.body).collect();
            let bound = self.mover.bound_to_source(bodies).await?;
            let cancelled = self.drop_cancelled(export, &page, &bound).await?;
            let mut pending = self.movable(&page, &cancelled, &bound);
            self.leave_pinned(&page, &mut pending).await?;

            while !pending.is_empty() && !self.is_over() {
                let mut chunk = self.next_chunk(&mut pending);
                let elapsed = read_at.elapsed();
                for (_, job) in &mut chunk {
                    job.delay = job.delay.saturating_sub(elapsed);
                }

                let refused = self.push(export, &page, chunk).await?;
                pending.retain(|(_, job)| !has_key(job, &refused));
                self.blocked.extend(refused);
            }

            // A backend in memory never waits, and would starve the lock and the other queues.
            tokio::task::yield_now().await;
        }

        Ok(())
    }

    /// Removes the jobs that a worker of the source would drop. Returns their positions.
    async fn drop_cancelled(
        &mut self,
        export: &mut dyn Export,
        page: &[ExportedJob],
        bound: &BTreeSet<usize>,
    ) -> Result<Vec<usize>> {
        let source = &self.mover.source;
        let mut cancelled = Vec::new();
        let Some(store) = source.optional_store() else {
            return Ok(cancelled);
        };

        let list: Option<Cancellations> = store.get(&cancellations_key(self.queue)).await?;
        let list = list.unwrap_or_default();

        let mut plain = Vec::new();
        for (at, ExportedJob { job, must_stay, .. }) in page.iter().enumerate() {
            let by_name = match list.by_name_in(&job.body) {
                Some(time) if list.has_requeued => !is_requeued(store, job.id, time).await?,
                time => time.is_some(),
            };
            if *must_stay || !(by_name || list.has_job(job.id)) {
                continue;
            }

            let needs = Needs::of(&job.body);
            let target = &self.mover.target;
            let has_moved = !self.mover.shares_state.load(Relaxed)
                && !bound.contains(&at)
                && target.optional_store().is_some();
            if needs.unknown().is_some() || (needs.batch().is_some() && !has_moved) {
                // A worker drops it, so that the callbacks of its batch go where workers are.
                continue;
            }

            removal::dropped(target, &job.body).await?;
            cancelled.push(at);
            if source.can_look_up() && !needs.requires.is_empty() {
                // This also updates its records.
                source.job(self.queue.as_str(), job.id).cancel().await?;
                self.mover.copy_outcome(&job.body).await?;
                self.removed += 1;
            } else {
                plain.push(at);
            }
        }

        if !cancelled.is_empty() {
            self.remove(export, &plain).await?;

            let ties = |at: &usize| {
                let one = &page[*at];
                let job = &page[*at].job;
                Ties::of_stored(job.id, &job.body, one.has_attempts, job.delay)
            };
            let ends = Ends::new(self.queue, Cause::ByName, plain.iter().map(ties).collect());
            if source.can_look_up() {
                ends.tell(source).await?;
            }

            self.mover
                .count(|report| report.cancelled += cancelled.len() as u64);
        }

        Ok(cancelled)
    }

    /// Returns the jobs of a page that can move, fitted to the target. `cancelled` has sorted
    /// positions, and `bound` those of jobs whose batch stays.
    fn movable(
        &mut self,
        page: &[ExportedJob],
        cancelled: &[usize],
        bound: &BTreeSet<usize>,
    ) -> Vec<Pending> {
        let mut pending = Vec::with_capacity(page.len());
        for (at, exported) in page.iter().enumerate() {
            let job = &exported.job;
            if cancelled.binary_search(&at).is_ok() || has_key(job, &self.blocked) {
                continue;
            }

            if !exported.must_stay {
                match self.mover.prepare(exported, self.mode) {
                    Ok(_) if bound.contains(&at) => self.left.add(job.id, BATCH_STAYS.into()),
                    Ok(job) => {
                        pending.push((at, job));
                        continue;
                    }
                    Err(reason) => self.left.add(job.id, reason),
                }
            }

            // This job stays, so the later jobs of its ordering key stay too. If the target has no
            // ordering keys, they stay anyway.
            if self.mover.target.capabilities().ordering {
                self.blocked.extend(job.ordering_key.clone());
            }
        }

        pending
    }

    /// Leaves a job to a later pass if an open transaction relies on it. In the target, the job
    /// could start before the commit.
    async fn leave_pinned(
        &mut self,
        page: &[ExportedJob],
        pending: &mut Vec<Pending>,
    ) -> Result<()> {
        let source = self.mover.source.driver();
        let Some(routing) = source.routing_for(Feature::Replace) else {
            return Ok(());
        };

        let holders = pending.iter().filter_map(|(at, _)| holder(&page[*at].job));
        let holders = Vec::from_iter(holders);
        if holders.is_empty() {
            return Ok(());
        }

        let mut pinned = HashSet::new();
        for (job, mut may_go) in holders
            .iter()
            .zip(routing.start_holders(&holders, false).await?)
        {
            // Overlapping transactions may pin a busy key all the time, so only a call that waits
            // can get it.
            let waits = !may_go && job.frees_key && pinned.is_empty();
            if waits {
                may_go = routing.start_holders(slice::from_ref(job), true).await? == [true];
            }
            if !may_go {
                pinned.insert(job.id);
            }
        }

        let mut blocked = HashSet::new();
        pending.retain(|(_, job)| {
            let stays = pinned.contains(&job.id) || has_key(job, &blocked);
            blocked.extend(job.ordering_key.clone().filter(|_| stays));
            !stays
        });
        self.blocked.extend(blocked);

        if self.mode == Mode::Backlog {
            (pinned.into_iter()).for_each(|id| self.left.add(id, PINNED.into()));
        }
        Ok(())
    }

    /// Takes the jobs of the next push. A job that a crash could repeat is the last one of its
    /// ordering key, so that it has left the source before the next one can run.
    fn next_chunk(&self, pending: &mut Vec<Pending>) -> Vec<Pending> {
        let mut fits = self.mover.target.capabilities().batch.fitting();
        let mut chunk = Vec::new();
        let mut ended = HashSet::new();

        for (at, job) in mem::take(pending) {
            if has_key(&job, &ended) || !fits(job.body.len()) {
                pending.push((at, job));
                continue;
            }

            // A busy key has many extra jobs, and a further run of one is harmless.
            if !is_remembered(&job) && !is_extra(&job.body) {
                ended.extend(job.ordering_key.clone());
            }
            chunk.push((at, job));
        }

        chunk
    }

    /// Stores jobs in the target and removes them from the source. Returns the ordering keys of
    /// those that were refused.
    async fn push(
        &mut self,
        export: &mut dyn Export,
        page: &[ExportedJob],
        chunk: Vec<Pending>,
    ) -> Result<HashSet<String>> {
        let (positions, jobs): (Vec<_>, Vec<_>) = chunk.into_iter().unzip();
        let delivered = positions
            .iter()
            .map(|at| &page[*at])
            .filter(|one| one.attempts.count > 0);
        let attempts: AttemptsById = delivered
            .map(|one| (one.job.id, one.attempts.clone()))
            .collect();
        let (outcomes, has_attempts) = self.mover.store_jobs(&jobs, &attempts).await?;

        let mut done = Vec::new();
        let mut refused = HashSet::new();
        let mut failed = None;
        let mut duplicates = 0;
        let mut restarted = 0;
        for ((at, job), outcome) in positions.into_iter().zip(&jobs).zip(outcomes) {
            match self.mover.replace_holder(job, &attempts, outcome).await? {
                PushOutcome::Duplicate(holder) if holder != job.id => {
                    tracing::info!(queue = %job.queue, job = %job.id, %holder, "duplicate job dropped");
                    self.end_duplicate(job).await?;
                    duplicates += 1;
                    done.push(at);
                }
                PushOutcome::Stored | PushOutcome::Duplicate(_) => {
                    let is_carried = has_attempts && attempts.contains_key(&job.id);
                    restarted += u64::from(page[at].has_attempts && !is_carried);
                    done.push(at);
                }
                PushOutcome::Refused(error) if error.is_transient() => failed = Some(error),
                PushOutcome::Refused(error) => {
                    self.left.add(job.id, error.to_string());
                    refused.extend(job.ordering_key.clone());
                }
            }
        }

        let removed = self.remove(export, &done).await?;
        self.mover.count(|report| {
            report.jobs += removed.saturating_sub(duplicates);
            report.duplicates += duplicates;
            report.restarted += restarted;
        });

        failed.map_or(Ok(refused), Err)
    }

    /// Tells those who wait for a job in the target that it was dropped as a duplicate: its caller,
    /// its batch or its parent.
    async fn end_duplicate(&self, job: &NewJob) -> Result<()> {
        let target = &self.mover.target;
        let is_awaited =
            |job: &Ties| job.tracked_for.is_some() || job.batch.is_some() || job.parent.is_some();
        let Some(ties) = Envelope::decode(&job.body)
            .ok()
            .map(Ties::of)
            .filter(is_awaited)
        else {
            return Ok(());
        };

        // An interrupted move may have stored the job, which has since started or died and so freed
        // its key.
        if target.whereabouts(self.queue, job.id).await? == Whereabouts::Here {
            return Ok(());
        }

        Ends::new(self.queue, Cause::Duplicate, vec![ties])
            .tell(target)
            .await
    }

    /// Removes jobs from the source, and returns their number. Ends the pass if one could not be
    /// removed.
    async fn remove(&mut self, export: &mut dyn Export, positions: &[usize]) -> Result<u64> {
        if positions.is_empty() {
            return Ok(0);
        }

        let removed = export.remove(positions).await?;
        if removed < positions.len() {
            tracing::warn!(
                queue = %self.queue, jobs = positions.len() - removed,
                "jobs were started or removed in the source while they moved; the target has them too"
            );
            self.is_outdated = true;
        }

        self.removed += removed as u64;
        Ok(removed as u64)
    }
}

fn has_key(job: &NewJob, keys: &HashSet<String>) -> bool {
    job.ordering_key
        .as_ref()
        .is_some_and(|key| keys.contains(key))
}
