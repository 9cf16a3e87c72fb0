//! Claims jobs by receiving messages.

use std::{collections::HashMap, sync::Arc, time::Duration};

use futures_util::future::join_all;
use goqueue_core::{
    Error, JobId, QueueName, Result,
    driver::{Claim, ClaimRequest, QueueShare, Reserved},
    job::DEFAULT_QUEUE,
};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::{
    connection::patient,
    driver::Inner,
    error::{Fault, Meaning, Operation},
    limits::{MAX_BATCH, MIN_WAIT, seconds},
    message::{Message, SYSTEM},
    names::Kind,
    queues::{SqsQueue, once_created},
};

pub(crate) const CLAIM: Operation = "claim";

/// How long an empty queue is skipped while other queues have jobs.
const SKIPPED: Duration = Duration::from_secs(1);

/// How long a queue is skipped after a lasting error, so that the others are served.
const REFUSED: Duration = Duration::from_secs(10);

/// When each queue last returned a permanent error, or had too many messages in flight.
pub(crate) type Refusals = Mutex<HashMap<QueueName, Instant>>;

/// The parameters of one `ReceiveMessage` call.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Receive {
    pub(crate) max: usize,
    pub(crate) lease: Duration,
    pub(crate) wait: Duration,
}

impl Inner {
    pub(crate) async fn claim(&self, request: &ClaimRequest) -> Result<Vec<Claim>> {
        // A claim may name only some of its worker's queues. A worker that has no other queue than
        // `default` gets the error from its long poll, or from the last claim of its drain.
        let may_have_others = !request.is_exhaustive || self.has_found_queue();
        let queues = self.served(&request.queues, may_have_others).await?;

        let claims = request
            .queues
            .iter()
            .zip(queues)
            .map(|(share, queue)| async move {
                match queue {
                    Some(queue) if request.wait.is_zero() || !self.is_waited_for(&queue) => {
                        self.claim_from(&queue, share.share, request).await
                    }
                    _ => Ok(Claim::default()),
                }
            });

        Claim::all(join_all(claims).await)
    }

    /// Looks up the queue of each share. A queue that is missing or was recently refused is `None`,
    /// so that the other queues are served. Fails if all queues are missing, unless that is only
    /// `default` and the worker may have others.
    pub(crate) async fn served(
        &self,
        shares: &[QueueShare],
        may_have_others: bool,
    ) -> Result<Vec<Option<Arc<SqsQueue>>>> {
        // Workers serve `default` without being configured to, so it may be missing, and an IAM
        // role may lack access to it. SQS does not tell such a role whether the queue exists.
        let is_optional = |share: &QueueShare| {
            share.queue.as_str() == DEFAULT_QUEUE && (may_have_others || shares.len() > 1)
        };

        let create = self.settings.table.create_queues;
        let mut queues = Vec::with_capacity(shares.len());

        let is_refused = |share: &QueueShare| {
            self.refusals
                .lock()
                .get(&share.queue)
                .is_some_and(|at| at.elapsed() < REFUSED)
        };
        let has_others = !shares.iter().all(is_refused);

        for share in shares {
            if (has_others || is_optional(share)) && is_refused(share) {
                queues.push(None);
                continue;
            }

            let is_first_refusal = !self.refusals.lock().contains_key(&share.queue);
            let found = self.find(&share.queue, Kind::Jobs, create, CLAIM).await;
            if let Err(Error::Backend {
                transient: false, ..
            }) = found
            {
                self.refusals
                    .lock()
                    .insert(share.queue.clone(), Instant::now());
            }

            match found {
                Err(
                    error @ Error::Backend {
                        transient: false, ..
                    },
                ) if is_optional(share) => {
                    if is_first_refusal {
                        tracing::warn!(%error, "failed to find the queue `default`; skipping it");
                    }
                    queues.push(None);
                }
                found => queues.push(found?),
            }
        }

        let mut tried = shares
            .iter()
            .filter(|share| !has_others || !is_refused(share));
        let needed = tried.find(|share| !(may_have_others && is_optional(share)));
        if let Some(first) = needed.filter(|_| queues.iter().all(Option::is_none)) {
            // Unlike `find`, this returns an error for a missing queue.
            self.queue(&first.queue, Kind::Jobs, CLAIM).await?;
        }
        Ok(queues)
    }

    /// Whether asking the queue now would be a wasted call, since a long poll has just found it
    /// empty or is in progress.
    fn is_waited_for(&self, queue: &SqsQueue) -> bool {
        let empty_since = *queue.empty_since.lock();
        empty_since.is_some_and(|since| since.elapsed() < SKIPPED) || self.is_polling(queue)
    }

