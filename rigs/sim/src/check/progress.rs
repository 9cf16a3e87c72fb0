//! A due job that no stated rule holds back starts within seconds.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use super::{
    Found, at,
    exceptions::Exception::*,
    fates::BATCH_NOTICE,
    model::{Life, Model, Op, Pass, Place},
    reasons::{LATEST_START, Reason, excused},
    spans::{Period, gap},
};
use crate::{
    history::{Call, Event, Key, Time, Told},
    program::{Kind, QUEUES},
    world::{GRACE, PATIENCE, RECOVERY, REMOVAL},
};

/// The periods in which jobs have a reason to wait.
pub(super) struct Reasons<'a> {
    model: &'a Model<'a>,
    /// Faults of workers, jumps of the clock, restarts, moves, and deliveries without a run.
    of_all: Vec<Reason>,
    /// Those, and busy workers, pauses and limits.
    pub(super) of_queue: [Vec<Reason>; QUEUES.len()],
    /// How much longer than usual a job may wait without one.
    for_groups: Duration,
}

pub(super) fn check(model: &Model<'_>, found: &mut Found) {
    let reasons = Reasons::of(model);
    for life in &model.lives {
        reasons.check_waits(life, found);
        reasons.check_release(life, found);
    }
    check_stops(model, found);
}

impl<'a> Reasons<'a> {
    pub(super) fn of(model: &'a Model<'a>) -> Self {
        let of_all = model.general_reasons();
        let of_queue = [0, 1].map(|queue| [of_all.clone(), model.reasons_of_queue(queue)].concat());
        Self {
            model,
            of_all,
            of_queue,
            for_groups: model.time_to_give_turns() + model.time_to_block(),
        }
    }

    /// Returns the first part of a period that is too long and has no reason. Counts the exception
    /// that was needed.
    pub(super) fn gap(
        &self,
        period: Period,
        reasons: &[Reason],
        more: impl FnOnce() -> Vec<Reason>,
    ) -> Option<Period> {
        let patience = self.model.by_clock(PATIENCE);
        if period.1.saturating_sub(period.0) <= patience {
            return None;
        }
        let gap = |reasons: &[Reason], last, patience| {
            let allowed = reasons.iter().filter(|(exception, _)| *exception <= last);
            gap(
                period,
                allowed.map(|(_, period)| *period).collect(),
                patience,
            )
        };
        gap(reasons, None, patience)?;
        let mut all = [reasons, &more()].concat();
        all.retain(|(_, (from, to))| *to > period.0 && *from < period.1);
        gap(&all, None, patience)?;
        let exceptions = BTreeSet::from_iter(all.iter().map(|(exception, _)| *exception));
        let needed = exceptions
            .iter()
            .find(|last| gap(&all, **last, patience).is_none());
        if self.model.excuses_any(needed.copied().flatten()) {
            return None;
        }
        let left = gap(
            &all,
            exceptions.last().copied().flatten(),
            patience + self.for_groups,
        );
        self.model.excuses(GroupsTakeCalls, left.is_none());
        left
    }

    fn check_waits(&self, life: &Life<'_>, found: &mut Found) {
        let Some(stored) = life.stored_by().filter(|_| life.spec.kind != Kind::Unknown) else {
            return;
        };
        let mut due = stored + life.delay();
        let is_delivery =
            |pass: &&Pass| pass.ending.is_some() || life.due_after(pass) > pass.over();
        for pass in life.passes.iter().filter(is_delivery) {
            if self.model.may_have_copies(life) {
                // It may be a copy that was pushed much later.
                let pushes = life.pushes.iter().filter(|(at, _)| *at <= pass.start);
                due = pushes
                    .map(|(at, _)| *at + life.delay())
                    .fold(due, Time::max);
            }
            let reasons = &self.of_queue[life.spec.queue];
            if let Some((from, to)) = self.gap((due, pass.start), reasons, || {
                self.model.reasons_of_job(life)
            }) {
                let text = format!(
                    "{:?} was due at {}, and waited for nothing from {} to {}",
                    life.key,
                    at(due),
                    at(from),
                    at(to)
                );
                return found.add("starts late", text);
            }
            // A delay starts when it is stored. A call that hangs may do that just before its
            // worker is killed.
            let killed = self
                .model
                .kills
                .get(&pass.pid)
                .filter(|_| pass.settled.is_none());
            let hung = killed.map_or(Time::ZERO, |kill| {
                kill.saturating_sub(pass.end).min(RECOVERY)
            });
            due = (self.model.certainly_due_after(life, pass))
                .saturating_add(hung)
                .min(self.model.woken_at(life, pass).unwrap_or(Time::MAX))
                .max(if self.model.may_have_copies(life) {
                    due
                } else {
                    Time::ZERO
                });
        }
    }

