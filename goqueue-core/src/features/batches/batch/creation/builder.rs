//! The builder that creates a batch and enqueues its members in chunks.

use futures_util::future::BoxFuture;
use tracing::Instrument;

use super::{
    definition::{Definition, Options, StoredJob, option_setters},
    recognition::{CREATOR, Seen},
};
use crate::{
    batch::{
        Batch, BatchStart,
        records::{head::Kind, ledger::Ledger, marks::Mark},
        running::advance::End,
    },
    error::Result,
    job::membership::{Membership, Role},
    queue::{Enqueue, IntoEnqueue, Prepared, Queue},
};

/// The maximum number of members, and the bytes of their payloads, that are in memory at once.
const CHUNK_JOBS: usize = 2_000;
const CHUNK_BYTES: usize = 4 * 1024 * 1024;

/// A builder for a batch, from [`Queue::batch`].
#[must_use = "call `enqueue_all` to create the batch"]
#[derive(Debug)]
pub struct BatchBuilder {
    options: Options,
}

impl Queue {
    /// Begins a batch. The name is for people, and need not be unique.
    ///
    /// ```
    /// # use goqueue_core::{Job, Queue, Result};
    /// # async fn example(queue: Queue, rows: Vec<impl Job>, publish: impl Job) -> Result<()> {
    /// let batch = queue.batch("import 7").on_success(publish).enqueue_all(rows).await?;
    /// println!("{} rows to go", batch.status().await?.pending);
    /// # Ok(()) }
    /// ```
    #[doc(alias("chord"))]
    pub fn batch(&self, name: impl Into<String>) -> BatchBuilder {
        BatchBuilder {
            options: Options::new(self, Kind::Batch, name.into()),
        }
    }
}

impl BatchBuilder {
    option_setters!();

    /// Creates the batch and enqueues its members. Reads the iterator in chunks, so it may have any
    /// length. The batch does not end before the last one is stored.
    ///
    /// # Errors
    /// As for [`Queue::enqueue`], and [`Error::Unsupported`](crate::Error::Unsupported) without a
    /// state store. After an error, or if the future is dropped, some members may have run. A batch
    /// with a [`key`](Self::key) then stays incomplete until the call is repeated. One without is
    /// cancelled if the store can be reached.
    pub fn enqueue_all<'a>(
        self,
        jobs: impl IntoIterator<Item: IntoEnqueue, IntoIter: Send + 'a>,
    ) -> BoxFuture<'a, Result<Batch>> {
        let mut jobs = jobs.into_iter().fuse();
        self.enqueue_chunks(Box::new(move |queue| next_chunk(queue, &mut jobs)))
    }

    fn enqueue_chunks(self, mut next_chunk: Chunks<'_>) -> BoxFuture<'_, Result<Batch>> {
        let options = self.options.finish(false);
        let span = options.span();

        let enqueue = async move {
            let (ledger, mut definition) = options.define()?;
            definition.check_room(&ledger.queue).await?;
            if let Some(key) = definition.head.key.clone() {
                return enqueue_with_key(&ledger, &key, definition, next_chunk).await;
            }

            let tags = definition.head.tags.clone();
            let mut chunk = prepare(&ledger, &tags, 0, next_chunk(&ledger.queue))?;
            definition.head.initial = chunk.len() as u64;
            definition.head.note_jobs(&chunk);

            let fill = async {
                let mut first = 0;
                loop {
                    first += push(&ledger, first, chunk).await?;

                    chunk = prepare(&ledger, &tags, first, next_chunk(&ledger.queue))?;
                    if chunk.is_empty() {
                        return Ok(());
                    }

                    let initial = first + chunk.len() as u64;
                    if ledger
                        .change_head(|head| head.initial = initial)
                        .await?
                        .cancelled_at
                        .is_some()
                    {
                        return Ok(());
                    }
                }
            };

            ledger.launch(definition, fill).await?;
            Ok(ledger.queue.batch_by_id(ledger.id))
        };

        Box::pin(enqueue.instrument(span))
    }

    /// Packs the batch into one job, to enqueue it in a transaction or with options for the whole.
    /// Stores nothing.
    ///
    /// # Errors
    /// If a job or an option is invalid.
    pub fn into_job(self, jobs: impl IntoIterator<Item: IntoEnqueue>) -> Result<BatchStart> {
        let options = self.options.finish(true);
        let _span = options.span().entered();
        let (ledger, mut definition) = options.define()?;

        let mut members = Vec::new();
        let mut fingerprints = Vec::new();
        for (number, job) in (0..).zip(jobs) {
            let job = job
                .into_enqueue(&ledger.queue)
                .inheriting(&definition.head.tags);
            if definition.head.key.is_some() {
                fingerprints.push(job.fingerprint());
            }
            members.push(StoredJob::new(&ledger, Role::Member(number), job)?);
        }

        if definition.head.key.is_none() {
            definition.head.initial = members.len() as u64;
        }

        BatchStart::new(ledger.id, definition, members)
            .with_fingerprints(ledger.queue.codecs(), &fingerprints)
    }
}