    /// Receives until there are `max` messages or the queue seems to be empty.
    async fn claim_from(
        &self,
        queue: &Arc<SqsQueue>,
        max: usize,
        request: &ClaimRequest,
    ) -> Result<Claim> {
        let lease = request.lease;
        let each = self.max_receive();
        let mut messages = Vec::new();

        loop {
            let before = messages.len();
            let left = max - before;
            let calls = left.div_ceil(each).min(queue.receives());
            let wait = if request.is_exhaustive && messages.is_empty() {
                MIN_WAIT
            } else {
                Duration::ZERO
            };

            let receives = (0..calls).map(|nth| {
                let max = (left - nth * each).min(each);
                once_created(move || self.receive(queue, Receive { max, lease, wait }))
            });

            let mut failed = None;
            for received in join_all(receives).await {
                match received {
                    Ok(received) => messages.extend(received),
                    Err(fault) => {
                        if matches!(
                            fault.meaning,
                            Meaning::Denied | Meaning::OverLimit | Meaning::Permanent
                        ) {
                            self.refusals
                                .lock()
                                .insert(queue.name.clone(), Instant::now());
                        }
                        failed = Some(fault);
                    }
                }
            }

            let received = messages.len() - before;
            let has_more = failed.is_none() && received >= left.min(calls * each);
            queue.set_backlog(has_more);

            match failed {
                Some(fault) if messages.is_empty() => return Err(fault.into()),
                _ if has_more && received < left => {}
                _ => {
                    let jobs = self.accept(messages).await;
                    // Jobs that are not due also end a long poll, so a drain has to ask again.
                    let has_more = has_more || (request.is_exhaustive && jobs.len() < received);
                    return Ok(Claim {
                        jobs,
                        has_more,
                        next: None,
                    });
                }
            }
        }
    }

    /// Returns the maximum number of messages per receive. On a FIFO queue it is one: a receive
    /// could return several of one group, and those behind the first would count an attempt without
    /// running.
    pub(crate) fn max_receive(&self) -> usize {
        if self.settings.names.is_fifo {
            1
        } else {
            MAX_BATCH
        }
    }

    pub(crate) async fn receive(
        &self,
        queue: &Arc<SqsQueue>,
        Receive { max, lease, wait }: Receive,
    ) -> Result<Vec<Arc<Message>>, Fault> {
        // SQS does not report when it delivered a message, and this process may be suspended during
        // the call. So the lease counts from here.
        let began = Instant::now();
        let mut call = self
            .clients
            .current()
            .receive_message()
            .queue_url(&queue.url)
            .max_number_of_messages(max.min(MAX_BATCH) as i32)
            .visibility_timeout(seconds(lease))
            .wait_time_seconds(seconds(wait))
            .message_attribute_names("All")
            .set_message_system_attribute_names(Some(SYSTEM.to_vec()));

        if self.settings.names.is_fifo {
            // With the same id, a retried receive returns the same messages if the first response
            // was lost.
            call = call.receive_request_attempt_id(JobId::new().to_string());
        }

        let response = self.settings.table.response_timeout;
        let call = call.customize().config_override(patient(wait, response));
        let received = call.send().await;
        let received =
            received.map_err(|error| self.fault_on(queue, Fault::of(CLAIM, &error), CLAIM))?;

        let messages = received.messages.unwrap_or_default();
        queue.note_receive(messages.len(), max, wait);

        let longest = self.settings.table.max_visibility;
        let mut read = Vec::new();
        for raw in messages {
            let Some(mut message) = Message::read(queue, raw, (began, lease), &self.clock, longest)
            else {
                tracing::error!(queue = %queue.name, "received a message without a valid id");
                continue;
            };

            if message.attempt > 1 && self.is_ordered(&message) {
                self.notes.subtract_unused(&mut message).await;
            }
            read.push(Arc::new(message));
        }

        Ok(read)
    }

    /// Returns the jobs that are due, and puts back the messages that are early or have a newer
    /// format.
    pub(crate) async fn accept(&self, mut messages: Vec<Arc<Message>>) -> Vec<Reserved> {
        messages.retain(|message| {
            let is_leased = message.is_leased();
            if !is_leased {
                tracing::warn!(
                    job = %message.id, queue = %message.queue.name,
                    "lease expired before the response was processed"
                );
            }
            is_leased
        });

        messages.sort_by_key(|message| message.sequence);
        let is_early =
            |message: &Arc<Message>| message.is_too_new() || !self.due_in(message).is_zero();
        let (early, due): (Vec<_>, Vec<_>) = messages.into_iter().partition(is_early);

        self.put_back(early).await;
        due.into_iter().map(Message::reserved).collect()
    }

    /// Returns the time until a message is due.
    pub(crate) fn due_in(&self, message: &Message) -> Duration {
        let due = message.due.unwrap_or(0);
        Duration::from_millis(due.saturating_sub(self.clock.now()))
    }
}
