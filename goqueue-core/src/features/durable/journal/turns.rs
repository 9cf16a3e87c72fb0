//! Decides which step or wait (*leaf*) has the next *turn*, in which it may run its code or return
//! its result. `mod.rs` defines the terms.
//!
//! Whenever the handler is pending, the conductor calls `choose`. That follows the history while
//! there is one (`choose_as_before`), and then orders the new results by their times
//! (`choose_new`). `give_turns` marks the chosen leaves, and each calls `take_turn` when the
//! handler next polls it. `end_turns` takes back the turns of leaves that were not polled.

use std::{mem, task::Poll, time::Duration};

use tokio::{task::AbortHandle, time::Instant};

use super::{
    idle::{LINGER, Steps},
    leaf::Turn,
    leaves::Cause,
    log::Kept,
    phase::{Leaf, Phase, Rank},
    state::{Halt, State},
};
use crate::{
    context::{Interruption, JobContext, after},
    job::JobError,
    step::history::{Event, Id},
    system::now_millis,
    wait::record::Stamp,
};

/// The answer of `choose` to the conductor.
pub(super) enum Choice {
    /// These leaves have the turn: one for its result, or any number to begin.
    Leaves(Vec<String>),
    /// The handler has to be polled before the choice can be made.
    Poll,
    /// A turn may follow once something has changed, or at this time.
    Later(Option<Instant>),
    /// Likewise, but the handler may well be idle.
    Linger(Instant),
    /// No leaf can have a turn, so the conductor checks whether the run is idle.
    None,
}

/// A leaf that has a result for the handler. The order of the fields is the order of the turns.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Candidate<'a> {
    rank: Rank,
    number: u32,
    name: &'a String,
}

impl Candidate<'_> {
    fn turn(self) -> Choice {
        Choice::Leaves(vec![self.name.clone()])
    }
}

/// The results among which `choose_new` chooses.
struct Candidates<'a> {
    /// The result with the lowest rank.
    first: Option<Candidate<'a>>,
    /// The first result of a step of this run. While a missed result is held back, only followers
    /// count.
    step: Option<Candidate<'a>>,
    /// Whether a result is *due*: it is not from a step of this run, and the catch-up does not hold
    /// it back.
    is_any_due: bool,
    /// Whether `first` is due, and has let an earlier turn pass.
    is_first_overdue: bool,
}

impl Leaf {
    /// Returns the rank of its result, or `None` if it has no result or cannot take a turn.
    pub(super) fn rank(&self) -> Option<Rank> {
        match self.phase {
            Phase::Ready(_, rank) | Phase::Found(_, rank)
                if self.is_inside() && self.is_listening =>
            {
                Some(rank)
            }
            _ => None,
        }
    }

    /// Returns whether it is a new step or call that can take a turn.
    pub(super) fn can_begin(&self) -> bool {
        matches!(self.phase, Phase::New)
            && self.goal.needs_turn_to_begin()
            && self.is_inside()
            && self.is_listening
    }

    /// Returns whether the task has yet to find out if the leaf has a result.
    fn is_unclear(&self) -> bool {
        match self.phase {
            Phase::Unread | Phase::Repair | Phase::Unchecked | Phase::Claiming(..) => {
                self.is_inside()
            }
            Phase::New => self.is_inside() && !self.goal.needs_turn_to_begin(),
            _ => false,
        }
    }
}

impl State {
    /// Resets the state that only applies to one poll of the handler.
    pub(super) fn end_turns(&mut self) {
        self.leaves.end_turns();
        self.log.note_pending();

        // In `join!(step(push).is_ok(), step(long), wait(a))`, no new leaf follows the error of
        // `push`. Nothing else would store that error before a worker is lost during `long`.
        // Test: `an_error_that_is_caught_beside_a_wait_and_a_long_step_outlasts_its_worker`.
        if self
            .leaves
            .all()
            .any(|leaf| leaf.goal.is_wait() && leaf.is_inside())
        {
            self.log.keep_drops_and_errors();
        }

        self.winner = None;
        self.stop_watchdog();
    }

