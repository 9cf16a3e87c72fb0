//! The callbacks of a job that its endpoint has accepted.
//!
//! The result is the value of a signal, for which the job waits. A heartbeat is a record that
//! expires with the time for the next callback. So a job whose wait has timed out only has to look
//! for that record, however long it has been running.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{
    Place,
    kinds::{HEARD, HEARTBEAT, REFUSAL},
    results::Note,
};
use crate::{
    codec::StoredValue,
    context::JobContext,
    control::{Cancellations, cancellations_key},
    driver::{Record, RecordKey},
    error::Result,
    job::{Envelope, JobId, QueueName, reserved::CALLBACK, status::Progress},
    queue::Queue,
    step,
    store::{Write, decode, millis},
    wait::{
        signal::{Signal, signal_key},
        wake::run_now,
    },
};

const FEATURE: &str = "callbacks";
/// For how long a result is kept once its job has taken it, so that further results are refused.
/// Until then it is kept as long as a step: a job whose wait has timed out gets no copy, and a
/// pause may keep that job from running.
const KEEP: Duration = Duration::from_secs(24 * 3600);
/// How often a job that nothing can wake looks for its result.
const POLL: Duration = Duration::from_secs(5);

/// What a callback has to know of its request. Nothing is stored about a request until it is
/// answered, so the ticket is part of the callback's URL.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Ticket {
    #[serde(skip)]
    request: JobId,
    #[serde(rename = "j")]
    job: JobId,
    #[serde(rename = "q")]
    queue: QueueName,
    /// The time for the next callback, in milliseconds.
    #[serde(rename = "t")]
    timeout: u64,
    #[serde(rename = "p", default, skip_serializing_if = "Option::is_none")]
    place: Option<Place>,
    /// The step that stores the request after a 202, and the number of the run.
    #[serde(rename = "s")]
    sent_in: (String, u32),
    #[serde(rename = "o")]
    needs_output: bool,
    #[serde(rename = "l")]
    is_last_attempt: bool,
}

/// What has become of a callback.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Answer {
    /// It is stored.
    Stored,
    /// Its request has a result, or has timed out.
    Late,
    /// The job was cancelled, or has left its queue in another way.
    Cancelled,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Heartbeat {
    request: JobId,
    /// By the clock of the store.
    until: u64,
    pub(super) progress: StoredValue,
}

/// A request that has had a callback before its step was stored.
#[derive(Serialize, Deserialize)]
struct Heard {
    request: JobId,
    sent_in: (String, u32),
}

#[derive(Serialize, Deserialize)]
struct Refusal {
    why: String,
}

pub(crate) fn heartbeat_key(job: JobId) -> RecordKey {
    HEARTBEAT.key(job.to_string())
}

fn heard_key(job: JobId) -> RecordKey {
    HEARD.key(job.to_string())
}

fn refusal_key(request: JobId) -> RecordKey {
    REFUSAL.key(request.to_string())
}

/// Returns the progress in the record of a heartbeat.
pub(crate) fn progress_in(queue: &Queue, job: JobId, record: &Record) -> Option<Progress> {
    let beat: Heartbeat = decode(&heartbeat_key(job), Some(record)).ok()??;
    beat.progress.decode(queue.codecs(), "progress").ok()?
}

/// What is stored about a request.
struct Standing {
    has_result: bool,
    has_step: bool,
    /// The tags of the job, unless it is gone or cancelled.
    tags: Option<Vec<String>>,
    heartbeat: Option<Heartbeat>,
}

impl Ticket {
    /// Returns the key of the signal with the result of a request.
    #[must_use]
    pub fn signal(request: JobId) -> String {
        format!("{CALLBACK}{request}")
    }

    /// Stores the result of a request, and returns whether it is the first one.
    ///
    /// # Errors
    /// As for [`Queue::signal`].
    pub async fn send(queue: &Queue, request: JobId, result: impl Serialize) -> Result<bool> {
        Self::result(queue, request, result).await
    }

    fn result(queue: &Queue, request: JobId, result: impl Serialize) -> Signal {
        queue.signal(Self::signal(request), result).keep(step::KEEP)
    }

    /// Sets the request, which is not serialized.
    #[must_use]
    pub fn of(self, request: JobId) -> Self {
        Self { request, ..self }
    }

    /// Returns [`JobContext::needs_output`].
    #[must_use]
    pub fn needs_output(&self) -> bool {
        self.needs_output
    }

    fn timeout(&self) -> Duration {
        Duration::from_millis(self.timeout)
    }

