//! Copies what the state store has beside the jobs, before they move.
//!
//! Records are copied as they are, with the times that they have left. A record that the target
//! already has is not overwritten, so a repeated move changes nothing. Batches and settings have
//! their own rules.

use std::{collections::BTreeSet, sync::atomic::Ordering::Relaxed, time::Duration};

use serde_json::Value;

use super::{Mover, batches::Batches};
use crate::{
    driver::{Record, RecordKey, RecordWrite, WriteCondition},
    error::Result,
    job::{Envelope, JobId, QueueName},
    outcome::outcome_key,
    store::{OnMove, Pages, RecordKind, Store, Write},
    wait::wake::TIMER,
};

/// The number of records per call.
pub(super) const PAGE: usize = 200;
/// How long workers take to follow a pause or a limit.
const TAKES_EFFECT: Duration = Duration::from_secs(2);

/// A record that belongs to a job wakes no earlier than this, so that no worker misses the job and
/// deletes the record.
const JOBS_ARRIVE: Duration = Duration::from_secs(7 * 86_400);

/// The queues that move.
pub(super) struct Scope {
    pub(super) queues: Vec<QueueName>,
    /// Whether the source has no others.
    pub(super) is_whole: bool,
}

impl Scope {
    pub(super) fn has(&self, queue: &str) -> bool {
        self.is_whole || self.queues.iter().any(|one| one.as_str() == queue)
    }
}

/// What becomes of the jobs that call children. A parent and its child must end up with the same
/// store.
#[derive(Default)]
pub(super) struct Calls {
    /// Whether all queues move, and the records of calls with them.
    pub(super) do_move: bool,
    /// The parents that stay with their children, if `do_move` is false.
    pub(super) parents: BTreeSet<JobId>,
}

/// Returns the value of a record, or null if it is not JSON.
pub(super) fn json(write: &RecordWrite) -> Value {
    let value = write.record.as_ref().map(|record| &record.value);
    value
        .and_then(|value| serde_json::from_slice(value).ok())
        .unwrap_or_default()
}

/// Returns what a move does with a record.
fn rule_for(key: &RecordKey) -> OnMove {
    let unknown = OnMove::WithAllQueues {
        warning: Some("records of a newer release, or of your own program"),
    };
    RecordKind::named(key.kind).map_or(unknown, |kind| kind.on_move)
}

impl Mover {
    /// Carries the records over. It also fills `calls` and `timers`, so it has to run before the
    /// jobs move.
    pub(super) async fn carry_state(&self, scope: &Scope) -> Result<()> {
        let Some(source) = self.source.optional_store() else {
            return Ok(());
        };
        if self.shares_state.load(Relaxed) {
            return Ok(());
        }

        let limits = self.carry_limits(scope).await?;
        let former = self.source.move_sources(&scope.queues).await?;
        let has_jobs_of = |queue: &str| scope.has(queue) || former.iter().any(|one| one == queue);
        self.calls.lock().do_move = scope.is_whole;

        let mut pages = Pages::of(PAGE);
        let mut batches = Batches::default();
        while !pages.is_done() {
            if self.stop.is_cancelled() {
                return Ok(());
            }

            let records = pages.next(|page| source.scan(page)).await?;
            let records = records.unwrap_or_default();

            let mut copied = Vec::new();
            let mut of_batches = Vec::new();
            let mut seen = BTreeSet::new();
            let mut schedules = Vec::new();
            for write in records {
                match rule_for(&write.key) {
                    _ if !seen.insert(write.key.clone()) => {}
                    OnMove::Stays => {}
                    OnMove::Copied => copied.push(write),
                    OnMove::CopiedIf(moves) => {
                        if moves(&write.key.id, &json(&write), &has_jobs_of) {
                            copied.push(write);
                        }
                    }
                    OnMove::WithAllQueues { .. } | OnMove::Call if scope.is_whole => {
                        copied.push(write);
                    }
                    OnMove::WithAllQueues { warning: None } => {}
                    OnMove::WithAllQueues {
                        warning: Some(what),
                    } => {
                        self.not_carried(format!(
                            "{what}: they only move together with all queues"
                        ));
                    }
                    OnMove::Call => {
                        let parent = serde_json::from_value::<JobId>(json(&write)["job"].take());
                        self.calls.lock().parents.extend(parent);
                    }
                    OnMove::WithBatches => of_batches.push(write),
                    OnMove::Schedule => schedules.push(write),
                    OnMove::Setting(setting) => {
                        self.carry_setting(setting, write, scope, &limits).await?;
                    }
                }
            }

            let timers = copied.iter().filter(|write| TIMER.has(&write.key));
            self.timers.lock().extend(timers.cloned());
            for write in &mut copied {
                write.wakes_in = write.wakes_in.map(|time| time.max(JOBS_ARRIVE));
            }

            self.copy(copied).await?;
            self.move_schedules(schedules, scope).await?;
            batches.copy(self, scope, of_batches).await?;
        }

        batches.hand_over(self, source).await?;
        if !self.report.lock().carried.is_empty() {
            self.sleep(TAKES_EFFECT).await;
        }
        Ok(())
    }

    /// Gives the copied timers of waits their own times back, if all jobs have arrived.
    pub(super) async fn start_timers(&self) -> Result<()> {
        let mut timers = std::mem::take(&mut *self.timers.lock());
        let is_complete = !self.stop.is_cancelled() && self.report.lock().left.is_empty();
        let Some(target) = self.target.optional_store().filter(|_| is_complete) else {
            return Ok(());
        };

        for timer in &mut timers {
            timer.condition = WriteCondition::Always;
            // A store ignores a write of the version that it has.
            timer.record = timer.record.take().map(|copy| Record::new(copy.value));
        }

        target.write(timers).await.map(drop)
    }

    /// Returns the store of the target. If it has none, reports that `what` stays.
    pub(super) fn target_store(&self, what: &str) -> Option<Store<'_>> {
        let store = self.target.optional_store();
        if store.is_none() {
            self.not_carried(format!(
                "{what}: the target has no state store; set its `state.url`"
            ));
        }
        store
    }

    /// Writes records to the target. Returns whether it has all of them now.
    pub(super) async fn copy(&self, writes: Vec<RecordWrite>) -> Result<bool> {
        if writes.is_empty() {
            return Ok(true);
        }
        let Some(target) = self.target_store("steps, results, earlier errors and the history")
        else {
            return Ok(false);
        };

        let done = target.write(writes).await?;
        self.report.lock().records += done.iter().filter(|is_done| **is_done).count() as u64;
        Ok(!done.contains(&false))
    }

    /// Copies the outcome of a tracked job that has ended in the source during the move.
    pub(super) async fn copy_outcome(&self, body: &[u8]) -> Result<()> {
        if let Some(source) = self.source.optional_store()
            && !self.shares_state.load(Relaxed)
            && let Ok(job) = Envelope::decode(body)
            && let key = outcome_key(job.id)
            && job.tracked_for.is_some()
            && let record @ Some(_) = source.read_one(&key).await?
        {
            let write = Write::raw(key, WriteCondition::Absent, record);
            self.copy(vec![write.expires_in(job.tracked_for).into()])
                .await?;
        }
        Ok(())
    }

    pub(super) fn not_carried(&self, what: String) {
        let known = &mut self.report.lock().not_carried;
        if !known.contains(&what) {
            tracing::warn!(what, "state is not carried to the target");
            known.push(what);
        }
    }
}
