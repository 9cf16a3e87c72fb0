//! Runs a workflow again from one of its jobs.
//!
//! A rerun is the same workflow, so its key finds the new result, and the ids of its jobs still guard
//! their effects. One conditional write of the head begins it (`batch/records/runs.rs`). The caller
//! first removes what the jobs that start afresh have left behind, which is safe to repeat.

use std::{sync::Arc, time::Duration};

use tokio::time::{Instant, sleep};

use super::Workflow;
use crate::{
    batch::{
        BatchState,
        end::find::{Search, Which},
        records::{
            head::{CALLBACKS, Head, Kind},
            ledger::Ledger,
            marks::Mark,
            runs::Way,
        },
        running::advance::REPAIR,
    },
    error::{Error, Result},
    job::{
        JobId, QueueName,
        membership::{MAX_RERUNS, Role},
    },
};

/// How long after the end of a workflow its workers may still be settling its jobs, or stopping the
/// cancelled ones.
const SETTLING: Duration = Duration::from_secs(3);
pub(super) const IS_RUNNING: &str = "it is still running; wait for its end, or cancel it";

/// How a call for a rerun is recognized if it is repeated.
#[derive(Clone, Copy)]
pub(super) struct Repeat {
    /// The number of reruns that the caller has seen. After a further one, the call does nothing.
    pub(super) reruns: Option<u32>,
    /// The token of the repair that makes the call, for the head.
    pub(super) repair: Option<u64>,
}

impl Workflow {
    /// Runs this workflow again from the job with this name, and returns it. It keeps its id and its
    /// keys. A further call with that name changes nothing until the workflow has ended.
    ///
    /// That job starts afresh, and so does each job that waits for it. Any other job that has not
    /// succeeded continues, as after a retry of its dead letter. The callbacks run again.
    ///
    /// ```
    /// # use goqueue_core::{Result, Workflow};
    /// # async fn example(workflow: Workflow) -> Result<()> {
    /// workflow.rerun_from("ocr").await?;
    /// # Ok(()) }
    /// ```
    ///
    /// Jobs keep their ids, and so do the parts that a job adds again with the same payload. So an
    /// effect behind [`once_in`](crate::JobContext::once_in), or with the id as its idempotency key,
    /// does not happen again.
    ///
    /// # Errors
    /// [`Error::Invalid`] if there is no such job, and [`Error::UnknownBatch`] if the workflow was
    /// erased or is no longer kept. [`Error::NoRerun`] if it is still running, if another job has its
    /// unique key, or if a job that has to start afresh was erased or is a packed batch or workflow.
    /// After an error of the backend, the rerun may have begun.
    pub async fn rerun_from(&self, job: &str) -> Result<Self> {
        self.rerun_unless_done(job, None).await
    }

    /// Like `rerun_from`, but does nothing if the workflow was rerun since the caller has read the
    /// `reruns` of its status. For the dashboard; not part of the public API.
    #[doc(hidden)]
    pub async fn rerun_unless_done(&self, job: &str, reruns: Option<u32>) -> Result<Self> {
        let repair = None;
        self.rerun(job, Repeat { reruns, repair }).await
    }

    pub(super) async fn rerun(&self, job: &str, repeat: Repeat) -> Result<Self> {
        let (ledger, head) = self.0.read().await?;
        let from = CALLBACKS + ledger.position_of(job).await?;
        let own = ledger.queue.workflow_by_id(ledger.id);

        let is_under_way = (head.rerun.as_ref()).is_some_and(|rerun| rerun.from == Some(from));
        let is_under_way = is_under_way && head.cancelled_at.is_none();
        if is_under_way || repeat.reruns.is_some_and(|seen| seen != head.run) {
            return Ok(own);
        }

        let run = head.run;
        let rerun = Rerun { ledger, head, from };
        match Box::pin(rerun.begin(repeat.repair)).await {
            // Another caller was faster.
            Err(Error::NoRerun { .. }) if rerun.is_begun_since(run).await? => Ok(own),
            begun => begun.map(|()| own),
        }
    }
}

pub(super) struct Rerun {
    pub(super) ledger: Ledger,
    /// As it was when the workflow had ended.
    pub(super) head: Arc<Head>,
    from: usize,
}

/// A fan-out that counts, with its head.
type Fan = (Ledger, Head);

