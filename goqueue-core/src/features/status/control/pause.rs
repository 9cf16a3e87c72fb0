//! Pauses and resumes queues.

use std::{future::IntoFuture, time::Duration};

use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};

use crate::{
    driver::{Record, RecordKey},
    error::{Error, Result, capability},
    job::QueueName,
    queue::Queue,
    store::{Labels, OnMove, Owner, RecordKind, Setting, Write, decode},
};

pub(crate) const PAUSE: RecordKind = RecordKind {
    name: "pause",
    owner: Owner::None,
    on_move: OnMove::Setting(Setting::Pause),
    labels: Labels::Nowhere,
};

pub(crate) fn pause_key(queue: &QueueName) -> RecordKey {
    PAUSE.key(queue.as_str())
}

/// The pause of a queue.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PauseInfo {
    /// When it began, in milliseconds since the Unix epoch.
    pub since: u64,
    /// When it ends, in milliseconds since the Unix epoch. `None` if only
    /// [`resume`](Queue::resume) ends it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<u64>,
    /// The reason that was given.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// Who paused the queue.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by: Option<String>,
}

/// The longest reason or author of a pause, in bytes.
const MAX_TEXT: usize = 1024;

/// A builder for pausing a queue. Awaiting it pauses the queue.
///
/// # Errors
/// An invalid queue name or reason, [`Error::Unsupported`] if there is no store for the
/// pause, or the error of the backend.
#[must_use = "the queue is paused when this is awaited"]
#[derive(Debug)]
pub struct Pause {
    queue: Queue,
    name: String,
    info: PauseInfo,
    resume_after: Option<Duration>,
}

impl Pause {
    /// Resumes the queue automatically after this time.
    pub fn resume_after(mut self, pause: Duration) -> Self {
        self.resume_after = Some(pause);
        self
    }

    /// Sets a reason, which `goqueue queues` shows. It may have 1,024 bytes.
    pub fn reason(mut self, reason: impl Into<String>) -> Self {
        self.info.reason = Some(reason.into());
        self
    }

    /// Sets who paused the queue.
    pub fn by(mut self, author: impl Into<String>) -> Self {
        self.info.by = Some(author.into());
        self
    }

    async fn store(mut self) -> Result<()> {
        let key = pause_key(&QueueName::new(self.name)?);

        // Each worker reads the record every second.
        for (setting, text) in [("reason", &self.info.reason), ("by", &self.info.by)] {
            if let Some(text) = text.as_ref().filter(|text| text.len() > MAX_TEXT) {
                return Err(Error::InvalidSetting {
                    setting,
                    given: format!("{} bytes", text.len()),
                    allowed: "at most 1024 bytes",
                });
            }
        }

        self.info.since = self.queue.now_millis();
        self.info.until = self
            .resume_after
            .and_then(|pause| u64::try_from(pause.as_millis()).ok())
            .map(|pause| self.info.since.saturating_add(pause));

        let write = Write::set(key, &self.info);
        // A pause with an end is a record that expires, so no process has to resume the queue.
        let write = match self.resume_after {
            Some(pause) => write.expires_in(pause),
            None => write.listed(),
        };
        self.queue
            .store(capability::PAUSE)?
            .write_one(write)
            .await
            .map(drop)
    }
}

impl IntoFuture for Pause {
    type Output = Result<()>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.store())
    }
}

impl Queue {
    /// Pauses a queue: within two seconds, no worker starts another of its jobs. Running jobs
    /// continue, and jobs can be enqueued. The pause survives restarts.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use goqueue_core::{Queue, Result};
    /// # async fn example(queue: Queue) -> Result<()> {
    /// queue.pause("mail").reason("provider is down").resume_after(Duration::from_secs(3600)).await?;
    /// queue.resume("mail").await?;
    /// # Ok(()) }
    /// ```
    #[doc(alias("pause_queue"))]
    pub fn pause(&self, name: impl Into<String>) -> Pause {
        Pause {
            queue: self.clone(),
            name: name.into(),
            info: PauseInfo::default(),
            resume_after: None,
        }
    }

    /// Resumes a paused queue. Workers start its jobs within two seconds. Does nothing if the queue
    /// is not paused.
    ///
    /// # Errors
    /// As for [`pause`](Queue::pause).
    #[doc(alias("resume_queue", "unpause"))]
    pub async fn resume(&self, name: impl AsRef<str>) -> Result<()> {
        let key = pause_key(&QueueName::new(name)?);
        self.store(capability::PAUSE)?
            .write_one(Write::delete(key))
            .await
            .map(drop)
    }

    /// Returns the pause of a queue, or `None` if it is not paused. If this program cannot read the
    /// details, the reason says why.
    ///
    /// # Errors
    /// As for [`pause`](Queue::pause).
    pub async fn paused(&self, name: impl AsRef<str>) -> Result<Option<PauseInfo>> {
        let names = [QueueName::new(name)?];
        self.store(capability::PAUSE)?;
        Ok(self.pauses(&names).await?.remove(0))
    }

    /// Like [`paused`](Queue::paused), for several queues with one call. Without a state store,
    /// none is paused.
    #[doc(hidden)]
    pub async fn pauses(&self, names: &[QueueName]) -> Result<Vec<Option<PauseInfo>>> {
        let Some(store) = self.optional_store() else {
            return Ok(vec![None; names.len()]);
        };

        let keys = Vec::from_iter(names.iter().map(pause_key));
        let info = |(key, record): (_, Option<Record>)| match decode(key, record.as_ref()) {
            // An unreadable record still pauses the queue, since workers only check that it exists.
            Err(error @ Error::Record { .. }) => Ok(Some(PauseInfo {
                since: self.now_millis(),
                reason: Some(error.to_string()),
                ..PauseInfo::default()
            })),
            found => found,
        };

        let records = store.read_repeated(&keys).await?;
        keys.iter().zip(records).map(info).collect()
    }
}
