//! Reruns, retries or cancels the workflows of a selection.
//!
//! A workflow that was rerun soon matches the same conditions again. So a repair first stores a
//! *mark* under a hash of its action and conditions, and leaves the mark's token in the head of each
//! workflow that it changes. A call that finds the mark continues that repair. The mark is deleted
//! when nothing is left to do, so that the next call is a new repair.

use std::{collections::BTreeMap, future::IntoFuture, time::Duration};

use futures_util::{StreamExt, TryStreamExt, future::BoxFuture, stream};
use serde::{Deserialize, Serialize};

use super::{
    NodeState, WorkflowSelection,
    rerun::{IS_RUNNING, Repeat},
};
use crate::{
    batch::{
        BatchId, BatchState,
        records::{head::Head, ledger::Ledger},
    },
    driver::RecordKey,
    error::{Error, Result, capability},
    job::{check_key, hash_key},
    queue::Queue,
    store::{Entry, Labels, OnMove, Owner, RecordKind},
    system::random_number,
};

/// For how long a repair can be continued.
const KEPT_FOR: Duration = Duration::from_secs(24 * 3600);
/// How many workflows one step changes, and how many at a time.
const STEP: usize = 32;
const AT_ONCE: usize = 8;

pub(crate) const REPAIR: RecordKind = RecordKind {
    name: "repair",
    owner: Owner::None,
    on_move: OnMove::WithBatches,
    labels: Labels::Nowhere,
};

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
struct Mark {
    token: u64,
    /// The conditions apply as they did at this time, by the clock of the store.
    began_at: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) enum Action {
    RerunFrom(String),
    Retry,
    Cancel,
}

/// A change of the [selected](WorkflowSelection) workflows. Await it, or [plan](Self::plan) it first.
///
/// If it fails, is interrupted, or has to leave a workflow that is still running, make the same call
/// again within a day. That continues the repair: it changes no workflow twice, and none that was
/// created since the first call. Once a repair is complete, the same call begins a new one, unless it
/// has a [`key`](Self::key).
///
/// # Errors
/// [`Error::Invalid`] if the selection has no condition or an empty one, or if none of its workflows
/// has the job to rerun from. Nothing is changed then. [`Error::Unsupported`] without a state store,
/// or the error of the backend.
#[derive(Clone, Debug)]
#[must_use = "the workflows are changed when this is awaited"]
pub struct Repair {
    selection: WorkflowSelection,
    action: Action,
    key: Option<String>,
    as_of: Option<u64>,
}

/// What a [`Repair`] will do, or has done. `matched` is the sum of the other counts of workflows.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Repaired {
    /// The selected workflows.
    pub matched: u64,
    /// Those that this call has changed.
    pub done: u64,
    /// Those that it has still to change.
    pub left: u64,
    /// Those that an earlier call of the same repair has changed.
    pub done_before: u64,
    /// How many stay as they are, by the reason.
    pub unchanged: BTreeMap<String, u64>,
    /// How many jobs run again or are cancelled, by their name in the workflow. The jobs that only
    /// wait for a retried one are not counted, and neither are callbacks.
    pub jobs: BTreeMap<String, u64>,
    /// When the repair has begun, if this call continues one.
    pub continued_from: Option<u64>,
}

/// A [`Repair`] that has chosen its workflows, and changed none yet.
#[derive(Debug)]
#[must_use = "the workflows are changed by `run`"]
pub struct RepairPlan {
    repair: Repair,
    mark: Mark,
    has_begun: bool,
    /// The workflows that are left, with the numbers of their reruns. The oldest is last.
    chosen: Vec<(BatchId, u32)>,
    /// Whether a workflow stays that a later call may be able to rerun.
    has_refused: bool,
    report: Repaired,
}

/// What a repair does with one workflow.
enum Choice {
    /// It changes these jobs, each with a number.
    Jobs(Vec<(String, u64)>),
    NotYet(&'static str),
    Never(String),
}

impl Repair {
    pub(super) fn new(selection: &WorkflowSelection, action: Action) -> Self {
        Self {
            selection: selection.clone(),
            action,
            key: None,
            as_of: None,
        }
    }

    /// Names this repair. For a day, each call with the same key, action and conditions continues it,
    /// even if it is complete. So a job or a request that may be repeated reruns no workflow twice.
    pub fn key(mut self, key: impl Into<String>) -> Self {
        self.key = Some(key.into());
        self
    }

    /// Applies the conditions as they did at this time, in milliseconds since the Unix epoch. For the
    /// dashboard; not part of the public API.
    #[doc(hidden)]
    pub fn as_of(mut self, time: u64) -> Self {
        self.as_of = Some(time);
        self
    }

