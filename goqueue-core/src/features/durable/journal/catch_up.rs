//! Lets a catch-up continue after its worker is lost. `activity.rs` and `mod.rs` define the terms.
//!
//! In a *catch-up*, a run gets the results that arrived while the job was not running, in their
//! order. The run holds each result back while the steps that follow from earlier results are
//! running. The history lists these steps, so that the next run holds the result back too. A result
//! that arrived after the job had resumed does not wait for these steps, just as it waits for no
//! other step of a lost worker.

use std::time::Duration;

use super::{
    Journals,
    leaves::Cause,
    phase::{Goal, Leaf, Phase, Rank},
    state::State,
    work::Work,
};
use crate::{context::JobContext, error::Result, step::history::CatchUp, wait::record::Stamp};

/// The most steps in a [`CatchUp`], so that the history fits into its record.
const MAX_LISTED: usize = 200;

/// Returns whether this run may continue a stored catch-up. It may not if the job has failed since:
/// the cause may have been the job's timeout, and holding the results back again could use up all
/// its attempts. If the backend counts a lost worker as a failure, only the last attempt does
/// without the catch-up.
pub(super) fn may_continue(cx: &JobContext, stored: &CatchUp) -> bool {
    let lost_runs_are_free = cx.queue_handle().capabilities().lost_deliveries;
    stored.run == cx.running().run_number() || !(lost_runs_are_free || cx.is_last_attempt())
}

impl State {
    /// Returns how far this run has come, if a missed result may be waiting for its turn.
    pub(super) fn catch_up_to_store(&self, run: u32) -> Option<CatchUp> {
        let (reached, _) = self.activity.caught_up()?;
        let may_wait = |leaf: &Leaf| match leaf.rank() {
            Some(Rank::Event(stamp, was_missed)) => was_missed && reached < stamp,
            _ => {
                matches!(leaf.phase, Phase::Unchecked)
                    && !leaf.is_live
                    && !self.activity.is_follower(leaf.number)
            }
        };
        let steps = self
            .leaves
            .all()
            .filter(|leaf| !leaf.goal.is_wait() && self.activity.is_follower(leaf.number));

        self.leaves.all().any(may_wait).then(|| CatchUp {
            run,
            reached: (reached.0, reached.1),
            back_at: self.activity.back_at(),
            steps: steps.map(|step| step.id).take(MAX_LISTED).collect(),
        })
    }

    /// Returns how long after the last missed result, which came at `reached`, the result of this
    /// wait has come. A sleep, a timeout or a child that has begun later counts from its start,
    /// since it would have begun and ended earlier without the absence.
    pub(super) fn time_apart(&self, name: &str, reached: Stamp, stamp: Stamp) -> Duration {
        let follows_start = |leaf: &Leaf| match (&leaf.goal, &leaf.phase) {
            (Goal::Signal(..), Phase::Ready(Ok(ending), _)) => ending.is_timeout(),
            (goal, _) => matches!(goal, Goal::Sleep(_) | Goal::Child),
        };
        let records = self
            .records_of(name)
            .filter(|_| self.leaves.get(name).is_some_and(follows_start));

        let since = records.map(|(start, _)| start.since);
        let since = since.filter(|since| (reached.millis()..=stamp.millis()).contains(since));
        Duration::from_millis(
            stamp
                .millis()
                .saturating_sub(since.unwrap_or(reached.millis())),
        )
    }

    /// Notes that the handler gets the result of a wait, which `was_missed` if it came while no run
    /// was there.
    pub(super) fn note_event(&mut self, wait: &Leaf, stamp: Stamp, was_missed: bool) {
        let outer = wait.within.iter().filter_map(|name| self.leaves.get(name));
        let outer = Vec::from_iter(outer.map(|step| step.number));
        let last = self.leaves.last();
        self.activity.note_event(stamp, was_missed, last, &outer);

        if self.activity.caught_up().is_some() {
            let is_unpolled = |leaf: &&Leaf| !leaf.goal.is_wait() && !leaf.is_listening;
            let steps = self.leaves.all().filter(is_unpolled);
            self.activity
                .note_unpolled(steps.map(|step| step.number).collect());
        }

        if was_missed && !wait.is_live && !wait.is_overdue {
            self.leaves.all_mut().for_each(Leaf::count_as_missed);
        }
    }

    /// A missed result may go before steps that have had no turn yet. Returns true if the handler
    /// has to be polled first, to show which of them it has left unpolled.
    pub(super) fn probe_new_steps(&mut self) -> bool {
        let is_missed = |leaf: &Leaf| matches!(leaf.rank(), Some(Rank::Event(_, true)));
        if !self.leaves.all().any(is_missed) {
            return false;
        }

        let is_new = |leaf: &&mut Leaf| leaf.can_begin() && !leaf.goal.is_wait() && !leaf.is_probed;
        let mut has_probed = false;
        for step in self.leaves.all_mut().filter(is_new) {
            step.is_probed = true;
            step.is_listening = false;
            has_probed = true;
            step.wake();
        }

        has_probed
    }

    /// Called before each poll of a leaf. The handler may have left a step unpolled when it got a
    /// missed result, as in a stream. If a result then makes it come back to that step, the step is
    /// a follower, and so are the steps around it.
    pub(super) fn note_return_to(&mut self, name: &str, number: u32) {
        if !self.activity.take_unpolled(number) || self.leaves.cause() == Cause::Other {
            return;
        }

        let outer = self
            .leaves
            .get(name)
            .into_iter()
            .flat_map(|step| &step.within);
        let outer = outer.filter_map(|name| Some(self.leaves.get(name)?.number));
        for step in outer.chain([number]) {
            self.activity.note_follower(step);
        }
    }

    /// Returns whether a step runs beside this leaf, or is about to.
    pub(super) fn has_step_beside(&self, leaf: &Leaf) -> bool {
        self.leaves.named().any(|(name, other)| {
            matches!(other.phase, Phase::New | Phase::Running)
                && !other.goal.is_wait()
                && !leaf.within.contains(name)
        })
    }

    /// Continues the stored catch-up. Called once the run has come to the end of the history, or
    /// has left it.
    pub(super) fn resume_catch_up(&mut self) {
        if let Some(CatchUp {
            reached,
            back_at,
            steps,
            ..
        }) = self.log.take_catch_up()
        {
            let steps = self.leaves.all().filter(|leaf| steps.contains(&leaf.id));
            let steps = Vec::from_iter(steps.map(|step| step.number));

            let reached = Stamp(reached.0, reached.1);
            let was_missed = true;
            self.activity
                .note_event(reached, was_missed, self.leaves.last(), &[]);
            self.activity.note_resumed(steps, back_at);
        }
    }
}

impl Work<'_> {
    /// Notes when the job was back, if the history that is about to be stored needs that time.
    pub(super) async fn time_catch_up(&self) -> Result<()> {
        let run = self.cx.running().run_number();
        let catch_up = self.journal.lock().catch_up_to_store(run);
        if catch_up.is_some_and(|one| one.back_at.is_none()) {
            let now = Journals::clock(self.cx).estimate(self.store).await?;
            self.journal.lock().activity.note_back(now);
        }
        Ok(())
    }
}