    pub(super) fn stop_watchdog(&mut self) {
        self.is_blocked = false;
        self.watchdog.take().inspect(AbortHandle::abort);
    }

    /// Chooses the leaves that have the next turn. `others` is the number of things that the
    /// handler may await besides its leaves.
    pub(super) fn choose(&mut self, cx: &JobContext, others: usize) -> Choice {
        if self.halt.is_none() {
            self.halt = match self.stop_if_astray() {
                Some(error) => Some(Halt::Failed(error)),
                None => self.stop_if_swapped(),
            };
        }

        // After a halt, only a step whose value could not be stored gets a turn, for that error.
        if self.halt.is_some() {
            let broken = self.leaves.named().find(|(_, leaf)| {
                matches!(leaf.phase, Phase::Broken(_)) && leaf.is_listening && leaf.is_inside()
            });
            return broken.map_or(Choice::None, |(name, _)| Choice::Leaves(vec![name.clone()]));
        }

        // This comes before the choice, so that a step which it frees can get this turn.
        let held_until = self.free_held_steps(cx);
        let choice = self.choose_as_before(cx, others).unwrap_or_else(|| {
            // A starved step only stops the run at the end of the history, which may have come just
            // now. So the check above is repeated.
            // Test: `a_run_stops_if_it_has_used_up_the_timeout_of_a_step_by_waiting_for_a_drop`.
            self.halt = self.stop_if_astray().map(Halt::Failed);
            match self.halt {
                Some(_) => Choice::None,
                None => self.choose_new(others),
            }
        });

        // Nothing else may wake the conductor when a step that is held back is to be freed.
        // Test: `a_step_that_is_held_back_begins_although_the_step_beside_it_waits_for_it`.
        match (choice, held_until) {
            (Choice::None, Some(until)) if self.halt.is_none() => Choice::Linger(until),
            (Choice::Later(at), Some(until)) => Choice::Later(Some(at.unwrap_or(until).min(until))),
            (choice, _) => choice,
        }
    }

