//! The state of a run's steps and waits (*leaves*), which their futures, the conductor and the task
//! share. `mod.rs` defines the terms.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use tokio::task::AbortHandle;

use super::{
    activity::Activity,
    idle::Suspension,
    leaves::{Cause, Leaves},
    load::Records,
    log::Log,
    phase::{Goal, Leaf, Origin, Phase, Rank},
    repeats::Received,
    stop::drops_held,
    twins::{Shuffled, Twins},
    work::Task,
};
use crate::{
    codec::{Codecs, StoredValue},
    context::{JobContext, Polled},
    error::Error,
    job::JobError,
    step::{Place, shown},
    system::now_millis,
    wait::{
        ChildError,
        failure::Failed,
        record::{Ending, On, Stamp, Start},
        summary::StepSummary,
    },
    worker::knows_of_stop,
};

/// The records with one name.
#[derive(Debug, Default)]
pub(super) struct Known {
    pub(super) start: Option<Start>,
    pub(super) ending: Option<Ending>,
    /// Whether its waiter exists, once that was read.
    pub(super) has_waiter: Option<bool>,
    /// Whether an earlier run has stored the start.
    pub(super) is_resumed: bool,
    /// Whether the child is known to have freed its unique key.
    pub(super) is_key_free: bool,
    /// Whether this run has found a message for it, and so has looked for a claim of an earlier
    /// run.
    pub(super) has_found_message: bool,
}

impl Known {
    pub(super) fn place(&self) -> Option<&Place> {
        let of_start = self.start.as_ref().map(|start| &start.place);
        of_start.or(self.ending.as_ref()?.place.as_ref())
    }

    pub(super) fn is_waiter_unknown(&self) -> bool {
        self.has_waiter.is_none() && self.may_have_waiter()
    }

    /// Returns whether this is a stored wait other than a sleep, whose waiter is not known to be
    /// gone.
    pub(super) fn may_have_waiter(&self) -> bool {
        self.has_waiter != Some(false)
            && self
                .start
                .as_ref()
                .is_some_and(|start| !matches!(start.on, On::Time { .. }))
    }
}

/// Why no further leaf gets a turn in this run.
#[derive(Debug)]
pub(super) enum Halt {
    /// The job is snoozed.
    For(Duration),
    Failed(JobError),
}

#[derive(Debug, Default)]
pub(super) struct State {
    pub(super) leaves: Leaves,
    pub(super) log: Log,
    pub(super) activity: Activity,

    /// The records of leaves as this run has read or written them, by name. A leaf without an entry
    /// is `Phase::Unread`.
    pub(super) known: BTreeMap<String, Box<Known>>,
    /// The records of failures that were read, by their names.
    pub(super) failed: BTreeMap<String, Option<Failed>>,
    /// The errors that the handler has got from steps.
    pub(super) failures: Vec<StepSummary>,
    pub(super) records: Records,
    /// Decrypts the errors in those records. Set by the first read.
    pub(super) codecs: Codecs,

    /// Exists until the current poll of the handler returns, if leaves in a set have begun in it.
    pub(super) watchdog: Option<AbortHandle>,
    /// Whether that poll has lasted so long that the set may be an executor, which blocks the
    /// conductor.
    pub(super) is_blocked: bool,
    pub(super) twins: Twins,
    /// The twin that has returned in the current poll of the handler.
    pub(super) winner: Option<Shuffled>,
    pub(super) received: Received,

    /// The values of steps that are to be stored.
    pub(super) values: Vec<(String, Ending)>,
    /// The names of the steps whose values are being stored.
    pub(super) storing: Vec<String>,
    /// The calls whose children are to be cancelled.
    pub(super) to_cancel: Vec<String>,
    /// The waits whose waiters are to be deleted.
    pub(super) to_leave: Vec<String>,
    pub(super) task: Task,
    /// Whether the task is to store what the next run needs, and to stop watching.
    pub(super) is_closing: bool,
    /// Whether the handler has ended its job.
    pub(super) is_final: bool,

