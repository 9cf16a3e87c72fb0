//! Decides which parts of a fan-out count, if a job adds its parts a second time.
//!
//! A retry may add the same parts in another form, or go on where the last attempt has stopped. No
//! hash of a payload tells these cases apart, so the steps of the job decide:
//!
//! - When a step succeeds, the parts that only its earlier attempts have added are *dropped*: they
//!   are cancelled, and give no output.
//! - Outside of steps, such parts stay. But no later job gets the outputs of the fan-out. The same
//!   holds if the last attempt of a step has added fewer parts than an earlier one: it has probably
//!   gone on from there.
//!
//! `records/additions.rs` has the notes on which this relies, and explains the terms.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{FutureExt, TryFutureExt, future::BoxFuture};
use parking_lot::Mutex;
use tokio::sync::OnceCell;
use uuid::Uuid;

use super::recognition::{Identity, Seen};
use crate::{
    batch::{
        records::{
            additions::{Addition, prefix_of},
            head::{CALLBACKS, Head},
            ledger::Ledger,
            marks::Mark,
            outputs::ADDED_AGAIN,
            pages::FAN_PARENT,
        },
        running::member::Member,
    },
    context::JobContext,
    error::Result,
    job::{Envelope, JobResult, membership::Role},
    queue::Enqueue,
    step::shown,
    system::{hash, ordered_uuid},
};

/// What a job has added since it has started on this worker.
#[derive(Debug, Default)]
pub(crate) struct Added {
    state: Mutex<State>,
    /// The batch of a job of a workflow.
    pub(super) fan: OnceCell<Box<Ledger>>,
}

#[derive(Debug, Default)]
struct State {
    /// By the name of the step. That of the code outside of steps is empty.
    attempts: BTreeMap<String, Attempt>,
    /// Numbers the equal jobs of all steps together. That gives the keys under which a build without
    /// these steps has added them.
    all: Seen,
    /// Whether a scope has had more than one attempt.
    is_repeated: bool,
}

/// The current attempt at a scope.
#[derive(Debug)]
struct Attempt {
    id: Uuid,
    calls: u32,
    seen: Seen,
}

impl Added {
    /// Forgets what was added, since the handler is called again in the same run.
    pub(crate) fn restart(&self) {
        let mut state = self.state.lock();
        *state = State {
            is_repeated: state.is_repeated || !state.attempts.is_empty(),
            ..State::default()
        };
    }
}

impl Member {
    /// Returns the member number of this job in the batch to which it adds.
    fn adder(&self) -> u64 {
        match self.role {
            Role::Member(number) => number,
            _ => FAN_PARENT,
        }
    }

    fn note(&self, job: &Envelope, step: &str, attempt: Uuid, nth: Option<u32>) -> Addition {
        let adder = self.adder();
        let restarts = job.own_restarts();
        Addition {
            adder,
            scope: format!("{}{restarts:x}-{:016x}", prefix_of(adder), hash_of(step)),
            run: job.run(),
            attempt,
            nth,
            ranges: Vec::new(),
        }
    }

    /// Returns how the batch with this head recognizes the jobs that `job` adds in a step, and the
    /// note for that call.
    pub(super) fn identify(
        &self,
        job: &Envelope,
        step: Option<&str>,
        head: &Head,
        jobs: &[Enqueue],
    ) -> Result<(Vec<Identity>, Addition)> {
        let step = step.map_or("", shown);
        let prefix = match job.own_restarts() {
            0 => format!("{:x}-", self.adder()),
            restarts => format!("{:x}.{restarts:x}-", self.adder()),
        };

        let State { attempts, all, .. } = &mut *self.added.state.lock();
        let adds_outside = attempts.contains_key("");
        let attempt = attempts.entry(step.into()).or_insert_with(|| Attempt {
            id: ordered_uuid(),
            calls: 0,
            seen: Seen::default(),
        });
        attempt.calls += 1;

        // The labels of the running job's payload are the same in each attempt.
        let codecs = self.ledger.queue.codecs();
        let identify =
            |seen: &mut Seen, prefix: &str| seen.identify(prefix, jobs, head, codecs, job.labels());

        let identities = if step.is_empty() {
            identify(&mut attempt.seen, &prefix)?
        } else {
            // Each step numbers equal jobs by itself, since a retry skips the finished steps.
            let in_step = format!("{prefix}{:x}-", hash_of(step));
            let mut identities = identify(&mut attempt.seen, &in_step)?;

            // An earlier build may have added them outside of the step, and old keys name no step.
            if !adds_outside {
                for (own, outside) in identities.iter_mut().zip(identify(all, &prefix)?) {
                    own.former_keys.push(outside.key);
                    own.former_keys.extend(outside.former_keys);
                }
            }
            identities
        };

        let note = self.note(job, step, attempt.id, Some(attempt.calls));
        Ok((identities, note))
    }

    /// Decides which parts count, when a step of `job` has succeeded. With an empty `step`, the job
    /// itself has succeeded. Returns `None` if no other attempt can have added parts.
    pub(crate) fn conclude_parts(
        &self,
        job: &Envelope,
        step: &str,
    ) -> Option<BoxFuture<'static, Result<()>>> {
        let (attempt, is_repeated) = {
            let state = self.added.state.lock();
            let attempt = state.attempts.get(step).map(|attempt| attempt.id);
            (attempt, state.is_repeated)
        };

