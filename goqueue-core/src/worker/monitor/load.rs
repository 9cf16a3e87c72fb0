//! Measures how much of the time all slots of a worker are taken.

use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

/// The time constant of the moving average: the weight of a value falls to about a third in this
/// time.
const MEMORY: Duration = Duration::from_secs(10);

/// The share of time in which a worker was fully loaded.
#[derive(Debug)]
pub(crate) struct LoadCell(Mutex<State>);

#[derive(Debug)]
struct State {
    share: f64,
    /// Whether the time since `since` counts as fully loaded.
    is_full: bool,
    since: Instant,
}

impl LoadCell {
    pub(crate) fn new() -> Self {
        Self(Mutex::new(State {
            share: 0.0,
            is_full: false,
            since: Instant::now(),
        }))
    }

    /// Sets whether all slots are taken from now on.
    pub(crate) fn now(&self, is_full: bool) {
        let mut state = self.lock();
        let was_full = state.is_full;
        state.account(was_full);
        state.is_full = is_full;
    }

    /// Marks all slots as taken from now on, and the time since the last call as fully loaded: the
    /// worker was reserving jobs from a backlog.
    pub(crate) fn was_full(&self) {
        let mut state = self.lock();
        state.account(true);
        state.is_full = true;
    }

    pub(crate) fn share(&self) -> f64 {
        let state = self.lock();
        state.share_now(state.is_full)
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }
}

impl State {
    fn account(&mut self, is_full: bool) {
        self.share = self.share_now(is_full);
        self.since = Instant::now();
    }

    fn share_now(&self, is_full: bool) -> f64 {
        let kept = (-self.since.elapsed().as_secs_f64() / MEMORY.as_secs_f64()).exp();
        let now = if is_full { 1.0 } else { 0.0 };
        self.share * kept + now * (1.0 - kept)
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    async fn pass(seconds: u64) {
        advance(Duration::from_secs(seconds)).await;
    }

    #[tokio::test(start_paused = true)]
    async fn full_time_raises_the_share_and_idle_time_lowers_it() {
        let load = LoadCell::new();
        pass(60).await;
        assert_eq!(load.share(), 0.0);

        load.now(true);
        pass(10).await;
        // Read in the middle of a loaded period.
        assert!((load.share() - 0.632).abs() < 0.001, "{}", load.share());

        pass(30).await;
        assert!(load.share() > 0.98);

        load.now(false);
        pass(10).await;
        assert!((load.share() - 0.361).abs() < 0.001, "{}", load.share());
    }

    #[tokio::test(start_paused = true)]
    async fn half_of_the_time_is_half() {
        let load = LoadCell::new();
        for _ in 0..200 {
            load.now(true);
            advance(Duration::from_millis(500)).await;
            load.now(false);
            advance(Duration::from_millis(500)).await;
        }

        assert!((load.share() - 0.5).abs() < 0.03, "{}", load.share());
    }

    #[tokio::test(start_paused = true)]
    async fn time_can_be_counted_as_full_afterwards() {
        let load = LoadCell::new();
        pass(10).await;
        load.was_full();
        assert!((load.share() - 0.632).abs() < 0.001, "{}", load.share());
    }
}
