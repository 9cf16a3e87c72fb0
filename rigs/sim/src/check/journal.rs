//! `stored_now` and `step_with` have one result until their job restarts, and only a retry repeats
//! a stored failure. A job that has restarted keeps its new payload.

use std::{collections::BTreeMap, time::Duration};

use goqueue::{JobId, JobOutcome};

use super::{
    Found, at,
    exceptions::Exception::*,
    fates::TICK,
    model::{Life, Model, Op, Pass},
    waits::{excuses_lost_steps, was_overdue},
};
use crate::{
    history::{Call, Ending, Event, Key, Line, Time},
    world::{
        RECOVERY,
        journal::{JournalEvent, Seen},
    },
};

/// What is known of a job since its last restart.
#[derive(Default)]
struct State {
    restarts: u8,
    /// When the first run with this payload began.
    began: Option<Time>,
    /// When `stored_now` first returned, and its value.
    now: Option<(Time, Time)>,
    attempts: Vec<Time>,
    /// The attempts of runs that nothing has cut short.
    counted: usize,
    /// The last result of the step.
    result: Option<Result<Time, Time>>,
    /// Since when that result has certainly been stored.
    stored: Option<Time>,
}

/// A rule that is broken, the time since which it applies, and what has happened.
type Breach = (&'static str, Time, String);

pub(super) fn check(model: &Model<'_>, found: &mut Found) {
    let mut states = BTreeMap::<JobId, State>::new();
    for line in &model.history.lines {
        let Event::Journal(event) = line.event else {
            continue;
        };
        let Some(life) = model.life_at(event.id, line.at) else {
            continue;
        };
        let mut runs = model.lives_of(life.key).flat_map(Life::runs);
        let Some(run) =
            runs.rfind(|run| (run.pid, run.id) == (line.pid, event.id) && run.start < line.at)
        else {
            continue;
        };
        let state = states.entry(event.id).or_default();
        if let Some((rule, since, text)) = state.follow(model, life, run, line.at, event)
            && !is_excused(model, life, run, since, line)
        {
            found.add(rule, format!("{:?} at {}: {text}", life.key, at(line.at)));
        }
    }
    check_children(model, found);
}

impl State {
    fn follow(
        &mut self,
        model: &Model<'_>,
        life: &Life<'_>,
        run: &Pass,
        time: Time,
        JournalEvent { restarts, seen, .. }: JournalEvent,
    ) -> Option<Breach> {
        if restarts < self.restarts {
            let text = format!("ran with payload {restarts}, expected {}", self.restarts);
            return (seen == Seen::Began).then_some(("former payload", time, text));
        }
        if restarts > self.restarts {
            self.restart(restarts);
        }
        let began = *self.began.get_or_insert(time);
        let is_whole = run.ending != Some(Ending::Dropped)
            && run
                .outcome()
                .is_some_and(|one| one != JobOutcome::LeaseLost)
            && !model.is_disturbed(run.pid, (run.start, run.over()));
        let step = life.spec.journal?.step.unwrap_or_default();
        let attempts = step.retries as usize + 1;
        // Each retry of the dead letter gives one more attempt to the step whose error the handler
        // has returned.
        let retries_since = |since| match step.returns_error {
            true => retries(model, life.key, (since, time)).count(),
            false => 0,
        };
        match seen {
            Seen::Began => None,
            Seen::StoredNow(value) => {
                let tick = model.by_clock([TICK, TICK * 25]);
                let (since, first) = *self.now.get_or_insert((time, value));
                let is_wrong = value != first || value + tick < began || value > time + tick;
                let text = format!("got {value:?}, first {first:?}, and began at {began:?}");
                is_wrong.then_some(("wrong stored time", since, text))
            }
            Seen::Attempt => {
                self.attempts.push(time);
                self.counted += usize::from(is_whole);
                let has_failed = self.result.take().is_some_and(|result| result.is_err());
                match self.stored.take() {
                    Some(since) if !has_failed || retries_since(since) == 0 => {
                        let text = format!("its result was stored by {}", at(since));
                        Some(("finished step repeats", since, text))
                    }
                    _ => (self.counted > attempts + retries_since(began)).then(|| {
                        let text = format!("made {} attempts of {attempts}", self.counted);
                        ("too many step attempts", began, text)
                    }),
                }
            }
            Seen::Returned(result) => {
                let before = self.result.replace(result);
                let since = self.stored;
                // A value is stored before the handler gets it, and an error before the next step
                // or the end of the run.
                if result.is_ok() || is_whole {
                    self.stored.get_or_insert(time);
                }
                let (Ok(attempt) | Err(attempt)) = result;
                let is_early = result.is_err() && self.attempts.len() < attempts;
                let is_wrong = is_early
                    || !self.attempts.contains(&attempt)
                    || (since.is_some() && before != Some(result));
                let text = format!("got {result:?} after {before:?} and {:?}", self.attempts);
                is_wrong.then_some(("wrong step result", since.unwrap_or(time), text))
            }
            Seen::Undone => {
                self.stored = self.stored.or(self.result.map(|_| time));
                None
            }
            Seen::Restarting => {
                if is_whole && run.outcome() == Some(JobOutcome::Snoozed(Duration::ZERO)) {
                    self.restart(restarts + 1);
                }
                None
            }
        }
    }

    fn restart(&mut self, restarts: u8) {
        *self = Self {
            restarts,
            ..Self::default()
        };
    }
}

fn is_excused(model: &Model<'_>, life: &Life<'_>, run: &Pass, since: Time, line: &Line) -> bool {
    // `surprises.rs` checks that only a fault lets two runs overlap.
    let mut runs = model.lives_of(life.key).flat_map(Life::runs);
    let overlaps = runs.any(|other| {
        other.id == run.id
            && other.start != run.start
            && other.start < line.at
            && other.end > run.start
    });
    let is_stale = model.is_disturbed(line.pid, (since, since)) && line.at < since + RECOVERY;
    let mut lives = model.lives_of(life.key);
    // A removal may delete the steps during this run, but its own success comes too late for that.
    let may_be_removed = lives.any(|life| model.may_be_removed(life));
    let deleted_by = if may_be_removed { line.at } else { run.start };
    excuses_lost_steps(model, life.key, deleted_by)
        || model.excuses(RunsWithoutLease, overlaps || is_stale)
        || model.excuses(
            OverdueOnSqs,
            (model.lives_of(life.key)).any(|life| was_overdue(model, life, line.at)),
        )
}

/// Returns the calls that may have retried the dead letter of a job in a period.
fn retries<'a>(
    model: &'a Model<'_>,
    job: Key,
    (from, to): (Time, Time),
) -> impl Iterator<Item = &'a Op> {
    model.ops.iter().filter(move |op| {
        matches!(op.call, Call::RetryDead(key) | Call::RetryChild(key) if key == job)
            && op.may_have_effect()
            && op.from <= to
            && op.to >= from
    })
}

/// Checks that a worker retries a dead child only after a retry of its parent.
fn check_children(model: &Model<'_>, found: &mut Found) {
    for op in &model.ops {
        if let Call::RetryChild(child) = op.call
            && let Some(parent) = model.first(child).and_then(|life| model.parent_of(life))
            && retries(model, parent.key, (Time::ZERO, op.from)).count() == 0
            && !model.excuses_copy(parent)
        {
            let text = format!("{child:?} at {}, without its parent", at(op.from));
            found.add("child retried", text);
        }
    }
}

impl Model<'_> {
    /// Returns when a job has last asked for a restart. From then on it has all its attempts again.
    pub(super) fn last_restart(&self, life: &Life<'_>) -> Time {
        if life.spec.journal.is_none_or(|spec| spec.restarts == 0) {
            return Time::ZERO;
        }
        let lines = self.history.lines.iter();
        let restarts = lines.filter_map(|line| match line.event {
            Event::Journal(JournalEvent {
                id,
                seen: Seen::Restarting,
                ..
            }) => (self.keys[&id] == life.key && line.at < life.until).then_some(line.at),
            _ => None,
        });
        restarts.max().unwrap_or_default()
    }
}
