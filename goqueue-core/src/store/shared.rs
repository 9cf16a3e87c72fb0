//! The calls that concurrent callers of one process share.
//!
//! One of them makes the call for all, and holds up the others if it is not polled. So only
//! goqueue's own tasks use these methods, apart from [`read_shared`](Store::read_shared), which has
//! calls of its own. Only that caller allocates the future of the call, so that those of the others
//! stay small.

use std::{iter, mem, sync::Arc};

use futures_util::{TryFutureExt, future::BoxFuture};
use tokio::{runtime::Handle, time::timeout};

use super::{Combiner, READ, Reading, Store, WRITE};
use crate::{
    driver::{Record, RecordKey, RecordWrite},
    error::{Error, Result},
};

type Reads<const CALLS: usize> = Combiner<Arc<[RecordKey]>, Vec<Option<Record>>, CALLS>;

tokio::task_local! {
    static SHARING: ();
}

/// Lets `work` share all its reads, writes and deletions. It is for code that callers outside
/// goqueue's own tasks use too.
pub(crate) fn sharing<F: Future>(work: F) -> impl Future<Output = F::Output> {
    SHARING.scope((), work)
}

pub(super) fn is_sharing() -> bool {
    SHARING.try_with(|()| ()).is_ok()
}

/// With one call of each kind at a time, half of the jobs read while the others write.
#[derive(Debug)]
pub(super) struct Calls {
    polls: Reads<2>,
    reads: Reads<1>,
    writes: Combiner<Arc<[RecordWrite]>, Vec<bool>>,
    deletions: Combiner<Arc<[RecordKey]>, ()>,
    clock: Combiner<(), Reading>,
}

impl Default for Calls {
    fn default() -> Self {
        Self {
            polls: Combiner::default(),
            reads: Combiner::gathering(),
            writes: Combiner::gathering(),
            deletions: Combiner::gathering(),
            clock: Combiner::default(),
        }
    }
}

/// Makes the call for some requests, and returns a reply for each.
type Serve<'a, T, R> = fn(Store<'a>, Vec<Arc<[T]>>) -> BoxFuture<'a, Result<Vec<R>>>;

impl<'a> Store<'a> {
    /// Like [`read_one`](Self::read_one), for callers who poll.
    pub(crate) async fn read_shared(self, key: &RecordKey) -> Result<Option<Record>> {
        let records = self.share(
            READ,
            &self.combiners.calls.polls,
            [key.clone()].into(),
            serve_reads,
        );
        Ok(records.await?.pop().flatten())
    }

    /// Like [`read_shared`](Self::read_shared), for several records.
    pub(crate) fn poll_shared(
        self,
        keys: Vec<RecordKey>,
    ) -> impl Future<Output = Result<Vec<Option<Record>>>> {
        self.share(READ, &self.combiners.calls.polls, keys.into(), serve_reads)
    }

    /// Like [`read`](Self::read). A key may be given twice.
    pub(crate) fn read_all_shared(
        self,
        keys: Vec<RecordKey>,
    ) -> impl Future<Output = Result<Vec<Option<Record>>>> {
        self.share(READ, &self.combiners.calls.reads, keys.into(), serve_reads)
    }

    /// Like [`write`](Self::write), but the writes have no order.
    pub(crate) fn write_shared<W: Into<RecordWrite>>(
        self,
        writes: Vec<W>,
    ) -> impl Future<Output = Result<Vec<bool>>> {
        self.share(
            WRITE,
            &self.combiners.calls.writes,
            writes.into_iter().map(Into::into).collect(),
            serve_writes,
        )
    }

    /// Like [`forget`](Self::forget). A key may be given twice.
    pub(crate) fn forget_shared(self, keys: Vec<RecordKey>) -> impl Future<Output = Result<()>> {
        self.share(
            WRITE,
            &self.combiners.calls.deletions,
            keys.into(),
            serve_deletions,
        )
    }

    /// Like [`read_clock`](Self::read_clock).
    pub(crate) async fn read_clock_shared(self) -> Result<Reading> {
        let serve = |requests: Vec<()>| {
            Box::pin(async move { Ok(vec![self.read_clock().await?; requests.len()]) })
        };
        self.wait_for_shared(READ, self.combiners.calls.clock.submit((), serve))
            .await?
    }

