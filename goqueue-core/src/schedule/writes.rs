//! Lets schedules that fire together share their writes.

use std::sync::Arc;

use tokio::{
    sync::{mpsc, oneshot},
    time::Instant,
};

use crate::{
    driver::{RecordWrite, StateStore, WriteOutcome},
    error::{Error, Result},
};

#[derive(Debug)]
struct Request {
    write: RecordWrite,
    since: Instant,
    reply: oneshot::Sender<Result<bool>>,
}

#[derive(Debug)]
pub(super) struct Writes(mpsc::UnboundedSender<Request>);

impl Writes {
    /// Returns the handle, and the future that sends its writes until it is dropped.
    pub(super) fn to(store: &dyn StateStore) -> (Self, impl Future<Output = ()>) {
        let (sender, mut receiver) = mpsc::unbounded_channel();
        let serve = async move {
            let mut requests = Vec::new();
            while receiver.recv_many(&mut requests, usize::MAX).await > 0 {
                send(store, std::mem::take(&mut requests)).await;
            }
        };
        (Self(sender), serve)
    }

    /// Writes a record whose time to wake counts from `since`. Returns whether its condition was met.
    pub(super) async fn write(&self, write: RecordWrite, since: Instant) -> Result<bool> {
        let (reply, answer) = oneshot::channel();
        // The receiver outlives this handle.
        let _ = self.0.send(Request {
            write,
            since,
            reply,
        });
        answer.await.unwrap_or(Ok(false))
    }
}

async fn send(store: &dyn StateStore, requests: Vec<Request>) {
    let now = Instant::now();
    let split = |Request {
                     mut write,
                     since,
                     reply,
                 }| {
        write.wakes_in = write.wakes_in.map(|time| time.saturating_sub(now - since));
        (write, reply)
    };
    let (writes, replies): (Vec<_>, Vec<_>) = requests.into_iter().map(split).unzip();
    let outcomes = store.write(writes).await.map_err(Arc::new);
    for (at, reply) in replies.into_iter().enumerate() {
        let _ = reply.send(match &outcomes {
            Ok(outcomes) => Ok(outcomes.get(at) == Some(&WriteOutcome::Done)),
            Err(error) => Err(Error::Batch(Arc::clone(error))),
        });
    }
}
