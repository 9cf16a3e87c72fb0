//! The rates of groups: one record for each group, with its recent starts.
//!
//! A job that comes too early gets a turn, and is released until then. It keeps its place in the group, so the backlog
//! behind it stays blocked. So only the jobs with a place wait for the rate, and no driver needs a rate limiter.

pub(crate) mod admission;

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{
    driver::RecordKey,
    error::Result,
    job::{Envelope, MAX_GROUP_CONCURRENCY, hash_key},
    store::{Entry, Store},
};

/// Starts within this fraction of the rate's time share an entry, which bounds the size of a record.
const SLICES: u64 = 64;
/// A turn is at most this far away, or one window if that is longer, in microseconds: ten minutes. The jobs before it may
/// never come back, if they are cancelled or purged.
const LONGEST_TURN: u64 = 600_000_000;

/// Counts the start of a job, or returns how long it has to wait.
pub(crate) async fn start(
    store: Store<'_>,
    job: &Envelope,
    group: &str,
    (most, time): (u32, Duration),
) -> Result<Option<Duration>> {
    let (hash, period) = (hash_key(group), time.as_micros() as u64);
    let key = RecordKey::new("grouprate", format!("{} {hash:032x} {period}", job.queue));
    let serve = |jobs: Vec<(u32, u32)>| {
        store.update(key.clone(), move |mut starts: Entry<Starts>| {
            let jobs = jobs.clone();
            async move {
                let now = store.now().await? * 1_000;
                let waits = Vec::from_iter(jobs.into_iter().map(|(job, most)| {
                    let turn = starts.value.ask(job, now, most.into(), period);
                    (turn > now).then(|| Duration::from_millis((turn - now).div_ceil(1_000)))
                }));
                let waiting = Duration::from_micros(starts.value.last_turn().saturating_sub(now));
                Ok((Some(starts.write().expires_in(waiting + time * 2)), waits))
            }
        })
    };
    // The end of an id is random.
    let request = (job.id.as_uuid().as_u128() as u32, most);
    store.combiner(&key).submit(request, serve).await
}

/// Times are microseconds since the Unix epoch, by the clock of the store.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Starts {
    /// Until when starts count, and how many. Oldest first.
    recent: Vec<(u64, u64)>,
    /// Waiting jobs and their turns.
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

    /// Returns the turn of a job. If that is now, the start is counted.
    fn ask(&mut self, job: u32, now: u64, most: u64, period: u64) -> u64 {
        let (spacing, slice) = (period / most, period / SLICES);
        let has_waited = self.waiting.iter().any(|(other, _)| *other == job);
        self.waiting
            .retain(|(other, turn)| *other != job && turn + period > now);
        self.recent.retain(|(until, _)| *until > now);

        let mut used = 0;
        let full = self.recent.iter().rfind(|(_, starts)| {
            used += starts;
            used >= most
        });
        let free = full.map_or(now, |(until, _)| *until);
        let is_next = has_waited && free <= now + spacing + slice;
        // The waiting jobs are late, or gone. One that is late has lost its turn, and would only get another one.
        let is_unused = used * 2 < most;
        let turn = if is_next || is_unused || used + (self.waiting.len() as u64) < most {
            free
        } else {
            free.max((self.last_turn() + spacing).min(now + period.max(LONGEST_TURN)))
        };

        // The clock is rounded down to milliseconds.
        let until = now + period + 1_000;
        match self.recent.last_mut() {
            _ if turn > now => self.waiting.push((job, turn)),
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
        let (mut record, now) = (Starts::default(), HOUR * 9);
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
            let (mut record, mut starts, mut asked) = (Starts::default(), Vec::new(), 0);
            while starts.len() < 1_000 {
                let (now, job) = due.pop_first().unwrap();
                asked += 1;
                let (turn, late) = (record.ask(job, now, most, PERIOD), asked % 5 * 1_000);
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
