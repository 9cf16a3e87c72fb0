//! A due job that no stated rule holds back starts within seconds.

use std::{collections::BTreeMap, time::Duration};

use goqueue::JobOutcome;

use super::{
    Found, at,
    fates::BATCH_NOTICE,
    model::{Life, Model, Op, Pass, Place},
    spans::{Period, crowded, gap},
    truth::may_follow_deadline,
};
use crate::{
    history::{Call, Event, Key, Time},
    program::{Kind, QUEUES, RateSpec},
    world::{GRACE, PATIENCE, RECOVERY},
};

/// How long a job may be told to wait for the rate of its group, unless the rate's window is longer.
const LONGEST_TURN: Duration = Duration::from_secs(600);

/// How long after the loss of its creator a workflow may start.
pub(super) const LATEST_START: Duration = Duration::from_secs(60);

/// The periods in which jobs have a reason to wait.
struct Reasons<'a> {
    model: &'a Model<'a>,
    /// Faults, jumps of the clock, restarts, moves, deliveries without a run, and jobs that run alone.
    of_all: Vec<Period>,
    /// Those, and busy workers, pauses and limits.
    of_queue: [Vec<Period>; QUEUES.len()],
    /// How long a job may wait without one.
    patience: Duration,
}

pub(super) fn check(model: &Model<'_>, found: &mut Found) {
    let of_all = model.general_reasons();
    let of_queue = [0, 1].map(|queue| [of_all.clone(), model.reasons_of_queue(queue)].concat());
    let reasons = Reasons {
        model,
        of_all,
        of_queue,
        patience: model.by_clock(PATIENCE) + model.time_to_give_turns() + model.time_to_block(),
    };
    for life in &model.lives {
        reasons.check_waits(life, found);
        reasons.check_release(life, found);
    }
    check_stops(model, found);
}

