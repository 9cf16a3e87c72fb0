//! What the observer finds in the backends: the status of batches, dead letters, and what should be
//! gone.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use goqueue::{
    Error, JobId, QueueName,
    driver::{DeadLetterInfo, PageRequest, Record, RecordKey},
};

use super::{OBSERVER, World, handlers::key_in};
use crate::{
    history::{Event, Key, Letter, Progress},
    program::QUEUES,
};

/// The kinds of records that may stay: those of the workers that still run, and of the limits that
/// they have. A queue also keeps one record of the queues to which jobs were moved, and one that
/// tells of the results of forwarded jobs. The mark of encryption stays until it is turned off.
const LASTING: [&str; 6] = [
    "worker",
    "limits",
    "permits",
    "targets",
    "results",
    "encrypted",
];

#[derive(Default)]
pub(super) struct Seen {
    pub(super) has_schedule_ended: bool,
    batches: BTreeMap<Key, Option<Progress>>,
    pub(super) packed: BTreeMap<Key, Event>,
    letters: BTreeSet<(JobId, u64)>,
}

impl World {
    pub(super) fn see_letter(&self, letter: &DeadLetterInfo) {
        if self
            .known
            .lock()
            .seen
            .letters
            .insert((letter.id, letter.died_at))
        {
            let letter = Letter {
                id: letter.id,
                reason: letter.reason,
                error: letter.error.clone(),
            };
            self.note(OBSERVER, Event::LetterSeen(letter));
        }
    }

    /// Records what has changed since the last audit. On virtual time, nothing is in progress.
    pub(super) async fn audit(self: &Arc<Self>) {
        let queue = self.observer().queue();
        let batches = self.known.lock().batches.clone();
        for (batch, id) in batches {
            let status = match self.specs.batches[&batch.label].is_workflow {
                true => queue.workflow_by_id(id).status().await,
                false => queue.batch_by_id(id).status().await,
            };
            let progress = match status {
                Ok(status) => Some(Progress {
                    state: status.state,
                    total: status.total,
                    succeeded: status.succeeded,
                    pending: status.pending,
                    is_incomplete: status.is_incomplete,
                }),
                Err(Error::UnknownBatch { .. }) => None,
                Err(_) => continue,
            };
            self.audit_packed(&queue, batch, progress.as_ref()).await;
            let before = self
                .known
                .lock()
                .seen
                .batches
                .insert(batch, progress.clone());
            if before.as_ref() != Some(&progress) {
                self.note(OBSERVER, Event::BatchSeen { batch, progress });
            }
        }
        for (name, inspect) in QUEUES
            .iter()
            .flat_map(QueueName::new)
            .zip([queue.inspect().ok(); 2])
        {
            let mut page = Some(PageRequest::first(100));
            while let Some((inspect, request)) = inspect.zip(page.take())
                && let Ok(letters) = inspect.dead_letters(&name, request).await
            {
                letters
                    .items
                    .iter()
                    .for_each(|letter| self.see_letter(letter));
                page = letters.next.map(|after| PageRequest {
                    limit: 100,
                    after: Some(after),
                });
            }
        }
        if !self.host.is_real() {
            for (key, record) in self.records().await {
                if let Some(id) = key.id.parse().ok().filter(|_| key.kind == "steps") {
                    self.note(OBSERVER, Event::StepsSeen(id));
                }
                let text = String::from_utf8_lossy(&record.value).replace("\\\"", "\"");
                for job in text
                    .match_indices("{\"job\":{")
                    .filter_map(|(at, _)| key_in(&text[at..]))
                {
                    self.note(OBSERVER, Event::PayloadSeen(job));
                }
            }
        }
    }

    /// Returns all records of the state store that is in use.
    async fn records(&self) -> Vec<(RecordKey, Record)> {
        let site = self.layout.lock().store;
        let of_site = |(at, key): &(_, RecordKey)| (*at == site).then(|| key.clone());
        let keys: Vec<_> = self
            .network
            .written
            .lock()
            .iter()
            .filter_map(of_site)
            .collect();
        let Some(store) = self.sites[&site].state() else {
            return Vec::new();
        };
        let records = store.read(keys.clone()).await.unwrap_or_default();
        keys.into_iter()
            .zip(records)
            .filter_map(|(key, record)| Some((key, record?)))
            .collect()
    }

    /// Reports the records that are left after all retention times.
    pub(super) async fn find_leftovers(self: &Arc<Self>) {
        for (key, record) in self.records().await {
            if !LASTING.contains(&key.kind) {
                let value = String::from_utf8_lossy(&record.value[..record.value.len().min(200)]);
                self.observer().report(
                    "record stays",
                    format!("record {}/{} stays: {value}", key.kind, key.id),
                );
            }
        }
    }
}
