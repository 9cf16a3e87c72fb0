//! The stored form of one run.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::{LogLine, MAX_PAYLOAD};
use crate::{
    codec::{Codecs, StoredValue, Texts},
    dead_letter::DeadReason,
    driver::{RunHead, RunPosition, StoredRun},
    job::{
        Envelope, JobId, MAX_JOB_NAME, MAX_WITH_INHERITED, QueueName, TRACEPARENT, is_tag,
        membership::BatchId,
    },
    queue::Queue,
    telemetry::JobOutcome,
    wait::summary::StepSummary,
};

/// The most bytes of headers that are kept for running a job again.
const MAX_HEADERS: usize = 4 * 1024;
/// Headers that only hold for the first job: its trace, and the expiry of the deadline middleware.
const OF_ONE_JOB: [&str; 3] = [TRACEPARENT, "tracestate", "goqueue-expires-at"];

/// [`StoredRun::details`]. The guide describes these fields for those who query the tables.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Details {
    /// A random number, by which a run that was added twice is recognized.
    pub(super) run: u64,
    /// `None` if no worker had the job.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) attempt: Option<u32>,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) worker: String,
    /// `None` if the handler was not called.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) started_at: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) error: Option<String>,
    /// A [`DeadReason`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) reason: Option<String>,
    /// Whether the handler was suspended in a wait, so that the next run continues this attempt.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) waits: bool,
    /// The steps of all runs, if this one has ended the job.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) steps: Vec<StepSummary>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) log: Vec<LogLine>,
    #[serde(skip_serializing_if = "is_zero")]
    pub(super) log_cut: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) enqueued_at: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) batch: Option<BatchId>,
    #[serde(skip_serializing_if = "is_zero")]
    pub(super) payload_size: u64,
    /// Whether the payload and the output are stored as the text of an
    /// [`Encoded`](crate::codec::Encoded).
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) payload_is_encoded: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) output_is_encoded: bool,
    /// The envelope without its payload, if it has options.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) options: Option<Box<Envelope>>,
    /// Whether the job cannot be run again although its payload is whole.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_once: bool,
}

impl Texts for Details {
    fn each_text(&mut self, change: &mut dyn FnMut(&mut String)) {
        self.error.each_text(change);
        self.steps.each_text(change);
        self.log.iter_mut().for_each(|line| change(&mut line.text));
    }
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

/// Replaces the character NUL, which PostgreSQL cannot read from JSON.
pub(super) fn storable(text: &str) -> String {
    text.replace('\0', "\u{fffd}")
}

/// A run that is about to be stored.
pub(super) struct Draft<'a> {
    pub(super) id: JobId,
    pub(super) queue: &'a QueueName,
    /// `None` if it cannot be decoded.
    pub(super) job: Option<&'a Envelope>,
    pub(super) has_payload: bool,
    pub(super) outcome: JobOutcome,
    pub(super) ended_at: u64,
    pub(super) details: Details,
    pub(super) output: Option<StoredValue>,
}

impl Draft<'_> {
    pub(super) fn into_run(self, queue: &Queue) -> StoredRun {
        let codecs = queue.codecs();
        let mut details = self.details;
        let mut payload = None;
        // The errors of children are still encrypted here. Decrypt them, so that they can be shortened.
        details.steps = StepSummary::for_keeping(codecs.reveal(details.steps), self.ended_at);

        if let JobOutcome::Dead(reason) = self.outcome {
            details.reason = Some(DeadReason::as_str(&reason).into());
        }
        if let Some(job) = self.job.filter(|_| self.outcome.is_final()) {
            details.enqueued_at = Some(job.enqueued_at);
            details.batch = job.batch.as_ref().map(|of| of.workflow.unwrap_or(of.id));
            if self.has_payload {
                payload = details.keep_payload(job, codecs, queue.config().finished.max_payload);
            }
        }

        let output = self
            .output
            .filter(|_| self.outcome == JobOutcome::Succeeded);
        let output = output.and_then(|output| {
            details.output_is_encoded = output.encoded.is_some();
            let encoded = output.encoded.as_ref().map(|text| text.as_str());
            encoded
                .or(output.value.as_deref().map(RawValue::get))
                .map(bytes)
        });

        // Any program may have written the envelope.
        let name = self.job.map_or("", |job| &job.name);
        let name = name[..name.floor_char_boundary(MAX_JOB_NAME)].replace(char::is_control, "?");

        let tags = self.job.iter().flat_map(|job| &job.tags);
        let mut tags = Vec::from_iter(
            tags.filter(|tag| is_tag(tag))
                .take(MAX_WITH_INHERITED)
                .cloned(),
        );
        tags.sort_unstable();
        tags.dedup();

        let head = RunHead::new(
            RunPosition::new(self.ended_at.min(RunPosition::MAX - 1), 0),
            self.id,
            name,
            self.queue.as_str().into(),
            self.outcome.as_str().into(),
        );
        let details =
            serde_json::to_string(&codecs.conceal(details)).unwrap_or_else(|_| "{}".into());
        StoredRun {
            payload,
            output,
            ..StoredRun::new(head, tags, details)
        }
    }
}

fn bytes(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

impl Details {
    /// Returns the payload as it is stored, or its beginning if it has more than `most` bytes. `None` without the key, or if a codec
    /// fails. A packed batch has the payloads of other jobs, with other tags, and keeps none.
    fn keep_payload(&mut self, job: &Envelope, codecs: &Codecs, most: usize) -> Option<Bytes> {
        if job.is_packed() {
            return None;
        }

        let decoded = codecs.open(job).ok()?;
        let text = decoded.as_deref().unwrap_or(job.payload.get());
        let start = if text.len() <= most {
            text
        } else {
            &text[..text.floor_char_boundary(most.min(MAX_PAYLOAD))]
        };
        let encoded = codecs.encode_text(start).ok()?;

        (self.payload_size, self.payload_is_encoded) = (text.len() as u64, encoded.is_some());
        if start.len() == text.len() {
            self.keep_options(job);
        }

        Some(bytes(encoded.as_ref().map_or(start, |text| text.as_str())))
    }

    /// Keeps what it takes to enqueue a job like this one.
    fn keep_options(&mut self, job: &Envelope) {
        let headers = || {
            job.headers
                .iter()
                .filter(|(name, _)| !OF_ONE_JOB.contains(&name.as_str()))
        };
        let size: usize = headers()
            .map(|(name, value)| name.len() + value.len())
            .sum();

        let keys = [&job.ordering_key, &job.unique_key].into_iter().flatten();
        let has_nul = headers()
            .map(|(_, value)| value)
            .chain(keys)
            .any(|text| text.contains('\0'));
        self.is_once = size > MAX_HEADERS || has_nul;

        let has_options = size > 0
            || job.max_attempts.is_some()
            || job.retry.is_some()
            || job.timeout.is_some()
            || job.ordering_key.is_some()
            || job.unique_key.is_some()
            || job.tracked_for.is_some()
            || job.group.is_some()
            || job.on_dead.is_some()
            || !job.priority.is_normal();

        if has_options && !self.is_once {
            let mut options = Box::new(job.clone());
            options.payload = RawValue::NULL.to_owned();
            options
                .headers
                .retain(|name, _| !OF_ONE_JOB.contains(&name.as_str()));
            (options.batch, options.parent, options.delayed_for) = (None, None, None);
            options.tags.clear();
            options
                .requires
                .retain(|word| word == crate::job::UNTIL_STARTED);

            self.options = Some(options);
        }
    }
}
