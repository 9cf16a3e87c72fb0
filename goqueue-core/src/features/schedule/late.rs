//! Finds the schedules that have missed a time.

use super::{Overlap, ScheduleInfo};
use crate::{
    backlog::few_at_a_time,
    driver::{JobInfo, PageRequest},
    error::{Result, capability},
    job::QueueName,
    queue::Queue,
};

/// How many schedules are read, by name, and how many of their jobs are looked up.
const SCHEDULES: usize = 1_000;
const LOOKUPS: usize = 50;

/// The schedules that have missed a time. Times are in milliseconds.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct LateSchedules {
    /// Schedules that no worker has fired, each with how long it has been due. The longest first.
    pub overdue: Vec<(ScheduleInfo, u64)>,
    /// Schedules that skip their times, since their last job has not ended.
    pub held_up: Vec<HeldUp>,
    /// Whether there were too many to check all.
    pub is_partial: bool,
}

/// A schedule that does not run until its last job has ended.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct HeldUp {
    /// The name of the schedule.
    pub schedule: String,
    /// The queue of the job.
    pub queue: QueueName,
    /// The job.
    pub job: JobInfo,
    /// How many milliseconds ago it skipped the first time.
    pub late_by: u64,
}

/// Returns how long ago the time after the last job was, if the schedule may have skipped it.
fn skipping_for(schedule: &ScheduleInfo, now: u64) -> Option<u64> {
    if schedule.is_paused || schedule.schedule.overlap != Overlap::Skip {
        return None;
    }
    let timetable = schedule.schedule.timetable().ok()?;
    now.checked_sub(timetable.next(schedule.last_run?)?)
}

impl Queue {
    /// Returns the schedules that have missed a time. None is held up if the backend cannot look
    /// up jobs.
    ///
    /// # Errors
    /// As for [`schedules_page`](Self::schedules_page).
    pub async fn late_schedules(&self) -> Result<LateSchedules> {
        let page = self.schedules_page("", PageRequest::first(SCHEDULES));
        let page = page.await?;
        let mut late = LateSchedules {
            is_partial: page.next.is_some(),
            ..LateSchedules::default()
        };
        let mut all = page.items;
        if all.is_empty() {
            return Ok(late);
        }

        // Schedules that are set at run time must not push the declared ones off the page.
        if late.is_partial {
            all.retain(|one| one.job.is_some());
            all.extend(self.declared_schedules().await?);
        }
        let now = self.store(capability::SCHEDULES)?.now().await?;

        all.sort_by_key(|one| one.next);
        let overdue = |one: &ScheduleInfo| {
            let due_for = now.checked_sub(one.next?)?;
            Some((one.clone(), due_for))
        };
        late.overdue = all.iter().filter_map(overdue).collect();

        if self.can_look_up() {
            all.sort_by_key(|one| one.last_run);
            let skipping = |one| Some(self.held_up(one, skipping_for(one, now)?));
            let mut lookups = Vec::from_iter(all.iter().filter_map(skipping));
            late.is_partial |= lookups.len() > LOOKUPS;
            lookups.truncate(LOOKUPS);

            let found = few_at_a_time(lookups).await?;
            late.held_up = found.into_iter().flatten().collect();
        }

        Ok(late)
    }

    async fn held_up(&self, schedule: &ScheduleInfo, late_by: u64) -> Result<Option<HeldUp>> {
        let Some((queue, id)) = &schedule.last_job else {
            return Ok(None);
        };

        let found = self.job(queue.as_str(), *id).info().await?;
        Ok(found.map(|job| HeldUp {
            schedule: schedule.name.clone(),
            queue: queue.clone(),
            job,
            late_by,
        }))
    }
}
