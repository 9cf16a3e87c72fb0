//! Copies what the state store has beside the jobs, before they move.
//!
//! Records are copied as they are, with the times that they have left. One that the target has already stays, so a repeated
//! move changes nothing. Batches and settings have their own rules.

use std::{collections::BTreeSet, sync::atomic::Ordering::Relaxed, time::Duration};

use serde_json::Value;

use super::{Mover, batches::Batches};
use crate::{
    driver::{RecordKey, RecordWrite, WriteCondition},
    error::{Error, Result},
    group_hold::GROUP_HOLDS,
    job::{Envelope, JobId, QueueName},
    once::RECEIPT,
    schedule::run_time,
    store::{Pages, Store, Write},
};

/// The number of records per call.
pub(super) const PAGE: usize = 200;
/// How long workers take to follow a pause or a limit.
const TAKES_EFFECT: Duration = Duration::from_secs(2);

/// A record that belongs to a job wakes no earlier than this, so that no worker misses the job and deletes the record.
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

/// What becomes of the jobs that call children. A parent and its child must end up with the same store.
#[derive(Default)]
pub(super) struct Calls {
    /// Whether all queues move, and the records of calls with them.
    pub(super) do_move: bool,
    /// Otherwise, the parents that stay with their children.
    pub(super) parents: BTreeSet<JobId>,
}

/// What a move does with a record.
enum Class {
    Stays,
    Copied,
    OfBatch,
    Setting,
    /// A schedule that was set at run time.
    Schedule,
}

/// Returns the value of a record, or null if it is not JSON.
pub(super) fn json(write: &RecordWrite) -> Value {
    let value = write.record.as_ref().map(|record| &record.value);
    value
        .and_then(|value| serde_json::from_slice(value).ok())
        .unwrap_or_default()
}

fn classify(write: &RecordWrite, scope: &Scope) -> Class {
    let RecordKey { kind, id } = &write.key;
    let is_copied = match *kind {
        "pause" | "cancelled" | "permits" | "schedule" | GROUP_HOLDS => return Class::Setting,
        run_time::SCHEDULE => return Class::Schedule,
        // The schedule gets a new one.
        run_time::TIMER => false,
        _ if kind.starts_with("batch") || kind.starts_with("workflow") => return Class::OfBatch,
        // These describe the processes of the source. Limits are copied one by one.
        "worker" | "ending" | "dispute" | "suspect" | "mover" | "moveprobe" | "moved"
        | "limits" | "sqsnote" => false,
        // These do not name their queue, and expire.
        "step" | "attempts" | "requeued" | "signal" | RECEIPT => true,
        "steps" | "waiter" => json(write)["queue"]
            .as_str()
            .is_none_or(|queue| scope.has(queue)),
        "job" => {
            // Without an outcome it has only progress, and would keep a repeated move from copying the outcome.
            let job = json(write);
            !job["outcome"].is_null() && job["queue"].as_str().is_none_or(|queue| scope.has(queue))
        }
        "grouprate" => id.split(' ').next().is_some_and(|queue| scope.has(queue)),
        _ => scope.is_whole,
    };
    if is_copied {
        Class::Copied
    } else {
        Class::Stays
    }
}

impl Mover {
    pub(super) async fn carry_state(&self, scope: &Scope) -> Result<()> {
        let Some(source) = self.source.optional_store() else {
            return Ok(());
        };
        if self.shares_state.load(Relaxed) {
            return Ok(());
        }
        let limits = self.carry_limits(scope).await?;
        self.calls.lock().do_move = scope.is_whole;
        let (mut pages, mut batches) = (Pages::of(PAGE), Batches::default());
        while !pages.is_done() {
            if self.stop.is_cancelled() {
                return Ok(());
            }
            let records = match pages.next(|page| source.scan(page)).await {
                Err(error @ Error::Unsupported { .. }) => {
                    self.calls.lock().do_move = false;
                    self.not_carried(format!(
                        "pauses, holds, steps, results, batches and schedules: {error}"
                    ));
                    break;
                }
                records => records?.unwrap_or_default(),
            };
            let (mut copied, mut of_batches, mut seen) = (Vec::new(), Vec::new(), BTreeSet::new());
            let mut schedules = Vec::new();
            for mut write in records {
                if write.key.kind == "caller" && !scope.is_whole {
                    let parent = serde_json::from_value::<JobId>(json(&write)["job"].take());
                    self.calls.lock().parents.extend(parent);
                }
                match classify(&write, scope) {
                    _ if !seen.insert(write.key.clone()) => {}
                    Class::Stays => {}
                    Class::Copied => {
                        write.wakes_in = write.wakes_in.map(|time| time.max(JOBS_ARRIVE));
                        copied.push(write);
                    }
                    Class::Schedule => schedules.push(write),
                    Class::OfBatch => of_batches.push(write),
                    Class::Setting => self.carry_setting(write, scope, &limits).await?,
                }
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
            && let key = RecordKey::new("job", job.id.to_string())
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
