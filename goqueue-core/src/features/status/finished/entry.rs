//! A finished job, and how it is put together from its runs.

use std::{fmt, str::FromStr};

use bytes::Bytes;
use serde_json::value::RawValue;

use super::{LogLine, MAX_ATTEMPTS, run::Details};
use crate::{
    codec::{Codecs, DecodeError, Encoded},
    dead_letter::DeadReason,
    driver::{RunPosition, StoredRun},
    error::Error,
    job::{Envelope, JobId, MAX_TAGS, QueueName, membership::BatchId},
    queue::{Enqueue, Queue},
    wait::StepInfo,
};

pub(super) const SNOOZED: &str = "snoozed";

/// How a job has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum FinishedOutcome {
    /// The handler succeeded.
    Succeeded,
    /// The handler discarded the job.
    Discarded,
    /// The job was cancelled, replaced or purged, while it waited or ran.
    Cancelled,
    /// The job failed for good.
    Dead,
}

impl FinishedOutcome {
    /// All outcomes.
    pub const ALL: &[Self] = &[
        Self::Succeeded,
        Self::Discarded,
        Self::Cancelled,
        Self::Dead,
    ];

    /// Returns the outcome as a label.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Succeeded => "succeeded",
            Self::Discarded => "discarded",
            Self::Cancelled => "cancelled",
            Self::Dead => "dead",
        }
    }

    pub(crate) fn of(label: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|one| one.as_str() == label)
    }
}

impl fmt::Display for FinishedOutcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

impl FromStr for FinishedOutcome {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        Self::of(text).ok_or_else(|| Error::Invalid {
            what: "outcome",
            given: text.into(),
            allowed: "`succeeded`, `discarded`, `cancelled` or `dead`",
        })
    }
}

/// One attempt of a job. The runs before and after a [wait](crate::wait) are the same attempt.
/// Times are in milliseconds since the Unix epoch, by the clock of its worker.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct FinishedAttempt {
    /// The number of the attempt. A snooze repeats it, and it starts at 1 again when a dead letter
    /// is requeued.
    pub attempt: u32,
    /// Its outcome, as [`JobOutcome::as_str`](crate::JobOutcome::as_str) returns it.
    pub outcome: String,
    /// The host and the process id of the worker, as `HOST:PID`.
    pub worker: String,
    /// When the handler was first called.
    pub started_at: u64,
    /// When it ended.
    pub ended_at: u64,
    /// The error of the handler.
    pub error: Option<String>,
    /// What the handler has logged, if the program has the layer `JobLogs`.
    pub log: Vec<LogLine>,
    /// The number of bytes that were cut from the log.
    pub log_cut: u64,
    /// How often the handler was called again after a wait.
    pub wakes: u32,
    /// Whether the handler was last suspended in a wait. The outcome is then `snoozed`.
    pub is_waiting: bool,
}

impl FinishedAttempt {
    /// Adds the run that follows a wait. The log keeps its beginning and the lines of that run.
    fn resume(&mut self, mut next: Self) {
        const MAX_EARLIER_LOG: usize = 32 * 1024;

        let mut room = MAX_EARLIER_LOG;
        self.log.retain(|line| {
            room = room.saturating_sub(line.text.len() + 1);
            next.log_cut += if room > 0 { 0 } else { line.text.len() as u64 };
            room > 0
        });
        self.log.append(&mut next.log);

        *self = Self {
            started_at: self.started_at,
            log: std::mem::take(&mut self.log),
            log_cut: self.log_cut + next.log_cut,
            wakes: self.wakes + 1,
            ..next
        };
    }
}

/// A job that has ended. Times are in milliseconds since the Unix epoch.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct FinishedJob {
    /// The id.
    pub id: JobId,
    /// The name. Empty if the job could not be decoded.
    pub name: String,
    /// The queue.
    pub queue: QueueName,
    /// The tags.
    pub tags: Vec<String>,
    /// How it ended. For a dead letter that was requeued and has ended again, the later end.
    pub outcome: FinishedOutcome,
    /// Why it is dead.
    pub reason: Option<DeadReason>,
    /// The last error, or why it was discarded or cancelled. Up to 4 KiB.
    pub error: Option<String>,
    /// Its batch or workflow.
    pub batch: Option<BatchId>,
    /// When it was enqueued, unless it could not be decoded.
    pub enqueued_at: Option<u64>,
    /// When it ended.
    pub ended_at: u64,
    /// The last [`MAX_ATTEMPTS`] attempts, the oldest first. An attempt whose worker was lost is
    /// missing.
    pub attempts: Vec<FinishedAttempt>,
    /// Its steps and waits, in the order in which they began. Values of up to 1 KiB are kept, and
    /// 32 KiB of them in all.
    pub steps: Vec<StepInfo>,
    /// The payload's JSON, or its first [`MAX_PAYLOAD`](super::MAX_PAYLOAD) bytes if it is larger than
    /// `finished.max_payload`. `None` if it cannot be read.
    pub payload: Option<String>,
    /// The length of the whole payload, in bytes.
    pub payload_size: u64,
    /// The output of a job that has succeeded, unless it has more than 48 KiB.
    pub output: Option<Box<RawValue>>,
    /// Why the payload or the output is missing although it is stored: above all, since this
    /// program lacks the key.
    pub unreadable: Option<DecodeError>,
    pub(super) position: RunPosition,
    options: Option<Box<Envelope>>,
    is_once: bool,
}

impl FinishedJob {
    /// Returns whether only the beginning of the payload is kept.
    #[must_use]
    pub fn is_payload_cut(&self) -> bool {
        let kept = self.payload.as_ref();
        kept.is_some_and(|text| (text.len() as u64) < self.payload_size)
    }

