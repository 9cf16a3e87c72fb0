//! The jobs that a change has selected and not changed yet, in the order in which it changes them.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use crate::job::{JobId, QueueName};

/// The hash of a job's ordering key, and the job's id. The hash is 0 unless the job has to move
/// together with the other jobs of that key.
pub(super) type Entry = (u64, JobId);

/// The hash in the entry of a job that is changed on its own.
pub(super) const NO_KEY: u64 = 0;

/// The jobs by their stage and their queue. All jobs of one stage are changed before any of the
/// next.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Chosen(BTreeMap<(u8, QueueName), BTreeSet<Entry>>);

impl Chosen {
    /// Adds a job, and returns whether it is new. A job that was chosen before gets the new stage.
    pub(super) fn insert(&mut self, stage: u8, queue: &QueueName, entry: Entry) -> bool {
        let mut is_new = true;
        for other in 0..crate::ending::STAGES {
            is_new &= !self.take_out(&(other, queue.clone()), &[entry]);
        }

        self.0
            .entry((stage, queue.clone()))
            .or_default()
            .insert(entry);
        is_new
    }

    /// Removes jobs, and returns whether it had any of them.
    pub(super) fn take_out(&mut self, part: &(u8, QueueName), entries: &[Entry]) -> bool {
        let Some(jobs) = self.0.get_mut(part) else {
            return false;
        };

        let removed = entries.iter().filter(|entry| jobs.remove(entry)).count();
        if jobs.is_empty() {
            self.0.remove(part);
        }
        removed > 0
    }

    pub(super) fn has(&self, queue: &QueueName, id: JobId) -> bool {
        let mut parts = self.0.iter();
        parts.any(|((_, name), jobs)| name == queue && jobs.contains(&(NO_KEY, id)))
    }

    pub(super) fn len(&self) -> usize {
        self.0.values().map(BTreeSet::len).sum()
    }

    /// Returns the jobs that are next, with their stage and their queue.
    pub(super) fn first(&self) -> Option<(&(u8, QueueName), &BTreeSet<Entry>)> {
        self.0.first_key_value()
    }

    /// Forgets the jobs of later stages, and returns the first of those stages.
    pub(super) fn keep_until(&mut self, last: u8) -> Option<u8> {
        let mut stages = self.0.keys().map(|(stage, _)| *stage);
        let next = stages.find(|stage| *stage > last);
        self.0.retain(|(stage, _), _| *stage <= last);
        next
    }

    pub(super) fn by_queue(&self) -> BTreeMap<QueueName, BTreeSet<JobId>> {
        let mut all = BTreeMap::<_, BTreeSet<_>>::new();
        for ((_, queue), jobs) in &self.0 {
            let ids = jobs.iter().map(|(_, id)| *id);
            all.entry(queue.clone()).or_default().extend(ids);
        }
        all
    }

    /// Parses the text that `Display` writes.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let mut all = Self::default();
        for part in text.split(',').skip(1) {
            let mut words = part.split(' ');
            let stage = words.next()?.parse().ok()?;
            let queue = QueueName::new(words.next()?).ok()?;

            for word in words {
                let (key, id) = word.split_once(':').unwrap_or(("0", word));
                all.insert(stage, &queue, (key.parse().ok()?, id.parse().ok()?));
            }
        }

        Some(all)
    }
}

/// Writes `,STAGE QUEUE ID ID …` for each stage and queue.
impl fmt::Display for Chosen {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for ((stage, queue), jobs) in &self.0 {
            write!(f, ",{stage} {queue}")?;
            for entry in jobs {
                match entry {
                    (0, id) => write!(f, " {id}")?,
                    (key, id) => write!(f, " {key}:{id}")?,
                }
            }
        }
        Ok(())
    }
}
