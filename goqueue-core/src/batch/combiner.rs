use std::sync::{Arc, OnceLock, Weak};

use parking_lot::Mutex;

use crate::error::Result;

/// A request and its reply.
type Request<T, R> = (T, OnceLock<R>);

/// Lets concurrent callers share one write, instead of competing for a record.
#[derive(Debug, Default)]
pub(super) struct Combiner<T, R> {
    /// Weak, since callers may give up.
    requests: Mutex<Vec<Weak<Request<T, R>>>>,
    writer: tokio::sync::Mutex<()>,
}

impl<T: Clone, R: Copy> Combiner<T, R> {
    /// Returns the reply to a request. Unless another caller has served it, calls `serve`, which gets all open requests and
    /// returns a reply for each. After an error, the next caller serves the others again.
    pub(super) async fn submit<F: Future<Output = Result<Vec<R>>>>(
        &self,
        request: T,
        serve: impl Fn(Vec<T>) -> F,
    ) -> Result<R> {
        let own = Arc::new((request, OnceLock::new()));
        self.requests.lock().push(Arc::downgrade(&own));
        let _writer = self.writer.lock().await;
        loop {
            if let Some(reply) = own.1.get() {
                return Ok(*reply);
            }
            let open: Vec<_> = {
                let mut requests = self.requests.lock();
                requests.retain(|one| one.upgrade().is_some_and(|one| one.1.get().is_none()));
                requests.iter().filter_map(Weak::upgrade).collect()
            };
            let requests = open.iter().map(|one| one.0.clone()).collect();
            let replies = serve(requests).await?;
            for (one, reply) in open.iter().zip(replies) {
                one.1.get_or_init(|| reply);
            }
        }
    }
}
