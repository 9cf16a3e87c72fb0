//! Runs the handler for one delivery, and settles the delivery by its result.

use std::{future::pending, time::Duration};

use goqueue_core::{JobError, JobErrorKind, JobResult, error::Error, worker::panic_message};
use tokio::{
    select,
    time::{Instant, sleep, sleep_until, timeout_at},
};
use tower::Service;
use tracing::Instrument;

use super::{Consumer, MessageContext};
use crate::{Delivery, config::Checked, telemetry::target::SUBSCRIBER};

/// The longest pause after an extension that has failed.
const EXTEND_AGAIN: Duration = Duration::from_millis(500);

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
        let context = MessageContext::new(self, &delivery);
        let mut service = self.service.clone();
        let call = async move { service.call(context).await.map_err(JobError::from) };
        // In its own task, so that a panic or blocking code does not stop the extensions.
        let mut task = tokio::spawn(call.in_current_span());
        let handler = task.abort_handle();
        let mut cut_short = None;
        let watch = async {
            let mut visible = std::pin::pin!(self.keep_invisible(&delivery));
            let end = select! {
                biased;
                () = self.abort.cancelled() => End::Aborted,
                error = self.time_out() => End::Returned(Err(error)),
                () = &mut visible => End::Lost,
            };
            let is_lost = matches!(end, End::Lost);
            cut_short = Some(end);
            handler.abort();
            // Blocking code goes on until its next await, and the next message of its key must wait for that.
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
            Ok(result) => End::Returned(result),
            Err(Ok(panic)) => {
                let error = format!("panicked: {}", panic_message(&*panic));
                End::Returned(Err(error.into()))
            }
            Err(Err(_)) => cut_short.unwrap_or(End::Aborted),
        };
        (delivery, end)
    }

    async fn time_out(&self) -> JobError {
        let Some(timeout) = self.timeout else {
            return pending().await;
        };
        sleep(timeout).await;
        format!("timed out after {timeout:?}").into()
    }

    /// Extends a delivery. Returns when the message may be delivered again.
    async fn keep_invisible(&self, delivery: &Delivery) {
        let visibility = self.checked.config.visibility_timeout;
        loop {
            let good_until = delivery.good_until();
            sleep_until(good_until.checked_sub(visibility / 2).unwrap_or(good_until)).await;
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
        let Checked { topic, group, .. } = &*self.checked;
        let message = delivery.message();
        let (partition, id) = (message.partition.clone(), message.id.clone());
        let settled = match end {
            End::Returned(Ok(())) => delivery.ack().await,
            End::Returned(Err(error)) => self.settle_error(delivery, &error).await,
            End::Aborted => delivery.release().await,
            End::Lost => {
                return tracing::warn!(
                    target: SUBSCRIBER,
                    %topic, consumer_group = %group, %partition, %id,
                    "delivery lost while its handler was running; dropped the handler"
                );
            }
        };
        // The subscription logs the other errors.
        if let Err(Error::LeaseLost { .. }) = settled {
            tracing::warn!(
                target: SUBSCRIBER,
                %topic, consumer_group = %group, %partition, %id,
                "delivery lost before the result of its handler was stored"
            );
        }
    }

    async fn settle_error(&self, delivery: Delivery, error: &JobError) -> Result<(), Error> {
        let Checked { topic, group, .. } = &*self.checked;
        let (partition, id) = (&delivery.message().partition, &delivery.message().id);
        let delay = match error.kind() {
            JobErrorKind::Snooze(delay) => return delivery.postpone(delay).await,
            JobErrorKind::Permanent | JobErrorKind::Undecodable => {
                return delivery.reject(error).await;
            }
            JobErrorKind::Discard => {
                tracing::info!(
                    target: SUBSCRIBER,
                    %topic, consumer_group = %group, %partition, %id, reason = %error,
                    "message discarded"
                );
                return delivery.ack().await;
            }
            // Zero would mean the retry schedule.
            JobErrorKind::RetryIn(delay) => delay.max(Duration::from_millis(1)),
            _ => Duration::ZERO,
        };
        // The subscription logs the failure of the last attempt.
        if !delivery.is_last_attempt() {
            tracing::warn!(
                target: SUBSCRIBER,
                %topic, consumer_group = %group, %partition, %id, attempt = delivery.attempt(), %error,
                "handler failed; retrying the message"
            );
        }
        delivery.nack_because(delay, error).await
    }
}
