//! One job of a selection.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde::de::Error as _;

use super::{JobRun, State};
use crate::{
    codec::without_values,
    driver::{DeadLetterInfo, JobInfo},
    error::{Error, Result},
    job::{Envelope, Job, JobId, QueueName, from_payload},
    queue::Queue,
};

/// A live job or a dead letter, as it was when a [`JobSelection`](super::JobSelection) read it.
#[derive(Clone, Debug)]
pub struct SelectedJob {
    backend: Queue,
    queue: QueueName,
    /// `None` if the job cannot be decoded.
    envelope: Option<Envelope>,
    stored: Stored,
    run: Option<JobRun>,
}

#[derive(Clone, Debug)]
enum Stored {
    Live(JobInfo),
    Dead(DeadLetterInfo),
}

impl SelectedJob {
    pub(super) fn of_live(
        backend: &Queue,
        queue: &QueueName,
        job: JobInfo,
        run: Option<JobRun>,
    ) -> Self {
        Self {
            backend: backend.clone(),
            queue: queue.clone(),
            envelope: Envelope::decode(&job.body).ok(),
            stored: Stored::Live(job),
            run,
        }
    }

    pub(super) fn of_dead(backend: &Queue, queue: &QueueName, letter: DeadLetterInfo) -> Self {
        Self {
            backend: backend.clone(),
            queue: queue.clone(),
            envelope: Envelope::decode(&letter.body).ok(),
            stored: Stored::Dead(letter),
            run: None,
        }
    }

    /// Returns the id of the job.
    #[must_use]
    pub fn id(&self) -> JobId {
        match &self.stored {
            Stored::Live(job) => job.id,
            Stored::Dead(letter) => letter.id,
        }
    }

    /// Returns its queue.
    #[must_use]
    pub fn queue(&self) -> &QueueName {
        &self.queue
    }

    /// Returns its state.
    #[must_use]
    pub fn state(&self) -> State {
        self.live().map_or(State::Dead, State::of)
    }

    /// Returns the name of its type, or `None` if the job cannot be decoded.
    #[must_use]
    pub fn name(&self) -> Option<&str> {
        Some(&self.envelope()?.name)
    }

    /// Returns its tags.
    #[must_use]
    pub fn tags(&self) -> &[String] {
        self.envelope().map_or(&[], |job| &job.tags)
    }

    /// Returns when it was enqueued, or `None` if the job cannot be decoded.
    #[must_use]
    pub fn enqueued_at(&self) -> Option<SystemTime> {
        UNIX_EPOCH.checked_add(Duration::from_millis(self.envelope()?.enqueued_at))
    }

    /// Returns the error of its last run, if that has failed.
    #[must_use]
    pub fn error(&self) -> Option<&str> {
        match &self.stored {
            Stored::Live(job) => job.last_error.as_deref(),
            Stored::Dead(letter) => Some(&letter.error),
        }
    }

    /// Returns its payload, or `None` if the job has another type than `J`.
    ///
    /// # Errors
    /// [`Error::Codec`] if the payload is encrypted with a key that this program lacks, or
    /// [`Error::Record`] if it is not a `J`.
    pub fn payload<J: Job>(&self) -> Result<Option<J>> {
        let names = || {
            [J::NAME]
                .into_iter()
                .chain([J::ALIASES, J::NAMES_OF_VARIANTS].concat())
        };
        let Some(job) = self
            .envelope()
            .filter(|job| names().any(|name| name == job.name))
        else {
            return Ok(None);
        };

        let json = self.backend.payload_of(job).map_err(|error| Error::Codec {
            action: format!("decode the payload of job {}", job.id),
            source: error.into(),
        })?;
        let payload = from_payload(json.get()).map_err(|error| Error::Record {
            record: format!("payload of job {}", job.id),
            source: serde_json::Error::custom(without_values(&error, job.is_encoded())),
        });
        payload.map(Some)
    }

    /// Returns its stored form with all options, or `None` if the job cannot be decoded.
    #[must_use]
    pub fn envelope(&self) -> Option<&Envelope> {
        self.envelope.as_ref()
    }

    /// Returns the attempts and the due time of a live job.
    #[must_use]
    pub fn live(&self) -> Option<&JobInfo> {
        match &self.stored {
            Stored::Live(job) => Some(job),
            Stored::Dead(_) => None,
        }
    }

    /// Returns which worker runs the job, and since when.
    ///
    /// Workers report their jobs every 15 seconds, so this may be `None` for a job that has started
    /// more recently. A worker reports the 250 jobs that it has run longest. A job that was snoozed
    /// and has started again may show its earlier run until the next report. The reports need a
    /// state store.
    #[must_use]
    pub fn run(&self) -> Option<&JobRun> {
        self.run.as_ref()
    }

    /// Returns the reason, the attempts and the time of a dead letter.
    #[must_use]
    pub fn dead(&self) -> Option<&DeadLetterInfo> {
        match &self.stored {
            Stored::Live(_) => None,
            Stored::Dead(letter) => Some(letter),
        }
    }

    /// Returns the stored bytes.
    #[doc(hidden)]
    #[must_use]
    pub fn body(&self) -> &[u8] {
        match &self.stored {
            Stored::Live(job) => &job.body,
            Stored::Dead(letter) => &letter.body,
        }
    }

    /// Returns about how many bytes the job takes.
    #[doc(hidden)]
    #[must_use]
    pub fn size(&self) -> usize {
        self.body().len() + self.error().map_or(0, str::len)
    }

    /// Returns its tags and its keys.
    #[doc(hidden)]
    #[must_use]
    pub fn labels(&self) -> Vec<&str> {
        let keys = self
            .envelope
            .iter()
            .flat_map(|job| job.unique_key.iter().chain(&job.ordering_key));
        let all = self.tags().iter().chain(keys).map(String::as_str);
        all.chain(self.group()).collect()
    }

    pub(super) fn group(&self) -> Option<&str> {
        Some(&self.envelope()?.group.as_ref()?.key)
    }

    /// Returns when it has died, or else when it was enqueued.
    pub(super) fn since(&self) -> Option<u64> {
        let died_at = self.dead().map(|letter| letter.died_at);
        died_at.or_else(|| Some(self.envelope()?.enqueued_at))
    }
}