impl Rerun {
    pub(super) fn refused(&self, reason: impl Into<String>) -> Error {
        Error::NoRerun {
            id: self.ledger.id,
            reason: reason.into(),
        }
    }

    async fn is_begun_since(&self, run: u32) -> Result<bool> {
        let is_same = |head: &Head| {
            let from = head.rerun.as_ref().and_then(|rerun| rerun.from);
            head.run > run && from.is_none_or(|from| from == self.from)
        };
        Ok(self.ledger.head().await?.as_deref().is_some_and(is_same))
    }

    async fn begin(&self, repair: Option<u64>) -> Result<()> {
        let Self { ledger, head, from } = self;
        if head.is_deleted {
            return Err(ledger.unknown(Kind::Workflow));
        }
        if head.run == MAX_RERUNS {
            return Err(self.refused(format!("it was rerun {MAX_RERUNS} times")));
        }
        if matches!(head.state, BatchState::Running | BatchState::Expired)
            && head.cancelled_at.is_none()
        {
            return Err(self.refused(IS_RUNNING));
        }

        let fans = self.fans().await?;
        self.until_settled(&fans).await?;
        let (ways, letters) = self.plan(&fans).await?;

        let queues = Vec::from_iter(head.queues.iter().flatten().cloned());
        ledger.queue.check_room(&queues).await?;
        self.restore_payloads(&ways).await?;
        if !ledger.revive_packed_job(head).await? {
            return Err(self.refused("another job has its unique key; wait until that has ended"));
        }

        let pushed = (0..ways.len()).filter(|at| ways[*at].is_pushed());
        let places = ledger
            .places(head, pushed.map(Role::Dependent).collect())
            .await?;
        let places = places
            .into_iter()
            .flat_map(|(id, queues)| queues.into_iter().map(move |queue| (queue, id)));
        let jobs = Vec::from_iter(places);

        // From here on, the call would harm the jobs of another rerun.
        if !ledger
            .head()
            .await?
            .is_some_and(|current| self.is_as_planned(&current))
        {
            return Err(self.refused(IS_RUNNING));
        }
        ledger.delete_letters(&letters).await?;
        ledger.queue.forget_ends(&jobs).await?;
        ledger.store()?.forget(&ledger.failure_keys()).await?;

        let timer = ledger.take_over_soon().await?;
        let now = ledger.queue.now_millis();
        let begin = |current: &mut Head| {
            if self.is_as_planned(current) {
                current.begin_rerun(*from, &ways, now);
                if let Some(token) = repair {
                    current.note_repair(token);
                }
            }
        };
        let begun = ledger.advance(REPAIR, begin).await?;
        ledger.stop_timer(timer).await;
        ledger.check_packed_job().await?;

        match begun.filter(|head| !head.is_deleted) {
            Some(begun) if begun.run > head.run => Ok(()),
            Some(_) => Err(self.refused(IS_RUNNING)),
            None => Err(ledger.unknown(Kind::Workflow)),
        }
    }

    /// Returns whether nothing has happened to the workflow that the plan depends on.
    fn is_as_planned(&self, current: &Head) -> bool {
        // The jobs of a cancelled workflow end while this call waits for them.
        let is_same = |at| match (self.head.dependents.get(at), current.dependents.get(at)) {
            (before, now) if before == now => true,
            (before, _) => !before.has_ended() && current.cancelled_at.is_some(),
        };

        current.run == self.head.run
            && !(current.is_deleted || current.is_erased)
            && (CALLBACKS..current.dependents.0.len()).all(is_same)
    }

    /// Returns the fan-outs that have not succeeded.
    async fn fans(&self) -> Result<Vec<Fan>> {
        let may_have = |at: &usize| {
            let mark = self.head.dependents.get(*at);
            mark.has_fanned_out() || mark == Mark::Cancelled
        };
        let positions = (CALLBACKS..self.head.dependents.0.len()).filter(may_have);
        let fans = Vec::from_iter(positions.map(|at| self.ledger.fan(at)));

        let keys = Vec::from_iter(fans.iter().map(Ledger::head_key));
        let heads = self.ledger.store()?.get_all::<Head>(&keys).await?;
        let current = |(fan, head): (_, Option<Head>)| {
            Some((fan, head.filter(|own| self.head.has_fan(own))?))
        };
        Ok(fans.into_iter().zip(heads).filter_map(current).collect())
    }

