//! Purges a queue page by page.
//!
//! The driver's own purge does not say which jobs it has removed, so no listener could be told.
//! Only jobs that were read are removed. It goes through the queue again for each stage of
//! `order.rs` in which it has seen a job.

use std::time::Duration;

use futures_util::future::BoxFuture;

use super::{Cause, Ends, Intention, Stage, Ties, pages::choose, stage_of};
use crate::{
    driver::{
        JobState, QueueShare, Removal, ReserveRequest, Reserved, Settlement, Transfer, Verdict,
    },
    error::{Error, Result},
    job::{QueueName, membership::Role},
    queue::Queue,
    store::Pages,
};

/// The number of jobs per call.
const CHUNK: usize = 500;
/// Up to this many jobs are always read.
const FEW: u64 = 10_000;

/// Returns whether any batch or workflow is kept.
type HasBatches<'a> = &'a (dyn Fn() -> BoxFuture<'a, Result<bool>> + Sync);

struct Purge<'a> {
    queue: &'a Queue,
    name: &'a QueueName,
    started: u64,
    /// When the first page was removed.
    recorded: Option<u64>,
    purged: u64,
    /// The last stage whose jobs are removed in this round.
    stage: Stage,
    /// The earliest later stage in which the purge has seen a job.
    next_stage: Option<Stage>,
}

/// Removes the waiting jobs of a queue, and returns their number.
pub(crate) async fn purge(
    queue: &Queue,
    name: &QueueName,
    has_batches: HasBatches<'_>,
) -> Result<u64> {
    if queue.can_look_up() {
        return remove_all(queue, name, has_batches).await;
    }

    // A backend that cannot list its jobs cannot tell an empty queue from one whose jobs are out of
    // reach. Its counts can, although they lag.
    let inspect = queue.driver_inspect()?;
    let before = inspect.stats(name).await?;
    let purged = remove_all(queue, name, has_batches).await?;
    let after = inspect.stats(name).await?;

    let blocked = if queue.capabilities().ordering && before.running > 0 {
        after.ready.min(before.ready.saturating_sub(purged))
    } else {
        0
    };
    let reason = match (after.scheduled, blocked) {
        (0, 0) => return Ok(purged),
        (0, _) => {
            "they wait behind running jobs with their ordering keys; pause the queue, and purge it again when those have ended"
        }
        _ => {
            "delayed jobs cannot be received; pause the queue, and purge it again when they are due"
        }
    };

    Err(Error::NotPurged {
        queue: name.to_string(),
        purged,
        left: after.scheduled + blocked,
        reason,
    })
}

/// Uses the driver's own purge only if `has_batches` is false, since a batch would wait forever for
/// the members that it removes.
async fn remove_all(queue: &Queue, name: &QueueName, has_batches: HasBatches<'_>) -> Result<u64> {
    let inspect = queue.driver_inspect()?;
    if queue.optional_store().is_none() {
        return inspect.purge(name).await;
    }

    let started = queue.now_millis();
    let stats = inspect.quick_stats(name).await?.stats;
    let is_large = stats.ready + stats.scheduled > FEW;
    let mut purge = Purge {
        queue,
        name,
        started,
        recorded: None,
        purged: 0,
        stage: Stage::Ready,
        next_stage: None,
    };

    if queue.can_look_up() {
        return match purge.by_reading(has_batches).await {
            // A backend that is full refuses intentions, and a purge is the remedy.
            Err(error) if is_large && has_batches().await.is_ok_and(|has_any| !has_any) => {
                tracing::warn!(%error, queue = %name, "purging the rest of a queue without storing the outcomes of its jobs");
                Ok(purge.purged + inspect.purge(name).await?)
            }
            done => done.map(|()| purge.purged),
        };
    }

    if (is_large || stats.scheduled > 0) && !has_batches().await? {
        return inspect.purge(name).await;
    }
    if stats.scheduled > 0 {
        return Err(
            queue.unsupported("purging a queue with delayed jobs, which cannot be received")
        );
    }

    purge.by_reserving(stats.ready).await.map(|()| purge.purged)
}

