//! What is selected, by queue, name and tag.

use std::{cmp::Reverse, collections::BTreeMap};

use serde::{Deserialize, Serialize};

use super::SelectedJob;

/// When there are more names or tags than this, the rarer half is forgotten.
const MAX_COUNTED: usize = 10_000;

/// The numbers of selected jobs.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Summary {
    /// All of them.
    pub matched: u64,
    /// Their numbers by queue.
    pub queues: BTreeMap<String, u64>,
    /// Their numbers by name.
    pub names: BTreeMap<String, u64>,
    /// Their numbers by tag.
    pub tags: BTreeMap<String, u64>,
    /// Whether rare queues, names or tags are left out.
    pub more: bool,
    /// The jobs that are not selected because their payload cannot be decoded, as without its key.
    pub unreadable: u64,
}

impl Summary {
    pub(super) fn add(&mut self, job: &SelectedJob) {
        fn count(counts: &mut BTreeMap<String, u64>, text: &str) {
            *counts.entry(text.into()).or_default() += 1;
        }

        self.matched += 1;
        count(&mut self.queues, job.queue().as_str());
        count(&mut self.names, job.name().unwrap_or("(unreadable)"));
        job.tags().iter().for_each(|tag| count(&mut self.tags, tag));

        if self.names.len().max(self.tags.len()) > MAX_COUNTED {
            self.keep(MAX_COUNTED / 2);
        }
    }

    /// Keeps only the `most` frequent queues, names and tags.
    pub fn keep(&mut self, most: usize) {
        for counts in [&mut self.queues, &mut self.names, &mut self.tags] {
            self.more |= counts.len() > most;
            let kept = most_frequent(counts).into_iter().take(most);
            *counts = kept.map(|(text, jobs)| (text.into(), jobs)).collect();
        }
    }

    /// Returns `queue`, `name` and `tag`, each with its values and their counts, the most frequent
    /// first.
    #[must_use]
    pub fn lines(&self) -> [(&'static str, Vec<(&str, u64)>); 3] {
        let all = [
            ("queue", &self.queues),
            ("name", &self.names),
            ("tag", &self.tags),
        ];
        all.map(|(what, counts)| (what, most_frequent(counts)))
    }
}

fn most_frequent(counts: &BTreeMap<String, u64>) -> Vec<(&str, u64)> {
    let mut all = Vec::from_iter(counts.iter().map(|(text, jobs)| (text.as_str(), *jobs)));
    all.sort_by_key(|(_, jobs)| Reverse(*jobs));
    all
}
