//! The queues on SQS, with their URLs and attributes, which are cached.

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use aws_sdk_sqs::{Client, types::QueueAttributeName as Attribute};
use goqueue_core::{QueueName, Result};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use crate::{
    claim::CLAIM,
    config::Settings,
    driver::Inner,
    error::{Fault, Meaning, Operation},
    limits::{MAX_BATCH, MAX_MESSAGE, MAX_WAIT, RETENTION},
    names::Kind,
};

/// How long a missing queue is not looked up again.
const MISSING: Duration = Duration::from_secs(10);
/// SQS may report a queue as missing for this long after its creation.
const CREATION: Duration = Duration::from_secs(1);
/// How many short polls in a row have to be empty until a queue that has had jobs counts as empty.
const SHORT_POLLS: usize = 5;

/// The redrive policy of a queue: SQS itself moves a message that was received too often, without a
/// reason and bypassing goqueue's dead letters.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RedrivePolicy {
    /// The number of receives after which SQS moves a message.
    pub max_receive_count: u32,
    /// The ARN of the queue that it is moved to.
    pub target: String,
}

/// A queue on SQS.
#[derive(Debug)]
pub(crate) struct SqsQueue {
    /// The name in goqueue.
    pub(crate) name: QueueName,
    /// The name on SQS.
    pub(crate) on_sqs: String,
    pub(crate) url: String,
    pub(crate) max_message: usize,
    pub(crate) retention: Duration,
    pub(crate) redrive_policy: Option<RedrivePolicy>,
    /// When a message of a newer format was last reported.
    pub(crate) warned: Mutex<Option<Instant>>,
    /// When a receive last found no further messages.
    pub(crate) empty_since: Mutex<Option<Instant>>,
    receives: AtomicUsize,
    /// The number of empty short polls since the last receive with messages.
    misses: AtomicUsize,
}

impl PartialEq for SqsQueue {
    fn eq(&self, other: &Self) -> bool {
        self.url == other.url
    }
}

impl SqsQueue {
    /// Returns how many receives to make at once. Each is billed, so there are only several if the
    /// queue has a backlog.
    pub(crate) fn receives(&self) -> usize {
        self.receives.load(Ordering::Relaxed)
    }

    /// Records whether a receive has shown the queue to be empty. A long poll asks all servers of
    /// SQS. A short poll asks only some, so it may return nothing in the middle of a backlog.
    pub(crate) fn note_receive(&self, received: usize, max: usize, wait: Duration) {
        let misses = match received {
            _ if received < max && !wait.is_zero() => SHORT_POLLS,
            0 => SHORT_POLLS.min(self.misses.load(Ordering::Relaxed) + 1),
            _ => 0,
        };

        self.misses.store(misses, Ordering::Relaxed);
        *self.empty_since.lock() = (misses == SHORT_POLLS).then(Instant::now);
    }

    /// Records whether all receives returned as many messages as they asked for. If so, the next
    /// round makes twice as many receives.
    pub(crate) fn set_backlog(&self, has_backlog: bool) {
        let twice = (self.receives() * 2).min(MAX_BATCH);
        let receives = if has_backlog { twice } else { 1 };
        self.receives.store(receives, Ordering::Relaxed);
    }
}

/// The known queues, by their names on SQS.
pub(crate) type Queues = Mutex<HashMap<String, Known>>;

#[derive(Clone, Debug)]
pub(crate) enum Known {
    Queue(Arc<SqsQueue>),
    /// When the queue was last found missing, and whether a worker has logged a warning about it.
    MissingSince(Instant, bool),
}

impl Inner {
    /// Returns whether any queue is known to exist.
    pub(crate) fn has_found_queue(&self) -> bool {
        let queues = self.queues.lock();
        queues
            .values()
            .any(|known| matches!(known, Known::Queue(_)))
    }

    /// Returns a queue. Creates it if it is missing and the configuration allows that.
    pub(crate) async fn queue(
        &self,
        name: &QueueName,
        kind: Kind,
        operation: Operation,
    ) -> Result<Arc<SqsQueue>> {
        let on_sqs = self.settings.names.on_sqs(name, kind)?;
        let create = self.settings.table.create_queues;
        let found = self.find(name, kind, create, operation).await?;
        found.ok_or_else(|| self.no_such_queue(&on_sqs, operation).into())
    }

