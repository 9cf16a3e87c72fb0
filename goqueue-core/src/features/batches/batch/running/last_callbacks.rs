//! Starts `on_success` and `on_end` only after the packed job has freed its unique key. They may
//! enqueue the next round with that key, which would otherwise be dropped as a duplicate.

use std::time::Duration;

use super::member::Member;
use crate::{
    batch::{
        end::find::SETTLED_WITHIN,
        records::head::{ON_END, ON_SUCCESS},
    },
    context::JobContext,
    error::Result,
    job::{JobId, QueueName, membership::Role},
    worker::{
        Shared, ask_store,
        hooks::{Admission, BeforeRun, Check, Refusal},
    },
};

/// After this time, a callback runs anyway. The queue of the packed job may be paused.
const PATIENCE: Duration = Duration::from_secs(60);

pub(crate) struct LastCallbacks;

impl BeforeRun for LastCallbacks {
    fn check<'a>(&'a self, shared: &'a Shared, job: &'a JobContext) -> Option<Check<'a>> {
        let member = job.running().member()?;
        let head = &member.head;
        let has_key = head.defaults.as_ref()?.has_unique_key();
        let is_last = matches!(member.role, Role::Dependent(ON_SUCCESS | ON_END));
        if !(has_key && is_last && shared.queue.can_look_up()) {
            return None;
        }

        let packed = head.unpacked_by.as_ref()?;
        let admit = move || admit(job, member, packed);
        Some(Box::pin(ask_store(shared, job.running(), admit)))
    }
}

async fn admit(
    callback: &JobContext,
    member: &Member,
    (queue, packed): &(QueueName, JobId),
) -> Result<Admission> {
    let ledger = &member.ledger;
    if ledger.look_up_settled(queue, *packed).await?.is_none() {
        return Ok(Ok(()));
    }

    let waited = callback.now().duration_since(callback.enqueued_at());
    let waited = waited.unwrap_or_default();
    let Some(head) = ledger.head().await? else {
        return Ok(Ok(()));
    };
    // After a retry, the packed job stays until the batch has ended once more.
    if waited >= PATIENCE || head.can_be_cancelled() {
        return Ok(Ok(()));
    }

    ledger.wake(queue, *packed, head.state).await?;
    Ok(Err(Refusal::for_other_job(waited, SETTLED_WITHIN).await))
}
