//! Finds the [suspects](super) on a backend that counts deliveries, and not how they ended.
//!
//! A job that fails its last attempt becomes a dead letter. So one that is delivered once more has
//! lost its worker, and repeats that attempt alone. Running every last attempt alone would let
//! ordinary failures hold up healthy workers.

use crate::{context::RunningJob, worker::Shared};

/// How many deliveries beyond `max_attempts` a job may have if the backend counts released jobs as
/// attempts. A day without a handler takes 17 of them, since each pause is as long as all previous
/// ones together.
const GIVEN_BACK: u32 = 20;
/// How many of the `GIVEN_BACK` deliveries are kept for running the job alone. A suspect also
/// spends a delivery when it is released for another suspect.
const ALONE: u32 = 6;

/// Returns how many deliveries a suspect may have. `None` for any other job.
pub(super) fn limit_of_suspect(shared: &Shared, job: &RunningJob) -> Option<u32> {
    if job.attempt() <= 1 {
        return None;
    }

    *job.delivery_limit.get_or_init(|| {
        let most = max_attempts(shared, job)?;
        let workers = shared.settings.max_lost_workers;

        let (ordinary, limit) = if !shared.queue.capabilities().release_without_attempt {
            // One delivery for each time that the wait has doubled.
            let spare = GIVEN_BACK.max(job.lease().id.age().as_secs().max(1).ilog2() + 3);
            let limit = most.saturating_add(spare);
            (limit - ALONE, limit)
        } else if workers > 1 {
            (most, most.saturating_add(1).max(workers))
        } else {
            (most, most)
        };

        (job.attempt() > ordinary).then_some(limit)
    })
}

/// `None` if this worker cannot run the job.
fn max_attempts(shared: &Shared, job: &RunningJob) -> Option<u32> {
    let queue = &job.lease().queue;
    let job = job.envelope().ok();
    let job = job.filter(|job| job.not_understood().is_none())?;
    shared.run.handler_of(&job.name, queue)?;
    let json = shared.queue.codecs().open(&job).ok()?;

    let of_type = match job.max_attempts {
        Some(_) if job.from_type.is_none() => None,
        _ => shared.run.registry.options(&job, json.as_deref()),
    };
    let options = job.options_of_runs(of_type);
    let (_, most) = shared
        .settings
        .retry_of(options.retry, options.max_attempts);

    // If a deploy has lowered the limit, the deliveries beyond it have not lost their workers.
    Some(most.max(job.max_attempts.unwrap_or_default()))
}
