//! The one record with all limits. Workers read it each second, together with the pauses.

use std::{collections::BTreeMap, time::Duration};

use serde::{Deserialize, Serialize};

use super::{LIMITS, Limit, Rate};
use crate::{
    driver::{MAX_RECORD, RecordKey},
    error::{Error, Result},
    queue::Queue,
    store::{Labels, OnMove, Owner, RecordKind, encode, millis},
};

/// How often workers renew the limits of their configuration.
pub(super) const RENEWAL: Duration = Duration::from_secs(30);
/// How long such a limit outlives its last renewal.
const DECLARED_FOR: Duration = Duration::from_secs(120);

/// A move to another backend does not copy this record, but sets the limits there one by one.
pub(crate) const CATALOG: RecordKind = RecordKind {
    name: "limits",
    owner: Owner::None,
    on_move: OnMove::Stays,
    labels: Labels::Nowhere,
};

pub(crate) fn catalog_key() -> RecordKey {
    CATALOG.key("all")
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(from = "Stored", into = "Stored")]
pub(super) struct Catalog {
    /// The limits that were set at run time.
    pub(super) set: BTreeMap<String, Limit>,
    /// The limits in the configurations of workers, for the programs that lack them.
    pub(super) declared: BTreeMap<String, Declared>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Declared {
    pub(super) limit: Limit,
    until: u64,
}

/// The stored form of the catalog.
///
/// Budgets are apart from the other limits. The units of those limits are read from fields of their
/// own, since an old catalog has them only there.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Stored {
    set: BTreeMap<String, Limit>,
    declared: BTreeMap<String, Declared>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    set_units: BTreeMap<String, Rate>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    declared_units: BTreeMap<String, Rate>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    set_budgets: BTreeMap<String, Limit>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    declared_budgets: BTreeMap<String, Declared>,
}

impl From<Catalog> for Stored {
    fn from(Catalog { set, declared }: Catalog) -> Self {
        let (set_budgets, set): (_, BTreeMap<_, _>) =
            set.into_iter().partition(|(_, one)| one.budget.is_some());
        let (declared_budgets, declared): (_, BTreeMap<_, _>) = declared
            .into_iter()
            .partition(|(_, one)| one.limit.budget.is_some());

        let units = |name: &String, limit: &Limit| Some((name.clone(), limit.units?));
        let set_units = set.iter().filter_map(|(name, one)| units(name, one));
        let declared_units = declared
            .iter()
            .filter_map(|(name, one)| units(name, &one.limit));

        Self {
            set_units: set_units.collect(),
            declared_units: declared_units.collect(),
            set,
            declared,
            set_budgets,
            declared_budgets,
        }
    }
}

impl From<Stored> for Catalog {
    fn from(stored: Stored) -> Self {
        let (mut set, mut declared) = (stored.set, stored.declared);
        for (name, limit) in &mut set {
            limit.units = stored.set_units.get(name).copied();
        }
        for (name, one) in &mut declared {
            one.limit.units = stored.declared_units.get(name).copied();
        }

        set.extend(stored.set_budgets);
        declared.extend(stored.declared_budgets);
        Self { set, declared }
    }
}

/// Merges limits, of which a later one replaces an earlier one with its name. A later limit without
/// units keeps the earlier units, since the handlers that spend them would otherwise fail.
fn merged<'a>(limits: impl Iterator<Item = (&'a String, &'a Limit)>) -> BTreeMap<String, Limit> {
    let mut all = BTreeMap::<String, Limit>::new();
    for (name, limit) in limits {
        let mut limit = limit.clone();
        if limit.budget.is_none() {
            limit.units = limit.units.or_else(|| all.get(name)?.units);
        }
        all.insert(name.clone(), limit);
    }
    all
}

impl Catalog {
    /// Returns the limits of a worker with this configuration.
    pub(super) fn for_worker(&self, own: &BTreeMap<String, Limit>) -> BTreeMap<String, Limit> {
        merged(self.declared_limits().chain(own).chain(&self.set))
    }

    /// Returns the limits as the workers have them, and those that only this configuration has.
    pub(super) fn listed(&self, own: &BTreeMap<String, Limit>) -> BTreeMap<String, Limit> {
        merged(own.iter().chain(self.declared_limits()).chain(&self.set))
    }

    fn declared_limits(&self) -> impl Iterator<Item = (&String, &Limit)> {
        self.declared.iter().map(|(name, one)| (name, &one.limit))
    }

    pub(super) fn expire(&mut self, now: u64) {
        self.declared.retain(|_, declared| declared.until > now);
    }

    pub(super) fn check_size(&self) -> Result<()> {
        match encode(self).value.len() {
            ..=MAX_RECORD => Ok(()),
            size => Err(Error::InvalidSetting {
                setting: "limits",
                given: format!("{size} bytes"),
                allowed: "at most 64 KiB for all limits together",
            }),
        }
    }
}

/// Stores the limits of the configuration, and removes those that no worker renews. A worker that
/// has just started overwrites the values that other workers have declared.
pub(super) async fn declare(queue: &Queue, is_start: bool) -> Result<()> {
    let store = queue.store(LIMITS)?;
    let now = store.now().await?;
    let until = now + millis(DECLARED_FOR + queue.config().worker.longest_rest());

    let change = |catalog: &mut Catalog| {
        catalog.expire(now);
        for (name, limit) in &queue.config().limits {
            let is_outdated = |known: &Declared| {
                known.until + millis(RENEWAL) <= until || (is_start && known.limit != *limit)
            };
            if catalog.declared.get(name).is_none_or(is_outdated) {
                let limit = limit.clone();
                catalog
                    .declared
                    .insert(name.clone(), Declared { limit, until });
            }
        }

        catalog.check_size()
    };
    store.edit(catalog_key(), change).await
}
