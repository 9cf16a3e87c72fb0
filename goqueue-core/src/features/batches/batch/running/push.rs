//! Pushes the jobs of a batch. A job only counts as a duplicate if it is a member, and another
//! member has its unique key. Any other job waits until its key is free (`unique/awaiting.rs`).

use std::{collections::BTreeSet, time::Duration};

use futures_util::future::BoxFuture;

use crate::{
    batch::{
        creation::definition::StoredJob,
        records::{head::Head, ledger::Ledger, marks::Mark},
    },
    error::Result,
    job::{Envelope, JobId, membership::Role},
    queue::{Enqueued, Prepared},
    system::random_number,
};

/// What to do with a job whose unique key is taken.
enum Next {
    /// The holder is an earlier copy of the job, or another member that does its work.
    Nothing,
    /// The holder belongs to the same batch, so the job runs in spite of it.
    IgnoreKey,
    Wait,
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
            .map(|one| one.job.unique.as_ref().map(|_| one.job.clone()));
        let unique = Vec::from_iter(unique);
        let mut results = self.queue.push_all(jobs).await?;
        if !results.iter().any(Enqueued::is_duplicate) {
            return Ok(results);
        }

        let head = self.head().await?.unwrap_or_default();
        let stored = results.iter().filter(|result| !result.is_duplicate());
        let stored = BTreeSet::from_iter(stored.map(|result| result.id()));

        let mut places = Vec::new();
        let mut again = Vec::new();
        for (at, new) in unique.into_iter().enumerate() {
            let (Some(new), Enqueued::Duplicate(holder)) = (new, results[at]) else {
                continue;
            };
            let Ok(mut job) = Envelope::decode(&new.body) else {
                continue;
            };
            let role = job.batch.as_ref().map_or(Role::Start, |of| of.role);

            // Members with the same key stay one, by a key that only they have.
            let own_key = job
                .unique_key
                .as_ref()
                .filter(|_| matches!(role, Role::Member(_)));
            let own_key = own_key.map(|key| self.id.own_key(&format!("{key} {}", head.run)));

            match self.judge(&head, (job.id, role), holder, &stored).await? {
                Next::Nothing => continue,
                Next::IgnoreKey => job.unique_for = None,
                Next::Wait => job.await_key(None),
            }
            job.unique_key = own_key;
            places.push(at);
            again.push(self.queue.prepare_again(job, new.delay)?);
        }

        for (at, pushed) in places.into_iter().zip(self.queue.push_all(again).await?) {
            results[at] = pushed;
        }
        Ok(results)
    }

    /// Decides what to do with a job whose unique key is taken. `stored` are the jobs that the same
    /// call has stored.
    async fn judge(
        &self,
        head: &Head,
        (job, role): (JobId, Role),
        holder: JobId,
        stored: &BTreeSet<JobId>,
    ) -> Result<Next> {
        // After a rerun, or a retry that has added parts, the holder may be a job of an earlier run, or a part that no longer counts.
        let may_be_former = head.run > 0 || head.is_added_again;
        let ignores = |ignores, otherwise| if ignores { Next::IgnoreKey } else { otherwise };

        Ok(match (role, self.id.role_of(holder)) {
            _ if holder == job => ignores(may_be_former, Next::Nothing),
            (_, None) => Next::Wait,
            (Role::Member(_), Some(Role::Member(other))) => {
                let is_former = may_be_former
                    && !stored.contains(&holder)
                    && matches!(self.mark_of(other).await?, Mark::Unset | Mark::Void);
                ignores(is_former, Next::Nothing)
            }
            (_, Some(other)) if role.is_callback() || other.is_callback() => Next::IgnoreKey,
            // A job that has ended keeps its key until what has waited for it is pushed.
            (_, Some(other)) => {
                ignores(self.mark_of_job(head, other).await?.has_ended(), Next::Wait)
            }
        })
    }

    /// Pushes a new copy of each job, and returns whether it is queued or a duplicate.
    pub(crate) async fn push_stored(&self, jobs: Vec<StoredJob>) -> Result<Vec<Mark>> {
        let mut ids = Vec::new();
        let mut prepared = Vec::new();
        for mut job in jobs {
            let of = job.envelope.batch.as_mut();
            if let Some(copy) = of.and_then(|of| of.copy.as_mut()) {
                copy.token = random_number();
            }
            ids.push(job.envelope.id);
            prepared.push(self.prepare_stored(job)?);
        }

        let pushed = self.push(prepared).await?.into_iter().zip(ids);
        let mark = |(pushed, id): (Enqueued, _)| {
            if pushed.id() == id {
                Mark::Queued
            } else {
                Mark::Void
            }
        };
        Ok(pushed.map(mark).collect())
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
