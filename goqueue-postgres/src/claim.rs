//! Claims jobs.
//!
//! A claim locks its rows with `SKIP LOCKED` in a materialized part of the statement, since a plain subquery may lock
//! more rows than its limit.
//!
//! Finished jobs leave index entries behind, which a scan has to pass. So a released or unblocked job moves the scan
//! start back only to its own position, not to the front. For the same reason, the search for the next due job looks no
//! further ahead than the next poll: each finished job has left an entry at the end of its lease.

use std::{collections::HashSet, sync::Arc, time::Duration};

use futures_util::future::join_all;
use goqueue_core::{
    JobId, QueueName, Result,
    driver::{Claim, ClaimRequest, Lease, LeaseToken, Polling, QueueShare, random_token},
    job::GroupRoute,
};
use tokio::time::sleep;

use crate::{PostgresDriver, claimed::Claimed, connections::column, push::secs, routing, sql};

/// When to ask again if jobs are ready but locked by another worker.
const RETRY: Duration = Duration::from_millis(10);
/// A worker that has had no job for this long first asks when the next one is ready.
const IDLE: Duration = Duration::from_millis(100);

/// How long an INSERT may take until its jobs are only found by a scan from the front, in seconds.
const SLACK: f64 = 0.1;
/// How often to try to block a job while the one before it is being deleted. The pauses double from 1 ms.
const KEY_TRIES: u32 = 7;
/// The position before all jobs.
pub(crate) const FRONT: f64 = f64::NEG_INFINITY;

/// Positions are seconds since the Unix epoch, by the server's clock.
type Scan = goqueue_sql::Scan<f64>;

/// The contents of a lease token.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Delivery {
    pub(crate) id: JobId,
    pub(crate) group: Option<GroupRoute>,
    pub(crate) seq: i64,
    /// A random number that is stored with the job while it is leased.
    pub(crate) token: i64,
    /// Whether the job has an ordering key, so that its end makes another job ready.
    pub(crate) is_ordered: bool,
    /// A position before the job, and usually before the next one with its ordering key.
    pub(crate) place: f64,
}

impl Delivery {
    /// Returns the delivery of a lease; `None` if the lease belongs to another driver or job.
    pub(crate) fn of(lease: &Lease) -> Option<Arc<Self>> {
        let delivery = lease.token.as_shared::<Self>();
        delivery.filter(|delivery| delivery.id == lease.id)
    }
}

impl From<Delivery> for LeaseToken {
    fn from(delivery: Delivery) -> Self {
        Self::shared(Arc::new(delivery))
    }
}

impl PostgresDriver {
    pub(crate) async fn claim_jobs(&self, request: &ClaimRequest) -> Result<Vec<Claim>> {
        let queues = &request.queues;
        let names = || Vec::from_iter(queues.iter().map(|from| from.queue.clone()));
        if request.priority.is_some() {
            let claims = queues.iter().map(|from| self.claim_priority(from, request));
            return Claim::all(join_all(claims).await);
        }
        if !request.wait.is_zero() {
            self.listen();
        }
        // Both queries must start at the same place: the first one may find a job that the second one
        // would otherwise pass.
        let begin = |from: &QueueShare| self.scan_starts().begin(&from.queue);
        let scans: Vec<_> = queues.iter().map(begin).collect();
        let is_idle = request.idle >= IDLE;
        // While there are no jobs, one cheap query asks for all queues.
        let next = if is_idle {
            self.next_due(&names(), &scans, is_idle).await?
        } else {
            vec![Duration::ZERO; queues.len()]
        };
        let each = queues.iter().zip(&scans).zip(next);
        let claims = each.map(async |((from, scan), next)| {
            if !next.is_zero() {
                let next = Some(next);
                return Ok(Claim {
                    next,
                    ..Claim::default()
                });
            }
            self.claim_from(from, *scan, request).await
        });
        let mut claims = Claim::all(join_all(claims).await)?;
        let has_found = claims
            .iter()
            .any(|claim| claim.has_more || !claim.jobs.is_empty());
        if !is_idle && !request.wait.is_zero() && !has_found {
            for (claim, next) in claims
                .iter_mut()
                .zip(self.next_due(&names(), &scans, is_idle).await?)
            {
                claim.next = Some(next.max(RETRY));
            }
        }
        Ok(claims)
    }

    /// Returns when to claim from each queue.
    pub(crate) async fn poll_queues(
        &self,
        queues: &[QueueName],
        idle: Duration,
    ) -> Result<Vec<Duration>> {
        self.listen();
        let starts = self.scan_starts();
        let scans: Vec<_> = queues.iter().map(|queue| starts.begin(queue)).collect();
        let next = self.next_due(queues, &scans, idle >= IDLE).await?;
        for ((queue, scan), next) in queues.iter().zip(&scans).zip(&next) {
            if next.is_zero() && scan.start().is_none() {
                // The job may be before the start of the claim's scan.
                starts.reset([queue]);
            }
        }
        Ok(next)
    }

