//! Streams of status changes. Within a process, all streams (*viewers*) of the same job, batch or
//! workflow share one polling task.
//!
//! The poll keeps only the latest value, so a slow viewer skips values and holds up no other.

use std::{
    fmt,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use futures_util::{
    FutureExt, Stream, StreamExt,
    stream::{self, BoxStream},
};
use parking_lot::Mutex;
use tokio::{runtime::Handle, sync::Notify};
use tokio_util::task::AbortOnDropHandle;

use super::Queue;
use crate::{
    driver::RecordKey,
    error::{Error, Result},
};

/// The status of a job, batch or workflow: the current one, and then each change. Ends after a
/// status that has ended, or after an error.
///
/// The status is polled at least twice a second, and one that lasts less may be skipped. All
/// streams of the same job, batch or workflow share that poll if they come from clones of one
/// [`Queue`]. It outlasts transient errors, and ends with its last stream.
#[must_use = "nothing is read until `next` is called"]
pub struct Updates<T>(BoxStream<'static, Result<T>>);

impl<T> Updates<T> {
    pub(crate) fn new(updates: impl Stream<Item = Result<T>> + Send + 'static) -> Self {
        Self(updates.fuse().boxed())
    }

    /// Waits for the next status. Dropping the future loses none.
    pub async fn next(&mut self) -> Option<Result<T>> {
        self.0.next().await
    }
}

impl<T> Stream for Updates<T> {
    type Item = Result<T>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.poll_next_unpin(cx)
    }
}

impl<T> fmt::Debug for Updates<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Updates")
    }
}

/// Something whose status can be watched.
pub(crate) trait Watched: Clone + Send + Sync + 'static {
    type Status: Clone + PartialEq + Send + Sync + 'static;

    fn handle(&self) -> &Queue;
    /// Returns a unique name of the watched thing. Viewers with the same name share a poll.
    fn identity(&self) -> String;
    /// Returns the record whose announcement ends a pause.
    fn announced(&self) -> RecordKey;
    fn current(&self) -> impl Future<Output = Result<Self::Status>> + Send;
    fn has_ended(status: &Self::Status) -> bool;

    fn updates(&self) -> Updates<Self::Status> {
        let viewer = Viewer {
            watched: self.clone(),
            poll: None,
            seen: None,
        };

        let updates = stream::unfold(Some(viewer), |viewer| async move {
            let mut viewer = viewer?;
            let status = viewer.next().await;
            let continues = status.as_ref().is_ok_and(|status| !Self::has_ended(status));
            Some((status, continues.then_some(viewer)))
        });

        Updates::new(updates)
    }
}

/// What a poll has found.
struct Feed<T> {
    latest: Mutex<Latest<T>>,
    changed: Notify,
}

struct Latest<T> {
    status: Option<T>,
    is_closed: bool,
}

/// Closes a feed however its task ends.
struct Publisher<T>(Arc<Feed<T>>);

impl<T> Drop for Publisher<T> {
    fn drop(&mut self) {
        self.0.latest.lock().is_closed = true;
        self.0.changed.notify_waiters();
    }
}

struct SharedPoll<T> {
    feed: Arc<Feed<T>>,
    _task: AbortOnDropHandle<()>,
}

async fn poll<W: Watched>(watched: W, publisher: Publisher<W::Status>) {
    let feed = &publisher.0;
    let mut pauses = watched.handle().polling(&watched.announced());

    loop {
        match watched.current().await {
            Ok(status) => {
                let mut latest = feed.latest.lock();
                latest.is_closed = W::has_ended(&status);
                if latest.status.as_ref() != Some(&status) {
                    latest.status = Some(status);
                    feed.changed.notify_waiters();
                }

                if latest.is_closed {
                    return;
                }
            }
            Err(error) if error.is_transient() => {}
            Err(_) => return,
        }

        pauses.pause(Duration::MAX).await;
    }
}

/// Returns the running poll, or starts one.
fn join<W: Watched>(watched: &W) -> Result<Arc<SharedPoll<W::Status>>> {
    let runtime = Handle::try_current().map_err(|_| Error::NoRuntime)?;
    let identity = watched.identity();

    let mut all = watched.handle().0.combiners.polls.lock();
    let known: Option<Arc<SharedPoll<W::Status>>> = all
        .get(&identity)
        .and_then(|poll| poll.upgrade()?.downcast().ok());
    if let Some(poll) = known.filter(|poll| !poll.feed.latest.lock().is_closed) {
        return Ok(poll);
    }

    let feed = Arc::new(Feed {
        latest: Mutex::new(Latest {
            status: None,
            is_closed: false,
        }),
        changed: Notify::new(),
    });
    let task = runtime.spawn(poll(watched.clone(), Publisher(Arc::clone(&feed))).boxed());
    let _task = AbortOnDropHandle::new(task);
    let new = Arc::new(SharedPoll { feed, _task });

    all.retain(|_, poll| poll.strong_count() > 0);
    all.insert(identity, Arc::downgrade(&new) as _);
    Ok(new)
}

struct Viewer<W: Watched> {
    watched: W,
    poll: Option<Arc<SharedPoll<W::Status>>>,
    seen: Option<W::Status>,
}

impl<W: Watched> Viewer<W> {
    async fn next(&mut self) -> Result<W::Status> {
        loop {
            let poll = match self.poll.take() {
                Some(poll) => poll,
                None => join(&self.watched)?,
            };

            if let Some(status) = self.change(&poll.feed).await {
                (self.poll, self.seen) = (Some(poll), Some(status.clone()));
                return Ok(status);
            }

            // The poll has failed. An error cannot be shared, so each viewer repeats the read to
            // get its own. Unless that read fails for good, the viewer joins a new poll.
            match Box::pin(self.watched.current()).await {
                Err(error) if !error.is_transient() => return Err(error),
                _ => {}
            }
        }
    }

    /// Waits for a status that this viewer has not seen. Returns `None` if the poll ends without
    /// one.
    async fn change(&self, feed: &Feed<W::Status>) -> Option<W::Status> {
        loop {
            // Created before the check, so that no change is missed in between.
            let changed = feed.changed.notified();
            {
                let latest = feed.latest.lock();
                if latest.status.is_some() && latest.status != self.seen {
                    return latest.status.clone();
                }
                if latest.is_closed {
                    return None;
                }
            }

            changed.await;
        }
    }
}