    /// Chooses the workflows, and changes nothing.
    ///
    /// # Errors
    /// As for awaiting the repair.
    pub async fn plan(self) -> Result<RepairPlan> {
        if self.selection.conditions.is_empty() {
            return Err(Error::Invalid {
                what: "selection of workflows",
                given: "all".into(),
                allowed: "at least one condition: a name, a tag, a state or an age",
            });
        }
        if let Some(key) = &self.key {
            check_key("key", key)?;
        }

        let store = self.queue().store(capability::BATCHES)?;
        let earlier: Option<Mark> = store.get(&self.mark_key()).await?;
        let now = store.now().await?;
        let mark = earlier.unwrap_or_else(|| Mark {
            token: random_number(),
            began_at: self.as_of.unwrap_or(now),
        });

        let mut plan = RepairPlan {
            repair: self.clone(),
            mark,
            has_begun: false,
            chosen: Vec::new(),
            has_refused: false,
            report: Repaired {
                continued_from: earlier.map(|mark| mark.began_at),
                ..Repaired::default()
            },
        };
        Box::pin(self.choose_all(&mut plan, now)).await?;

        let report = &plan.report;
        if let Action::RerunFrom(job) = &self.action
            && report.unchanged.get(&lacks(job)) == Some(&report.matched)
        {
            return Err(Error::Invalid {
                what: "job",
                given: job.clone(),
                allowed: "the name of a job of the selected workflows",
            });
        }
        Ok(plan)
    }

    fn queue(&self) -> &Queue {
        &self.selection.queue
    }

    fn mark_key(&self) -> RecordKey {
        let all = serde_json::json!([self.action, self.selection.conditions, self.key]);
        REPAIR.key(format!("{:032x}", hash_key(&all.to_string())))
    }

    /// Without lookups, each call reads all dead letters, and hides them from other calls meanwhile.
    fn at_once(&self) -> usize {
        if self.queue().can_look_up() {
            AT_ONCE
        } else {
            1
        }
    }

    async fn choose_all(&self, plan: &mut RepairPlan, now: u64) -> Result<()> {
        let mut scan = self.selection.scan(plan.mark.began_at)?;
        let report = &mut plan.report;

        // These are read first, since a worker may unpack one meanwhile.
        let mut packed = match self.action {
            Action::Cancel => scan.packed(now).await?,
            _ => BTreeMap::new(),
        };

        while let Some(mut heads) = scan.next().await? {
            // These are counted although their new state may no longer match.
            let token = plan.mark.token;
            let done = heads.extract_if(.., |(_, head)| head.repaired_by.contains(&token));
            let done = done.count() as u64;
            heads.retain(|(_, head)| scan.matches(head));
            report.done_before += done;
            report.matched += done + heads.len() as u64;

            let choices = Vec::from_iter(heads.iter().map(|(own, head)| self.choose(own, head)));
            let choices = stream::iter(choices).buffered(self.at_once());
            let choices: Vec<_> = choices.try_collect().await?;

            for ((ledger, head), choice) in heads.iter().zip(choices) {
                packed.remove(&ledger.id);
                match choice {
                    Choice::Jobs(jobs) => {
                        plan.chosen.push((ledger.id, head.run));
                        report.left += 1;
                        for (name, count) in jobs {
                            *report.jobs.entry(name).or_default() += count;
                        }
                    }
                    Choice::NotYet(reason) => {
                        plan.has_refused = true;
                        report.leave(reason.into());
                    }
                    Choice::Never(reason) => report.leave(reason),
                }
            }
        }

        for (id, jobs) in packed {
            plan.chosen.push((id, 0));
            report.matched += 1;
            report.left += 1;
            for name in jobs {
                *report.jobs.entry(name).or_default() += 1;
            }
        }
        Ok(())
    }

    async fn choose(&self, ledger: &Ledger, head: &Head) -> Result<Choice> {
        let graph = match ledger.graph().await {
            Err(Error::UnknownBatch { .. }) => return Ok(Choice::Never(IS_GONE.into())),
            graph => graph?,
        };
        let states = graph.states(head);
        let named = |at: usize| (graph.0[at].name.clone(), 1);
        let positions = 0..graph.0.len();

        Ok(match &self.action {
            Action::RerunFrom(job) => {
                let Some(from) = graph.0.iter().position(|node| node.name == *job) else {
                    return Ok(Choice::Never(lacks(job)));
                };
                // A rerun would charge for an order that was withdrawn.
                if head.cancelled_at.is_some() && !self.selection.names_cancelled() {
                    return Ok(Choice::Never(WAS_CANCELLED.into()));
                }
                if head.state == BatchState::Running && head.cancelled_at.is_none() {
                    return Ok(Choice::NotYet(IS_RUNNING));
                }

                let afresh = graph.at_or_after(from);
                let runs = |at: &usize| afresh[*at] || states[*at] != NodeState::Succeeded;
                Choice::Jobs(positions.filter(runs).map(named).collect())
            }
            Action::Retry => {
                let letters = ledger.letters_by_job(head).await?;
                if letters.is_empty() {
                    return Ok(Choice::Never(NO_LETTERS.into()));
                }

                let counted = |(at, letters): (usize, Vec<_>)| (named(at).0, letters.len() as u64);
                Choice::Jobs(letters.into_iter().map(counted).collect())
            }
            Action::Cancel => {
                if !head.can_be_cancelled() || head.cancelled_at.is_some() {
                    return Ok(Choice::Never(HAS_ENDED.into()));
                }

                let is_pending =
                    |at: &usize| matches!(states[*at], NodeState::Waiting | NodeState::Enqueued);
                Choice::Jobs(positions.filter(is_pending).map(named).collect())
            }
        })
    }

