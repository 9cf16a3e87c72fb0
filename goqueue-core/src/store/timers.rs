//! Timers: records that become due at a set time.
//!
//! Timers need no leader. The store gives a record that is due to one caller, who holds it for a
//! while. That caller does the work, and then writes or deletes the record. If the caller is lost
//! before that, the record is due again when the hold ends.
//!
//! The call that sets a timer also changes one small record, the *alarm*. Workers read it with
//! their poll, and ask for timers only when it has changed or a known one is due.

use std::{iter, time::Duration};

use serde::de::DeserializeOwned;
use tokio::time::Instant;

use super::{Labels, OnMove, Owner, Pages, READ, Reading, RecordKind, Store, Versioned, Write};
use crate::{
    driver::{Record, RecordKey, RecordWrite, WriteCondition},
    error::Result,
    system::unix_millis,
};

const DAY: Duration = Duration::from_secs(24 * 3600);
/// A process changes the alarm at most once in this time, so that its writers do not wait for each
/// other. Workers ask again later than that.
const ALARM_PAUSE: Duration = Duration::from_secs(2);

/// The reports of workers, the alarm, and other records that describe the processes of a backend.
pub(crate) const WORKER: RecordKind = RecordKind {
    name: "worker",
    owner: Owner::None,
    on_move: OnMove::Stays,
    labels: Labels::Nowhere,
};

/// The right to read a long list to its end.
pub(crate) const TURN: RecordKind = RecordKind {
    name: "turn",
    owner: Owner::None,
    on_move: OnMove::Stays,
    labels: Labels::Nowhere,
};

pub(crate) fn alarm_key() -> RecordKey {
    WORKER.key("alarm")
}

/// The records that a caller now holds.
#[derive(Debug)]
pub(crate) struct Due {
    pub(crate) clock: Reading,
    /// For each key, its record if it is due.
    pub(crate) records: Vec<Option<Record>>,
    /// The time until the next of the other records is due.
    pub(crate) next: Option<Duration>,
}

/// The timers of one page that a caller now holds.
#[derive(Debug)]
pub(crate) struct Fired<T> {
    pub(crate) clock: Reading,
    pub(crate) timers: Vec<(RecordKey, Versioned<T>)>,
    /// The rest of the page: timers that are not due, or that another caller holds.
    pub(crate) others: Vec<(RecordKey, Record)>,
}

impl Store<'_> {
    /// Returns the change of the alarm that has to go with these writes.
    pub(super) fn alarm_for(self, writes: &[RecordWrite]) -> Option<RecordWrite> {
        writes.iter().find(|write| write.wakes_in.is_some())?;
        let last = *self.combiners.alarmed_at.lock();
        last.is_none_or(|at| at.elapsed() >= ALARM_PAUSE).then(|| {
            let alarm = Write::raw(alarm_key(), WriteCondition::Always, Some(Record::new("{}")));
            alarm.expires_in(DAY).into()
        })
    }

    /// Takes those of these records that are due, for the time of `hold`.
    pub(crate) async fn due(self, keys: Vec<RecordKey>, hold: Duration) -> Result<Due> {
        let asked = Instant::now();
        let due = self.within(READ, self.backend.due(keys, hold)).await?;

        Ok(Due {
            clock: Reading {
                time: unix_millis(due.now),
                asked,
                answered: Instant::now(),
            },
            records: due.records,
            next: due.next,
        })
    }

    /// Takes the due timers from the next page of the listed records of a kind. Returns `None`
    /// after the last page.
    pub(crate) async fn next_due<T: DeserializeOwned>(
        self,
        kind: RecordKind,
        pages: &mut Pages,
        hold: Duration,
    ) -> Result<Option<Fired<T>>> {
        while let Some(listed) = pages.next(|page| self.list(kind, page)).await? {
            let keys: Vec<_> = listed.iter().map(|(key, _)| key.clone()).collect();
            if keys.is_empty() {
                continue;
            }

            let Due {
                clock,
                records,
                next,
            } = self.due(keys, hold).await?;
            let due_at = next.and_then(|next| clock.answered.checked_add(next));
            pages.due_at = pages.due_at.into_iter().chain(due_at).min();

            let (mut timers, mut others) = (Vec::new(), Vec::new());
            for ((key, as_listed), due) in iter::zip(listed, records) {
                match due {
                    Some(due) => {
                        let timer = Versioned::decode_or_warn(&key, &due);
                        timers.extend(timer.map(|timer| (key, timer)));
                    }
                    None => others.push((key, as_listed)),
                }
            }
            return Ok(Some(Fired {
                clock,
                timers,
                others,
            }));
        }

        Ok(None)
    }

    /// Returns whether the caller may read the next page of a list that is too long for every
    /// worker to read. Every caller may read the `first` pages. One caller a day gets the *turn*,
    /// which is the right to read the remaining pages.
    pub(crate) async fn may_go_on(
        self,
        pages: &mut Pages,
        first: usize,
        work: &str,
    ) -> Result<bool> {
        if pages.read < first || pages.is_done() || pages.has_turn {
            return Ok(true);
        }

        let record = Some(Record::new("{}"));
        let turn = Write::raw(turn_key(work), WriteCondition::Absent, record);
        pages.has_turn = self.write_one(turn.expires_in(DAY)).await?;
        Ok(pages.has_turn)
    }

    /// Gives no caller a turn for this long, after one caller has completed the work.
    pub(crate) async fn end_turn(self, work: &str, pause: Duration) -> Result<()> {
        self.renew(&[turn_key(work)], pause).await
    }
}

fn turn_key(work: &str) -> RecordKey {
    TURN.key(work)
}