/// Returns the next jobs, or none after the last. It hides the caller's iterator, so that the code
/// which creates a batch is not compiled again for each type of iterator.
pub(super) type Chunks<'a> = Box<dyn FnMut(&Queue) -> Vec<Enqueue> + Send + 'a>;

/// Adds the members as a member does, so that a call that is repeated or concurrent adds none
/// twice.
async fn enqueue_with_key(
    own: &Ledger,
    key: &str,
    definition: Definition,
    mut next_chunk: Chunks<'_>,
) -> Result<Batch> {
    let (ledger, head) = own.claim(key, definition).await?;
    let mut is_open = !head.is_sealed && head.cancelled_at.is_none();
    let mut seen = Seen::default();

    while is_open {
        let chunk = next_chunk(&ledger.queue);
        if chunk.is_empty() {
            ledger.commit(false).await?;
            break;
        }

        let codecs = ledger.queue.codecs();
        let keys = seen.identify(CREATOR, &chunk, &head, codecs, &head.hashed_with)?;

        let prepare = |job: Enqueue, of| job.inheriting(&head.tags).prepare_as(&ledger.queue, of);
        is_open = ledger.fill(keys, chunk, prepare).await?;
    }

    Ok(ledger.queue.batch_by_id(ledger.id))
}

pub(crate) fn next_chunk(
    queue: &Queue,
    jobs: &mut impl Iterator<Item: IntoEnqueue>,
) -> Vec<Enqueue> {
    let mut chunk = Vec::new();
    let mut bytes = 0;
    while chunk.len() < CHUNK_JOBS
        && bytes < CHUNK_BYTES
        && let Some(job) = jobs.next()
    {
        let job = job.into_enqueue(queue);
        bytes += job.payload().len();
        chunk.push(job);
    }

    chunk
}

fn prepare(
    ledger: &Ledger,
    tags: &[String],
    first: u64,
    jobs: Vec<Enqueue>,
) -> Result<Vec<Prepared>> {
    let member = |number| Membership::new(ledger.id, Role::Member(number));

    (first..)
        .zip(jobs)
        .map(|(number, job)| {
            job.inheriting(tags)
                .prepare_as(&ledger.queue, member(number))
        })
        .collect()
}

/// Pushes members, and returns how many numbers they have used.
async fn push(ledger: &Ledger, first: u64, jobs: Vec<Prepared>) -> Result<u64> {
    let pushed = ledger.push(jobs).await?;

    let duplicates: Vec<_> = (first..)
        .zip(&pushed)
        .filter(|(_, pushed)| pushed.is_duplicate())
        .map(|(number, _)| End::new(Role::Member(number), Mark::Void))
        .collect();
    ledger.record(&duplicates, false).await?;

    Ok(pushed.len() as u64)
}
