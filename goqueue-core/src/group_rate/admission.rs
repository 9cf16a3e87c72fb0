//! Checks the rate of a job's group before the job starts, and refunds the start if the handler is not called after all.

use std::sync::atomic::{AtomicBool, Ordering::AcqRel};

use futures_util::future::BoxFuture;

use super::{GroupRate, Turn};
use crate::{
    context::{Attachment, JobContext},
    dead_letter::DeadReason,
    job::parse_group_rate,
    worker::{
        Decision, Shared, check_in_turn,
        hooks::{BeforeRun, Check, Refusal},
        is_suspect,
    },
};

pub(crate) struct GroupRates;

impl BeforeRun for GroupRates {
    fn check<'a>(&'a self, shared: &'a Shared, context: &'a JobContext) -> Option<Check<'a>> {
        if is_suspect(shared, context.running()) || context.running().is_in_place() {
            return None;
        }
        self.check_suspect(shared, context)
    }

    fn check_suspect<'a>(
        &'a self,
        shared: &'a Shared,
        context: &'a JobContext,
    ) -> Option<Check<'a>> {
        let job = context.envelope();
        let group = job.group.as_ref()?;
        let rate = parse_group_rate(group.rate.as_ref()?);
        Some(check_in_turn(shared, context, async move {
            let refusal = match rate {
                Ok(rate) => {
                    let rate = GroupRate::new(&shared.queue, job, &group.key, rate);
                    match rate.start(job.id).await? {
                        Turn::In(wait) => Some(Refusal::InTurn(wait)),
                        Turn::Now { until } => {
                            let is_open = AtomicBool::new(true);
                            let start = Start {
                                rate,
                                until,
                                is_open,
                            };
                            context.running().attachments.add(Box::new(start));
                            None
                        }
                    }
                }
                Err(error) => Some(Refusal::Decided(Decision::dead(
                    DeadReason::Undecodable,
                    error.to_string(),
                ))),
            };
            Ok(refusal.map_or(Ok(()), Err))
        }))
    }
}

/// The start that is counted for a job.
#[derive(Debug)]
struct Start {
    rate: GroupRate,
    until: u64,
    /// Whether it is neither used nor refunded.
    is_open: AtomicBool,
}

impl Attachment for Start {
    fn start(&self) -> bool {
        self.is_open.swap(false, AcqRel)
    }

    fn refund(&self) -> Option<BoxFuture<'_, ()>> {
        if !self.is_open.swap(false, AcqRel) {
            return None;
        }
        Some(Box::pin(async {
            if let Err(error) = self.rate.refund(self.until).await {
                tracing::debug!(%error, "failed to refund an unused start of a group; it counts as used");
            }
        }))
    }
}
