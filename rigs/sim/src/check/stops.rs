//! A run that an operator stops ends in time and fails, and no later run of its job is stopped.

use goqueue::JobOutcome;

use super::{
    Found, at,
    model::{Life, Model, Pass},
};
use crate::{
    history::{Call, Ending, Reply},
    program::Answer,
};

pub(super) fn check(model: &Model<'_>, found: &mut Found) {
    for op in &model.ops {
        let Call::StopRun(key) = op.call else {
            continue;
        };
        let limit = op.to + model.notice() * 2;
        for life in model.lives_of(key) {
            for run in life.runs() {
                let is_meant = op.reply == Some(Reply::Done) && run.start < op.from;
                if is_meant
                    && run.end > limit
                    && model.is_calm((run.start, limit))
                    && !model.has_moved((run.start, limit))
                {
                    let text = format!(
                        "{key:?} was stopped at {}, and ran until {}",
                        at(op.to),
                        at(run.end)
                    );
                    found.add("run is not stopped", text);
                }
                if is_dropped_as_failure(life, run) && !may_be_stopped(model, life, run) {
                    let text = format!(
                        "{key:?} started at {}, and was stopped without a request",
                        at(run.start)
                    );
                    found.add("wrong run is stopped", text);
                }
            }
        }
    }
}

fn is_dropped_as_failure(life: &Life<'_>, run: &Pass) -> bool {
    let has_other_cause = life.spec.timeout.is_some() || life.spec.script.contains(&Answer::Panic);
    run.ending == Some(Ending::Dropped)
        && matches!(
            run.outcome(),
            Some(JobOutcome::Retried(_) | JobOutcome::Dead(_))
        )
        && !has_other_cause
}

/// A run begins when its job is reserved, which may be a while before its handler is called. But
/// that is after the previous run.
fn may_be_stopped(model: &Model<'_>, life: &Life<'_>, run: &Pass) -> bool {
    let earlier = life.runs().filter(|other| {
        other.start < run.start
            && other
                .outcome()
                .is_some_and(|end| end != JobOutcome::LeaseLost)
    });
    let reserved_after = earlier.map(|other| other.end).max().unwrap_or_default();
    let mut requests = model
        .ops
        .iter()
        .filter(|op| op.call == Call::StopRun(life.key));
    requests.any(|op| reserved_after <= op.to && op.from <= run.over())
}
