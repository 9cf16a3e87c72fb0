//! Extends and ends leases. SQS cannot change a message, so a lease ends by deleting the message,
//! *hiding* it with a visibility timeout, or replacing it with a *copy* that has other attributes.

use std::{sync::Arc, time::Duration};

use futures_util::future::{join, join_all};
use goqueue_core::{
    DeadLetter, Error, Result,
    driver::{Lease, LeaseOutcome, Settlement, Verdict},
};
use tokio::time::Instant;

use crate::{
    attributes::{BASE, DUE, Outgoing, job_message, number},
    claim::CLAIM,
    driver::Inner,
    error::{Fault, Meaning, Operation},
    keys,
    limits::{MAX_DELAY, longest_hide, millis, seconds},
    message::Message,
    names::Kind,
    queues::SqsQueue,
};

const SETTLE: Operation = "settle";
const EXTEND: Operation = "extend";

/// The longest delay for which a standard queue hides a retry: as long as SQS can delay a message.
/// A hidden message is in flight, and a queue with about 120,000 of those delivers no others. A
/// delayed copy is not in flight, but costs more calls.
const LONGEST_HIDDEN_RETRY: Duration = MAX_DELAY;

/// How a message is ended.
#[derive(Clone)]
pub(crate) enum End {
    Delete,
    /// Hide it for this long.
    Hide(Duration),
    /// Hide it for this long, and do not count this receive as an attempt.
    GiveBack(Duration),
    /// Send a replacement to a queue, then delete the original.
    Replace(Arc<SqsQueue>, Outgoing),
}

impl Inner {
    pub(crate) async fn settle(&self, settlements: Vec<Settlement>) -> Result<Vec<LeaseOutcome>> {
        let mut outcomes = vec![LeaseOutcome::Lost; settlements.len()];
        let mut indexes = Vec::new();
        let mut ends = Vec::new();
        let mut failed = None;

        for (index, Settlement { lease, verdict }) in settlements.into_iter().enumerate() {
            let Some(message) = Message::of(&lease) else {
                continue;
            };

            let end = match verdict {
                // A worker has no use for the job, and does not ask to keep its place.
                Verdict::Release { delay } if lease.is_without_place() => {
                    self.give_back(&message, delay)
                }
                verdict => self.end_of(&message, verdict).await,
            };
            match end {
                Ok(end) => {
                    indexes.push(index);
                    ends.push((message, end));
                }
                Err(error) => failed = Some(error),
            }
        }

        for (index, result) in indexes.into_iter().zip(self.end(ends, SETTLE).await) {
            match result {
                Ok(()) => outcomes[index] = LeaseOutcome::Done,
                Err(fault) if fault.meaning == Meaning::Gone => {}
                Err(fault) => failed = Some(fault.into()),
            }
        }

        failed.map_or(Ok(outcomes), Err)
    }

    async fn end_of(&self, message: &Arc<Message>, verdict: Verdict) -> Result<End> {
        let is_fifo = self.settings.names.is_fifo;
        let can_hide = |delay| {
            self.hideable(message, delay)
                .is_some_and(|most| delay <= most)
        };

        Ok(match verdict {
            Verdict::Ack => End::Delete,
            Verdict::Retry { delay, .. }
                if (is_fifo || delay <= LONGEST_HIDDEN_RETRY) && can_hide(delay) =>
            {
                End::Hide(delay)
            }
            Verdict::Retry { delay, .. } => self.copy(message, message.attempt, delay)?,
            // A copy would go behind the other jobs of its ordering key, so the attempt is counted.
            Verdict::Release { delay } if is_fifo && can_hide(delay) => End::Hide(delay),
            Verdict::Release { delay } => {
                self.copy(message, message.attempt.saturating_sub(1), delay)?
            }
            Verdict::Dead { reason, error } => {
                let queue = &message.queue.name;
                let mut dead = DeadLetter::new(
                    message.id,
                    queue.clone(),
                    reason,
                    error,
                    message.body.clone(),
                );
                (dead.attempts, dead.died_at) = (message.attempt, self.clock.now());

                let queue = self.queue(queue, Kind::DeadLetters, SETTLE).await?;
                let group = message.group.as_deref();
                let once = &message.message_id;
                let dead = self.dead_letter(&queue, &dead, &message.foreign, group, once)?;
                End::Replace(queue, dead)
            }
        })
    }

