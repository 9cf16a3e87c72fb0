//! Names the handlers that block their threads without end.
//!
//! `blockers.rs` only learns of a slow poll when it is over. If handlers block every thread of the
//! runtime, no task of the worker runs at all. So this check has a thread of its own.

use std::{
    collections::BTreeSet,
    sync::{
        Arc, Weak,
        atomic::Ordering::Relaxed,
        mpsc::{self, Receiver, RecvTimeoutError, Sender},
    },
    thread,
};

use tracing::{Dispatch, dispatcher};

use crate::worker::Shared;

/// Ends the thread when it is dropped.
pub(super) struct Watchdog {
    _sender: Sender<()>,
}

impl Watchdog {
    pub(super) fn start(shared: &Arc<Shared>) -> Self {
        let (sender, ended) = mpsc::channel();
        let worker = Arc::downgrade(shared);
        let logs = Dispatch::default();
        let watch = move || dispatcher::with_default(&logs, || watch(&worker, &ended));

        if let Err(error) = thread::Builder::new()
            .name("goqueue-watch".into())
            .spawn(watch)
        {
            tracing::debug!(%error, "failed to start the thread that names blocking handlers");
        }
        Self { _sender: sender }
    }
}

/// Warns once of each poll that is in progress at two checks in a row.
fn watch(worker: &Weak<Shared>, ended: &Receiver<()>) {
    let Some(pause) = worker.upgrade().map(|shared| shared.settings.lease / 2) else {
        return;
    };
    // Each poll is the key of its job and its number.
    let mut earlier = BTreeSet::new();
    let mut named = BTreeSet::new();

    while ended.recv_timeout(pause) == Err(RecvTimeoutError::Timeout)
        && let Some(shared) = worker.upgrade()
    {
        let mut present = BTreeSet::new();
        for job in shared.running.matching(|_| true) {
            let poll = (job.key, job.polls.load(Relaxed));
            if poll.1.is_multiple_of(2) {
                continue;
            }

            present.insert(poll);
            if earlier.contains(&poll)
                && named.insert(poll)
                && let Ok(envelope) = job.envelope()
            {
                tracing::warn!(
                    job = %envelope.id, name = envelope.name, queue = %job.lease().queue,
                    "a handler has blocked its thread for over {pause:?}, and no timeout can stop it: move \
                     blocking code to `cx.blocking`, and restart the worker if it does not go on"
                );
            }
        }

        named.retain(|poll| present.contains(poll));
        earlier = present;
    }
}
