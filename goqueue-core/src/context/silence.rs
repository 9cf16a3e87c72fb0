//! Finds the runs without a timeout that seem to hang.
//!
//! A run is *silent* while it reports no progress, and ends no step and no wait. Nothing tells a
//! silent run that hangs from one that works. So each attempt may be silent for twice as long as
//! the one before, and a healthy job gets done in the end.

use std::{
    sync::atomic::{AtomicU32, AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use tokio::time::Instant;

use super::RunningJob;
use crate::retry::whole_millis;

/// For how long the first attempt may be silent, and any later one at most.
const FIRST_SILENCE: Duration = Duration::from_mins(30);
const LAST_SILENCE: Duration = Duration::from_hours(24);

/// Returns for how long a handler without a timeout may be silent in this attempt.
#[must_use]
pub fn longest_silence(attempt: u32) -> Duration {
    let factor = 2_u32.saturating_pow(attempt.saturating_sub(1));
    FIRST_SILENCE.saturating_mul(factor).min(LAST_SILENCE)
}

#[derive(Debug, Default)]
pub(super) struct SignsOfLife {
    /// The time of the last one, in milliseconds since the worker got the job.
    last: AtomicU64,
    /// The number of awaits in progress that have a timeout of their own.
    timed_awaits: AtomicU32,
}

impl RunningJob {
    pub(crate) fn note_sign_of_life(&self) {
        let now = whole_millis(self.started.elapsed());
        self.signs_of_life.last.fetch_max(now, Relaxed);
    }

    /// Notes that the handler awaits something with a timeout of its own. The run is not silent until
    /// [`end_timed_await`](Self::end_timed_await), since the program has said how long that may take.
    pub(crate) fn begin_timed_await(&self) {
        self.signs_of_life.timed_awaits.fetch_add(1, Relaxed);
    }

    pub(crate) fn end_timed_await(&self) {
        self.note_sign_of_life();
        self.signs_of_life.timed_awaits.fetch_sub(1, Relaxed);
    }

    /// Returns for how long the run may be silent now.
    ///
    /// Dropping a handler does not stop its thread. It would free no slot, and only lose the result.
    pub(super) fn allowed_silence(&self) -> Duration {
        if self.has_threads() {
            return LAST_SILENCE;
        }
        longest_silence(self.run_number())
    }

    /// Returns when to check again whether a run is silent for too long, or `None` if it is.
    pub(super) fn silence_left(&self, began: Instant) -> Option<Duration> {
        let signs = &self.signs_of_life;
        if signs.timed_awaits.load(Relaxed) > 0 {
            return Some(FIRST_SILENCE);
        }

        let last = self.started + Duration::from_millis(signs.last.load(Relaxed));
        let left = self.more_time(self.allowed_silence(), began.max(last))?;
        // A thread may end meanwhile, which lowers the limit.
        Some(left.min(FIRST_SILENCE))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_silence_doubles_up_to_a_day() {
        let minutes =
            [1, 2, 3, 6, 7, u32::MAX].map(|attempt| longest_silence(attempt).as_secs() / 60);
        assert_eq!(minutes, [30, 60, 120, 960, 1_440, 1_440]);
    }
}
