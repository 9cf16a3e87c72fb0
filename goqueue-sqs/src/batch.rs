//! Batch calls, which send, delete or hide up to ten messages each.

use std::{future::Future, sync::Arc, time::Duration};

use aws_sdk_sqs::{
    config::http::HttpResponse,
    error::SdkError,
    types::{
        BatchResultErrorEntry, ChangeMessageVisibilityBatchRequestEntry as HideEntry,
        DeleteMessageBatchRequestEntry as DeleteEntry,
    },
};
use futures_util::{StreamExt, stream};
use goqueue_core::retry::TransientBackoff;

use crate::{
    attributes::Outgoing,
    driver::Inner,
    error::{Fault, Meaning, Operation},
    limits::{MAX_BATCH, MAX_MESSAGE, attribute_size, seconds},
    message::Message,
    permission::CallError,
    queues::{SqsQueue, once_created},
};

/// The most concurrent calls, if order does not matter.
const AT_ONCE: usize = 8;
/// The most attempts for entries that the service has not processed.
const TRIES: usize = 5;

/// The index of an entry, and its result: the id of a sent message, otherwise an empty text.
type Answer = (usize, Result<String, Fault>);

/// The ids of the successful entries of a call, with their results, and the failed entries.
type Returned = (Vec<(String, String)>, Vec<BatchResultErrorEntry>);

/// Returns whether an entry has to be processed before a later one.
type Order<T> = fn(&T, &T) -> bool;

/// The entries of one call, with their indexes.
struct Call<T> {
    queue: Arc<SqsQueue>,
    bytes: usize,
    entries: Vec<(usize, T)>,
}

impl Inner {
    /// Sends each message to its queue, in order on FIFO queues. Returns the message ids.
    pub(crate) async fn send(
        &self,
        messages: Vec<(Arc<SqsQueue>, Outgoing)>,
        operation: Operation,
    ) -> Vec<Result<String, Fault>> {
        let is_fifo = self.settings.names.is_fifo;
        let call = |queue: Arc<SqsQueue>, messages: Vec<(usize, Outgoing)>| async move {
            let entries = messages.into_iter().map(|(index, mut message)| {
                message.id = index.to_string();
                message
            });

            let call = self
                .clients
                .current()
                .send_message_batch()
                .queue_url(&queue.url);

            // The SDK repeats a failed call. A standard queue may then have a message twice, but it
            // may also deliver any message twice.
            let call = call.set_entries(Some(entries.collect()));
            let done = call.send().await.map(|done| {
                let sent = done
                    .successful
                    .into_iter()
                    .map(|one| (one.id, one.message_id));
                (sent.collect(), done.failed)
            });

            self.answers(&queue, operation, done)
        };

        let order = is_fifo.then_some(must_precede as Order<Outgoing>);
        batched(messages, size_of, order, operation, call).await
    }

    /// Deletes messages.
    pub(crate) async fn delete(
        &self,
        messages: Vec<Arc<Message>>,
        operation: Operation,
    ) -> Vec<Result<String, Fault>> {
        let call = |queue: Arc<SqsQueue>, messages: Vec<(usize, Arc<Message>)>| async move {
            let entries = messages.iter().filter_map(|(index, message)| {
                let entry = DeleteEntry::builder().id(index.to_string());
                entry.receipt_handle(&message.receipt).build().ok()
            });

            let call = self
                .clients
                .current()
                .delete_message_batch()
                .queue_url(&queue.url);
            let done = call
                .set_entries(Some(entries.collect()))
                .send()
                .await
                .map(|done| {
                    let deleted = done
                        .successful
                        .into_iter()
                        .map(|one| (one.id, String::new()));
                    (deleted.collect(), done.failed)
                });

            self.answers(&queue, operation, done)
        };

        let messages = messages
            .into_iter()
            .map(|message| (Arc::clone(&message.queue), message));
        batched(messages.collect(), |_| 0, None, operation, call).await
    }

    /// Hides messages, each for its duration from now.
    pub(crate) async fn hide(
        &self,
        messages: Vec<(Arc<Message>, Duration)>,
        operation: Operation,
    ) -> Vec<Result<String, Fault>> {
        type Hidden = (Arc<Message>, Duration);

        let call = |queue: Arc<SqsQueue>, messages: Vec<(usize, Hidden)>| async move {
            let entries = messages.iter().filter_map(|(index, (message, by))| {
                let entry = HideEntry::builder().id(index.to_string());
                let entry = entry.receipt_handle(&message.receipt);
                entry.visibility_timeout(seconds(*by)).build().ok()
            });

            let call = self
                .clients
                .current()
                .change_message_visibility_batch()
                .queue_url(&queue.url);
            let done = call
                .set_entries(Some(entries.collect()))
                .send()
                .await
                .map(|done| {
                    let hidden = done
                        .successful
                        .into_iter()
                        .map(|one| (one.id, String::new()));
                    (hidden.collect(), done.failed)
                });

            self.answers(&queue, operation, done)
        };

        let messages = messages
            .into_iter()
            .map(|one| (Arc::clone(&one.0.queue), one));
        batched(messages.collect(), |_| 0, None, operation, call).await
    }