    /// Follows the history. Returns `None` at its end, and if the handler goes another way.
    ///
    /// Each round of the loop looks at the next event. It gives a turn for that event, skips it, or
    /// breaks if the handler has yet to come to it.
    fn choose_as_before(&mut self, cx: &JobContext, others: usize) -> Option<Choice> {
        // Set if the handler may need longer than `LINGER` to come to the event.
        let mut patience = None;
        loop {
            let (event, id) = self.log.next()?;

            // A leaf whose records are not read yet would seem to lack its result, and the run
            // would leave the history for no reason.
            // Test: `a_run_keeps_to_its_history_through_reads_and_long_awaits`.
            if self
                .leaves
                .all()
                .any(|leaf| matches!(leaf.phase, Phase::Unread | Phase::Repair))
            {
                return Some(Choice::Later(None));
            }

            if event == Event::Pause {
                match self.pause(id, others) {
                    Some(until) => return Some(Choice::Later(Some(until))),
                    None => continue,
                }
            }

            let Some((name, leaf)) = self.leaves.named().find(|(_, leaf)| leaf.id == id) else {
                // In `select! { step(a), { sleep(1s); step(b) } }`, a later run has the value of
                // `a` at once, and never comes to the `b` that was outrun.
                // Test: `a_run_does_not_wait_for_a_loser_that_it_never_comes_to`.
                //
                // It does not come to the inner leaves of a step that has ended either.
                // Test: `an_outer_step_that_has_ended_does_not_wait_for_the_steps_inside_it`.
                if event == Event::Outrun || self.is_in_ended_step(id) {
                    self.log.skip();
                    continue;
                }

                // The same holds if an outer step returns its stored error (and the same test
                // fails). The run then leaves the history instead of skipping the event, since a
                // later try of that step needs to know which leaves were dropped.
                let has_failed_outer = self.leaves.all().any(|leaf| {
                    matches!(leaf.phase, Phase::Ready(Err(_), _))
                        && self.log.outer_steps(id).any(|outer| outer == leaf.id)
                });
                if has_failed_outer {
                    self.log.diverge();
                    return None;
                }

                break;
            };

            match (event, &leaf.phase) {
                // An outer step runs its code again, so that the handler comes to its inner leaves.
                (Event::Began, _) if leaf.can_begin() && !leaf.goal.is_wait() => {
                    return Some(Choice::Leaves(vec![name.clone()]));
                }
                (Event::Began | Event::Open, _) => self.log.skip(),
                _ if event.is_result() && leaf.rank().is_some() => {
                    return Some(Choice::Leaves(vec![name.clone()]));
                }
                // In `timeout(20s, step(a))`, the drop takes 20 seconds in each run, and the leaves
                // beside it have to wait that long. Test:
                // `a_run_stops_if_it_has_used_up_the_timeout_of_a_step_by_waiting_for_a_drop`.
                _ if event.is_drop() => {
                    if leaf.is_given_up() || !leaf.goal.is_wait() {
                        patience = Some(self.patience(cx));
                    }
                    break;
                }
                // The result is on its way, or the handler is not polling the leaf at the moment.
                (_, Phase::Ready(..) | Phase::Running | Phase::Storing) if event.is_result() => {
                    break;
                }
                _ => {
                    self.log.diverge();
                    return None;
                }
            }
        }

        // The handler has yet to come to that leaf, or to drop it. While that keeps no leaf from
        // its turn, as in `{ step(a); sleep(10s); step(b) }`, it may take any time.
        // Test: `a_run_keeps_to_its_history_through_reads_and_long_awaits`.
        let is_any_blocked = self
            .leaves
            .all()
            .any(|leaf| leaf.is_inside() && !matches!(leaf.phase, Phase::Running));
        if !is_any_blocked {
            return Some(Choice::Later(None));
        }

        // Only an other await can still bring the handler to the event, so the run waits for it.
        // Test: `a_step_that_no_run_has_come_to_does_not_begin_while_a_run_repeats_a_drop`.
        //
        // Without one, a deploy has changed the handler, and waiting is of no use.
        // Test: `a_run_that_awaits_only_leaves_does_not_wait_for_a_removed_step`.
        let until = after(self.activity.last()?, patience.unwrap_or(LINGER));
        if others > 0 && Instant::now() < until {
            return Some(match patience {
                Some(_) => Choice::Linger(until),
                None => Choice::Later(Some(until)),
            });
        }

        self.log.diverge();
        self.halt = self.stop_if_other_winner();
        if self.halt.is_some() {
            Some(Choice::None)
        } else {
            None
        }
    }

    /// Returns whether a step around this leaf has a stored result.
    fn is_in_ended_step(&self, id: Id) -> bool {
        let ended = || {
            self.known
                .iter()
                .filter(|(_, known)| known.ending.is_some())
        };
        let mut outer = self.log.outer_steps(id);
        outer.any(|step| ended().any(|(name, _)| Id::of(name) == step))
    }

