//! Validation and encoding of jobs.

use std::time::{Duration, SystemTime};

use serde_json::value::RawValue;

use super::{EnqueuedJob, IncomingJob, Queue, form::fields_of, successors};
use crate::{
    driver::{NewJob, UniqueCapability, UniqueKey},
    error::{Error, Result, capability},
    job::{
        BATCH, BATCH_KEY, CODEC, Envelope, FromType, GROUP, Group, Headers, Job, JobId, JobOptions,
        ON_DEAD, QueueName, TRACKED, UNTIL_STARTED, check_header, check_job_name, check_key,
        check_whole_millis, membership::Role, note_instance, note_shared_key, options_of,
        reserved::BATCH_START, shorten_key, to_own_json,
    },
    system::unix_millis,
};

/// A job with the options of its type.
#[derive(Debug)]
pub(super) struct Draft {
    pub(super) name: String,
    pub(super) queue: &'static str,
    pub(super) payload: Result<Box<RawValue>, serde_json::Error>,
    pub(super) options: JobOptions,
    /// Whether a worker gets the same attempts, timeout and retry policy from the type. It does not
    /// if they depend on a field that is not stored.
    pub(super) is_reproducible: bool,
    /// Returns the fields that its type declares.
    pub(super) fields: fn() -> &'static [&'static str],
}

impl Draft {
    pub(super) fn of<J: Job>(job: J) -> Self {
        let name = job.name_of_variant();
        let payload = to_own_json(&job);
        let options = options_of(&job);
        drop(job);

        note_instance::<J>();
        if J::DERIVES_UNIQUE_KEY {
            note_shared_key(J::QUEUE, J::NAME);
        }

        let json = payload.as_ref().map_or("", |json| json.get());
        Self {
            is_reproducible: options.follow_from(json, J::options_of_payload),
            name: name.into(),
            queue: J::QUEUE,
            payload,
            options,
            fields: fields_of::<J>,
        }
    }
}

/// The options of one call, which override those of the job type.
#[derive(Clone, Debug, Default)]
pub(crate) struct Overrides {
    pub(crate) id: Option<JobId>,
    pub(crate) queue: Option<String>,
    pub(crate) due: Due,
    pub(crate) headers: Headers,
    pub(crate) options: JobOptions,
    pub(crate) replaces: bool,
    /// Whether the job is stored by itself, outside of a transaction.
    pub(super) is_single_call: bool,
    /// The ordering key for a job that gets none otherwise, and has no group.
    pub(crate) spare_ordering_key: Option<String>,
    pub(super) origin: Origin,
    /// Whether the job is stored, and a worker pushes it later.
    pub(crate) is_deferred: bool,
}

/// Where a payload comes from.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Origin {
    /// From the program.
    #[default]
    New,
    /// From a stored job, decoded. A handle without keys may enqueue it even where others encrypt:
    /// it could only decode a payload that the backend already has in plain text.
    Decoded,
    /// From a stored job, in its encoded form.
    Encoded,
}

impl Overrides {
    /// Returns whether the call has set any option.
    pub(super) fn is_any_set(&self) -> bool {
        self.queue.is_some()
            || !matches!(self.due, Due::Now)
            || !self.headers.is_empty()
            || self.options != JobOptions::default()
            || self.replaces
    }

    /// Adds the options that `shared` sets for many jobs, unless these set them too.
    pub(super) fn or(self, shared: &Self) -> Self {
        let mut headers = shared.headers.clone();
        headers.extend(self.headers);

        Self {
            queue: self.queue.or_else(|| shared.queue.clone()),
            due: match self.due {
                Due::Now => shared.due,
                own => own,
            },
            headers,
            options: shared.options.clone().overridden_by(self.options),
            ..self
        }
    }
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) enum Due {
    #[default]
    Now,
    In(Duration),
    At(SystemTime),
}

impl Due {
    /// Returns the delay from now. A time in the past means no delay.
    fn delay(self, now: SystemTime) -> Duration {
        match self {
            Due::Now => Duration::ZERO,
            Due::In(delay) => delay,
            Due::At(time) => time.duration_since(now).unwrap_or_default(),
        }
    }
}

