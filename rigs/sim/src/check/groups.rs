//! No job of a held group starts, and the counts and reasons that operators see agree with what
//! happened.

use std::time::Duration;

use goqueue::backlog::{Backlog, Reason};

use super::{
    Found, at,
    exceptions::Exception::*,
    limits::check_stop,
    model::{Life, Model, Op},
    spans::Period,
};
use crate::history::{Call, Key, Reply, Time};

/// The end of a hold is rounded up by less than this.
const ROUNDING: Duration = Duration::from_millis(200);
/// Jobs that have moved to another backend miss a resume, and come back by themselves within this
/// time.
const PARKING: Duration = Duration::from_secs(60);

/// What keeps jobs from starting: the pause of a queue, or the hold of one of its groups.
#[derive(Clone, Copy, PartialEq)]
struct Stop(usize, Option<u8>);

impl Stop {
    /// Returns what a call is about, and for how long it stops jobs. A resume has no time.
    fn of(op: &Op) -> Option<(Self, Option<Duration>)> {
        Some(match op.call {
            Call::Pause(queue, time) => (Self(queue, None), Some(time)),
            Call::Resume(queue) => (Self(queue, None), None),
            Call::HoldGroup(queue, group, time) => (Self(queue, Some(group)), Some(time)),
            Call::ResumeGroup(queue, group) => (Self(queue, Some(group)), None),
            _ => return None,
        })
    }
}

impl Model<'_> {
    fn stops(&self) -> impl Iterator<Item = (&Op, Stop, Option<Duration>)> {
        let all = self.ops.iter().filter(|op| op.may_have_effect());
        all.filter_map(|op| Stop::of(op).map(|(stop, time)| (op, stop, time)))
    }

    /// Returns the periods in which a stop may be in force.
    fn possible_stops(&self) -> impl Iterator<Item = (Stop, Period)> {
        self.stops().filter_map(|(op, stop, time)| {
            let resumes = self.stops().filter(|(later, of, time)| {
                (*of, *time) == (stop, None) && later.has_succeeded() && later.from > op.to
            });
            let ends = resumes.map(|(later, ..)| later.to);
            Some((
                stop,
                (op.from, ends.fold(op.to + time? + ROUNDING, Time::min)),
            ))
        })
    }

    /// Returns the periods in which a stop is certainly in force. A pause replaces an earlier one,
    /// and a hold does not.
    fn certain_stops(&self) -> impl Iterator<Item = (Stop, Period)> {
        let succeeded = self.stops().filter(|(op, ..)| op.has_succeeded());
        succeeded.filter_map(|(op, stop, time)| {
            let changes = self.stops().filter(|(later, of, time)| {
                let may_end = *of == stop && (time.is_none() || stop.1.is_none());
                may_end && later.to > op.from && later.from != op.from
            });
            let ends = changes.map(|(later, ..)| later.from);
            Some((stop, (op.to, ends.fold(op.from + time?, Time::min))))
        })
    }

    /// Returns whether a queue was certainly paused during a whole period.
    pub(super) fn is_paused(&self, queue: usize, period: Period) -> bool {
        let covers = |(stop, (from, to)): (Stop, Period)| {
            stop == Stop(queue, None) && from < period.0 && period.1 < to
        };
        !self.has_moved((Time::ZERO, period.1)) && self.certain_stops().any(covers)
    }

    /// Returns the periods in which the holds of some groups may keep their jobs waiting.
    pub(super) fn held_back(&self, applies: impl Fn(usize, u8) -> bool) -> Vec<Period> {
        let holds = self.possible_stops();
        let own = holds.filter(|(stop, _)| stop.1.is_some_and(|group| applies(stop.0, group)));
        Vec::from_iter(own.map(|(_, (from, to))| match self.has_moved((from, to)) {
            true => (from, to + PARKING),
            false => (from, to),
        }))
    }

    /// Returns whether a stop was in force during a whole call or at no time of it, or `None` if
    /// neither is certain.
    fn was_stopped(&self, stop: Stop, op: &Op) -> Option<bool> {
        let covers = |(of, (from, to)): (Stop, Period)| {
            of == stop && from < op.from && op.to + ROUNDING < to
        };
        let meets = |(of, (from, to)): (Stop, Period)| of == stop && from < op.to && op.from < to;
        if self.has_moved((Time::ZERO, op.to)) {
            None
        } else if self.certain_stops().any(covers) {
            Some(true)
        } else {
            (!self.possible_stops().any(meets)).then_some(false)
        }
    }

    /// Returns whether a job was in its handler during a whole call.
    fn runs_during(&self, life: &Life<'_>, op: &Op) -> bool {
        life.runs()
            .any(|run| run.start < op.from && op.to < run.end)
            && !self.is_touched(life, (Time::ZERO, op.to))
            && !self.may_have_copies(life)
    }
}

