use std::{collections::HashMap, time::Duration};

use parking_lot::Mutex;
use tokio::time::Instant;

/// The minimum and maximum delay of a released job. During a deployment, a worker with the handler
/// is often available within a second.
const SHORTEST: Duration = Duration::from_secs(1);
const LONGEST: Duration = Duration::from_secs(60);
/// How often a job name without a handler is logged.
const REMIND: Duration = Duration::from_secs(60);
/// Names that were not seen for this long are forgotten, unless a job was released for longer. Usually their jobs are
/// redelivered once a minute, to any worker.
const FORGET: Duration = Duration::from_secs(3600);
/// The maximum number of names to remember. Jobs with other names are treated as seen for the first
/// time.
const MOST: usize = 1_000;

/// What this worker lacks: handlers by job name, and features that newer programs require. With the time when each
/// was first needed.
#[derive(Debug, Default)]
pub(crate) struct Unknown(Mutex<HashMap<Box<str>, Name>>);

#[derive(Clone, Copy, Debug)]
struct Name {
    since: Instant,
    seen: Instant,
    logged: Instant,
}

/// What to do about a job without a handler.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Seen {
    /// How long the job has been waiting for a worker with a handler.
    pub(crate) waited: Duration,
    /// Whether to log it now.
    pub(crate) is_news: bool,
}

impl Unknown {
    /// Records a job with this name and age.
    ///
    /// The waiting time starts when the worker first sees the name, since a job may be old before
    /// it is due. `away` is for how long the job may have been released beyond the usual minute.
    pub(crate) fn see(&self, name: &str, age: Duration, away: Duration) -> Seen {
        let now = Instant::now();
        let mut names = self.0.lock();
        if names.len() >= MOST {
            names.retain(|_, name| now - name.seen < FORGET);
        }
        let known = names
            .get_mut(name)
            .filter(|name| now - name.seen < FORGET.saturating_add(away));
        let Some(known) = known else {
            let is_news = names.len() < MOST;
            if is_news {
                let name_now = Name {
                    since: now,
                    seen: now,
                    logged: now,
                };
                names.insert(name.into(), name_now);
            }
            return Seen {
                waited: Duration::ZERO,
                is_news,
            };
        };
        known.seen = now;
        let is_news = now - known.logged >= REMIND;
        if is_news {
            known.logged = now;
        }
        Seen {
            waited: age.min(now - known.since),
            is_news,
        }
    }
}

/// Returns for how long to release a job that has waited this long: the same time again, within
/// limits. There is no upper limit if releasing counts as an attempt, to keep the number of
/// attempts small.
pub(crate) fn pause(waited: Duration, spends_attempt: bool) -> Duration {
    let longest = if spends_attempt {
        Duration::MAX
    } else {
        LONGEST
    };
    waited.clamp(SHORTEST, longest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_waiting_time_continues_through_pauses_of_hours() {
        let (unknown, began) = (Unknown::default(), Instant::now());
        while began.elapsed() < FORGET * 24 {
            let age = began.elapsed();
            assert_eq!(unknown.see("job", age, age).waited, age);
            tokio::time::sleep(pause(age, true)).await;
        }
        let first_delivery = unknown.see("job", began.elapsed(), Duration::ZERO);
        assert_eq!(first_delivery.waited, Duration::ZERO);
    }
}