    /// Chooses a turn that the history does not dictate. The order is:
    ///
    /// 1. a result that an earlier run has stored for a step, or has listed;
    /// 2. new steps and calls, unless a due result overtakes them;
    /// 3. the first result if any is due, or else the result of a step of this run;
    /// 4. a missed result, once `catch_up` releases it.
    fn choose_new(&mut self, others: usize) -> Choice {
        // The catch-up is resumed first, since it may turn out to be needless at once.
        self.resume_catch_up();
        self.end_needless_catch_up();

        if let Some(until) = self.still_busy(others) {
            return Choice::Linger(until);
        }

        if self.probe_new_steps() {
            return Choice::Poll;
        }

        let Candidates {
            first,
            step,
            is_any_due,
            is_first_overdue,
        } = self.candidates();

        // A leaf that the task has yet to check may have the earliest result, so the turns wait for
        // that check. An overdue result does not, since it came before the handler began that leaf.
        // Test: `a_signal_that_comes_during_a_step_keeps_its_place_in_a_stream`.
        if !is_first_overdue && self.leaves.all().any(Leaf::is_unclear) {
            // The waits were checked while the value of a step was stored, so a value may go first.
            // An error is not stored, and has to wait for the check that `State::fail` asks for.
            // Test: `a_signal_wins_against_a_step_that_ends_just_after_it`.
            if let Some(step) = step
                && !is_any_due
                && let Some(leaf) = self.leaves.get(step.name)
                && matches!(leaf.phase, Phase::Ready(Ok(_), _))
            {
                return step.turn();
            }
            return Choice::Later(None);
        }

        let overtaken_from = match first {
            Some(first) if is_any_due => match first.rank {
                Rank::Event(..) => first.number,
                // In `select! { step(a), step(b) }`, the stored value of `a` has to win before `b`
                // can begin again.
                // Test: `the_loser_of_a_race_does_not_begin_while_a_run_repeats_a_drop`.
                _ => return first.turn(),
            },
            _ => u32::MAX,
        };

        // The due result of a wait overtakes the calls, and the steps that were opened after that
        // wait, since it may make the handler drop them.
        // Test: `a_missed_signal_does_not_wait_again_for_a_step_that_has_made_the_job_time_out`.
        //
        // In `select! { biased; step(a), wait(b) }`, `a` begins nevertheless, as a plain future
        // would. Test: `a_step_begins_if_it_is_polled_before_a_signal_that_is_there`.
        let new: Vec<_> = self
            .leaves
            .named()
            .filter(|(_, leaf)| leaf.can_begin())
            .filter(|(_, leaf)| {
                !is_any_due || (leaf.number < overtaken_from && !leaf.goal.is_wait())
            })
            .collect();

        // A leaf begins only after the history that has led to it is stored (invariant 3).
        let names: Vec<_> = new
            .iter()
            .filter(|(_, leaf)| self.log.is_saved(leaf.revision))
            .map(|(name, _)| (*name).clone())
            .collect();
        if !names.is_empty() {
            return Choice::Leaves(names);
        }

        // A due result came before the end of any step of this run.
        // Test: `a_signal_wins_against_a_step_that_ends_just_after_it`.
        if let Some(step) = step
            && !is_any_due
        {
            return step.turn();
        }

        // The task has yet to store the history of the new leaves. No result may pass them
        // meanwhile: in `select! { { wait(a); step(pay) }, wait(b) }`, `b` would drop `pay`. Test:
        // `a_missed_signal_waits_for_the_step_of_an_earlier_one_however_often_that_is_killed`.
        if !new.is_empty() {
            return Choice::Later(None);
        }

        match first {
            Some(first) if is_any_due => first.turn(),
            Some(Candidate {
                rank: Rank::Event(stamp, _),
                name,
                ..
            }) => {
                let name = name.clone();
                self.catch_up(name, stamp, others)
            }
            _ => Choice::None,
        }
    }

    /// Ends the catch-up if an earlier run has stored a wait that follows from the results so far,
    /// since that run has not missed them.
    ///
    /// A worker is lost in `{ wait(go); select! { step(export), wait(stop) } }`. The next run takes
    /// `go` for missed and `export` for its follower, and would hold `stop` back behind that step.
    /// Test: `a_step_that_is_repeated_after_a_kill_holds_back_no_signal`.
    fn end_needless_catch_up(&mut self) {
        if self.activity.caught_up().is_none() {
            return;
        }

        // A wait that is continued was stored before the results, so it proves nothing.
        let has_stored_follower = self.leaves.named().any(|(name, leaf)| {
            self.activity.is_follower(leaf.number)
                && !leaf.is_continued
                && self.known.get(name).is_some_and(|known| known.is_resumed)
        });
        if has_stored_follower {
            self.activity.forget_missed();
        }
    }

    fn candidates(&self) -> Candidates<'_> {
        let results = || {
            self.leaves.named().filter_map(|(name, leaf)| {
                Some(Candidate {
                    rank: leaf.rank()?,
                    number: leaf.number,
                    name,
                })
            })
        };