    /// Merges the successful and the failed entries of a response into one result per entry.
    fn answers<E: CallError>(
        &self,
        queue: &SqsQueue,
        operation: Operation,
        result: Result<Returned, SdkError<E, HttpResponse>>,
    ) -> Result<Vec<Answer>, Fault> {
        let (done, failed) = result
            .map_err(|error| self.fault_on(queue, Fault::of(operation, &error), operation))?;

        let done = done.into_iter().map(|(index, id)| (index, Ok(id)));
        let failed = failed.iter().map(|entry| {
            (
                entry.id().to_owned(),
                Err(Fault::of_entry(operation, entry)),
            )
        });

        let all = done.chain(failed);
        Ok(all
            .filter_map(|(index, result)| Some((index.parse().ok()?, result)))
            .collect())
    }
}

/// Returns the size of a message: its body and attributes.
fn size_of(message: &Outgoing) -> usize {
    let attributes = message.message_attributes().into_iter().flatten();
    let sizes = attributes.map(|(name, value)| attribute_size(name, value));
    message.message_body().len() + sizes.sum::<usize>()
}

/// Returns whether the order of two messages matters on a FIFO queue.
fn must_precede(earlier: &Outgoing, later: &Outgoing) -> bool {
    earlier.message_group_id == later.message_group_id
        || earlier.message_deduplication_id == later.message_deduplication_id
}

/// Makes as many calls as the entries need, and returns a result for each entry.
async fn batched<T: Clone, Fut: Future<Output = Result<Vec<Answer>, Fault>>>(
    entries: Vec<(Arc<SqsQueue>, T)>,
    size: impl Fn(&T) -> usize,
    order: Option<Order<T>>,
    operation: Operation,
    call: impl Fn(Arc<SqsQueue>, Vec<(usize, T)>) -> Fut,
) -> Vec<Result<String, Fault>> {
    let mut results = vec![None; entries.len()];
    let at_once = if order.is_some() { 1 } else { AT_ONCE };
    let calls = split(entries, size).into_iter();
    let calls = calls.map(|entries| call_until_done(entries, order, &call));
    let mut calls = stream::iter(calls).buffered(at_once);

    while let Some(answers) = calls.next().await {
        let has_failed = answers.iter().any(|(_, result)| result.is_err());
        for (index, result) in answers {
            results[index] = Some(result);
        }

        if order.is_some() && has_failed {
            break;
        }
    }

    let unsent = "not sent because an earlier message failed";
    let unsent = || Err(Fault::new(Meaning::Refused, operation, unsent));
    results
        .into_iter()
        .map(|result| result.unwrap_or_else(unsent))
        .collect()
}

/// Splits entries into calls within the limits of the service.
fn split<T>(entries: Vec<(Arc<SqsQueue>, T)>, size: impl Fn(&T) -> usize) -> Vec<Call<T>> {
    let mut calls: Vec<Call<T>> = Vec::new();
    for (index, (queue, entry)) in entries.into_iter().enumerate() {
        let bytes = size(&entry);
        let last = calls.iter_mut().rfind(|call| call.queue == queue);
        match last
            .filter(|last| last.entries.len() < MAX_BATCH && last.bytes + bytes <= MAX_MESSAGE)
        {
            Some(last) => {
                last.bytes += bytes;
                last.entries.push((index, entry));
            }
            None => calls.push(Call {
                queue,
                bytes,
                entries: vec![(index, entry)],
            }),
        }
    }

    calls
}

/// Makes one call, and repeats it for the entries that the service has not processed.
async fn call_until_done<T: Clone, Fut: Future<Output = Result<Vec<Answer>, Fault>>>(
    Call {
        queue, mut entries, ..
    }: Call<T>,
    order: Option<Order<T>>,
    call: impl Fn(Arc<SqsQueue>, Vec<(usize, T)>) -> Fut,
) -> Vec<Answer> {
    let mut done = Vec::with_capacity(entries.len());
    let mut backoff = TransientBackoff::new();

    for left in (0..TRIES).rev() {
        let answers = match once_created(|| call(Arc::clone(&queue), entries.clone())).await {
            Ok(answers) => answers,
            Err(fault) => {
                let failed = entries
                    .iter()
                    .map(|(index, _)| (*index, Err(fault.clone())));
                failed.collect()
            }
        };

        let overtaken = order.map_or_else(Vec::new, |order| overtaken(&entries, &answers, order));
        let may_repeat = |(index, result): &Answer| {
            let is_refused = matches!(result, Err(fault) if fault.meaning == Meaning::Refused);
            is_refused && left > 0 && !overtaken.contains(index)
        };
        let (again, answered): (Vec<_>, Vec<_>) = answers.into_iter().partition(may_repeat);

        done.extend(answered);
        entries.retain(|(index, _)| again.iter().any(|(refused, _)| refused == index));
        if entries.is_empty() {
            break;
        }

        tokio::time::sleep(backoff.next_pause()).await;
    }

    done
}

/// Returns the indexes of the entries that must not be retried, because an entry that has to follow
/// them is already stored.
fn overtaken<T>(entries: &[(usize, T)], answers: &[Answer], must_precede: Order<T>) -> Vec<usize> {
    let is_stored = |index| {
        answers
            .iter()
            .any(|(at, result)| *at == index && result.is_ok())
    };

    let mut overtaken = Vec::new();
    for (position, (index, entry)) in entries.iter().enumerate() {
        let mut later = entries[position + 1..].iter();
        if later.any(|(at, later)| is_stored(*at) && must_precede(entry, later)) {
            overtaken.push(*index);
        }
    }
    overtaken
}
