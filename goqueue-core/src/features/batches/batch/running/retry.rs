//! Lets a batch run again when its dead letters are retried. `records/mod.rs` explains the terms.
//!
//! The caller marks the jobs as queued before it requeues them, since they may end at once. It marks
//! those as dead again that the driver has kept. If the caller is lost, a timer finishes the retry.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::advance::{End, NO_REPAIR};
use crate::{
    batch::{
        BatchState,
        records::{
            head::{CALLBACKS, Head},
            ledger::Ledger,
            marks::Mark,
            pages::FAN_PARENT,
        },
    },
    driver::{RecordKey, Selection},
    error::{Error, Result},
    job::{JobId, QueueName, membership::Role},
};

/// The most jobs that one timer names.
const PER_TIMER: usize = 250;

/// Dead letters of one batch that are being requeued.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Retrying {
    queue: QueueName,
    /// The run of the workflow.
    run: u32,
    jobs: Vec<(Role, JobId)>,
}

/// A retry that has begun, with the timers that would finish it.
pub(crate) struct Reopened {
    ledger: Ledger,
    timers: Vec<(RecordKey, Retrying)>,
    /// The batch or workflow whose packed job goes on.
    packed: Option<Ledger>,
}

impl Reopened {
    /// Finishes the retry. `has_all` says whether the driver is known to have requeued each job.
    pub(crate) async fn finish(self, has_all: bool) -> Result<()> {
        for (timer, jobs) in self.timers {
            if !has_all {
                self.ledger.keep_dead(&jobs).await?;
            }
            self.ledger.stop_timer(timer).await;
        }

        match self.packed {
            Some(whole) => whole.check_packed_job().await,
            None => Ok(()),
        }
    }
}

impl Ledger {
    /// Returns the workflow of a fan-out, or else this batch.
    fn whole(&self, head: &Head) -> Self {
        self.other(head.parent.map_or(self.id, |(workflow, _)| workflow))
    }

    /// Returns whether the dead letters of this batch or fan-out may be requeued. They may not while
    /// another job has the unique key of its packed job.
    pub(crate) async fn permits_retry(&self, head: &Head) -> Result<bool> {
        let workflow = self.workflow_of(head).await?;
        let whole = workflow.as_deref().unwrap_or(head);
        if whole.state != BatchState::Failed || whole.is_deleted {
            return Ok(true);
        }
        self.whole(head).revive_packed_job(whole).await
    }

    /// Counts jobs as pending whose dead letters are about to be requeued.
    pub(crate) async fn reopen(
        self,
        head: &Head,
        queue: &QueueName,
        jobs: &[(Role, JobId)],
    ) -> Result<Reopened> {
        let mut timers = Vec::new();
        for jobs in jobs.chunks(PER_TIMER) {
            let jobs = Retrying {
                queue: queue.clone(),
                run: head.run,
                jobs: jobs.to_vec(),
            };
            timers.push((self.finish_retry_soon(&jobs).await?, jobs));
        }

        let mut members = Vec::new();
        let mut dependents = Vec::new();
        for (role, _) in jobs {
            match *role {
                Role::Member(number) => members.push(number),
                Role::Dependent(at) => dependents.push(at),
                Role::Start => {}
            }
        }

        self.reopen_members(head, &members).await?;
        let may_have_fan = |at| at >= CALLBACKS && head.dependents.get(at) != Mark::Dead;
        for at in dependents.iter().filter(|at| may_have_fan(**at)) {
            let fan = self.fan(*at);
            if let Some(own) = fan.head().await?.filter(|own| head.has_fan(own)) {
                fan.reopen_members(&own, &[FAN_PARENT]).await?;
            }
        }
        if !dependents.is_empty() {
            let reopen = |current: &mut Head| {
                for at in dependents.iter().filter(|_| current.run == head.run) {
                    current.dependents.change(*at, Mark::Dead, Mark::Queued);
                }
            };
            self.advance(NO_REPAIR, reopen).await?;
        }

        // The retry of a callback does not change how the batch has ended.
        let whole = self.whole(head);
        let is_packed = whole.id.has_packed_job() || head.unpacked_by.is_some();
        let goes_on = jobs.iter().any(|(role, _)| !role.is_callback());
        Ok(Reopened {
            packed: (is_packed && goes_on).then_some(whole),
            ledger: self,
            timers,
        })
    }

