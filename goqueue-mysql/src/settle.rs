//! Settles and extends leases.

use std::{
    collections::{BTreeMap, BTreeSet, HashSet},
    fmt::Write,
    time::Duration,
};

use goqueue_core::{
    JobId, QueueName,
    dead_letter::DeadReason,
    driver::{Lease, LeaseOutcome, Settlement, Verdict},
};
use sqlx::{AssertSqlSafe, mysql::MySqlRow};

use crate::{
    claim::Delivery,
    clock,
    driver::Shared,
    error::Fault,
    groups,
    ordering::{self, OrderedJob, OrderingKey},
    routing, row,
    session::Session,
    sql::{BEGIN, COMMIT, Hex, Message, chunks, joined, list, sql},
    unique::{self, Key},
};

/// Longest error text in bytes: the limit of a `TEXT` column.
const MAX_ERROR: usize = 65_535;

/// The deliveries whose leases were valid, by row, number and job.
type Valid = HashSet<(u64, u32, JobId)>;

/// The end of a delivery.
#[derive(Clone, Copy, Debug)]
struct End<'a> {
    delivery: Delivery,
    verdict: &'a Verdict,
    keeps_place: bool,
}

impl Shared {
    pub(crate) async fn settle(
        &self,
        settlements: &[Settlement],
    ) -> Result<Vec<LeaseOutcome>, Fault> {
        let mut seen = HashSet::new();
        let ends = settlements.iter().map(|Settlement { lease, verdict }| {
            let delivery = Delivery::of(lease)?;
            // A second settlement of the same delivery is lost.
            let is_first = seen.insert(delivery.key());
            let group = delivery.group;
            is_first.then_some(End {
                delivery,
                verdict,
                keeps_place: group.is_some_and(|group| group.keeps_place_under(lease, verdict)),
            })
        });
        let ends: Vec<Option<End<'_>>> = ends.collect();

        let known: Vec<End<'_>> = ends.iter().flatten().copied().collect();
        if known.is_empty() {
            return Ok(vec![LeaseOutcome::Lost; settlements.len()]);
        }

        let valid = self.transact(|| self.settle_once(&known)).await?;

        let mut outcomes = Vec::with_capacity(ends.len());
        for (Settlement { lease, verdict }, end) in settlements.iter().zip(ends) {
            let outcome = outcome(end.map(|end| end.delivery), &valid);
            if outcome == LeaseOutcome::Done {
                self.wake_after(lease, verdict);
            }
            outcomes.push(outcome);
        }

        Ok(outcomes)
    }

    /// Wakes reservations that wait for a job that is due again at once.
    fn wake_after(&self, lease: &Lease, verdict: &Verdict) {
        match verdict {
            Verdict::Release { delay } if delay.is_zero() => {
                // The job is at the front of its queue.
                self.scan_starts.reset([&lease.queue]);
                self.dispatcher.wake([&lease.queue]);
            }
            Verdict::Retry { delay, .. } if delay.is_zero() => {
                self.dispatcher.wake([&lease.queue]);
            }
            _ => {}
        }
    }