    /// Returns how long a message can be hidden for a delay. `None` if it is too old: SQS deletes a
    /// message at the end of its retention, even while it is hidden, and only a copy starts a new
    /// retention period.
    fn hideable(&self, message: &Message, delay: Duration) -> Option<Duration> {
        let age = self.clock.now().saturating_sub(message.sent);
        let is_old = age.saturating_add(millis(delay)) > millis(message.queue.retention) / 4 * 3;
        (!is_old).then(|| message.hideable(self.settings.table.max_visibility))
    }

    /// Returns how long to hide a message of a FIFO queue that is due after `delay`. `None` if it
    /// has to be copied now, which costs it its place among the jobs of its ordering key.
    fn next_hop(&self, message: &Message, delay: Duration) -> Option<Duration> {
        let age = Duration::from_millis(self.clock.now().saturating_sub(message.sent));
        let retention = message.queue.retention;
        let most = message.hideable(self.settings.table.max_visibility);

        // With the longest retention, this leaves a day to run the job.
        if age.saturating_add(delay) <= retention / 14 * 13 {
            return Some(delay.min(most));
        }

        let until_old = (retention / 4 * 3).saturating_sub(age);
        (until_old >= Duration::from_secs(1)).then(|| until_old.min(most))
    }

    /// Replaces a message with a copy that is due `delay` from now, and has had this many attempts.
    fn copy(&self, message: &Message, attempts: u32, delay: Duration) -> Result<End> {
        let is_fifo = self.settings.names.is_fifo;
        let longest = self.settings.table.max_delay;
        let is_marked = !delay.is_zero() && (is_fifo || delay > longest);
        let due = self.clock.now().saturating_add(millis(delay));

        let (body, attempts) = match message.next_body() {
            Some(body) => (body, 0),
            None => (message.body.clone(), attempts),
        };
        let own = [
            (attempts > 0)
                .then(|| number(BASE, attempts.into()))
                .flatten(),
            is_marked.then(|| number(DUE, due)).flatten(),
        ];

        let queue = &message.queue;
        let limit = queue.max_message;
        let mut copy = job_message(message.id, &body, own, &message.foreign, limit)?;
        if is_fifo {
            copy.message_group_id = message.group.clone();
            copy.message_deduplication_id = Some(keys::copy_of(message.id, &message.message_id));
        } else {
            copy.delay_seconds = Some(seconds(delay.min(longest)));
        }

        Ok(End::Replace(Arc::clone(queue), copy))
    }

    /// Returns whether a message has an ordering key.
    pub(crate) fn is_ordered(&self, message: &Message) -> bool {
        self.settings.names.is_fifo && message.group != Some(message.id.to_string())
    }

    /// Makes a due message ready again after a delay, without counting this receive as an attempt.
    fn give_back(&self, message: &Message, delay: Duration) -> Result<End> {
        // A copy would go behind the other jobs of its ordering key.
        if self.is_ordered(message)
            && self
                .next_hop(message, delay)
                .is_some_and(|hop| hop >= delay)
        {
            return Ok(End::GiveBack(delay));
        }

        self.copy(message, message.attempt.saturating_sub(1), delay)
    }

    /// Puts back messages that no worker has started: early ones until they are due, and those that
    /// no reservation waits for. If that fails, they are redelivered when their lease expires.
    pub(crate) async fn put_back(&self, messages: Vec<Arc<Message>>) {
        let mut ends = Vec::with_capacity(messages.len());
        for message in messages {
            let delay = self.due_in(&message);
            let end = match self.next_hop(&message, delay) {
                _ if message.is_too_new() => Ok(message.leave(self.settings.table.max_visibility)),
                _ if delay.is_zero() => self.give_back(&message, delay),
                // An early receive does not count as an attempt.
                Some(hop) if self.settings.names.is_fifo => Ok(End::Hide(hop)),
                // All receives of this message were early.
                _ => self.copy(&message, message.number(BASE).unwrap_or(0), delay),
            };
            match end {
                Ok(end) => ends.push((message, end)),
                Err(error) => tracing::warn!(job = %message.id, %error, "failed to put back a job"),
            }
        }

        for result in self.end(ends, CLAIM).await {
            if let Err(fault) = result {
                let error = Error::from(fault);
                tracing::warn!(%error, "failed to put back a job");
            }
        }
    }

