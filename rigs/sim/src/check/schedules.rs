//! A schedule that was set at run time has one job for each of its times, with the payload that was
//! set last before that time, or since.

use std::{collections::BTreeMap, time::Duration};

use goqueue::JobId;

use super::{Found, at, exceptions::Exception::*, model::Model};
use crate::{
    history::{self, Time},
    world::{
        RECOVERY,
        schedules::{COUNT, Change, Event},
    },
};

/// How late a job may be enqueued.
const LATE: Duration = Duration::from_secs(11);
/// How long after a change a worker may still enqueue what it has read before.
const IN_FLIGHT: Duration = Duration::from_secs(2);
/// Times of schedules are whole milliseconds.
const ROUNDING: Duration = Duration::from_millis(2);

struct Op {
    change: Change,
    from: Time,
    /// If the call has failed, the time until which it may take effect.
    to: Time,
    is_done: bool,
    /// The start and the end of a schedule, in milliseconds since the Unix epoch.
    between: Option<(u64, u64)>,
}

impl Op {
    fn allows(&self, time: u64) -> bool {
        let between = self.between;
        between.is_none_or(|(start, end)| (start..=end).contains(&time))
    }
}

struct Tick {
    id: JobId,
    edition: u8,
    time: Time,
    pushed: Time,
}

/// What has happened to one schedule.
#[derive(Default)]
struct Story {
    /// The start of the run, in milliseconds since the Unix epoch.
    began: u64,
    ops: Vec<Op>,
    ticks: Vec<Tick>,
}

pub(super) fn check(model: &Model<'_>, found: &mut Found) {
    for number in 0..COUNT {
        let story = Story::of(model, number);
        let mut report = |rule, time, text: String| {
            found.add(
                rule,
                format!("schedule {number}, time {}: {text}", at(time)),
            );
        };
        let mut seen = BTreeMap::new();
        for tick in &story.ticks {
            if let Some(problem) = story.objection_to(model, tick) {
                report(
                    "unwanted tick",
                    tick.time,
                    format!("{problem} at {}", at(tick.pushed)),
                );
            }
            // After a fault, SQS cannot tell whether a job was enqueued, and a call that hung may
            // arrive after the takeover.
            let may_repeat = |first: Time| {
                let hung = |(_, (from, to)): &(_, (Time, Time))| {
                    *to > *from + IN_FLIGHT && *from <= tick.pushed && *to + IN_FLIGHT >= first
                };
                let is_blind =
                    model.setup.imitates.is_some() && !model.is_calm((first, tick.pushed));
                is_blind || model.hits.iter().any(hung)
            };
            // A run by hand is another job, also at a time of the schedule.
            let job = (tick.time, story.is_requested(tick).then_some(tick.id));
            if let Some(first) = seen.insert(job, tick.pushed)
                && !model.excuses(ScheduledTwice, may_repeat(first))
            {
                report(
                    "tick twice",
                    tick.time,
                    format!("at {} and {}", at(first), at(tick.pushed)),
                );
            }
        }
        if let Some(time) = story.first_missed(model) {
            report("tick missed", time, format!("no job within {LATE:?}"));
        }
    }
}

fn decides_job(change: Change) -> bool {
    matches!(change, Change::Set { .. } | Change::Delete)
}

fn decides_pause(change: Change) -> bool {
    matches!(change, Change::Pause | Change::Resume | Change::Delete)
}

impl Story {
    fn of(model: &Model<'_>, wanted: u8) -> Self {
        let (mut story, mut asking) = (Self::default(), BTreeMap::new());
        for line in &model.history.lines {
            let history::Event::Schedule(event) = line.event else {
                continue;
            };
            match event {
                Event::Asked {
                    number,
                    change,
                    run_began,
                    between,
                } if number == wanted => {
                    asking.insert(line.pid, story.ops.len());
                    story.began = run_began;
                    story.ops.push(Op {
                        change,
                        from: line.at,
                        to: line.at + RECOVERY,
                        is_done: false,
                        between,
                    });
                }
                Event::Answered { is_done } => {
                    if let Some(op) = asking.remove(&line.pid) {
                        (story.ops[op].to, story.ops[op].is_done) = (line.at, is_done);
                    }
                }
                Event::Tick {
                    number,
                    edition,
                    time,
                    id,
                } if number == wanted => {
                    let time = Duration::from_millis(time.saturating_sub(story.began));
                    story.ticks.push(Tick {
                        id,
                        edition,
                        time,
                        pushed: line.at,
                    });
                }
                _ => {}
            }
        }
        story
    }