    async fn standing(&self, queue: &Queue) -> Result<Standing> {
        // Positions in `keys` and `records`.
        const RESULT: usize = 0;
        const BEAT: usize = 1;
        const LIST: usize = 2;
        const STEP: usize = 3;

        // Look up the job before the records. If the job ends in between, the later read finds its
        // result.
        // `None` means that the job is gone, and `Some(None)` that the backend cannot tell.
        let found = if queue.can_look_up() {
            queue
                .follow(&self.queue, self.job)
                .await?
                .map(|(_, job)| Some(job))
        } else {
            Some(None)
        };
        let job = (found.as_ref()).and_then(|info| Envelope::decode(&info.as_ref()?.body).ok());

        let keys = [
            signal_key(&Self::signal(self.request)),
            heartbeat_key(self.job),
            cancellations_key(&self.queue),
            step::key(self.job, &self.sent_in.0),
        ];
        let records = queue.store(FEATURE)?.read(&keys).await?;

        let list: Cancellations = decode(&keys[LIST], records[LIST].as_ref())?.unwrap_or_default();
        let is_named = job.as_ref().is_some_and(|job| list.by_name(job).is_some());
        let is_cancelled = list.has_job(self.job) || (is_named && !list.has_requeued);

        Ok(Standing {
            has_result: records[RESULT].is_some(),
            has_step: records[STEP].is_some(),
            tags: (found.is_some() && !is_cancelled)
                .then(|| job.map_or(Vec::new(), |job| job.tags)),
            heartbeat: decode(&keys[BEAT], records[BEAT].as_ref())?,
        })
    }

    /// Lets the next worker take up the request, if the current worker is lost before it has stored
    /// the step.
    async fn note_heard(&self, queue: &Queue, time: Duration) -> Result<()> {
        let heard = Heard {
            request: self.request,
            sent_in: self.sent_in.clone(),
        };

        let write = Write::set(heard_key(self.job), &heard).expires_in(time);
        queue.store(FEATURE)?.write_one(write).await.map(drop)
    }

    /// Gives the job its whole time for the next callback again. Without `progress`, the last one
    /// stays.
    ///
    /// # Errors
    /// The error of the backend.
    pub async fn beat(&self, queue: &Queue, progress: Option<Progress>) -> Result<Answer> {
        let store = queue.store(FEATURE)?;
        let standing = self.standing(queue).await?;
        let last = standing.heartbeat;

        // Ids of requests sort by time.
        if standing.has_result
            || last
                .as_ref()
                .is_some_and(|last| last.request > self.request)
        {
            return Ok(Answer::Late);
        }
        let Some(tags) = standing.tags else {
            return Ok(Answer::Cancelled);
        };

        if !standing.has_step {
            self.note_heard(queue, self.timeout()).await?;
        }

        let progress = progress.map(|given| Progress::new(given.done, given.total, given.text));
        let progress = match (progress, last) {
            (None, Some(last)) if last.request == self.request => last.progress,
            (progress, _) => {
                StoredValue::new(queue.codecs(), "progress", &progress).unwrap_or_default()
            }
        };

        let beat = Heartbeat {
            request: self.request,
            until: store.now().await?.saturating_add(self.timeout),
            progress,
        };
        let write = Write::set(heartbeat_key(self.job), &beat).tagged(&tags);
        store.write_one(write.expires_in(self.timeout())).await?;

        if let Some(place) = &self.place {
            place.keep(queue, self.request, self.timeout()).await?;
        }

        Ok(Answer::Stored)
    }

    /// Stores the result, and has a worker end the job. `may_retry` if it is an error that is not
    /// permanent.
    ///
    /// # Errors
    /// The error of the backend. A repeated call completes this one.
    pub async fn end(
        &self,
        queue: &Queue,
        result: impl Serialize,
        may_retry: bool,
    ) -> Result<Answer> {
        let store = queue.store(FEATURE)?;
        let standing = self.standing(queue).await?;

        if !standing.has_step && !standing.has_result && standing.tags.is_some() {
            self.note_heard(queue, step::KEEP).await?;
        }

        let answer = match &standing.tags {
            _ if standing.has_result => Answer::Late,
            None => Answer::Cancelled,
            Some(tags) => {
                let mut signal = Self::result(queue, self.request, result);
                signal.tags.clone_from(tags);
                if signal.await? {
                    Answer::Stored
                } else {
                    Answer::Late
                }
            }
        };

        let has_beat = (standing.heartbeat).is_some_and(|beat| beat.request == self.request);
        let is_final = !may_retry || self.is_last_attempt;
        if standing.tags.is_some() && queue.can_look_up() && (is_final || has_beat) {
            let note = Note {
                job: self.job,
                is_final,
                tries: 0,
            };
            note.leave(store, &self.queue).await?;
        }

        if has_beat {
            // The job's wait may have timed out, and then the signal has not woken the job.
            if queue.can_look_up()
                && let Some((name, _)) = queue.follow(&self.queue, self.job).await?
            {
                run_now(queue, &name, &[self.job]).await?;
            }
            store.forget(&[heartbeat_key(self.job)]).await?;
        }

        Ok(answer)
    }