    /// Waits until no job is in a queue that has not succeeded. It would do its work beside the rerun.
    async fn until_settled(&self, fans: &[Fan]) -> Result<()> {
        let began = Instant::now();
        let fans = fans.iter().map(|(fan, head)| (fan, head));
        let all = Vec::from_iter(fans.chain([(&self.ledger, &*self.head)]));

        for (ledger, head) in all {
            ledger
                .end_jobs(head, &mut Search::whole(), usize::MAX)
                .await?;
            while has_live_job(ledger, head).await? {
                if began.elapsed() >= SETTLING {
                    return Err(self.refused(IS_RUNNING));
                }
                sleep(began.elapsed() / 2 + Duration::from_millis(5)).await;
            }
            if head.state == BatchState::Expired
                && head.cancelled_at.is_none()
                && !ledger.queue.can_look_up()
            {
                return Err(self.refused(IS_RUNNING));
            }
        }
        Ok(())
    }

    /// Returns what becomes of each dependent, and the dead letters of those that are pushed again.
    async fn plan(&self, fans: &[Fan]) -> Result<(Vec<Way>, Vec<(QueueName, JobId)>)> {
        let Self { ledger, head, .. } = self;
        let is_set = |at| head.dependents.get(at) != Mark::Void;
        let callback = |at| if is_set(at) { Way::Afresh } else { Way::Stays };
        let mut ways = Vec::from_iter((0..CALLBACKS).map(callback));

        let dead = (0..CALLBACKS).filter(|at| head.dependents.get(*at) == Mark::Dead);
        let mut obsolete = ledger
            .letters_of(head, dead.map(Role::Dependent).collect())
            .await?;

        let afresh = ledger.graph().await?.at_or_after(self.from - CALLBACKS);
        for (at, is_afresh) in (CALLBACKS..).zip(afresh) {
            let fan = fans
                .iter()
                .find(|(_, fan)| fan.parent == Some((ledger.id, at)));
            let (letters, has_all) = self.letters(at, fan).await?;
            ways.push(match head.dependents.get(at) {
                _ if is_afresh => Way::Afresh,
                Mark::Succeeded => Way::Stays,
                _ if has_all => Way::Continues,
                _ if fan.is_some() => Way::Completes,
                _ => Way::Afresh,
            });
            obsolete.extend(letters.into_iter().filter(|_| ways[at].is_pushed()));
        }
        Ok((ways, obsolete))
    }

    /// Returns the dead letters of a job and its parts, and whether retrying them is all that it takes.
    async fn letters(
        &self,
        at: usize,
        fan: Option<&Fan>,
    ) -> Result<(Vec<(QueueName, JobId)>, bool)> {
        let (dead, is_enough) = match fan {
            Some((fan, head)) => {
                let (counts, _) = fan.count(head).await?;
                (
                    counts.dead,
                    head.state == BatchState::Failed && counts.cancelled == 0,
                )
            }
            None if self.head.dependents.get(at) == Mark::Dead => (1, true),
            None => return Ok((Vec::new(), false)),
        };

        loop {
            let letters = match fan {
                Some((fan, head)) => fan.all_dead_letters(head).await?,
                None => {
                    self.ledger
                        .letters_of(&self.head, vec![Role::Dependent(at)])
                        .await?
                }
            };

            // Without lookups, only the letter tells that a dead job has left its worker.
            let has_all = letters.len() as u64 >= dead;
            let ended_for = self
                .ledger
                .now()
                .await?
                .saturating_sub(self.head.changed_at);
            if has_all
                || self.ledger.queue.can_look_up()
                || Duration::from_millis(ended_for) >= SETTLING
            {
                return Ok((letters, has_all && is_enough));
            }
            sleep(SETTLING / 10).await;
        }
    }
}

/// Returns whether a queue has a job of the batch that counts as pending or dead, except a callback.
async fn has_live_job(ledger: &Ledger, head: &Head) -> Result<bool> {
    for which in [Which::Pending, Which::Dead] {
        let mut search = Search::whole();
        while let Some(jobs) = ledger.next_jobs(head, which, &mut search).await? {
            let mut memberships = jobs.iter().filter_map(|job| job.envelope.batch.as_ref());
            if memberships.any(|of| !of.role.is_callback()) {
                return Ok(true);
            }
        }
    }
    Ok(false)
}
