//! Keeps steps for as long as their job exists.
//!
//! A job may vanish unseen, for example as a dead letter whose time is over. So a job that waits
//! with steps has an index of them, which is also a timer that is due once a month. A worker then
//! looks for the job, and renews or deletes the steps.

use std::{collections::BTreeSet, time::Duration};

use serde::{Deserialize, Serialize};

use super::{KEEP, key, strays};
use crate::{
    driver::{Record, RecordKey},
    error::Result,
    job::{JobId, QueueName},
    queue::{Queue, Whereabouts},
    store::{
        Attempt, Labels, OnMove, Owner, Pages, RecordKind, Store, Versioned, Write, decode,
        until_written,
    },
};

pub(crate) const KIND: RecordKind = RecordKind {
    name: "steps",
    owner: Owner::Job,
    on_move: OnMove::WITH_QUEUE_IN_VALUE,
    labels: Labels::Nowhere,
};

/// In milliseconds, like the times of an index.
const MONTH: u64 = 30 * 24 * 3_600_000;
/// For how long one worker holds an index that is due.
const HOLD: Duration = Duration::from_secs(3600);
const PAGE: usize = 100;
/// The room for names in an index, in bytes. Steps beyond it are only renewed by runs of their job.
const MAX_NAMES: usize = 60_000;

/// Times are by the clock of the store.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Index {
    pub(crate) queue: QueueName,
    pub(crate) names: BTreeSet<String>,
    renewed_at: u64,
    /// The end of the job's planned wait.
    pub(crate) due_at: u64,
}

impl Index {
    /// Creates an index with as many of the names as fit.
    pub(crate) fn new(
        queue: QueueName,
        mut names: BTreeSet<String>,
        renewed_at: u64,
        due_at: u64,
    ) -> Self {
        let mut size = 0;
        names.retain(|name| {
            // The size as JSON: the name, its escapes, two quotes and a comma.
            size += name.len() + name.matches(['"', '\\']).count() + 3;
            size <= MAX_NAMES
        });

        Self {
            queue,
            names,
            renewed_at,
            due_at,
        }
    }

    /// Returns when its steps were renewed, unless they have to be renewed again.
    pub(crate) fn renewed_at(&self, now: u64) -> Option<u64> {
        Some(self.renewed_at).filter(|at| now < at + MONTH)
    }

    /// Returns the write that stores it if the record is still `stored`.
    pub(crate) fn write(&self, job: JobId, stored: Option<&Record>) -> Write {
        let write = Write::replace(index_key(job), stored, self).listed();
        write.wakes_in(Duration::from_millis(MONTH))
    }
}

pub(crate) fn index_key(job: JobId) -> RecordKey {
    KIND.key(job.to_string())
}

/// Notes the steps of a job that waits for `delay`.
pub(crate) async fn keep(
    store: Store<'_>,
    job: JobId,
    queue: QueueName,
    names: BTreeSet<String>,
    delay: Duration,
) -> Result<()> {
    // A job that is woken at once may have ended its next run by now.
    until_written((), |()| async {
        let is_kept = try_keep(store, job, queue.clone(), names.clone(), delay).await?;
        Ok(if is_kept {
            Attempt::Done(())
        } else {
            Attempt::Conflict(())
        })
    })
    .await
}

async fn try_keep(
    store: Store<'_>,
    job: JobId,
    queue: QueueName,
    mut names: BTreeSet<String>,
    delay: Duration,
) -> Result<bool> {
    let now = store.now().await?;
    let stored = store.read_one(&index_key(job)).await?;
    let before = decode::<Index>(&index_key(job), stored.as_ref())?;
    let (known, mut renewed_at) =
        before.map_or_else(Default::default, |index| (index.names, index.renewed_at));
    names.extend(known.iter().cloned());

    if now >= renewed_at + MONTH {
        renewed_at = now;
        renew_all(store, job, names.iter()).await?;
    } else {
        // A stored step without an index may expire within a month.
        renew_all(store, job, names.difference(&known)).await?;
    }

    let due_at = now + delay.min(KEEP).as_millis() as u64;
    let index = Index::new(queue, names, renewed_at, due_at);
    store.write_one(index.write(job, stored.as_ref())).await
}

/// Returns the names of the records that the ended runs of a job may have stored.
pub(crate) async fn names(store: Store<'_>, job: JobId) -> Result<BTreeSet<String>> {
    let found = store.get::<Index>(&index_key(job)).await?;
    Ok(found.map(|index| index.names).unwrap_or_default())
}

/// Deletes these steps, the index, and the steps in it.
async fn delete(store: Store<'_>, job: JobId, mut names: BTreeSet<String>) -> Result<()> {
    names.extend(self::names(store, job).await?);
    delete_steps(store, job, &names).await?;
    store.forget(&[index_key(job)]).await
}

/// Returns those of these jobs that have an index.
pub(crate) async fn indexed(store: Store<'_>, jobs: &[JobId]) -> Result<Vec<JobId>> {
    let keys = Vec::from_iter(jobs.iter().copied().map(index_key));
    let found = jobs.iter().zip(store.read(&keys).await?);
    Ok(found
        .filter_map(|(job, index)| index.and(Some(*job)))
        .collect())
}

pub(crate) async fn delete_steps(
    store: Store<'_>,
    job: JobId,
    names: &BTreeSet<String>,
) -> Result<()> {
    let deletions = Vec::from_iter(names.iter().map(|name| Write::delete(key(job, name))));
    store.write(deletions).await.map(drop)
}

async fn renew_all(
    store: Store<'_>,
    job: JobId,
    names: impl Iterator<Item = &String>,
) -> Result<()> {
    let keys: Vec<_> = names.map(|name| key(job, name)).collect();
    store.renew(&keys, KEEP).await
}

impl Queue {
    /// Renews or deletes the steps of the jobs that have not run for a month.
    pub(crate) async fn review_steps(&self) {
        let Some(store) = self.optional_store() else {
            return;
        };

        let results = [review(self, store).await, strays::search(self, store).await];
        for error in results.into_iter().filter_map(Result::err) {
            tracing::debug!(%error, "failed to review the steps of waiting jobs");
        }
    }
}

async fn review(queue: &Queue, store: Store<'_>) -> Result<()> {
    let mut pages = Pages::of(PAGE);
    while let Some(due) = store.next_due(KIND, &mut pages, HOLD).await? {
        for (key, index) in due.timers {
            if let Ok(job) = key.id.parse() {
                let check = check(queue, store, job, index, due.clock.time);
                queue.within_deadline("review steps", check).await?;
            }
        }

        if !store.may_go_on(&mut pages, 1, KIND.name).await? {
            return Ok(());
        }
    }

    if pages.read > 1 {
        store.end_turn(KIND.name, strays::INTERVAL).await?;
    }

    Ok(())
}

async fn check(
    queue: &Queue,
    store: Store<'_>,
    job: JobId,
    found: Versioned<Index>,
    now: u64,
) -> Result<()> {
    let Versioned {
        stored,
        value: mut index,
    } = found;

    let exists = match queue.whereabouts(&index.queue, job).await? {
        Whereabouts::Here => true,
        Whereabouts::Gone => false,
        // SQS keeps a job that is due for 14 days, and a dead letter for as long.
        Whereabouts::Unknown => now < index.due_at + MONTH,
    };
    if !exists {
        return delete(store, job, index.names).await;
    }

    renew_all(store, job, index.names.iter()).await?;
    index.renewed_at = now;

    // A conflict does no harm, since the index of the other writer has a timer too.
    store
        .write_one(index.write(job, Some(&stored)))
        .await
        .map(drop)
}
