//! The rates of groups: one record for each group, with its recent starts.
//!
//! A job that comes too early gets a turn, and is released until then. It keeps its place in the
//! group, so the backlog behind it stays blocked. So only the jobs with a place wait for the rate,
//! and no driver needs a rate limiter.
//!
//! A turn is the time at which an earlier start stops counting. So jobs that have started together
//! are followed by jobs that are due together, which one worker reserves and counts with one write.
//! Evenly spaced turns would need a write each, and a record accepts only one write per round trip.

pub(crate) mod admission;

use std::{sync::Arc, time::Duration};

use futures_util::future::try_join;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::{
    driver::RecordKey,
    error::Result,
    job::{Envelope, JobId, MAX_GROUP_CONCURRENCY, hash_key},
    queue::Queue,
    store::{Attempt, Labels, OnMove, Owner, RecordKind, Store, until_written},
    system::random_number,
};

/// Starts within this fraction of the rate's time share an entry, which bounds the size of a
/// record.
const SLICES: u64 = 64;
/// A turn is at most this far away, or one window if that is longer, in microseconds: ten minutes.
/// The jobs before it may never come back, if they are cancelled or purged.
const LONGEST_TURN: u64 = 600_000_000;
/// The number of writes with refunds that a record remembers.
const REFUNDS: usize = 16;
/// The store's clock has milliseconds, and the record has microseconds.
const MICROS_PER_MILLI: u64 = 1_000;

pub(crate) const KIND: RecordKind = RecordKind {
    name: "grouprate",
    owner: Owner::None,
    on_move: OnMove::WITH_QUEUE_IN_ID,
    labels: Labels::Nowhere,
};

/// The rate of one group.
#[derive(Debug)]
struct GroupRate {
    queue: Queue,
    key: RecordKey,
    most: u32,
    time: Duration,
}

#[derive(Clone)]
enum Request {
    Start { job: u32, most: u32 },
    Refund(Arc<Refund>),
}

/// A start that no handler has used. A write may take effect although it seems to fail, and
/// removing a start twice would exceed the rate. So each write with refunds has a token.
struct Refund {
    until: u64,
    /// The last write with this refund: its position among all such writes of the record, and its
    /// token.
    sent: Mutex<Option<(u64, u32)>>,
}

/// When a job may start.
enum Turn {
    /// Its start counts until this time.
    Now {
        until: u64,
    },
    In(Duration),
}

impl GroupRate {
    fn new(queue: &Queue, job: &Envelope, group: &str, (most, time): (u32, Duration)) -> Self {
        let hash = hash_key(group);
        let period = time.as_micros();

        Self {
            queue: queue.clone(),
            key: KIND.key(format!("{} {hash:032x} {period}", job.queue)),
            most,
            time,
        }
    }

    /// Counts the start of a job, or returns how long it has to wait.
    async fn start(&self, job: JobId) -> Result<Turn> {
        // The end of an id is random.
        let job = job.as_uuid().as_u128() as u32;
        let most = self.most;
        self.submit(Request::Start { job, most }).await
    }

    /// Removes a start that was counted until this time.
    async fn refund(&self, until: u64) -> Result<()> {
        let refund = self.submit(Request::Refund(Arc::new(Refund {
            until,
            sent: Mutex::default(),
        })));

        self.queue
            .within_deadline("refund a start", refund)
            .await
            .map(drop)
    }

    async fn submit(&self, request: Request) -> Result<Turn> {
        let store = self.queue.store("group_rate")?;
        let serve = |requests| until_written(requests, |requests| self.attempt(store, requests));
        store.combiner(&self.key).submit(request, serve).await
    }