pub(super) fn check(model: &Model<'_>, found: &mut Found) {
    for (Stop(queue, group), (from, to)) in model.certain_stops() {
        if group.is_some() {
            let runs =
                model.runs_where(|life| (life.spec.queue, life.spec.group) == (queue, group));
            check_stop(model, &runs, (from, to), "group hold ignored", found);
        }
    }
    for op in &model.ops {
        let (rule, problem) = match (op.call, &op.reply) {
            (Call::Why(key), Some(Reply::Reasons(Some(reasons)))) => {
                ("wrong reason", wrong_reasons(model, key, op, reasons))
            }
            (Call::Backlog(queue), Some(Reply::Backlog(counts))) => {
                ("wrong count", wrong_counts(model, queue, op, counts))
            }
            _ => continue,
        };
        if let Some(problem) = problem {
            let (call, reply) = (op.call, &op.reply);
            found.add(
                rule,
                format!(
                    "{call:?} gave {reply:?} at {}, although {problem}",
                    at(op.to)
                ),
            );
        }
    }
}

fn wrong_reasons(model: &Model<'_>, key: Key, op: &Op, reasons: &[Reason]) -> Option<&'static str> {
    let life = model.lives_of(key).next()?;
    let (queue, group) = (life.spec.queue, life.spec.group);
    if reasons.is_empty() || reasons == [Reason::Dependencies] {
        let is_wrong = !reasons.is_empty() && life.batch.is_none() && model.batches.is_empty();
        return is_wrong.then_some("there is no workflow");
    }
    if model.runs_during(life, op) {
        return Some("the job was running");
    }
    let has = |is_it: fn(&Reason) -> bool| reasons.iter().any(is_it);
    let is_held = group.map_or(Some(false), |_| model.was_stopped(Stop(queue, group), op));
    if is_held == Some(!has(|one| matches!(one, Reason::GroupHeld { .. }))) {
        return Some("its group was held, or not, at that time");
    }
    if model.was_stopped(Stop(queue, None), op)
        == Some(!has(|one| matches!(one, Reason::Paused { .. })))
    {
        return Some("its queue was paused, or not, at that time");
    }
    let others = || {
        model
            .lives
            .iter()
            .filter(|other| other.key != key && other.offered.0 < op.to)
    };
    // A copy, or a delivery that a lost worker still has, takes a place like another job.
    let excuses = || {
        model.excuses(
            CountsIncludeCopies,
            model.is_touched(life, (Time::ZERO, op.to))
                || others().chain([life]).any(|one| {
                    model.may_have_copies(one)
                        || (one.batch.is_some() && model.is_touched(one, (Time::ZERO, op.to)))
                }),
        )
    };
    let in_group = others().filter(|other| (other.spec.queue, other.spec.group) == (queue, group));
    let places = model.setup.group_concurrency.unwrap_or(100) as usize;
    if has(|one| matches!(one, Reason::GroupFull { .. })) && in_group.count() < places && !excuses()
    {
        return Some("its group has never had that many jobs");
    }
    let has_key = |other: &Life<'_>| model.order_key(other) == model.order_key(life);
    let is_behind = has(|one| matches!(one, Reason::OrderingKey { .. }));
    (is_behind && !others().any(has_key) && !excuses()).then_some("no other job has had its key")
}

fn wrong_counts(
    model: &Model<'_>,
    queue: usize,
    op: &Op,
    counts: &Backlog,
) -> Option<&'static str> {
    match model.was_stopped(Stop(queue, None), op) {
        Some(true) if counts.startable > 0 => return Some("the queue was paused"),
        Some(false) if counts.waiting.pause > 0 => return Some("the queue was not paused"),
        _ => {}
    }
    if counts.waiting.limit > 0 && !model.setup.is_limited(queue) {
        return Some("the queue has no limit");
    }
    let lives = || model.lives.iter().filter(|life| life.spec.queue == queue);
    let running = lives().filter(|life| model.runs_during(life, op));
    if counts.running < running.count() as u64 {
        return Some("more jobs were running");
    }
    // A job that is due when it is stored joins its group at once, so a hold is known to apply to
    // it.
    let is_held = |life: &Life<'_>| {
        let is_new = life.delay().is_zero() && life.passes.iter().all(|pass| pass.start > op.to);
        let stop = Stop(queue, life.spec.group);
        is_new && stop.1.is_some() && model.was_stopped(stop, op) == Some(true)
    };
    let may_start = lives().filter(|life| {
        // No run shows for how long a job has stayed that was removed in the end.
        let may_have_stayed =
            model.may_be_removed(life) && model.gone(life).is_none_or(|gone| gone > op.from);
        let is_live =
            life.offered.0 < op.to && (model.alive_until(life) > op.from || may_have_stayed);
        is_live && !is_held(life) && !model.runs_during(life, op)
    });
    // Batches and schedules have jobs of their own.
    let knows_all = model.batches.is_empty()
        && model.setup.schedule().is_none()
        && !model.has_moved((Time::ZERO, op.to));
    let is_touched = |life: &Life<'_>| {
        model.is_touched(life, (Time::ZERO, op.to)) || model.may_have_copies(life)
    };
    (knows_all
        && counts.startable > may_start.count() as u64
        && !model.excuses(CountsIncludeCopies, lives().any(is_touched)))
    .then_some("fewer jobs could start")
}
