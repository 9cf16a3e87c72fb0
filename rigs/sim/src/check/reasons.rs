//! The periods in which a due job has a reason to wait.

use std::time::Duration;

use goqueue::JobOutcome;

use super::{
    exceptions::Exception::{self, *},
    model::{Life, Model, Op, Pass},
    spans::{Period, crowded},
};
use crate::{
    history::{Call, Event, Time},
    program::{QUEUES, RateSpec},
};

/// How long a job may be told to wait for the rate of its group, unless the rate's window is
/// longer.
const LONGEST_TURN: Duration = Duration::from_secs(600);

/// How long a worker puts off a suspect while another one has the turn.
const LONGEST_PUT_OFF: Duration = Duration::from_secs(60);

/// How long after the loss of its creator a workflow may start.
pub(super) const LATEST_START: Duration = Duration::from_secs(60);

/// A period, with the exception that it needs unless a rule of the guides holds jobs back in it.
pub(super) type Reason = (Option<Exception>, Period);

fn stated(periods: impl IntoIterator<Item = Period>) -> Vec<Reason> {
    periods.into_iter().map(|period| (None, period)).collect()
}

pub(super) fn excused(by: Exception, periods: impl IntoIterator<Item = Period>) -> Vec<Reason> {
    periods
        .into_iter()
        .map(|period| (Some(by), period))
        .collect()
}

