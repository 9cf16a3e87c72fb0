//! Chooses one of the copies of a job. A push is repeated if it is unknown whether it took effect,
//! and backends store both. So each push has a token, and the first token that is stored here wins.

use std::{
    collections::{BTreeMap, BTreeSet},
    iter,
    time::Duration,
};

use serde::{Deserialize, Serialize};

use super::{
    head::Head,
    kinds,
    ledger::{CHUNK, Ledger},
    marks::Mark,
    runs,
};
use crate::{
    batch::{BatchId, BatchState, creation::recognition::CREATOR, end::phase::KEEP_CANCELLED},
    driver::RecordKey,
    error::Result,
    job::{Envelope, JobId, QueueName, membership::JobCopy},
    store::{Pages, Write},
};

/// The maximum number of calls that list the records of added members before a timer is set again.
const MAX_LISTS: usize = 200;

/// The copy that runs.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Chosen {
    pub(crate) token: u64,
    pub(crate) job: JobId,
    /// Whether it had been chosen before this call.
    #[serde(skip)]
    pub(crate) is_repeated: bool,
}

impl JobCopy {
    /// Returns whether the job was added to an existing batch. Such keys are not known, so their
    /// records are found by listing.
    pub(crate) fn is_added(&self) -> bool {
        self.key.contains('-')
    }
}

impl Head {
    /// Returns the expiry of the records of chosen copies that are not listed. Such a record is
    /// usually deleted earlier, with its batch. It must outlast any surplus copy.
    pub(crate) fn keeps_choices(&self) -> Duration {
        Duration::from_millis(self.deadline.saturating_add(self.keep.max(KEEP_CANCELLED)))
    }
}

impl Ledger {
    pub(crate) fn copy_key(&self, key: &str) -> RecordKey {
        self.key(kinds::COPY, key)
    }

    /// Returns the copies that were chosen for these keys.
    pub(crate) async fn chosen(&self, keys: &[String]) -> Result<Vec<Option<Chosen>>> {
        let distinct = BTreeSet::from_iter(keys);
        let records = Vec::from_iter(distinct.iter().map(|key| self.copy_key(key)));
        let found = self.store()?.get_all(&records).await?;

        let found = BTreeMap::from_iter(distinct.into_iter().zip(found));
        Ok(keys.iter().map(|key| *found.get(key)?).collect())
    }

    /// Returns the copy of `key` that an interrupted attempt has pushed, if that is the holder of a
    /// unique key.
    pub(crate) async fn earlier_copy(
        &self,
        key: String,
        queue: &QueueName,
        holder: JobId,
    ) -> Result<Option<JobCopy>> {
        if key.starts_with(CREATOR) && BatchId::of_job(holder).is_none_or(|(id, _)| id != self.id) {
            return Ok(None);
        }

        let Some(live) = self.look_up(queue, holder).await? else {
            // It has ended, so it was chosen when it started.
            let chosen = self.chosen(std::slice::from_ref(&key)).await?[0];
            return Ok(chosen.map(|Chosen { token, .. }| JobCopy { key, token }));
        };

        let of = Envelope::decode(&live.body).ok().and_then(|job| job.batch);
        let copy = of.filter(|of| of.id == self.id).and_then(|of| of.copy);
        Ok(copy.filter(|copy| copy.key == key))
    }

    /// Proposes copies that are known to be stored. Returns for each key the first one that was
    /// proposed.
    pub(crate) async fn choose(
        &self,
        keep: Duration,
        copies: &[(JobCopy, JobId)],
    ) -> Result<Vec<Chosen>> {
        let mut chosen = Vec::new();
        let mut writes = Vec::new();
        let mut is_first = Vec::new();
        let mut seen = BTreeSet::new();

        for (copy, job) in copies {
            let own = Chosen {
                token: copy.token,
                job: *job,
                is_repeated: false,
            };
            chosen.push(own);

            // No call may contain a key twice.
            let is_new = seen.insert(&copy.key);
            is_first.push(is_new);
            let write = Write::insert(self.copy_key(&copy.key), &own);
            writes.extend(is_new.then(|| {
                if copy.is_added() {
                    write.listed()
                } else {
                    write.expires_in(keep)
                }
            }));
        }

        let mut written = self.store()?.write(writes).await?.into_iter();
        let is_done = |is_first| is_first && written.next() == Some(true);
        let done = Vec::from_iter(is_first.into_iter().map(is_done));

        let (taken, keys): (Vec<_>, Vec<_>) = (0..done.len())
            .filter(|at| !done[*at])
            .map(|at| (at, copies[at].0.key.clone()))
            .unzip();
        for (at, first) in taken.into_iter().zip(self.chosen(&keys).await?) {
            chosen[at] = first.unwrap_or(chosen[at]);
            chosen[at].is_repeated = true;
        }

        Ok(chosen)
    }

    /// Returns the added jobs that are surplus, because another copy was chosen. If no copy is
    /// chosen yet, it chooses the given ones, so that a repeated call does not add them again after
    /// their removal.
    pub(crate) async fn surplus_among(
        &self,
        copies: Vec<(JobCopy, JobId)>,
    ) -> Result<BTreeSet<JobId>> {
        let keys = Vec::from_iter(copies.iter().map(|(copy, _)| copy.key.clone()));
        let mut decided = Vec::new();
        let mut open = Vec::new();
        for (copy, chosen) in iter::zip(copies, self.chosen(&keys).await?) {
            match chosen {
                Some(chosen) => decided.push((copy, chosen)),
                None => open.push(copy),
            }
        }

        // A choice must not outlast a batch that is about to be deleted.
        if !open.is_empty()
            && let Some(head) = self.head().await?
            && head.state == BatchState::Running
        {
            let chosen = self.choose(head.keeps_choices(), &open).await?;
            decided.extend(iter::zip(open, chosen));
        }

        decided.retain(|((copy, _), chosen)| copy.token != chosen.token);
        Ok(decided.into_iter().map(|((_, id), _)| id).collect())
    }

    /// Deletes the choices. Returns false if some are left.
    pub(crate) async fn delete_copies(&self, head: &Head) -> Result<bool> {
        let store = self.store()?;
        let prefix = self.copy_key("").id;
        let mut pages = Pages::after(prefix.clone(), CHUNK);
        while head.added > 0 && pages.position().is_some_and(|id| id.starts_with(&prefix)) {
            if pages.read == MAX_LISTS {
                return Ok(false);
            }

            let listed = pages.next(|page| store.list(kinds::COPY, page)).await?;
            let mut keys: Vec<_> = listed.into_iter().flatten().map(|(key, _)| key).collect();
            keys.retain(|key| key.id.starts_with(&prefix));
            store.forget(&keys).await?;
        }

        let is_used = |at: &usize| head.dependents.get(*at) != Mark::Void;
        let dependents = (0..head.dependents.0.len()).filter(is_used);
        let of_all_runs = |at| (0..=head.run).map(move |run| runs::copy_key(at, run));
        let mut keys = Vec::from_iter(dependents.flat_map(of_all_runs));
        // The creator's members only have a choice if they were unpacked. A stored head may lack
        // `is_accepted` although they were.
        if head.is_accepted || (head.initial > 0 && self.chosen(&["m0".into()]).await?[0].is_some())
        {
            keys.extend((0..head.initial).map(|number| format!("m{number}")));
        }

        keys.reverse();
        let keys = keys
            .iter()
            .map(|key| self.copy_key(key))
            .chain([self.early_key()]);
        store.forget(&Vec::from_iter(keys)).await?;
        Ok(true)
    }
}
