//! Lets a renamed job type keep its schedule.
//!
//! The record stays under its first name for good. So old and new workers share it during a deploy
//! and after a rollback. The record also has the present name of the schedule. Listings show that
//! name, and workers find the record by it once the alias is gone.

use std::{collections::BTreeSet, mem};

use super::{Declared, Record, record::DECLARED, run_time};
use crate::{error::Result, store::Store};

/// For how long jobs keep the former name after an old worker has used the record, in milliseconds.
const OVERLAP: u64 = 60_000;

impl Record {
    /// Notes the name under which this worker declares the schedule.
    pub(super) fn note_name(&mut self, declared: &Declared, now: u64) {
        if self.renamed_to == declared.renamed_to {
            self.former_name.take_if(|(_, until)| *until <= now);
            return;
        }

        let former = mem::replace(&mut self.renamed_to, declared.renamed_to.clone());
        let former = former.unwrap_or_else(|| declared.name.clone());
        let is_alias = declared.aliases.contains(&former.as_str());
        self.former_name = is_alias.then_some((former, now + OVERLAP));
    }

    /// Returns the name for jobs while old workers may be running. They would put off a job with
    /// the new name, and the schedule would skip its times meanwhile.
    pub(super) fn former_name(&self, declared: &Declared) -> Option<String> {
        let (name, _) = self.former_name.as_ref()?;
        declared
            .aliases
            .contains(&name.as_str())
            .then(|| name.clone())
    }
}

/// Returns the schedules with the names of their records.
pub(super) async fn resolve(store: Store<'_>, schedules: &[Declared]) -> Result<Vec<Declared>> {
    let mut taken = BTreeSet::from_iter(schedules.iter().map(|one| one.name.clone()));
    let mut others = store.list_all::<Record>(DECLARED).await?;
    let own = others.extract_if(.., |(name, _)| taken.contains(name));
    let own = BTreeSet::from_iter(own.map(|(name, _)| name));

    let mut schedules = schedules.to_vec();
    for declared in schedules.iter_mut().filter(|one| !own.contains(&one.name)) {
        let is_own = |name: &str| name == declared.name || declared.aliases.contains(&name);
        let former = others.iter().filter(|(name, record)| {
            is_own(name) || record.value.renamed_to.as_deref().is_some_and(is_own)
        });
        let newest = former.max_by_key(|(_, record)| record.value.last);

        let name = match newest {
            Some((name, _)) => Some(name.as_str()),
            None => name_of_new_record(store, declared).await?,
        };
        if let Some(name) = name.filter(|name| taken.insert((*name).into())) {
            declared.renamed_to = Some(mem::replace(&mut declared.name, name.into()));
        }
    }

    Ok(schedules)
}

/// Returns the first alias, so that an old worker that starts later shares the record. Returns
/// `None` if a schedule was set at run time with that name, since a declared schedule would replace
/// it.
async fn name_of_new_record(store: Store<'_>, declared: &Declared) -> Result<Option<&'static str>> {
    let Some(&alias) = declared.aliases.first() else {
        return Ok(None);
    };

    let set = store.read_one(&run_time::record_key(alias)).await?;
    Ok(set.is_none().then_some(alias))
}

/// Returns the schedule that was renamed to this name, with the name of its record.
pub(super) async fn find(store: Store<'_>, name: &str) -> Result<Option<(String, Record)>> {
    let all = store.list_all::<Record>(DECLARED).await?.into_iter();
    let mut all = all.map(|(key, record)| (key, record.value));
    Ok(all.find(|(_, record)| record.renamed_to.as_deref() == Some(name)))
}