impl Model<'_> {
    pub(super) fn general_reasons(&self) -> Vec<Reason> {
        let mut reasons = stated(
            self.faults
                .absences
                .iter()
                .chain(&self.faults.jumps)
                .copied(),
        );
        reasons.extend(excused(
            Recovery,
            self.recoveries(|pid| self.is_of_fleet(pid)),
        ));
        for line in &self.history.lines {
            if let Event::Settled { id, outcome } = line.event
                && (!self.keys.contains_key(&id) && outcome.is_final()
                    || matches!(outcome, JobOutcome::Cancelled | JobOutcome::Discarded))
            {
                reasons.push((
                    Some(DroppedJobTakesSlot),
                    (self.calls_begin(line.at), line.at),
                ));
            }
        }
        reasons
    }

    /// Returns the periods in which a job may be put off, if it has ever run as a suspect.
    fn turns_of_suspects(&self, life: &Life<'_>) -> Vec<Period> {
        let turns = self
            .history
            .lines
            .iter()
            .filter_map(|line| match &line.event {
                Event::Logged(text) if text.contains("running it alone") => Some((line.at, text)),
                _ => None,
            });

        let mut ids = self.keys.iter().filter(|(_, key)| **key == life.key);
        let is_named = |id: String| turns.clone().any(|(_, text)| text.contains(&id));
        if !ids.any(|(id, _)| is_named(id.to_string())) {
            return Vec::new();
        }
        turns
            .map(|(at, text)| (at, self.next_report(at, text) + LONGEST_PUT_OFF))
            .collect()
    }

    /// Returns when a worker next reports the job that a warning names.
    fn next_report(&self, time: Time, warning: &str) -> Time {
        let lines = &self.history.lines;
        let mut later = lines[lines.partition_point(|line| line.at <= time)..].iter();
        let report = later.find(
            |line| matches!(line.event, Event::Settled { id, .. } if warning.contains(&id.to_string())),
        );
        report.map_or(self.end, |line| line.at)
    }

    /// Returns whether a job that is delivered again after a fault, to finish its batch, may have
    /// to wait at a time.
    pub(super) fn may_hold_back_repair(&self, time: Time) -> bool {
        let reasons = (0..QUEUES.len()).flat_map(|queue| self.reasons_of_queue(queue));
        let mut reasons = reasons
            .map(|(_, period)| period)
            .chain(self.held_back(|_, _| true));
        !self.is_calm((Time::ZERO, time)) && reasons.any(|(from, to)| (from..=to).contains(&time))
    }

    /// Returns when a worker may have begun the calls that precede a start or a report.
    fn calls_begin(&self, time: Time) -> Time {
        time.saturating_sub(self.setup.round_trip.0 * 8)
    }

    /// Returns how long a worker may need to put back the jobs that exceed the rate of their group.
    /// It reports none of them.
    pub(super) fn time_to_give_turns(&self) -> Duration {
        let Some(rate) = self.setup.group_rate else {
            return Duration::ZERO;
        };
        let grouped = self.lives.iter().filter(|life| life.spec.group.is_some());
        self.setup.round_trip.0 * 3 * (grouped.count() as u32).saturating_sub(rate.count)
    }

    /// Returns how long claims may need to block the delayed jobs of full groups. One claim may
    /// only look at one job.
    pub(super) fn time_to_block(&self) -> Duration {
        let is_blocked = |life: &&Life<'_>| life.spec.group.is_some() && !life.delay().is_zero();
        let jobs = self.lives.iter().filter(is_blocked).count() as u32;
        let has_limit = self.setup.group_concurrency.is_some();
        self.setup.round_trip.0 * 2 * jobs * u32::from(has_limit)
    }

    /// Returns how long a pass takes a slot.
    fn slot_of(&self, pass: &Pass) -> Period {
        (self.calls_begin(pass.start), pass.over())
    }

    pub(super) fn reasons_of_queue(&self, queue: usize) -> Vec<Reason> {
        let (mut periods, all) = (Vec::new(), self.runs_where(|_| true));
        let own = self.runs_where(|life| life.spec.queue == queue);
        for (pid, number) in &self.workers {
            let runs = all
                .iter()
                .filter(|run| run.pid == *pid)
                .map(|run| self.slot_of(run));
            let spec = self.setup.worker(*number);
            let full = crowded(runs, spec.extra_slots + 1);

            // With eight slots, one is kept for a queue without a running job. So only a queue that has
            // one may wait, and it may wait although the slot for the other queue is free.
            if spec.extra_slots >= 7 && spec.only_queue.is_none() {
                let own = own.iter().filter(|run| run.pid == *pid);
                let own = own.map(|run| self.slot_of(run));
                periods.extend(crowded(own.clone(), spec.extra_slots));
                periods.extend(crowded(full.into_iter().chain(crowded(own, 1)), 2));
            } else {
                periods.extend(full);
            }
            if let Some(slots) = self
                .setup
                .worker(*number)
                .queue_slots
                .filter(|_| queue == 0)
            {
                let runs = self.runs_where(|life| life.spec.queue == 0);
                let runs = runs.iter().filter(|run| run.pid == *pid);
                periods.extend(crowded(runs.map(|run| self.slot_of(run)), slots));
            }
        }
        let is_limited = self.setup.is_limited(queue);
        for op in self.ops.iter().filter(|op| op.may_have_effect()) {
            match op.call {
                Call::Pause(of, time) if of == queue => {
                    let resumes = |later: &&Op| {
                        later.call == Call::Resume(queue)
                            && later.has_succeeded()
                            && later.from > op.to
                    };
                    let until = self
                        .ops
                        .iter()
                        .filter(resumes)
                        .map(|later| later.to)
                        .fold(op.to + time, Time::min);
                    periods.push((op.from, until));
                }
                Call::HoldLimit(time) if is_limited => periods.push((op.from, op.to + time)),
                _ => {}
            }
        }
        let Some(limit) = self.setup.limit().filter(|_| is_limited) else {
            return stated(periods);
        };
        let limited = self
            .lives
            .iter()
            .filter(|life| self.setup.is_limited(life.spec.queue));
        let passes = limited.flat_map(|life| &life.passes);
        let changes = self.ops.iter().filter_map(|op| match op.call {
            Call::SetConcurrency(jobs) => Some(jobs),
            _ => None,
        });
        if let Some(least) = limit.concurrency.map(|first| changes.fold(first, u32::min)) {
            periods.extend(crowded(
                passes.clone().map(|pass| self.slot_of(pass)),
                least as usize,
            ));
        }
        let mut reasons = stated(periods);
        let Some(rate) = limit.rate else {
            return reasons;
        };
        let calls = passes
            .clone()
            .map(|pass| (self.calls_begin(pass.start), pass.start));
        reasons.extend(excused(StartsTakeCalls, calls));
        let runs = passes.clone().filter(|pass| pass.ending.is_some());
        reasons.extend(stated(used_up(runs.map(|pass| pass.start), rate, 1)));
        // A delivery that a layer snoozes has not used the limited resource.
        let is_refused = |pass: &Pass| {
            pass.ending.is_none() && matches!(pass.outcome(), Some(JobOutcome::Snoozed(_)))
        };
        let counted = passes.filter(|pass| self.history.is_real || !is_refused(pass));
        let starts = counted.map(|pass| pass.start);
        reasons.extend(excused(
            DroppedJobUsesRate,
            used_up(starts.clone(), rate, 1),
        ));
        // A killed worker may have taken one start more than it used, and any number if its calls
        // have failed.
        let hits = self.hits.iter().filter(|(pid, _)| self.is_of_fleet(*pid));
        let is_kill = |pid, from: Time| {
            self.kills
                .get(pid)
                .is_some_and(|kill| kill.abs_diff(from) < Duration::from_micros(1))
        };
        let lost = hits.flat_map(|(pid, (from, to))| {
            vec![
                *to;
                if is_kill(pid, *from) {
                    1
                } else {
                    rate.count as usize
                }
            ]
        });
        // To the library, a jump of the clock is a freeze of all workers.
        let frozen = self
            .faults
            .jumps
            .iter()
            .flat_map(|(from, _)| vec![*from; self.setup.fleet()]);
        reasons.extend(excused(
            StartsLost,
            used_up(starts.chain(lost).chain(frozen), rate, 1),
        ));
        reasons
    }

    /// Returns the periods in which runs have certainly used up the rate of the limit.
    pub(super) fn rate_in_use(&self, rate: RateSpec) -> Vec<Period> {
        let runs = self.runs_where(|life| self.setup.is_limited(life.spec.queue));
        crowded(
            runs.iter()
                .map(|run| (run.start, run.start + rate.window.0)),
            rate.count as usize,
        )
    }

    /// Returns the periods in which the keys or the group of a job may hold it back, or the fault
    /// of a caller.
    pub(super) fn reasons_of_job(&self, life: &Life<'_>) -> Vec<Reason> {
        let (spec, mut reasons) = (life.spec, Vec::new());
        // Other jobs and records, which any caller may have dealt with, can hold back such a job.
        let has_ties = life.outbox
            || life.batch.is_some()
            || !spec.waits.is_empty()
            || spec.group.is_some()
            || self.order_key(life).is_some();
        if has_ties || self.is_touched(life, (life.offered.0, self.end)) {
            reasons = excused(Recovery, self.recoveries(|_| true));
        }
        reasons.extend(stated(self.times_left(life)));
        reasons.extend(stated(self.waits_for_key(life)));
        reasons.extend(excused(SuspectAwaitsTurn, self.turns_of_suspects(life)));

        let others = self
            .lives
            .iter()
            .filter(|other| !std::ptr::eq(*other, life));
        if let Some(key) = self.order_key(life) {
            let stored = life
                .stored_by()
                .filter(|_| !life.outbox && !self.may_have_copies(life))
                .filter(|_| !self.may_await_key(life))
                .unwrap_or(Time::MAX);
            let ahead = others
                .clone()
                .filter(|other| self.order_key(other) == Some(key) && other.offered.0 < stored);
            reasons.extend(ahead.map(|other| {
                (
                    self.copies(other),
                    (other.offered.0, self.alive_until(other)),
                )
            }));
        }
        if spec.group.is_none() {
            return reasons;
        }
        reasons.extend(stated(self.held_back(|queue, group| {
            (queue, Some(group)) == (spec.queue, spec.group)
        })));
        let is_of_group =
            |other: &&Life<'_>| (other.spec.queue, other.spec.group) == (spec.queue, spec.group);
        let passes = self
            .lives
            .iter()
            .filter(is_of_group)
            .flat_map(|other| &other.passes);
        if let Some(places) = self.setup.group_concurrency {
            reasons.extend(stated(crowded(
                passes.clone().map(|pass| self.slot_of(pass)),
                places as usize,
            )));
        }
        let Some(rate) = self.setup.group_rate else {
            return reasons;
        };
        // The jobs that have waited for a window are spread over the next one.
        let starts = passes.clone().map(|pass| pass.start);
        let runs = passes.clone().filter(|pass| pass.ending.is_some());
        reasons.extend(stated(used_up(runs.map(|run| run.start), rate, 2)));
        let calls = passes.map(|pass| (self.calls_begin(pass.start), pass.start));
        reasons.extend(excused(StartsTakeCalls, calls));
        let others = others.filter(is_of_group);
        let removed = others.clone().filter(|other| self.may_be_removed(other));
        let starts = starts.chain(removed.clone().filter_map(Life::last_due));
        reasons.extend(excused(
            DroppedJobUsesRate,
            used_up(starts.clone(), rate, 2),
        ));
        let turn = rate.window.0 * (others.count() as u32 / rate.count + 1);
        let turn = turn.min(rate.window.0.max(LONGEST_TURN));
        let removals = removed.flat_map(|other| self.removals(other));
        reasons.extend(excused(
            TurnKept,
            removals.map(|op| (op.from, op.to + turn)),
        ));
        let hits = self.hits.iter().filter(|(pid, _)| self.is_of_fleet(*pid));
        let lost = hits.flat_map(|(_, (_, to))| vec![*to; rate.count as usize]);
        reasons.extend(excused(StartsLost, used_up(starts.chain(lost), rate, 2)));
        reasons
    }
}

/// Returns the periods in which these starts may have used up a rate.
fn used_up(starts: impl Iterator<Item = Time>, rate: RateSpec, windows: u32) -> Vec<Period> {
    // Starts are stored in groups, and count until the last of their group has left the window.
    let counts_for = rate.window.0 * windows + rate.window.0 / 4 + Duration::from_secs(2);
    crowded(
        starts.map(|start| (start, start + counts_for)),
        rate.count as usize,
    )
}