    /// Ends messages. A replacement is sent before its message is deleted, so that at least one of
    /// them exists at any moment.
    pub(crate) async fn end(
        &self,
        ends: Vec<(Arc<Message>, End)>,
        operation: Operation,
    ) -> Vec<Result<(), Fault>> {
        // First record which receives do not count as attempts, since the next receive may follow
        // at once.
        let unused = ends
            .iter()
            .filter(|(_, end)| matches!(end, End::GiveBack(_)));
        join_all(Vec::from_iter(
            unused.map(|(message, _)| self.notes.add_unused(message)),
        ))
        .await;

        let messages: Vec<_> = ends
            .iter()
            .map(|(message, _)| Arc::clone(message))
            .collect();
        let mut results = vec![Ok(()); ends.len()];

        let mut replaced = Vec::new();
        let mut hidden = Vec::new();
        let mut deleted = Vec::new();
        for (index, (message, end)) in ends.into_iter().enumerate() {
            match end {
                End::Hide(by) | End::GiveBack(by) => hidden.push((index, (message, by))),
                End::Replace(queue, replacement) if !message.is_replaced() => {
                    replaced.push((index, (queue, replacement)));
                }
                // `Replace` gets here if an earlier call has already sent the replacement.
                End::Delete | End::Replace(..) => deleted.push((index, message)),
            }
        }

        let (replaced, replacements): (Vec<_>, Vec<_>) = replaced.into_iter().unzip();
        let (hidden, hides): (Vec<_>, Vec<_>) = hidden.into_iter().unzip();
        let (sent, hides) = join(
            self.send(replacements, operation),
            self.hide(hides, operation),
        )
        .await;

        for (index, result) in replaced.into_iter().zip(sent) {
            match result {
                Ok(_) => {
                    messages[index].set_replaced();
                    deleted.push((index, Arc::clone(&messages[index])));
                }
                Err(fault) => results[index] = Err(fault),
            }
        }

        let (deleted, deletes): (Vec<_>, Vec<_>) = deleted.into_iter().unzip();
        let deletes = self.delete(deletes, operation).await;

        let deleted = deleted.into_iter().zip(deletes);
        for (index, result) in hidden.into_iter().zip(hides).chain(deleted) {
            if result
                .as_ref()
                .err()
                .is_none_or(|fault| fault.meaning == Meaning::Gone)
            {
                messages[index].set_until(None);
            }
            results[index] = result.map(drop);
        }

        results
    }

    pub(crate) async fn extend(&self, leases: &[Lease], by: Duration) -> Result<Vec<LeaseOutcome>> {
        let longest = self.settings.table.max_visibility;
        let most = longest_hide(longest);
        if by > most {
            let text = format!("expected a lease of at most {most:?}, got {by:?}");
            return Err(Fault::new(Meaning::Permanent, EXTEND, text).into());
        }

        let mut outcomes = vec![LeaseOutcome::Lost; leases.len()];
        let mut indexes = Vec::new();
        let mut messages = Vec::new();
        let mut failed = None;

        for (index, message) in leases.iter().map(Message::of).enumerate() {
            let Some(message) = message else { continue };
            if by > message.hideable(longest) {
                tracing::error!(
                    job = %message.id, queue = %message.queue.name,
                    "cannot extend the lease: SQS hides a message for at most {longest:?} after \
                     its receive; cancelling the job"
                );
                continue;
            }

            indexes.push(index);
            messages.push((message, by));
        }

        let until = Instant::now() + by;
        let extended = self.hide(messages.clone(), EXTEND).await;

        for ((index, (message, _)), result) in indexes.into_iter().zip(messages).zip(extended) {
            match result {
                Ok(_) => {
                    message.set_until(Some(until));
                    outcomes[index] = LeaseOutcome::Done;
                }
                // End the lease locally, since a settlement could now affect the lease of another
                // worker.
                Err(fault) if fault.meaning == Meaning::Gone => message.set_until(None),
                Err(fault) => failed = Some(fault.into()),
            }
        }

        failed.map_or(Ok(outcomes), Err)
    }
}
