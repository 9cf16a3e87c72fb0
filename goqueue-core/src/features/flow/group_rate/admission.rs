//! Checks the rate of a job's group before the job starts, and refunds the start if the handler is
//! not called after all.
//!
//! A job that would exceed the rate is postponed until its *turn*, the time at which it may start.

use std::{
    collections::BTreeSet,
    sync::atomic::{AtomicBool, Ordering::AcqRel},
    time::Duration,
};

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

use super::{GroupRate, Turn};
use crate::{
    context::{Attachment, JobContext},
    dead_letter::DeadReason,
    job::parse_group_rate,
    worker::{
        Decision, Run, Shared, check_in_turn,
        hooks::{AtEnd, BeforeRun, Check, Refusal},
        is_suspect,
    },
};

/// How often a drain that waits for a turn asks for other jobs.
const LOOK_AGAIN: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(crate) struct GroupRates {
    /// When the jobs are due that a drain has put off. The backend counts them as scheduled, so the
    /// drain would end without them.
    turns: Mutex<BTreeSet<Instant>>,
}

/// Marks a job that is put off for this long.
#[derive(Debug)]
struct PutOff(Duration);

impl Attachment for PutOff {}

impl AtEnd for GroupRates {
    /// The wait counts from now, so the job is certainly due at its end, however long the release
    /// has taken.
    fn settled(&self, shared: &Shared, runs: &[Run]) {
        if !shared.is_draining() || shared.settings.leaves_groups() {
            return;
        }

        for run in runs {
            if let Some(PutOff(wait)) = run.running.attachments.get() {
                let now = Instant::now();
                let mut turns = self.turns.lock();
                *turns = turns.split_off(&now);
                turns.insert(now + *wait + shared.queue.capabilities().delay.granularity);
            }
        }
    }
}

impl BeforeRun for GroupRates {
    fn check<'a>(&'a self, shared: &'a Shared, context: &'a JobContext) -> Option<Check<'a>> {
        if is_suspect(shared, context.running()) || context.running().is_in_place() {
            return None;
        }
        self.check_suspect(shared, context)
    }

    fn next_turn(&self) -> Option<BoxFuture<'_, ()>> {
        let turn = *self.turns.lock().first()?;

        Some(Box::pin(async move {
            // Other jobs may become due meanwhile.
            sleep_until(turn.min(Instant::now() + LOOK_AGAIN)).await;
            let now = Instant::now();
            self.turns.lock().retain(|later| *later > now);
        }))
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
                        Turn::In(wait) => {
                            context.running().attachments.add(Box::new(PutOff(wait)));
                            Some(Refusal::InTurn(wait))
                        }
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