    pub(super) halt: Option<Halt>,
    /// Set by `suspend` and `snooze` (`idle.rs`). After the run, `hooks.rs` takes its step retry,
    /// its error and its waits.
    pub(super) suspension: Option<Suspension>,
    /// The job as it is to start afresh.
    pub(super) restart: Option<Bytes>,
    /// Whether the job has started afresh before this run.
    pub(super) is_restarted: bool,
    /// Whether another copy of the job has started afresh since this one was stored.
    pub(super) is_outdated_copy: bool,
    /// Whether there is a conductor, and so an end of the run to come.
    pub(super) is_conducted: bool,
    pub(super) has_ended: bool,
}

impl State {
    /// Returns when the signals with the default lifetime were sent that the job has received.
    pub(super) fn received_signals(&self) -> impl Iterator<Item = u64> {
        let endings = self
            .known
            .values()
            .filter_map(|known| known.ending.as_ref());
        endings
            .filter(|ending| ending.goes_stale)
            .filter_map(|ending| Some(ending.at?.0))
    }

    /// Opens a leaf, and returns its number.
    pub(super) fn begin(
        &mut self,
        name: &str,
        (goal, origin): (Goal, Option<Origin>),
        within: Vec<String>,
        is_in_handler: bool,
    ) -> u32 {
        let is_effect = goal.needs_turn_to_begin();
        // Only a new effect can cancel the retry of the steps that have failed beside a wait. A
        // repeated effect did not cancel that retry in the earlier run.
        let mut ends_holds = is_effect && self.log.next().is_none();
        if let Some(hold) = self.log.current_hold().filter(|_| ends_holds) {
            // The handler is still in its `join!` if a leaf from before the failure is open.
            // Test: `a_step_in_another_branch_does_not_postpone_a_step_retry`.
            ends_holds = self.leaves.all().all(|leaf| leaf.revision >= hold.revision);

            // Otherwise it is unknown whether the handler has left the `join!`, as at `log` in
            // `join!(step(send), { cx.sleep(1s); step(log); wait(reply) })`. Only a signal, a
            // message or the end of a child is worth giving up the retry for. Without one, the job
            // is snoozed until the retry.
            // Test: `a_step_beside_a_wait_is_retried_although_another_branch_goes_on`.
            if ends_holds && !hold.has_answer {
                self.halt.get_or_insert(Halt::For(hold.left));
            }
        }

        // This comes before the revision is read below, since it may raise it.
        self.log.note_begin(name, goal.is_wait(), ends_holds);
        let is_open_effect = |leaf: &&Leaf| leaf.goal.needs_turn_to_begin();
        if is_effect
            && self
                .leaves
                .all()
                .filter(is_open_effect)
                .nth(within.len())
                .is_none()
        {
            self.log.note_alone(name);
        }
        if is_in_handler {
            self.log.note_inner(name, &within);
            let is_open_wait = |leaf: &Leaf| leaf.is_inside() && leaf.goal.is_wait();
            if is_effect
                && self.leaves.cause() == Cause::Other
                && self.leaves.all().any(is_open_wait)
            {
                self.log.note_effect_beside_wait();
            }
        }

        // A wait that begins again is no activity, so that `loop { timeout(1s, wait(a)) }` does not
        // keep its job from being suspended. In the run that first stores the wait, such a loop
        // still keeps the job in its worker, since `apply` in `checks.rs` counts each first check
        // of a new wait as activity.
        // Test: `a_resumed_loop_around_a_timer_is_suspended_and_repeats_few_rounds`.
        if self.leaves.dropped(name).is_none() {
            self.activity.note();
        }

        let polled = if is_in_handler {
            Polled::Directly
        } else {
            Polled::Outside
        };
        let revision = self.log.revision();

        // A wait that continues one from another line of code has its own deadline.
        // Test: `a_wait_that_loses_to_a_step_keeps_its_deadline_on_the_same_line`.
        let is_other_call = self
            .leaves
            .dropped(name)
            .is_some_and(|before| before.origin != origin && !self.is_without_site(name));

        let number = self.leaves.begin(name, goal, within, polled, revision);
        if let Some(origin) = origin {
            self.leaves.set_origin(name, origin, is_other_call);
            if is_in_handler {
                self.watch_twin(name);
            }
        }

        self.refresh(name);
        number
    }

