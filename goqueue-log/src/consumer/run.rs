//! Runs the handler for one delivery, and settles the delivery by its result.

use std::{future::pending, time::Duration};

use goqueue_core::{
    JobError, JobErrorKind, JobResult,
    context::longest_silence,
    error::Error,
    worker::{panic_message, shortened},
};
use tokio::{
    select,
    time::{Instant, sleep, sleep_until, timeout_at},
};
use tower::Service;
use tracing::Instrument;

use super::{Consumer, MessageContext};
use crate::{
    Delivery, EventKind, HandlerRun, MessageId, PartitionKey, telemetry::target::SUBSCRIBER,
};

/// The longest pause after an extension that has failed.
const EXTEND_AGAIN: Duration = Duration::from_millis(500);

/// Logs an event with the fields that identify a message and its consumer.
macro_rules! log_message {
    ($level:ident, $checked:expr, $message:expr, $($fields:tt)+) => {
        tracing::$level!(
            target: SUBSCRIBER,
            topic = %$checked.topic, consumer_group = %$checked.group, subscriber_name = %$checked.subscriber,
            partition = %$message.partition, id = %$message.id, $($fields)+
        )
    };
}

/// How a handler has ended.
pub(super) enum End {
    Returned(JobResult),
    /// The consumer has dropped it at a shutdown.
    Aborted,
    /// The consumer has dropped it, since the message may be delivered again.
    Lost,
}

impl Consumer {
    pub(super) async fn run(&self, delivery: Delivery) -> (Delivery, End) {
        let started = Instant::now();
        let context = MessageContext::new(self, &delivery);
        let mut service = self.service.clone();
        let call = async move { service.call(context).await.map_err(JobError::from) };

        // The handler runs in its own task, so that a panic or blocking code does not stop the
        // extensions.
        let mut task = tokio::spawn(call.in_current_span());
        let handler = task.abort_handle();

        let mut cut_short = None;
        let watch = async {
            let mut visible = std::pin::pin!(self.keep_invisible(&delivery, started));
            let end = select! {
                biased;
                () = self.abort.cancelled() => End::Aborted,
                error = self.time_out(&delivery) => End::Returned(Err(error)),
                () = &mut visible => End::Lost,
            };

            let is_lost = matches!(end, End::Lost);
            cut_short = Some(end);
            handler.abort();

            // Blocking code goes on until its next await, and the next message of its key must wait
            // for that.
            if !is_lost {
                visible.await;
            }
            pending().await
        };

        let ended = select! {
            biased;
            ended = &mut task => ended,
            never = watch => never,
        };
        let end = match ended.map_err(tokio::task::JoinError::try_into_panic) {
            Ok(result) => End::Returned(
                result.map_err(|error| self.leave_if_unreadable(delivery.message(), error)),
            ),
            Err(Ok(panic)) => {
                let error = format!("panicked: {}", panic_message(&*panic));
                End::Returned(Err(error.into()))
            }
            Err(Err(_)) => cut_short.unwrap_or(End::Aborted),
        };

        let run = HandlerRun {
            topic: &self.checked.topic,
            group: &self.checked.group,
            outcome: self.outcome(&delivery, &end),
            elapsed: started.elapsed(),
        };
        self.log.observers().tell(|observer| observer.handled(&run));

        (delivery, end)
    }

    /// Returns what will happen to a message whose handler has ended.
    fn outcome(&self, delivery: &Delivery, end: &End) -> EventKind {
        let error = match end {
            End::Returned(Ok(())) => return EventKind::Acked,
            End::Returned(Err(error)) => error,
            End::Aborted => return EventKind::Released,
            End::Lost => return EventKind::LeaseLost,
        };

        match error.kind() {
            JobErrorKind::Snooze(_) => EventKind::Postponed,
            JobErrorKind::Discard => EventKind::Acked,
            _ if !self.gives_up(delivery, error) => EventKind::Nacked,
            _ if self.checked.dead_letters.is_some() => EventKind::DeadLettered,
            _ => EventKind::Dropped,
        }
    }

