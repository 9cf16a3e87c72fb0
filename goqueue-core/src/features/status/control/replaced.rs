//! Ends a job that was running when another one replaced it. Its retries and snoozes would block
//! the new job.

use futures_util::future::BoxFuture;

use crate::{
    context::JobContext,
    worker::{
        Decision, Shared, check_in_turn,
        hooks::{AtEnd, BeforeRun, Check, Refusal},
    },
};

pub(crate) struct Replaced;

impl BeforeRun for Replaced {
    fn check<'a>(&'a self, shared: &'a Shared, context: &'a JobContext) -> Option<Check<'a>> {
        let job = context.envelope();
        let check = async move {
            if !shared.queue.is_replaced(job).await? {
                return Ok(Ok(()));
            }

            tracing::info!(job = %job.id, name = job.name, "job was replaced; not running it");
            Ok(Err(Refusal::Decided(Decision::cancelled())))
        };

        job.is_debounced
            .then(|| check_in_turn(shared, context, check))
    }
}

impl AtEnd for Replaced {
    fn revise<'a>(
        &'a self,
        shared: &'a Shared,
        context: &'a JobContext,
        decision: &'a mut Decision,
    ) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let queue = &shared.queue;
            let job = context.envelope();

            // After an error, the job is checked again while it waits.
            if job.is_debounced
                && let Ok(true) = queue
                    .within_deadline("check a job", queue.is_replaced(job))
                    .await
            {
                tracing::info!(job = %job.id, name = job.name, "job was replaced; not running it again");
                *decision = Decision {
                    error: decision.error.take(),
                    ..Decision::cancelled()
                };
            }
        })
    }
}