    /// Returns whether the leaf was still open.
    pub(super) fn drop_leaf(&mut self, cx: &JobContext, name: &str, number: u32) -> bool {
        let job = cx.running();
        let cause = self.leaves.cause();
        let Some(leaf) = self.leaves.drop_leaf(name, number) else {
            return false;
        };

        // The end of the run or a stop has caused this drop, so a later run must not repeat it.
        // Test: `only_a_cancellation_cleans_up`.
        if !job.is_in_handler() || (cause == Cause::Other && knows_of_stop(job)) {
            return true;
        }

        // The run has held the step back for a part of its `timeout`, so this drop proves nothing.
        // Test: `a_step_that_was_held_back_in_vain_gets_its_whole_timeout_in_the_next_attempt`.
        if leaf.was_held && cause == Cause::Other && !cx.is_last_attempt() {
            self.halt.get_or_insert(Halt::Failed(drops_held(name)));
        }

        let is_repeated = self.log.note_drop(name, leaf, cause, job.started.elapsed());
        // The handler may have waited long for this drop, and needs time for what follows. A loop
        // that drops a wait at each tick of a timer must not keep its job from being suspended,
        // though.
        // Test: `a_resumed_loop_around_a_timer_is_suspended_and_repeats_few_rounds`.
        if is_repeated || !leaf.goal.is_wait() {
            self.activity.note();
        }

        self.check_loser(name);
        true
    }

    pub(super) fn store_value(&mut self, name: &str, value: StoredValue) {
        let mut ending = Ending::of(value).at(Stamp::new(now_millis()));
        if let Some(leaf) = self.leaves.get(name) {
            Self::assert_first_result(leaf);
            ending.place = Some(self.leaves.place_of(leaf));
            ending.ran = Some((leaf.began_at, now_millis()));
        }

        self.values.push((name.into(), ending));
        self.records.may_exist.insert(name.into());
        // A leaf that takes over the name has to wait for the value.
        self.known.remove(name);
        self.leaves.set_phase(name, Phase::Storing);
    }

    pub(super) fn fail(&mut self, name: &str, error: JobError) {
        self.leaves
            .set_phase(name, Phase::Ready(Err(error), Rank::now()));

        // A signal that was sent before the failure must not lose against it. One check covers all
        // waits.
        // Test: `a_signal_wins_against_a_step_that_ends_just_after_it`.
        let is_pending =
            |leaf: &&mut Leaf| leaf.is_inside() && leaf.is_waiting() && leaf.goal.has_waiter();
        if let Some(wait) = self.leaves.all_mut().find(is_pending) {
            wait.phase = Phase::Unchecked;
        }
    }

    /// Gives the next leaves higher numbers than all stored waits. A run may begin fewer leaves
    /// than the earlier ones, for example because it skips those inside a step that has ended.
    pub(super) fn pass_stored_numbers(&mut self) {
        let starts = self.known.values().filter_map(|known| known.start.as_ref());
        let last = starts.map(|start| start.place.last).max();
        self.leaves.continue_from(last.unwrap_or(0));
    }

    /// Gives an open leaf the phase that follows from its records.
    pub(super) fn refresh(&mut self, name: &str) {
        if let Some(leaf) = self.leaves.get(name) {
            self.leaves.set_phase(name, self.phase_of(name, leaf));
        }
    }

