//! The calls for which an enqueue does not wait. It may be inside a transaction that holds the only
//! connection, or on SQLite the lock that they need.

use futures_util::future::BoxFuture;
use tokio::runtime::Handle;

use super::Queue;

impl Queue {
    /// Makes a call in the background. A blocking caller may have no runtime, and then makes none.
    pub(crate) fn spawn_call(&self, call: BoxFuture<'static, ()>) {
        if let Ok(runtime) = Handle::try_current() {
            let guard = self
                .driver()
                .dispatcher()
                .background
                .clone()
                .try_read_owned();
            runtime.spawn(async move {
                call.await;
                drop(guard);
            });
        }
    }

    /// Waits for the calls in the background that have begun so far.
    pub(crate) async fn finish_calls(&self) {
        drop(self.driver().dispatcher().background.write().await);
    }
}