    async fn reopen_members(&self, head: &Head, members: &[u64]) -> Result<()> {
        if members.is_empty() {
            return Ok(());
        }

        let reopen = |mark| {
            if mark == Mark::Dead {
                Mark::Queued
            } else {
                mark
            }
        };
        self.reset_marks(head, members, reopen).await?;
        let Some(fan) = self.advance(NO_REPAIR, |_| {}).await? else {
            return Ok(());
        };

        // Only tell the workflow that the fan-out runs. Its end is reported by the call that ends it.
        if let (Some((workflow, at)), BatchState::Running) = (fan.parent, fan.state) {
            let reopen = |head: &mut Head| {
                if head.has_fan(&fan) {
                    head.dependents.change(at, Mark::FanFailed, Mark::FannedOut);
                    head.dependents.change(at, Mark::Released, Mark::FannedOut);
                }
            };
            self.other(workflow).advance(NO_REPAIR, reopen).await?;
        }
        Ok(())
    }

    /// Returns those of the jobs that count as queued, although they are dead letters or gone.
    async fn stranded(&self, retry: &Retrying) -> Result<Vec<(Role, JobId)>> {
        let ids = Vec::from_iter(retry.jobs.iter().map(|(_, id)| *id));
        let waiting = self.not_requeued(&retry.queue, ids).await?;

        // An end is recorded before its job leaves the queue, so the marks are read second.
        let Some(head) = self.head().await?.filter(|head| head.run == retry.run) else {
            return Ok(Vec::new());
        };
        let mut stranded = Vec::new();
        for (role, id) in retry.jobs.iter().filter(|(_, id)| waiting.contains(id)) {
            if self.mark_of_job(&head, *role).await? == Mark::Queued {
                stranded.push((*role, *id));
            }
        }
        Ok(stranded)
    }

    /// Returns those of these former dead letters that are not in their queue.
    async fn not_requeued(&self, queue: &QueueName, ids: Vec<JobId>) -> Result<Vec<JobId>> {
        if !self.queue.can_look_up() {
            return self.queue.letters_among(queue, ids).await;
        }

        let mut missing = Vec::new();
        for id in ids {
            missing.extend(self.look_up(queue, id).await?.is_none().then_some(id));
        }
        Ok(missing)
    }

    /// Marks the jobs as dead again that were not requeued.
    async fn keep_dead(&self, retry: &Retrying) -> Result<()> {
        let jobs = self.stranded(retry).await?.into_iter();
        let ends = Vec::from_iter(jobs.map(|(role, _)| End::new(role, Mark::Dead)));
        self.record(&ends, NO_REPAIR).await
    }

    /// Finishes a retry whose caller was lost.
    pub(crate) async fn finish_retry(&self, retry: &Retrying) -> Result<()> {
        let jobs = self.stranded(retry).await?.into_iter();
        let jobs = Vec::from_iter(jobs.map(|(_, id)| (retry.queue.clone(), id)));
        self.requeue(&jobs).await?;
        self.keep_dead(retry).await
    }

    /// Retries the dead letters of a job that a rerun continues, and returns its new mark.
    pub(super) async fn continue_job(&self, head: &Head, at: usize) -> Result<Mark> {
        let fan = self.fan(at);
        if let Some(own) = fan.head().await?.filter(|own| head.has_fan(own)) {
            let letters = fan.all_dead_letters(&own).await?;
            // `on_first_failure` is for the failures of this run.
            fan.update_head(|head| head.has_failure = false).await?;
            self.requeue(&letters).await?;

            return Ok(match fan.head().await?.map(|fan| fan.state) {
                Some(BatchState::Running) => Mark::FannedOut,
                Some(BatchState::Succeeded) => Mark::Succeeded,
                _ => Mark::FanFailed,
            });
        }

        let role = vec![Role::Dependent(at)];
        let letter = self.letters_of(head, role.clone()).await?;
        self.requeue(&letter).await?;

        let is_queued = if self.queue.can_look_up() {
            !self.look_up_all(head, role).await?.is_empty()
        } else {
            self.letters_of(head, role).await?.is_empty()
        };
        Ok(if is_queued { Mark::Queued } else { Mark::Dead })
    }

    /// Retries dead letters. Those that a worker would not run stay dead. Returns the number of the others.
    pub(crate) async fn requeue(&self, jobs: &[(QueueName, JobId)]) -> Result<u64> {
        let mut all = 0;
        for (queue, ids) in by_queue(jobs) {
            match self
                .queue
                .inspect()?
                .requeue_dead(queue, Selection::Ids(ids))
                .await
            {
                Ok(requeued) => all += requeued,
                Err(Error::Unsupported { .. } | Error::Expired(_) | Error::CancelledBatch(_)) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(all)
    }
}

pub(crate) fn by_queue(jobs: &[(QueueName, JobId)]) -> BTreeMap<&QueueName, Vec<JobId>> {
    let mut queues = BTreeMap::<_, Vec<_>>::new();
    for (queue, id) in jobs {
        queues.entry(queue).or_default().push(*id);
    }
    queues
}