    /// Changes one workflow. Returns the reason if it stays as it is.
    async fn change(&self, (id, run): (BatchId, u32), token: u64) -> Result<Option<String>> {
        let workflow = self.queue().workflow_by_id(id);
        let changed = match &self.action {
            Action::RerunFrom(job) => {
                let repeat = Repeat {
                    reruns: Some(run),
                    repair: Some(token),
                };
                workflow.rerun(job, repeat).await.map(|_| None)
            }
            Action::Retry => match workflow.retry().await {
                Ok(0) => Ok(Some(NO_LETTERS)),
                Ok(_) => {
                    // A caller that is lost before this write only retries the jobs once more.
                    let note = |head: &mut Head| head.note_repair(token);
                    let ledger = Ledger::new(self.queue(), id);
                    ledger.update_head(note).await.map(|_| None)
                }
                Err(error) => Err(error),
            },
            Action::Cancel => {
                let cancelled = workflow.cancel().await;
                cancelled.map(|is_cancelled| (!is_cancelled).then_some(HAS_ENDED))
            }
        };

        match changed {
            Ok(reason) => Ok(reason.map(String::from)),
            Err(Error::NoRerun { reason, .. }) => Ok(Some(reason)),
            Err(Error::UnknownBatch { .. }) => Ok(Some(IS_GONE.into())),
            Err(error) => Err(error),
        }
    }
}

const IS_GONE: &str = "it is no longer kept";
const WAS_CANCELLED: &str = "it was cancelled, and the conditions do not name that state";
const HAS_ENDED: &str = "it has ended, or is cancelled already";
const NO_LETTERS: &str = "it has no dead letter that can run again";

fn lacks(job: &str) -> String {
    format!("it has no job `{job}`")
}

impl Repaired {
    fn leave(&mut self, reason: String) {
        *self.unchanged.entry(reason).or_default() += 1;
    }
}

impl RepairPlan {
    /// Returns what the repair will do, and what it has done so far.
    #[must_use]
    pub fn report(&self) -> &Repaired {
        &self.report
    }

    /// Changes all chosen workflows, the oldest first.
    ///
    /// # Errors
    /// The error of the backend. The same repair then continues this one.
    pub async fn run(mut self) -> Result<Repaired> {
        while self.step().await? {}
        Ok(self.report)
    }

    /// Changes a few of the chosen workflows. Returns whether any are left.
    ///
    /// # Errors
    /// As for [`run`](Self::run).
    pub async fn step(&mut self) -> Result<bool> {
        if !self.chosen.is_empty() {
            self.begin().await?;
            Box::pin(self.change_some()).await?;
        }
        if !self.chosen.is_empty() {
            return Ok(true);
        }

        let has_mark = self.has_begun || self.report.continued_from.is_some();
        if has_mark && !self.has_refused && self.repair.key.is_none() {
            let store = self.repair.queue().store(capability::BATCHES)?;
            let delete = |entry: Entry<Mark>| async move { Ok((entry.deletion(), ())) };
            store.update(self.repair.mark_key(), delete).await?;
        }
        Ok(false)
    }

    /// Stores the mark, or takes that of a caller who has begun the same repair since the plan.
    async fn begin(&mut self) -> Result<()> {
        if self.has_begun {
            return Ok(());
        }

        let own = self.mark;
        let keep = |mut entry: Entry<Mark>| async move {
            if !entry.exists() {
                entry.value = own;
            }
            Ok((Some(entry.write().expires_in(KEPT_FOR)), entry.value))
        };
        let store = self.repair.queue().store(capability::BATCHES)?;
        self.mark = store.update(self.repair.mark_key(), keep).await?;
        self.has_begun = true;
        Ok(())
    }

    async fn change_some(&mut self) -> Result<()> {
        let at_once = self.repair.at_once();
        let rest = self.chosen.len().saturating_sub(STEP * at_once / AT_ONCE);
        let mut next = self.chosen.split_off(rest);
        next.reverse();

        let token = self.mark.token;
        let changes = Vec::from_iter(next.iter().map(|one| self.repair.change(*one, token)));
        let results: Vec<_> = stream::iter(changes).buffered(at_once).collect().await;

        let mut failure = Ok(());
        for (workflow, result) in next.into_iter().zip(results) {
            match result {
                Ok(None) => self.report.done += 1,
                Ok(Some(reason)) => {
                    self.has_refused |= matches!(self.repair.action, Action::RerunFrom(_));
                    self.report.leave(reason);
                }
                Err(error) => {
                    self.chosen.push(workflow);
                    failure = Err(error);
                }
            }
        }

        self.report.left = self.chosen.len() as u64;
        failure
    }
}

impl IntoFuture for Repair {
    type Output = Result<Repaired>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move { self.plan().await?.run().await })
    }
}
