//! Erases the records that have the tag themselves. They are all that is left of a job that is
//! neither dead nor kept as finished.

use std::collections::{BTreeMap, BTreeSet};

use super::{CHUNK, Erased};
use crate::{
    batch::{BatchId, records::head::Kind},
    driver::{RecordKey, RecordWrite},
    error::Result,
    job::{DEFAULT_QUEUE, JobId, QueueName, status::JobStatus},
    queue::Queue,
    step::index::{Index, index_key},
    store::{Owner, Pages, RecordKind, Store, Write, has_tag},
    wait::{family::are_late_outputs, signal::SIGNAL},
};

/// The keys of the records with the tag.
#[derive(Default)]
struct Tagged {
    jobs: BTreeMap<JobId, Vec<RecordKey>>,
    batches: BTreeMap<BatchId, Vec<RecordKey>>,
    /// The results of callbacks, whose keys do not name their jobs.
    signals: Vec<RecordKey>,
}

/// Returns the owner of a record. An unknown kind has none, since only a release that knows the
/// kind can tell whether its records are still needed.
fn owner_of(key: &RecordKey) -> Owner {
    RecordKind::named(key.kind).map_or(Owner::None, |kind| kind.owner)
}

async fn find(store: Store<'_>, tag: &str) -> Result<Tagged> {
    let mut pages = Pages::of(CHUNK);
    let mut tagged = Tagged::default();

    while let Some(records) = pages.next(|page| store.scan(page)).await? {
        let is_tagged = |one: &RecordWrite| {
            one.record
                .as_ref()
                .is_some_and(|record| has_tag(record, tag))
        };

        for key in records.into_iter().filter(is_tagged).map(|one| one.key) {
            let owner = key.id.split('/').next().unwrap_or_default();
            match owner_of(&key) {
                Owner::None if key.kind == SIGNAL.name => tagged.signals.push(key),
                Owner::None => {}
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
        let Tagged {
            mut jobs,
            batches,
            signals,
        } = find(store, tag).await?;

        let live = BTreeSet::from_iter(erased.live_jobs.iter().map(|(_, id)| *id));
        jobs.retain(|job, _| !live.contains(job));

        let queues = self.inspect()?.queues().await?;
        let mut ended = Vec::new();
        for (job, keys) in jobs {
            // A job that this backend lacks may be in another one with the same state store. A
            // listing may also miss a job, and a parent without the tag may have the output of a
            // child.
            let is_resumable = keys.iter().any(|key| owner_of(key) == Owner::ResumableJob);
            if is_resumable
                && !self.is_known_to_have_ended(store, job).await?
                && !are_late_outputs(store, job, &keys).await?
            {
                let queue = self.queue_of(store, job, &queues).await?;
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

        // Any of the live jobs may still need one of them.
        if erased.live_jobs.is_empty() {
            for keys in signals.chunks(CHUNK) {
                let deletions = keys.iter().cloned().map(Write::delete);
                store.write(Vec::from_iter(deletions)).await?;
            }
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

    async fn is_known_to_have_ended(&self, store: Store<'_>, job: JobId) -> Result<bool> {
        Ok(match self.job("", job).outcome().await? {
            None => false,
            Some(JobStatus::Dead { .. }) => may_be_retried(store, &[job]).await?.is_empty(),
            Some(_) => true,
        })
    }

    /// Returns the queue under which to report a job with steps. During its first run in another
    /// backend, that is a guess.
    async fn queue_of(
        &self,
        store: Store<'_>,
        job: JobId,
        queues: &[QueueName],
    ) -> Result<QueueName> {
        for queue in queues.iter().filter(|_| self.can_look_up()) {
            if self.has_job_in(queue, job).await? {
                return Ok(queue.clone());
            }
        }

        match store.get::<Index>(&index_key(job)).await? {
            Some(index) => Ok(index.queue),
            None => QueueName::new(DEFAULT_QUEUE),
        }
    }
}

/// Returns the jobs among `dead` whose steps a retry may still need: their dead letters have not
/// expired, and may be in another backend.
pub(super) async fn may_be_retried(store: Store<'_>, dead: &[JobId]) -> Result<BTreeSet<JobId>> {
    if dead.is_empty() {
        return Ok(BTreeSet::new());
    }

    let keys = Vec::from_iter(dead.iter().copied().map(index_key));
    let indexes = store.get_all::<Index>(&keys).await?;
    let now = store.now().await?;

    let is_kept = |index: Option<Index>| index.is_some_and(|index| now < index.due_at);
    let jobs = dead.iter().zip(indexes);
    Ok(jobs
        .filter_map(|(job, index)| is_kept(index).then_some(*job))
        .collect())
}
