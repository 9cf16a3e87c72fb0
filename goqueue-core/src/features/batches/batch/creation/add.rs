//! Members that add members.
//!
//! A new member is pushed first and counted afterwards, while the adding one keeps the batch open.
//! So a batch never waits for a job that was not stored. `records/mod.rs` explains the terms.

use std::{
    collections::{BTreeSet, HashMap},
    ops::Deref,
    sync::Arc,
};

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::OnceCell;

use super::{
    builder::{Chunks, next_chunk},
    definition::Definition,
};
use crate::{
    batch::{
        Batch,
        records::{
            head::{CALLBACKS, Head, Kind},
            ledger::Ledger,
            marks::Mark,
            pages::{FAN_PARENT, FIRST_ADDED},
        },
        running::{advance::NO_REPAIR, member::Member},
    },
    codec::Codecs,
    context::JobContext,
    error::{Error, Result},
    job::{
        Envelope, JobError,
        membership::{JobCopy, Membership, Role},
    },
    queue::{Enqueue, Enqueued, IntoEnqueue, Prepared},
};

/// In a batch with a key, the prefix of the copy keys of the creator's members. Other prefixes are
/// numbers of members, so none equals it.
pub(crate) const CREATOR: &str = "key-";

/// The batch of a running job, from [`JobContext::batch`]. Has all methods of [`Batch`] as well.
#[derive(Clone, Debug)]
pub struct CurrentBatch {
    batch: Batch,
    member: Arc<Member>,
    /// The labels of the payload of the running job, which are the same in each attempt.
    labels: String,
    /// The tags of the running job that its batch lacks.
    tags: Vec<String>,
    /// How often the job has started afresh.
    restarts: u32,
}

/// What one run has added.
#[derive(Debug, Default)]
pub(crate) struct Added {
    /// How many jobs had each fingerprint.
    seen: Mutex<HashMap<u64, u64>>,
    /// The batch of a job of a workflow.
    fan: OnceCell<Box<Ledger>>,
}

impl Added {
    /// Forgets what was added, since the handler is called again in the same run.
    pub(crate) fn restart(&self) {
        self.seen.lock().clear();
    }

    /// Returns the copy keys of the next jobs. A key depends on the job's content and not on its
    /// position, since a retry may add the jobs in another order.
    ///
    /// The keys are readable, so the codecs that `labels` names hide the fingerprints. Every
    /// repetition has to pass the same labels, whichever key encrypts its jobs.
    pub(crate) fn keys(
        &self,
        prefix: &str,
        fingerprints: impl IntoIterator<Item = u64>,
        codecs: &Codecs,
        labels: &str,
    ) -> Result<Vec<String>> {
        let key = |fingerprint| {
            let hash = codecs
                .keyed_hash(labels, fingerprint)
                .map_err(|error| Error::Codec {
                    action: "recognize the jobs of an earlier call".into(),
                    source: error.into(),
                })?;

            let mut seen = self.seen.lock();
            let nth = seen.entry(hash).or_default();
            *nth += 1;
            Ok(format!("{prefix}{hash:x}-{nth}"))
        };

        fingerprints.into_iter().map(key).collect()
    }
}

impl JobContext {
    /// Returns the batch of this member or callback. For a job of a workflow that is a batch of its
    /// own, which exists once the job adds to it. Later jobs of the workflow wait for all of it.
    ///
    /// # Errors
    /// A permanent error if the job belongs to no batch or workflow.
    pub fn batch(&self) -> Result<CurrentBatch, JobError> {
        let member = self.running().member().ok_or_else(|| {
            JobError::permanent("this job belongs to no batch, or its batch is no longer kept")
        })?;
        let (id, kind) = match member.role {
            Role::Dependent(at) if at >= CALLBACKS => (member.ledger.fan(at).id, Kind::Batch),
            _ => (member.ledger.id, member.head.kind),
        };

        Ok(CurrentBatch {
            batch: Batch {
                queue: self.queue_handle().clone(),
                id,
                kind,
            },
            member: Arc::clone(member),
            labels: self.envelope().labels().into(),
            restarts: self.envelope().restarts,
            tags: Vec::from_iter(
                self.tags()
                    .iter()
                    .filter(|tag| !member.head.tags.contains(tag))
                    .cloned(),
            ),
        })
    }
}