    /// Sends a request together with those of other callers. After a permanent error it repeats the
    /// request alone, with a new deadline.
    async fn share<T, R: Default, const CALLS: usize>(
        self,
        operation: &'static str,
        combiner: &Combiner<Arc<[T]>, R, CALLS>,
        request: Arc<[T]>,
        serve: Serve<'a, T, R>,
    ) -> Result<R> {
        if request.is_empty() {
            return Ok(R::default());
        }
        if Handle::try_current().is_err() {
            return Err(Error::NoRuntime);
        }

        let shared = combiner.submit(Arc::clone(&request), |requests| serve(self, requests));
        match self.wait_for_shared(operation, shared).await? {
            // The cause may be the record of another caller.
            Err(error) if !error.is_transient() => {}
            result => return result,
        }

        Ok(serve(self, vec![request]).await?.pop().unwrap_or_default())
    }

    /// Applies this caller's deadline to a shared call, including the wait for its turn. The caller
    /// that makes the call may have a longer one.
    ///
    /// Unlike [`within`](Self::within), this is no `async fn`, whose future would have room for
    /// `call` twice.
    fn wait_for_shared<F: Future>(
        self,
        operation: &'static str,
        call: F,
    ) -> impl Future<Output = Result<F::Output>> {
        let Self {
            driver, deadline, ..
        } = self;
        timeout(deadline, call).map_err(move |_| Error::Timeout {
            driver: driver.capabilities().driver,
            operation,
            after: deadline,
        })
    }
}

/// Returns the keys of all requests sorted and without duplicates, since no call may contain a key
/// twice.
fn distinct(requests: &[Arc<[RecordKey]>]) -> Vec<&RecordKey> {
    let mut keys = Vec::from_iter(requests.iter().flat_map(|keys| &**keys));
    keys.sort_unstable();
    keys.dedup();
    keys
}

fn serve_reads(
    store: Store<'_>,
    requests: Vec<Arc<[RecordKey]>>,
) -> BoxFuture<'_, Result<Vec<Vec<Option<Record>>>>> {
    Box::pin(async move {
        let keys = distinct(&requests);
        let records = store
            .read_alone(&Vec::from_iter(keys.iter().copied().cloned()))
            .await?;

        let find = |key: &RecordKey| records.get(keys.binary_search(&key).ok()?)?.clone();
        Ok(Vec::from_iter(
            requests.iter().map(|keys| keys.iter().map(find).collect()),
        ))
    })
}

fn serve_deletions(
    store: Store<'_>,
    requests: Vec<Arc<[RecordKey]>>,
) -> BoxFuture<'_, Result<Vec<()>>> {
    Box::pin(async move {
        store
            .forget_alone(&Vec::from_iter(distinct(&requests).into_iter().cloned()))
            .await?;
        Ok(vec![(); requests.len()])
    })
}

fn serve_writes(
    store: Store<'_>,
    requests: Vec<Arc<[RecordWrite]>>,
) -> BoxFuture<'_, Result<Vec<Vec<bool>>>> {
    Box::pin(async move {
        let mut done = Vec::from_iter(requests.iter().map(|writes| vec![false; writes.len()]));

        // Each write keeps its place in its request, where its result belongs.
        let mut rest = Vec::new();
        for (request, writes) in requests.iter().enumerate() {
            rest.extend(
                writes
                    .iter()
                    .enumerate()
                    .map(|(at, write)| ((request, at), write)),
            );
        }
        rest.sort_by_key(|(_, write)| &write.key);

        // A second write of a key waits for another call.
        while !rest.is_empty() {
            let mut places = Vec::new();
            let mut call = Vec::<RecordWrite>::new();
            for (place, write) in mem::take(&mut rest) {
                if call.last().is_some_and(|last| last.key == write.key) {
                    rest.push((place, write));
                } else {
                    places.push(place);
                    call.push(write.clone());
                }
            }

            for ((request, at), is_done) in iter::zip(places, store.write_alone(call).await?) {
                done[request][at] = is_done;
            }
        }

        Ok(done)
    })
}