    /// Applies the requests with one conditional write. Returns a turn for each, which means
    /// nothing for a refund.
    async fn attempt(
        &self,
        store: Store<'_>,
        requests: Vec<Request>,
    ) -> Result<Attempt<Vec<Turn>, Vec<Request>>> {
        // Read the record and the clock concurrently, since any write of another worker between
        // this read and the write below causes a conflict.
        let (mut starts, now) =
            try_join(store.entry::<Starts>(self.key.clone()), store.now()).await?;
        let now = now * MICROS_PER_MILLI;
        let period = self.time.as_micros() as u64;

        let refunds = requests.iter().filter_map(|request| match request {
            Request::Refund(refund) => Some(&**refund),
            Request::Start { .. } => None,
        });
        starts.value.refund(refunds, period);

        let turns = Vec::from_iter(requests.iter().map(|request| {
            let turn = match *request {
                Request::Start { job, most } => starts.value.ask(job, now, most.into(), period),
                Request::Refund(_) => now,
            };
            if turn > now {
                Turn::In(Duration::from_millis(
                    (turn - now).div_ceil(MICROS_PER_MILLI),
                ))
            } else {
                Turn::Now {
                    until: counts_until(now, period),
                }
            }
        }));

        let waiting = Duration::from_micros(starts.value.last_turn().saturating_sub(now));
        let write = starts.write().expires_in(waiting + self.time * 2);

        // A turn that is not stored only costs its job its rank. That is not worth competing with
        // jobs that can start.
        let all_wait = turns.iter().all(|turn| matches!(turn, Turn::In(_)));
        Ok(if store.write_one(write).await? || all_wait {
            Attempt::Done(turns)
        } else {
            Attempt::Conflict(requests)
        })
    }
}

/// Returns until when a start counts. The clock is rounded down to milliseconds.
fn counts_until(now: u64, period: u64) -> u64 {
    now + period + MICROS_PER_MILLI
}

/// Times are microseconds since the Unix epoch, by the clock of the store.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Starts {
    /// Until when starts count, and how many. Oldest first.
    recent: Vec<(u64, u64)>,
    /// Waiting jobs and their turns, in the order in which they first asked.
    waiting: Vec<(u32, u64)>,
    /// The positions and tokens of the last writes with refunds, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    refunds: Vec<(u64, u32)>,
}