impl Deref for CurrentBatch {
    type Target = Batch;

    fn deref(&self) -> &Batch {
        &self.batch
    }
}

impl CurrentBatch {
    /// Adds a member. If an earlier attempt of this job has added one with the same name, queue and
    /// payload, returns that one instead. It inherits the tags of this job.
    ///
    /// Equal jobs that one run adds are numbered in the order of the calls. So do not add equal
    /// jobs from different steps: a retry skips the finished step, and the job of the next step
    /// would be taken for the first.
    ///
    /// # Errors
    /// As for [`Queue::enqueue`](crate::Queue::enqueue), and [`Error::BatchClosed`] in a callback
    /// or a cancelled batch.
    pub async fn enqueue(&self, job: impl IntoEnqueue) -> Result<Enqueued> {
        Ok(self.add(vec![job.into_enqueue(&self.queue)]).await?[0])
    }

    /// Adds any number of members, in few calls.
    ///
    /// # Errors
    /// As for [`enqueue`](Self::enqueue). The next attempt adds those that are missing.
    pub fn enqueue_all<'a>(
        &'a self,
        jobs: impl IntoIterator<Item: IntoEnqueue, IntoIter: Send + 'a>,
    ) -> BoxFuture<'a, Result<Vec<Enqueued>>> {
        let mut jobs = jobs.into_iter().fuse();
        self.add_chunks(Box::new(move |queue| next_chunk(queue, &mut jobs)))
    }

    fn add_chunks<'a>(
        &'a self,
        mut next_chunk: Chunks<'a>,
    ) -> BoxFuture<'a, Result<Vec<Enqueued>>> {
        Box::pin(async move {
            let mut results = Vec::new();
            loop {
                let chunk = next_chunk(&self.queue);
                if chunk.is_empty() {
                    return Ok(results);
                }
                results.extend(self.add(chunk).await?);
            }
        })
    }

    async fn add(&self, jobs: Vec<Enqueue>) -> Result<Vec<Enqueued>> {
        let Member {
            ledger,
            head,
            added,
            role,
            ..
        } = &*self.member;
        let (ledger, parent) = match *role {
            Role::Member(number) => (&**ledger, number),
            Role::Dependent(at) if at >= CALLBACKS => (
                &**added
                    .fan
                    .get_or_try_init(|| ledger.fan_out(head, at))
                    .await?,
                FAN_PARENT,
            ),
            _ => return Err(Error::BatchClosed(self.id)),
        };

        let prefix = match self.restarts {
            0 => format!("{parent:x}-"),
            restarts => format!("{parent:x}.{restarts:x}-"),
        };
        let fingerprints = jobs.iter().map(Enqueue::fingerprint);
        let keys = added.keys(&prefix, fingerprints, self.queue.codecs(), &self.labels)?;

        let prepare = |job: Enqueue, of| {
            let own = job.inheriting(&head.tags).prepare_as(&ledger.queue, of)?;
            match self
                .tags
                .first()
                .and_then(|_| Envelope::decode(&own.job.body).ok())
            {
                Some(job) => ledger
                    .queue
                    .prepare_inheriting(job, own.job.delay, &self.tags),
                None => Ok(own),
            }
        };

        ledger.add(head, keys, jobs, prepare).await
    }
}

impl Ledger {
    /// Adds members for the creator of a batch with a key. Returns false if it is complete or
    /// cancelled already.
    pub(crate) async fn fill<T>(
        &self,
        keys: Vec<String>,
        jobs: Vec<T>,
        prepare: impl Fn(T, Membership) -> Result<Prepared>,
    ) -> Result<bool> {
        let head = self.update_head(Head::resume).await?;
        if head.is_sealed || head.cancelled_at.is_some() {
            return Ok(false);
        }

        match self.add(&head, keys, jobs, prepare).await {
            Err(Error::BatchClosed(_)) => Ok(false),
            added => added.map(|_| true),
        }
    }

