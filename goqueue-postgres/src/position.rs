//! Positions in the order of a queue, and the margins that keep a scan from passing a job.

use std::time::Duration;

use crate::claimed::Claimed;

/// How long an INSERT may take until its jobs are only found by a scan from the front, in seconds.
const INSERT_TIME: f64 = 0.1;
/// More than the error of converting a time, in seconds.
const ROUNDING: f64 = 1e-5;
/// Only jobs with a priority are this many seconds in the past, which is about ten years. See
/// [`offset`](crate::routing::offset).
const PRIORITY_AGE: f64 = 3e8;

pub(crate) type Scan = goqueue_sql::Scan<ScanPosition>;

/// A value of `visible_after`, by which a queue is ordered: seconds since the Unix epoch, by the
/// server's clock.
#[derive(Clone, Copy, Debug, PartialEq, PartialOrd)]
pub(crate) struct ScanPosition(f64);

impl ScanPosition {
    /// The position before all jobs.
    pub(crate) const FRONT: Self = Self(f64::NEG_INFINITY);

    pub(crate) fn start_of(scan: &Scan) -> Self {
        scan.start().unwrap_or(Self::FRONT)
    }

    /// Returns a position before the jobs that are due at this time, and before those whose INSERT
    /// was still running then.
    pub(crate) fn before(time: f64) -> Self {
        Self(time - INSERT_TIME)
    }

    /// Returns a position before a job, and usually before the next one with its ordering key.
    pub(crate) fn before_job(job: &Claimed) -> Self {
        if !job.is_ordered {
            return Self::before(job.due);
        }

        // A delay or a retry has moved the job behind the others with its key.
        let created = job.id.as_uuid().get_timestamp().map(|time| time.to_unix());
        created.map_or(Self::FRONT, |(secs, nanos)| {
            Self::before(job.due.min(Duration::new(secs, nanos).as_secs_f64()))
        })
    }

    /// Returns where to scan after a claim whose last job was due at `due`. In a backlog no INSERT
    /// of that time is still running, so the next scan need not pass the entries that finished jobs
    /// have left before it.
    pub(crate) fn after_claim(due: f64, now: f64) -> Self {
        if now - due < PRIORITY_AGE {
            Self((due - ROUNDING).min(now - INSERT_TIME))
        } else {
            // New jobs with a priority keep arriving this far in the past.
            Self::before(due)
        }
    }

    /// Returns the number to bind to a statement.
    pub(crate) fn as_secs(self) -> f64 {
        self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_in_a_backlog_does_a_scan_start_at_the_last_job() {
        let now = 1.8e9;
        let next_start = |due, now| ScanPosition::after_claim(due, now).as_secs();
        let before = |due: f64| ((due - next_start(due, now)) * 1e3).round() as i64;
        let dues = [now, now - 0.04, now - 5.0, now - 1e9];
        assert_eq!(dues.map(before), [100, 60, 0, 100]);
    }
}
