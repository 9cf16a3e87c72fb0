//! The record of a tracked job.
//!
//! A worker stores the outcome before the job leaves its queue, and looks for one before it runs a
//! job. So a job has one outcome, whenever its worker is lost. Only a waiting job that is cancelled
//! is removed first. `tests/runtime/outcome_model.rs` tries all orders of these steps, with a crash
//! at any point.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use tokio::sync::Notify;

use super::Progress;
use crate::{
    batch::running::retry::by_queue,
    codec::{Codecs, Encoded, StoredValue, Texts},
    control::lift_by_id,
    dead_letter::DeadReason,
    driver::{Record, RecordKey, RecordWrite},
    error::Result,
    job::{JobId, QueueName, membership::BatchId},
    queue::Queue,
    store::{Labels, OnMove, Owner, RecordKind, Versioned, Write},
};

/// The maximum length of the text of a [`Progress`] in bytes.
const MAX_TEXT: usize = 1024;

/// How long the progress of a job is kept if its worker reports no more, beyond the time for its
/// outcome.
const KEEP_PROGRESS: Duration = Duration::from_secs(24 * 3600);

/// For how long a waiting job keeps its progress at most. A longer wait takes several runs.
const LONGEST_WAIT: Duration = Duration::from_secs(400 * 24 * 3600);

pub(crate) const KIND: RecordKind = RecordKind {
    name: "job",
    owner: Owner::Job,
    on_move: OnMove::CopiedIf(|_, job, moves| {
        // A record with only progress would keep a repeated move from copying the outcome.
        !job["outcome"].is_null() && job["queue"].as_str().is_none_or(moves)
    }),
    labels: Labels::In(|json| {
        let job: JobRecord = serde_json::from_slice(json)?;
        let encoded = job.encoded_output.iter().chain(&job.encoded_text);
        Ok(Vec::from_iter(encoded.map(Encoded::labels)).join(","))
    }),
};

pub(crate) fn outcome_key(id: JobId) -> RecordKey {
    KIND.key(id.to_string())
}

impl Queue {
    /// Deletes what would keep jobs from running that are pushed again with their former ids: their
    /// outcomes and their cancellations.
    pub(crate) async fn forget_ends(&self, jobs: &[(QueueName, JobId)]) -> Result<()> {
        let Some(store) = self.optional_store() else {
            return Ok(());
        };
        for (queue, ids) in by_queue(jobs) {
            lift_by_id(store, queue, &ids).await?;
            let outcomes = ids.into_iter().map(outcome_key).map(Write::delete);
            store.write(Vec::from_iter(outcomes)).await?;
        }
        Ok(())
    }
}

/// The final outcome of a job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Outcome {
    Done,
    Discarded {
        reason: String,
    },
    Cancelled,
    /// Also has the number of the delivery: if the dead letter is requeued, the job starts over.
    /// See `dead.rs`.
    Dead {
        reason: DeadReason,
        error: String,
        attempt: u32,
    },
}

/// The record of a tracked job.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct JobRecord {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) outcome: Option<Outcome>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) progress: Option<Progress>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) output: Option<Box<RawValue>>,
    /// In place of `output`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) encoded_output: Option<Encoded>,
    /// In place of the text of `progress`, which is then empty.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) encoded_text: Option<Encoded>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) name: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) queue: Option<QueueName>,
    /// The batch or workflow that the job has unpacked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) batch: Option<BatchId>,
    /// Whether the dead letter of this outcome was requeued. Only noted if jobs cannot be looked
    /// up.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_requeued: bool,
    /// Whether the next run repeats stored steps before it gets to this progress.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_steps: bool,
}

impl JobRecord {
    pub(crate) fn output(&self) -> Option<StoredValue> {
        let value = self.output.clone();
        let encoded = self.encoded_output.clone();
        (value.is_some() || encoded.is_some()).then_some(StoredValue { value, encoded })
    }

