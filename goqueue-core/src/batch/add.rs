//! Members that add members.
//!
//! A new member is pushed first and counted afterwards, while the adding one keeps the batch open. So a batch never waits
//! for a job that was not stored.

use std::{collections::HashMap, ops::Deref, sync::Arc};

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::OnceCell;

use super::{
    Batch,
    builder::next_chunk,
    definition::Definition,
    head::{CALLBACKS, Head, Kind},
    ledger::Ledger,
    marks::Mark,
    member::Member,
    pages::FIRST_ADDED,
};
use crate::{
    context::JobContext,
    error::{Error, Result},
    job::{
        JobError,
        membership::{JobCopy, Membership, Role},
    },
    queue::{Enqueue, Enqueued, IntoEnqueue},
};

/// The batch of a running job, from [`JobContext::batch`]. Has all methods of [`Batch`] as well.
#[derive(Clone, Debug)]
pub struct CurrentBatch {
    batch: Batch,
    member: Arc<Member>,
}

/// What one run has added.
#[derive(Debug, Default)]
pub(super) struct Added {
    /// How many jobs had each fingerprint.
    seen: Mutex<HashMap<u64, u64>>,
    /// The batch of a job of a workflow.
    fan: OnceCell<Box<Ledger>>,
}

impl JobContext {
    /// Returns the batch of this member or callback. For a job of a workflow that is a batch of its own, which exists
    /// once the job adds to it. Later jobs of the workflow wait for all of it.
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
    /// Adds a member. If an earlier attempt of this job has added one with the same name, queue and payload, returns that
    /// one instead.
    ///
    /// # Errors
    /// As for [`Queue::enqueue`](crate::Queue::enqueue), and [`Error::BatchClosed`] in a callback or a cancelled batch.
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
        let (mut jobs, mut results) = (jobs.into_iter().fuse(), Vec::new());
        Box::pin(async move {
            loop {
                let chunk = next_chunk(&self.queue, &mut jobs);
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
                0,
            ),
            _ => return Err(Error::BatchClosed(self.id)),
        };
        // By content, not by position: an attempt that adds in another order must lose nothing.
        let key = |job: &Enqueue| {
            let (fingerprint, mut seen) = (job.fingerprint(), added.seen.lock());
            let nth = seen.entry(fingerprint).or_default();
            *nth += 1;
            format!("{parent:x}-{fingerprint:x}-{nth}")
        };
        let keys = jobs.iter().map(key).collect();
        ledger.add(head, keys, jobs).await
    }
}

impl Ledger {
    /// Adds the jobs whose keys are new. The token of a copy is its number in the batch.
    async fn add(
        &self,
        head: &Head,
        keys: Vec<String>,
        jobs: Vec<Enqueue>,
    ) -> Result<Vec<Enqueued>> {
        let mut chosen = self.chosen(&keys).await?;
        let mut new: Vec<_> = keys.into_iter().zip(jobs).enumerate().collect();
        new.retain(|(at, _)| chosen[*at].is_none());
        let first = self
            .numbering
            .submit(new.len() as u64, |counts| self.take_numbers(counts))
            .await?;
        let (mut copies, mut prepared) = (Vec::new(), Vec::new());
        for (token, (at, (key, job))) in (first..).zip(new) {
            let copy = JobCopy { key, token };
            let membership = Membership {
                id: self.id,
                role: Role::Member(token),
                copy: Some(copy.clone()),
            };
            let job = job.prepare_as(&self.queue, membership)?;
            copies.push((at, copy, job.job.queue.clone()));
            prepared.push(job);
        }
        let (mut places, mut stored, mut duplicates) = (Vec::new(), Vec::new(), Vec::new());
        let pushed = self.queue.push_all(prepared).await?;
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
        for (at, first) in places.into_iter().zip(self.choose(head, &stored).await?) {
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

    /// Returns the first of each count of new numbers.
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
            let job = self
                .graph()
                .await?
                .0
                .get(at - CALLBACKS)
                .map_or("", |node| &node.name);
            let head = Head {
                name: format!("{}: {job}", head.name),
                deadline: head.deadline,
                keep: head.keep,
                parent: Some((self.id, at)),
                initial: 1,
                is_sealed: true,
                ..Head::default()
            };
            fan.create(Definition::new(head)).await?;
        }
        let mark = |head: &mut Head| {
            for from in [Mark::Released, Mark::Queued, Mark::Dead] {
                head.dependents.change(at, from, Mark::FannedOut);
            }
        };
        match self.advance(false, mark).await? {
            Some(head) if head.dependents.get(at).has_fanned_out() => {
                self.cancel_fans(&head).await?;
                Ok(fan)
            }
            _ => Err(Error::BatchClosed(fan.id)),
        }
    }
}