    /// Returns a queue, `None` if it is missing.
    pub(crate) async fn find(
        &self,
        name: &QueueName,
        kind: Kind,
        create: bool,
        operation: Operation,
    ) -> Result<Option<Arc<SqsQueue>>> {
        let on_sqs = self.settings.names.on_sqs(name, kind)?;
        let known = self.queues.lock().get(&on_sqs).cloned();
        let is_reported = match known {
            Some(Known::Queue(queue)) => return Ok(Some(queue)),
            Some(Known::MissingSince(since, _)) if since.elapsed() < MISSING => return Ok(None),
            Some(Known::MissingSince(_, is_reported)) => is_reported,
            None => false,
        };

        let url = match url_of(&self.clients.current(), &on_sqs, operation).await {
            Err(fault) if fault.may_lack_queue() && create => {
                self.create(&on_sqs, kind, operation).await?
            }
            Err(fault) if fault.meaning == Meaning::NoQueue => {
                // Cache the absence, except with `create_queues`: another process may then create
                // the queue at any time.
                if !self.settings.table.create_queues {
                    if operation == CLAIM && !is_reported {
                        tracing::warn!(
                            queue = on_sqs,
                            "queue does not exist; skipping it: create it, or name only the other \
                             queues in `worker.queues`"
                        );
                    }

                    let missing =
                        Known::MissingSince(Instant::now(), is_reported || operation == CLAIM);
                    self.queues.lock().insert(on_sqs, missing);
                }
                return Ok(None);
            }
            url => url?,
        };

        let read = || self.read_attributes(name, on_sqs.clone(), url.clone(), operation);
        let queue = Arc::new(once_created(read).await?);

        let known = Known::Queue(Arc::clone(&queue));
        self.queues.lock().insert(queue.on_sqs.clone(), known);
        Ok(Some(queue))
    }

    /// Returns the fault of a call on a queue. A deleted queue is removed from the cache.
    pub(crate) fn fault_on(&self, queue: &SqsQueue, fault: Fault, operation: Operation) -> Fault {
        if fault.may_lack_queue() {
            self.queues.lock().remove(&queue.on_sqs);
        }

        if fault.meaning != Meaning::NoQueue {
            return fault.on_queue(&queue.on_sqs);
        }
        self.no_such_queue(&queue.on_sqs, operation)
    }

    pub(crate) fn no_such_queue(&self, on_sqs: &str, operation: Operation) -> Fault {
        let text = format!(
            "queue `{on_sqs}` does not exist in {}: create it, or set `sqs.create_queues = true`",
            self.region
        );
        Fault::new(Meaning::NoQueue, operation, text)
    }

    async fn create(
        &self,
        on_sqs: &str,
        kind: Kind,
        operation: Operation,
    ) -> Result<String, Fault> {
        let attributes = attributes_of_new(&self.settings, kind);
        let call = self
            .clients
            .current()
            .create_queue()
            .queue_name(on_sqs)
            .set_attributes(Some(attributes.into_iter().collect()));

        match call.send().await {
            Ok(answer) => {
                tracing::info!(queue = on_sqs, "queue created");
                Ok(answer.queue_url.unwrap_or_default())
            }
            // Another process has created it, perhaps with other attributes.
            Err(error)
                if error
                    .as_service_error()
                    .is_some_and(|e| e.is_queue_name_exists()) =>
            {
                let client = self.clients.current();
                once_created(|| url_of(&client, on_sqs, operation)).await
            }
            Err(error) => Err(Fault::of(operation, &error).on_queue(on_sqs)),
        }
    }

