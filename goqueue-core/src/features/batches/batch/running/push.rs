//! Pushes the jobs of a batch. A job only counts as a duplicate if the holder of its unique key
//! does the work instead.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures_util::future::BoxFuture;
use tokio::time::{Instant, sleep};

use super::decision::Claim;
use crate::{
    batch::{
        BatchId,
        creation::definition::StoredJob,
        records::{head::Head, ledger::Ledger, marks::Mark},
    },
    driver::Removal,
    ending::{Cause, Ends, Intention, Ties},
    error::Result,
    job::{Envelope, JobId, membership::Role},
    queue::{Enqueued, Prepared},
    system::random_number,
};

/// How long to wait for the key of a running job of a cancelled batch, and the pause between two
/// tries.
const STOPPING: Duration = Duration::from_secs(3);
const PAUSE: Duration = Duration::from_millis(250);
/// How many holders of the keys of members are looked up in vain per push. Each lookup may read a
/// whole queue.
const VAIN_LOOKUPS: usize = 2;

/// A job whose unique key is taken.
struct Duplicate {
    /// Its position among the jobs of the push.
    at: usize,
    job: Envelope,
    role: Role,
    delay: Duration,
    holder: JobId,
}

/// What to do with a job whose unique key is taken.
enum Next {
    StayDuplicate,
    Push,
    PushLater,
    PushWithoutKey,
    /// With a key that only jobs of this batch have, so that they still are duplicates of each
    /// other.
    PushWithOwnKey,
}

/// What one push has learned about holders.
#[derive(Default)]
struct Holders {
    heads: BTreeMap<BatchId, Option<Head>>,
    vain_lookups: usize,
    /// How often jobs were pushed again.
    round: u32,
    /// The holders that were in no queue, each with the round in which that was seen. If such a job
    /// still has its key in a later round, that is due to `unique_for`.
    gone: BTreeMap<JobId, u32>,
    /// The holders that were removed. Their listeners are told once their keys are taken.
    removed: Vec<Intention>,
}

impl Holders {
    /// Notes that a holder is in no queue. Returns whether no push has followed since that was
    /// first seen.
    fn has_just_gone(&mut self, holder: JobId) -> bool {
        *self.gone.entry(holder).or_insert(self.round) == self.round
    }
}

