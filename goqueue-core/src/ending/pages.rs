//! Ends the jobs of a queue page by page, with one removal for each page. That is much faster than
//! workers can take them.

use super::{Cause, Ends, Intention, Stage, Ties, order::takes_turns, stage_of};
use crate::{
    driver::ExportedJob,
    error::Result,
    job::{JobId, QueueName},
    queue::Queue,
};

/// One call removes this many jobs, or a quarter of the chosen ones if that is more. Its caller can
/// be interrupted between two calls, but each reads the queue from its start.
const PER_CALL: usize = 5_000;
/// A pass is made if the queue has at most this many jobs for each chosen one.
const SPARSEST: u64 = 10;
/// Fewer jobs are not worth a pass.
pub(crate) const FEW_JOBS: usize = 100;

/// Returns the positions and the ties of the waiting jobs on a page that `is_meant` accepts. Its
/// second argument says whether the job is due.
pub(super) fn choose(
    page: &[ExportedJob],
    mut is_meant: impl FnMut(&Ties, bool) -> bool,
) -> (Vec<usize>, Vec<Ties>) {
    let mut positions = Vec::new();
    let mut jobs = Vec::new();

    for (at, one) in page.iter().enumerate().filter(|(_, one)| !one.must_stay) {
        let job = &one.job;
        let ties = Ties::of_stored(job.id, &job.body, one.has_attempts, job.delay);
        if is_meant(&ties, job.delay.is_zero()) {
            positions.push(at);
            jobs.push(ties);
        }
    }

    (positions, jobs)
}

impl Queue {
    /// Cancels some of `count` jobs of one stage (see `order.rs`) as a purge would, and returns
    /// their ids. Only does so if they are at least a tenth of their queue, since a pass reads the
    /// other jobs too, and makes Redis drop its index of ids.
    ///
    /// A pass removes the oldest jobs first, which could start a blocked job or fail a parent. So
    /// it leaves children, and jobs with an ordering key or a group, to the caller.
    pub(crate) async fn cancel_pages(
        &self,
        name: &QueueName,
        (stage, count): (u8, usize),
        is_chosen: &(dyn Fn(JobId) -> bool + Sync),
    ) -> Result<Vec<JobId>> {
        let mut cancelled = Vec::new();
        let applies = stage <= Stage::Waiting as u8 && count >= FEW_JOBS && self.can_look_up();
        let Some(transfer) = self.driver().transfer().filter(|_| applies) else {
            return Ok(cancelled);
        };

        let stats = self.driver_inspect()?.quick_stats(name).await?.stats;
        if stats.ready + stats.scheduled > SPARSEST * count as u64 {
            return Ok(cancelled);
        }

        let Some(mut export) = transfer.export(name).await? else {
            return Ok(cancelled);
        };

        let is_meant = |ties: &Ties, is_ready| {
            let job = ties.job.as_deref();
            is_chosen(ties.id) && !takes_turns(job) && stage_of(job, is_ready) as u8 <= stage
        };
        let most = count.min(PER_CALL.max(count / 4));
        // Producers may add jobs as fast as the pass reads them.
        let mut unread = SPARSEST as usize * count;

        while cancelled.len() < most && unread > 0 {
            let page = export.next().await?;
            if page.is_empty() {
                break;
            }

            unread = unread.saturating_sub(page.len());
            let (positions, jobs) = choose(&page, is_meant);
            if jobs.is_empty() {
                continue;
            }

            let ends = Ends::new(name, Cause::Cancelled, jobs);
            let mut intention = Intention::store(self, ends).await?;
            intention.remove_from(&mut *export, &positions).await?;
            cancelled.extend(intention.ends.jobs.iter().map(|job| job.id));
            intention.tell().await?;
        }

        export.end().await;
        Ok(cancelled)
    }
}
