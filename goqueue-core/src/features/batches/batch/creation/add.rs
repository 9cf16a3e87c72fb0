//! Members that add members.
//!
//! A new member is pushed first and counted afterwards, while the adding one keeps the batch open.
//! So a batch never waits for a job that was not stored. `records/mod.rs` explains the terms.

use std::{collections::BTreeSet, iter, ops::Deref, sync::Arc};

use futures_util::future::BoxFuture;

use super::{
    builder::{Chunks, next_chunk},
    definition::Definition,
    recognition::{Identity, forms_of},
};
use crate::{
    batch::{
        Batch,
        records::{
            additions::Addition,
            copies::Chosen,
            head::{CALLBACKS, Head, Kind},
            ledger::Ledger,
            marks::Mark,
            pages::FIRST_ADDED,
        },
        running::{advance::NO_REPAIR, member::Member},
    },
    context::JobContext,
    error::{Error, Result},
    job::{
        Envelope, JobError,
        membership::{JobCopy, Membership, Role},
    },
    journal::current_step,
    queue::{Enqueue, Enqueued, Form, IntoEnqueue, Prepared},
};

/// The batch of a running job, from [`JobContext::batch`]. Has all methods of [`Batch`] as well.
#[derive(Clone, Debug)]
pub struct CurrentBatch {
    batch: Batch,
    member: Arc<Member>,
    /// The running job.
    adder: Arc<Envelope>,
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
            adder: Arc::clone(self.envelope()),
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
    /// In a workflow, call this inside a [step](JobContext::step). When the step succeeds, the parts
    /// that only its earlier attempts have added are cancelled, and give no output. Outside of steps,
    /// the last attempt has to add all earlier parts again, or no later job gets their outputs.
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

        let run = self.adder.run();
        let (ledger, workflow) = match *role {
            Role::Member(_) => (&**ledger, head.parent.map(|(workflow, _)| workflow)),
            Role::Dependent(at) if at >= CALLBACKS => {
                let fan = added.fan.get_or_try_init(|| ledger.fan_out(head, at, run));
                (&**fan.await?, Some(ledger.id))
            }
            _ => return Err(Error::BatchClosed(self.id)),
        };

        let step = current_step();
        let latest = ledger.last_head().unwrap_or_default();
        let (identities, note) =
            (self.member).identify(&self.adder, step.as_deref(), &latest, &jobs)?;

        let prepare = |job, of| self.prepare(job, Membership { workflow, ..of });
        let note = workflow.map(|_| note);
        ledger.add(head, identities, jobs, prepare, note).await
    }

    /// Validates a new member, and gives it what it inherits.
    fn prepare(&self, job: Enqueue, of: Membership) -> Result<Prepared> {
        let Member { ledger, head, .. } = &*self.member;
        let defaults = head.defaults.as_deref();

        // Only the tags of the builder count towards the limit of a job.
        let is_default = |tag: &String| defaults.is_some_and(|own| own.tags.contains(tag));
        let declared = Vec::from_iter(head.tags.iter().filter(|tag| !is_default(tag)).cloned());
        let own = job.inheriting(&declared).prepare_as(&ledger.queue, of)?;

        let further = self.adder.tags.iter().filter(|tag| !declared.contains(tag));
        let further = Vec::from_iter(further.cloned());
        if further.is_empty() && defaults.is_none() && self.adder.run() == 0 {
            return Ok(own);
        }
        let Ok(mut job) = Envelope::decode(&own.job.body) else {
            return Ok(own);
        };

        job.join_rerun(self.adder.run());
        if let Some(defaults) = defaults {
            defaults.apply(&mut job, &self.adder.headers);
        }
        ledger
            .queue
            .prepare_inheriting(job, own.job.delay, &further)
    }
}

impl Ledger {
    /// Adds members for the creator of a batch with a key. Returns false if it is complete or
    /// cancelled already.
    pub(crate) async fn fill<T>(
        &self,
        keys: Vec<Identity>,
        jobs: Vec<T>,
        prepare: impl Fn(T, Membership) -> Result<Prepared>,
    ) -> Result<bool> {
        let head = self.update_head(Head::resume).await?;
        if head.is_sealed || head.cancelled_at.is_some() {
            return Ok(false);
        }

        match self.add(&head, keys, jobs, prepare, None).await {
            Err(Error::BatchClosed(_)) => Ok(false),
            added => added.map(|_| true),
        }
    }

