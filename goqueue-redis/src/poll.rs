//! Polls many queues with one script.

use std::{collections::HashMap, sync::atomic::Ordering, time::Duration};

use async_trait::async_trait;
use futures_util::future::join_all;
use goqueue_core::{QueueName, Result, driver::Polling};
use parking_lot::Mutex;
use redis::{FromRedisValue, cmd};
use tokio::time::Instant;

use crate::{
    RedisDriver,
    driver::Inner,
    error::is_cross_slot,
    scripts::{POLL, Script, key},
};

/// The keys of `poll.lua`. Jobs that are passed directly to a worker get a lease without a
/// notification.
const KEYS: &str = "waiting, ready, leases";
/// The most queues in one call of a script.
const MAX_QUEUES: usize = 64;
/// The poll interval while notifications do not arrive.
const POLL_INTERVAL_ALONE: Duration = Duration::from_millis(600);
/// The minimum time for which a worker that found no job is notified.
const NOTIFIED_FOR: Duration = Duration::from_secs(3_600);

/// When a claim last found each queue empty, and so renewed its key `waiting`.
#[derive(Default)]
pub(crate) struct Renewals(Mutex<HashMap<QueueName, Instant>>);

impl Renewals {
    pub(crate) fn note(&self, queue: &QueueName) {
        self.0.lock().insert(queue.clone(), Instant::now());
    }

    fn is_within(&self, queue: &QueueName, time: Duration) -> bool {
        self.0
            .lock()
            .get(queue)
            .is_some_and(|at| at.elapsed() < time)
    }
}

impl Inner {
    /// Returns how long the key `waiting` lasts.
    pub(crate) fn notified_for(&self) -> Duration {
        self.poll_interval.saturating_mul(3).max(NOTIFIED_FOR)
    }

    /// Returns whether notifications for a queue arrive. If not, subscribes to them.
    pub(crate) fn hears(&self, queue: &QueueName) -> bool {
        self.listener
            .hears(key(&self.prefix, queue, "waiting"), queue)
    }

    /// Returns the longest time until the next poll.
    pub(crate) fn poll_pause(&self, is_notified: bool) -> Duration {
        if is_notified {
            self.poll_interval
        } else {
            self.poll_interval.min(POLL_INTERVAL_ALONE)
        }
    }

    /// Returns how many queues one script may use. With shards, each may be in another slot.
    pub(crate) fn queues_per_call(&self) -> usize {
        if self.is_sharded() { 1 } else { MAX_QUEUES }
    }

    /// Runs a script that has an answer for each queue. Returns `otherwise` for every queue if the
    /// call shows that the server has shards.
    pub(crate) async fn ask_each<T: FromRedisValue + Clone>(
        &self,
        operation: &'static str,
        (script, keys): (&Script, &str),
        queues: &[QueueName],
        otherwise: T,
    ) -> Result<Vec<T>> {
        let command = script.on_queues(keys, &self.prefix, queues);
        match self.connection.run(operation, script, &command).await {
            Err(error) if queues.len() > 1 && is_cross_slot(&error) => {
                self.has_shards.store(true, Ordering::Relaxed);
                Ok(vec![otherwise; queues.len()])
            }
            answers => answers,
        }
    }

    async fn poll(&self, queues: &[QueueName]) -> Result<Vec<Duration>> {
        // Check the subscriptions before polling. A job that is pushed after the poll then causes a
        // notification, or is found by an early poll.
        let pause = |queue| {
            // Without a recent renewal the pause is zero, so that a claim renews the key `waiting`.
            let is_renewed = self.renewals.is_within(queue, self.notified_for() / 3);
            self.poll_pause(self.hears(queue)) * u32::from(is_renewed)
        };
        let pauses: Vec<_> = queues.iter().map(pause).collect();

        let millis = self.ask_each("claim", (&POLL, KEYS), queues, 0_u64).await?;
        let next = |(millis, pause)| Duration::from_millis(millis).min(pause);
        Ok(millis.into_iter().zip(pauses).map(next).collect())
    }
}

#[async_trait]
impl Polling for RedisDriver {
    async fn poll(&self, queues: &[QueueName], _: Duration) -> Result<Vec<Duration>> {
        // Check first that the driver is open, since `hears` would restart the listener of a closed
        // driver.
        let _call = self.0.connection.gate.enter()?;

        let most = self.0.queues_per_call();
        let chunks = || queues.chunks(most);
        let mut answers = join_all(chunks().map(|queues| self.0.poll(queues))).await;
        if answers.iter().all(Result::is_err) {
            answers.pop().transpose()?;
        }

        // One node that fails must not stop the others. Its queues are claimed at once, and that
        // claim meets the error again.
        let or_now = |(answer, queues): (Result<_>, &[_])| {
            answer.unwrap_or_else(|_| vec![Duration::ZERO; queues.len()])
        };
        Ok(answers.into_iter().zip(chunks()).flat_map(or_now).collect())
    }

    fn poll_interval(&self) -> Duration {
        self.0.poll_interval
    }

    fn is_notified(&self, queue: &QueueName) -> bool {
        let call = self.0.connection.gate.enter();
        call.is_ok() && self.0.hears(queue)
    }

    fn last_claim_finds_empty(&self) -> bool {
        true
    }

    fn announce(&self, text: String) {
        let driver = self.clone();
        tokio::spawn(async move {
            let mut publish = cmd("PUBLISH");
            publish.arg(driver.0.listener.announcements()).arg(text);
            if let Err(error) = driver.0.connection.send::<()>("notify", &publish).await {
                tracing::debug!(%error, "failed to announce empty queues; other workers claim as well");
            }
        });
    }
}