impl Purge<'_> {
    async fn intend(&self, jobs: Vec<Ties>) -> Result<Intention> {
        Intention::store(self.queue, Ends::new(self.name, Cause::Purged, jobs)).await
    }

    /// Returns whether a job stays because this purge, or one beside it, may have released it, such
    /// as the callback of a purged batch.
    fn is_released(&self, job: &Ties) -> bool {
        let is_dependent =
            (job.batch.as_ref()).is_some_and(|of| matches!(of.role, Role::Dependent(_)));

        // A job of the millisecond in which the purge has started may be older, so it only stays if
        // a removal has preceded it.
        let is_later =
            job.enqueued_at > self.started || self.recorded.is_some_and(|at| job.enqueued_at >= at);

        is_dependent && is_later
    }

    /// Returns whether a job is left to a later stage, and notes that.
    fn postpones(&mut self, job: &Ties, is_ready: bool) -> bool {
        let stage = stage_of(job.job.as_deref(), is_ready);
        if stage > self.stage {
            self.next_stage = Some(self.next_stage.map_or(stage, |next| next.min(stage)));
        }
        stage > self.stage
    }

    /// Removes the packed jobs that wait for their workflows, which cancels those.
    async fn remove_unpacked(&mut self) -> Result<()> {
        let (queue, name) = (self.queue, self.name);
        let peek = |page| queue.packed_jobs(name, JobState::Scheduled, page);

        let mut pages = Pages::of(CHUNK);
        while let Some(listed) = pages.next(&peek).await? {
            let mut jobs = Vec::from_iter(listed.iter().map(Ties::of_listed));
            jobs.retain(|job| stage_of(job.job.as_deref(), false) == Stage::Unpacked);
            jobs.retain(|job| !self.is_released(job));

            // The newest first, since the oldest job of an ordering key blocks the others.
            jobs.reverse();
            self.remove(jobs).await?;
        }
        Ok(())
    }

    async fn by_reading(&mut self, has_batches: HasBatches<'_>) -> Result<()> {
        // The first stage reads only the scheduled jobs, so that it costs no pass over a backlog.
        if has_batches().await? {
            self.remove_unpacked().await?;
        }

        loop {
            if let Some(transfer) = self.queue.driver().transfer() {
                while self.pass(transfer).await? {}
            }
            // A pass may end early when a worker takes one of its jobs.
            while self.one_by_one().await? {}

            match self.next_stage.take() {
                Some(stage) => self.stage = stage,
                None => return Ok(()),
            }
        }
    }

    /// Removes the jobs that one pass finds. Returns whether it may have missed some. Ends although
    /// producers continue.
    async fn pass(&mut self, transfer: &dyn Transfer) -> Result<bool> {
        let Some(mut export) = transfer.export(self.name).await? else {
            return Ok(false);
        };

        let mut has_older = false;
        loop {
            let page = export.next().await?;
            if page.is_empty() {
                break;
            }

            let (positions, jobs) = choose(&page, |job, is_ready| {
                !self.is_released(job) && !self.postpones(job, is_ready)
            });
            if jobs.is_empty() {
                continue;
            }

            let is_older = jobs.iter().any(|job| job.enqueued_at <= self.started);
            let mut intention = self.intend(jobs).await?;
            let removed = intention.remove_from(&mut *export, &positions).await?;
            self.tell(intention, removed).await?;
            has_older |= is_older && removed > 0;
        }

        export.end().await;
        Ok(has_older)
    }

    /// Removes the waiting jobs that a listing finds, with a call for each. Returns whether it has
    /// removed any.
    async fn one_by_one(&mut self) -> Result<bool> {
        let before = self.purged;
        let inspect = self.queue.driver_inspect()?;

        for state in [JobState::Scheduled, JobState::Ready] {
            let mut pages = Pages::of(CHUNK);
            while let Some(listed) = pages
                .next(|page| inspect.peek(self.name, state, page))
                .await?
            {
                let mut jobs = Vec::from_iter(listed.iter().map(Ties::of_listed));
                jobs.retain(|job| job.enqueued_at <= self.started && !self.is_released(job));
                // Ends although producers continue.
                if state == JobState::Ready && jobs.is_empty() {
                    break;
                }

                jobs.retain(|job| !self.postpones(job, state == JobState::Ready));
                self.remove(jobs).await?;
            }
        }

        Ok(self.purged > before)
    }

    async fn remove(&mut self, jobs: Vec<Ties>) -> Result<()> {
        let mut intention = self.intend(jobs).await?;
        let mut removals = intention.remove().await?;
        removals.retain(|removal| matches!(removal, Removal::Removed(_)));
        self.tell(intention, removals.len()).await
    }

    async fn tell(&mut self, intention: Intention, removed: usize) -> Result<()> {
        self.purged += removed as u64;
        if removed > 0 {
            self.recorded.get_or_insert(self.queue.now_millis());
        }
        intention.tell().await
    }

    /// Purges by reserving and acknowledging jobs, for a backend that shows jobs only to the caller
    /// that reserves them.
    async fn by_reserving(&mut self, ready: u64) -> Result<()> {
        let mut with_members = Vec::new();
        let mut kept = Vec::new();
        let mut is_done = false;

        while !is_done {
            let share = QueueShare::new(self.name.clone(), CHUNK);
            let mut request = ReserveRequest::new(vec![share], CHUNK, Duration::from_secs(60));
            // Counts are approximate, and so is the answer to a call that does not wait.
            request.wait = Duration::from_secs(1);
            let reserved = self.queue.driver().reserve(request).await?;
            if reserved.is_empty() {
                break;
            }

            let mut jobs = Vec::new();
            let mut acks = Vec::new();
            for Reserved { lease, body, .. } in reserved {
                let job = Ties::of_stored(lease.id, &body, false, Duration::ZERO);
                if self.is_released(&job) {
                    // It stays reserved until the end, so that the next calls get other jobs.
                    let verdict = Verdict::Release {
                        delay: Duration::ZERO,
                    };
                    kept.push(Settlement { lease, verdict });
                } else {
                    jobs.push(job);
                    let verdict = Verdict::Ack;
                    acks.push(Settlement { lease, verdict });
                }
            }

            self.purged += jobs.len() as u64;
            // Ends although producers continue.
            is_done = self.purged >= ready && jobs.iter().all(|job| job.enqueued_at > self.started);
            if jobs.is_empty() {
                continue;
            }

            let mut intention = self.intend(jobs).await?;
            self.queue.driver().settle(acks).await?;

            let jobs = &mut intention.ends.jobs;
            if jobs.iter().all(|job| job.batch.is_none()) {
                intention.tell().await?;
                continue;
            }

            if self.queue.config().finished.keep.is_none() {
                // A packed job needs its payload to cancel its workflow.
                let members = jobs.iter_mut().filter(|job| job.packed.is_none());
                members.for_each(|job| job.job = None);
            }
            with_members.push(intention);
        }

        // Batches learn of their purged members only now, so that their callbacks are not purged as
        // well.
        for intention in with_members {
            intention.tell().await?;
        }
        if !kept.is_empty() {
            self.queue.driver().settle(kept).await?;
        }
        Ok(())
    }
}