    async fn settle_once(&self, ends: &[End<'_>]) -> Result<Valid, Fault> {
        let mut session = self.pool.session().await?;
        let is_plain =
            |end: &End<'_>| !end.delivery.is_keyed && !matches!(end.verdict, Verdict::Dead { .. });
        if ends.iter().all(is_plain)
            && let Some(valid) = self.settle_plain(&mut session, ends).await?
        {
            return Ok(valid);
        }

        self.settle_any(&mut session, ends).await
    }

    /// Stores settlements that change only the jobs' rows. Leases are rarely lost, so this checks
    /// the number of changed rows afterwards; if it is wrong, everything is rolled back and the
    /// result is `None`.
    async fn settle_plain(
        &self,
        session: &mut Session<'_>,
        ends: &[End<'_>],
    ) -> Result<Option<Valid>, Fault> {
        let mut message = Message::new();
        if let [end] = ends {
            // A single statement is its own transaction, and its row count is the result.
            self.put_ends(&mut message, ends);
            let answers = session.finish(message).await?;
            let valid = answers.iter().any(|answer| answer.matched == 1);
            return Ok(Some(
                valid.then(|| end.delivery.key()).into_iter().collect(),
            ));
        }

        message.add(BEGIN);
        let places = self.put_ends(&mut message, ends);
        let answers = session.open(message).await?;

        let matched: u64 = places.iter().map(|place| answers[*place].matched).sum();
        if matched != ends.len() as u64 {
            session.roll_back().await;
            return Ok(None);
        }

        let mut message = Message::new();
        message.add(COMMIT);
        session.finish(message).await?;
        Ok(Some(ends.iter().map(|end| end.delivery.key()).collect()))
    }

    /// Stores settlements of any kind: finds the valid leases first, then changes everything.
    async fn settle_any(
        &self,
        session: &mut Session<'_>,
        ends: &[End<'_>],
    ) -> Result<Valid, Fault> {
        let mut message = Message::new();
        message.add(BEGIN);
        let seqs = list(ends.iter().map(|end| end.delivery.seq));
        let locked = message.add(sql!("lock_jobs", self.settings.prefix, seqs = seqs));
        let answers = session.open(message).await?;

        let mut jobs = BTreeMap::new();
        for row in &answers[locked].rows {
            let job = Job::read(row)?;
            jobs.insert(job.seq, job);
        }

        let valid: Vec<End<'_>> = ends
            .iter()
            .filter(|End { delivery, .. }| {
                let job = jobs.get(&delivery.seq);
                job.is_some_and(|job| {
                    job.is_leased && (job.seq, job.token, job.id) == delivery.key()
                })
            })
            .copied()
            .collect();

        let mut message = Message::new();
        let is_over = |end: &&End<'_>| matches!(end.verdict, Verdict::Ack | Verdict::Dead { .. });
        let over = valid
            .iter()
            .filter(is_over)
            .filter_map(|end| jobs.get(&end.delivery.seq));
        let mut ordered = Vec::new();
        let mut keys = Vec::new();
        for job in over {
            ordered.extend(
                job.ordering_key
                    .clone()
                    .map(|key| OrderedJob { key, seq: job.seq }),
            );
            keys.extend(job.key.clone());
        }

        let ordering_keys: BTreeSet<_> = ordered.iter().map(|job| job.key.clone()).collect();
        let mut unblocked = BTreeSet::new();
        if !ordering_keys.is_empty() {
            let locked = ordering::lock(session, &self.settings.prefix, &ordering_keys).await?;
            unblocked = ordering::leave(
                session,
                &self.settings.prefix,
                &ordered,
                &locked,
                &mut message,
            )
            .await?;
        }

        if !keys.is_empty() {
            message.add(sql!(
                "free_keys",
                self.settings.prefix,
                keys = unique::rows_of(&keys)
            ));
        }

        let mut leaving = Vec::new();
        for End {
            delivery,
            keeps_place,
            ..
        } in &valid
        {
            if let Some(group) = delivery.group.filter(|_| !keeps_place) {
                leaving.push((
                    groups::group(&jobs[&delivery.seq].queue, group),
                    delivery.seq,
                ));
            }
        }
        self.leave_groups(session, &leaving, &mut message).await?;

        self.put_ends(&mut message, &valid);
        message.add(COMMIT);
        session.finish(message).await?;

        self.scan_starts.reset(&unblocked);
        unblocked.extend(leaving.into_iter().map(|((queue, _), _)| queue));
        self.dispatcher.wake(&unblocked);
        Ok(valid.iter().map(|end| end.delivery.key()).collect())
    }

    /// Adds statements to `message` that change the jobs' own rows. Returns the positions of their
    /// row counts.
    fn put_ends(&self, message: &mut Message, ends: &[End<'_>]) -> Vec<usize> {
        let mut over = Vec::new();
        let mut retries = Vec::new();
        let mut releases = Vec::new();
        let mut dead = Vec::new();

        for End {
            delivery, verdict, ..
        } in ends
        {
            match verdict {
                Verdict::Ack => over.push(*delivery),
                Verdict::Retry { delay, error } => {
                    retries.push((delivery, clock::delay(*delay), shortened(error)));
                }
                Verdict::Release { delay } => releases.push((delivery, clock::delay(*delay))),
                Verdict::Dead { reason, error } => {
                    over.push(*delivery);
                    dead.push((delivery, reason, shortened(error)));
                }
            }
        }

        let mut places = Vec::new();
        for dead in chunks(&dead, usize::MAX, |(.., error)| error.len()) {
            let verdicts = joined(dead, UNION, |text, (delivery, reason, error)| {
                let seq = delivery.seq;
                let reason = DeadReason::as_str(reason);
                write!(
                    text,
                    "SELECT {seq} AS seq, '{reason}' AS reason, {} AS error",
                    Hex(error.as_bytes())
                )
            });
            message.add(sql!(
                "dead_letter_jobs",
                self.settings.prefix,
                verdicts = verdicts
            ));
        }

        if !over.is_empty() {
            let leases = leases(&over);
            places.push(message.add(sql!("delete_jobs", self.settings.prefix, leases = leases)));
        }

        for retries in chunks(&retries, usize::MAX, |(.., error)| error.len()) {
            let verdicts = joined(retries, UNION, |text, (delivery, delay, error)| {
                let Delivery { seq, number, .. } = delivery;
                write!(
                    text,
                    "SELECT {seq} AS seq, {number} AS token, {} AS id, {delay} AS delay, {} AS error",
                    Hex(delivery.id.as_uuid().as_bytes()),
                    Hex(error.as_bytes())
                )
            });
            places.push(message.add(sql!("retry", self.settings.prefix, verdicts = verdicts)));
        }

        if !releases.is_empty() {
            let verdicts = joined(releases, UNION, |text, (delivery, delay)| {
                let Delivery { seq, number, .. } = delivery;
                write!(
                    text,
                    "SELECT {seq} AS seq, {number} AS token, {} AS id, {delay} AS delay",
                    Hex(delivery.id.as_uuid().as_bytes())
                )
            });
            places.push(message.add(sql!(
                "release",
                self.settings.prefix,
                offset = routing::OFFSET,
                verdicts = verdicts
            )));
        }

        places
    }

    pub(crate) async fn restart(&self, lease: &Lease, body: &[u8]) -> Result<LeaseOutcome, Fault> {
        let Some(delivery) = Delivery::of(lease) else {
            return Ok(LeaseOutcome::Lost);
        };

        // Use a prepared statement, since a hex literal would double the size of the body.
        let restart = || async move {
            let mut session = self.pool.session().await?;
            let changed = sqlx::query(AssertSqlSafe(sql!("restart", self.settings.prefix)))
                .bind(body)
                .bind(delivery.seq)
                .bind(delivery.number)
                .bind(&delivery.id.as_uuid().as_bytes()[..])
                .execute(session.connection()?)
                .await;
            session.end(changed.map_err(Fault::from)).await
        };

        Ok(match self.transact(restart).await?.rows_affected() {
            0 => LeaseOutcome::Lost,
            _ => LeaseOutcome::Done,
        })
    }

    pub(crate) async fn extend(
        &self,
        leases: &[Lease],
        by: Duration,
    ) -> Result<Vec<LeaseOutcome>, Fault> {
        let deliveries: Vec<Option<Delivery>> = leases.iter().map(Delivery::of).collect();
        let known: HashSet<Delivery> = deliveries.iter().flatten().copied().collect();
        let known: Vec<Delivery> = known.into_iter().collect();
        if known.is_empty() {
            return Ok(vec![LeaseOutcome::Lost; leases.len()]);
        }

        let valid = self.transact(|| self.extend_once(&known, by)).await?;
        let outcomes = deliveries.into_iter().map(|one| outcome(one, &valid));
        Ok(outcomes.collect())
    }

    async fn extend_once(&self, deliveries: &[Delivery], by: Duration) -> Result<Valid, Fault> {
        let prefix = &self.settings.prefix;
        let mut session = self.pool.session().await?;
        let leases = leases(deliveries);
        let lease = clock::millis(by);

        let mut message = Message::new();
        message.add(sql!("extend", prefix, leases = leases, lease = lease));
        let answers = session.finish(message).await?;
        if answers[0].matched == deliveries.len() as u64 {
            return Ok(deliveries.iter().map(Delivery::key).collect());
        }

        // Some leases are lost, and the row count does not show which.
        let mut message = Message::new();
        message.add(sql!("held_leases", prefix, leases = leases));
        let answers = session.finish(message).await?;

        let key = |row| {
            Ok((
                row::get(row, "seq")?,
                row::get(row, "token")?,
                row::id(row)?,
            ))
        };
        answers[0].rows.iter().map(key).collect()
    }
}

const UNION: &str = " UNION ALL ";

fn outcome(delivery: Option<Delivery>, valid: &Valid) -> LeaseOutcome {
    match delivery {
        Some(delivery) if valid.contains(&delivery.key()) => LeaseOutcome::Done,
        _ => LeaseOutcome::Lost,
    }
}

/// Returns a condition that matches exactly the rows with these leases. Most jobs are in their
/// first delivery, so grouping by delivery number gives one or two lists. Ids are unique, so they
/// need no pairing with the row numbers.
fn leases(deliveries: &[Delivery]) -> String {
    let mut groups: BTreeMap<u32, Vec<u64>> = BTreeMap::new();
    for delivery in deliveries {
        groups
            .entry(delivery.number)
            .or_default()
            .push(delivery.seq);
    }

    let groups = joined(groups, " OR ", |text, (number, seqs)| {
        write!(text, "(token = {number} AND seq IN ({}))", list(seqs))
    });
    let ids = joined(deliveries, ",", |text, delivery| {
        write!(text, "{}", Hex(delivery.id.as_uuid().as_bytes()))
    });
    format!("leased = 1 AND ({groups}) AND id IN ({ids})")
}

/// Truncates an error to the size of its column.
pub(crate) fn shortened(error: &str) -> &str {
    &error[..error.floor_char_boundary(MAX_ERROR)]
}

/// The columns of a job that are needed to settle it.
struct Job {
    queue: QueueName,
    seq: u64,
    id: JobId,
    token: u32,
    is_leased: bool,
    ordering_key: Option<OrderingKey>,
    key: Option<Key>,
}

impl Job {
    fn read(row: &MySqlRow) -> Result<Self, Fault> {
        let id = row::id(row)?;
        let queue = row::queue(row)?;
        let key: Option<Vec<u8>> = row::get(row, "unique_key")?;
        Ok(Self {
            queue: queue.clone(),
            seq: row::get(row, "seq")?,
            id,
            token: row::get(row, "token")?,
            is_leased: row::get::<i64>(row, "leased")? != 0,
            ordering_key: ordering::ordering_key(row)?,
            key: key.map(|key| Key { queue, key, id }),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_error_is_cut_at_a_character() {
        assert_eq!(shortened("short"), "short");
        let long = "é".repeat(MAX_ERROR);
        assert_eq!(shortened(&long).len(), MAX_ERROR - 1);
    }
}
