//! Creates and replaces schedules.

use super::{Editor, record_key};
use crate::{
    batch::BatchStart,
    driver::{self, MAX_RECORD},
    error::{Error, Result, capability},
    job::{Envelope, check_job_name},
    queue::{EXPIRES_AT, Enqueue, IntoEnqueue, Queue},
    schedule::{Record, Schedule, invalid, schedule_key},
    store::{Versioned, encode},
};

/// The maximum size of a new record. The rest is for its timer and its last job.
const MAX_SIZE: usize = MAX_RECORD - 4 * 1024;

impl Queue {
    /// Creates a schedule, or replaces the one with this name. Any worker then enqueues `job` at
    /// its times, even a worker that has no handler for it. `job` is a [`Job`](crate::Job), or one
    /// with options as [`enqueue`](Queue::enqueue) returns it.
    ///
    /// Setting the same again changes nothing. A new rule or job applies from now on, so a run that is
    /// overdue still takes place, with the former job. A paused schedule stays paused. Each job passes the [hooks](Queue::with_hook) of the worker
    /// that enqueues it, not those of this handle.
    ///
    /// A name has 1 to 128 ASCII letters, digits, `_`, `-`, `.`, `:` or `/`. If a worker declares
    /// the same name later, its schedule replaces this one. An option of the call wins over later
    /// changes of the job type. `at`, `replace` and an expiry are refused. A batch or workflow from
    /// `into_job` gets a new id each time, and must not have a `key`.
    ///
    /// Workers learn of a change within ten seconds, so a time that comes sooner may run that much
    /// later. These schedules have no metrics of their own.
    ///
    /// ```
    /// # use goqueue_core::{Job, Queue, Result, Schedule};
    /// # async fn example(queue: Queue, digest: impl Job) -> Result<()> {
    /// let mornings = Schedule::cron("0 8 * * *").timezone("Europe/Berlin");
    /// queue.set_schedule("digest:7", mornings, digest).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// [`Error::Invalid`] for a name that is invalid or that a worker declares.
    /// [`Error::InvalidSetting`] for an invalid schedule, and for a job that has more than 60 KiB
    /// or cannot be repeated, such as one with a fixed time. Otherwise as for
    /// [`enqueue`](Queue::enqueue). After an error of the backend, the call can be repeated.
    #[doc(alias("upsertJobScheduler", "DynamicCron"))]
    pub fn set_schedule<N: AsRef<str>, J: IntoEnqueue>(
        &self,
        name: N,
        schedule: Schedule,
        job: J,
    ) -> impl Future<Output = Result<()>> + Send + use<N, J> {
        let queue = self.clone();
        let name = name.as_ref().to_owned();
        let template = self.check_set(&name, &schedule, job.into_enqueue(self));

        async move {
            let template = template?;
            let set = queue.store_schedule(&name, &schedule, &template);
            queue.within_deadline("set a schedule", set).await
        }
    }

    /// Validates a schedule, and returns the template of its jobs.
    fn check_set(&self, name: &str, schedule: &Schedule, job: Enqueue) -> Result<Envelope> {
        check_job_name(name).map_err(|error| match error {
            Error::Invalid { given, allowed, .. } => Error::Invalid {
                what: "schedule name",
                given,
                allowed,
            },
            error => error,
        })?;

        let refused = [
            (job.over.replaces, "`replace`"),
            (job.has_fixed_time(), "`at`"),
            (job.over.headers.contains_key(EXPIRES_AT), "an expiry"),
        ];
        let refused = refused.into_iter().find(|(is_given, _)| *is_given);
        let packed = job.is_packed().then(|| job.payload());
        let packed = packed.and_then(|json| serde_json::from_str::<BatchStart>(json).ok());
        if let Some(given) = refused
            .map(|(_, given)| given)
            .or_else(|| packed?.unrepeatable())
        {
            return Err(invalid(
                name,
                given,
                "a job that can be enqueued again as it is",
            ));
        }

        let template = job.into_template()?;
        schedule.check(name, self)?;

        let size = encode(&new_record(schedule, &template, 0)).value.len();
        if size > MAX_SIZE {
            let allowed = "at most 60 KiB for a schedule with its job";
            return Err(invalid(name, &format!("{size} bytes"), allowed));
        }

        Ok(template)
    }

    async fn store_schedule(
        &self,
        name: &str,
        schedule: &Schedule,
        template: &Envelope,
    ) -> Result<()> {
        let store = self.store(capability::SCHEDULES)?;
        if store.read_shared(&schedule_key(name)).await?.is_some() {
            return Err(Error::Invalid {
                what: "schedule name",
                given: name.into(),
                allowed: "a name that no worker declares (if none does anymore, delete that schedule first)",
            });
        }

        let editor = Editor::new(store).await?;
        let now = editor.now;
        let set = |stored: Option<Record>| {
            let Some(mut record) = stored else {
                return Ok(Some(new_record(schedule, template, now)));
            };

            // The job comes first, since a new start may add times that are to get the new job.
            let is_same = |stored: &Envelope| self.codecs().is_same_job(stored, template);
            if !record.template.as_deref().is_some_and(is_same) {
                match record.schedule.timetable() {
                    Ok(times) => record.replace_template(&times, template.clone(), now),
                    Err(_) => record.template = Some(Box::new(template.clone())),
                }
            }
            if record.schedule != *schedule {
                record = record.changed_to(schedule.clone(), now);
            }

            if !record.former_templates.is_empty() && encode(&record).value.len() > MAX_SIZE {
                let allowed = "at most 60 KiB together with the jobs of its overdue runs; repeat the \
                               call when a worker has enqueued those";
                return Err(invalid(name, "a new job", allowed));
            }
            Ok(Some(record))
        };

        editor.change(name, set).await?;
        editor.finish().await;
        Ok(())
    }

    /// Takes over a schedule from another backend, with its pause and its missed times, and deletes
    /// it there. Returns false, and changes nothing, if this backend has another schedule with the
    /// name.
    pub(crate) async fn take_schedule(
        &self,
        source: &Self,
        name: &str,
        stored: &driver::Record,
    ) -> Result<bool> {
        let mut moved = Versioned::<Record>::decode(&record_key(name), stored)?.value;
        (moved.timer, moved.is_changed) = (None, true);

        let store = self.store(capability::SCHEDULES)?;
        let editor = Editor::new(store).await?;
        let adopt = |own: Option<Record>| Ok(own.is_none().then(|| moved.clone()));
        editor.change(name, adopt).await?;
        editor.finish().await;

        let own: Option<Record> = store.get(&record_key(name)).await?;
        let has_same_job = |own: &Record| match (&own.template, &moved.template) {
            (Some(own), Some(moved)) => self.codecs().is_same_job(own, moved),
            (own, moved) => own.is_none() && moved.is_none(),
        };
        if own.is_some_and(|own| own.schedule != moved.schedule || !has_same_job(&own)) {
            return Ok(false);
        }

        let editor = Editor::new(source.store(capability::SCHEDULES)?).await?;
        editor.delete(name).await?;
        editor.finish().await;
        Ok(true)
    }
}

fn new_record(schedule: &Schedule, template: &Envelope, now: u64) -> Record {
    Record {
        template: Some(Box::new(template.clone())),
        ..Record::new(schedule.clone(), now)
    }
}