        // The run is behind while its catch-up has yet to reach a missed result. The waits that
        // ended during this run are not due until then, since they came after that result.
        // Test: `a_new_signal_does_not_hurry_those_that_came_while_no_worker_ran`.
        let is_ahead = |stamp: Stamp| {
            self.activity
                .caught_up()
                .is_some_and(|(reached, _)| reached < stamp)
        };
        let is_behind = results().any(|result| {
            matches!(result.rank, Rank::Event(stamp, was_missed) if was_missed && is_ahead(stamp))
        });
        let is_due = |rank: Rank| match rank {
            Rank::Listed(_) | Rank::Stored(_) => true,
            Rank::Event(stamp, was_missed) => {
                if was_missed {
                    !is_ahead(stamp)
                } else {
                    !is_behind
                }
            }
            Rank::Step(_) => false,
        };

        let first = results().min();
        let is_any_due = results().any(|result| is_due(result.rank));

        // A step that only runs again after a lost worker ends after all missed results, too.
        // Test: `a_repeated_step_does_not_overtake_a_signal_that_is_held_back`.
        let step = results()
            .filter(|result| matches!(result.rank, Rank::Step(_)))
            .filter(|step| !is_behind || self.activity.is_follower(step.number))
            .min();
        let is_first_overdue = first.is_some_and(|first| {
            is_due(first.rank)
                && self
                    .leaves
                    .get(first.name)
                    .is_some_and(|leaf| leaf.is_overdue)
        });

