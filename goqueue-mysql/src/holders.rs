//! Reads the holders of unique keys, and raises their priorities. The *holder* is the job that has
//! a key, so that other jobs with this key are duplicates. An *extra job* was stored without its
//! key, since a transaction could not get that key at once (`NewJob::to_extra`).

use std::collections::{BTreeMap, BTreeSet};

use goqueue_core::{
    JobId, Priority,
    driver::{NewJob, PushOutcome},
    job::Route,
};
use sqlx::mysql::MySqlRow;

use crate::{
    clock::{HELD, HELD_FROM},
    driver::Shared,
    error::Fault,
    given::uncommitted,
    routing, row,
    sql::{Hex, Message, Name, by_key, list, sql},
    transaction::{Holders, Key, key_of, parse, values},
};

fn key_in(row: &MySqlRow) -> Result<Key, Fault> {
    Ok((row::queue(row)?, row::get(row, "unique_key")?))
}

/// The unique keys whose holders may need a higher priority.
#[derive(Default)]
pub(crate) struct Urgent {
    priorities: BTreeMap<Key, Priority>,
    /// The jobs that the call has dropped duplicates for.
    holders: BTreeSet<JobId>,
    /// The ordering keys under which those unique keys may have extra jobs.
    ordering_keys: BTreeMap<Key, String>,
}

impl Urgent {
    /// Notes the unique key of a pushed job, if the key's holder may need that job's priority.
    ///
    /// A job with `unique_until_started` may wait behind the holder of its key and behind extra
    /// jobs. So such a job with high priority raises the jobs ahead of it even if it was stored.
    pub(crate) fn add(&mut self, job: &NewJob, outcome: &PushOutcome) {
        let priority = Route::of(&job.body).priority;
        let may_wait = priority == Priority::High && job.is_unique_until_started();
        match outcome {
            PushOutcome::Duplicate(holder) if priority != Priority::Low => {
                self.holders.insert(*holder);
            }
            _ if may_wait => {}
            _ => return,
        }

        let Some(key) = key_of(job) else { return };
        if may_wait && let Some(ordering_key) = &job.ordering_key {
            self.ordering_keys.insert(key.clone(), ordering_key.clone());
        }
        if self.priorities.get(&key) != Some(&Priority::High) {
            self.priorities.insert(key, priority);
        }
    }

    fn has_high(&self) -> bool {
        self.priorities
            .values()
            .any(|priority| *priority == Priority::High)
    }
}

