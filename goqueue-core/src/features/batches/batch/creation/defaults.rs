//! Passes the options of a packed job on to the jobs inside it, and to those that they add.
//!
//! This happens when the job is unpacked, so it includes what hooks, a parent or a move have
//! changed. The unique key, the ordering key and `tracked` stay with the packed job, which holds
//! them until the end.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{
    batch::BatchId,
    job::{Envelope, GROUP, Group, Headers, Priority, QueueName, TRACEPARENT, TRACKED, hash_key},
    queue::{EXPIRES_AT, RELATIVE},
    retry::RetryPolicy,
};

/// The options that a job gets unless it has its own.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Defaults {
    priority: Priority,
    group: Option<Box<Group>>,
    timeout: Option<Duration>,
    max_attempts: Option<u32>,
    retry: Option<RetryPolicy>,
    /// The tags that the builder has not set.
    pub(crate) tags: Vec<String>,
    /// Only the names, since the head is written often. An added job gets the values from the job
    /// that adds it.
    headers: Vec<String>,
    /// The value of the header with the expiry. The job that adds another may have an earlier one.
    expiry: Option<String>,
    /// The queue of the first job, and the other queue that the packed job is in.
    moved: Option<(QueueName, QueueName)>,
    keys: Option<Keys>,
    /// These two stay with the packed job, like its keys.
    #[serde(skip_serializing_if = "Option::is_none")]
    tracked_for: Option<Duration>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    is_debounced: bool,
}

/// The keys that the packed job holds.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Keys {
    batch: BatchId,
    queue: QueueName,
    unique: Option<String>,
    ordering: Option<String>,
}

impl BatchId {
    /// Returns a key that only the jobs of this batch have, in place of `key`.
    pub(crate) fn own_key(self, key: &str) -> String {
        format!("{self}#{:032x}", hash_key(key))
    }

    /// Returns whether a key is from [`own_key`](Self::own_key).
    pub(crate) fn has_own_key(self, key: &str) -> bool {
        key.starts_with(&format!("{self}#"))
    }
}

impl Defaults {
    /// Returns the options of a packed job in `queue`, or `None` if it has none. `first` is the
    /// queue of its first job, `priority` the highest of its first jobs, and `tags` are those of its
    /// builder.
    pub(super) fn of(
        packed: &Envelope,
        queue: &QueueName,
        first: Option<&QueueName>,
        priority: Priority,
        tags: &[String],
    ) -> Option<Box<Self>> {
        // Such an expiry is from a hook, and says how long each job may wait in its queue.
        let is_relative = packed.headers.contains_key(RELATIVE);
        let is_passed_on =
            |name: &&String| !is_relative || ![EXPIRES_AT, RELATIVE].contains(&name.as_str());

        let has_keys = packed.unique_key.is_some() || packed.ordering_key.is_some();
        let keys = packed.packed_id().filter(|_| has_keys).map(|batch| Keys {
            batch,
            queue: queue.clone(),
            unique: packed.unique_key.clone(),
            ordering: packed.ordering_key.clone(),
        });

        let further_tags = packed.tags.iter().filter(|tag| !tags.contains(tag));
        let left = first.filter(|first| *first != queue);
        let is_of_first_jobs = packed.from_type.priority && packed.priority == priority;
        let defaults = Self {
            priority: if is_of_first_jobs {
                Priority::Normal
            } else {
                packed.priority
            },
            group: packed.group.clone(),
            timeout: packed.timeout,
            max_attempts: packed.max_attempts,
            retry: packed.retry,
            tags: further_tags.cloned().collect(),
            headers: packed
                .headers
                .keys()
                .filter(is_passed_on)
                .cloned()
                .collect(),
            expiry: packed
                .headers
                .get(EXPIRES_AT)
                .filter(|_| !is_relative)
                .cloned(),
            moved: left.map(|first| (first.clone(), queue.clone())),
            keys,
            tracked_for: packed.tracked_for,
            is_debounced: packed.is_debounced,
        };

        (defaults != Self::default()).then(|| Box::new(defaults))
    }

    /// Gives a packed job that is pushed again what applies to its batch as a whole.
    pub(crate) fn restore(&self, packed: &mut Envelope) {
        if let Some(keys) = &self.keys {
            packed.unique_key.clone_from(&keys.unique);
            packed.ordering_key.clone_from(&keys.ordering);
        }
        packed.is_debounced = self.is_debounced;
        packed.tracked_for = self.tracked_for;
        packed
            .requires
            .extend(self.tracked_for.map(|_| TRACKED.into()));
    }

    pub(crate) fn has_unique_key(&self) -> bool {
        self.keys.as_ref().is_some_and(|keys| keys.unique.is_some())
    }

    pub(crate) fn has_ordering_key(&self) -> bool {
        self.keys
            .as_ref()
            .is_some_and(|keys| keys.ordering.is_some())
    }

    /// Gives a job the options that it lacks. `headers` are those of the packed job, or of the job
    /// that adds this one.
    pub(super) fn apply(&self, job: &mut Envelope, headers: &Headers) {
        let is_callback = job.batch.as_ref().is_some_and(|of| of.role.is_callback());

        if let Some((from, to)) = &self.moved
            && job.queue == *from
        {
            job.queue = to.clone();
        }
        if let Some(tagged) = job.inheriting(&self.tags) {
            *job = tagged;
        }

        if job.priority.is_normal() {
            job.priority = self.priority;
        }
        // No job can have both a group and an ordering key.
        if self.group.is_some() && job.group.is_none() && job.ordering_key.is_none() {
            job.group.clone_from(&self.group);
            job.requires.push(GROUP.into());
        }

        // Attempts in the job's own policy count as its own.
        if job.retry.is_none_or(|policy| policy.attempts().is_none()) {
            job.max_attempts = job.max_attempts.or(self.max_attempts);
        }
        job.retry = job.retry.or(self.retry);
        job.timeout = job.timeout.or(self.timeout);

        self.pass_headers(job, headers, is_callback);
        if let Some(keys) = self.keys.as_ref().filter(|keys| keys.queue == job.queue) {
            keys.avoid(job, is_callback);
        }
    }

    fn pass_headers(&self, job: &mut Envelope, headers: &Headers, is_callback: bool) {
        let has_trace = job.headers.contains_key(TRACEPARENT);
        for name in &self.headers {
            let value = match name.as_str() {
                // `on_end` also runs if the other jobs have expired.
                EXPIRES_AT if is_callback => None,
                EXPIRES_AT => self.expiry.as_ref(),
                "tracestate" if has_trace => None,
                _ => headers.get(name),
            };

            if let Some(value) = value {
                job.headers
                    .entry(name.clone())
                    .or_insert_with(|| value.clone());
            }
        }
    }
}

impl Keys {
    /// Replaces the keys of a job that the packed job holds too. Each would otherwise wait for
    /// the other. The new keys still apply among
    /// the jobs of the batch, and the packed job keeps all others out.
    fn avoid(&self, job: &mut Envelope, is_callback: bool) {
        let own = |key: &str| self.batch.own_key(key);
        if job.unique_key == self.unique {
            job.unique_key = self.unique.as_deref().map(own);
        }

        // A callback may run after the packed job has ended, so it keeps its place among the others.
        if job.ordering_key == self.ordering && !is_callback {
            job.ordering_key = self.ordering.as_deref().map(own);
        }
    }
}