    /// Adds the jobs whose keys are new. The token of a copy is its number in the batch.
    async fn add<T>(
        &self,
        head: &Head,
        keys: Vec<String>,
        jobs: Vec<T>,
        prepare: impl Fn(T, Membership) -> Result<Prepared>,
    ) -> Result<Vec<Enqueued>> {
        let mut chosen = self.chosen(&keys).await?;
        let mut new: Vec<_> = keys.into_iter().zip(jobs).enumerate().collect();
        new.retain(|(at, _)| chosen[*at].is_none());

        let first = self
            .numbering
            .submit(new.len() as u64, |counts| self.take_numbers(counts))
            .await?;

        let mut copies = Vec::new();
        let mut prepared = Vec::new();
        for (token, (at, (key, job))) in (first..).zip(new) {
            let copy = JobCopy { key, token };
            let membership = Membership {
                id: self.id,
                role: Role::Member(token),
                copy: Some(copy.clone()),
                has_key: false,
            };
            let job = prepare(job, membership)?;
            copies.push((at, copy, job.job.queue.clone()));
            prepared.push(job);
        }

        let mut places = Vec::new();
        let mut stored = Vec::new();
        let mut duplicates = Vec::new();
        let pushed = self.push(prepared).await?;
        for ((at, copy, queue), pushed) in copies.into_iter().zip(pushed) {
            let copy = match pushed {
                Enqueued::Stored(_) => Some(copy),
                _ => self.earlier_copy(copy.key, &queue, pushed.id()).await?,
            };
            if let Some(copy) = copy {
                places.push(at);
                stored.push((copy, pushed.id()));
            } else {
                duplicates.push(pushed);
            }
        }

        let firsts = self.choose(head.keeps_choices(), &stored).await?;
        for (at, first) in places.into_iter().zip(firsts) {
            chosen[at] = Some(first);
        }

        let numbers = chosen.iter().flatten().map(|one| one.token).collect();
        self.enlisting
            .submit(numbers, |lists| self.enlist(head, lists))
            .await?;

        let mut duplicates = duplicates.into_iter();
        let results = chosen
            .into_iter()
            .map(|one| one.map(|one| Enqueued::Stored(one.job)));
        Ok(results
            .filter_map(|stored| stored.or_else(|| duplicates.next()))
            .collect())
    }

    /// Reserves a range of new member numbers for each count, and returns the start of each range.
    async fn take_numbers(&self, counts: Vec<u64>) -> Result<Vec<u64>> {
        let all: u64 = counts.iter().sum();
        let head = self.change_head(|head| head.added += all).await?;
        if head.is_final() {
            return Err(Error::BatchClosed(self.id));
        }

        let mut next = FIRST_ADDED + head.added - all;
        let first = |count| {
            next += count;
            next - count
        };
        Ok(counts.into_iter().map(first).collect())
    }

    /// Marks added members as queued, so that the batch waits for them. Each list has the member
    /// numbers of one caller.
    async fn enlist(&self, head: &Head, lists: Vec<Vec<u64>>) -> Result<Vec<()>> {
        let marks: Vec<_> = lists
            .iter()
            .flatten()
            .map(|number| (*number, Mark::Queued))
            .collect();

        self.mark(head, &marks).await?;
        Ok(vec![(); lists.len()])
    }

    /// Gives a job of this workflow a batch, with the job as its first member.
    async fn fan_out(&self, head: &Head, at: usize) -> Result<Box<Self>> {
        let fan = Box::new(self.fan(at));
        if fan.head().await?.is_none() {
            let job = self.graph().await?.0.get(at - CALLBACKS);
            let head = Head {
                name: format!("{}: {}", head.name, job.map_or("", |job| &job.name)),
                deadline: head.patience(),
                keep: head.keep,
                tags: head.tags.clone(),
                parent: Some((self.id, at)),
                initial: 1,
                is_sealed: true,
                queues: job.map(|job| BTreeSet::from([job.queue.clone()])),
                ..Head::default()
            };
            fan.create(Definition::new(head)).await?;
        }

        let mark = |head: &mut Head| {
            for from in [Mark::Released, Mark::Queued, Mark::Dead] {
                head.dependents.change(at, from, Mark::FannedOut);
            }
            head.has_fans |= head.dependents.get(at).has_fanned_out();
        };

        match self.advance(NO_REPAIR, mark).await? {
            Some(head) if head.dependents.get(at).has_fanned_out() => {
                self.cancel_fans(&head).await?;
                Ok(fan)
            }
            _ => Err(Error::BatchClosed(fan.id)),
        }
    }
}