impl Starts {
    /// Removes refunded starts, except those that an earlier write may have removed already.
    fn refund<'a>(&mut self, refunds: impl Iterator<Item = &'a Refund>, period: u64) {
        let next = self.refunds.last().map_or(0, |(position, _)| position + 1);
        let mut write = None;
        let slice = period / SLICES;

        for refund in refunds {
            let mut sent = refund.sent.lock();
            let has_failed = |(position, token): (u64, u32)| {
                let is_other = |other: &(u64, u32)| other.0 == position && other.1 != token;
                position == next || self.refunds.iter().any(is_other)
            };
            if !sent.is_none_or(has_failed) {
                continue;
            }
            *sent = Some(*write.get_or_insert_with(|| (next, random_number() as u32)));

            // An entry of another slice has only the starts of other jobs.
            let mut entries = self.recent.iter_mut();
            let own = entries
                .find(|(until, _)| *until >= refund.until && until / slice == refund.until / slice);
            if let Some((_, starts)) = own {
                *starts = starts.saturating_sub(1);
            }
        }

        self.recent.retain(|(_, starts)| *starts > 0);
        self.refunds.extend(write);
        self.refunds
            .drain(..self.refunds.len().saturating_sub(REFUNDS));
    }

    fn last_turn(&self) -> u64 {
        self.waiting
            .iter()
            .map(|(_, turn)| *turn)
            .max()
            .unwrap_or_default()
    }

    /// Returns when a job can start if this many start before it.
    fn free_behind(&self, ahead: u64, now: u64, most: u64, period: u64) -> u64 {
        let mut used = ahead % most;
        let full = self.recent.iter().rfind(|(_, starts)| {
            used += starts;
            used >= most
        });

        full.map_or(now, |(until, _)| *until) + ahead / most * period
    }

    /// Returns the turn of a job. If that is now, the start is counted.
    fn ask(&mut self, job: u32, now: u64, most: u64, period: u64) -> u64 {
        self.waiting
            .retain(|(other, turn)| *other == job || turn + period > now);
        self.recent.retain(|(until, _)| *until > now);
        let rank = self.waiting.iter().position(|(other, _)| *other == job);

        let free = self.free_behind(0, now, most, period);
        let used: u64 = self.recent.iter().map(|(_, starts)| starts).sum();
        // If half of the rate is unused, the waiting jobs are late, or gone.
        let turn = if (rank.is_some() && free == now) || used * 2 < most {
            free
        } else {
            let ahead = rank.unwrap_or(self.waiting.len()) as u64;
            let turn = self.free_behind(ahead, now, most, period);
            free.max(turn.min(now + period.max(LONGEST_TURN)))
        };

        match rank {
            Some(rank) if turn > now => self.waiting[rank].1 = turn,
            None if turn > now => self.waiting.push((job, turn)),
            Some(rank) => drop(self.waiting.remove(rank)),
            None => {}
        }

        let until = counts_until(now, period);
        let slice = period / SLICES;
        match self.recent.last_mut() {
            _ if turn > now => {}
            Some(last) if last.0 / slice >= until / slice => {
                *last = (last.0.max(until), last.1 + 1);
            }
            _ => self.recent.push((until, 1)),
        }

        self.waiting.truncate(MAX_GROUP_CONCURRENCY as usize);
        turn
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn jobs_that_never_come_back_hold_up_a_new_one_for_at_most_one_window() {
        const HOUR: u64 = 3_600_000_000;

        let mut record = Starts::default();
        let now = HOUR * 9;
        for job in 0..100 {
            record.ask(job, now, 12, HOUR);
        }

        // The window has a millisecond more, since the clock is rounded.
        let turn = record.ask(100, now, 12, HOUR);
        assert_eq!(turn, now + HOUR + 1_000);
        assert_eq!(record.ask(100, turn, 12, HOUR), turn);
    }

    #[test]
    fn a_refund_removes_its_own_start_once_however_often_it_is_sent() {
        const HOUR: u64 = 3_600_000_000;
        let with_starts = |now| {
            let mut record = Starts::default();
            for job in 0..50 {
                record.ask(job, now, 100, HOUR);
            }
            record
        };
        let new = || Refund {
            until: counts_until(HOUR, HOUR),
            sent: Mutex::default(),
        };
        let send = |record: &mut Starts, refund: &Refund| {
            record.refund([refund].into_iter(), HOUR);
            record.recent[0].1
        };

        let mut record = with_starts(HOUR);
        let refund = new();

        // This write loses against that of another worker.
        send(&mut with_starts(HOUR), &refund);
        assert_eq!(send(&mut record, &new()), 49);
        assert_eq!([(); 2].map(|()| send(&mut record, &refund)), [48, 48]);

        for _ in 0..20 {
            send(&mut record, &new());
        }
        assert_eq!(send(&mut record, &refund), 28);
        assert_eq!(send(&mut with_starts(HOUR * 3), &new()), 50);
    }

    #[test]
    fn jobs_that_come_too_late_for_their_turns_still_start() {
        const SECOND: u64 = 1_000_000;
        let mut record = Starts::default();
        for job in 0..100 {
            record.ask(job, 9 * SECOND, 4, SECOND);
        }

        let late = 20 * SECOND;
        assert_eq!(
            [4, 5].map(|job| record.ask(job, late, 4, SECOND)),
            [late; 2]
        );
    }

    #[test]
    fn a_backlog_uses_the_rate_without_exceeding_it_and_waits_few_times() {
        const PERIOD: u64 = 2_000_000;
        for (most, places) in [(1, 100), (20, 1), (20, 5), (20, 100), (200, 100)] {
            let mut due: BTreeSet<_> = (0..places).map(|job| (PERIOD * 9, job)).collect();
            let mut record = Starts::default();
            let mut starts = Vec::new();
            let mut asked = 0;

            while starts.len() < 1_000 {
                let (now, job) = due.pop_first().unwrap();
                asked += 1;
                let turn = record.ask(job, now, most, PERIOD);

                let late = asked % 5 * 1_000;
                if turn > now {
                    due.insert((turn + late, job));
                } else {
                    starts.push(now);
                    due.insert((now + late, job + places));
                }
            }

            let case = format!("{most} starts, {places} places: asked {asked} times");
            let mut windows = starts.windows(most as usize + 1);
            assert!(
                windows.all(|all| all[most as usize] - all[0] > PERIOD),
                "{case}"
            );
            assert!(starts[999] - starts[0] < 1_100 * PERIOD / most, "{case}");
            assert!(asked < 4_000, "{case}");
        }
    }
}
