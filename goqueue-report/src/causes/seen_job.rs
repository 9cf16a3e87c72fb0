//! The summary of a live job that the checks for problems work with.

use std::time::Duration;

use goqueue_core::{
    Envelope, JobId, QueueName,
    driver::JobInfo,
    select::{JobRun, State},
    state::Fleet,
};

use super::constant_part;
use crate::job::{content, limit_of};

#[derive(Clone, Debug)]
pub struct SeenJob {
    pub id: JobId,
    pub queue: QueueName,
    /// Empty if the job cannot be read.
    pub name: String,
    pub state: State,
    pub attempts: u32,
    pub due_in: Duration,
    /// In milliseconds since the Unix epoch. Zero if the job cannot be read.
    pub enqueued_at: u64,
    /// The constant part of its error, if its last run has failed.
    pub error: Option<String>,
    pub ordering_key: Option<String>,
    pub group: Option<String>,
    /// Whether a parent, a batch or new jobs with its unique key depend on its end.
    pub holds_up_others: bool,
    /// Its own id, or that of its batch if it is packed.
    pub stands_for: JobId,
    /// The id of its parent, batch or workflow, which is the `stands_for` of the job that waits for it.
    pub inside: Option<JobId>,
    pub timeout: Option<Duration>,
    /// Its current run, if a worker has reported that.
    pub run: Option<JobRun>,
}

impl SeenJob {
    pub fn new(queue: &QueueName, info: &JobInfo, fleet: &Fleet) -> Self {
        let mut job = Self {
            id: info.id,
            queue: queue.clone(),
            name: String::new(),
            state: State::of(info),
            attempts: info.attempts,
            due_in: info.due_in,
            enqueued_at: 0,
            error: info.last_error.as_deref().map(constant_part),
            ordering_key: None,
            group: None,
            holds_up_others: false,
            stands_for: info.id,
            inside: None,
            timeout: None,
            run: fleet.run_of(info),
        };

        match Envelope::decode(&info.body) {
            Ok(envelope) => {
                job.timeout = limit_of(fleet.options_of(&envelope).timeout);
                job.stands_for = envelope.stands_for();
                job.inside = envelope.inside();
                job.holds_up_others = envelope.holds_up_others();
                job.name = envelope.name;
                job.ordering_key = envelope.ordering_key;
                job.group = envelope.group.map(|group| group.key);
                job.enqueued_at = envelope.enqueued_at;
            }
            Err(_) => job.name = content(&info.body).name.unwrap_or_default(),
        }

        job
    }

    /// Returns how many of its attempts are over. None of them has succeeded.
    pub fn earlier_attempts(&self) -> u32 {
        self.attempts
            .saturating_sub((self.state == State::Running).into())
    }
}
