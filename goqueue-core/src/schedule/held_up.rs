//! Finds the schedules that leave out their times because their last job waits for a retry.

use std::time::Duration;

use super::{Overlap, ScheduleInfo};
use crate::{
    backlog::few_at_a_time,
    driver::PageRequest,
    error::Result,
    job::{JobId, QueueName},
    queue::Queue,
    select::State,
    sorted::Order,
};

/// How many schedules are read, by name, and how many of their jobs are looked up.
const SCHEDULES: usize = 1_000;
const LOOKUPS: usize = 50;

/// A schedule that does not run until its last job has ended.
#[derive(Clone, Debug)]
pub struct HeldUp {
    /// The name of the schedule.
    pub schedule: String,
    /// The queue of the job.
    pub queue: QueueName,
    /// The id of the job.
    pub job: JobId,
    /// The attempts that the job has had.
    pub attempts: u32,
    /// The time until its next attempt.
    pub retry_in: Duration,
}

/// Returns whether a time of the schedule has passed since its last job.
fn is_skipping(schedule: &ScheduleInfo, now: u64) -> bool {
    let following = || schedule.schedule.timetable().ok()?.next(schedule.last_run?);
    let may_skip = !schedule.is_paused && schedule.schedule.overlap_policy() == Overlap::Skip;
    may_skip && following().is_some_and(|at| at <= now)
}

impl Queue {
    /// Returns the schedules that wait for a retry, the longest wait first. Empty if the backend cannot tell.
    #[doc(hidden)]
    pub async fn held_up_schedules(&self) -> Result<Vec<HeldUp>> {
        let Some(store) = self.optional_store().filter(|_| self.can_look_up()) else {
            return Ok(Vec::new());
        };
        let first = PageRequest {
            limit: SCHEDULES,
            after: None,
        };
        let (page, now) = (self.schedules_page("", first).await?, store.now().await?);
        let mut all = page.items;
        // Schedules that are set at run time must not push the declared ones off the page.
        if page.next.is_some() {
            all.retain(|one| one.job.is_some());
            all.extend(self.declared_schedules().await?);
        }
        all.retain(|one| is_skipping(one, now));
        all.order_by_key(|one| one.last_run);
        let checks = all.into_iter().take(LOOKUPS).map(|one| self.held_up(one));
        let found = few_at_a_time(Vec::from_iter(checks)).await?;
        Ok(found.into_iter().flatten().collect())
    }

    async fn held_up(&self, schedule: ScheduleInfo) -> Result<Option<HeldUp>> {
        let Some((queue, job)) = schedule.last_job else {
            return Ok(None);
        };
        let found = self.job(queue.as_str(), job).info().await?;
        let retrying = found.filter(|info| State::of(info) == State::Retrying);
        Ok(retrying.map(|info| HeldUp {
            schedule: schedule.name,
            queue,
            job,
            attempts: info.attempts,
            retry_in: info.due_in,
        }))
    }
}