    /// Returns whether [`Queue::enqueue_again`] has all it needs, above all the whole payload.
    #[must_use]
    pub fn can_run_again(&self) -> bool {
        self.payload.is_some() && !self.is_payload_cut() && !self.is_once
    }
}

impl Queue {
    /// Returns a new job like a finished one, to await: with its name, queue, payload, tags,
    /// headers and options. It has a new id, is due at once, and belongs to no batch or workflow.
    /// `None` unless the job [can run again](FinishedJob::can_run_again).
    #[must_use = "a job is enqueued when this is awaited"]
    pub fn enqueue_again(&self, job: &FinishedJob) -> Option<Enqueue> {
        let payload = job.payload.clone().filter(|_| job.can_run_again())?;
        let payload = RawValue::from_string(payload).ok()?;

        let mut template = match job.options.clone() {
            Some(options) => Envelope {
                payload,
                ..*options
            },
            None => Envelope::new(job.id, &job.name, job.queue.clone(), payload),
        };

        (template.queue, template.tags) = (job.queue.clone(), job.tags.clone());
        // A child may exceed the limit, since it inherits the tags of its parents.
        template.tags.truncate(MAX_TAGS);

        Some(self.enqueue_like(&template))
    }
}

/// The runs of one job, in the order in which they were added.
pub(super) struct Runs(Vec<(StoredRun, Details)>);

impl Runs {
    pub(super) fn new(mut runs: Vec<StoredRun>, codecs: &Codecs) -> Self {
        runs.sort_by_key(|run| run.head.position.seq);
        let mut all: Vec<(StoredRun, Details)> = Vec::with_capacity(runs.len());
        for run in runs {
            let details: Details = serde_json::from_str(&run.details).unwrap_or_default();
            // A run is added again after a lost reply, and if its outcome has changed before it was
            // settled.
            all.retain(|(_, known)| known.run != details.run);
            all.push((run, codecs.reveal(details)));
        }

        Self(all)
    }

    pub(super) fn attempts(&self) -> Vec<FinishedAttempt> {
        let attempt = |(run, details): &(StoredRun, Details)| {
            Some(FinishedAttempt {
                attempt: details.attempt?,
                outcome: run.head.outcome.clone(),
                worker: details.worker.clone(),
                started_at: details.started_at?,
                ended_at: run.head.position.ended_at,
                error: details.error.clone(),
                log: details.log.clone(),
                log_cut: details.log_cut,
                wakes: 0,
                is_waiting: details.waits,
            })
        };

        let mut runs = Vec::from_iter(self.0.iter().filter_map(attempt));
        // A worker that could not reach the store adds its attempts after later ones.
        runs.sort_by_key(|run| run.started_at);

        let mut attempts = Vec::<FinishedAttempt>::new();
        for run in runs {
            match attempts.last_mut() {
                Some(last) if last.is_waiting => last.resume(run),
                _ => attempts.push(run),
            }
        }

        let mut surplus = attempts.len().saturating_sub(MAX_ATTEMPTS);
        let last = attempts.pop();
        attempts.retain(|one| {
            let is_dropped = surplus > 0 && one.outcome == SNOOZED;
            surplus -= usize::from(is_dropped);
            !is_dropped
        });
        attempts.extend(last);

        attempts.split_off(attempts.len().saturating_sub(MAX_ATTEMPTS))
    }

    /// Returns the job, if one of the runs has ended it.
    pub(super) fn into_job(self, codecs: &Codecs) -> Option<FinishedJob> {
        let attempts = self.attempts();

        // The output may be in an earlier run: if a worker is lost just before it settles a job,
        // the next worker ends the job without running it.
        let output = self
            .0
            .iter()
            .rev()
            .find_map(|(run, details)| Some((run.output.clone()?, details.output_is_encoded)));

        let ends = self.0.into_iter().filter_map(|(run, details)| {
            Some((FinishedOutcome::of(&run.head.outcome)?, run, details))
        });
        // Choose the last end by the start of its run, since a worker that has lost its lease may
        // add its run after that of the next one.
        let (outcome, run, details) = ends.max_by_key(|(_, run, details)| {
            details.started_at.unwrap_or(run.head.position.ended_at)
        })?;

        let mut unreadable = None;
        let mut text = |(bytes, is_encoded): (Bytes, bool)| {
            let text = String::from_utf8(bytes.into()).ok()?;
            if !is_encoded {
                return Some(text);
            }
            let decoded = codecs.decode_text(&Encoded::from(text));
            decoded.map_err(|error| unreadable = Some(error)).ok()
        };

        let payload = run
            .payload
            .and_then(|bytes| text((bytes, details.payload_is_encoded)));
        let output = output
            .filter(|_| outcome == FinishedOutcome::Succeeded)
            .and_then(text);

        Some(FinishedJob {
            id: run.head.id,
            name: run.head.name,
            queue: QueueName::new(run.head.queue).ok()?,
            tags: run.tags,
            outcome,
            reason: details.reason.and_then(|reason| reason.parse().ok()),
            error: details.error,
            batch: details.batch,
            enqueued_at: details.enqueued_at,
            ended_at: run.head.position.ended_at,
            attempts,
            steps: Vec::from_iter(details.steps.into_iter().map(|step| step.into_info(codecs))),
            payload,
            payload_size: details.payload_size,
            unreadable,
            output: output.and_then(|json| RawValue::from_string(json).ok()),
            position: run.head.position,
            options: details.options,
            is_once: details.is_once,
        })
    }
}
