//! The sliding window of one key, which decides whether a job starts or is snoozed.

use std::{collections::VecDeque, time::Duration};

use tokio::time::Instant;

use super::MAX_SNOOZE;
use crate::backlog::Backlog;

/// The recent starts of a key's jobs, and when the last snoozed one returns.
#[derive(Debug, Default)]
pub(super) struct Window {
    starts: VecDeque<Instant>,
    last_return: Option<Instant>,
    backlog: Backlog,
}

impl Window {
    /// Records a start if that keeps every period of length `per` within `most` starts. Otherwise
    /// returns how long to snooze the job. Snoozed jobs return one after the other, at the pace at
    /// which they may start. If there are too many for that, several return at the same time, so
    /// that no start is missed.
    pub(super) fn take(
        &mut self,
        now: Instant,
        most: usize,
        per: Duration,
    ) -> Result<(), Duration> {
        while self.starts.front().is_some_and(|start| *start + per <= now) {
            self.starts.pop_front();
        }

        let Some(first) = self.starts.front().filter(|_| self.starts.len() >= most) else {
            self.starts.push_back(now);
            return Ok(());
        };

        let room = *first + per;
        let pace = per / u32::try_from(most).unwrap_or(u32::MAX);
        let latest = now + self.backlog.longest_snooze(now, MAX_SNOOZE, 16);
        let back = match self.last_return {
            Some(last) if last >= room && last + pace <= latest => last + pace,
            _ => room.min(latest),
        };

        self.last_return = Some(back);
        self.backlog.snoozed_until(back);
        Err(whole_millis(back - now))
    }

    /// Returns whether the key can be forgotten, since it has no recent start and no snoozed job.
    pub(super) fn is_over(&self, now: Instant, per: Duration) -> bool {
        let is_past = |time: Option<Instant>| time.is_none_or(|time| time <= now);
        is_past(self.starts.back().map(|start| *start + per)) && is_past(self.last_return)
    }
}

/// Rounds up to milliseconds: backends store no finer delays, and the job must not return too
/// early.
fn whole_millis(wait: Duration) -> Duration {
    let millis = wait.as_nanos().div_ceil(1_000_000);
    Duration::from_millis(millis.try_into().unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn no_stretch_of_the_period_has_more_than_allowed() {
        let mut window = Window::default();
        let start = Instant::now();

        let mut started = Vec::new();
        for tenths in 0..100u32 {
            let now = start + SECOND * tenths / 10;
            if window.take(now, 3, SECOND).is_ok() {
                started.push(tenths);
            }
        }

        assert_eq!(started.len(), 30);
        assert!(started.windows(4).all(|four| four[3] - four[0] >= 10));
    }

    #[test]
    fn those_sent_away_come_back_one_after_the_other() {
        let mut window = Window::default();
        let now = Instant::now();
        let waits: Vec<_> = (0..7).map(|_| window.take(now, 2, SECOND)).collect();

        let later = |millis| Err(Duration::from_millis(millis));
        assert_eq!(
            waits,
            [
                Ok(()),
                Ok(()),
                later(1000),
                later(1500),
                later(2000),
                later(2500),
                later(3000)
            ]
        );
    }

    #[test]
    fn when_there_are_too_many_every_turn_is_still_used() {
        let mut window = Window::default();
        let now = Instant::now();
        assert_eq!(window.take(now, 1, SECOND), Ok(()));

        let waits = (0..1500).map(|_| window.take(now, 1, SECOND).unwrap_err());
        let seconds: Vec<_> = waits.map(|wait| wait.as_secs()).collect();
        assert_eq!(seconds[..600], (1..=600).collect::<Vec<_>>());
        assert_eq!(seconds[600..1200], seconds[..600]);
    }

    #[test]
    fn a_wait_is_rounded_up() {
        let mut window = Window::default();
        let now = Instant::now();
        let micros = Duration::from_micros;
        assert_eq!(window.take(now, 1, micros(1500)), Ok(()));
        let wait = window.take(now, 1, micros(1500));
        assert_eq!(wait, Err(Duration::from_millis(2)));
    }
}
