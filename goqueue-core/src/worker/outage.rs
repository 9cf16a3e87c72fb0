//! What a worker does while the state store is away: it puts aside the jobs that need the store,
//! for longer and longer, and warns once a minute. The worker's poll detects the outage, so the
//! jobs make no calls that would fail or hang.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::{POLL_INTERVAL, Shared};

/// The delay of a job that cannot start without the store, after a single failure.
const SHORTEST: Duration = Duration::from_secs(5);
/// The maximum of that delay during an outage.
const LONGEST: Duration = Duration::from_secs(30);
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(super) struct Outage(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// When the current series of failed reads began, and how long it has lasted.
    failing: Option<(Instant, Duration)>,
    warned_at: Option<Instant>,
}

impl Outage {
    /// Notes the result of a read of the poll.
    pub(super) fn note(&self, asked: Instant, is_answered: bool) {
        let mut state = self.0.lock();
        let since = state.failing.map_or(asked, |(since, _)| since);
        state.failing = (!is_answered).then(|| (since, since.elapsed()));
    }
}

impl Shared {
    /// Returns whether the state store has been failing for more than a moment.
    pub(crate) fn is_store_away(&self) -> bool {
        let failing = self.outage.0.lock().failing;
        failing.is_some_and(|(_, time)| time >= POLL_INTERVAL)
    }

    /// Returns for how long to release a job that cannot start without the store.
    pub(crate) fn without_store(&self) -> Duration {
        let Some((since, _)) = self.outage.0.lock().failing else {
            return SHORTEST;
        };

        // Each delay ends at a multiple of `step`, so that jobs become due together and share a
        // claim.
        let lasts = since.elapsed();
        let step = if lasts < SHORTEST {
            SHORTEST * 2
        } else {
            LONGEST
        };
        (step * (lasts.div_duration_f64(step) as u32 + 1)).saturating_sub(lasts)
    }

    /// Returns whether to log a failed call of the store: true once a minute.
    pub(crate) fn may_warn_of_store(&self) -> bool {
        let warned_at = &mut self.outage.0.lock().warned_at;
        warned_at.take_if(|at| at.elapsed() >= WARNING_INTERVAL);

        let may_warn = warned_at.is_none();
        warned_at.get_or_insert_with(Instant::now);
        may_warn
    }
}