    /// Returns whether a message is not retried after this failure.
    fn gives_up(&self, delivery: &Delivery, error: &JobError) -> bool {
        let is_permanent = matches!(
            error.kind(),
            JobErrorKind::Permanent | JobErrorKind::Undecodable
        );
        (is_permanent || delivery.is_last_attempt()) && !self.checked.never_gives_up()
    }

    /// Without a timeout, a handler has as long as a job that reports no progress.
    async fn time_out(&self, delivery: &Delivery) -> JobError {
        if let Some(timeout) = self.timeout {
            sleep(timeout).await;
            return format!("timed out after {timeout:?}").into();
        }

        let silence = longest_silence(delivery.attempt());
        sleep(silence).await;
        format!(
            "stopped after {} minutes without a result; if the handler is only slow, set the `timeout` \
             of its consumer",
            silence.as_secs() / 60
        )
        .into()
    }

    /// Extends a delivery. Returns when the message may be delivered again.
    ///
    /// A handler that hangs stops its key until it is dropped. So this warns once the handler has outlasted
    /// both its `timeout`, if any, and the visibility timeout. It warns again each time the
    /// handler's running time has doubled.
    async fn keep_invisible(&self, delivery: &Delivery, started: Instant) {
        let visibility = self.checked.config.visibility_timeout;
        let mut warn_after = self.timeout.unwrap_or_default().max(visibility);

        loop {
            let good_until = delivery.good_until();
            let extend_at = good_until.checked_sub(visibility / 2).unwrap_or(good_until);
            sleep_until(extend_at.min(started + warn_after)).await;

            let running_for = started.elapsed();
            if running_for >= warn_after {
                warn_after = running_for * 2;
                log_message!(
                    warn,
                    self.checked,
                    delivery.message(),
                    attempt = delivery.attempt(),
                    ?running_for,
                    "handler is still running; later messages of its key wait"
                );
            }

            match timeout_at(good_until, delivery.extend(visibility)).await {
                Ok(Ok(())) => {}
                Ok(Err(Error::LeaseLost { .. })) | Err(_) => return,
                Ok(Err(_)) if Instant::now() >= good_until => return,
                Ok(Err(error)) => {
                    delivery.warn_not_extended(&error);
                    let again = Instant::now() + EXTEND_AGAIN.min(visibility / 10);
                    sleep_until(again.min(good_until)).await;
                }
            }
        }
    }

    pub(super) async fn settle(&self, delivery: Delivery, end: End) {
        let message = delivery.message();
        let named = Named {
            partition: message.partition.clone(),
            id: message.id.clone(),
        };

        let settled = match end {
            End::Returned(Ok(())) => delivery.ack().await,
            End::Returned(Err(error)) => self.settle_error(delivery, &error).await,
            End::Aborted => delivery.release().await,
            End::Lost => {
                return log_message!(
                    warn,
                    self.checked,
                    named,
                    "delivery lost while its handler was running; dropped the handler"
                );
            }
        };

        // The subscription logs the other errors.
        if let Err(Error::LeaseLost { .. }) = settled {
            log_message!(
                warn,
                self.checked,
                named,
                "delivery lost before the result of its handler was stored"
            );
        }
    }

    async fn settle_error(&self, delivery: Delivery, error: &JobError) -> Result<(), Error> {
        let message = delivery.message();
        let attempt = delivery.attempt();
        let text = shortened(error.message().into());

        let delay = match error.kind() {
            JobErrorKind::Snooze(delay) => {
                log_message!(debug, self.checked, message, ?delay, "message snoozed");
                return delivery.postpone(delay).await;
            }
            JobErrorKind::Discard => {
                log_message!(info, self.checked, message, attempt, reason = %text, "message discarded");
                return delivery.ack().await;
            }
            // The subscription logs a dead letter when it is stored.
            _ if self.gives_up(&delivery, error) => return delivery.reject(text).await,
            // At least 1 ms, since a delay of zero selects the configured backoff.
            JobErrorKind::RetryIn(delay) => delay.max(Duration::from_millis(1)),
            _ => Duration::ZERO,
        };

        log_message!(
            warn, self.checked, message, attempt, error = %text,
            "handler failed; retrying the message"
        );
        delivery.nack_because(delay, text).await
    }
}

/// What log lines need of a message after its delivery is settled.
struct Named {
    partition: PartitionKey,
    id: MessageId,
}
