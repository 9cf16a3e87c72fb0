//! Checks the rate of a job's group before the job starts.

use crate::{
    context::JobContext,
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
        if is_suspect(shared, context.running()) {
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
                    let wait =
                        super::start(shared.queue.store("group_rate")?, job, &group.key, rate);
                    wait.await?.map(Refusal::InTurn)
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
