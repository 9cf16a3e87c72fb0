//! What a handler reports about its job.

use serde::Serialize;

use super::Progress;
use crate::{
    codec::StoredValue,
    context::{Attachment, JobContext},
    job::JobError,
};

/// Marks a run that has passed an output on.
#[derive(Debug, Default)]
struct HasOutput;

impl Attachment for HasOutput {}

impl JobContext {
    /// Fails if the output of this job is read, and the handler has set none. The reader would get
    /// `null`, and might take that for the result.
    pub(crate) fn require_output(&self) -> Result<(), JobError> {
        if !self.needs_output() || self.running().attachments.get::<HasOutput>().is_some() {
            return Ok(());
        }
        Err(JobError::permanent(format!(
            "job `{}` has an output, which its function has not set: register the function with \
             `handle_with_output`",
            self.name()
        )))
    }

    /// Stores a value as the result of the job, up to [`MAX_OUTPUT`](crate::state::MAX_OUTPUT)
    /// bytes as JSON. It is kept if the job is [`tracked`](crate::queue::Enqueue::tracked) and
    /// succeeds; see [`JobRef::result`](crate::JobRef::result). In a workflow, later jobs get it
    /// from [`output_of`](Self::output_of). A later value replaces it.
    ///
    /// Programs implement [`OutputHandler`](crate::OutputHandler), whose value the compiler checks.
    /// This is for handlers without a type, such as those of forwarded jobs.
    ///
    /// # Errors
    /// A permanent error if the value cannot be serialized or is too large.
    #[doc(hidden)]
    pub fn output<T: Serialize>(&self, output: &T) -> Result<(), JobError> {
        self.keep_output(output);

        let attachments = &self.running().attachments;
        let tracked = self.running().tracked();
        if tracked.is_some() || attachments.iter().any(|value| value.passes_output()) {
            let output = StoredValue::new(self.queue_handle().codecs(), "output", output)?;
            attachments.get_or_default::<HasOutput>();
            attachments.set_output(Some(&output));
            if let Some(tracked) = tracked {
                tracked.output(output);
            }
        }

        Ok(())
    }

    /// Reports how far the job has come: `done` of `total` steps, and what it is doing, in up to
    /// 1,024 bytes. It is kept if the job is [`tracked`](crate::queue::Enqueue::tracked); see
    /// [`JobRef::progress`](crate::JobRef::progress).
    ///
    /// Tracked or not, each call keeps a run without a timeout from being stopped as silent. A long run
    /// whose progress keeps changing is not reported as hanging either.
    ///
    /// Cheap to call often: a worker stores the latest progress of all its jobs once a second, and
    /// that of one job when it begins to [wait](crate::wait).
    ///
    /// The last value stays during waits and retries. It does not go back while a later run repeats
    /// the stored steps.
    #[doc(alias("updateProgress", "update_state"))]
    pub fn progress(&self, done: u64, total: u64, text: impl Into<String>) {
        let text = text.into();
        self.running().note_progress(done, total, &text);

        let Some(tracked) = self.running().tracked() else {
            return;
        };

        if !tracked.is_outdated(self.running().is_replaying()) {
            tracked.progress(Progress::new(done, total, text));
        }
    }
}
