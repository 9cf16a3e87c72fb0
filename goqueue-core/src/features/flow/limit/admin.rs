//! Lists, changes and holds limits.

use std::{collections::BTreeMap, time::Duration};

use serde::Serialize;

use super::{
    LIMITS, Limit,
    catalog::{Catalog, catalog_key},
    units::record::{Units, units_key},
    usage::{self, Usage, usage_key},
};
use crate::{
    context::JobContext,
    error::{Error, Result},
    job::rate::LONGEST,
    queue::Queue,
    registry::linked_queues,
    store::{Entry, Store, millis},
};

/// About the time that an autoscaler takes to add a worker.
const SOON: Duration = Duration::from_secs(30);

/// A limit and its use. Times are in milliseconds since the Unix epoch, by the clock of the state
/// store.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LimitInfo {
    /// The name of the limit.
    pub name: String,
    /// Its queues and numbers.
    pub limit: Limit,
    /// Whether the settings come from [`Queue::set_limit`] and not from a configuration.
    pub is_set_at_run_time: bool,
    /// The number of permits that workers hold, for jobs that run or are about to.
    pub permits: u32,
    /// The number of starts that count towards the rate now, including those that workers have
    /// taken in advance.
    pub starts: u32,
    /// When the rate allows the next start. `None` if it does now.
    pub next_start_at: Option<u64>,
    /// When the hold ends, if there is one.
    pub held_until: Option<u64>,
    /// The workers with permits, by machine.
    pub holders: Vec<LimitHolder>,
    /// The number of spent units that count now.
    pub units_used: u64,
    /// The number of calls of [`JobContext::spend`] that wait for units.
    pub units_waiters: u32,
    /// How many starts the rate allows within the next half minute.
    pub(crate) starts_soon: Option<u64>,
}

/// A worker that holds permits of a limit.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[non_exhaustive]
pub struct LimitHolder {
    /// The name of its machine.
    pub host: String,
    /// The id of its process.
    pub process: u32,
    /// How many jobs it may run at once.
    pub permits: u32,
    /// When the permits expire unless it renews them, in milliseconds since the Unix epoch.
    pub until: u64,
}

impl LimitInfo {
    fn new(name: String, limit: Limit, catalog: &Catalog, mut usage: Usage, now: u64) -> Self {
        usage.advance(&limit, now, &[]);
        let taken = usage.taken(None);

        let holders = usage.holders.iter().filter(|holder| holder.permits > 0);
        let mut holders = Vec::from_iter(holders.map(|holder| LimitHolder {
            host: holder.host.clone(),
            process: holder.process,
            permits: holder.permits,
            until: holder.until,
        }));
        holders.sort();

        let starts_soon = limit.rate.map(|rate| {
            let soon = millis(SOON);
            let window = millis(rate.window()).max(1);
            let mut later = usage.clone();
            later.advance(&limit, now + soon % window, &[]);
            let free = rate.count().saturating_sub(later.taken(None).starts);
            u64::from(rate.count()) * (soon / window) + u64::from(free)
        });

        let reached = limit.rate.filter(|rate| taken.starts >= rate.count());
        Self {
            is_set_at_run_time: catalog.set.contains_key(&name),
            permits: taken.permits,
            starts: limit.rate.map_or(0, |_| taken.starts),
            next_start_at: reached.map(|_| usage.next_start(&limit, now)),
            held_until: usage.held_until,
            holders,
            units_used: 0,
            units_waiters: 0,
            starts_soon,
            name,
            limit,
        }
    }
}

async fn read_catalog(store: Store<'_>, now: u64) -> Result<Catalog> {
    let mut catalog: Catalog = store.get(&catalog_key()).await?.unwrap_or_default();
    catalog.expire(now);
    Ok(catalog)
}

impl Queue {
    /// Returns the limits by name, with their holders: those set at run time, those in the
    /// configurations of running workers, and those in the configuration of this handle.
    ///
    /// # Errors
    /// [`Error::Unsupported`] if the backend has no state store and `state.url` is not set, or the
    /// error of the backend.
    pub async fn limits(&self) -> Result<Vec<LimitInfo>> {
        let store = self.store(LIMITS)?;
        let now = store.now().await?;
        let catalog = read_catalog(store, now).await?;
        let limits = catalog.listed(&self.config().limits);

        let keys: Vec<_> = limits.keys().map(|name| usage_key(name)).collect();
        let usages = store.get_all::<Usage>(&keys).await?;

        let infos = limits
            .into_iter()
            .zip(usages)
            .map(|((name, limit), usage)| {
                LimitInfo::new(name, limit, &catalog, usage.unwrap_or_default(), now)
            });
        let mut infos: Vec<_> = infos.collect();

        let with_units = infos.iter_mut().filter(|info| info.limit.units.is_some());
        let with_units: Vec<_> = with_units.collect();
        let keys: Vec<_> = with_units.iter().map(|one| units_key(&one.name)).collect();
        let records = store.get_all::<Units>(&keys).await?;
        for (info, units) in with_units.into_iter().zip(records) {
            (info.units_used, info.units_waiters) = units.unwrap_or_default().counts(now);
        }

        Ok(infos)
    }