    /// Returns how far ahead to look for the next job.
    fn horizon(&self, scan: &Scan, is_idle: bool) -> Duration {
        // The worker may have been woken for the job of a long transaction, before the scan start.
        let longest = match scan.until_front() {
            None => Duration::MAX,
            Some(time) if is_idle => time,
            Some(time) => time.min(IDLE),
        };
        longest.min(Polling::poll_interval(self))
    }

    /// Returns when the next job of each queue is ready, at most the poll interval.
    async fn next_due(
        &self,
        queues: &[QueueName],
        scans: &[Scan],
        is_idle: bool,
    ) -> Result<Vec<Duration>> {
        let horizon = |scan: &Scan| self.horizon(scan, is_idle);
        let find = || {
            let names: Vec<_> = queues.iter().map(QueueName::as_str).collect();
            let starts: Vec<_> = scans
                .iter()
                .map(|scan| scan.start().unwrap_or(FRONT))
                .collect();
            let horizons: Vec<_> = scans.iter().map(horizon).map(secs).collect();
            sqlx::query(sql!("next_due"))
                .bind(names)
                .bind(starts)
                .bind(horizons)
        };
        let rows = self.connections().rows("claim", find).await?;
        let next = rows
            .iter()
            .zip(queues)
            .zip(scans)
            .map(|((row, queue), scan)| {
                let next: Option<f64> = column(row, "next")?;
                if next.is_none_or(|next| next > 0.0) {
                    self.scan_starts()
                        .end(queue, *scan, column::<f64>(row, "now")? - SLACK, 0);
                }
                Ok(until(next.unwrap_or(f64::INFINITY), horizon(scan)))
            });
        next.collect()
    }

    async fn claim_from(
        &self,
        from: &QueueShare,
        scan: Scan,
        request: &ClaimRequest,
    ) -> Result<Claim> {
        let token = random_token();
        let horizon = if request.wait.is_zero() {
            Duration::ZERO
        } else {
            // The claimed jobs are ready again when their leases end.
            self.horizon(&scan, false).min(request.lease)
        };
        let claim = |jobs: usize, bytes: usize| {
            let [jobs, bytes] = [jobs, bytes].map(|most| i64::try_from(most).unwrap_or(i64::MAX));
            let query = |statement| {
                sqlx::query(statement)
                    .bind(from.queue.as_str())
                    .bind(scan.start().unwrap_or(FRONT))
                    .bind(jobs)
                    .bind(secs(request.lease))
                    .bind(token)
            };
            match (request.priority.map(routing::offset), request.max_bytes) {
                (Some(offset), _) => query(sql::CLAIM_PRIORITY).bind(offset).bind(bytes),
                (None, Some(_)) => query(sql::CLAIM_WITHIN_SIZE).bind(bytes),
                (None, None) => query(sql::CLAIM).bind(secs(horizon)),
            }
        };
        let max_bytes = request.max_bytes.unwrap_or(usize::MAX);
        let backlogs = self.backlogs();
        let mut jobs = backlogs
            .claim(self.connections(), from, max_bytes, claim)
            .await?;
        let Some((first, last)) = jobs.first().zip(jobs.last()) else {
            let next = Some(RETRY);
            return Ok(Claim {
                next,
                ..Claim::default()
            });
        };
        let starts = self.scan_starts_of(request.priority);
        starts.end(
            &from.queue,
            scan,
            next_start(last.due, last.now),
            jobs.len(),
        );
        // A large claim runs as two statements, each with half of the bytes. From half the bound on, jobs may have been left out,
        // so the next scan starts at the first claimed job.
        let bytes: usize = jobs.iter().map(|job| job.body.len()).sum();
        let may_be_cut = jobs.len() < from.share && bytes >= max_bytes.div_ceil(2);
        if may_be_cut {
            starts.rewind(&from.queue, first.due - SLACK);
        }
        self.remember([&from.queue]).await.ok();
        let (mut blocked, postponed) = self.blocked(&jobs, token).await?;
        let joined = self.join_claimed(&from.queue, &jobs, token).await?;
        blocked.extend(&joined);
        if !blocked.is_empty() {
            // They may be ready again at their former places.
            starts.rewind(&from.queue, last.due - SLACK);
        }
        let is_full = may_be_cut || jobs.len() == from.share;
        let has_more = is_full && postponed < jobs.len() || !joined.is_empty();
        // Zero makes the worker claim again before it waits.
        let next = match last.next.filter(|_| blocked.is_empty()) {
            Some(next) => until(next - last.now, horizon),
            None => Duration::ZERO,
        };
        jobs.retain(|job| !blocked.contains(&job.seq));
        let reserved = |job: Claimed| {
            let place = place(&job);
            job.reserved(&from.queue, token, place)
        };
        Ok(Claim {
            next: Some(if jobs.is_empty() { RETRY } else { next }),
            jobs: jobs.into_iter().map(reserved).collect(),
            has_more,
        })
    }

