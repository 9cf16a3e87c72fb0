//! Ends a packed job when its batch has ended, even if no worker can reserve it.
//!
//! The end of a batch makes its packed job due, and mostly a worker reserves it at once. But all
//! slots may be busy, the queue paused, or its rate used up. The job would keep its keys meanwhile.
//! So the worker that has ended the batch runs it [in place](Shared::run_in_place).

use std::{collections::BTreeSet, time::Duration};

use futures_util::{StreamExt, stream};
use tokio::{
    sync::{
        Mutex,
        mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel},
    },
    time::sleep,
};

use super::member::AT_ONCE;
use crate::{
    driver::JobState,
    job::{JobId, QueueName},
    worker::Shared,
};

/// The time in which the job may be reserved as usual.
const HEAD_START: Duration = Duration::from_millis(50);

/// The packed jobs of the batches that a worker has ended.
#[derive(Debug)]
pub(super) struct EndedBatches {
    sender: UnboundedSender<(QueueName, JobId)>,
    receiver: Mutex<UnboundedReceiver<(QueueName, JobId)>>,
}

impl EndedBatches {
    pub(super) fn new() -> Self {
        let (sender, receiver) = unbounded_channel();
        let receiver = Mutex::new(receiver);
        Self { sender, receiver }
    }

    pub(super) fn sender(&self) -> UnboundedSender<(QueueName, JobId)> {
        self.sender.clone()
    }

    /// Runs until aborted.
    pub(super) async fn end_packed_jobs(&self, shared: &Shared) {
        let end = async |(queue, id): (QueueName, JobId)| match shared
            .patient
            .look_up(&queue, id)
            .await
        {
            Ok(Some(job)) if job.state != JobState::Running => {
                shared.run_in_place(&queue, job).await;
            }
            Ok(_) => {}
            Err(error) => {
                tracing::debug!(%error, job = %id, "failed to look up a packed job; it ends in its turn");
            }
        };

        let mut receiver = self.receiver.lock().await;
        let mut jobs = Vec::new();
        while receiver.recv_many(&mut jobs, usize::MAX).await > 0 {
            sleep(HEAD_START).await;
            let ends = Vec::from_iter(BTreeSet::from_iter(jobs.drain(..)).into_iter().map(end));
            stream::iter(ends).buffer_unordered(AT_ONCE).count().await;
        }
    }
}