    /// Returns the progress. Its text is empty if it cannot be decoded.
    pub(crate) fn into_progress(self, codecs: &Codecs) -> Option<Progress> {
        let mut progress = self.progress?;
        if let Some(encoded) = &self.encoded_text {
            progress.text = codecs.decode_text(encoded).unwrap_or_default();
        }
        Some(progress)
    }
}

impl Texts for Outcome {
    fn each_text(&mut self, change: &mut dyn FnMut(&mut String)) {
        if let Self::Dead { error: text, .. } | Self::Discarded { reason: text } = self {
            change(text);
        }
    }
}

impl Outcome {
    /// Returns whether the job was requeued after this outcome, given the number of a later
    /// delivery.
    pub(crate) fn is_former(&self, delivery: u32) -> bool {
        matches!(self, Self::Dead { attempt, .. } if delivery <= *attempt)
    }
}

/// What a run of a tracked job reports.
#[derive(Debug)]
pub(crate) struct Tracked {
    name: String,
    tags: Vec<String>,
    queue: QueueName,
    /// How long to keep the outcome.
    keep: Duration,
    /// Notified about new progress.
    reported: Arc<Notify>,
    report: Mutex<Report>,
    codecs: Codecs,
}

#[derive(Debug, Default)]
struct Report {
    /// The stored record, as last known.
    stored: Option<Record>,
    /// Whether an outcome is stored or being stored. Progress must not replace it.
    has_outcome: bool,
    /// Whether the job does not run because of the stored outcome.
    keeps_outcome: bool,
    /// Whether there is progress that was not stored yet.
    is_new: bool,
    /// As in [`JobRecord`].
    has_steps: bool,
    progress: Option<Progress>,
    output: Option<StoredValue>,
    batch: Option<BatchId>,
}

impl Tracked {
    pub(crate) fn new(
        name: &str,
        tags: &[String],
        queue: QueueName,
        keep: Duration,
        reported: Arc<Notify>,
        codecs: Codecs,
    ) -> Self {
        Self {
            name: name.into(),
            tags: tags.to_vec(),
            queue,
            keep,
            reported,
            report: Mutex::default(),
            codecs,
        }
    }

    /// Continues from the record in the store. Returns its outcome.
    pub(crate) fn found(&self, record: Option<Versioned<JobRecord>>) -> Option<Outcome> {
        let (stored, record) = record.map(|one| (one.stored, one.value)).unzip();
        let outcome = record.as_ref().and_then(|record| record.outcome.clone());

        let mut report = self.report.lock();
        // Keep the stored progress. This run may report none, if the earlier run has reported it
        // inside a step.
        if report.progress.is_none() && outcome.is_none() {
            report.has_steps = record.as_ref().is_some_and(|record| record.has_steps);
            report.progress = record.and_then(|record| record.into_progress(&self.codecs));
        }

        report.stored = stored;
        report.has_outcome = outcome.is_some();
        self.codecs.reveal(outcome)
    }

    /// Notes that a write of the record took effect.
    pub(crate) fn stored(&self, write: &RecordWrite) {
        self.report.lock().stored.clone_from(&write.record);
    }

    /// Returns the write that removes the outcome from before the job was requeued.
    pub(crate) fn start_over(&self, id: JobId) -> RecordWrite {
        self.report.lock().has_outcome = false;
        self.write(id, None)
    }

    /// Notes that the job does not run because of the stored outcome.
    pub(crate) fn keep_outcome(&self) {
        self.report.lock().keeps_outcome = true;
    }

    /// Returns how long the outcome is kept.
    pub(super) fn keep(&self) -> Duration {
        self.keep
    }

    /// Returns whether the stored outcome is kept. It must not be written again, since that would
    /// replace the output.
    pub(crate) fn keeps_outcome(&self) -> bool {
        self.report.lock().keeps_outcome
    }

    pub(crate) fn progress(&self, progress: Progress) {
        let mut report = self.report.lock();
        report.progress = Some(progress);
        if !std::mem::replace(&mut report.is_new, true) {
            self.reported.notify_one();
        }
    }

