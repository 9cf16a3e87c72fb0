//! The builder for enqueuing one job, and the setters that other builders share.

use std::{
    future::IntoFuture,
    time::{Duration, SystemTime},
};

use futures_util::future::BoxFuture;

use super::{
    Queue, RawPayload,
    push::{PushHooks, push},
    request::{Draft, Due, Overrides, Prepared, prepare},
};
use crate::{
    driver::NewJob,
    error::Result,
    job::{DEFAULT_QUEUE, Enqueued, Job, JobId, JobOptions, key_of_type},
    retry::RetryPolicy,
};

/// A builder for enqueuing a job. Awaiting it stores the job.
///
/// # Errors
/// An invalid job (name, key, size, delay, a missing capability, or a hook that rejected it) is an
/// error before anything is sent. Otherwise returns the error of the backend. Errors that are
/// [`is_transient`](crate::Error::is_transient) may be retried; after a
/// [`Timeout`](crate::Error::Timeout) or a lost connection, the job may have been stored
/// nevertheless.
#[must_use = "a job is enqueued when this is awaited"]
#[derive(Debug)]
pub struct Enqueue {
    queue: Queue,
    pub(super) draft: Draft,
    pub(crate) over: Overrides,
}

impl Enqueue {
    pub(super) fn typed<J: Job>(queue: Queue, job: J) -> Self {
        Self {
            queue,
            draft: Draft::of(job),
            over: Overrides::default(),
        }
    }

    /// Returns the queue handle that made this builder.
    pub(crate) fn handle(&self) -> &Queue {
        &self.queue
    }

    pub(super) fn raw(queue: Queue, name: String, payload: RawPayload) -> Self {
        let options = JobOptions::default();
        let draft = Draft {
            name,
            queue: DEFAULT_QUEUE,
            payload: payload.0,
            options,
            is_reproducible: true,
            fields: || &[],
        };

        Self {
            queue,
            draft,
            over: Overrides::default(),
        }
    }
}

/// Setters shared by [`Enqueue`] and `EnqueueAll`.
macro_rules! setters {
    ($builder:ty) => {
        #[allow(unused_mut, reason = "`over` may be a reference")]
        impl $builder {
            /// Sets the queue, instead of the default of the job type.
            pub fn queue(mut self, name: impl Into<String>) -> Self {
                self.over.queue = Some(name.into());
                self
            }

            /// Delays the job by this long, by the backend's clock.
            #[doc(alias("perform_in", "countdown", "schedule_in"))]
            pub fn delay(mut self, delay: Duration) -> Self {
                self.over.due = Due::In(delay);
                self
            }

            /// Delays the job until this time, which is converted to a delay by the clock of this
            /// process. Types of the time crates convert with `.into()`. A time in the past means
            /// now.
            #[doc(alias("perform_at", "eta", "scheduled_at"))]
            pub fn at(mut self, time: impl Into<SystemTime>) -> Self {
                self.over.due = Due::At(time.into());
                self
            }

            /// Sets the minimum time for which the unique key stays taken, even if the job is done.
            pub fn unique_for(mut self, hold: Duration) -> Self {
                self.over.options.unique_for = Some(hold);
                self
            }

            /// Sets the ordering key. Jobs of a queue with the same key run one at a time, in the
            /// order they were enqueued.
            pub fn ordering_key(mut self, key: impl Into<String>) -> Self {
                self.over.options.ordering_key = Some(key.into());
                self
            }

            /// Sets the maximum number of attempts, including the first run.
            #[doc(alias("max_retries", "attempts"))]
            pub fn max_attempts(mut self, attempts: u32) -> Self {
                self.over.options.max_attempts = Some(attempts);
                self
            }

            /// Sets the priority within the queue.
            pub fn priority(mut self, priority: $crate::job::Priority) -> Self {
                self.over.options.priority = Some(priority);
                self
            }

            /// Sets the group, such as a tenant. The groups of a queue take turns.
            pub fn group(mut self, key: impl ::std::fmt::Display) -> Self {
                self.over.options.group = Some(key.to_string());
                self
            }

            /// Sets how many jobs of the group may run at once, over all workers: 1 to 1,000. The
            /// default is 100.
            pub fn group_concurrency(mut self, jobs: u32) -> Self {
                self.over.options.group_concurrency = Some(jobs);
                self
            }

            /// Sets how many jobs of the group may start in a time, over all workers, such as
            /// `10/s` or `90/10m`.
            pub fn group_rate(mut self, rate: impl Into<String>) -> Self {
                self.over.options.group_rate = Some(rate.into());
                self
            }

            /// Sets the timeout of one run. `Duration::MAX` means no limit, also for a run that is silent.
            pub fn timeout(mut self, timeout: Duration) -> Self {
                self.over.options.timeout = Some(timeout);
                self
            }

            /// Adds a header, which is stored with the payload.
            pub fn header(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
                self.over.headers.insert(name.into(), value.into());
                self
            }

            /// Keeps the outcome of the job for this long after its end, with the output of its
            /// handler, and its progress while it runs. A worker keeps it for at least two leases.
            /// See [`JobRef`](crate::JobRef).
            pub fn tracked(mut self, keep: Duration) -> Self {
                self.over.options.tracked_for = Some(keep);
                self
            }

            /// Adds a tag, such as `order:4711`, by which the job is
            /// [found](crate::Queue::finished) and [erased](crate::Queue::erase). A job has up to 8
            /// tags of 128 bytes.
            pub fn tag(mut self, tag: impl ::std::fmt::Display) -> Self {
                self.over.options.tags.push(tag.to_string());
                self
            }

            /// Sets the type of the job that is enqueued if this one dies, in place of the one that
            /// its type names. See [`Dead`](crate::Dead).
            pub fn on_dead<F: $crate::job::Job>(mut self) -> Self {
                self.over.options.on_dead = Some(Box::new($crate::job::FollowUp::of::<F>()));
                self
            }

            /// Sets the retry policy.
            pub fn retry(mut self, policy: RetryPolicy) -> Self {
                self.over.options.retry = Some(policy);
                self
            }
        }
    };
}
pub(crate) use setters;