        let (fan, may_have_others) = match self.role {
            Role::Dependent(at @ CALLBACKS..) => {
                let has_fanned_out = self.head.dependents.get(at).has_fanned_out();
                let is_rerun = job.run() > 0 && self.added.fan.initialized();
                (Some(at), has_fanned_out || is_rerun)
            }
            // No mark says whether a part has added parts in an earlier run. So it looks whenever it
            // may have run before, and whenever it has added some now.
            _ if self.is_of_fan() => {
                let may_have_run = self.is_repeated || self.head.has_failure || job.run() > 0;
                (None, may_have_run || attempt.is_some())
            }
            _ => return None,
        };

        if !may_have_others && !is_repeated {
            return None;
        }

        let success = self.note(job, step, attempt.unwrap_or_default(), None);
        let fan = fan.map_or_else(
            || self.ledger.other(self.ledger.id),
            |at| self.ledger.fan(at),
        );
        let is_step = !step.is_empty();
        Some(Box::pin(
            async move { fan.conclude(&success, is_step).await },
        ))
    }
}

impl JobContext {
    /// Begins an attempt at a step, which may add parts.
    pub(crate) fn begin_parts(&self, step: &str) {
        if let Some(member) = self.running().member() {
            let mut state = member.added.state.lock();
            state.is_repeated |= state.attempts.remove(step).is_some();
        }
    }

    /// Returns what is to be done about the parts of a step that has succeeded, before it is stored.
    pub(crate) fn conclude_parts<'a>(&'a self, step: &'a str) -> Option<BoxFuture<'a, JobResult>> {
        let conclude = self
            .running()
            .member()?
            .conclude_parts(self.envelope(), step)?;
        Some(conclude.err_into().boxed())
    }
}

fn hash_of(step: &str) -> u64 {
    hash(step.bytes().map(u64::from))
}

impl Ledger {
    /// Deals with the parts that only other attempts than the one with this `success` have added.
    /// At the end of a job, it looks at all scopes of that job. Safe to repeat.
    async fn conclude(&self, success: &Addition, is_step: bool) -> Result<()> {
        let mut own = match is_step {
            true => self.additions(&success.scope).await?,
            false => self.additions(&prefix_of(success.adder)).await?,
        };
        own.conclude(success);
        if own.counted(success.run).count() == own.0.len() {
            return Ok(());
        }

        let Some(head) = self.head().await?.filter(|head| head.run == success.run) else {
            return Ok(());
        };
        let left_out = Vec::from_iter(own.left_out(head.run));
        let marks = self.marks_among(&left_out).await?;
        let mut left_out = BTreeMap::from_iter(left_out.into_iter().zip(marks));

        // Another scope may have added them too.
        let mut all = Vec::new();
        if left_out.values().any(|mark| *mark != Mark::Void) {
            let mut notes = self.additions("").await?;
            notes.conclude(success);
            let of_all = notes.left_out(head.run);
            left_out.retain(|part, _| of_all.contains(part));
            all = notes.0;
        }

        // A part without a mark is from an earlier run of the workflow, or its call has failed.
        let is_added = |mark: &Mark| !matches!(mark, Mark::Unset | Mark::Void);
        let replaces = is_step && !own.has_more_than(success);
        let is_unclear = !replaces && left_out.values().any(is_added);
        left_out.retain(|_, mark| replaces || *mark == Mark::Unset);

        let note = |head: &mut Head| {
            head.is_added_again = true;
            head.displaced
                .extend(is_unclear.then(|| ADDED_AGAIN.into()));
        };
        let head = self.update_head(note).await?;

        // The parts that a dropped part has added go with it.
        let mut dropped = BTreeSet::from_iter(left_out.into_keys());
        all.sort_by_key(|note| note.adder);
        for note in all {
            if dropped.contains(&note.adder) {
                dropped.extend(note.parts());
            }
        }

        self.drop_parts(&head, &Vec::from_iter(dropped)).await?;
        self.note_addition(success).await
    }

    async fn drop_parts(&self, head: &Head, parts: &[u64]) -> Result<()> {
        self.reset_marks(head, parts, |_| Mark::Void).await?;

        // Workers drop what is left. Until then it would hold its unique keys.
        let roles = Vec::from_iter(parts.iter().copied().map(Role::Member));
        if let Err(error) = self.remove_jobs(head, roles).await {
            tracing::debug!(%error, batch = %self.id, "failed to remove parts that no longer count");
        }
        Ok(())
    }

    /// Prepares a fan-out of an earlier run for the parts of this one. They keep their numbers, and
    /// so their ids. If `keeps_parts`, those that have succeeded stay as they are.
    pub(super) async fn reset_fan(&self, head: &Head, run: u32, keeps_parts: bool) -> Result<()> {
        let mut parts = head.added_members();

        if keeps_parts {
            // A part that has added others has to add them again. So only those stay that are known
            // to have added none.
            let notes = self.additions("").await?.0;
            let adders = BTreeSet::from_iter(notes.iter().map(|note| note.adder));
            let known = BTreeSet::from_iter(notes.iter().flat_map(Addition::parts));

            let mut marks = self.marks_among(&parts).await?.into_iter();
            parts.retain(|part| {
                marks.next() != Some(Mark::Succeeded)
                    || adders.contains(part)
                    || !known.contains(part)
            });
        }

        self.delete_outputs_of(&parts).await?;
        parts.push(FAN_PARENT);
        self.reset_marks(head, &parts, |_| Mark::Unset).await?;

        let reset = |head: &mut Head| {
            if head.run < run {
                (head.run, head.is_added_again) = (run, true);
                head.displaced
                    .retain(|why| keeps_parts && why != ADDED_AGAIN);
                head.reopen();
            }
        };
        self.change_head(reset).await.map(drop)
    }
}