    async fn read_attributes(
        &self,
        name: &QueueName,
        on_sqs: String,
        url: String,
        operation: Operation,
    ) -> Result<SqsQueue, Fault> {
        let call = self
            .clients
            .current()
            .get_queue_attributes()
            .queue_url(&url)
            .attribute_names(Attribute::MaximumMessageSize)
            .attribute_names(Attribute::MessageRetentionPeriod)
            .attribute_names(Attribute::RedrivePolicy);

        let attributes = match call.send().await {
            Ok(answer) => answer.attributes.unwrap_or_default(),
            Err(error) => match Fault::of(operation, &error) {
                fault if fault.meaning == Meaning::Denied => {
                    tracing::warn!(
                        queue = on_sqs,
                        "no permission to read the queue's attributes (sqs:GetQueueAttributes): a \
                         smaller size limit, a short retention or a redrive policy is not detected"
                    );
                    HashMap::default()
                }
                fault => return Err(fault),
            },
        };

        let number = |name| attributes.get(&name)?.parse::<u64>().ok();
        let policy = attributes.get(&Attribute::RedrivePolicy);
        let policy = policy.and_then(|text| redrive_policy(text));
        if let Some((max_receive_count, target)) = &policy {
            tracing::warn!(
                queue = on_sqs,
                max_receive_count,
                target,
                "the queue has a redrive policy: SQS moves jobs to its target after \
                 max_receive_count receives, bypassing goqueue's dead letters"
            );
        }

        let max_message = number(Attribute::MaximumMessageSize);
        let retention = number(Attribute::MessageRetentionPeriod);
        Ok(SqsQueue {
            name: name.clone(),
            on_sqs,
            url,
            max_message: max_message.map_or(MAX_MESSAGE, |bytes| bytes as usize),
            retention: retention.map_or(*RETENTION.end(), Duration::from_secs),
            redrive_policy: policy.map(|(count, target)| RedrivePolicy {
                max_receive_count: count.try_into().unwrap_or(u32::MAX),
                target,
            }),
            warned: Mutex::default(),
            empty_since: Mutex::default(),
            receives: AtomicUsize::new(1),
            misses: AtomicUsize::new(SHORT_POLLS),
        })
    }
}

/// Makes a call on a queue that is known to exist, and repeats it if the queue is not usable yet.
pub(crate) async fn once_created<T, F: Future<Output = Result<T, Fault>>>(
    call: impl Fn() -> F,
) -> Result<T, Fault> {
    match call().await {
        Err(fault) if fault.may_lack_queue() => {}
        result => return result,
    }

    sleep(CREATION).await;
    Box::pin(call()).await
}

/// Returns the URL of a queue by its name on SQS.
pub(crate) async fn url_of(
    client: &Client,
    on_sqs: &str,
    operation: Operation,
) -> Result<String, Fault> {
    match client.get_queue_url().queue_name(on_sqs).send().await {
        Ok(answer) => Ok(answer.queue_url.unwrap_or_default()),
        Err(error) => Err(Fault::of(operation, &error).on_queue(on_sqs)),
    }
}

/// Returns the attributes of a new queue.
pub(crate) fn attributes_of_new(settings: &Settings, kind: Kind) -> Vec<(Attribute, String)> {
    let retention = match kind {
        Kind::Jobs => *RETENTION.end(),
        Kind::DeadLetters => settings.dead_retention,
    };

    let mut attributes = vec![
        (Attribute::MessageRetentionPeriod, retention.as_secs()),
        (Attribute::MaximumMessageSize, MAX_MESSAGE as u64),
        (Attribute::ReceiveMessageWaitTimeSeconds, MAX_WAIT.as_secs()),
    ]
    .into_iter()
    .map(|(name, value)| (name, value.to_string()))
    .collect::<Vec<_>>();

    if settings.names.is_fifo {
        attributes.push((Attribute::FifoQueue, "true".into()));
    }
    attributes
}

/// Returns the number of receives after which SQS moves a message, and the ARN of the target queue.
pub(crate) fn redrive_policy(text: &str) -> Option<(u64, String)> {
    let policy: serde_json::Value = serde_json::from_str(text).ok()?;
    let count = &policy["maxReceiveCount"];
    let count = count.as_u64().or_else(|| count.as_str()?.parse().ok())?;
    Some((count, policy["deadLetterTargetArn"].as_str()?.to_owned()))
}
