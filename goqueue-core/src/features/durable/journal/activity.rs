//! Tracks when a run was last active. That time decides whether the run is idle, and from when its
//! timeout counts.
//!
//! A *missed* result is the result of a wait that ended while the job was not running. A *follower*
//! is a step that runs because of a missed result; later missed results wait for it
//! (`catch_up.rs`). `mod.rs` defines the other terms.

use std::{collections::BTreeSet, mem, time::Duration};

use tokio::time::Instant;

use crate::wait::record::Stamp;

#[derive(Debug, Default)]
pub(super) struct Activity {
    /// When a leaf last did anything.
    active_at: Option<Instant>,
    /// While the run catches up: the stamp of the latest result that the handler has got, and when
    /// it got that result.
    caught_up: Option<(Stamp, Instant)>,
    /// A time of the store by which this run had begun.
    back_at: Option<u64>,
    /// The numbers of the steps that an earlier run has begun in its catch-up.
    resumed_steps: Vec<u32>,
    /// The `back_at` of that earlier run.
    resumed_back_at: Option<u64>,
    /// The highest number of a leaf when the handler got the first missed result.
    last_before: u32,
    /// The numbers of earlier steps that count as followers too: steps that a missed result has
    /// unblocked, and steps that are tried again.
    early_followers: Vec<u32>,
    /// The numbers of the steps that the handler was not polling when it got the last missed
    /// result.
    unpolled: BTreeSet<u32>,
    /// Until when the run holds missed results back at first.
    busy_until: Option<Instant>,
    /// How many other things the handler awaited before its last result.
    others_before: usize,
    /// The number of earlier polls whose waker is still kept by a future that the handler no longer
    /// polls, like the stream of a loop whose body is running.
    unpolled_awaits: usize,
    /// That number before the last result.
    unpolled_awaits_before: usize,
    has_new_work: bool,
    is_lingering: bool,
    /// Whether a wait has ended that the job could have been suspended for.
    has_stayed: bool,
    timeout_start: Option<Instant>,
}

impl Activity {
    pub(super) fn note(&mut self) {
        self.active_at = Some(Instant::now());
    }

    /// Notes that the run does something that no earlier run has done.
    pub(super) fn note_new_work(&mut self) {
        self.note();
        self.has_new_work = true;
    }

    pub(super) fn note_waiting(&mut self) {
        self.has_new_work = true;
    }

    /// Returns whether the run has got as far as the earlier ones.
    pub(super) fn has_passed_history(&self) -> bool {
        self.has_new_work
    }

    pub(super) fn last(&self) -> Option<Instant> {
        self.active_at
    }

    /// Notes that the handler gets the result of a wait, which `was_missed` if it came while no run
    /// was there. `last` is the highest number of a leaf, and `outer` are the numbers of the open
    /// steps that go on because of the result.
    pub(super) fn note_event(&mut self, stamp: Stamp, was_missed: bool, last: u32, outer: &[u32]) {
        match self.caught_up {
            None if !was_missed || stamp == Stamp::default() => return,
            None => self.last_before = last,
            Some(_) => {}
        }

        self.early_followers.extend(outer);
        if self.caught_up.is_none_or(|(reached, _)| reached < stamp) {
            self.caught_up = Some((stamp, Instant::now()));
        }
    }

    /// Lets later missed results wait for a step, although it was opened before the first missed
    /// result.
    pub(super) fn note_follower(&mut self, number: u32) {
        self.early_followers.push(number);
    }

    pub(super) fn note_unpolled(&mut self, steps: BTreeSet<u32>) {
        self.unpolled = steps;
    }

    /// Removes a step from the unpolled ones, and returns whether it was among them.
    pub(super) fn take_unpolled(&mut self, number: u32) -> bool {
        self.unpolled.remove(&number)
    }

    /// Returns whether the leaf with this number may be at work because of a missed result. A leaf
    /// that began before the missed results only runs because it is repeated.
    pub(super) fn is_follower(&self, number: u32) -> bool {
        number > self.last_before
            || self.early_followers.contains(&number)
            || self.resumed_steps.contains(&number)
    }

    /// Notes that the results so far were not missed after all.
    pub(super) fn forget_missed(&mut self) {
        self.caught_up = None;
        self.resumed_steps.clear();
        self.early_followers.clear();
        self.unpolled.clear();
    }

