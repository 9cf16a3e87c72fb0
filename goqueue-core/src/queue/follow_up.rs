//! Checks the follow-up of a new job, and builds it for a job that has died.

use std::time::Duration;

use serde_json::value::{RawValue, to_raw_value};

use super::{
    EXPIRES_AT, Enqueue, IncomingJob, JobScope, Prepared, Queue, RELATIVE, request::Origin,
};
use crate::{
    dead_letter::Dead,
    error::{Error, Result},
    job::{Envelope, FollowUp, JobOptions, QueueName, reserved::BATCH_START},
};

/// The header of a follow-up that has the batch or workflow of the dead job.
pub(crate) const DIED_IN: &str = "goqueue-died-in";

impl IncomingJob {
    /// Refuses a follow-up that could not run. That would otherwise only show when a job dies.
    pub(super) fn check_follow_up(&self, follow_up: &FollowUp) -> Result<()> {
        let refuse = |given: String, allowed| {
            Err(Error::InvalidSetting {
                setting: "on_dead",
                given,
                allowed,
            })
        };

        if self.name == BATCH_START {
            let allowed = "a single job; a batch or workflow has `on_first_failure` and `on_end`";
            return refuse("a packed batch or workflow".into(), allowed);
        }
        if follow_up.name == self.name {
            let given = format!("`{}` for itself", self.name);
            return refuse(
                given,
                "another job type, or each death would cause the next",
            );
        }

        let Some(read_options) = follow_up.read_options else {
            return Ok(());
        };
        let sample = Dead::sample(self.id, &self.payload);
        match sample.and_then(|sample| read_options(sample.get())) {
            Ok(_) => Ok(()),
            Err(error) => refuse(
                format!(
                    "`{}`, which cannot read a dead `{}`: {error}",
                    follow_up.name, self.name
                ),
                "a job type that wraps `Dead<T>`, where `T` is the type of this job",
            ),
        }
    }
}

impl Queue {
    /// Encodes the follow-up of `job`. `options_of` returns the options of its type for a payload.
    pub(crate) fn prepare_follow_up(
        &self,
        follow_up: &FollowUp,
        job: &Envelope,
        dead: &Dead<&RawValue>,
        options_of: impl FnOnce(&str) -> JobOptions,
    ) -> Result<Prepared> {
        let name = &follow_up.name;
        let encode_error = |source| Error::Encode {
            name: name.clone(),
            source,
        };
        let payload = to_raw_value(dead).map_err(encode_error)?;
        let options = options_of(payload.get());

        let mut new: Enqueue = self.enqueue_raw(name.clone(), payload);
        new.draft.options = options;
        new.over.queue = Some(follow_up.queue.clone());
        new.over.origin = Origin::Decoded;
        new.over.headers.clone_from(&job.headers);
        new.over.headers.remove(EXPIRES_AT);
        new.over.headers.remove(RELATIVE);
        if let Some(member) = &job.batch {
            new.over
                .headers
                .insert(DIED_IN.into(), member.id.to_string());
        }

        // The dead job still holds its unique key. In its scope, a follow-up with the same key waits
        // for that key, and is not dropped as a duplicate.
        let mut scope = JobScope::of(&QueueName::new(&dead.queue)?, job);
        let prepared = scope.enter(|| new.prepare())?;
        if job.tags.is_empty() {
            return Ok(prepared);
        }

        let envelope = serde_json::from_slice(&prepared.job.body).map_err(encode_error)?;
        let mut tagged = self.prepare_inheriting(envelope, Duration::ZERO, &job.tags)?;
        tagged.job.delay = prepared.job.delay;
        tagged.job.unique = prepared.job.unique;
        Ok(tagged)
    }
}
