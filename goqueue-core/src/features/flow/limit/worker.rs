//! The limits of one worker, and their task.

use std::{
    collections::BTreeMap,
    iter,
    sync::{Arc, atomic::AtomicU64},
};

use futures_util::{
    StreamExt,
    future::{BoxFuture, join_all},
    stream::FuturesUnordered,
};
use parking_lot::Mutex;
use tokio::{
    sync::{Notify, watch},
    time::{Instant, sleep, timeout},
};

use super::{
    LIMITS, Limit, Rate,
    backlog::Backlog,
    catalog::{Catalog, RENEWAL, catalog_key, declare},
    check_all,
    pool::{Owner, Pool},
    usage::usage_key,
};
use crate::{
    driver::{Record, RecordKey},
    error::Result,
    job::QueueName,
    queue::Queue,
    store::Versioned,
    worker::{
        Mode, POLL_INTERVAL, RunningSet, Settings, Shared,
        hooks::{Background, Watch},
    },
};

/// A queue that has limits.
#[derive(Debug)]
pub(super) struct Limited {
    pub(super) name: QueueName,
    /// Sorted by name.
    pub(super) pools: Arc<[Arc<Pool>]>,
    pub(super) backlog: Mutex<Backlog>,
}

#[derive(Debug)]
pub(crate) struct Limits {
    pub(super) owner: Arc<Owner>,
    /// The weights of the queues; `None` if their order is strict.
    pub(super) weights: Option<BTreeMap<QueueName, u32>>,
    pub(super) shuffles: AtomicU64,
    pub(super) queues: watch::Sender<Arc<[Limited]>>,
    /// The slots of the worker, and those that it gives to some of its queues.
    slots: (usize, BTreeMap<QueueName, usize>),
    known: Mutex<Known>,
    /// Notified when the catalog lacks the worker's limits, or has others for the first time.
    outdated: Notify,
}

#[derive(Debug, Default)]
struct Known {
    /// The version of the catalog that was last applied.
    version: Option<u64>,
    /// Whether this worker or the catalog has limits from a configuration.
    has_declared: bool,
    /// The limits on the worker's queues.
    limits: BTreeMap<String, Limit>,
    /// Those of them that are budgets, and need no pool.
    budgets: BTreeMap<String, Limit>,
    /// Only grows: jobs may still run under a limit that was removed.
    pools: Vec<Arc<Pool>>,
}

impl Limits {
    /// # Errors
    /// If a limit of the configuration is invalid, or there is no store for it.
    pub(crate) fn new(queue: &Queue, settings: &Settings) -> Result<Self> {
        let config = queue.config();
        check_all(&config.limits)?;
        if !config.limits.is_empty() {
            queue.store(LIMITS)?;
        }

        let limits = Self {
            owner: Arc::new(Owner {
                queue: queue.patient(),
                served: settings.queue_names(),
                lease: settings.lease,
                changed: Notify::new(),
            }),
            weights: (!settings.strict).then(|| settings.queues.iter().cloned().collect()),
            shuffles: AtomicU64::new(0),
            queues: watch::Sender::default(),
            slots: (settings.concurrency, settings.queue_concurrency.clone()),
            known: Mutex::default(),
            outdated: Notify::new(),
        };
        limits.adopt(&mut limits.known.lock(), &Catalog::default());
        Ok(limits)
    }

    /// Returns the budgets of a queue, with the names of their limits.
    pub(super) fn budgets_of(&self, queue: &QueueName) -> Vec<(String, Rate)> {
        let known = self.known.lock();
        let own = known.budgets.iter().filter(|(_, one)| one.covers(queue));
        Vec::from_iter(own.filter_map(|(name, one)| Some((name.clone(), one.budget?))))
    }

    /// Applies the record of the catalog. Returns whether the limits of the worker's queues have
    /// changed.
    fn apply(&self, record: Option<&Record>) -> bool {
        let mut known = self.known.lock();
        let version = record.map(|record| record.version);
        if std::mem::replace(&mut known.version, version) == version {
            return false;
        }

        match record.map(|record| Versioned::decode_or_warn(&catalog_key(), record)) {
            None => self.adopt(&mut known, &Catalog::default()),
            Some(Some(catalog)) => self.adopt(&mut known, &catalog.value),
            Some(None) => false,
        }
    }

    /// Applies a catalog. Returns whether the limits of the worker's queues have changed.
    fn adopt(&self, known: &mut Known, catalog: &Catalog) -> bool {
        let own = &self.owner.queue.config().limits;
        let served = &self.owner.served;

        let has_declared = !catalog.declared.is_empty() || !own.is_empty();
        if (has_declared && !known.has_declared)
            || own.keys().any(|name| !catalog.declared.contains_key(name))
        {
            self.outdated.notify_one();
        }
        known.has_declared = has_declared;

        let mut limits = catalog.for_worker(own);
        limits.retain(|_, limit| served.iter().any(|queue| limit.covers(queue)));
        known.budgets = limits
            .extract_if(.., |_, limit| limit.budget.is_some())
            .collect();
        if limits == known.limits {
            return false;
        }

        self.update_pools(known, &limits, catalog);

        let limited = |queue: &QueueName| {
            let covering = limits.iter().filter(|(_, limit)| limit.covers(queue));
            let pools =
                covering.filter_map(|(name, _)| known.pools.iter().find(|pool| pool.name == *name));
            let pools: Arc<[_]> = pools.cloned().collect();
            (!pools.is_empty()).then(|| Limited {
                name: queue.clone(),
                pools,
                backlog: Mutex::new(Backlog::new(&self.owner.queue)),
            })
        };

        self.queues
            .send_replace(served.iter().filter_map(limited).collect());

        known.limits = limits;
        true
    }

