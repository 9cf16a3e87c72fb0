//! The task that decides which partitions a subscription reads.

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
};

use tokio::{
    select,
    task::{JoinHandle, JoinSet},
    time::{Instant, MissedTickBehavior, interval},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::{
    leave::{LEASES_AT_ONCE, exit, farewell, forget, release},
    poll,
    share::{Plan, Sharer, View},
    shared::Shared,
    upkeep,
    worker::Worker,
};
use crate::telemetry::target::SUBSCRIBER;
use crate::{
    names::PartitionKey,
    observe::StoreKind,
    store::{Heartbeat, LeaseInfo, LeaseRequest},
};
use goqueue_core::error::{Error, Result};

pub(super) struct Supervisor {
    shared: Arc<Shared>,
    workers: HashMap<PartitionKey, Running>,
    /// Leased partitions whose workers are stopping.
    leaving: HashSet<PartitionKey>,
    /// The exits of those workers.
    exits: JoinSet<PartitionKey>,
    sharer: Sharer,
    /// All workers, including stopped ones.
    tracker: TaskTracker,
    passes: u32,
}

struct Running {
    stop: CancellationToken,
    task: JoinHandle<()>,
}

impl Supervisor {
    pub(super) fn new(shared: Arc<Shared>) -> Self {
        Self {
            sharer: Sharer::new(shared.checked.config.lease_duration),
            shared,
            workers: HashMap::new(),
            leaving: HashSet::new(),
            exits: JoinSet::new(),
            tracker: TaskTracker::new(),
            passes: 0,
        }
    }

    /// Runs until the subscription is closed or a fatal error occurs.
    pub(super) async fn run(mut self) -> Option<Error> {
        let config = &self.shared.checked.config;
        let mut discover = interval(config.partition_discovery_interval);
        let mut renew = interval(config.lease_renewal_interval);
        discover.set_missed_tick_behavior(MissedTickBehavior::Delay);
        renew.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let stopping = self.shared.stopping.clone();
        self.tracker
            .spawn(poll::wake_workers(Arc::clone(&self.shared)));
        self.tracker
            .spawn(poll::keep_waiting(Arc::clone(&self.shared)));
        let error = loop {
            let (doing, done) = select! {
                biased;
                () = stopping.cancelled() => break None,
                _ = renew.tick() => ("renew leases", self.renew().await),
                _ = discover.tick() => ("rebalance partitions", self.discover().await),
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
    async fn discover(&mut self) -> Result<()> {
        self.reap();
        self.release_left().await?;
        let shared = Arc::clone(&self.shared);
        let (topic, group) = (&shared.checked.topic, &shared.checked.group);
        let backend = &shared.backend;
        let roster = self.roster().await?;
        if !roster.contains(&shared.me) {
            self.beat().await?;
        }
        let call = async {
            match backend.inner.transactions().active(topic, group).await {
                Err(Error::Unsupported { .. }) => {
                    backend.inner.offsets().partitions(topic, group).await
                }
                active => active,
            }
        };
        let partitions = backend
            .timed(StoreKind::Transactions, "active", call)
            .await?;
        let mut leases = Vec::new();
        // Leased partitions are active.
        if !partitions.is_empty() {
            let call = backend.inner.leases().list(Some(topic), Some(group));
            let listed = backend.timed(StoreKind::PartitionLeases, "list", call);
            leases = listed.await?;
        }
        let mine: HashSet<_> = self.workers.keys().cloned().collect();
        let view = View {
            partitions: &partitions,
            leases: &leases,
            roster: &roster,
            me: &shared.me,
            mine: &mine,
            leaving: &self.leaving,
        };
        let plan = self.sharer.plan(&view, Instant::now());
        self.follow(plan).await?;
        let is_first = roster.first() == Some(&shared.me);
        upkeep::run(
            &shared,
            &self.tracker,
            self.passes,
            is_first,
            &partitions,
            &mine,
        );
        self.passes = self.passes.wrapping_add(1);
        Ok(())
    }

    async fn follow(&mut self, plan: Plan) -> Result<()> {
        self.say(&plan);
        self.leave([plan.excess, plan.idle].concat());
        if !plan.stray.is_empty() {
            release(&self.shared, &plan.stray).await?;
        }
        for claim in plan.claim.chunks(LEASES_AT_ONCE) {
            let request = self.request(claim);
            let backend = &self.shared.backend;
            let call = backend.inner.leases().acquire(&request);
            let acquired = backend
                .timed(StoreKind::PartitionLeases, "acquire", call)
                .await?;
            for partition in acquired {
                self.start(partition);
            }
        }
        let orphans = plan.orphans.into_iter();
        let adopted = orphans.filter(|p| self.workers.contains_key(p));
        self.sharer.adopt(adopted, Instant::now());
        Ok(())
    }

    fn say(&self, plan: &Plan) {
        if plan == &Plan::default() {
            return;
        }
        tracing::debug!(
            target: SUBSCRIBER,
            topic = %self.shared.checked.topic, consumer_group = %self.shared.checked.group,
            subscriber_name = %self.shared.me.name, has = self.workers.len(),
            claims = plan.claim.len(), orphans = plan.orphans.len(), excess = plan.excess.len(),
            idle = plan.idle.len(), stray = plan.stray.len(),
            "rebalancing partitions"
        );
    }

    /// Returns the live subscribers and removes the dead ones.
    async fn roster(&self) -> Result<Vec<crate::store::SubscriberId>> {
        let (backend, checked) = (&self.shared.backend, &self.shared.checked);
        let (topic, group) = (&checked.topic, &checked.group);
        let store = backend.inner.heartbeats();
        let call = store.list(topic, group);
        let listed = backend
            .timed(StoreKind::SubscriberHeartbeats, "list", call)
            .await?;
        if listed.iter().any(|heartbeat| !heartbeat.is_alive) {
            self.release_leases_of_the_dead(&listed).await?;
            let call = store.purge(topic, group, checked.config.lease_duration);
            let dead = backend
                .timed(StoreKind::SubscriberHeartbeats, "purge", call)
                .await?;
            for subscriber in dead {
                tracing::info!(
                    target: SUBSCRIBER,
                    %topic, consumer_group = %group, %subscriber, "subscriber heartbeat expired"
                );
            }
        }
        let mut alive: Vec<_> = listed
            .into_iter()
            .filter_map(|heartbeat| heartbeat.is_alive.then_some(heartbeat.subscriber))
            .collect();
        alive.sort_unstable();
        Ok(alive)
    }

    /// Releases leases that dead subscribers left on partitions without a new reader: drained
    /// partitions do not get one.
    async fn release_leases_of_the_dead(&self, listed: &[Heartbeat]) -> Result<()> {
        let (backend, checked) = (&self.shared.backend, &self.shared.checked);
        let (topic, group) = (&checked.topic, &checked.group);
        let store = backend.inner.leases();
        let call = store.list(Some(topic), Some(group));
        let leases = backend
            .timed(StoreKind::PartitionLeases, "list", call)
            .await?;
        for heartbeat in listed.iter().filter(|heartbeat| !heartbeat.is_alive) {
            let left =
                |lease: &&LeaseInfo| !lease.is_held() && lease.subscriber == heartbeat.subscriber;
            let left = leases.iter().filter(left);
            let partitions: Vec<_> = left.map(|lease| lease.at.partition.clone()).collect();
            if !partitions.is_empty() {
                let call = store.release(topic, group, &heartbeat.subscriber, &partitions);
                backend
                    .timed(StoreKind::PartitionLeases, "release", call)
                    .await?;
            }
        }
        Ok(())
    }

    async fn beat(&self) -> Result<()> {
        let (backend, checked) = (&self.shared.backend, &self.shared.checked);
        let config = &checked.config;
        let valid_for = config
            .lease_duration
            .max(config.partition_discovery_interval * 3);
        let store = backend.inner.heartbeats();
        let call = store.beat(&checked.topic, &checked.group, &self.shared.me, valid_for);
        backend
            .timed(StoreKind::SubscriberHeartbeats, "beat", call)
            .await
    }

    /// Sends a heartbeat and renews the subscriber's leases.
    async fn renew(&mut self) -> Result<()> {
        self.beat().await?;
        let partitions: Vec<_> = self.workers.keys().cloned().collect();
        let mut lost = Vec::new();
        for partitions in partitions.chunks(LEASES_AT_ONCE) {
            let request = self.request(partitions);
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
            // A new worker may start at once, even if the old one hangs.
            for partition in lost {
                if let Some(exit) = self.stop(partition) {
                    self.tracker.spawn(exit);
                }
            }
        }
        Ok(())
    }

    fn request(&self, partitions: &[PartitionKey]) -> LeaseRequest {
        let checked = &self.shared.checked;
        LeaseRequest {
            topic: checked.topic.clone(),
            group: checked.group.clone(),
            subscriber: self.shared.me.clone(),
            partitions: partitions.to_vec(),
            duration: checked.config.lease_duration,
        }
    }

    fn start(&mut self, partition: PartitionKey) {
        if self.workers.contains_key(&partition) {
            return;
        }
        let stop = CancellationToken::new();
        let worker = Worker::new(Arc::clone(&self.shared), partition.clone(), stop.clone());
        let task = self.tracker.spawn(worker.run());
        self.workers.insert(partition, Running { stop, task });
    }

    /// Removes workers that have ended by themselves.
    fn reap(&mut self) {
        self.workers
            .retain(|_, running| !running.task.is_finished());
    }

    /// Stops the worker of a partition, and returns its exit.
    fn stop(
        &mut self,
        partition: PartitionKey,
    ) -> Option<impl Future<Output = PartitionKey> + use<>> {
        let running = self.workers.remove(&partition)?;
        running.stop.cancel();
        Some(exit(Arc::clone(&self.shared), partition, running.task))
    }

    /// Stops workers without waiting for them, so that a slow one delays no other partition.
    fn leave(&mut self, partitions: Vec<PartitionKey>) {
        for partition in partitions {
            if let Some(exit) = self.stop(partition.clone()) {
                self.leaving.insert(partition);
                self.exits.spawn(exit);
            }
        }
    }

    /// Releases the leases of stopped workers.
    async fn release_left(&mut self) -> Result<()> {
        let mut partitions = Vec::new();
        while let Some(Ok(partition)) = self.exits.try_join_next() {
            partitions.push(partition);
        }
        for partition in &partitions {
            self.leaving.remove(partition);
        }
        release(&self.shared, &partitions).await
    }

    /// Shuts down in order: stop the workers, release leases, remove the heartbeat, wait for
    /// workers that are still running, end the stream.
    async fn wind_down(mut self) {
        self.leave(self.workers.keys().cloned().collect());
        let partitions = std::mem::take(&mut self.exits).join_all().await;
        let shared = &self.shared;
        farewell(shared, "release leases", release(shared, &partitions)).await;
        farewell(shared, "remove the heartbeat", forget(shared)).await;
        self.tracker.close();
        self.tracker.wait().await;
        shared.buffer.close();
    }
}
