//! The errors of earlier attempts: one state record for each job that was retried.
//!
//! The record is beside the job, and is written in the background. So the stored job keeps its
//! format, and no retry waits for the store.

mod writer;

use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};

pub(crate) use writer::AttemptWriter;

use crate::{
    codec::Texts,
    driver::RecordKey,
    ending::{Cause, Ends, OnEnd, Ties},
    error::Result,
    job::JobId,
    queue::Queue,
    store::{Labels, OnMove, Owner, RecordKind, Versioned, Write},
    system::now_millis,
};

/// The maximum number of errors of one job, and the maximum length of each in bytes. They fit into
/// a record even if JSON escapes every byte.
const MAX_ERRORS: usize = 10;
const MAX_ERROR: usize = 1024;

/// An attempt that failed and led to a retry.
///
/// The last ten of a job are one record in the state store, which `JobRef::details` reads. The last
/// error is also stored with the job itself.
///
/// | the job | the record is kept |
/// | --- | --- |
/// | waits, or was removed from its queue | until seven days after it is due. Workers extend that during a pause or a backlog, except on SQS |
/// | is a dead letter | for `dead_letter.retention` |
/// | has ended otherwise | as long as its outcome, and not at all unless the job is tracked |
///
/// Each worker begins at most 1,000 of these records an hour, so that an outage in which all jobs
/// fail cannot fill the store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct FailedAttempt {
    /// The number of the delivery. It starts at 1 again when a dead letter is requeued.
    pub attempt: u32,
    /// When it failed, in milliseconds since the Unix epoch, by the clock of its worker.
    pub at: u64,
    /// The error, cut after 1 KiB.
    pub error: String,
}

impl FailedAttempt {
    fn new(attempt: u32, error: &str) -> Self {
        let error = if error.len() > MAX_ERROR {
            let start = &error[..error.floor_char_boundary(MAX_ERROR)];
            // Drop a URL that the cut has split, since its password could not be recognized and
            // hidden.
            let end = start
                .rfind("://")
                .filter(|at| !start[*at..].contains(char::is_whitespace));
            format!("{}…", &start[..end.unwrap_or(start.len())])
        } else {
            error.into()
        };

        Self {
            attempt,
            at: now_millis(),
            error,
        }
    }
}

impl Texts for FailedAttempt {
    fn each_text(&mut self, change: &mut dyn FnMut(&mut String)) {
        change(&mut self.error);
    }
}

#[derive(Debug, Default, Serialize, Deserialize)]
struct Attempts {
    #[serde(default)]
    errors: Vec<FailedAttempt>,
}

impl Attempts {
    fn add(&mut self, errors: impl IntoIterator<Item = FailedAttempt>) {
        self.errors.extend(errors);

        // The worker of a later attempt may write first.
        self.errors.sort_by_key(|failed| failed.at);
        self.errors
            .drain(..self.errors.len().saturating_sub(MAX_ERRORS));
    }
}

/// Deletes the errors of jobs that were removed. The errors of a tracked job stay beside its
/// outcome.
pub(crate) struct EarlierErrors;

impl OnEnd for EarlierErrors {
    /// Returns false, since these records expire by themselves.
    fn wants(&self, _: &Queue, _: &Ties) -> bool {
        false
    }

    fn ended<'a>(&'a self, queue: &'a Queue, ends: &'a Ends) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let is_unneeded = |job: &&Ties| {
                ends.is_certain
                    && job.tracked_for.is_none()
                    && (job.has_run || ends.cause == Cause::Deleted)
            };
            let deletions = ends
                .jobs
                .iter()
                .filter(is_unneeded)
                .map(|job| Write::delete(key(job.id)));

            queue
                .store("errors of attempts")?
                .write(Vec::from_iter(deletions))
                .await
                .map(drop)
        })
    }
}

pub(crate) const KIND: RecordKind = RecordKind {
    name: "attempts",
    owner: Owner::Job,
    on_move: OnMove::Copied,
    labels: Labels::Nowhere,
};

pub(crate) fn key(id: JobId) -> RecordKey {
    KIND.key(id.to_string())
}

pub(crate) async fn failed_attempts(queue: &Queue, id: JobId) -> Result<Vec<FailedAttempt>> {
    let (key, Some(store)) = (key(id), queue.optional_store()) else {
        return Ok(Vec::new());
    };

    let record = store.read_shared(&key).await?;
    let found = record.and_then(|record| Versioned::<Attempts>::decode_or_warn(&key, &record));
    let errors = found.map(|found| found.value.errors).unwrap_or_default();
    Ok(queue.codecs().reveal(errors))
}