impl Ledger {
    /// Stores jobs of this batch in order. After an error, any of them may be stored.
    ///
    /// Boxed, since the compiler copies an `async fn` into each part of the program that awaits it.
    pub(crate) fn push(&self, jobs: Vec<Prepared>) -> BoxFuture<'_, Result<Vec<Enqueued>>> {
        Box::pin(self.push_and_judge(jobs))
    }

    async fn push_and_judge(&self, jobs: Vec<Prepared>) -> Result<Vec<Enqueued>> {
        let wait = jobs.iter().map(|one| one.job.delay).max();
        self.plan(wait.unwrap_or_default(), |head| head.note_jobs(&jobs))
            .await?;

        let unique = jobs
            .iter()
            .enumerate()
            .filter(|(_, one)| one.job.unique.is_some());
        let unique: Vec<_> = unique.map(|(at, one)| (at, one.job.clone())).collect();
        let mut results = self.queue.push_all(jobs).await?;

        let duplicates = unique.into_iter().filter_map(|(at, new)| {
            // An earlier copy may hold the key.
            let holder = Some(results[at].id()).filter(|holder| *holder != new.id)?;
            let job = Envelope::decode(&new.body).ok()?;
            let role = job.batch.as_ref()?.role;
            let delay = new.delay;
            Some(Duplicate {
                at,
                job,
                role,
                delay,
                holder,
            })
        });
        let mut duplicates: Vec<_> = duplicates.collect();

        let mut holders = Holders::default();
        let began = Instant::now();
        while !duplicates.is_empty() {
            self.read_heads(&duplicates, &mut holders).await?;

            let mut again = Vec::new();
            let mut prepared = Vec::new();
            let mut waits = false;
            for mut one in duplicates {
                match self.judge(&one, &mut holders).await? {
                    Next::StayDuplicate => continue,
                    Next::Push => {}
                    Next::PushLater if began.elapsed() < STOPPING => waits = true,
                    Next::PushLater | Next::PushWithOwnKey => {
                        one.job.unique_key = one.job.unique_key.map(|key| self.id.own_key(&key));
                    }
                    Next::PushWithoutKey => {
                        (one.job.unique_key, one.job.unique_for) = (None, None);
                    }
                }
                prepared.push(self.queue.prepare_again(one.job.clone(), one.delay)?);
                again.push(one);
            }

            if waits {
                sleep(PAUSE).await;
            }
            for (one, pushed) in again.iter_mut().zip(self.queue.push_all(prepared).await?) {
                (results[one.at], one.holder) = (pushed, pushed.id());
            }

            again.retain(|one| one.holder != one.job.id);
            (duplicates, holders.round) = (again, holders.round + 1);
            for intention in std::mem::take(&mut holders.removed) {
                intention.tell().await?;
            }
        }

        Ok(results)
    }

    /// Replaces `holders.heads` with the current heads to which the ids of the holders lead, for
    /// `judge`.
    async fn read_heads(&self, duplicates: &[Duplicate], holders: &mut Holders) -> Result<()> {
        let ids = duplicates
            .iter()
            .filter_map(|one| BatchId::of_job(one.holder));
        let ids = BTreeSet::from_iter(ids.map(|(id, _)| id));

        let keys: Vec<_> = ids.iter().map(|id| self.other(*id).head_key()).collect();
        let heads = self.store()?.get_all(&keys).await?;
        holders.heads = ids.into_iter().zip(heads).collect();
        Ok(())
    }

    /// Decides what to do with a job whose unique key is taken. Removes the holder if the job is to
    /// take its place.
    async fn judge(&self, one: &Duplicate, holders: &mut Holders) -> Result<Next> {
        let is_member = matches!(one.role, Role::Member(_));
        let is_known = |(id, _): &(BatchId, Role)| matches!(holders.heads.get(id), Some(Some(_)));
        let mut owner = BatchId::of_job(one.holder).filter(is_known);
        let looks_up = owner.is_none() && (!is_member || holders.vain_lookups < VAIN_LOOKUPS);

        if looks_up {
            holders.vain_lookups += 1;
            let Some(info) = self.look_up(&one.job.queue, one.holder).await? else {
                let is_new = !is_member && holders.has_just_gone(one.holder);
                return Ok(if is_new {
                    Next::Push
                } else {
                    Next::StayDuplicate
                });
            };
            let of = Envelope::decode(&info.body).ok().and_then(|job| job.batch);
            owner = of.map(|of| (of.id, of.role));
        }
        let Some((id, role)) = owner else {
            return Ok(Next::StayDuplicate);
        };

        let ledger = self.other(id);
        let head = match holders.heads.get(&id) {
            Some(head) => head.clone(),
            None => ledger.head().await?.as_deref().cloned(),
        };
        holders.heads.insert(id, head.clone());
        let Some(head) = head else {
            return Ok(Next::StayDuplicate);
        };

        let cause = match head.claim((id, role), (self.id, one.role)) {
            Claim::RemoveHolder(cause) => cause,
            Claim::DropKey => return Ok(Next::PushWithoutKey),
            Claim::DropKeyIfHolderHasEnded
                if ledger.mark_of_job(&head, role).await?.has_ended() =>
            {
                return Ok(Next::PushWithoutKey);
            }
            _ => return Ok(Next::StayDuplicate),
        };
        let is_cancelled = cause == Cause::BatchCancelled;
        holders.vain_lookups -= usize::from(looks_up);

        let found = self.look_up(&one.job.queue, one.holder).await?;
        let ends = Ends::new(
            &one.job.queue,
            cause,
            Vec::from_iter(found.as_ref().map(Ties::of_listed)),
        );
        let mut intention = Intention::store(&self.queue, ends).await?;
        let removal = intention.remove().await?.pop().unwrap_or(Removal::Missing);
        holders.removed.push(intention);
        if let Removal::Removed(_) = removal {
            return Ok(Next::Push);
        }

        let mark = ledger.mark_of_job(&head, role).await?;
        Ok(match removal {
            _ if mark == Mark::Succeeded => Next::StayDuplicate,
            Removal::Running if is_cancelled || !ledger.spare(role).await? => Next::PushLater,
            Removal::Missing if holders.has_just_gone(one.holder) => Next::Push,
            Removal::Missing if is_cancelled => Next::PushWithOwnKey,
            _ => Next::StayDuplicate,
        })
    }

    /// Keeps a member from being cancelled if the creation of this batch fails. Returns whether
    /// that is certain.
    async fn spare(&self, role: Role) -> Result<bool> {
        let head = self.update_head(|head| head.spare(role)).await?;
        Ok(head.is_safe(role))
    }

    /// Pushes a new copy of each job, and returns whether it is queued or void.
    pub(crate) async fn push_stored(&self, jobs: Vec<StoredJob>) -> Result<Vec<Mark>> {
        let mut own = Vec::new();
        let mut prepared = Vec::new();
        for mut job in jobs {
            let of = job.envelope.batch.as_mut();
            if let Some(copy) = of.and_then(|of| of.copy.as_mut()) {
                copy.token = random_number();
            }

            let role = job.envelope.batch.as_ref().map(|of| of.role);
            let is_dependent = matches!(role, Some(Role::Dependent(_)));
            own.push((
                job.envelope.id,
                is_dependent.then(|| job.envelope.name.clone()),
            ));
            prepared.push(self.prepare_stored(job)?);
        }

        let mut marks = Vec::with_capacity(own.len());
        for (pushed, (id, dependent)) in self.push(prepared).await?.into_iter().zip(own) {
            let holder = pushed.id();
            if let Some(name) = dependent.filter(|_| holder != id) {
                tracing::warn!(
                    batch = %self.id, job = %id, name, %holder,
                    "a callback or a job of a workflow does not run: it is a duplicate of another job"
                );
            }
            marks.push(if holder == id {
                Mark::Queued
            } else {
                Mark::Void
            });
        }

        Ok(marks)
    }

    pub(crate) fn prepare_stored(&self, job: StoredJob) -> Result<Prepared> {
        let StoredJob {
            mut envelope,
            mut delay,
            has_fixed_time,
        } = job;

        let defined_at = std::mem::replace(&mut envelope.enqueued_at, self.queue.now_millis());
        let was_due = i128::from(defined_at) + i128::from(delay);
        if has_fixed_time {
            // One more millisecond, since both times are rounded.
            delay = delay
                .saturating_add(defined_at + 1)
                .saturating_sub(envelope.enqueued_at);
        }

        let due = i128::from(envelope.enqueued_at) + i128::from(delay);
        crate::queue::postpone_expiry(&mut envelope.headers, due - was_due);
        self.queue
            .prepare_again(envelope, Duration::from_millis(delay))
    }
}
