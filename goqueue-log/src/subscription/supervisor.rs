//! The task that decides which partitions a subscription reads.

use std::{
    collections::HashSet,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use tokio::{
    select,
    time::{Instant, MissedTickBehavior, interval, timeout},
};
use tokio_util::task::TaskTracker;

use super::{
    PARTITIONS_AT_ONCE, attempts,
    buffer::STOP_WAIT,
    fetcher, poll,
    share::{Plan, Sharer, View},
    shared::Shared,
    upkeep,
};
use crate::telemetry::target::SUBSCRIBER;
use crate::{names::PartitionKey, observe::StoreKind};
use goqueue_core::error::{Error, Result};

/// How long to wait for the backend during shutdown.
const FAREWELL: Duration = Duration::from_secs(5);

pub(super) struct Supervisor {
    shared: Arc<Shared>,
    sharer: Sharer,
    /// The other tasks of the subscription, apart from the acker.
    tracker: TaskTracker,
    /// Partitions that are not read, and whose leases this subscriber may still hold.
    to_release: Vec<PartitionKey>,
    /// Whether the program made no progress at the last pass.
    is_stalled: bool,
    /// Whether the subscriber has left its group for that reason.
    is_away: bool,
}

impl Supervisor {
    pub(super) fn new(shared: Arc<Shared>) -> Self {
        Self {
            shared,
            sharer: Sharer::default(),
            tracker: TaskTracker::new(),
            to_release: Vec::new(),
            is_stalled: false,
            is_away: false,
        }
    }

    /// Runs until the subscription is closed or a fatal error occurs.
    pub(super) async fn run(mut self) -> Option<Error> {
        let shared = Arc::clone(&self.shared);
        let config = &shared.checked.config;
        let mut discover = interval(config.partition_discovery_interval);
        let mut renew = interval(config.lease_renewal_interval);
        discover.set_missed_tick_behavior(MissedTickBehavior::Delay);
        renew.set_missed_tick_behavior(MissedTickBehavior::Delay);

        self.spawn(|shared| fetcher::run(shared, self.tracker.clone()));
        self.spawn(attempts::confirm_before);
        self.spawn(attempts::confirm_after);
        self.tracker.spawn(poll::find_messages(Arc::clone(&shared)));
        self.tracker.spawn(poll::keep_waiting(Arc::clone(&shared)));
        self.tracker
            .spawn(upkeep::collect_regularly(Arc::clone(&shared)));
        self.spawn(poll::watch_revision);
        self.spawn(upkeep::report_regularly);

        let error = loop {
            let (doing, done) = select! {
                biased;
                () = shared.stopping.cancelled() => break None,
                _ = renew.tick() => ("renew leases", self.renew().await),
                _ = discover.tick() => ("rebalance partitions", self.rebalance().await),
                () = shared.wakers.supervisor.notified() => {
                    ("rebalance partitions", self.rebalance().await)
                }
            };

            if let Err(error) = done {
                if error.is_fatal() {
                    self.end_aloud(&error);
                    break Some(error);
                }
                self.shared.warn(doing, &error);
            }
        };

        self.wind_down().await;
        error
    }

    /// Starts a task that is dropped when the subscription is closed.
    fn spawn<F: Future<Output = ()> + Send + 'static>(&self, task: impl FnOnce(Arc<Shared>) -> F) {
        let stopping = self.shared.stopping.clone();
        let task = task(Arc::clone(&self.shared));
        self.tracker.spawn(stopping.run_until_cancelled_owned(task));
    }

    fn end_aloud(&self, error: &Error) {
        tracing::error!(
            target: SUBSCRIBER,
            topic = %self.shared.checked.topic, consumer_group = %self.shared.checked.group,
            subscriber_name = %self.shared.me.name, %error,
            "subscription stopped: unrecoverable error"
        );
        self.shared.stopping.cancel();
    }

    /// Discovers subscribers and partitions, and claims and releases partitions.
    async fn rebalance(&mut self) -> Result<()> {
        let shared = Arc::clone(&self.shared);
        self.check_progress();
        self.release_left().await?;

        let mut roster = shared.roster().await?;
        self.is_away = self.is_stalled && roster.iter().any(|other| *other != shared.me);
        let is_first = !self.is_away && roster.first() == Some(&shared.me);
        shared.is_first.store(is_first, Ordering::Relaxed);

        if self.is_away {
            self.leave_all();
            self.release_left().await?;
            if roster.contains(&shared.me) {
                shared.remove_heartbeat().await?;
            }
            return Ok(());
        }

        if let Err(rank) = roster.binary_search(&shared.me) {
            shared.beat().await?;
            roster.insert(rank, shared.me.clone());
        }

        let found = shared.discover().await?;
        let plan = {
            let mut buffer = shared.buffer.lock();
            let view = View {
                found: &found,
                roster: &roster,
                me: &shared.me,
                mine: &buffer.leased(),
            };
            let plan = self
                .sharer
                .plan(&view, &shared.checked.config, Instant::now());

            shared.release(buffer.leave(&plan.leave));
            buffer.finish(&plan.finish);
            plan
        };
        self.say(&plan);

        self.release_left().await?;
        let has_all = self.claim(&plan.claim).await?;

        let is_crowded = found.waiting.len() > shared.checked.config.max_partitions;
        shared
            .is_crowded
            .store(plan.is_full && is_crowded, Ordering::Relaxed);

        if found.is_partial || (plan.is_full && !has_all) {
            shared.wakers.supervisor.notify_one();
        } else if plan.is_full {
            shared.buffer.lock().ask_for_refill();
        }

        Ok(())
    }

    /// Finds out whether the program is stalled, and logs when that begins.
    fn check_progress(&mut self) {
        let is_stalled = {
            let mut buffer = self.shared.buffer.lock();
            // A message may be waiting for a time limit to pass, and no timer wakes the program for
            // that.
            buffer.wake_program();
            buffer.is_stalled()
        };

        if is_stalled && !self.is_stalled {
            let checked = &self.shared.checked;
            tracing::warn!(
                target: SUBSCRIBER,
                topic = %checked.topic, consumer_group = %checked.group,
                subscriber_name = %checked.subscriber,
                visibility_timeout = ?checked.config.visibility_timeout,
                "consumer makes no progress; other subscribers take over its partitions"
            );
        }

        self.is_stalled = is_stalled;
    }

    /// Acquires leases and starts to read their partitions. Returns whether it got all.
    async fn claim(&mut self, partitions: &[PartitionKey]) -> Result<bool> {
        let backend = &self.shared.backend;
        let mut has_all = true;
        for claim in partitions.chunks(PARTITIONS_AT_ONCE) {
            let request = self.shared.lease_request(claim);
            let call = backend.inner.leases().acquire(&request);
            let acquired = backend
                .timed(StoreKind::PartitionLeases, "acquire", call)
                .await;

            // A call that failed may have taken effect.
            let acquired = acquired.inspect_err(|_| self.to_release.extend_from_slice(claim))?;
            has_all &= acquired.len() == claim.len();

            // Add the partitions in the order of the claim, so that the partition that has waited
            // longest is served first.
            let acquired = HashSet::<_>::from_iter(acquired);
            let in_order = claim.iter().filter(|key| acquired.contains(*key));
            self.shared.buffer.lock().add(in_order);
        }

        Ok(has_all)
    }

    fn say(&self, plan: &Plan) {
        if plan == &Plan::default() {
            return;
        }
        tracing::debug!(
            target: SUBSCRIBER,
            topic = %self.shared.checked.topic, consumer_group = %self.shared.checked.group,
            subscriber_name = %self.shared.me.name, claims = plan.claim.len(),
            leaves = plan.leave.len(), finishes = plan.finish.len(), is_full = plan.is_full,
            "rebalancing partitions"
        );
    }

    /// Sends a heartbeat and renews the subscriber's leases.
    async fn renew(&self) -> Result<()> {
        if self.is_away {
            return Ok(());
        }

        self.shared.beat().await?;
        self.renew_leases().await
    }

    async fn renew_leases(&self) -> Result<()> {
        let partitions = self.shared.buffer.lock().partitions();
        let mut lost = Vec::new();
        for partitions in partitions.chunks(PARTITIONS_AT_ONCE) {
            let request = self.shared.lease_request(partitions);
            let backend = &self.shared.backend;
            let call = backend.inner.leases().renew(&request);
            let renewed = backend
                .timed(StoreKind::PartitionLeases, "renew", call)
                .await?;

            let renewed: HashSet<_> = renewed.iter().collect();
            let gone = partitions.iter().filter(|p| !renewed.contains(p));
            lost.extend(gone.cloned());
        }

        if !lost.is_empty() {
            tracing::warn!(
                target: SUBSCRIBER,
                topic = %self.shared.checked.topic, consumer_group = %self.shared.checked.group,
                subscriber_name = %self.shared.me.name, partitions = lost.len(),
                "partition leases lost"
            );

            // Remove the partitions now, so that they can be claimed again at once, even if a call
            // hangs.
            let mut buffer = self.shared.buffer.lock();
            self.shared.release(buffer.leave(&lost));
            buffer.remove(&lost);
            self.shared.wakers.supervisor.notify_one();
        }

        Ok(())
    }

    fn leave_all(&self) {
        let mut buffer = self.shared.buffer.lock();
        let partitions = buffer.partitions();
        self.shared.release(buffer.leave(&partitions));
    }

    /// Releases the leases of partitions that are no longer read.
    async fn release_left(&mut self) -> Result<()> {
        let shared = &self.shared;
        let (left, hanging) = shared.buffer.lock().take_left();
        if hanging > 0 {
            tracing::warn!(
                target: SUBSCRIBER,
                topic = %shared.checked.topic, consumer_group = %shared.checked.group,
                subscriber_name = %shared.me.name, partitions = hanging,
                "calls did not return in time; releasing their partitions"
            );
        }

        self.to_release.extend(left);
        shared.release_leases(&shared.me, &self.to_release).await?;
        self.to_release.clear();
        Ok(())
    }

    /// Shuts down in order: stop reading, release leases, remove the heartbeat, wait for handlers
    /// and calls that are still running, collect, end the stream.
    async fn wind_down(mut self) {
        let shared = Arc::clone(&self.shared);
        self.leave_all();

        let returned = async {
            while shared.buffer.lock().is_leaving() {
                shared.wakers.supervisor.notified().await;
            }
        };
        let counted = farewell(
            &shared,
            "count attempts",
            attempts::confirm_delivered(&shared),
        );
        let _ = tokio::join!(timeout(STOP_WAIT, returned), counted);

        let mut has_handlers = shared.buffer.lock().has_handlers();
        farewell(&shared, "release leases", self.release_left()).await;
        farewell(&shared, "remove the heartbeat", shared.remove_heartbeat()).await;

        while has_handlers {
            farewell(&shared, "renew leases", self.renew_leases()).await;
            let pause = shared.checked.config.lease_renewal_interval;
            let _ = timeout(pause, shared.wakers.supervisor.notified()).await;
            has_handlers = shared.buffer.lock().has_handlers();
            farewell(&shared, "release leases", self.release_left()).await;
        }

        self.tracker.close();
        self.tracker.wait().await;
        upkeep::collect_last(&shared).await;
        shared.buffer.lock().close();
    }
}

/// Runs cleanup that may fail, since leases and heartbeats expire anyway.
async fn farewell(shared: &Shared, doing: &'static str, call: impl Future<Output = Result<()>>) {
    match timeout(FAREWELL, call).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => shared.warn_last(doing, &error),
        Err(_) => shared.warn_last(doing, &"timed out"),
    }
}
