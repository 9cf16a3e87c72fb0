//! The consumer, which runs a handler for each message of a subscription.
//!
//! The subscription keeps the order: it delivers the next message of a key only when the settlement
//! of the previous one is stored. So a crash repeats at most one message of a key, and never an
//! earlier one. A slot is free as soon as its handler has returned.

mod builder;
mod context;
mod run;
mod service;
mod unreadable;

use std::{sync::Arc, time::Duration};

use futures_util::{StreamExt, stream::FuturesUnordered};
use goqueue_core::{
    error::Result,
    retry::TransientBackoff,
    worker::{StopSignal, second_signal},
};
use parking_lot::Mutex;
use tokio::{select, time::sleep};
use tokio_util::sync::CancellationToken;
use tracing::Instrument;

pub use self::{
    builder::ConsumerBuilder,
    context::{FromMessage, MessageContext},
    service::MessageService,
};
use crate::{
    Log, Subscription, SubscriptionReport, config::Checked, telemetry::target::SUBSCRIBER,
};

/// How long an aborted consumer waits for its messages to be released before it returns.
const ABORT_GRACE: Duration = Duration::from_millis(500);

/// Until when a consumer runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mode {
    Serve,
    Drain,
}

/// Runs a handler for each message of a topic, as a member of a consumer group.
///
/// The messages of a partition key are handled one at a time and in order, and different keys in
/// parallel. Delivery is at-least-once.
///
/// ```
/// # use goqueue_core::{JobResult, shutdown_signal};
/// # use goqueue_log::{Consumer, Log};
/// #[derive(serde::Deserialize)]
/// struct Paid {
///     cents: u64,
/// }
///
/// # async fn example(log: Log) -> goqueue_core::Result<()> {
/// Consumer::builder(&log, "orders", "billing")
///     .handle(|paid: Paid, cx| async move {
///         println!("{} has paid {}", cx.message().partition, paid.cents);
///         JobResult::Ok(())
///     })
///     .concurrency(32)
///     .build()?
///     .run_until(shutdown_signal())
///     .await?;
/// # Ok(()) }
/// ```
///
/// The handler returns the same [errors](goqueue_core::JobError) as that of a job:
///
/// | the handler | the message |
/// | --- | --- |
/// | returns `Ok(())` or `JobError::discard` | is acked |
/// | returns another error, panics or times out | is retried like a job, by default for 69 hours, and then dead-lettered |
/// | returns `JobError::retry_in` | likewise, after the given time |
/// | returns `JobError::snooze` | comes again after the given time, without spending an attempt |
/// | returns `JobError::permanent` | is dead-lettered at once |
/// | cannot deserialize the payload | waits for a newer consumer, by default for a day, and is then dead-lettered |
///
/// Later messages of the key wait until the message is acked or dead. Its visibility timeout is
/// extended while the handler runs. If that fails until the timeout, the handler is dropped, since
/// another consumer may then get the message.
#[derive(Debug)]
pub struct Consumer {
    log: Log,
    checked: Arc<Checked>,
    service: MessageService,
    concurrency: usize,
    timeout: Option<Duration>,
    shutdown_grace: Duration,
    /// How long a message that this consumer cannot read waits for another one.
    patience: Duration,
    unreadable: Mutex<unreadable::Unreadable>,
    /// Cancelled when the consumer takes no more messages.
    stop: CancellationToken,
    /// Cancelled when the running handlers are dropped.
    abort: CancellationToken,
}

impl Consumer {
    /// Creates a builder for a consumer of `topic` in the consumer group `group`.
    pub fn builder(
        log: &Log,
        topic: impl Into<String>,
        group: impl Into<String>,
    ) -> ConsumerBuilder {
        ConsumerBuilder::new(log.clone(), topic.into(), group.into())
    }

    /// Runs until `signal` resolves, then shuts down gracefully and returns the consumer's
    /// counters. While the backend is unreachable, the consumer retries.
    ///
    /// After the signal, other consumers get the partitions. Running handlers
    /// [are notified](MessageContext::stopping), and may continue for the
    /// [grace period](ConsumerBuilder::shutdown_grace). Then they are dropped, and their messages
    /// are released without spending an attempt. That happens at once if this future is dropped, or
    /// at a second [`shutdown_signal`](goqueue_core::shutdown_signal).
    ///
    /// # Errors
    /// An unrecoverable error, such as an incompatible schema or a closed log.
    pub async fn run_until(self, signal: impl StopSignal + Send) -> Result<SubscriptionReport> {
        self.supervise(Mode::Serve, signal).await
    }