    pub(crate) fn output(&self, output: StoredValue) {
        self.report.lock().output = Some(output);
    }

    pub(crate) fn started_batch(&self, id: BatchId) {
        self.report.lock().batch = Some(id);
    }

    /// Returns the write of new progress, if there is any.
    pub(crate) fn take_progress(&self, id: JobId) -> Option<RecordWrite> {
        let mut report = self.report.lock();
        let is_new = std::mem::take(&mut report.is_new) && !report.has_outcome;
        drop(report);
        is_new.then(|| self.write(id, None))
    }

    /// Returns whether a value that the handler reports now is older than the stored one.
    /// `is_replaying` is `None` until the run has read its steps.
    pub(crate) fn is_outdated(&self, is_replaying: Option<bool>) -> bool {
        let report = self.report.lock();
        report.has_steps && is_replaying.unwrap_or(true)
    }

    /// Returns the write that keeps the progress while the job is in its queue for this long, if
    /// there is any.
    pub(crate) fn keep_progress(
        &self,
        id: JobId,
        delay: Duration,
        has_steps: bool,
    ) -> Option<RecordWrite> {
        let mut report = self.report.lock();
        report.has_steps = has_steps;
        report.is_new = false;
        let is_needed = report.progress.is_some() && !report.has_outcome;
        drop(report);

        let mut write = is_needed.then(|| self.write(id, None))?;
        let keep = |keep: Duration| keep.saturating_add(delay.min(LONGEST_WAIT));
        write.expires_in = write.expires_in.map(keep);
        Some(write)
    }

    /// Returns the write of the outcome.
    pub(crate) fn end(&self, id: JobId, outcome: Outcome) -> RecordWrite {
        self.report.lock().has_outcome = true;
        self.write(id, Some(self.codecs.conceal(outcome)))
    }

    fn write(&self, id: JobId, outcome: Option<Outcome>) -> RecordWrite {
        let report = self.report.lock();
        let keep = match outcome {
            Some(_) => self.keep,
            None => self.keep.saturating_add(KEEP_PROGRESS),
        };

        let output = report
            .output
            .clone()
            .filter(|_| outcome == Some(Outcome::Done));
        let (output, encoded_output) = output.map_or((None, None), |one| (one.value, one.encoded));

        let mut progress = report.progress.clone();
        let mut encoded_text = None;
        // The text is encoded only now, since a handler may report far more often than its progress
        // is stored.
        if let Some(Progress { text, .. }) = &mut progress
            && !text.is_empty()
            && let Some(encoded) = self.codecs.encode_text(text).transpose()
        {
            text.clear();
            encoded_text = encoded.ok();
        }

        let record = JobRecord {
            has_steps: report.has_steps && outcome.is_none(),
            output,
            encoded_output,
            outcome,
            progress,
            encoded_text,
            name: Some(self.name.clone()),
            queue: Some(self.queue.clone()),
            batch: report.batch,
            is_requeued: false,
        };

        let write = Write::replace(outcome_key(id), report.stored.as_ref(), &record);
        write.tagged(&self.tags).expires_in(keep).into()
    }
}

impl Progress {
    pub(crate) fn new(done: u64, total: u64, text: impl Into<String>) -> Self {
        let mut text: String = text.into();
        if text.len() > MAX_TEXT {
            text.truncate(text.floor_char_boundary(MAX_TEXT));
        }
        Self { done, total, text }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn late_progress_does_not_replace_the_outcome() {
        let queue = QueueName::new("q").unwrap();
        let id = JobId::new();
        let tracked = Tracked::new(
            "a",
            &[],
            queue,
            KEEP_PROGRESS,
            Arc::default(),
            Codecs::default(),
        );

        tracked.progress(Progress::new(1, 2, "first"));
        assert!(tracked.take_progress(id).is_some());

        tracked.end(id, Outcome::Done);
        tracked.progress(Progress::new(2, 2, "late"));
        assert!(tracked.take_progress(id).is_none());
    }
}