    /// Frees the place of a request that its endpoint no longer works on.
    pub async fn leave(&self, queue: &Queue) {
        if let Some(place) = &self.place {
            place.free(queue, self.request).await;
        }
    }

    /// Notes why a callback was refused, for the error of a job that gets no other.
    ///
    /// # Errors
    /// The error of the state store.
    pub async fn refuse(&self, queue: &Queue, why: String) -> Result<()> {
        let why = queue.codecs().conceal(why);
        let write = Write::set(refusal_key(self.request), &Refusal { why });
        let write = write.expires_in(self.timeout().saturating_mul(2).max(POLL * 100));
        queue.store(FEATURE)?.write_one(write).await.map(drop)
    }
}

impl JobContext {
    /// Returns the ticket for a request of this run, which that step will store.
    #[doc(hidden)]
    #[must_use]
    pub fn ticket(
        &self,
        (step, request): (&str, JobId),
        timeout: Duration,
        place: Option<Place>,
    ) -> Ticket {
        Ticket {
            request,
            job: self.id(),
            queue: self.running().lease().queue.clone(),
            timeout: millis(timeout),
            place,
            sent_in: (step.into(), self.running().run_number()),
            needs_output: self.needs_output(),
            is_last_attempt: self.is_last_attempt(),
        }
    }

    /// Returns the request of a lost worker that the endpoint is known to have accepted, although
    /// this step was not stored.
    #[doc(hidden)]
    pub async fn lost_request(&self, step: &str) -> Result<Option<JobId>> {
        if self.running().lost() == 0 {
            return Ok(None);
        }

        let heard: Option<Heard> = self
            .queue_handle()
            .store(FEATURE)?
            .get(&heard_key(self.id()))
            .await?;

        let sent_in = (step.to_owned(), self.running().run_number());
        Ok(heard
            .filter(|heard| heard.sent_in == sent_in)
            .map(|heard| heard.request))
    }

    /// Returns when to look again for the result of a request whose wait has timed out, if a
    /// heartbeat has given it more time.
    #[doc(hidden)]
    pub async fn time_for(&self, request: JobId) -> Result<Option<Duration>> {
        let queue = self.queue_handle();
        let keys = [
            heartbeat_key(self.id()),
            signal_key(&Ticket::signal(request)),
        ];
        let store = queue.store(FEATURE)?;
        let records = queue.store(FEATURE)?.read(&keys).await?;

        let beat: Option<Heartbeat> = decode(&keys[0], records[0].as_ref())?;
        let Some(beat) = beat.filter(|beat| beat.request == request && records[1].is_none()) else {
            return Ok(None);
        };

        let left = beat.until.checked_sub(store.now().await?);
        let longest = if queue.can_look_up() { KEEP } else { POLL };
        Ok(left.map(|left| Duration::from_millis(left + 1).min(longest)))
    }

    /// Lets the result of a request expire, now that a step of the job has it.
    #[doc(hidden)]
    pub async fn release_result(&self, request: JobId) {
        let release = async {
            let store = self.queue_handle().store(FEATURE)?;
            let keys = [signal_key(&Ticket::signal(request)), heard_key(self.id())];
            store.renew(&keys, KEEP).await
        };

        if let Err(error) = release.await {
            tracing::debug!(%error, job = %self.id(), "failed to shorten the life of a result; it expires later");
        }
    }

    /// Returns why the last invalid callback of a request was refused.
    #[doc(hidden)]
    pub async fn refusal_for(&self, request: JobId) -> Result<Option<String>> {
        let store = self.queue_handle().store(FEATURE)?;
        let key = refusal_key(request);
        let why = store.get(&key).await?.map(|Refusal { why }| why);
        Ok(self.queue_handle().codecs().reveal(why))
    }
}
