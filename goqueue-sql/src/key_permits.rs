//! Limits how many calls work on one key at once.
//!
//! The program's own transaction may lock a unique key or a partition for any length of time. Calls
//! that need the row wait on the server, and occupy a connection. Only a few per key may do so; the
//! others wait here without a connection, so that the pool stays free for other calls.

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
};

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// One call holds the row lock and a second call waits for it, so that the server is never idle in
/// between.
const CALLS_PER_KEY: usize = 2;

/// A table, a queue or topic, and a key in it.
pub type RowKey = (&'static str, String, Vec<u8>);

/// The keys that calls work on.
#[derive(Debug, Default)]
pub struct KeyPermits(Mutex<HashMap<RowKey, Arc<Semaphore>>>);

impl KeyPermits {
    /// Waits until a call may work on all of these keys. All calls acquire keys in the same order,
    /// and before a connection, to avoid deadlocks.
    pub async fn acquire(self: &Arc<Self>, keys: BTreeSet<RowKey>) -> Arc<KeysHeld> {
        let mut held = KeysHeld {
            of: Arc::clone(self),
            permits: Vec::with_capacity(keys.len()),
        };

        for key in keys {
            let calls = Arc::clone(
                self.0
                    .lock()
                    .entry(key.clone())
                    .or_insert_with(|| Arc::new(Semaphore::new(CALLS_PER_KEY))),
            );

            // Record the key before waiting, so that `Drop` cleans up its entry if this future is
            // cancelled.
            held.permits.push((key, None));
            let permit = calls.acquire_owned().await;
            if let Some((_, place)) = held.permits.last_mut() {
                *place = permit.ok();
            }
        }

        Arc::new(held)
    }
}

/// Permits for a set of keys, released on drop.
#[derive(Debug)]
pub struct KeysHeld {
    of: Arc<KeyPermits>,
    /// `None` while a permit is being waited for.
    permits: Vec<(RowKey, Option<OwnedSemaphorePermit>)>,
}

impl KeysHeld {
    /// Returns whether the call works on no key.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.permits.is_empty()
    }
}

impl Drop for KeysHeld {
    fn drop(&mut self) {
        let mut keys = self.of.0.lock();
        for (key, permit) in self.permits.drain(..) {
            drop(permit);
            if keys
                .get(&key)
                .is_some_and(|calls| Arc::strong_count(calls) == 1)
            {
                keys.remove(&key);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    fn keys(names: &[&str]) -> BTreeSet<RowKey> {
        let key = |name: &&str| ("keys", "q".to_owned(), name.as_bytes().to_vec());
        names.iter().map(key).collect()
    }

    #[test]
    fn calls_beyond_a_few_wait_for_their_key_alone_and_leave_nothing_behind() {
        let permits = Arc::new(KeyPermits::default());
        let acquire = |names: &[&str]| permits.acquire(keys(names)).now_or_never();

        let first = acquire(&["a", "b"]).unwrap();
        let second = acquire(&["a"]).unwrap();
        assert!(acquire(&["a", "c"]).is_none());
        assert!(acquire(&["b", "c"]).is_some());

        drop(first);
        assert!(acquire(&["a", "c"]).is_some());

        drop(second);
        assert!(permits.0.lock().is_empty());
    }
}
