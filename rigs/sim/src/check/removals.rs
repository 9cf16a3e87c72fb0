//! A purge or the cancellation of a selection starts none of its jobs, in whatever order it removes
//! them.

use std::{collections::BTreeMap, ptr};

use goqueue::JobOutcome;

use super::{
    Found, at,
    fates::TICK,
    model::{Life, Model, Op},
    order::is_before,
};
use crate::{
    history::{Call, Time},
    program::WaitSpec,
};

pub(super) fn check(model: &Model<'_>, found: &mut Found) {
    if model.history.is_real || model.has_moved((Time::ZERO, model.end)) {
        return;
    }
    let is_checked = |op: &&Op| {
        matches!(op.call, Call::Purge(_) | Call::Select(_))
            && op.has_succeeded()
            && model.can_remove(op.from)
    };
    for op in model.ops.iter().filter(is_checked) {
        let mut known = BTreeMap::new();
        for life in model
            .lives
            .iter()
            .filter(|life| model.stays(life, op, &mut known))
        {
            if let Some(run) = life.runs().find(|run| run.start > op.from) {
                let (key, call, start) = (life.key, op.call, at(run.start));
                let text = format!("{key:?} started at {start}, and had waited until {call:?}");
                found.add("starts because of a removal", text);
            }
        }
    }
}

impl Model<'_> {
    /// Returns whether a call removes a job that could not have started without that call.
    ///
    /// `known` has the answers for this call, by the address of the life. Without it, each further job
    /// with one ordering key would double the time.
    fn stays(&self, life: &Life<'_>, op: &Op, known: &mut BTreeMap<usize, bool>) -> bool {
        let address = ptr::from_ref(life).addr();
        if let Some(stays) = known.get(&address) {
            return *stays;
        }

        let stays = self.is_only_removal(life, op) && self.is_held(life, op, known);
        known.insert(address, stays);
        stays
    }

    /// Returns whether a job waits for a later time, or for another job that [stays](Self::stays).
    fn is_held(&self, life: &Life<'_>, op: &Op, known: &mut BTreeMap<usize, bool>) -> bool {
        let last = life.passes.iter().rfind(|pass| pass.start < op.from);
        let settled = last.map(|pass| pass.settled);
        if let ([WaitSpec::Call(child)], Some(Some((at, JobOutcome::Snoozed(_))))) =
            (&life.spec.waits[..], settled)
        {
            let child = self.first(life.key.with(child.label));
            return at < op.from && child.is_some_and(|child| self.stays(child, op, known));
        }

        let is_blocker = |head: &Life<'_>| {
            head.offered.0 < life.offered.0
                && self.order_key(head) == self.order_key(life)
                && is_before(self, head, life)
                && self.stays(head, op, known)
        };
        (last.is_none() && life.spec.order.is_some() && self.lives.iter().any(is_blocker))
            || (!life.may_be_woken() && self.is_scheduled(life, op))
    }

    /// Returns whether a call removes a job that was in its queue, and nothing else can end or wake
    /// that job.
    fn is_only_removal(&self, life: &Life<'_>, op: &Op) -> bool {
        let is_plain = life.batch.is_none()
            && (life.spec.unique, life.spec.expires) == (None, None)
            && !(life.outbox || life.transaction || life.is_requeued);
        is_plain
            && life.stored_by().is_some_and(|at| at + TICK < op.from)
            && self.removals(life).map(|one| one.from).eq([op.from])
            && !self.may_run_now(life)
            && !self.is_touched(life, (life.offered.0, op.from))
            && (self.parent_of(life)).is_none_or(|parent| {
                self.is_only_removal(parent, op) && parent.reported_end().is_none()
            })
    }
}