        Candidates {
            first,
            step,
            is_any_due,
            is_first_overdue,
        }
    }

    /// Holds a missed result back while the handler is busy with the consequences of an earlier
    /// result, but at most for the time that lay between the two results.
    ///
    /// Here `a` and then `b` were missed, a minute apart. A handler that had never been stopped
    /// would have had that minute for `pay`:
    ///
    /// ```text
    /// select! { { wait(a); step(pay) }, wait(b) }
    /// ```
    fn catch_up(&mut self, name: String, stamp: Stamp, others: usize) -> Choice {
        self.activity.note_next_missed(stamp);
        let Some((reached, at)) = self.activity.caught_up() else {
            return Choice::Leaves(vec![name]);
        };

        let mut until = after(at, self.time_apart(&name, reached, stamp));

        // A running step always counts as activity. The `LINGER` below would then never end, so it
        // counts from the last result instead.
        let active_at = match self.running_steps().next() {
            Some(_) => None,
            None => self.activity.last(),
        };

        match self.steps() {
            // The step has ended, and its result goes first once it is stored.
            // Test: `a_later_signal_does_not_overtake_the_retry_of_a_step`.
            Steps::Storing => return Choice::Later(None),
            // Test: `a_missed_signal_waits_for_the_step_around_an_earlier_one`.
            Steps::Unknown => return Choice::Poll,
            // Only a follower holds the result back.
            // Test: `a_new_signal_does_not_hurry_those_that_came_while_no_worker_ran`.
            //
            // Any other step only runs because its worker was lost, and may take hours.
            // Test: `a_missed_signal_does_not_wait_for_a_repeated_step_in_a_stream`.
            Steps::Running if self.has_running_follower() => {}
            // A new other await holds back a leaf that was open before the last result, since only
            // such a leaf can be its rival. The await may never end, so it only gets `LINGER`.
            // Test: `a_missed_signal_waits_five_seconds_for_an_await_that_never_ends`.
            Steps::Running | Steps::Stalled(_)
                if self.has_new_await(&name, others)
                    && self
                        .leaves
                        .get(&name)
                        .is_some_and(|leaf| self.leaves.has_result_since(leaf)) =>
            {
                until = until.min(active_at.unwrap_or(at) + LINGER);
            }
            Steps::Running | Steps::Stalled(_) => return Choice::Leaves(vec![name]),
        }

        if Instant::now() < until {
            Choice::Later(Some(until))
        } else {
            Choice::Leaves(vec![name])
        }
    }

    fn has_running_follower(&self) -> bool {
        let mut steps = self.running_steps();
        steps.any(|step| self.activity.is_follower(step.number))
    }

    /// Gives leaves the turn. Returns false if the task has to store a result first.
    pub(super) fn give_turns(&mut self, names: &[String], others: usize) -> bool {
        if cfg!(debug_assertions) {
            self.assert_turns(names);
        }
        self.activity.note_others(others);

        for name in names {
            let Some(leaf) = self.leaves.get_mut(name) else {
                continue;
            };
            if let Phase::Found(message, rank) = &mut leaf.phase {
                leaf.phase = Phase::Claiming(message.take(), *rank);
                return false;
            }

            leaf.has_turn = true;
            leaf.wake();
        }

        true
    }

    /// Lets a leaf begin or end, if it is its turn.
    pub(super) fn take_turn(
        &mut self,
        cx: &JobContext,
        name: &str,
    ) -> Poll<Result<Turn, JobError>> {
        let Some(leaf) = self
            .leaves
            .get_mut(name)
            .filter(|leaf| leaf.has_turn || !leaf.is_inside())
        else {
            return Poll::Pending;
        };
        leaf.has_turn = false;

        match &mut leaf.phase {
            // `cancelled` also resolves when the worker stops or loses the job, and only a real
            // cancellation may lead to a step.
            //
            //     select! { step(work), { cx.cancelled(); step(clean_up) } }
            //
            // Test: `only_a_cancellation_cleans_up`.
            Phase::New if leaf.goal.needs_turn_to_begin() && is_cut_short(cx) => {
                self.halt.get_or_insert(Halt::For(Duration::ZERO));
                return if leaf.is_inside() {
                    Poll::Pending
                } else {
                    Poll::Ready(Err(JobError::snooze(Duration::ZERO)))
                };
            }
            Phase::New if leaf.goal.needs_turn_to_begin() => {
                (leaf.phase, leaf.began_at) = (Phase::Running, now_millis());
                if self.log.next() == Some((Event::Began, leaf.id)) {
                    self.log.skip();
                }

                // The last try of this step had ended before the missed results came, so they wait
                // for this try. Test: `a_later_signal_does_not_overtake_the_retry_of_a_step`.
                if self.log.is_tried_again(leaf.id) {
                    self.activity.note_follower(leaf.number);
                }

                self.activity.note_new_work();
                return Poll::Ready(Ok(Turn::Begin));
            }
            Phase::Found(message, rank) => {
                leaf.phase = Phase::Claiming(message.take(), *rank);
                return Poll::Pending;
            }
            Phase::Ready(..) | Phase::Broken(_) => {}
            _ => return Poll::Pending,
        }

        let Some(mut leaf) = self.leaves.close(name) else {
            return Poll::Pending;
        };
        let result = match mem::replace(&mut leaf.phase, Phase::Running) {
            Phase::Ready(result, rank) => {
                self.note_result(cx, name, &leaf, result.as_ref().err(), rank);
                self.refuse_repeat(cx, name, &leaf).and(result)
            }
            Phase::Broken(error) => {
                self.leaves.free(name);
                Err(error)
            }
            _ => return Poll::Pending,
        };

        if leaf.is_inside() {
            let cause = result.as_ref().map_or(Cause::Error, |_| Cause::Value);
            self.leaves.set_cause(cause);
            self.note_winner(name, &leaf);
        }

        Poll::Ready(result.map(Turn::Ended))
    }

    /// Notes that the handler gets the result of a leaf, which `take_turn` has already removed from
    /// the open ones.
    fn note_result(
        &mut self,
        cx: &JobContext,
        name: &str,
        leaf: &Leaf,
        error: Option<&JobError>,
        rank: Rank,
    ) {
        self.leaves.count_result(leaf);
        cx.running().note_sign_of_life();

        let is_urgent = matches!(rank, Rank::Event(..)) && self.has_step_beside(leaf);
        let ends_stay = leaf.goal.is_wait() && leaf.is_live;
        self.activity.note_result(ends_stay, || {
            self.leaves.named().any(|(name, other)| {
                matches!(other.phase, Phase::Running) && !leaf.within.contains(name)
            })
        });

        let has_rivals = self.note_rivals_of(leaf);
        self.advance_catch_up(leaf, rank);

        // If an earlier run had gone on after this result, the history would list it. So the leaves
        // that follow are new, and need higher numbers than the stored waits. Otherwise a wait that
        // begins again would keep its old deadline (`phase_of` in `state.rs`).
        // Test: `a_sleep_gets_its_new_time_although_the_run_has_begun_fewer_steps`.
        if leaf.is_inside()
            && self.log.is_needed()
            && matches!(rank, Rank::Event(..) | Rank::Step(_))
        {
            self.pass_stored_numbers();
        }

        // The result is a failure that the history repeats, a stored ending, or a new error.
        let stored_failure = self
            .log
            .expected_failure(name, leaf.id)
            .and_then(|record| self.failed.get(&record)?.as_ref());
        let known = self.known.get(name).filter(|known| {
            known
                .ending
                .as_ref()
                .is_some_and(|ending| !ending.is_dropped)
        });

        // A stored step does not begin its inner leaves again. Their numbers are skipped, so that
        // the steps of a job keep their order. Test: `a_dead_letter_is_retried_from_a_step`.
        //
        // Waits are left out: their `last` was stored when they began, so it may lack later leaves.
        let earlier = stored_failure
            .map(|failed| &failed.place)
            .or(known.and_then(|known| known.place()));
        if let Some(earlier) = earlier
            && !leaf.goal.is_wait()
        {
            self.leaves.continue_from(earlier.last);
        }

        let place = self.leaves.place_of(leaf);
        let Some(known) = known.filter(|_| stored_failure.is_none()) else {
            // The result is not a stored ending, so the handler may try the leaf again.
            if let Some(error) = error {
                let first_at = stored_failure.map(|failed| failed.at);
                let is_repeated = first_at.is_some();
                self.log.note_failure(name, leaf, error, place, is_repeated);
                self.note_error(name, leaf, error, first_at.flatten());
                if has_rivals {
                    self.log.note_kept(error, Kept::InJoin);
                }
            }

            self.leaves.free(name);
            return;
        };

        self.log.note_result(name, leaf, error, place);
        // A step beside this wait may run for long. If the worker were lost meanwhile, the next run
        // would take this result for a missed one.
        // Test: `signals_that_a_run_has_got_beside_a_long_step_are_not_missed_after_a_kill`.
        if is_urgent {
            self.log.store_soon();
        }

        if known.may_have_waiter() {
            self.to_leave.push(name.into());
        }
    }

    /// Returns whether other leaves than the steps around this one are open. If so, the order of
    /// their results may matter, and the job needs a history.
    ///
    /// Without one, a later run of `join!(cx.sleep(1s), step(takes_3s))` would get the stored value
    /// first. Test: `a_sleep_that_has_ended_before_a_step_stays_first`.
    fn note_rivals_of(&mut self, leaf: &Leaf) -> bool {
        let has_rivals = leaf.is_inside()
            && self
                .leaves
                .named()
                .any(|(name, other)| other.is_inside() && !leaf.within.contains(name));
        if has_rivals {
            self.log.note_rivals();
        }

        has_rivals
    }

    /// Begins, continues or ends the catch-up, for a result that the handler gets.
    fn advance_catch_up(&mut self, leaf: &Leaf, rank: Rank) {
        // A step that does not follow from a missed result ends in the present, so all missed
        // results have come before it.
        if matches!(rank, Rank::Step(_)) && !self.activity.is_follower(leaf.number) {
            self.activity.forget_missed();
        }
        if let Rank::Event(stamp, was_missed) = rank {
            self.note_event(leaf, stamp, was_missed);
        }
    }
}

/// Returns whether the run has to end although its job goes on.
fn is_cut_short(cx: &JobContext) -> bool {
    let interruption = cx.running().interruption();
    interruption.is_some_and(|reason| reason != Interruption::Cancelled)
}
