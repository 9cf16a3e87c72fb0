//! The stored form: one record for each step of each period, which expires when the step leaves the
//! period.
//!
//! No process collects the history. Each worker adds its runs to the records of the current minute,
//! half hour and day, and the records expire. A record has the ids of its last reports, so a report
//! whose reply was lost is not added again.

use std::{cmp::Reverse, collections::BTreeMap};

use serde::{Deserialize, Serialize};

use super::{Period, backlogs::MAX_QUEUES, histogram::Histogram};
use crate::{
    driver::{MAX_RECORD, Record, RecordWrite},
    error::Result,
    store::{Store, Versioned, Write, newer_format},
};

/// Stands for the names or queues that a record has no room for, and for jobs without a handler.
pub(super) const OTHER: &str = "";
/// How many reports a record recognizes when they are repeated.
const RECENT_REPORTS: usize = 64;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Totals {
    pub(super) succeeded: u64,
    pub(super) retried: u64,
    pub(super) dead: u64,
    pub(super) other: u64,
    #[serde(skip_serializing_if = "is_zero")]
    pub(super) refused: u64,
    /// The reason for one of the refusals.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) refusal: Option<String>,
    #[serde(skip_serializing_if = "is_zero")]
    pub(super) throttled: u64,
    #[serde(skip_serializing_if = "is_zero")]
    pub(super) lost: u64,
    #[serde(skip_serializing_if = "is_zero")]
    pub(super) lost_again: u64,
    #[serde(skip_serializing_if = "is_zero")]
    pub(super) interrupted: u64,
    /// A maximum, and not a sum.
    #[serde(skip_serializing_if = "is_zero")]
    pub(super) cut_in_a_row: u64,
    pub(super) wait: Histogram,
    pub(super) duration: Histogram,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

impl Totals {
    pub(super) fn add(&mut self, more: &Self) {
        self.succeeded = self.succeeded.saturating_add(more.succeeded);
        self.retried = self.retried.saturating_add(more.retried);
        self.dead = self.dead.saturating_add(more.dead);
        self.other = self.other.saturating_add(more.other);
        self.refused = self.refused.saturating_add(more.refused);
        self.throttled = self.throttled.saturating_add(more.throttled);
        self.lost = self.lost.saturating_add(more.lost);
        self.lost_again = self.lost_again.saturating_add(more.lost_again);
        self.interrupted = self.interrupted.saturating_add(more.interrupted);
        self.cut_in_a_row = self.cut_in_a_row.max(more.cut_in_a_row);

        if self.refusal.is_none() {
            self.refusal.clone_from(&more.refusal);
        }
        self.wait.add(&more.wait);
        self.duration.add(&more.duration);
    }

    /// Returns the number of runs that were not cut short.
    pub(super) fn runs(&self) -> u64 {
        let counts = [self.succeeded, self.retried, self.dead, self.other];
        counts.into_iter().fold(0, u64::saturating_add)
    }
}

/// Totals by queue and job name.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Table(BTreeMap<String, BTreeMap<String, Totals>>);

impl Table {
    pub(super) fn add(&mut self, queue: &str, name: &str, totals: &Totals) {
        let names = self.0.entry(queue.into()).or_default();
        names.entry(name.into()).or_default().add(totals);
    }

    pub(super) fn rows(&self) -> impl Iterator<Item = (&str, &str, &Totals)> {
        self.0.iter().flat_map(|(queue, names)| {
            names
                .iter()
                .map(|(name, totals)| (queue.as_str(), name.as_str(), totals))
        })
    }

    /// Merges the rarest names within their queues, or the rarest queues if no name is left.
    /// Returns `None` if all is merged.
    fn coarser(&self) -> Option<Self> {
        let has_names = self.rows().any(|(_, name, _)| name != OTHER);
        let (mut rows, mut kept): (Vec<_>, Vec<_>) = self
            .rows()
            .partition(|(queue, name, _)| OTHER != if has_names { *name } else { *queue });
        if rows.is_empty() {
            return None;
        }

        rows.sort_by_cached_key(|(.., totals)| {
            Reverse(
                totals
                    .runs()
                    .saturating_add(totals.lost)
                    .saturating_add(totals.interrupted),
            )
        });
        kept.extend(rows.drain(..rows.len() * 7 / 8));

        let mut table = Self::default();
        for (queue, name, totals) in kept {
            table.add(queue, name, totals);
        }
        for (queue, _, totals) in rows {
            table.add(if has_names { queue } else { OTHER }, OTHER, totals);
        }

        Some(table)
    }
}

/// The value of a record.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Step {
    pub(super) queues: Table,
    /// The ready jobs of the queues whose workers were behind. Only minutes have them.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) ready: BTreeMap<String, u64>,
    /// The ids of the latest reports that it includes.
    reports: Vec<u32>,
}