    /// Returns the definitions of the limits that [`limits`](Self::limits) lists.
    pub(super) async fn listed_limits(&self) -> Result<BTreeMap<String, Limit>> {
        let store = self.store(LIMITS)?;
        let catalog = read_catalog(store, store.clock().estimate(store).await?).await?;
        Ok(catalog.listed(&self.config().limits))
    }

    /// Creates or replaces a limit. Workers follow within two seconds, and their running jobs
    /// continue. It survives restarts, and overrides a configured limit of the same name until
    /// [`reset_limit`](Queue::reset_limit). If it has no [`units`](Limit::units), the present ones
    /// stay, since handlers that spend them would fail.
    ///
    /// # Errors
    /// [`Error::Config`] if the limit is invalid or contradicts another one. Otherwise as for
    /// [`limits`](Queue::limits).
    #[doc(alias("rate_limit", "global_limit", "setGlobalConcurrency"))]
    pub async fn set_limit(&self, name: &str, limit: Limit) -> Result<()> {
        limit.warn_of_misspelt_queues(name, &linked_queues());

        let store = self.store(LIMITS)?;
        let set = async {
            let now = store.now().await?;
            let change = |catalog: &mut Catalog| {
                catalog.expire(now);
                let mut limit = limit.clone();
                if limit.budget.is_none() {
                    limit.units = limit.units.or_else(|| catalog.set.get(name)?.units);
                }
                catalog.set.insert(name.into(), limit);

                let all = catalog.listed(&self.config().limits);
                all[name].check(name, &all)?;
                catalog.check_size()
            };
            store.edit(catalog_key(), change).await
        };

        self.within_deadline("set a limit", set).await
    }

    /// Undoes [`set_limit`](Queue::set_limit): the configured limit applies again, or none. Returns
    /// whether one was set.
    ///
    /// # Errors
    /// As for [`limits`](Queue::limits).
    pub async fn reset_limit(&self, name: &str) -> Result<bool> {
        let reset = |catalog: &mut Catalog| Ok(catalog.set.remove(name).is_some());
        let reset = self.store(LIMITS)?.edit(catalog_key(), reset);
        self.within_deadline("reset a limit", reset).await
    }

    /// Keeps all workers from starting jobs under a limit for this long, at most 366 days. Workers
    /// apply the hold within two seconds. A longer hold is not shortened.
    ///
    /// # Errors
    /// [`Error::Invalid`] if there is no such limit, or it is a budget. Otherwise as for [`limits`](Queue::limits).
    #[doc(alias("rateLimit"))]
    pub async fn hold_limit(&self, name: &str, duration: Duration) -> Result<()> {
        let hold = Box::pin(self.change_hold(name, Some(duration.min(LONGEST))));
        self.within_deadline("hold a limit", hold).await
    }

    /// Ends the hold of a limit, if it has one.
    ///
    /// # Errors
    /// As for [`hold_limit`](Queue::hold_limit).
    pub async fn resume_limit(&self, name: &str) -> Result<()> {
        let resume = Box::pin(self.change_hold(name, None));
        self.within_deadline("resume a limit", resume).await
    }

    async fn change_hold(&self, name: &str, duration: Option<Duration>) -> Result<()> {
        let store = self.store(LIMITS)?;
        let called = tokio::time::Instant::now();
        let now = store.read_clock().await?.latest(called);

        let limits = read_catalog(store, now)
            .await?
            .listed(&self.config().limits);
        let limit = limits.get(name).ok_or_else(|| Error::Invalid {
            what: "limit",
            given: name.into(),
            allowed: "the name of a limit that is configured or set",
        })?;

        if limit.budget.is_some() {
            return Err(Error::Invalid {
                what: "limit",
                given: name.into(),
                allowed: "a limit without a `budget`; hold a group, or pause a queue",
            });
        }

        // Rounded up, so that many jobs that fail together need few writes.
        let until = duration.map(|duration| (now + millis(duration)).next_multiple_of(100));
        let hold = |mut entry: Entry<Usage>| async move {
            let until = until.and(until.max(entry.value.held_until));
            let is_changed = std::mem::replace(&mut entry.value.held_until, until) != until;
            Ok((is_changed.then(|| usage::write(&entry, limit, now)), ()))
        };
        store.update(usage_key(name), hold).await
    }
}

impl JobContext {
    /// Keeps all workers from starting jobs under a limit for this long, for example after a
    /// response with status 429. If this job runs under the limit, its worker reserves no further
    /// one; the others follow within two seconds.
    ///
    /// # Errors
    /// As for [`Queue::hold_limit`].
    pub async fn hold_limit(&self, name: &str, duration: Duration) -> Result<()> {
        let _closed = self
            .running()
            .permit()
            .and_then(|permit| permit.close(name));
        self.queue_handle().hold_limit(name, duration).await
    }
}
