//! Answers the questions on which the fate of a batch depends, and deletes its records when they
//! are no longer needed.

use super::{
    find::{LONG_SEARCH, SHORT_SEARCH, Search, Which},
    phase::{Answers, KEEP_PENDING, Next, Presence, Question, Situation},
};
use crate::{
    batch::records::{
        head::{CALLBACKS, Head, Kind},
        ledger::Ledger,
        marks::Mark,
    },
    error::Result,
};

impl Ledger {
    /// Returns what is to become of the batch.
    pub(crate) async fn fate(
        &self,
        situation: &Situation<'_>,
        search: &mut Search,
    ) -> Result<Next> {
        let Situation {
            head,
            progress,
            now,
            ..
        } = situation;

        let mut answers = Answers::default();
        loop {
            match situation.next(&answers) {
                Ok(next) => return Ok(next),
                Err(Question::WaitsUntil) => {
                    let own = self.find_waits(head, *progress, *now, search).await?;
                    answers.waits_until = Some(own).max(self.uncounted_until(head, *now).await?);
                }
                Err(Question::HasUncountedJobs) => {
                    let until = self.uncounted_until(head, *now).await?;
                    answers.has_uncounted_jobs = Some(until.is_some());
                }
                Err(Question::IsHeld) => answers.is_held = Some(self.is_held(head).await?),
                Err(Question::Jobs) => answers.jobs = Some(self.presence(head, search).await?),
                Err(Question::ReservedJobs) => {
                    let mut search = Search::for_reserved(head, LONG_SEARCH);
                    answers.reserved_jobs = Some(self.presence(head, &mut search).await?);
                }
                Err(Question::HasWorkflow) => {
                    let workflow = self.workflow_of(head).await?;
                    let needs_data = |workflow: &Head| !(situation.is_erased && workflow.is_erased);
                    answers.has_workflow = Some(workflow.as_deref().is_some_and(needs_data));
                }
                Err(Question::MayBeUnpackedAgain) => {
                    answers.may_be_unpacked_again =
                        Some(self.may_be_unpacked_again(head, *now).await?);
                }
            }
        }
    }

    async fn may_be_unpacked_again(&self, head: &Head, now: u64) -> Result<bool> {
        // Without lookups, a packed job takes itself off this list at its end, unless its worker is
        // lost just then.
        let is_recent = now < head.changed_at.saturating_add(KEEP_PENDING);
        if !self.queue.can_look_up() && !head.awaited_by.is_empty() && is_recent {
            return Ok(true);
        }

        for (queue, id) in head.packed_jobs() {
            let may_come = if self.queue.can_look_up() {
                self.look_up(queue, *id).await?.is_some()
            } else {
                self.is_any_paused(&[queue.clone()].into()).await?
            };
            if may_come {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns whether a job that counts as dead is in a queue: its worker was lost, or an old
    /// retry has requeued it and left its mark.
    pub(crate) async fn has_retried_job(&self, head: &Head) -> Result<bool> {
        if !head.has_failure || head.is_final() || !self.has_known_ids(head) {
            return Ok(false);
        }

        let mut search = Search::from(0, SHORT_SEARCH);
        while let Some(jobs) = self.next_jobs(head, Which::Dead, &mut search).await? {
            if !jobs.is_empty() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns the last progress or planned wait of the jobs that the counts do not show as pending:
    /// retried dead letters, and the jobs of fan-outs that have ended without success. They may let
    /// the batch succeed after all, and the later jobs of a workflow then run.
    pub(crate) async fn uncounted_until(&self, head: &Head, now: u64) -> Result<Option<u64>> {
        if self.has_retried_job(head).await? {
            return Ok(Some(now));
        }

        let was_cut =
            |at: &usize| matches!(head.dependents.get(*at), Mark::Cancelled | Mark::FanFailed);
        let cut = (CALLBACKS..head.dependents.0.len()).filter(was_cut);
        let fans = Vec::from_iter(cut.map(|at| self.fan(at)));
        let keys = Vec::from_iter(fans.iter().map(Self::head_key));

        let mut until = None;
        for (fan, own) in fans.iter().zip(self.store()?.get_all::<Head>(&keys).await?) {
            let Some(head) = own.filter(|own| head.has_fan(own)) else {
                continue;
            };
            if fan.has_retried_job(&head).await? {
                return Ok(Some(now));
            }

            let (counts, progress) = fan.count(&head).await?;
            until = until.max((counts.pending > 0).then_some(progress.max(head.waits_until)));
        }

        Ok(until)
    }

    async fn presence(&self, head: &Head, search: &mut Search) -> Result<Presence> {
        while let Some(jobs) = self.next_jobs(head, Which::All, search).await? {
            if !jobs.is_empty() {
                return Ok(Presence::Some);
            }
        }

        Ok(match self.has_known_ids(head) {
            _ if !self.queue.can_look_up() => Presence::Unknown,
            _ if search.is_cut => Presence::Some,
            true => Presence::None,
            false => Presence::NoneListed,
        })
    }

    /// Notes that the deletion begins, so that it cannot revive the batch. Returns false if the
    /// batch has changed since `head`.
    pub(crate) async fn begin_deletion(&self, head: &Head) -> Result<bool> {
        // A batch that has succeeded has its counts in the head, and cannot be rerun.
        if (head.kind == Kind::Batch && head.succeeded.is_some()) || head.is_deleted {
            return Ok(true);
        }

        let begin = |current: &mut Head| {
            current.is_deleted |=
                (current.state, current.changed_at) == (head.state, head.changed_at);
        };
        Ok(self.update_head(begin).await?.is_deleted)
    }

    /// Deletes the head, and the records that can only be found through it. Returns false if there
    /// is more to delete.
    pub(crate) async fn delete_head(&self, head: &Head) -> Result<bool> {
        if !self.delete_copies(head).await? {
            return Ok(false);
        }

        if let Some(removal) = self.key_removal(head).await? {
            self.store()?.write_one(removal).await?;
        }
        self.delete_outputs(head).await?;
        self.delete_pages(head).await?;
        self.store()?.forget(&[self.head_key()]).await?;

        // Again, since a member that has ended meanwhile has still seen the head, and left its
        // records.
        self.delete_outputs(head).await?;
        self.delete_pages(head).await?;

        Ok(true)
    }

    /// Deletes what was stored before the head, and the outputs.
    pub(crate) async fn delete_definition(&self, kind: Kind, dependents: usize) -> Result<()> {
        let (mut documents, mut others): (Vec<_>, Vec<_>) = (0..dependents)
            .map(|at| (self.job_key(at), self.output_key(at)))
            .unzip();
        documents.push(self.graph_key());
        others.extend(self.failure_records());
        others.push(self.index_key(kind));

        self.delete_documents(&documents).await?;
        self.store()?.forget(&others).await
    }

    /// Deletes the payloads that a batch that has succeeded will never push. After an error they go
    /// with the batch.
    pub(crate) async fn delete_unused_jobs(&self, head: &Head) {
        let unused = head.dependents.positions(Mark::Unset);
        let keys = Vec::from_iter(unused.into_iter().map(|at| self.job_key(at)));
        if let Err(error) = self.delete_documents(&keys).await {
            tracing::debug!(%error, batch = %self.id, "failed to delete unused jobs");
        }
    }
}
