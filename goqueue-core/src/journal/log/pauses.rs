//! Gives a later run time for the other things that the handler awaits beside its leaves, such as timers of tokio.
//!
//! That run begins those awaits again, but has all stored results at once. So a result that came long after them would overtake them.
//! To prevent that, the run pauses:
//!
//! - where the job was once suspended, for twice as long as they took there;
//! - before a result that came while a [tail](crate::journal::tails) was pending;
//! - before the first result after such a tail, until no tail is pending.
//!
//! The last two kinds are no longer than the time between that result and the event before it. Otherwise they could let a timeout of
//! tokio elapse that the earlier runs have met.

use std::time::Duration;

use tokio::time::Instant;

use super::Log;
use crate::{
    journal::{idle::LINGER, phase::Leaf, tails::Tails},
    step::{
        MAX_STEPS,
        history::{Event, Id},
    },
};

/// The most time for all pauses of a run together. It is shorter than the time for which the job lingers.
const MOST: Duration = LINGER.saturating_sub(Duration::from_secs(1));
/// The shortest pause after a suspension.
const LEAST: Duration = Duration::from_millis(8);
/// How much longer a pause may take than it should, since a timer counts whole milliseconds.
const LATE: Duration = Duration::from_millis(2);

#[derive(Debug, Default)]
pub(super) struct Pauses {
    /// The longest time for which the handler has used no leaf until another await has woken it.
    longest: Option<Duration>,
    /// When the pause began that the run is repeating.
    since: Option<Instant>,
    /// How long the earlier pauses of this run have taken.
    spent: Duration,
    /// When the last event was added.
    pub(super) last_event: Option<Instant>,
}

impl Log {
    /// Notes that another await has woken the handler, this long after it has last used a leaf.
    pub(in crate::journal) fn note_other_await(&mut self, time: Duration) {
        if self.next().is_none() {
            self.pauses.longest = self.pauses.longest.max(Some(time));
        }
    }

    /// Returns how long this run has paused.
    pub(in crate::journal) fn paused(&self) -> Duration {
        self.pauses.spent
    }

    /// Adds pauses if other awaits have ended in this run, which is about to be suspended.
    pub(in crate::journal) fn add_last_pauses(&mut self, has_set: bool, tails: &Tails) {
        let has_tail_ended = tails.ended_at() > self.pauses.last_event;
        // A later run also waits for the handler to repeat its drops, and the two times would add up.
        let has_drop = self.entries.iter().any(|one| one.event.is_drop());
        let is_repeated = (self.entries.last()).is_some_and(|one| one.event.is_pause());
        // In a set, a wake in the second half of the time for which the job has lingered may be a heartbeat, which never ends.
        let has_ended = |time: &Duration| !has_set || *time <= LINGER / 2;
        let longest = self.pauses.longest.filter(has_ended);
        if let Some(time) = longest.filter(|_| !has_drop && !is_repeated) {
            self.add_pause(Event::Pause, (time * 2).max(LEAST), &[]);
        }
        if has_tail_ended && !is_repeated {
            self.add_pause(Event::Tails, MOST, &[]);
        }
    }

    /// Adds a pause before the result of this leaf, if a tail has been pending since the last event.
    pub(in crate::journal) fn add_pause_before(&mut self, leaf: &Leaf, tails: &Tails) {
        let since = (self.pauses.last_event).map_or(leaf.opened_at, |at| at.max(leaf.opened_at));
        if tails.is_pending() {
            let time = since.elapsed().saturating_sub(LATE);
            self.add_pause(Event::Pause, time, &leaf.within);
        } else if tails.ended_at() > Some(since) {
            self.add_pause(Event::Tails, since.elapsed(), &leaf.within);
        }
    }

    fn add_pause(&mut self, event: Event, time: Duration, within: &[String]) {
        let id = Id::of_pause(time.min(MOST));
        let pauses = self.entries.iter().filter(|one| one.event.is_pause());
        if !id.as_pause().is_zero() && self.next().is_none() && pauses.count() < MAX_STEPS {
            self.add(event, "", within).id = id;
            self.is_needed = true;
        }
    }

    /// Returns when the pause ends that is next in the history. Goes on to the next event instead if the pause is over, or if
    /// `is_busy` says that the handler awaits nothing that the pause is for.
    pub(in crate::journal) fn repeat_pause(&mut self, is_busy: bool) -> Option<Instant> {
        let ((event, id), now) = (self.next()?, Instant::now());
        let since = *self.pauses.since.get_or_insert(now);
        let until = since + id.as_pause().min(MOST.saturating_sub(self.pauses.spent));
        if is_busy && now < until {
            return Some(until);
        }
        self.pauses.since = None;
        self.pauses.spent += now - since;
        self.skip();
        self.add(event, "", &[]).id = id;
        None
    }
}
