//! Finds out whether the last job of a schedule is in the way of the next.

use serde_json::value::RawValue;

use super::{
    LastJob,
    fire::{Firing, Form},
    record::job_id,
    timetable::Timetable,
};
use crate::{
    driver::{JobInfo, JobState},
    error::Result,
    job::Envelope,
    outcome::JobStatus,
};

/// The time after which a job no longer counts as running if the backend cannot tell, in
/// milliseconds.
pub(super) const FORGET_UNKNOWN: u64 = 24 * 3_600_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    /// It has ended, or no worker can run it.
    Over,
    /// It waits or runs, and its last run has not failed.
    Busy,
    /// Its last run has failed.
    Retrying { is_due: bool },
}

pub(super) async fn state(firing: &Firing<'_>, job: &LastJob, form: Form<'_>) -> Result<State> {
    let queue = firing.queue;
    let last = queue.job(job.queue.as_str(), job.id);
    // In the usual case the job is done, and all schedules share this read.
    if last.outcome().await? == Some(JobStatus::Done) {
        return Ok(State::Over);
    }

    let _permit = firing.single_calls.acquire().await;
    let is_live = match last.status().await? {
        JobStatus::Unknown => firing.now < job.since.max(job.slot).saturating_add(FORGET_UNKNOWN),
        status => !status.has_ended(),
    };
    if !is_live {
        return Ok(State::Over);
    }
    if !queue.can_look_up() {
        return Ok(State::Busy);
    }

    Ok(match last.info().await? {
        Some(info) if is_outdated(firing, &info, form).await? => State::Over,
        Some(info) if info.last_error.is_some() => State::Retrying {
            is_due: info.state != JobState::Scheduled,
        },
        _ => State::Busy,
    })
}

/// Returns the job that the last one waits behind, if it finds one, and notes how far it has looked.
pub(super) async fn first_ahead(
    firing: &Firing<'_>,
    name: &str,
    last: &mut LastJob,
    timetable: &Timetable,
) -> Result<Option<JobInfo>> {
    const MOST_LOOKUPS: usize = 50;

    let _permit = firing.single_calls.acquire().await;
    for _ in 0..MOST_LOOKUPS {
        let Some(time) = last.behind else { break };
        let job = firing.queue.job(last.queue.as_str(), job_id(name, time));
        if let Some(info) = job.info().await? {
            return Ok(Some(info));
        }
        last.behind = timetable.next(time).filter(|next| *next < last.slot);
    }
    Ok(None)
}

/// Returns whether the last job waits in a former form that workers cannot run, as after a
/// rollback. The schedule would otherwise skip its times until that job dies.
async fn is_outdated(firing: &Firing<'_>, last: &JobInfo, form: Form<'_>) -> Result<bool> {
    let queue = firing.queue;
    let job = Envelope::decode(&last.body).ok();
    let Some(job) = job.filter(|job| last.state != JobState::Running && !job.is_packed()) else {
        return Ok(false);
    };
    let Ok(payload) = queue.payload_of(&job) else {
        return Ok(false);
    };

    match form {
        Form::Declared(can_read) => Ok(!can_read(&job.name, payload.get())),
        Form::Set(next) => {
            let has_payload = |own: Box<RawValue>| own.get() == payload.get();
            if next.name == job.name && queue.payload_of(next).is_ok_and(has_payload) {
                return Ok(false);
            }

            // This worker may not have the type, so it asks the others.
            let fleet = queue.fleet().await?;
            let lacks_handler = fleet.without_handler.contains(&job.name);
            Ok(lacks_handler || fleet.unreadable.contains_key(&job.name))
        }
    }
}