setters!(Enqueue);

impl Enqueue {
    /// Allows only one waiting or running job of this type with this value in the queue. Sets the
    /// unique key to `NAME#VALUE`. The value may be any text; a long one is stored as a hash.
    #[doc(alias("deduplication", "unique"))]
    pub fn unique_by(self, value: impl std::fmt::Display) -> Self {
        let key = key_of_type(&self.draft.name, &value.to_string());
        self.unique_key(key)
    }

    /// Sets the unique key. The job is not stored while another one of the queue with this key is
    /// waiting or running, whatever its type. For a key per type, use
    /// [`unique_by`](Self::unique_by).
    pub fn unique_key(mut self, key: impl Into<String>) -> Self {
        self.over.options.unique_key = Some(key.into());
        self
    }

    /// Sets the id of the job, instead of a new one.
    pub(crate) fn with_id(mut self, id: JobId) -> Self {
        self.over.id = Some(id);
        self
    }

    /// Stores the job under an alias of its type.
    pub(crate) fn with_name(mut self, name: &str) -> Self {
        self.draft.name = name.into();
        self
    }

    /// Keeps the outcome for at least this long.
    pub(crate) fn tracked_at_least(self, keep: Duration) -> Self {
        let options = &self.over.options;
        let own = options.tracked_for.or(self.draft.options.tracked_for);
        self.tracked(own.unwrap_or_default().max(keep))
    }

    /// Runs the hooks, validates the job and encodes it.
    pub(crate) fn prepare(self) -> Result<Prepared> {
        if self.over.replaces {
            return Err(self
                .queue
                .unsupported("replace in a transaction, batch or workflow"));
        }

        prepare(&self.queue, self.draft, &self.over)
    }

    /// Validates and encodes the job without storing it, for drivers that store it themselves, for
    /// example in the caller's transaction.
    ///
    /// # Errors
    /// The validation errors that awaiting the builder would return.
    #[doc(hidden)]
    pub fn into_new_job(self) -> Result<NewJob> {
        Ok(self.prepare()?.job)
    }
}

impl IntoFuture for Enqueue {
    type Output = Result<Enqueued>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        // Prepared outside the future to keep pending futures small: allocations below a kilobyte
        // are fast.
        let Self {
            queue,
            draft,
            mut over,
        } = self;
        over.is_single_call = true;
        let prepared = prepare(&queue, draft, &over);

        if over.replaces {
            return (PushHooks::ALL.replace)(queue, prepared);
        }

        let caller = prepared.as_ref().ok().and_then(|job| job.takes_key_from);
        match (caller, prepared) {
            (Some(caller), Ok(job)) => Box::pin(queue.push_after_caller(job, caller)),
            (_, prepared) => push(queue, prepared),
        }
    }
}
