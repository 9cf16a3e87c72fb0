//! Options that may keep a delivered job from starting: `replace` and `group_rate`.

use super::{
    admission::{Admission, WITHOUT_STORE},
    decision::Decision,
};
use crate::{
    context::JobContext, dead_letter::DeadReason, error::Result, group_rate, job::parse_group_rate,
    queue::Queue, telemetry::JobOutcome,
};

pub(super) fn need_check(context: &JobContext) -> bool {
    let job = context.envelope();
    job.is_debounced || job.group.as_ref().is_some_and(|group| group.rate.is_some())
}

/// Returns `None` if the job may start.
pub(super) async fn check(queue: &Queue, context: &JobContext) -> Option<Admission> {
    let refusal = queue.within_deadline("check a job", refusal(queue, context));
    refusal.await.unwrap_or_else(|error| {
        tracing::warn!(%error, job = %context.id(), "failed to check whether a job may start; postponing it");
        Some(Admission::InTurn(WITHOUT_STORE))
    })
}

/// Ends a job that was replaced while it ran. Its retry or snooze would block the new job.
pub(super) async fn after_run(queue: &Queue, context: &JobContext, decision: Decision) -> Decision {
    let job = context.envelope();
    if !job.is_debounced
        || !matches!(
            decision.outcome,
            JobOutcome::Retried(_) | JobOutcome::Snoozed(_)
        )
    {
        return decision;
    }
    let is_replaced = Box::pin(queue.within_deadline("check a job", queue.is_replaced(job)));
    // After an error, the job is checked again while it waits.
    if !is_replaced.await.unwrap_or(false) {
        return decision;
    }
    tracing::info!(job = %job.id, name = job.name, "job was replaced; not running it again");
    Decision {
        error: decision.error,
        ..Decision::cancelled()
    }
}

async fn refusal(queue: &Queue, context: &JobContext) -> Result<Option<Admission>> {
    let job = context.envelope();
    // It was running when it was replaced, and its retries or snoozes would block the new job.
    if queue.is_replaced(job).await? {
        tracing::info!(job = %job.id, name = job.name, "job was replaced; not running it");
        return Ok(Some(Admission::Never(Decision::cancelled())));
    }
    let group = job.group.as_ref();
    let Some((key, rate)) = group.and_then(|group| Some((&group.key, group.rate.as_ref()?))) else {
        return Ok(None);
    };
    Ok(match parse_group_rate(rate) {
        Ok(rate) => group_rate::start(queue.store("group_rate")?, job, key, rate)
            .await?
            .map(Admission::InTurn),
        Err(error) => Some(Admission::Never(Decision::dead(
            DeadReason::Undecodable,
            error.to_string(),
        ))),
    })
}
