//! Refuses the payloads of a program without keys, where other programs encrypt.
//!
//! A program that encrypts leaves a *mark* in the backend: when its worker starts, and once a minute
//! while it enqueues. Connecting alone leaves none, so `goqueue doctor` can try new settings without
//! stopping the producers. A program without keys reads the mark when it connects, and again once a
//! minute while it enqueues. So no job costs a call, and neither does an idle program.
//!
//! No enqueue waits for these calls. It may be inside a transaction that holds the only connection
//! of the pool.

use std::{
    collections::BTreeMap, convert::Infallible, sync::atomic::Ordering::Relaxed, time::Duration,
};

use futures_util::{FutureExt, future::BoxFuture};
use tokio::time::sleep;

use super::Queue;
use crate::{
    codec::{Demand, Pace},
    driver::{Driver, RecordKey, Setup},
    error::{Error, Result},
    store::{Combiners, Labels, OnMove, Owner, RecordKind, Store, Write},
};

/// The time between two reads or writes of the mark.
const INTERVAL: Duration = Duration::from_secs(60);
/// The same while a program is refused, so that it goes on soon after the mark was removed.
const WHILE_REFUSED: Duration = Duration::from_secs(1);

/// The mark. It is an empty record.
pub(crate) const ENCRYPTED: RecordKind = RecordKind {
    name: "encrypted",
    owner: Owner::None,
    on_move: OnMove::Copied,
    labels: Labels::Nowhere,
};

fn key() -> RecordKey {
    ENCRYPTED.key("payloads")
}

/// Finds out whether encryption is demanded, for a driver that has just connected.
///
/// # Errors
/// If the backend cannot be reached. A user who may not read records can still enqueue.
pub(super) async fn learn_demand(driver: &dyn Driver, setup: &Setup) -> Result<()> {
    let config = &setup.config;
    let demand = &driver.dispatcher().demand;

    // `Queue::connect` asks after the driver has, which it gave no `state.url`. So the driver's answer
    // only counts if the mark is in its own store.
    let has_asked = demand.reads.set(Pace::new()).is_err();
    if (has_asked && driver.state().is_some()) || config.encryption.codecs.has_keys() {
        return Ok(());
    }

    // Memory stores nothing, and the tests of a program run beside its settings.
    if driver.capabilities().durable && config.misses_encryption() {
        demand.by_settings.get_or_init(|| ());
    }

    let combiners = Combiners::default();
    let backend = backend_of_mark(driver, setup.state.as_deref());
    let Some(store) = Store::of(backend, &combiners, config.enqueue_timeout) else {
        return Ok(());
    };
    match store.read_one(&key()).await {
        Ok(mark) => demand.by_backend.store(mark.is_some(), Relaxed),
        Err(error) if error.is_transient() => return Err(error),
        Err(error) => tracing::debug!(%error, "failed to read whether the backend is encrypted"),
    }
    Ok(())
}

/// Prefers the backend of the jobs, since a program that lacks `[encryption]` may also lack
/// `state.url`.
fn backend_of_mark<'a>(jobs: &'a dyn Driver, state: Option<&'a dyn Driver>) -> &'a dyn Driver {
    state.filter(|_| jobs.state().is_none()).unwrap_or(jobs)
}

impl Queue {
    /// Lets programs without keys enqueue again, after encryption was turned off.
    ///
    /// Once a program has encrypted on a backend, that backend refuses the jobs, schedules, signals
    /// and messages of programs without keys. Call this when all programs have
    /// `encryption.write = "none"`: one that still encrypts brings the refusal back when it
    /// enqueues or starts a worker. `goqueue encryption off` does the same.
    ///
    /// # Errors
    /// The error of the backend.
    pub async fn stop_requiring_encryption(&self) -> Result<()> {
        if let Some(store) = self.store_of_mark() {
            store.write_one(Write::delete(key())).await?;
        }
        self.demand().by_backend.store(false, Relaxed);
        Ok(())
    }

    /// Returns whether the backend refuses programs without keys. For the command; not part of the
    /// public API.
    ///
    /// # Errors
    /// The error of the backend.
    #[doc(hidden)]
    pub async fn requires_encryption(&self) -> Result<bool> {
        let demand = self.demand();
        if let Some(store) = self.store_of_mark() {
            let is_marked = store.read_one(&key()).await?.is_some();
            demand.by_backend.store(is_marked, Relaxed);
        }
        Ok(demand.by_backend.load(Relaxed))
    }

    /// Checks that this handle may store a new payload or signal. `what` names it in the error.
    pub(crate) fn check_encryption(&self, what: impl FnOnce() -> String) -> Result<()> {
        let demand = self.demand();
        if self.codecs().has_keys() {
            let is_first = demand.writes.get().is_none();
            if (is_first
                || demand
                    .writes
                    .get()
                    .is_some_and(|pace| pace.take_turn(INTERVAL)))
                && self.codecs().encrypts()
            {
                demand.writes.get_or_init(Pace::new);
                demand.by_backend.store(true, Relaxed);
                self.in_background(|queue| queue.leave_mark().boxed());
            }
            return Ok(());
        }

        let is_marked = demand.by_backend.load(Relaxed);
        let interval = if is_marked { WHILE_REFUSED } else { INTERVAL };
        if demand
            .reads
            .get()
            .is_some_and(|pace| pace.take_turn(interval))
        {
            self.in_background(|queue| {
                async { queue.requires_encryption().await.map(drop) }.boxed()
            });
        }

        let problem = if demand.by_settings.get().is_some() {
            "`[encryption]` is set in goqueue.toml or the environment, but this program has not read \
             it; connect with `Config::load()?`"
        } else if is_marked {
            "other programs encrypt on this backend, but this one has no keys; give it their \
             `[encryption]`. If they have stopped encrypting, run `goqueue encryption off`"
        } else {
            return Ok(());
        };
        Err(Error::Codec {
            action: format!("encrypt {}", what()),
            source: problem.into(),
        })
    }

    /// Makes the backend refuse programs without keys.
    pub(crate) async fn leave_mark(&self) -> Result<()> {
        self.demand().by_backend.store(true, Relaxed);
        if let Some(store) = self.store_of_mark() {
            let mark = Write::set(key(), &BTreeMap::<(), ()>::new());
            store.write_one(mark).await?;
        }
        Ok(())
    }

    /// Makes `outbox` refuse programs without keys whenever this backend does, since their jobs end
    /// up here. Never returns.
    pub(crate) async fn pass_mark_to(&self, outbox: &Self) -> Infallible {
        loop {
            let pass = async {
                if self.codecs().encrypts() || self.requires_encryption().await? {
                    outbox.leave_mark().await?;
                }
                Ok::<_, Error>(())
            };
            if let Err(error) = pass.await {
                tracing::debug!(%error, "failed to tell the outbox whether its target is encrypted");
            }
            sleep(INTERVAL).await;
        }
    }

    fn in_background(&self, call: fn(&Self) -> BoxFuture<'_, Result<()>>) {
        let queue = self.clone();
        let task = async move {
            if let Err(error) = call(&queue).await {
                tracing::debug!(%error, "failed to read or store whether the backend is encrypted");
            }
        };
        self.spawn_call(task.boxed());
    }

    fn store_of_mark(&self) -> Option<Store<'_>> {
        let backend = backend_of_mark(&**self.driver(), self.state_lender());
        Store::of(backend, &self.0.combiners, self.config().enqueue_timeout)
    }

    fn demand(&self) -> &Demand {
        &self.driver().dispatcher().demand
    }
}