impl Model<'_> {
    fn general_reasons(&self) -> Vec<Period> {
        let mut periods: Vec<_> = self
            .hits
            .iter()
            .map(|(_, (from, to))| (*from, *to + RECOVERY))
            .collect();
        let mut stopping = BTreeMap::new();
        for line in &self.history.lines {
            match line.event {
                Event::Jumped { to } => periods.push((line.at, to)),
                // A delivery that reaches no handler of the program takes a slot as well.
                Event::Settled { id, outcome }
                    if !self.keys.contains_key(&id) && outcome.is_final()
                        || matches!(outcome, JobOutcome::Cancelled | JobOutcome::Discarded) =>
                {
                    periods.push((self.calls_begin(line.at), line.at));
                }
                Event::Logged(ref text) if text.contains("running it alone") => {
                    periods.push((line.at, self.next_report(line.at, text)));
                }
                Event::WorkerStopping => drop(stopping.insert(self.workers[&line.pid], line.at)),
                Event::WorkerStarted { number } => {
                    periods.extend(stopping.remove(&number).map(|from| (from, line.at)));
                }
                _ => {}
            }
        }
        periods.extend(
            self.ops
                .iter()
                .filter(|op| op.call == Call::Move)
                .map(|op| (op.from, op.to)),
        );
        periods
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

    /// Returns whether a job that is delivered again after a fault, to finish its batch, may have to wait at a time.
    pub(super) fn may_hold_back_repair(&self, time: Time) -> bool {
        let reasons = (0..QUEUES.len()).flat_map(|queue| self.reasons_of_queue(queue));
        let mut reasons = reasons.chain(self.held_back(|_, _| true));
        !self.is_calm((Time::ZERO, time)) && reasons.any(|(from, to)| (from..=to).contains(&time))
    }

    /// Returns when a worker may have begun the calls that precede a start or a report.
    fn calls_begin(&self, time: Time) -> Time {
        time.saturating_sub(self.setup.round_trip.0 * 8)
    }

    /// Returns how long a worker may need to put back the jobs that exceed the rate of their group. It reports none of them.
    fn time_to_give_turns(&self) -> Duration {
        let Some(rate) = self.setup.group_rate else {
            return Duration::ZERO;
        };
        let grouped = self.lives.iter().filter(|life| life.spec.group.is_some());
        self.setup.round_trip.0 * 3 * (grouped.count() as u32).saturating_sub(rate.count)
    }

    /// Returns how long claims may need to block the delayed jobs of full groups. One claim may only look at one job.
    fn time_to_block(&self) -> Duration {
        let is_blocked = |life: &&Life<'_>| life.spec.group.is_some() && !life.delay().is_zero();
        let jobs = self.lives.iter().filter(is_blocked).count() as u32;
        let has_limit = self.setup.group_concurrency.is_some();
        self.setup.round_trip.0 * 2 * jobs * u32::from(has_limit)
    }

    /// Returns how long a pass takes a slot.
    fn slot_of(&self, pass: &Pass) -> Period {
        (self.calls_begin(pass.start), pass.over())
    }

    fn reasons_of_queue(&self, queue: usize) -> Vec<Period> {
        let (mut periods, all) = (Vec::new(), self.runs_where(|_| true));
        for (pid, number) in &self.workers {
            let runs = all
                .iter()
                .filter(|run| run.pid == *pid)
                .map(|run| self.slot_of(run));
            periods.extend(crowded(runs, self.setup.worker(*number).extra_slots + 1));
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
            return periods;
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
        if let Some(rate) = limit.rate {
            // Workers take the starts of a small rate one by one, so a backlog takes a few round trips for each job.
            periods.extend(
                passes
                    .clone()
                    .map(|pass| (self.calls_begin(pass.start), pass.start)),
            );
            // A killed worker may have taken one start more than it used, and any number if its calls have failed.
            let hits = self.hits.iter().filter(|(pid, _)| {
                self.workers.contains_key(pid) || *pid == crate::world::OBSERVER
            });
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
            let jumps = self
                .history
                .lines
                .iter()
                .filter(|line| matches!(line.event, Event::Jumped { .. }));
            let lost = lost.chain(jumps.flat_map(|line| vec![line.at; self.setup.fleet()]));
            periods.extend(used_up(passes.map(|pass| pass.start).chain(lost), rate, 1));
        }
        periods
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

impl Reasons<'_> {
    fn gap(
        &self,
        period: Period,
        reasons: &[Period],
        more: impl FnOnce() -> Vec<Period>,
    ) -> Option<Period> {
        let patience = self.patience;
        if period.1.saturating_sub(period.0) <= patience {
            return None;
        }
        gap(period, reasons.to_vec(), patience)?;
        gap(period, [reasons, &more()].concat(), patience)
    }

    /// Returns the periods in which the keys or the group of a job may hold it back.
    fn of_job(&self, life: &Life<'_>) -> Vec<Period> {
        let (model, mut periods) = (self.model, Vec::new());
        let others = model
            .lives
            .iter()
            .filter(|other| !std::ptr::eq(*other, life));
        if let Some(key) = model.order_key(life) {
            let stored = life
                .stored_by()
                .filter(|_| !life.outbox && !model.may_have_copies(life))
                .unwrap_or(Time::MAX);
            let ahead = others
                .clone()
                .filter(|other| model.order_key(other) == Some(key) && other.offered.0 < stored);
            periods.extend(ahead.map(|other| (other.offered.0, model.alive_until(other))));
        }
        if life.spec.group.is_some() {
            periods.extend(model.held_back(|queue, group| {
                (queue, Some(group)) == (life.spec.queue, life.spec.group)
            }));
            let is_of_group = |other: &&Life<'_>| {
                (other.spec.queue, other.spec.group) == (life.spec.queue, life.spec.group)
            };
            let passes = model
                .lives
                .iter()
                .filter(is_of_group)
                .flat_map(|other| &other.passes);
            if let Some(places) = model.setup.group_concurrency {
                periods.extend(crowded(
                    passes.clone().map(|pass| model.slot_of(pass)),
                    places as usize,
                ));
            }
            if let Some(rate) = model.setup.group_rate {
                // The jobs of a group take turns to check its rate.
                periods.extend(
                    passes
                        .clone()
                        .map(|pass| (model.calls_begin(pass.start), pass.start)),
                );
                // A job that never reaches its handler may have used a start, and so may a worker that a fault has hit.
                let others = others.filter(is_of_group);
                let removed = others.clone().filter(|other| model.may_be_removed(other));
                let unseen = removed.clone().filter_map(Life::last_due);
                // A job keeps its turn if those before it are removed.
                let turn = rate.window.0 * (others.count() as u32 / rate.count + 1);
                let turn = turn.min(rate.window.0.max(LONGEST_TURN));
                let removals = removed.flat_map(|other| model.removals(other));
                periods.extend(removals.map(|op| (op.from, op.to + turn)));
                let lost = model
                    .hits
                    .iter()
                    .flat_map(|(_, (_, to))| vec![*to; rate.count as usize]);
                // The jobs that have waited for a window are spread over the next one.
                periods.extend(used_up(
                    passes.map(|pass| pass.start).chain(unseen).chain(lost),
                    rate,
                    2,
                ));
            }
        }
        periods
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
            if let Some((from, to)) = self.gap((due, pass.start), reasons, || self.of_job(life)) {
                let text = format!(
                    "{:?} was due at {}, and waited for nothing from {} to {}",
                    life.key,
                    at(due),
                    at(from),
                    at(to)
                );
                return found.add("starts late", text);
            }
            // A delay starts when it is stored. A call that hangs may do that just before its worker is killed.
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

    /// Checks that a job of a batch or workflow is enqueued soon after the last event that it can have waited for.
    fn check_release(&self, life: &Life<'_>, found: &mut Found) {
        let (model, Some(batch), Some((pushed, _))) = (self.model, life.batch, life.pushes.first())
        else {
            return;
        };
        let is_first = model.first_push(batch) == Some(*pushed);
        if may_follow_deadline(model, life, batch, *pushed) || matches!(life.place, Place::Added(_))
        {
            return;
        }
        // A purge ends the jobs of one batch after another, and releases their dependents as it goes.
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
        let is_packed =
            model.batches[&batch].spec.into_job || batch.label == crate::program::SCHEDULED;
        let of_start = || {
            // After a fault, a job that is delivered again finishes the work.
            let is_cut = |at: Time| !model.is_calm((at, at));
            // The unpacking goes on for a few calls after its first push.
            let is_cut_soon = |at: Time| !model.is_calm((at, at + model.notice()));
            let may_be_unpacking = is_first || model.first_push(batch).is_some_and(is_cut_soon);
            let mut periods = if model.accepted(batch).is_none() {
                // The handler that creates it may have timed out.
                vec![(life.offered.0, life.offered.1 + LATEST_START)]
            } else {
                // So may each call before the last one.
                let offers = model.history.lines.iter().filter(|line| {
                    line.event == Event::BatchOffered { batch } && line.at < life.offered.1
                });
                Vec::from_iter(offers.map(|line| (line.at, line.at + LATEST_START)))
            };
            if (is_packed && may_be_unpacking) || is_cut(ready) {
                periods.extend([self.of_queue.concat(), model.held_back(|_, _| true)].concat());
            }
            periods
        };
        // A job that is cancelled by name ends when a worker comes to it.
        let is_named = |op: &Op| matches!(op.call, Call::CancelNamed(..));
        let members = model.members(batch);
        let named = members.filter(|member| model.removals(member).any(is_named));
        let of_named = named
            .flat_map(|one| [self.of_queue[one.spec.queue].clone(), self.of_job(one)].concat());
        let more = || of_named.chain(of_start()).collect();
        let is_queued = model
            .setup
            .schedule()
            .is_some_and(|one| one.overlap == crate::program::Overlap::Queue);
        if let Some((from, to)) = self
            .gap((ready, *pushed), &self.of_all, more)
            .filter(|_| !(is_queued && is_packed))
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
        let of_jobs = lives.flat_map(move |life| {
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
        let lives = model
            .lives
            .iter()
            .filter(move |life| life.batch == Some(batch));
        let unentered = lives
            .flat_map(|life| &life.passes)
            .filter(|pass| pass.ending.is_none());
        of_jobs.chain(unentered.map(|pass| pass.start.saturating_sub(model.notice())))
    }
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