    /// Creates the pools of new limits, and passes changed numbers to the others.
    fn update_pools(&self, known: &mut Known, limits: &BTreeMap<String, Limit>, catalog: &Catalog) {
        for name in limits.keys() {
            if !known.pools.iter().any(|pool| pool.name == *name) {
                known.pools.push(Arc::new(Pool::new(name, &self.owner)));
            }
        }

        for pool in &known.pools {
            let limit = limits.get(&pool.name);
            if limit != known.limits.get(&pool.name) {
                let set_at_run_time = catalog.set.contains_key(&pool.name);
                tracing::info!(name = pool.name, ?limit, set_at_run_time, "applying limit");
                limit.inspect(|limit| self.warn_of_waiters(&pool.name, limit));
                pool.set_limit(limit.cloned().unwrap_or_default());
            }
        }
    }

    /// Warns if jobs that wait for units can take all slots from the worker's other queues.
    fn warn_of_waiters(&self, name: &str, limit: &Limit) {
        let (slots, of_queues) = &self.slots;
        let served = self.owner.served.iter();
        let (limited, others): (Vec<_>, Vec<_>) = served.partition(|queue| limit.covers(queue));

        let of_queue = |queue: &&QueueName| of_queues.get(*queue).unwrap_or(slots);
        let room: usize = limited.iter().map(of_queue).sum();
        let waiters = limit
            .concurrency
            .map_or(room, |most| room.min(most as usize));

        if limit.units.is_some() && waiters >= *slots && !others.is_empty() {
            tracing::warn!(
                limit = name,
                slots,
                "jobs that wait for units can take all slots, and hold up the other queues of this \
                 worker; lower the limit's `concurrency`, or set `queue_concurrency` for its queues"
            );
        }
    }

    /// Runs all pools, including those that are added later, and listens for jobs in the limited
    /// queues.
    async fn run_pools(&self, running: &RunningSet) {
        let mut changes = self.queues.subscribe();
        let mut pools = FuturesUnordered::new();

        loop {
            let queues = Arc::clone(&changes.borrow_and_update());
            let new = self.known.lock().pools[pools.len()..].to_vec();
            pools.extend(new.into_iter().map(|pool| pool.run(running)));

            let listeners = join_all(queues.iter().map(|queue| self.listen(queue)));
            tokio::select! {
                biased;
                _ = changes.changed() => {}
                _ = listeners, if !queues.is_empty() => {}
                Some(()) = pools.next() => {}
            }
        }
    }

    async fn listen(&self, queue: &Limited) {
        let wake = || {
            queue.backlog.lock().wake();
            self.owner.changed.notify_waiters();
        };

        self.owner
            .queue
            .driver()
            .dispatcher()
            .listen(&queue.name, wake)
            .await;
    }

    /// Stores the configured limits in the catalog, and renews them there.
    async fn keep_declared(&self, shared: &Shared) {
        let queue = &self.owner.queue;

        let mut is_start = true;
        loop {
            let has_declared = self.known.lock().has_declared;
            tokio::select! {
                biased;
                () = self.outdated.notified() => {}
                () = shared.rest(RENEWAL), if has_declared => {}
            }

            match timeout(RENEWAL, declare(queue, is_start)).await {
                Ok(Ok(())) => is_start = false,
                Err(_) => self.outdated.notify_one(),
                Ok(Err(error)) if error.is_transient() => {
                    sleep(POLL_INTERVAL).await;
                    self.outdated.notify_one();
                }
                Ok(Err(error)) => {
                    tracing::warn!(%error, "failed to store the configured limits for other programs");
                }
            }
        }
    }

    /// Returns the permits of a worker whose jobs have ended. Otherwise they expire.
    async fn leave(&self) {
        let pools = self.known.lock().pools.clone();
        let is_done = |pool: &Arc<Pool>| {
            pool.release();
            let own = pool.lock();
            own.error.is_some() || !(own.is_busy || own.request.is_some() || own.holds_any())
        };

        loop {
            let changed = self.owner.changed.notified();
            if pools.iter().all(is_done) {
                return;
            }
            changed.await;
        }
    }
}

impl Watch for Limits {
    /// Returns the catalog, and the limits of which the worker holds a part.
    fn keys(&self, _: &Shared) -> Vec<RecordKey> {
        let pools = self.known.lock().pools.clone();
        let held = pools.iter().filter(|pool| pool.lock().holds_any());
        Vec::from_iter(iter::once(catalog_key()).chain(held.map(|pool| usage_key(&pool.name))))
    }

    fn update(
        &self,
        shared: &Shared,
        keys: &[RecordKey],
        records: &[Option<Record>],
        asked: Instant,
    ) {
        if self.apply(records.first().and_then(Option::as_ref)) {
            shared.interrupt_claim();
        }

        let pools = self.known.lock().pools.clone();
        for (key, record) in iter::zip(keys, records).skip(1) {
            let pool = pools.iter().find(|pool| pool.name == key.id);
            pool.inspect(|pool| pool.refresh(asked, record.clone()));
        }
    }
}

impl Background for Limits {
    fn run<'a>(&'a self, shared: &'a Shared, _: Mode) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let leave = async {
                shared.settled().await;
                self.leave().await;
            };
            tokio::select! {
                biased;
                () = self.run_pools(&shared.running) => {}
                () = self.keep_declared(shared) => {}
                () = leave => {}
            }
        })
    }
}