/// A job for the driver, and the data to pass to the hooks later.
#[derive(Clone)]
pub(crate) struct Prepared {
    pub(crate) job: NewJob,
    pub(super) noted: Option<EnqueuedJob>,
    /// The running job that has to give up its unique key for this one.
    pub(super) takes_key_from: Option<JobId>,
}

impl Prepared {
    pub(crate) fn into_parts(self) -> (NewJob, Option<EnqueuedJob>) {
        (self.job, self.noted)
    }
}

/// Runs the hooks, validates the job and encodes it.
pub(super) fn prepare(queue: &Queue, mut draft: Draft, over: &Overrides) -> Result<Prepared> {
    check_job_name(&draft.name)?;

    let default = draft
        .options
        .queue
        .as_ref()
        .map_or(draft.queue, QueueName::as_str);
    let to = QueueName::new(over.queue.as_deref().unwrap_or(default))?;

    // Taken first, since a hook may replace the options.
    let batch = draft.options.batch.take();
    let payload = match draft.payload {
        Ok(payload) => payload,
        Err(source) => {
            return Err(Error::Encode {
                name: draft.name,
                source,
            });
        }
    };

    let packed = batch.as_ref().filter(|of| of.role == Role::Start);
    let id = over.id.or(packed.map(|of| of.id.start()));
    let mut from_type = if draft.is_reproducible {
        FromType::of(&draft.options, &over.options)
    } else {
        FromType::default()
    };
    from_type.priority = draft.name == BATCH_START
        && draft.options.priority.is_some()
        && over.options.priority.is_none();

    let now = queue.now();
    let mut job = IncomingJob {
        enqueued_at: now,
        id: id.unwrap_or_default(),
        driver: queue.capabilities().driver,
        name: draft.name,
        queue: to,
        delay: over.due.delay(now),
        headers: over.headers.clone(),
        options: draft.options.overridden_by(over.options.clone()),
        payload,
        is_deferred: over.is_deferred || packed.is_some(),
    };

    let on_dead = job.options.on_dead.take();
    if let Some(follow_up) = &on_dead {
        job.check_follow_up(follow_up)?;
    }

    let before_hooks = job.options.of_runs();
    queue.hooks().before(&mut job)?;
    let from_type = from_type.unless_changed(before_hooks, job.options.of_runs());

    for name in job.headers.keys() {
        check_header(name)?;
    }
    if let Some(key) = &mut job.options.unique_key {
        shorten_key(key);
    }

    successors::prepare(queue, &mut job.options, over.replaces)?;
    if job.options.unique_until_started && batch.is_some() {
        return Err(Error::InvalidSetting {
            setting: "unique_until_started",
            given: "a job of a batch or workflow".into(),
            allowed: "a job outside of batches and workflows, since those wait for each of their jobs",
        });
    }
    if job.options.ordering_key.is_none() && job.options.group.is_none() {
        job.options
            .ordering_key
            .clone_from(&over.spare_ordering_key);
    }
    check_options(queue, &job.options, job.delay)?;
    job.check_deadline()?;

    job.options.batch = batch;
    job.options.on_dead = on_dead;
    encode(queue, job, over, from_type)
}

