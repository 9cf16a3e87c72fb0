//! The waits of handlers, and the senders of signals and messages.

use std::time::Duration;

use futures_util::future::try_join_all;
use goqueue::{
    JobContext, JobError, JobId, JobResult,
    wait::{ChildEnd, ChildError, DEFAULT_KEEP},
};

use super::Process;
use crate::{
    history::{Event, Key, Time},
    program::{JobSpec, Span, WaitSpec},
};

/// Waits are given by their position among those of their job. Each signal is followed by a message
/// with the same key. The value of both is the time at which the signal was offered.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum WaitEvent {
    Began {
        id: JobId,
        wait: usize,
    },
    Returned {
        id: JobId,
        wait: usize,
        result: Waited,
    },
    Offered {
        key: u8,
        keep: Duration,
    },
    Sent {
        value: Time,
        is_first: bool,
    },
    MessageSent {
        value: Time,
    },
    /// The endpoint has accepted a forwarded job.
    Requested {
        id: JobId,
    },
    /// The endpoint was told that its result is stored.
    ResultStored {
        id: JobId,
        value: Time,
    },
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Waited {
    Slept,
    Received(Time),
    TimedOut,
    /// The time at which the run of the child started.
    Output(Time),
    Dead,
    Cancelled,
    Discarded,
}

/// Gives the job its turn back if the run ends in a wait, so that a later one gets the answer of
/// the script.
pub(super) struct Turn<'a>(pub(super) &'a Process, pub(super) Option<Key>);

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        let mut known = self.0.world.known.lock();
        if let Some(turns) = self.1.and_then(|job| known.turns.get_mut(&job)) {
            *turns = turns.saturating_sub(1);
        }
    }
}

impl Process {
    pub(super) async fn wait(&self, job: Key, spec: &JobSpec, cx: &JobContext) -> JobResult {
        if spec.waits.is_empty() || !cx.queue_handle().capabilities().release_without_attempt {
            return Ok(());
        }
        let mut turn = Turn(self, Some(job));
        let waits = spec.waits.iter().enumerate();
        let waits = Vec::from_iter(waits.map(|(at, wait)| self.wait_once(job, at, wait, cx)));
        if spec.joins {
            try_join_all(waits).await?;
        } else {
            for wait in waits {
                wait.await?;
            }
        }
        turn.1 = None;
        Ok(())
    }

    async fn wait_once(
        &self,
        job: Key,
        wait: usize,
        spec: &WaitSpec,
        cx: &JobContext,
    ) -> JobResult {
        let (id, name) = (cx.id(), format!("wait {wait}"));
        self.note(Event::Wait(WaitEvent::Began { id, wait }));
        let result = match spec {
            WaitSpec::Sleep(time) => cx.sleep(name, time.0).await.map(|()| Waited::Slept)?,
            WaitSpec::Signal(key, timeout) => {
                let value = cx.wait_for(format!("key {key}"), timeout.0).await?;
                value.map_or(Waited::TimedOut, Waited::Received)
            }
            WaitSpec::Message(key, timeout) => {
                let value = cx.receive(format!("key {key}"), timeout.0).await?;
                value.map_or(Waited::TimedOut, Waited::Received)
            }
            WaitSpec::Callback(work) => self.forward(*work, cx).await?,
            WaitSpec::Call(child) => {
                let job = job.with(child.label);
                let (outbox, transaction) = (false, false);
                self.note(Event::Offered {
                    job,
                    outbox,
                    transaction,
                });
                let output = cx
                    .call(name, self.world.request(cx.queue_handle(), job))
                    .await;
                output.map(Waited::Output).or_else(end_of_child)?
            }
        };
        self.note(Event::Wait(WaitEvent::Returned { id, wait, result }));
        Ok(())
    }

    pub(super) async fn signal(&self, key: u8, keep: Option<Span>) -> Option<()> {
        let keep = keep.map_or(DEFAULT_KEEP, |keep| keep.0);
        let value = self.note(Event::Wait(WaitEvent::Offered { key, keep }))?;
        let signal = self.queue().signal(format!("key {key}"), value).keep(keep);
        let is_first = signal.await.ok()?;
        self.note(Event::Wait(WaitEvent::Sent { value, is_first }))?;
        let send = || {
            self.queue()
                .send(format!("key {key}"), value)
                .id(format!("{value:?}"))
        };
        if send().await.is_err() {
            send().await.ok()?;
        }
        self.note(Event::Wait(WaitEvent::MessageSent { value }))
            .map(drop)
    }
}

fn end_of_child(error: JobError) -> Result<Waited, JobError> {
    match error.downcast_ref::<ChildError>().map(|error| &error.end) {
        Some(ChildEnd::Dead { .. }) => Ok(Waited::Dead),
        Some(ChildEnd::Discarded(_)) => Ok(Waited::Discarded),
        Some(_) => Ok(Waited::Cancelled),
        None => Err(error),
    }
}