    /// Handles all messages that are due, including those that handlers publish, and returns when
    /// none are left. A delayed message stays in the log. So does a message that waits for its
    /// retry or is snoozed, with the later ones of its key. For tests and one-off commands. It does
    /// not return while a handler keeps snoozing for less than two poll intervals.
    ///
    /// # Errors
    /// As for [`run_until`](Consumer::run_until), and also transient errors, since the topic cannot
    /// be drained while the backend is unreachable.
    pub async fn drain(self) -> Result<SubscriptionReport> {
        self.supervise(Mode::Drain, std::future::pending()).await
    }

    async fn supervise(
        self,
        mode: Mode,
        signal: impl StopSignal + Send,
    ) -> Result<SubscriptionReport> {
        let stop = self.stop.clone();
        let abort = self.abort.clone();
        let _stop_on_drop = [stop.clone().drop_guard(), abort.clone().drop_guard()];

        // The consumer runs in its own task, so that it also releases its messages if this future
        // is dropped.
        let mut life = self.spawn(mode);
        let stop_on_signals = async {
            signal.await;
            stop.cancel();
            second_signal().await;
            abort.cancel();
            sleep(ABORT_GRACE).await;
        };

        select! {
            biased;
            ended = &mut life => match ended.map_err(tokio::task::JoinError::try_into_panic) {
                Ok(report) => report,
                Err(Ok(panic)) => std::panic::resume_unwind(panic),
                // The runtime is shutting down.
                Err(Err(_)) => Ok(SubscriptionReport::default()),
            },
            () = stop_on_signals => Ok(SubscriptionReport::default()),
        }
    }

    /// Neither generic nor async, so that the consumer is compiled in this crate and not in each
    /// program.
    fn spawn(mut self, mode: Mode) -> tokio::task::JoinHandle<Result<SubscriptionReport>> {
        // A drain expects no other consumers, and should report the error at once.
        if mode == Mode::Drain {
            self.patience = Duration::ZERO;
        }
        tokio::spawn(self.live(mode).in_current_span())
    }

    async fn live(self, mode: Mode) -> Result<SubscriptionReport> {
        let Some(subscription) = self.stop.run_until_cancelled(self.subscribe(mode)).await else {
            return Ok(SubscriptionReport::default());
        };
        let mut subscription = subscription?;
        let handle = subscription.handle();

        let mut drained = Ok(());
        let shut_down = async {
            select! {
                () = self.stop.cancelled() => handle.begin_close(),
                () = handle.closing() => self.stop.cancel(),
                ended = handle.drained(), if mode == Mode::Drain => {
                    drained = ended;
                    self.stop.cancel();
                    handle.begin_close();
                }
            }

            sleep(self.shutdown_grace).await;
            self.abort.cancel();
            std::future::pending::<()>().await;
        };

        select! {
            biased;
            () = shut_down => {}
            () = self.serve(&mut subscription) => {}
        }

        let report = handle.close().await;
        handle.take_error().map_or(drained.map(|()| report), Err)
    }

    async fn subscribe(&self, mode: Mode) -> Result<Subscription> {
        let mut backoff = TransientBackoff::new();
        loop {
            match self.log.subscriber().start(Arc::clone(&self.checked)).await {
                Err(error) if error.is_transient() && mode == Mode::Serve => {
                    let Checked {
                        topic,
                        group,
                        subscriber,
                        ..
                    } = &*self.checked;
                    tracing::warn!(
                        target: SUBSCRIBER,
                        %topic, consumer_group = %group, subscriber_name = %subscriber, %error,
                        "failed to subscribe; retrying"
                    );
                    sleep(backoff.next_pause()).await;
                }
                subscription => return subscription,
            }
        }
    }

    /// Handles deliveries until the consumer has stopped and all of them are settled.
    async fn serve(&self, subscription: &mut Subscription) {
        let mut running = FuturesUnordered::new();
        let mut settling = FuturesUnordered::new();
        let mut stopped = std::pin::pin!(self.stop.cancelled());
        let mut is_open = true;

        loop {
            let has_slot = is_open && running.len() < self.concurrency;
            select! {
                biased;
                () = &mut stopped, if is_open => is_open = false,
                Some((delivery, end)) = running.next() => settling.push(self.settle(delivery, end)),
                Some(()) = settling.next() => {}
                Some(delivery) = subscription.next(), if has_slot => running.push(self.run(delivery)),
                else => break,
            }
        }
    }
}
