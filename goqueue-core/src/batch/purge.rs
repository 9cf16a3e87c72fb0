//! Purges a queue that may have members of batches.
//!
//! The driver's own purge would also remove a member that arrives or becomes due at that moment, and its batch would wait for
//! it. So only jobs that were read are removed.

use std::time::Duration;

use super::removal::{Announced, has_batches, members_among};
use crate::{
    driver::{
        ExportedJob, Inspect, JobInfo, JobState, QueueShare, Removal, ReserveRequest, Settlement,
        Transfer, Verdict,
    },
    error::Result,
    job::{Envelope, JobId, QueueName, membership::Role},
    queue::Queue,
    store::Pages,
    system::now_millis,
};

/// The number of jobs per call.
const CHUNK: usize = 500;
/// Up to this many jobs are read even if there is no batch, since the first one may be created just then.
const FEW: u64 = 10_000;
/// The reason of a finished job that was purged.
const PURGED: &str = "purged from its queue";

struct Purge<'a> {
    queue: &'a Queue,
    inspect: &'a dyn Inspect,
    name: &'a QueueName,
    started: u64,
    /// When the first page was done.
    recorded: Option<u64>,
    purged: u64,
}

pub(crate) async fn purge(queue: &Queue, inspect: &dyn Inspect, name: &QueueName) -> Result<u64> {
    let Some(store) = queue.optional_store() else {
        return inspect.purge(name).await;
    };
    let (started, stats) = (now_millis(), inspect.quick_stats(name).await?.stats);
    let can_list = queue.can_look_up();
    let can_read_all = can_list || stats.scheduled == 0;
    if (stats.ready + stats.scheduled > FEW || !can_read_all) && !has_batches(store).await? {
        return inspect.purge(name).await;
    }
    let mut purge = Purge {
        queue,
        inspect,
        name,
        started,
        recorded: None,
        purged: 0,
    };
    match queue.driver().transfer() {
        _ if !can_read_all => {
            return Err(
                queue.unsupported("purging a queue with delayed jobs, which cannot be received")
            );
        }
        _ if !can_list => purge.by_reserving(stats.ready).await?,
        Some(transfer) => {
            while purge.pass(transfer).await? {}
            // A pass may end early when a worker takes one of its jobs.
            while purge.one_by_one().await? {}
        }
        None => purge.by_listing().await?,
    }
    Ok(purge.purged)
}