fn encode(
    queue: &Queue,
    job: IncomingJob,
    over: &Overrides,
    from_type: FromType,
) -> Result<Prepared> {
    let mut options = job.options;
    let mut envelope = Envelope::at(
        unix_millis(job.enqueued_at),
        job.id,
        job.name,
        job.queue,
        job.payload,
    );

    envelope.priority = options.priority.unwrap_or_default();
    envelope.group = Group::take(&mut options)?;
    envelope.is_debounced = over.replaces;
    queue.check_routing(&envelope)?;
    if envelope.group.is_some() {
        envelope.requires.push(GROUP.into());
    }

    envelope.headers = job.headers;
    envelope.tags = crate::job::checked_tags(options.tags)?;
    envelope.max_attempts = options.max_attempts;
    envelope.retry = options.retry;
    envelope.timeout = options.timeout;
    envelope.ordering_key = options.ordering_key;
    envelope.unique_key = options.unique_key;
    envelope.unique_for = options.unique_for;

    if options.unique_until_started {
        envelope.requires.push(UNTIL_STARTED.into());
    }

    envelope.from_type = from_type;
    envelope.tracked_for = options.tracked_for;
    if options.tracked_for.is_some() {
        envelope.requires.push(TRACKED.into());
    }

    envelope.on_dead = options.on_dead;
    if envelope.on_dead.is_some() {
        envelope.requires.push(ON_DEAD.into());
    }

    if let Some(of) = &options.batch {
        envelope.requires.push(BATCH.into());
        envelope
            .requires
            .extend(of.has_key.then(|| BATCH_KEY.into()));
    }
    envelope.batch = options.batch;

    // The jobs inside a `BatchStart` are encoded already, and any worker may unpack them.
    if over.origin == Origin::Encoded {
        envelope.requires.push(CODEC.into());
    } else if !envelope.is_packed() {
        if over.origin == Origin::New {
            queue.check_encryption(|| format!("the payload of job `{}`", envelope.name))?;
        }
        queue.codecs().seal(&mut envelope)?;
    }

    match successors::caller_with_key(&envelope) {
        Some(caller) if over.id.is_none() && !over.replaces => {
            successors::wrap_successor(queue, envelope, job.delay, caller, over.is_single_call)
        }
        _ => wrap(queue, envelope, job.delay),
    }
}

/// Encodes a complete envelope as a job for the driver.
pub(super) fn wrap(queue: &Queue, mut envelope: Envelope, delay: Duration) -> Result<Prepared> {
    envelope.delayed_for = u64::try_from(delay.as_millis())
        .ok()
        .filter(|delay| *delay > 0);
    let body = envelope.encode();

    let can = queue.capabilities();
    if body.len() > can.max_payload {
        return Err(Error::PayloadTooLarge {
            name: envelope.name,
            driver: can.driver,
            size: body.len(),
            limit: can.max_payload,
        });
    }

    let noted = queue
        .hooks()
        .note(envelope.id, &envelope.name, &envelope.queue);
    let job = NewJob {
        id: envelope.id,
        queue: envelope.queue,
        body,
        delay,
        ordering_key: envelope.ordering_key,
        unique: envelope.unique_key.map(|key| UniqueKey {
            key,
            hold: envelope.unique_for.unwrap_or_default(),
        }),
    };

    Ok(Prepared {
        job,
        noted,
        takes_key_from: None,
    })
}

fn check_options(queue: &Queue, options: &JobOptions, delay: Duration) -> Result<()> {
    let can = queue.capabilities();

    if let Some(key) = &options.ordering_key {
        check_key("ordering key", key)?;
        if !can.ordering {
            return Err(queue.unsupported("ordering_key"));
        }
    }

    if let Some(key) = &options.unique_key {
        check_key("unique key", key)?;
    }

    match (can.unique, options.unique_key.is_some(), options.unique_for) {
        (_, false, None) => {}
        (_, false, Some(hold)) => {
            return Err(Error::InvalidSetting {
                setting: "unique_for",
                given: format!("{hold:?} without one"),
                allowed: "a `unique_key` as well",
            });
        }
        (UniqueCapability::None, true, _) => return Err(queue.unsupported("unique_key")),
        (UniqueCapability::Window(longest), true, Some(hold)) if hold > longest => {
            return Err(queue.unsupported("unique_for beyond its deduplication window"));
        }
        (UniqueCapability::Exact | UniqueCapability::Window(_), true, _) => {}
    }

    if options.max_attempts == Some(0) {
        return Err(Error::InvalidSetting {
            setting: "max_attempts",
            given: "0".into(),
            allowed: "at least 1 (the first run counts)",
        });
    }
    if let Some(policy) = &options.retry {
        policy.check()?;
    }

    check_whole_millis("timeout", options.timeout)?;
    check_whole_millis("unique_for", options.unique_for)?;
    check_whole_millis("tracked", options.tracked_for)?;

    if options.tracked_for.is_some() {
        queue.store(capability::TRACKED)?;
    }

    match can.delay.max {
        Some(limit) if delay > limit => Err(Error::DelayTooLong {
            driver: can.driver,
            delay,
            limit,
        }),
        _ => Ok(()),
    }
}
