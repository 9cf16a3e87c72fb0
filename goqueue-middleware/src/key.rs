//! Shared code of the layers that limit: keys, the state of each key, and the longest duration.

use std::{
    borrow::Cow,
    collections::{HashMap, hash_map::Entry},
    fmt,
    sync::Arc,
    time::Duration,
};

use goqueue_core::middleware::JobRequest;
use parking_lot::{Mutex, MutexGuard};

/// Limits a duration to a year, so that adding it to a time cannot overflow.
#[allow(dead_code, reason = "not each of the layers that limit needs it")]
pub(crate) fn countable(time: Duration) -> Duration {
    const A_YEAR: Duration = Duration::from_secs(365 * 24 * 3600);
    time.min(A_YEAR)
}

type KeyOf = dyn Fn(&JobRequest) -> Option<String> + Send + Sync;

/// Jobs with the same key count together.
#[derive(Clone)]
pub(crate) enum Key {
    /// All jobs have the same key.
    Same,
    /// The job type's present name.
    Name,
    /// The result of a function; `None` exempts the job.
    By(Arc<KeyOf>),
}

impl Key {
    pub(crate) fn of<'a>(&self, request: &'a JobRequest) -> Option<Cow<'a, str>> {
        match self {
            Key::Same => Some(Cow::Borrowed("")),
            Key::Name => Some(Cow::Borrowed(request.context().present_name())),
            Key::By(key) => key(request).map(Cow::Owned),
        }
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Key::Same => "Same",
            Key::Name => "Name",
            Key::By(_) => "By(..)",
        })
    }
}

/// How many keys to keep before removing unused ones.
const MANY_KEYS: usize = 1024;

/// The state of each key, shared by the clones of a layer.
#[derive(Debug)]
pub(crate) struct ByKey<T>(Arc<Mutex<Known<T>>>);

#[derive(Debug)]
pub(crate) struct Known<T> {
    by_key: HashMap<String, T>,
    tidy_at: usize,
}

impl<T> ByKey<T> {
    pub(crate) fn lock(&self) -> MutexGuard<'_, Known<T>> {
        self.0.lock()
    }
}

impl<T> Known<T> {
    /// Returns the entry of `key`. Removes unused keys whenever their number has doubled.
    pub(crate) fn entry(
        &mut self,
        key: &str,
        is_over: impl Fn(&T) -> bool,
    ) -> Entry<'_, String, T> {
        if self.by_key.len() >= self.tidy_at && !self.by_key.contains_key(key) {
            self.by_key.retain(|_, known| !is_over(known));
            self.tidy_at = (self.by_key.len() * 2).max(MANY_KEYS);
        }

        self.by_key.entry(key.to_owned())
    }

    #[allow(dead_code, reason = "not each of the layers that limit needs it")]
    pub(crate) fn get_mut(&mut self, key: &str) -> Option<&mut T> {
        self.by_key.get_mut(key)
    }
}

impl<T> Clone for ByKey<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<T> Default for ByKey<T> {
    fn default() -> Self {
        Self(Arc::new(Mutex::new(Known {
            by_key: HashMap::new(),
            tidy_at: MANY_KEYS,
        })))
    }
}

/// Adds the methods that set the key of a layer.
macro_rules! keyed {
    ($layer:ident) => {
        impl $layer {
            /// Counts all jobs together, instead of per job name.
            #[must_use]
            pub fn all_together(mut self) -> Self {
                self.key = $crate::key::Key::Same;
                self
            }

            /// Counts jobs with the same key together, instead of per job name. A job without a key
            /// is not limited.
            ///
            /// The function is called once per run. It must be fast, since it blocks the other jobs
            /// of the worker.
            #[must_use]
            pub fn by(
                mut self,
                key: impl Fn(&goqueue_core::middleware::JobRequest) -> Option<String>
                + Send
                + Sync
                + 'static,
            ) -> Self {
                self.key = $crate::key::Key::By(std::sync::Arc::new(key));
                self
            }
        }
    };
}
pub(crate) use keyed;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_that_are_over_are_forgotten() {
        let keys = ByKey::<bool>::default();
        let enter = |key: &str, ends: bool| {
            keys.lock().entry(key, |is_over| *is_over).or_insert(ends);
        };
        for at in 0..MANY_KEYS {
            enter(&at.to_string(), at > 0);
        }

        enter("0", false);
        assert_eq!(keys.lock().by_key.len(), MANY_KEYS, "a known key adds none");

        enter("new", false);
        assert_eq!(keys.lock().by_key.len(), 2);
    }
}
