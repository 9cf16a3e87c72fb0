//! Keeps each stored schedule equal to one that a living worker declares.
//!
//! A worker that starts stores its own rule. A running worker that finds a different rule stores a
//! *dispute*, which any worker with the stored rule deletes. If a dispute stays, there is no such
//! worker, and the rule is replaced. So workers write nothing while they agree, and do not replace
//! each other's rules in turns during a deploy.

use std::time::Duration;

use tokio::time::Instant;

use super::{Declared, Record, schedule_key};
use crate::{
    driver::{self, RecordKey},
    error::Result,
    store::{Labels, OnMove, Owner, RecordKind, Store, Versioned, Write},
};

/// How often at most a worker compares its schedules with the stored ones.
const INTERVAL: Duration = Duration::from_secs(10);
/// How long workers with the stored rule have to delete a dispute.
const UNANSWERED: Duration = Duration::from_secs(30);
/// When a dispute expires, in case all workers have stopped.
const KEEP_DISPUTE: Duration = Duration::from_secs(3600);

pub(crate) const DISPUTE: RecordKind = RecordKind {
    name: "dispute",
    owner: Owner::None,
    on_move: OnMove::Stays,
    labels: Labels::Nowhere,
};

fn dispute_key(name: &str) -> RecordKey {
    DISPUTE.key(name)
}

/// What a worker knows about the records of its schedules.
#[derive(Debug)]
pub(crate) struct Declarations {
    /// When `compare` last succeeded. `None` at first and after a conflict.
    compared: Option<Instant>,
    /// In the order of the schedules.
    each: Vec<Declaration>,
}

#[derive(Clone, Debug, Default)]
struct Declaration {
    /// Whether the worker's rule was the stored one at some time since its start.
    was_stored: bool,
    /// Set by `step` if this worker cannot decode or parse the stored schedule. Read by `readable`.
    is_unreadable: bool,
    /// The version of the open dispute, and since when this worker knows it.
    dispute: Option<(u64, Instant)>,
}

impl Declarations {
    pub(crate) fn new(schedules: &[Declared]) -> Self {
        Self {
            compared: None,
            each: vec![Declaration::default(); schedules.len()],
        }
    }

    /// Returns the schedules that this worker can fire. Asking for others would keep them from
    /// workers that can.
    pub(crate) fn readable<'a>(&self, schedules: &'a [Declared]) -> Vec<&'a Declared> {
        let all = schedules.iter().zip(&self.each);
        all.filter_map(|(one, known)| (!known.is_unreadable).then_some(one))
            .collect()
    }

    /// Returns the time until the next comparison, or `None` if there has been a comparison since
    /// `since` and no dispute is open.
    pub(crate) fn until_next(&self, since: Instant) -> Option<Duration> {
        let at = self.compared?;
        (at < since || self.each.iter().any(|known| known.dispute.is_some()))
            .then(|| INTERVAL.saturating_sub(at.elapsed()))
    }

    /// Compares the schedules if it is time to. Returns whether it wrote anything.
    pub(crate) async fn compare(
        &mut self,
        store: Store<'_>,
        schedules: &[Declared],
        now: u64,
    ) -> Result<bool> {
        if self.compared.is_some_and(|at| at.elapsed() < INTERVAL) {
            return Ok(false);
        }

        let keys = schedules
            .iter()
            .flat_map(|one| [schedule_key(&one.name), dispute_key(&one.name)]);
        let records = store.read(&Vec::from_iter(keys)).await?;

        let mut writes = Vec::new();
        let mut writers = Vec::new();
        let all = self.each.iter_mut().zip(schedules);
        for ((known, declared), [stored, dispute]) in all.zip(records.as_chunks().0) {
            let dispute = dispute.as_ref().map(|dispute| dispute.version);
            if let Some(write) = known.step(declared, stored.as_ref(), dispute, now) {
                writes.push(write);
                writers.push(known);
            }
        }

        let has_writes = !writes.is_empty();
        let done = store.write(writes).await?;

        // After a conflict, the next pass compares again.
        self.compared = (!done.contains(&false)).then(Instant::now);
        for (known, is_done) in writers.into_iter().zip(done) {
            known.was_stored |= is_done;
        }

        Ok(has_writes)
    }
}

impl Declaration {
    /// Returns what to write, given the stored schedule and the version of its dispute.
    fn step(
        &mut self,
        declared: &Declared,
        stored: Option<&driver::Record>,
        dispute: Option<u64>,
        now: u64,
    ) -> Option<Write> {
        let name = &declared.name;
        let own = &declared.schedule;
        let write = |mut record: Record| {
            record.note_name(declared, now);
            Some(record.write(name, &own.timetable().ok()?, stored, now))
        };

        let found =
            stored.map(|stored| Versioned::<Record>::decode_or_warn(&schedule_key(name), stored));
        self.is_unreadable = matches!(found, Some(None));
        let record = match found {
            // The schedule is new, or the backend has lost it.
            None => {
                return write(Record {
                    renamed_to: declared.renamed_to.clone(),
                    ..Record::new(own.clone(), now)
                });
            }
            Some(found) => found?.value,
        };

        if record.schedule == *own {
            if !self.was_stored && record.renamed_to != declared.renamed_to {
                return write(Record {
                    is_changed: true,
                    ..record
                });
            }

            (self.was_stored, self.dispute) = (true, None);
            return dispute.map(|_| Write::delete(dispute_key(name)));
        }

        if self.was_stored && !self.is_unanswered(dispute) {
            // The rule may have a time zone that only newer programs know.
            self.is_unreadable = record.schedule.timetable().is_err();
            return dispute.is_none().then(|| self.open_dispute(declared));
        }

        tracing::warn!(
            schedule = name, before = %record.schedule, now = %own,
            "schedule changed; workers with the former one follow the new one"
        );
        let mut record = record.changed_to(own.clone(), now);
        record.is_changed = true;
        // A schedule that starts "now" changes with each worker, and must not run for each.
        if declared.starts_about(now) {
            record.last = record.last.max(now);
        }
        write(record)
    }

    /// Notes when this version of the dispute was first seen, and returns whether it has stayed for
    /// `UNANSWERED`.
    fn is_unanswered(&mut self, dispute: Option<u64>) -> bool {
        if self.dispute.map(|(version, _)| version) != dispute {
            self.dispute = dispute.map(|version| (version, Instant::now()));
        }
        self.dispute
            .is_some_and(|(_, since)| since.elapsed() >= UNANSWERED)
    }

    fn open_dispute(&mut self, declared: &Declared) -> Write {
        let write = Write::insert(dispute_key(&declared.name), &declared.schedule);
        self.dispute = write
            .record()
            .map(|record| (record.version, Instant::now()));
        // The dispute is written as a timer, which changes the alarm. Other workers poll too
        // rarely to answer it in time.
        write.expires_in(KEEP_DISPUTE).wakes_in(KEEP_DISPUTE)
    }
}
