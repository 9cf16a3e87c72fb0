//! Erases the records that have the tag themselves. They are all that is left of a job that is neither dead nor kept as finished.

use std::collections::{BTreeMap, BTreeSet};

use super::{CHUNK, Erased};
use crate::{
    batch::{BatchId, records::head::Kind},
    driver::{RecordKey, RecordWrite},
    error::{Error, Result},
    job::{JobId, QueueName},
    queue::Queue,
    step::index::{Index, index_key},
    store::{Owner, Pages, RecordKind, Store, Write, has_tag},
};

/// The keys of the records with the tag.
#[derive(Default)]
struct Tagged {
    jobs: BTreeMap<JobId, Vec<RecordKey>>,
    batches: BTreeMap<BatchId, Vec<RecordKey>>,
}

/// Only the release that knows a kind can tell whether its records are still needed.
fn owner_of(key: &RecordKey) -> Owner {
    RecordKind::named(key.kind).map_or(Owner::Nobody, |kind| kind.owner)
}

async fn find(store: Store<'_>, tag: &str) -> Result<Tagged> {
    let (mut pages, mut tagged) = (Pages::of(CHUNK), Tagged::default());
    while let Some(records) = pages.next(|page| store.scan(page)).await? {
        let is_tagged = |one: &RecordWrite| {
            one.record
                .as_ref()
                .is_some_and(|record| has_tag(record, tag))
        };
        for key in records.into_iter().filter(is_tagged).map(|one| one.key) {
            let owner = key.id.split('/').next().unwrap_or_default();
            match owner_of(&key) {
                Owner::Nobody => {}
                Owner::Job | Owner::ResumableJob => {
                    if let Ok(job) = owner.parse() {
                        tagged.jobs.entry(job).or_default().push(key);
                    }
                }
                Owner::Batch => {
                    if let Ok(batch) = owner.parse() {
                        tagged.batches.entry(batch).or_default().push(key);
                    }
                }
            }
        }
    }
    Ok(tagged)
}

impl Queue {
    pub(super) async fn erase_tagged_records(&self, tag: &str, erased: &mut Erased) -> Result<()> {
        let Some(store) = self.optional_store() else {
            return Ok(());
        };
        let Tagged { mut jobs, batches } = match find(store, tag).await {
            Err(error @ Error::Unsupported { .. }) => {
                tracing::warn!(%error, "not erasing the records of jobs that are neither dead nor kept as finished");
                return Ok(());
            }
            found => found?,
        };
        let live = BTreeSet::from_iter(erased.live_jobs.iter().map(|(_, id)| *id));
        jobs.retain(|job, _| !live.contains(job));
        let (queues, mut ended) = (self.inspect()?.queues().await?, Vec::new());
        for (job, keys) in jobs {
            // A listing may miss a job, and a parent without the tag may have the output of a child.
            if keys.iter().any(|key| owner_of(key) == Owner::ResumableJob)
                && let Some(queue) = self.queue_of(store, job, &queues).await?
            {
                erased.live_jobs.push((queue, job));
            } else {
                ended.push((job, keys));
            }
        }
        for ended in ended.chunks(CHUNK) {
            self.erase_records(&Vec::from_iter(ended.iter().map(|(job, _)| *job)))
                .await?;
            let keys = ended.iter().flat_map(|(_, keys)| keys).cloned();
            store.write(Vec::from_iter(keys.map(Write::delete))).await?;
        }
        for (id, keys) in batches {
            let live = match self.erase_from_batch(id, keys).await? {
                Some(Kind::Workflow) => &mut erased.live_workflows,
                Some(Kind::Batch) => &mut erased.live_batches,
                None => continue,
            };
            live.extend((!live.contains(&id)).then_some(id));
        }
        Ok(())
    }

    /// Returns the queue of a job with steps, unless it is known to have ended.
    async fn queue_of(
        &self,
        store: Store<'_>,
        job: JobId,
        queues: &[QueueName],
    ) -> Result<Option<QueueName>> {
        if self.can_look_up() {
            for queue in queues {
                if self.has_job(queue, job).await? {
                    return Ok(Some(queue.clone()));
                }
            }
            return Ok(None);
        }
        if self.job("", job).outcome().await?.is_some() {
            return Ok(None);
        }
        let index = store.get::<Index>(&index_key(job)).await?;
        Ok(index
            .map(|index| index.queue)
            .or_else(|| queues.first().cloned()))
    }
}