    /// The history goes before the records: a leaf that is given up gets no result even if one is
    /// stored, and a failure that is to be repeated goes before the value of a later try.
    fn phase_of(&self, name: &str, leaf: &Leaf) -> Phase {
        if leaf.is_inside() && self.log.is_given_up(leaf) {
            return Phase::GivenUp;
        }

        let listed = self.log.position(leaf.id).map(Rank::Listed);
        match self
            .log
            .expected_failure(name, leaf.id)
            .map(|record| self.failed.get(&record))
        {
            // The record of the failure has yet to be read.
            Some(None) => return Phase::Unread,
            Some(Some(Some(failed))) => {
                return Phase::Ready(
                    Err(failed.to_error(&self.codecs)),
                    listed.unwrap_or(Rank::FIRST),
                );
            }
            _ => {}
        }

        let Some(known) = self.known.get(name) else {
            return Phase::Unread;
        };
        let start = known.start.as_ref();
        let child = known.start.as_ref().and_then(Start::child);
        if child.is_some() && self.log.is_to_retry(leaf.id) {
            return Phase::Repair;
        }

        // Compare with `place.last` and not with the number of the start, since a `select!` begins
        // its branches in another order in each run.
        let needs_deadline = leaf.is_renewed
            && listed.is_none()
            && start.is_some_and(|start| start.may_renew && leaf.number > start.place.last);
        let is_over = |ending: &Ending| ending.is_timeout() || !leaf.goal.has_waiter();

        match (&known.ending, start) {
            (Some(ending), _) if ending.is_dropped || (needs_deadline && is_over(ending)) => {
                Phase::New
            }
            // The child may still hold its unique key, which a later call may need.
            // Test: `the_key_of_a_child_is_free_when_its_call_returns`, a conformance case.
            (Some(_), _)
                if child.is_some_and(|child| child.has_key)
                    && known.may_have_waiter()
                    && !known.is_key_free
                    && listed.is_none() =>
            {
                Phase::Unchecked
            }
            (Some(ending), _) => {
                let rank = listed.unwrap_or_else(|| {
                    if leaf.goal.is_wait() {
                        Rank::of(known, leaf, stamp_of(known))
                    } else {
                        Rank::Stored(stamp_of(known))
                    }
                });

                let error = ChildError::of(name, ending, &self.codecs).map(JobError::permanent);
                Phase::Ready(
                    error.map_or_else(|| Ok(Box::new(ending.clone())), Err),
                    rank,
                )
            }
            (None, None) if leaf.is_inside() && self.log.holds_back(leaf.id) => Phase::GivenUp,
            (None, None) => Phase::New,
            (None, Some(_)) if !leaf.goal.is_wait() || needs_deadline => Phase::New,
            (None, Some(start)) if leaf.goal.fits(&start.on) => Phase::Unchecked,
            (None, Some(_)) => {
                let error = Error::Invalid {
                    what: "step",
                    given: shown(name).into(),
                    allowed: "the same kind of wait as in the earlier runs of the job",
                };
                Phase::Ready(Err(super::leaf::cannot_wait(name, &error)), Rank::FIRST)
            }
        }
    }
}

/// Returns when a leaf has ended. A stored leaf may lack that, but a deadline is in the
/// start.
fn stamp_of(known: &Known) -> Stamp {
    match (&known.ending, known.start.as_ref().map(|start| &start.on)) {
        (Some(Ending { at: Some(at), .. }), _) => *at,
        (_, Some(On::Time { until })) => Stamp::deadline(*until),
        (Some(ending), Some(On::Signal { until, .. })) if ending.is_timeout() => {
            Stamp::deadline(*until)
        }
        (
            Some(Ending {
                ran: Some((_, ended_at)),
                ..
            }),
            _,
        ) => Stamp(*ended_at, 0),
        _ => Stamp::default(),
    }
}
