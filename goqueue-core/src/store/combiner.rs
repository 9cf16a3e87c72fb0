//! Lets concurrent callers share one call, instead of competing for a record or using up the
//! connections.

use std::{
    any::Any,
    collections::BTreeMap,
    iter, mem,
    sync::{Arc, Weak},
};

use parking_lot::Mutex;
use tokio::{
    sync::{Semaphore, oneshot},
    task::yield_now,
    time::Instant,
};

use super::{Changes, Clock, Store, shared::Calls};
use crate::{driver::RecordKey, error::Result};

/// The requests that wait for one of `CALLS` calls at a time. It needs no task: one of the callers
/// makes the call for all.
#[derive(Debug)]
pub(crate) struct Combiner<T, R, const CALLS: usize = 1> {
    waiting: Mutex<Vec<(T, oneshot::Sender<R>)>>,
    calls: Semaphore,
    gathers: bool,
}

impl<T, R, const CALLS: usize> Default for Combiner<T, R, CALLS> {
    fn default() -> Self {
        Self {
            waiting: Mutex::default(),
            calls: Semaphore::new(CALLS),
            gathers: false,
        }
    }
}

impl<T: Clone, R, const CALLS: usize> Combiner<T, R, CALLS> {
    /// Creates a combiner that lets other tasks run before each call, so that the first of many
    /// callers is not served alone.
    pub(crate) fn gathering() -> Self {
        Self {
            gathers: true,
            ..Self::default()
        }
    }

    /// Returns the reply to a request, from a call that begins after this one. Unless another
    /// caller serves it, calls `serve`, which gets all open requests and returns a reply for each.
    /// Only this caller gets the error of its `serve`.
    pub(crate) async fn submit<F: Future<Output = Result<Vec<R>>>>(
        &self,
        request: T,
        serve: impl Fn(Vec<T>) -> F,
    ) -> Result<R> {
        // Starts over if the caller who took the request has failed or is gone.
        loop {
            let (reply, mut answer) = oneshot::channel();
            self.waiting.lock().push((request.clone(), reply));

            let permit = tokio::select! {
                biased;
                answer = &mut answer => match answer {
                    Ok(answer) => return Ok(answer),
                    Err(_) => continue,
                },
                permit = self.calls.acquire() => permit,
            };

            if self.gathers {
                yield_now().await;
            }

            let mut open = mem::take(&mut *self.waiting.lock());
            open.retain(|(_, reply)| !reply.is_closed());
            if !open.is_empty() {
                let (requests, replies): (Vec<_>, Vec<_>) = open.into_iter().unzip();
                for (answer, reply) in iter::zip(serve(requests).await?, replies) {
                    let _ = reply.send(answer);
                }
            }

            drop(permit);
            if let Ok(answer) = answer.await {
                return Ok(answer);
            }
        }
    }
}

/// The combiners that all handles of one backend share.
#[derive(Debug, Default)]
pub(crate) struct Combiners {
    pub(super) calls: Calls,
    /// One for each record that a caller is changing.
    records: Mutex<BTreeMap<RecordKey, Weak<dyn Any + Send + Sync>>>,
    /// When the last call began that has changed the alarm.
    pub(super) alarmed_at: Mutex<Option<Instant>>,
    pub(super) clock: Clock,
    pub(crate) changes: Changes,
    /// One for each job, batch or workflow that is being watched.
    pub(crate) polls: Mutex<BTreeMap<String, Weak<dyn Any + Send + Sync>>>,
}

impl Store<'_> {
    /// Returns the combiner of all callers in this process that change a record.
    pub(crate) fn combiner<T: Send + 'static, R: Send + 'static>(
        self,
        key: &RecordKey,
    ) -> Arc<Combiner<T, R>> {
        let mut all = self.combiners.records.lock();
        let known = all.get(key).and_then(|one| one.upgrade()?.downcast().ok());
        known.unwrap_or_else(|| {
            let new = Arc::<Combiner<T, R>>::default();
            all.retain(|_, one| one.strong_count() > 0);
            all.insert(key.clone(), Arc::downgrade(&new) as _);
            new
        })
    }
}