/// The runs of one worker since its previous report.
#[derive(Debug)]
pub(super) struct RunReport {
    pub(super) id: u32,
    /// By the clock of the store.
    pub(super) at: u64,
    pub(super) queues: Table,
    /// As in [`Step::ready`].
    pub(super) ready: BTreeMap<String, u64>,
}

impl RunReport {
    pub(super) fn new(at: u64) -> Self {
        Self {
            id: crate::system::random_uuid().as_fields().0,
            at,
            queues: Table::default(),
            ready: BTreeMap::new(),
        }
    }

    /// Adds this report to the records of these periods, and removes each period from the list once
    /// its record has the report.
    pub(super) async fn send(&self, store: Store<'_>, periods: &mut Vec<Period>) -> Result<()> {
        store
            .update_all(
                periods,
                |period| period.key(self.at),
                |period, stored| Ok(self.write(*period, stored)),
            )
            .await
    }

    /// Returns the write that adds this report to a record, unless that includes it or belongs to a
    /// newer version. Replaces a damaged record.
    fn write(&self, period: Period, stored: Option<&Record>) -> Option<RecordWrite> {
        let key = period.key(self.at);
        let known = stored.and_then(|stored| Versioned::<Step>::decode_or_warn(&key, stored));
        if known.is_none() && stored.and_then(newer_format).is_some() {
            return None;
        }

        let mut step = known.map(|known| known.value).unwrap_or_default();
        if step.reports.contains(&self.id) {
            return None;
        }

        step.reports.insert(0, self.id);
        step.reports.truncate(RECENT_REPORTS);
        for (queue, name, totals) in self.queues.rows() {
            step.queues.add(queue, name, totals);
        }
        let room = MAX_QUEUES.saturating_sub(step.ready.len());
        step.ready.extend(self.ready.clone().into_iter().take(room));

        loop {
            let write = Write::replace(key.clone(), stored, &step);
            if write.record()?.value.len() <= MAX_RECORD {
                return Some(write.expires_in(period.retention(self.at)).into());
            }
            step.queues = step.queues.coarser()?;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Stores 400 rows with long names, of which row N has N runs.
    fn stored(queues: u64) -> Table {
        let mut report = RunReport::new(0);
        for succeeded in 1..=400 {
            let queue = format!("{:064}", succeeded % queues);
            let name = format!("{succeeded:0128}");
            report.queues.add(
                &queue,
                &name,
                &Totals {
                    succeeded,
                    ..Totals::default()
                },
            );
        }

        let write = report.write(Period::Hour, None).unwrap();
        let value = write.record.unwrap().value;
        assert!(value.len() <= MAX_RECORD);

        let table = serde_json::from_slice::<Step>(&value).unwrap().queues;
        assert_eq!(table.rows().map(|row| row.2.runs()).sum::<u64>(), 80_200);
        table
    }

    #[test]
    fn a_full_record_merges_rare_names_and_loses_no_run() {
        let table = stored(2);
        let has = |runs| table.rows().any(|(_, name, _)| name.parse() == Ok(runs));
        assert!(has(400) && has(250) && !has(1));
        assert!(!table.0.contains_key(OTHER));
        assert!(stored(400).0.contains_key(OTHER));
    }
}