    /// Adds the jobs whose keys are new. The token of a copy is its number in the batch. A fan-out
    /// gets the `note` of this call.
    async fn add<T>(
        &self,
        head: &Head,
        keys: Vec<Identity>,
        jobs: Vec<T>,
        prepare: impl Fn(T, Membership) -> Result<Prepared>,
        mut note: Option<Addition>,
    ) -> Result<Vec<Enqueued>> {
        let mut chosen = self.recognize(&keys).await?;

        let new = iter::zip(&keys, &chosen).filter(|(_, chosen)| chosen.is_none());
        let ask = (
            new.clone().count() as u64,
            forms_of(new.map(|(key, _)| key)),
        );
        let mut unused = self
            .numbering
            .submit(ask, |asks| self.take_numbers(asks))
            .await?..;

        let number = |one: &Option<Chosen>| one.map(|one| one.token).or_else(|| unused.next());
        let numbers = Vec::from_iter(chosen.iter().filter_map(number));
        let mut is_revived = false;
        if let Some(note) = &mut note {
            note.set_parts(&numbers);
            self.note_addition(note).await?;
            is_revived = self.revive(note, &mut chosen).await?;
        }

        let mut copies = Vec::new();
        let mut prepared = Vec::new();
        let all = iter::zip(keys, jobs).zip(&numbers).enumerate();
        for (at, ((Identity { key, .. }, job), &token)) in
            all.filter(|(at, _)| chosen[*at].is_none())
        {
            let copy = JobCopy { key, token };
            let membership = Membership {
                copy: Some(copy.clone()),
                ..Membership::new(self.id, Role::Member(token))
            };
            let job = prepare(job, membership)?;
            copies.push((at, copy, job.job.queue.clone()));
            prepared.push(job);
        }

        if is_revived {
            let jobs = prepared
                .iter()
                .map(|one| (one.job.queue.clone(), one.job.id));
            self.queue.forget_ends(&Vec::from_iter(jobs)).await?;
        }

        let mut places = Vec::new();
        let mut stored = Vec::new();
        let mut results = Vec::from_iter(
            chosen
                .iter()
                .map(|one| one.map(|one| Enqueued::Stored(one.job))),
        );
        let pushed = self.push(prepared).await?;
        for ((at, copy, queue), pushed) in copies.into_iter().zip(pushed) {
            let copy = match pushed {
                Enqueued::Stored(_) => Some(copy),
                _ => self.earlier_copy(copy.key, &queue, pushed.id()).await?,
            };
            results[at] = Some(pushed);
            if let Some(copy) = copy {
                places.push(at);
                stored.push((copy, pushed.id()));
            }
        }

        let firsts = self.choose(head.keeps_choices(), &stored).await?;
        for (at, first) in places.into_iter().zip(firsts) {
            (chosen[at], results[at]) = (Some(first), Some(Enqueued::Stored(first.job)));
        }

        let own = chosen.iter().flatten().map(|one| one.token).collect();
        self.enlisting
            .submit(own, |lists| self.enlist(head, lists))
            .await?;

        // A part that another copy or a twin stands for counts as that one.
        let results = Vec::from_iter(results.into_iter().flatten());
        let part = |(result, number): (&Enqueued, &u64)| match self.id.role_of(result.id()) {
            Some(Role::Member(other @ FIRST_ADDED..)) => other,
            _ => *number,
        };
        let parts = Vec::from_iter(iter::zip(&results, &numbers).map(part));
        if let Some(note) = note.as_mut().filter(|_| parts != numbers) {
            note.set_parts(&parts);
            self.note_addition(note).await?;
        }
        Ok(results)
    }

    /// Takes the parts out of `chosen` that have to be pushed again: those from an earlier run of the
    /// workflow, and those that were dropped. Returns whether there are any.
    async fn revive(&self, note: &Addition, chosen: &mut [Option<Chosen>]) -> Result<bool> {
        let head = self.last_head().unwrap_or_default();
        if !head.is_added_again {
            return Ok(false);
        }

        let mut parts = Vec::from_iter(note.parts().chain([note.adder]));
        let mut marks = self.marks_among(&parts).await?;
        if marks.pop() == Some(Mark::Void) || head.run != note.run {
            // The job that adds them no longer counts itself.
            return Err(Error::BatchClosed(self.id));
        }

        parts.clear();
        for (chosen, mark) in iter::zip(chosen, marks) {
            let is_gone = mark == Mark::Void || (mark == Mark::Unset && head.run > 0);
            parts.extend(chosen.take_if(|_| is_gone).map(|one| one.token));
        }

        let unset = |mark| {
            if mark == Mark::Void {
                Mark::Unset
            } else {
                mark
            }
        };
        self.reset_marks(&head, &parts, unset).await?;
        Ok(!parts.is_empty())
    }

    /// Reserves a range of new member numbers for each count, and notes the forms of those members.
    /// Returns the start of each range.
    async fn take_numbers(&self, asks: Vec<(u64, BTreeSet<Form>)>) -> Result<Vec<u64>> {
        const MAX_FORMS: usize = 16;

        let (counts, forms): (Vec<_>, Vec<_>) = asks.into_iter().unzip();
        let all: u64 = counts.iter().sum();
        let take = |head: &mut Head| {
            head.added += all;
            for form in forms.iter().flatten() {
                if head.forms.len() < MAX_FORMS {
                    head.forms.insert(form.clone());
                }
            }
        };

        let head = self.change_head(take).await?;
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

    /// Gives a job of this workflow a batch, with the job as its first member. `run` is that of the
    /// job.
    async fn fan_out(&self, head: &Head, at: usize, run: u32) -> Result<Box<Self>> {
        let fan = Box::new(self.fan(at));
        if let Some(earlier) = fan.head().await? {
            if earlier.run < run {
                fan.reset_fan(&earlier, run, head.keeps_parts(at)).await?;
            }
        } else {
            let job = self.graph().await?.0.get(at - CALLBACKS);
            let head = Head {
                name: format!("{}: {}", head.name, job.map_or("", |job| &job.name)),
                deadline: head.patience(),
                keep: head.keep,
                tags: head.tags.clone(),
                defaults: head.defaults.clone(),
                parent: Some((self.id, at)),
                run,
                initial: 1,
                is_sealed: true,
                queues: job.map(|job| BTreeSet::from([job.queue.clone()])),
                ..Head::default()
            };
            fan.create(Definition::new(head)).await?;
        }

        let is_current = |head: &Head| head.is_current(Role::Dependent(at), run);
        let mark = |head: &mut Head| {
            if !is_current(head) {
                return;
            }
            for from in [Mark::Released, Mark::Queued, Mark::Dead] {
                head.dependents.change(at, from, Mark::FannedOut);
            }
            head.has_fans |= head.dependents.get(at).has_fanned_out();
        };

        match self.advance(NO_REPAIR, mark).await? {
            Some(head) if is_current(&head) && head.dependents.get(at).has_fanned_out() => {
                self.cancel_fans(&head).await?;
                Ok(fan)
            }
            _ => Err(Error::BatchClosed(fan.id)),
        }
    }
}