impl Shared {
    fn holder_jobs<'a>(&self, keys: impl Iterator<Item = &'a Key>, in_all_queues: bool) -> String {
        let keys = by_key("unique_key", keys.map(|(queue, key)| (queue, &key[..])));
        sql!(
            "holder_jobs",
            self.settings.prefix,
            keys = keys,
            all = u8::from(in_all_queues)
        )
    }

    /// Returns the unique keys of `jobs`, each with its holder if that is known. Also returns the
    /// keys whose holders the caller's transaction has to pin. That transaction locks all keys
    /// without a known holder, which delays the end of a running job until the commit.
    ///
    /// A job with `unique_until_started` gives up its key before it runs, so that key needs no such
    /// read.
    pub(crate) async fn committed_holders(
        &self,
        jobs: &[NewJob],
    ) -> Result<(Holders, Vec<Key>), Fault> {
        let mut holders: Holders = jobs
            .iter()
            .filter_map(|job| Some((key_of(job)?, None)))
            .collect();

        let mut asked = BTreeSet::from_iter(holders.keys().cloned());
        for key in jobs
            .iter()
            .filter(|job| job.is_unique_until_started())
            .filter_map(key_of)
        {
            asked.remove(&key);
        }

        let mut waiting = BTreeSet::new();
        if !asked.is_empty() {
            let read = Message::of(&self.holder_jobs(asked.iter(), true));
            for row in self
                .beside(read)
                .await
                .iter()
                .flat_map(|answers| &answers[0].rows)
            {
                holders.insert(key_in(row)?, Some(row::id(row)?));
                if row::get::<i64>(row, "waits")? != 0 {
                    waiting.insert(key_in(row)?);
                }
            }
        }

        // The read above does not see a `cancel_in` of the caller's transaction. That transaction
        // reads the keys in `waiting` again, so the keys that it may have freed have to be among
        // them.
        let unpinned = holders
            .iter()
            .filter(|(key, holder)| holder.is_some() && !waiting.contains(*key));
        let unpinned = Vec::from_iter(unpinned.map(|(key, _)| key));
        waiting.extend(self.changed_keys(&unpinned, &holders).await?);

        Ok((holders, Vec::from_iter(waiting)))
    }

    /// Returns those keys whose holders an open transaction has changed, or all if that is unknown.
    async fn changed_keys(&self, keys: &[&Key], committed: &Holders) -> Result<Vec<Key>, Fault> {
        if keys.is_empty() {
            return Ok(Vec::new());
        }

        let Some(answers) = self.beside(uncommitted(&[self.known_keys(keys, "")])).await else {
            return Ok(keys.iter().copied().cloned().collect());
        };

        let mut latest = parse(&values(&answers)?).unwrap_or_default();
        latest.retain(|key, holder| committed.get(key) != Some(holder));
        Ok(latest.into_keys().collect())
    }

    /// Raises the priorities of committed jobs, on a connection of the driver. An update in the
    /// caller's transaction would lock the job, and so block the call that acknowledges its
    /// predecessor. Returns the statements that raise the uncommitted jobs of the caller's
    /// transaction.
    ///
    /// A failure is only logged, since the jobs of the call are stored.
    pub(crate) async fn raise(&self, urgent: &Urgent, in_given: bool) -> Message {
        if urgent.priorities.is_empty() {
            return Message::new();
        }

        Box::pin(self.try_raise(urgent, in_given))
            .await
            .unwrap_or_else(|error| {
                // Most duplicates with normal priority have nothing to raise.
                if urgent.has_high() {
                    tracing::warn!(%error, "failed to raise the priority of a job");
                }
                Message::new()
            })
    }

    /// Returns the queries for the holders and the extra jobs. For the caller's transaction, they
    /// also see its uncommitted jobs.
    fn jobs_to_raise(&self, urgent: &Urgent, in_given: bool) -> Message {
        let mut queries = vec![self.holder_jobs(urgent.priorities.keys(), urgent.has_high())];
        for ((queue, unique_key), ordering_key) in &urgent.ordering_keys {
            queries.push(sql!(
                "extra_jobs",
                self.settings.prefix,
                queue = Name(queue),
                unique_key = Hex(unique_key),
                key = Hex(ordering_key.as_bytes())
            ));
        }

        if in_given {
            return uncommitted(&queries);
        }

        let mut message = Message::new();
        for query in queries {
            message.add(query);
        }
        message
    }

    async fn try_raise(&self, urgent: &Urgent, in_given: bool) -> Result<Message, Fault> {
        let prefix = &self.settings.prefix;
        let ask = |message: Message| async move {
            if in_given {
                self.beside(message).await.ok_or_else(|| {
                    Fault::Unusable("no connection of the driver is available".into())
                })
            } else {
                self.ask(|| message.clone()).await
            }
        };

        let read = self.jobs_to_raise(urgent, in_given);
        let mut lower = BTreeMap::<u64, _>::new();
        for row in ask(read).await?.iter().flat_map(|answer| &answer.rows) {
            if let Some(to) = urgent.priorities.get(&key_in(row)?)
                && let Some(route) = row::get::<Option<&[u8]>>(row, "route")?
                && to.is_above(Route::of(route).priority)
            {
                lower.insert(
                    row::get(row, "seq")?,
                    (row::queue(row)?, row::id(row)?, *to),
                );
            }
        }

        let mut inside = Message::new();
        if lower.is_empty() {
            return Ok(inside);
        }

        let read = Message::of(&sql!(
            "visible_jobs",
            prefix,
            seqs = list(lower.keys().copied())
        ));
        let answers = ask(read).await?;
        let committed = answers[0]
            .rows
            .iter()
            .map(|row| row::get(row, "seq"))
            .collect::<Result<BTreeSet<u64>, _>>()?;

        let mut outside = Message::new();
        for (seq, (_, id, to)) in &lower {
            let letter = Hex(&to.as_str().as_bytes()[..1]);
            let raise = sql!(
                "raise",
                prefix,
                seq = seq,
                letter = letter,
                shift = -routing::offset(*to),
                held = HELD,
                held_from = HELD_FROM
            );

            if committed.contains(seq) {
                outside.add(raise);
            } else if urgent.holders.contains(id) {
                inside.add(raise);
            }
        }

        if !outside.is_empty() {
            outside.add(sql!(
                "raise_in_groups",
                prefix,
                seqs = list(committed),
                offset = routing::OFFSET
            ));
            ask(outside).await?;
            self.scan_starts
                .reset(lower.values().map(|(queue, ..)| queue));
        }

        Ok(inside)
    }
}