    pub(super) fn note_back(&mut self, at: u64) {
        self.back_at = Some(at);
    }

    pub(super) fn back_at(&self) -> Option<u64> {
        self.back_at
    }

    pub(super) fn note_resumed(&mut self, steps: Vec<u32>, back_at: Option<u64>) {
        (self.resumed_steps, self.resumed_back_at) = (steps, back_at);
    }

    /// Notes the next missed result. If the earlier run had not missed it, that run's steps are no
    /// followers any more, since the result came after that run had begun.
    ///
    /// Test: `a_signal_that_comes_after_a_catch_up_was_killed_does_not_wait_for_its_step`.
    pub(super) fn note_next_missed(&mut self, stamp: Stamp) {
        if self
            .resumed_back_at
            .is_some_and(|back_at| back_at < stamp.millis())
        {
            self.resumed_steps.clear();
        }
    }

    pub(super) fn caught_up(&self) -> Option<(Stamp, Instant)> {
        self.caught_up
    }

    /// Returns until when missed results are held back: for this long from the first call.
    pub(super) fn hold_results(&mut self, time: Duration) -> Option<Instant> {
        let until = *self.busy_until.get_or_insert_with(|| Instant::now() + time);
        Some(until).filter(|until| Instant::now() < *until)
    }

    pub(super) fn note_others(&mut self, others: usize) {
        self.others_before = others;
        self.unpolled_awaits_before = self.unpolled_awaits;
    }

    /// Returns whether the handler awaited anything besides its leaves before its last result.
    pub(super) fn awaited_others(&self) -> bool {
        self.others_before > 0
    }

    pub(super) fn note_unpolled_awaits(&mut self, count: usize) {
        self.unpolled_awaits = count;
    }

    /// Returns whether the handler has stopped polling something since its last result, and awaits
    /// another thing in its place.
    ///
    /// `others` alone does not show that, since it only counts the wakers of the last poll. So two
    /// counts have to rise: the wakers that are still kept from earlier polls, and all wakers.
    pub(super) fn awaits_instead(&self, others: usize) -> bool {
        let now = self.unpolled_awaits;
        let before = self.unpolled_awaits_before;
        others > 0 && now > before && others + now > self.others_before + before
    }

    /// Returns whether the handler awaits more things besides its leaves than before its last
    /// result.
    pub(super) fn awaits_more(&self, others: usize) -> bool {
        others > self.others_before
    }

    pub(super) fn linger(&mut self) {
        self.is_lingering = true;
    }

    pub(super) fn stop_lingering(&mut self) {
        if mem::take(&mut self.is_lingering) {
            self.timeout_start = Some(Instant::now());
        }
    }

    /// Notes a result, which `ends_stay` if the job could have been suspended for it. A suspended
    /// job would have begun a new run once its steps had ended, so the timeout starts again at that
    /// point.
    pub(super) fn note_result(&mut self, ends_stay: bool, has_steps: impl FnOnce() -> bool) {
        self.note();
        self.has_stayed |= ends_stay;
        if self.has_stayed && !has_steps() {
            self.has_stayed = false;
            self.timeout_start = Some(Instant::now());
        }
    }

    /// Returns from when the timeout of the job counts, if that is later than the start of the run.
    pub(super) fn timeout_start(&self) -> Option<Instant> {
        self.is_lingering.then(Instant::now).or(self.timeout_start)
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_timeout_starts_again_when_the_last_step_beside_a_wait_has_ended() {
        let mut activity = Activity::default();
        activity.note_result(true, || true);
        assert_eq!(activity.timeout_start(), None);

        advance(Duration::from_secs(9)).await;
        activity.note_result(false, || false);
        assert_eq!(activity.timeout_start(), Some(Instant::now()));
    }

    #[tokio::test(start_paused = true)]
    async fn lingering_does_not_count_towards_the_timeout() {
        let mut activity = Activity::default();
        activity.linger();
        advance(Duration::from_secs(9)).await;
        activity.stop_lingering();
        let stopped_at = Instant::now();

        advance(Duration::from_secs(9)).await;
        assert_eq!(activity.timeout_start(), Some(stopped_at));
    }
}
