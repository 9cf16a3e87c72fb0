//! Limits how long the rate and concurrency limits snooze a job.

use std::time::Duration;

use tokio::time::Instant;

/// The longest snooze, however old the backlog is.
const LONGEST: Duration = Duration::from_secs(3600);
/// How late a snoozed job may return and still belong to the same backlog.
const LATE: Duration = Duration::from_secs(5);

/// The period during which a key has had snoozed jobs: when it began, and when the last snoozed job
/// returns.
///
/// The limit for a snooze grows with the age of the backlog. A fixed limit would make the number of
/// snoozes per job proportional to the backlog, and no limit would let one wrong estimate delay
/// jobs for hours.
#[derive(Debug, Default)]
pub(crate) struct Backlog(Option<(Instant, Instant)>);

impl Backlog {
    /// Returns `factor` times the age of the backlog, but at least `least`.
    pub(crate) fn longest_snooze(
        &mut self,
        now: Instant,
        least: Duration,
        factor: u32,
    ) -> Duration {
        self.0.take_if(|(_, last_return)| *last_return + LATE < now);
        let (began, _) = *self.0.get_or_insert((now, now));
        ((now - began) * factor).clamp(least, LONGEST)
    }

    pub(crate) fn snoozed_until(&mut self, at: Instant) {
        if let Some((_, last_return)) = &mut self.0 {
            *last_return = at.max(*last_return);
        }
    }
}
