//! Random parts of pauses, which keep workers out of lockstep.

use std::{cell::Cell, time::Duration};

use tokio::time::Instant;

use super::{fraction, hash};

thread_local! {
    /// Counts the calls of [`jitter`], so that two calls at the same instant get different results.
    static DRAWS: Cell<u64> = const { Cell::new(0) };
}

/// Returns a duration between zero and `most`. `since` is any time before the caller's last driver
/// call.
///
/// The seed is the number of nanoseconds since then. It differs between workers on a real clock,
/// and a test with a paused clock gets the same pauses in every run.
pub(crate) fn jitter(most: Duration, since: Instant) -> Duration {
    let draw = DRAWS.replace(DRAWS.get().wrapping_add(1));
    most.mul_f64(fraction(hash([
        draw,
        since.elapsed().subsec_nanos().into(),
    ])))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    const MOST: Duration = Duration::from_millis(100);

    /// Returns the first pauses of a new thread whose last call took this long.
    fn pauses(call: Duration) -> Vec<Duration> {
        let draw = move || {
            let mut runtime = tokio::runtime::Builder::new_current_thread();
            let runtime = runtime.enable_time().start_paused(true).build().unwrap();
            runtime.block_on(async {
                let since = Instant::now();
                tokio::time::advance(call).await;
                (0..100).map(|_| jitter(MOST, since)).collect()
            })
        };

        std::thread::spawn(draw).join().unwrap()
    }

    #[test]
    fn a_paused_clock_gives_the_same_pauses_in_every_run() {
        assert_eq!(pauses(Duration::ZERO), pauses(Duration::ZERO));
    }

    #[test]
    fn pauses_of_one_instant_fill_the_range() {
        let tenths = pauses(Duration::ZERO).into_iter();
        let tenths: BTreeSet<_> = tenths.map(|pause| pause.as_millis() / 10).collect();
        assert_eq!(tenths, (0..10).collect());
    }

    #[test]
    fn workers_whose_calls_differ_by_nanoseconds_pause_differently() {
        let first = |nanos: u64| pauses(Duration::from_nanos(1_000_000 + nanos))[0];
        let tenths: BTreeSet<_> = (0..100).map(|n| first(n).as_millis() / 10).collect();
        assert_eq!(tenths, (0..10).collect());
    }
}
