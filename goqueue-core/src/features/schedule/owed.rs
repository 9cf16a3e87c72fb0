//! Decides which times of a schedule get a job.
//!
//! Each time is *decided* once: it is either counted as skipped, or joins the *owed* times of the
//! record. An owed time stays there until it has its job (`fire.rs`). Whatever changes a schedule
//! first decides the times up to that moment, so no edit loses one.
//!
//! Times are in milliseconds since the Unix epoch.

use std::collections::BTreeSet;

use super::{
    CatchUp, MAX_CATCH_UP, Overlap, Record, Schedule,
    timetable::{ON_TIME, Timetable},
};
use crate::{job::Envelope, retry::whole_millis};

/// The most times that one decision counts, so that a schedule of every second does not take long
/// after years.
const MOST_COUNTED: usize = 10_000;
/// The most owed times. It leaves a full backfill room for the times that come due meanwhile.
const MOST_OWED: usize = MAX_CATCH_UP as usize + 100;

impl Record {
    /// Decides the times up to `now` by the rule for catching up. Returns how many are newly owed;
    /// they are the last of `owed`.
    pub(super) fn decide(&mut self, timetable: &Timetable, now: u64) -> usize {
        // An old record has at most one such time, in a field of its own.
        self.owed.splice(..0, self.outstanding.take());

        let running_until = match self.paused_at {
            _ if !self.is_paused => now,
            paused_at => paused_at.unwrap_or_default().min(now),
        };
        let times = timetable.latest(self.last, running_until);
        let mut times = Vec::from_iter(times.take(MOST_COUNTED));

        let on_time =
            now.saturating_sub(ON_TIME.saturating_add(whole_millis(self.schedule.jitter)));
        let made_up = match self.schedule.catch_up {
            CatchUp::None => 0,
            CatchUp::Latest => 1,
            CatchUp::All(most) => most as usize,
        };
        let kept = made_up.max(times.partition_point(|time| *time > on_time));
        let missed = times.split_off(kept.min(times.len()));

        self.skipped += missed.len() as u64;
        let after = missed.first().map_or(self.last, |_| {
            // Leave out all that lies before the first time that runs, not only the missed times. So a
            // backfill still finds them if the schedule has another hour by then.
            times.last().map_or(running_until, |first| first - 1)
        });
        self.served.add(after + 1, running_until);
        self.owed.extend(times.iter().rev());

        let paused = timetable.latest(self.last.max(running_until), now);
        self.skipped += paused.take(MOST_COUNTED).count() as u64;
        self.last = self.last.max(now);

        let surplus = self.owed.len().saturating_sub(MOST_OWED);
        self.skip(0..surplus);
        times.len().min(self.owed.len())
    }

    /// Returns whether the job for a time waits for the one before it. With [`Overlap::Allow`], only the
    /// jobs of backfills wait, and only for each other.
    pub(super) fn takes_turns(&self, time: u64) -> bool {
        self.schedule.overlap != Overlap::Allow || self.backfilled.contain(time)
    }

    /// Skips these of the owed times.
    pub(super) fn skip(&mut self, positions: std::ops::Range<usize>) {
        for time in self.owed.drain(positions) {
            self.skipped += 1;
            self.served.remove(time, time);
            self.backfilled.remove(time, time);
        }
    }

    /// Replaces the job of a schedule that was set at run time. The times up to `now` keep the former
    /// job, as they would if a worker had been running.
    pub(super) fn replace_template(&mut self, timetable: &Timetable, new: Envelope, now: u64) {
        self.decide(timetable, now);

        // After a change of the zone, an owed time may still be ahead.
        let until = self.owed.iter().fold(now, |until, time| until.max(*time));
        let former = self.template.replace(Box::new(new));
        self.former_templates
            .extend(former.map(|job| (until, *job)));
        self.forget_former_templates();
    }

    /// Returns the job for a time of a schedule that was set at run time.
    pub(super) fn template_at(&self, time: u64) -> Option<&Envelope> {
        let former = self
            .former_index(time)
            .map(|at| &self.former_templates[at].1);
        former.or(self.template.as_deref())
    }

    /// Forgets the former jobs that no owed time needs.
    pub(super) fn forget_former_templates(&mut self) {
        let needed =
            BTreeSet::from_iter(self.owed.iter().filter_map(|time| self.former_index(*time)));
        let mut positions = 0..;
        self.former_templates
            .retain(|_| positions.next().is_some_and(|at| needed.contains(&at)));
    }

    fn former_index(&self, time: u64) -> Option<usize> {
        let is_overdue = self.owed.contains(&time) && !self.backfilled.contain(time);
        let mut former = self.former_templates.iter();
        former.position(|(until, _)| is_overdue && time <= *until)
    }

    /// Changes the schedule. The former one applies to the times up to `now`.
    pub(super) fn changed_to(mut self, new: Schedule, now: u64) -> Self {
        let former = self.schedule.timetable().ok();
        if let Some(former) = &former {
            self.decide(former, now);
        }

        // After a move to the west, the schedule is up to a day ahead. That only holds for its times.
        if !self.schedule.has_clock_times_of(&new) {
            self.last = now;
        }
        if let Some(moved) = self.schedule.moved_to(&new) {
            self.last = moved(self.last);
            self.owed.iter_mut().for_each(|time| *time = moved(*time));
            for (until, _) in &mut self.former_templates {
                *until = moved(*until);
            }
            self.served.map(&moved);
            self.backfilled.map(&moved);
        }

        // A new start that has passed is like that of a new schedule, unless the former one has had a
        // time since.
        let bounds = new.bounds();
        if let Some(before) = bounds.start.map(|start| start.saturating_sub(1))
            && bounds.start != self.schedule.bounds().start
            && self.job.as_ref().is_none_or(|job| job.slot <= before)
            && self.owed.iter().all(|time| *time <= before)
            && former.is_none_or(|former| former.latest(before, now).next().is_none())
        {
            self.last = self.last.min(before);
        }

        if let Some(end) = bounds.end
            && self.owed.iter().any(|time| *time > end)
        {
            let kept = self.owed.partition_point(|time| *time <= end);
            self.skip(kept..self.owed.len());
        }
        self.schedule = new;
        self
    }
}
