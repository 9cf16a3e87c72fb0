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
use serde::{Deserialize, Serialize};

use crate::{
    driver::RecordKey,
    error::Result,
    job::{Envelope, JobId, MAX_GROUP_CONCURRENCY, hash_key, rate::Rate},
    queue::Queue,
    store::{Attempt, Labels, OnMove, Owner, RecordKind, Store, until_written},
    window::{MICROS_PER_MILLI, Refund, Window},
};

/// A turn is at most this far away, or one window if that is longer, in microseconds: ten minutes.
/// The jobs before it may never come back, if they are cancelled or purged.
const LONGEST_TURN: u64 = 600_000_000;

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

/// When a job may start.
enum Turn {
    /// Its start counts until this time.
    Now {
        until: u64,
    },
    In(Duration),
}

impl GroupRate {
    fn new(queue: &Queue, job: &Envelope, group: &str, rate: Rate) -> Self {
        let hash = hash_key(group);
        let period = rate.window().as_micros();

        Self {
            queue: queue.clone(),
            key: KIND.key(format!("{} {hash:032x} {period}", job.queue)),
            most: rate.count(),
            time: rate.window(),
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
        let refund = self.submit(Request::Refund(Arc::new(Refund::new(1, until))));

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
        starts.value.window.refund(refunds, period);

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
    #[serde(flatten)]
    window: Window,
    /// Waiting jobs and their turns, in the order in which they first asked.
    waiting: Vec<(u32, u64)>,
}

impl Starts {
    fn last_turn(&self) -> u64 {
        self.waiting
            .iter()
            .map(|(_, turn)| *turn)
            .max()
            .unwrap_or_default()
    }

    /// Returns when a job can start if this many start before it.
    fn free_behind(&self, ahead: u64, now: u64, most: u64, period: u64) -> u64 {
        let free = self.window.falls_to(most - ahead % most - 1);
        free.unwrap_or(now) + ahead / most * period
    }

    /// Returns the turn of a job. If that is now, the start is counted.
    fn ask(&mut self, job: u32, now: u64, most: u64, period: u64) -> u64 {
        self.waiting
            .retain(|(other, turn)| *other == job || turn + period > now);
        self.window.expire(now);
        let rank = self.waiting.iter().position(|(other, _)| *other == job);

        let free = self.free_behind(0, now, most, period);
        let used = self.window.used();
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

        if turn <= now {
            self.window.add(1, counts_until(now, period), period);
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