    /// Checks that a job of a batch or workflow is enqueued soon after the last event that it can
    /// have waited for.
    fn check_release(&self, life: &Life<'_>, found: &mut Found) {
        let (model, Some(batch), Some((tried, _))) = (self.model, life.batch, life.pushes.first())
        else {
            return;
        };
        let is_first = model.first_push(batch) == Some(*tried);
        // A push that has failed has to be repeated, unless it has stored the job after all.
        let is_unseen = |at: &Time| life.passes.iter().all(|pass| pass.start >= *at);
        let answered = life
            .pushes
            .iter()
            .find(|(_, told)| !matches!(told, Told::Failed(_)));
        let pushed = (answered.map(|(at, _)| at).filter(|at| is_unseen(at)))
            .filter(|_| !model.history.is_real && !model.batches[&batch].spec.into_job)
            .filter(|_| life.place != Place::Member && model.accepted(batch).is_some())
            .unwrap_or(tried);
        if matches!(life.place, Place::Added(_)) {
            return;
        }
        // A purge ends the jobs of one batch after another, and releases their dependents as it
        // goes.
        let is_purging =
            |op: &Op| matches!(op.call, Call::Purge(_)) && (op.from..=op.to).contains(pushed);
        if model
            .members(batch)
            .any(|member| model.removals(member).any(is_purging))
        {
            return;
        }
        let ready = self
            .events_of(batch)
            .filter(|time| time < pushed)
            .fold(life.offered.0, Time::max);
        // The job that a batch was packed into waits in a queue.
        let is_packed = model.is_packed(batch);
        let of_start = || {
            // After a fault, a job that is delivered again finishes the work.
            let is_cut = |at: Time| !model.is_calm((at, at));
            // The unpacking goes on for a few calls after its first push.
            let is_cut_soon = |at: Time| !model.is_calm((at, at + model.notice()));
            let is_unpacking_cut = is_packed && model.first_push(batch).is_some_and(is_cut_soon);
            let lost = if model.accepted(batch).is_none() {
                // The handler that creates it may have timed out.
                vec![(life.offered.0, life.offered.1 + LATEST_START)]
            } else {
                // So may each call before the last one.
                let offers = model.history.lines.iter().filter(|line| {
                    line.event == Event::BatchOffered { batch } && line.at < life.offered.1
                });
                Vec::from_iter(offers.map(|line| (line.at, line.at + LATEST_START)))
            };
            let mut reasons = excused(CreatorLost, lost);
            reasons.extend(excused(Recovery, model.recoveries(|_| true)));
            let queued = self.of_queue.iter().flatten().map(|(_, period)| *period);
            let queued = queued.chain(model.held_back(|_, _| true));
            if is_packed && is_first {
                reasons.extend(queued.map(|period| (None, period)));
                reasons.extend(model.reasons_of_packed(batch));
            } else if is_unpacking_cut || is_cut(ready) {
                reasons.extend(excused(RepairWaitsInQueue, queued));
            }
            reasons
        };
        // Where a job that is cancelled by name cannot be removed, it ends when a worker comes to
        // it.
        let of_named = model.members(batch).flat_map(|one| {
            let named = model
                .removals(one)
                .filter(|op| matches!(op.call, Call::CancelNamed(..)));
            named.flat_map(move |op| {
                if model
                    .certain_removals(one)
                    .any(|(sure, _)| sure.from == op.from)
                {
                    return vec![(None, (op.from, op.to + REMOVAL))];
                }
                // A job that is unpacked or released after the call is found by the next search.
                let stored = one.stored_by().filter(|at| *at > op.from);
                let reasons = [
                    self.of_queue[one.spec.queue].clone(),
                    model.reasons_of_job(one),
                    Vec::from_iter(stored.map(|at| (None, (at, at + REMOVAL)))),
                ]
                .concat();
                excused(
                    NamedAwaitsWorker,
                    reasons.into_iter().map(|(_, period)| period),
                )
            })
        });
        // Likewise a packed job that is cancelled by its id.
        let cancels = (model.batch_removals(batch)).filter(|op| op.call == Call::Cancel(batch));
        let of_packed = cancels.filter_map(|op| model.next_poll(batch, op.to));
        let more = || of_named.chain(of_packed).chain(of_start()).collect();
        if let Some((from, to)) = self.gap((ready, *pushed), &self.of_all, more)
            && !model.may_follow_deadline(life, batch, *pushed)
        {
            let rule = if model.accepted(batch).is_some() {
                "enqueued late"
            } else {
                "failed batch starts late"
            };
            found.add(
                rule,
                format!(
                    "{:?} was enqueued at {}, after nothing had happened since {}",
                    life.key,
                    at(to),
                    at(from)
                ),
            );
        }
    }

