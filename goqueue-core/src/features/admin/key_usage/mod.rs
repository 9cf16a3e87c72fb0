//! Which encryption keys are still in use.
//!
//! Before you remove an old key from a [codec](crate::codec), check that nothing is stored with it:
//!
//! ```
//! # use {goqueue_core::{Queue, Result}, std::time::Duration};
//! # async fn example(queue: Queue) -> Result<()> {
//! let usage = queue.key_usage(Duration::from_secs(60)).await?;
//! for (label, uses) in &usage.labels {
//!     println!("{label}: {} jobs, {} dead letters, {} other values", uses.jobs, uses.dead_letters, uses.values);
//! }
//! if !usage.is_complete {
//!     println!("not everything was read, so other keys may be in use too");
//! }
//! # Ok(()) }
//! ```
//!
//! Guide: `docs/src/encryption.md`.

use std::{collections::BTreeMap, time::Duration};

use tokio::time::Instant;

use crate::{
    batch::records::labels::{labels_of, labels_of_waiting},
    codec::{label_of_text, labels_of_texts},
    driver::{JobState, RecordKey, RecordWrite},
    error::Result,
    job::{Envelope, QueueName},
    queue::Queue,
    store::{Labels, Pages, RecordKind, newer_format},
};

const PAGE: usize = 200;
const READ: &str = "count the uses of keys";

/// The result of [`Queue::key_usage`].
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct KeyUsage {
    /// What is stored with each label. The label of an encryption key is `key.NAME.CHECK`, where
    /// the check tells keys with the same name apart.
    pub labels: BTreeMap<String, Uses>,
    /// The number of jobs and dead letters without a label.
    pub plain: u64,
    /// Whether everything was read. If not, the time was up, the backend cannot list it, or this
    /// release does not know a record.
    pub is_complete: bool,
}

/// What is stored with one label.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Uses {
    /// Jobs that wait or run, also those that wait for other jobs.
    pub jobs: u64,
    /// Dead letters.
    pub dead_letters: u64,
    /// Outputs, errors, steps, signals, schedules, what finished jobs keep, and the like.
    pub values: u64,
    /// Whether this handle can decode them.
    pub is_known: bool,
}

impl KeyUsage {
    fn count(&mut self, labels: &str, field: fn(&mut Uses) -> &mut u64) {
        for label in labels.split_terminator(',') {
            *field(self.labels.entry(label.into()).or_default()) += 1;
        }
    }

    fn count_job(&mut self, body: &[u8], field: fn(&mut Uses) -> &mut u64) {
        let Ok(job) = Envelope::decode(body) else {
            return;
        };

        for labels in labels_of(&job) {
            self.plain += u64::from(labels.is_empty());
            self.count(&labels, field);
        }
    }

    fn count_error(&mut self, error: &str) {
        self.count(label_of_text(error).unwrap_or_default(), |uses| {
            &mut uses.values
        });
    }

    /// Counts the values of a record. Adds its key to `waiting` if it may be a part of a job.
    fn count_record(&mut self, write: RecordWrite, waiting: &mut Vec<RecordKey>) {
        let Some(record) = write.record else { return };
        for label in labels_of_texts(str::from_utf8(&record.value).unwrap_or_default()) {
            self.count(label, |uses| &mut uses.values);
        }

        match RecordKind::named(write.key.kind).map(|kind| kind.labels) {
            Some(Labels::Nowhere) => {}
            Some(Labels::InWaitingJob) => waiting.push(write.key),
            Some(Labels::In(labels_in)) if newer_format(&record).is_none() => {
                match labels_in(&record.value) {
                    Ok(labels) => self.count(&labels, |uses| &mut uses.values),
                    Err(_) => self.is_complete = false,
                }
            }
            // A record of a newer release may need any key.
            Some(Labels::In(_)) | None => self.is_complete = false,
        }
    }
}

impl Queue {
    /// Reads all jobs, dead letters, records and finished jobs for at most about `time`, and counts
    /// them by their labels. Needs no key. A job that changes its state meanwhile may be missed or
    /// counted twice.
    ///
    /// # Errors
    /// The error of the backend.
    pub async fn key_usage(&self, time: Duration) -> Result<KeyUsage> {
        let began = Instant::now();
        let mut census = Census {
            queue: self,
            has_time: &|| began.elapsed() < time,
            usage: KeyUsage::default(),
        };

        census.usage.is_complete = self.can_look_up();
        if self.can_look_up() {
            let queues = self.inspect()?.queues();
            for name in self.within_deadline(READ, queues).await? {
                census.jobs(&name).await?;
            }
        }

        census.records().await?;
        if self.has_finished_store() {
            census.finished().await?;
        }

        let mut usage = census.usage;
        for (label, uses) in &mut usage.labels {
            uses.is_known = self.codecs().find(label).is_ok();
        }
        Ok(usage)
    }
}

struct Census<'a> {
    queue: &'a Queue,
    has_time: &'a (dyn Fn() -> bool + Sync),
    usage: KeyUsage,
}

impl Census<'_> {
    /// Returns whether to read a further page.
    fn goes_on(&mut self, pages: &Pages) -> bool {
        let is_cut = !pages.is_done() && !(self.has_time)();
        self.usage.is_complete &= !is_cut;
        !pages.is_done() && !is_cut
    }

    async fn jobs(&mut self, name: &QueueName) -> Result<()> {
        let queue = self.queue;
        let inspect = self.queue.driver_inspect()?;

        // The states are read in the order in which jobs pass through them.
        for state in [JobState::Scheduled, JobState::Ready, JobState::Running] {
            let mut pages = Pages::of(PAGE);
            while self.goes_on(&pages) {
                let read = |page| async move {
                    let peek = inspect.peek_containing(name, state, "", page);
                    Ok(queue.within_deadline(READ, peek).await?.page)
                };
                for job in pages.next(read).await?.unwrap_or_default() {
                    self.usage.count_job(&job.body, |uses| &mut uses.jobs);
                    self.usage.count_error(&job.last_error.unwrap_or_default());
                }
            }
        }

        let mut pages = Pages::of(PAGE);
        while self.goes_on(&pages) {
            let read = |page| queue.within_deadline(READ, inspect.dead_letters(name, page));
            for letter in pages.next(read).await?.unwrap_or_default() {
                self.usage
                    .count_job(&letter.body, |uses| &mut uses.dead_letters);
                self.usage.count_error(&letter.error);
            }
        }

        Ok(())
    }

    async fn finished(&mut self) -> Result<()> {
        let mut next = None;
        while (self.has_time)() {
            let labels;
            (labels, next) = self.queue.labels_of_runs(next).await?;
            for labels in labels {
                self.usage.count(&labels, |uses| &mut uses.values);
            }

            if next.is_none() {
                return Ok(());
            }
        }

        self.usage.is_complete = false;
        Ok(())
    }

    async fn records(&mut self) -> Result<()> {
        let Some(store) = self.queue.optional_store() else {
            return Ok(());
        };

        let mut pages = Pages::of(PAGE);
        while self.goes_on(&pages) {
            let records = pages
                .next(|page| store.scan(page))
                .await?
                .unwrap_or_default();

            let mut waiting = Vec::new();
            for record in records {
                self.usage.count_record(record, &mut waiting);
            }
            for labels in labels_of_waiting(self.queue, &waiting).await? {
                self.usage.count(&labels, |uses| &mut uses.jobs);
            }
        }

        Ok(())
    }
}