impl Purge<'_> {
    async fn announce<'j>(&self, jobs: impl Iterator<Item = &'j Envelope>) -> Result<Announced> {
        let members = members_among(self.queue, Vec::from_iter(jobs)).await?;
        Announced::new(self.queue, self.name, members).await
    }

    /// Returns whether a job stays because the purge itself may have released it, such as the callback of a purged batch.
    fn is_released(&self, job: &Envelope) -> bool {
        let is_dependent = job
            .batch
            .as_ref()
            .is_some_and(|of| matches!(of.role, Role::Dependent(_)));
        is_dependent && self.recorded.is_some_and(|at| job.enqueued_at >= at)
    }

    /// Removes the jobs that one pass finds. Returns whether it may have missed some. Ends although producers continue.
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
            let decode =
                |(at, one): (usize, &ExportedJob)| (at, Envelope::decode(&one.job.body).ok());
            let mut jobs: Vec<_> = page
                .iter()
                .enumerate()
                .filter(|(_, one)| !one.must_stay)
                .map(decode)
                .collect();
            jobs.retain(|(_, job)| !job.as_ref().is_some_and(|job| self.is_released(job)));
            let announced = self.announce(jobs.iter().flat_map(|(_, job)| job)).await?;
            // `Export::remove` would end the holds of their keys.
            let has_hold =
                |job: &Option<Envelope>| job.as_ref().is_some_and(|job| job.unique_for.is_some());
            let positions = Vec::from_iter(
                jobs.iter()
                    .filter(|(_, job)| !has_hold(job))
                    .map(|(at, _)| *at),
            );
            let mut removed = if positions.is_empty() {
                0
            } else {
                export.remove(&positions).await?
            };
            let exported = jobs.iter().filter(|(_, job)| !has_hold(job));
            let exported = Vec::from_iter(exported.flat_map(|(_, job)| job));
            self.finish(exported, removed == positions.len()).await?;
            for (at, _) in jobs.iter().filter(|(_, job)| has_hold(job)) {
                removed += usize::from(self.remove(page[*at].job.id).await?);
            }
            let is_older = |job: &Option<Envelope>| {
                job.as_ref()
                    .is_none_or(|job| job.enqueued_at <= self.started)
            };
            has_older |= removed > 0 && jobs.iter().any(|(_, job)| is_older(job));
            self.purged += removed as u64;
            self.recorded.get_or_insert_with(now_millis);
            announced.record(removed == jobs.len()).await?;
        }
        export.end().await;
        Ok(has_older)
    }

    /// Removes the waiting jobs that a listing finds, with a call for each. Returns whether it has removed any.
    async fn one_by_one(&mut self) -> Result<bool> {
        let before = self.purged;
        for state in [JobState::Scheduled, JobState::Ready] {
            let mut pages = Pages::of(CHUNK);
            while let Some(listed) = pages
                .next(|page| self.inspect.peek(self.name, state, page))
                .await?
            {
                let decode = |job: &JobInfo| (job.id, Envelope::decode(&job.body).ok());
                let mut jobs = Vec::from_iter(listed.iter().map(decode));
                let is_new =
                    |job: &Envelope| job.enqueued_at > self.started || self.is_released(job);
                jobs.retain(|(_, job)| !job.as_ref().is_some_and(is_new));
                let announced = self.announce(jobs.iter().flat_map(|(_, job)| job)).await?;
                for (id, _) in &jobs {
                    self.purged += u64::from(self.remove(*id).await?);
                }
                self.recorded.get_or_insert_with(now_millis);
                announced.record(false).await?;
                // Ends although producers continue.
                if state == JobState::Ready && jobs.is_empty() {
                    break;
                }
            }
        }
        Ok(self.purged > before)
    }

    async fn remove(&self, id: JobId) -> Result<bool> {
        let Removal::Removed(body) = self.inspect.remove(self.name, id).await? else {
            return Ok(false);
        };
        let job = Envelope::decode(&body).ok();
        self.finish(Vec::from_iter(&job), true).await?;
        Ok(true)
    }

    /// Stores jobs as finished. Unless `has_all` were removed, it leaves out those that a worker has taken.
    async fn finish(&self, mut jobs: Vec<&Envelope>, has_all: bool) -> Result<()> {
        if !has_all && self.queue.keeps_finished() {
            let mut taken = Vec::new();
            for job in &jobs {
                taken.extend(self.inspect.job(self.name, job.id).await?.map(|job| job.id));
            }
            let ids = Vec::from_iter(jobs.iter().map(|job| job.id));
            let ended = self.queue.finished_jobs(&ids).await.unwrap_or_default();
            taken.extend(ended.iter().map(|job| job.id));
            jobs.retain(|job| !taken.contains(&job.id));
        }
        self.queue.finish_waiting(self.name, &jobs, PURGED).await;
        Ok(())
    }

    /// For a driver that cannot export jobs. This may miss a member, which then counts as missing at the deadline.
    async fn by_listing(&mut self) -> Result<()> {
        let mut ends = Vec::new();
        // In the order in which jobs move, so that few are missed.
        for state in [JobState::Scheduled, JobState::Ready, JobState::Running] {
            let mut pages = Pages::of(CHUNK);
            while let Some(listed) = pages
                .next(|page| self.inspect.peek(self.name, state, page))
                .await?
            {
                let jobs =
                    Vec::from_iter(listed.iter().flat_map(|job| Envelope::decode(&job.body)));
                ends.push((self.announce(jobs.iter()).await?, false));
            }
        }
        self.purged = self.inspect.purge(self.name).await?;
        record(&mut ends).await
    }

    /// For a backend that shows jobs only to the caller that reserves them.
    async fn by_reserving(&mut self, ready: u64) -> Result<()> {
        let (mut ends, mut is_done) = (Vec::new(), false);
        while !is_done {
            let share = QueueShare::new(self.name.clone(), CHUNK);
            let mut request = ReserveRequest::new(vec![share], CHUNK, Duration::from_secs(60));
            // Counts are approximate, and so is the answer to a call that does not wait.
            request.wait = Duration::from_secs(1);
            let reserved = self.queue.driver().reserve(request).await?;
            if reserved.is_empty() {
                break;
            }
            self.purged += reserved.len() as u64;
            let jobs = Vec::from_iter(reserved.iter().flat_map(|job| Envelope::decode(&job.body)));
            // Ends although producers continue.
            is_done = self.purged >= ready && jobs.iter().all(|job| job.enqueued_at > self.started);
            ends.push((self.announce(jobs.iter()).await?, true));
            let ack = |lease| Settlement {
                lease,
                verdict: Verdict::Ack,
            };
            self.queue
                .driver()
                .settle(reserved.into_iter().map(|job| ack(job.lease)).collect())
                .await?;
            self.finish(Vec::from_iter(&jobs), true).await?;
        }
        // Afterwards, so that the callbacks are not purged as well.
        record(&mut ends).await
    }
}

async fn record(ends: &mut Vec<(Announced, bool)>) -> Result<()> {
    for (announced, has_all) in ends.drain(..) {
        announced.record(has_all).await?;
    }
    Ok(())
}