    /// Returns the calls of a kind that may be in force at some time of a period.
    fn in_force(&self, is_of_kind: fn(Change) -> bool, from: Time, to: Time) -> Vec<&Op> {
        let ops = || self.ops.iter().filter(|op| is_of_kind(op.change));
        let is_replaced =
            |op: &Op| ops().any(|later| later.is_done && later.from > op.to && later.to < from);
        ops()
            .filter(|op| op.from <= to && !is_replaced(op))
            .collect()
    }

    /// Returns whether a job may be the one of a run by hand.
    fn is_requested(&self, tick: &Tick) -> bool {
        self.ops.iter().any(|op| {
            op.change == Change::Run
                && (op.from..=op.to + ROUNDING * 2).contains(&(tick.time + ROUNDING))
        })
    }

    /// Returns why a job should not have been enqueued.
    fn objection_to(&self, model: &Model<'_>, tick: &Tick) -> Option<&'static str> {
        let is_calm = model.is_calm((tick.pushed, tick.pushed));
        let read = tick
            .pushed
            .saturating_sub(if is_calm { IN_FLIGHT } else { RECOVERY });
        let has_edition =
            |op: &&Op| matches!(op.change, Change::Set { edition, .. } if edition == tick.edition);
        let has_time = |op: &&Op| {
            let time = u128::from(self.began) + tick.time.as_millis();
            matches!(op.change, Change::Set { every, .. } if time.is_multiple_of(every.0.as_millis()))
                && op.allows(time as u64)
        };
        let around = (tick.time.saturating_sub(IN_FLIGHT), tick.time + ROUNDING);
        let pauses = self.in_force(decides_pause, around.0, around.1);
        let is_paused = pauses.iter().all(|op| op.change == Change::Pause)
            && pauses.iter().any(|op| op.is_done && op.to < around.0);
        if tick.pushed + ROUNDING < tick.time {
            Some("enqueued early")
        } else if !self
            .in_force(decides_job, read.min(around.0), tick.pushed)
            .iter()
            .any(has_edition)
        {
            Some("a former or deleted payload")
        } else if self.is_requested(tick) {
            None
        } else if !self
            .in_force(decides_job, around.0, tick.pushed)
            .iter()
            .any(has_time)
        {
            Some("no rule has this time, enqueued")
        } else {
            is_paused.then_some("paused, and enqueued")
        }
    }

    /// Returns whether the schedule certainly has this interval and no pause during a period, and
    /// the time just after its beginning.
    fn runs_every(&self, interval: Duration, from: Time, to: Time) -> bool {
        let sets = self.in_force(decides_job, from, to);
        let has_interval =
            |op: &&Op| matches!(op.change, Change::Set { every, .. } if every.0 == interval);
        let pauses = self.in_force(decides_pause, from, to);
        let time = self.began + (from + ROUNDING).as_millis() as u64;
        sets.iter().all(|op| has_interval(op) && op.allows(time))
            && sets.iter().any(|op| op.is_done && op.to < from)
            && pauses.iter().all(|op| op.change != Change::Pause)
    }

    fn first_missed(&self, model: &Model<'_>) -> Option<Time> {
        let mut intervals = Vec::from_iter(self.ops.iter().filter_map(|op| match op.change {
            Change::Set { every, .. } => Some(every.0),
            _ => None,
        }));
        intervals.sort_unstable();
        intervals.dedup();
        // The periods between the jumps of the clock.
        let (mut periods, mut start) = (Vec::new(), Time::ZERO);
        for line in &model.history.lines {
            if let history::Event::Jumped { to } = line.event {
                periods.push((std::mem::replace(&mut start, to), line.at));
            }
        }
        periods.push((start, model.end));
        intervals.into_iter().find_map(|interval| {
            let mut periods = periods.iter();
            periods.find_map(|period| self.missed_in(model, interval, *period))
        })
    }

    fn missed_in(
        &self,
        model: &Model<'_>,
        interval: Duration,
        (start, end): (Time, Time),
    ) -> Option<Time> {
        let step = interval.as_millis() as u64;
        // The latest time that a jump has passed is made up for, unless the next one comes first.
        let first = (self.began + start.as_millis() as u64) / step;
        let times = (first..).filter_map(|count| (count * step).checked_sub(self.began));
        let times = times.map(Duration::from_millis);
        times
            .take_while(|time| start.max(*time) + LATE < end)
            .find(|&time| {
                let (from, deadline) = (time.saturating_sub(ROUNDING), start.max(time) + LATE);
                let is_it = |tick: &Tick| {
                    tick.pushed <= deadline
                        && (tick.time == time || (time < start && tick.time > time))
                };
                !self.ticks.iter().any(is_it)
                    && self.runs_every(interval, from, deadline)
                    && !model.excuses(Recovery, !model.is_calm((start.max(time), deadline)))
                    && !model.excuses(
                        ScheduleMoved,
                        model.has_moved((from.saturating_sub(LATE), deadline)),
                    )
            })
    }
}