    /// Returns the times at which something has happened to a batch or its jobs.
    fn events_of(&self, batch: Key) -> impl Iterator<Item = Time> {
        let model = self.model;
        let lives = model
            .lives
            .iter()
            .filter(move |life| life.batch == Some(batch));
        let of_jobs = lives.clone().flat_map(move |life| {
            let passes = life.passes.iter().flat_map(|pass| [pass.end, pass.over()]);
            // A cancelled batch waits a few seconds for its running jobs.
            let calls = model
                .removals(life)
                .flat_map(|op| [op.from, op.to, op.to + BATCH_NOTICE / 2]);
            passes
                .chain(calls)
                .chain(life.pushes.iter().map(|(at, _)| *at))
                .chain([life.offered.1])
        });

        // A job that does not reach its handler is reported after its batch has counted it.
        let unentered = lives.flat_map(move |life| deliveries_without_handler(model, life));
        of_jobs.chain(unentered.map(|at| at.saturating_sub(model.notice())))
    }
}

/// Returns when a job was delivered without reaching its handler.
fn deliveries_without_handler(model: &Model<'_>, life: &Life<'_>) -> Vec<Time> {
    let passes = life.passes.iter().filter(|pass| pass.ending.is_none());
    let mut times = Vec::from_iter(passes.map(|pass| pass.start));

    // If a fault hits its worker before the report, only a later delivery is among the passes.
    if !times.is_empty() {
        let reservations = model.reservations(life);
        let hit =
            reservations.filter(|(pid, at)| model.is_disturbed(*pid, (*at, *at + model.notice())));
        times.extend(hit.map(|(_, at)| at));
    }
    times
}

/// Checks that a worker stops within the time that the guide promises.
fn check_stops(model: &Model<'_>, found: &mut Found) {
    const AFTER_GRACE: Duration = Duration::from_millis(6_100);
    let mut stopping = BTreeMap::new();
    for line in model
        .history
        .lines
        .iter()
        .filter(|_| !model.history.is_real)
    {
        match (&line.event, stopping.get(&line.pid)) {
            (Event::WorkerStopping, None) => drop(stopping.insert(line.pid, line.at)),
            (Event::WorkerStopped, Some(since)) if line.at > *since + GRACE + AFTER_GRACE => {
                found.add(
                    "stops late",
                    format!(
                        "a worker was told to stop at {}, and stopped at {}",
                        at(*since),
                        at(line.at)
                    ),
                );
            }
            _ => {}
        }
    }
}
