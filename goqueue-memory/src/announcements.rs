//! Passes announcements between the connections to one store.

use async_trait::async_trait;
use goqueue_core::driver::Announcements;
use tokio::sync::broadcast::{Receiver, Sender};

/// A subscription ends if it lags behind by more than this many announcements.
const BACKLOG: usize = 256;

pub(crate) struct Channel(Sender<String>);

impl Channel {
    pub(crate) fn new() -> Self {
        Self(Sender::new(BACKLOG))
    }

    pub(crate) fn send(&self, text: String) {
        // It fails if there is no subscriber.
        let _ = self.0.send(text);
    }

    pub(crate) fn subscribe(&self) -> Box<dyn Announcements> {
        Box::new(Subscription(self.0.subscribe()))
    }
}

struct Subscription(Receiver<String>);

#[async_trait]
impl Announcements for Subscription {
    async fn next(&mut self) -> Option<String> {
        self.0.recv().await.ok()
    }
}