    async fn claim_priority(&self, from: &QueueShare, request: &ClaimRequest) -> Result<Claim> {
        let starts = self.scan_starts_of(request.priority);
        let scan = starts.begin(&from.queue);
        let mut claim = self.claim_from(from, scan, request).await?;
        // Released and unblocked jobs may be before the scan start, and must not yield to lower priorities.
        if !claim.has_more && scan.start().is_some() {
            starts.reset([&from.queue]);
            claim.has_more = true;
        }
        Ok(claim)
    }

    /// Returns which of the claimed jobs are blocked by another job with their ordering key, and how
    /// many of those could not be marked as such.
    async fn blocked(&self, jobs: &[Claimed], token: i64) -> Result<(HashSet<i64>, usize)> {
        let without_key = jobs.iter().filter(|job| job.is_ordered && !job.has_key);
        let mut asked: HashSet<i64> = without_key.map(|job| job.seq).collect();
        let mut undecided: Vec<i64> = asked.iter().copied().collect();
        for tries in 1..=KEY_TRIES {
            if undecided.is_empty() {
                break;
            }
            if tries > 1 {
                sleep(Duration::from_millis(1 << (tries - 2))).await;
            }
            let take = || {
                sqlx::query(sql::TAKE_KEYS)
                    .bind(undecided.clone())
                    .bind(token)
                    .bind(tries == KEY_TRIES)
            };
            let not_blocked = match self.connections().rows("claim", take).await {
                Ok(not_blocked) => not_blocked,
                Err(error) if asked.len() == jobs.len() => return Err(error),
                // The other jobs have to be delivered.
                Err(error) => {
                    tracing::warn!(
                        %error, "failed to take ordering keys; their jobs run when their leases expire"
                    );
                    break;
                }
            };
            undecided.clear();
            for row in &not_blocked {
                let seq = column(row, "seq")?;
                if column(row, "has_key")? {
                    asked.remove(&seq);
                } else {
                    undecided.push(seq);
                }
            }
        }
        Ok((asked, undecided.len()))
    }

    /// Returns whether a job is ready, even if it is locked or before the scan start.
    pub(crate) async fn has_ready_jobs(&self, queues: &[QueueName]) -> Result<bool> {
        let find = || {
            let names: Vec<_> = queues.iter().map(QueueName::as_str).collect();
            sqlx::query(sql!("next_due"))
                .bind(names)
                .bind(vec![FRONT; queues.len()])
                .bind(vec![0.0; queues.len()])
        };
        for row in self.connections().rows("claim", find).await? {
            if column::<Option<f64>>(&row, "next")?.is_some_and(|next| next <= 0.0) {
                self.scan_starts().reset(queues);
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// Returns the time until a job that is ready in so many seconds, and at most `longest`.
fn until(seconds: f64, longest: Duration) -> Duration {
    Duration::try_from_secs_f64(seconds.max(0.0)).map_or(longest, |time| time.min(longest))
}

/// Returns where to scan after a claim whose last job was due at `due`. In a backlog no INSERT of that time is still
/// running, so the next scan need not pass the entries that finished jobs have left before it.
fn next_start(due: f64, now: f64) -> f64 {
    /// More than the error of converting a time.
    const ROUNDING: f64 = 1e-5;
    /// Only jobs with a priority are this far in the past, where new ones keep arriving.
    const TEN_YEARS: f64 = 3e8;
    if now - due < TEN_YEARS {
        (due - ROUNDING).min(now - SLACK)
    } else {
        due - SLACK
    }
}

/// Returns the columns `seq` and `token` of leased jobs.
pub(crate) fn keys<'a>(leases: impl Iterator<Item = &'a Lease>) -> (Vec<i64>, Vec<i64>) {
    // The number of another driver's lease is one that no job has.
    let key = |lease| Delivery::of(lease).map_or((-1, 0), |one| (one.seq, one.token));
    leases.map(key).unzip()
}

fn place(job: &Claimed) -> f64 {
    let mut due = job.due;
    if job.is_ordered {
        // A delay or a retry has moved the job behind the others with its key.
        let created = job.id.as_uuid().get_timestamp().map(|time| time.to_unix());
        due = created.map_or(FRONT, |(secs, nanos)| {
            due.min(Duration::new(secs, nanos).as_secs_f64())
        });
    }
    due - SLACK
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_in_a_backlog_does_a_scan_start_at_the_last_job() {
        let now = 1.8e9;
        let before = |due: f64| ((due - next_start(due, now)) * 1e3).round() as i64;
        let dues = [now, now - 0.04, now - 5.0, now - 1e9];
        assert_eq!(dues.map(before), [100, 60, 0, 100]);
    }
}
