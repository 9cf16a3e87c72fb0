//! A reservation: it claims from its queues until it has no room left, and waits if they are empty.

use std::{borrow::Cow, time::Duration};

use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::{
    Weights,
    quota::{Quota, Unlimited},
    waiters::Waiting,
};
use crate::{
    driver::{ClaimRequest, Driver, Lease, QueueShare, Reserved, Settlement, Verdict},
    error::{Error, Result},
    job::QueueName,
};

/// The minimum pause between two claims of a waiting reservation.
const SHORTEST_PAUSE: Duration = Duration::from_millis(1);
/// The maximum pause between two claims of a job that is ready but locked.
const LONGEST_PAUSE: Duration = Duration::from_millis(100);
/// How long to wait for such a job.
const LONGEST_LOCK: Duration = Duration::from_secs(60);
/// How long claimed jobs may wait while further claims find none, because thousands of jobs are
/// blocked by their ordering key.
const LONGEST_SEARCH: Duration = Duration::from_millis(100);

/// A request for jobs, as a worker makes it.
#[derive(Clone, Debug)]
pub struct ReserveRequest {
    /// The queues to reserve from, in order of preference, each with its share.
    pub queues: Vec<QueueShare>,
    /// The maximum total number of jobs.
    pub max: usize,
    /// The duration of the leases.
    pub lease: Duration,
    /// How long the caller has been without jobs. Drivers that poll do so less often as it grows.
    pub idle: Duration,
    /// How long to wait for the first job.
    pub wait: Duration,
    /// Ends the wait early. Jobs reserved by then are still returned.
    pub cancel: CancellationToken,
}

impl ReserveRequest {
    /// Creates a request that does not wait.
    #[must_use]
    pub fn new(queues: Vec<QueueShare>, max: usize, lease: Duration) -> Self {
        Self {
            queues,
            max,
            lease,
            idle: Duration::ZERO,
            wait: Duration::ZERO,
            cancel: CancellationToken::new(),
        }
    }
}

/// What a worker asks of the claims of one reservation, beyond the public [`ReserveRequest`].
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ClaimOptions {
    /// Whether the next reservation follows within a few round trips.
    pub(crate) is_rapid: bool,
    /// The reservation takes no further job once its bodies have this size.
    pub(crate) max_bytes: Option<usize>,
    /// Set by a drain for the reservation that may end it, and passed on to the driver's claims.
    pub(crate) is_exhaustive: bool,
}

/// The jobs of one pass over all queues.
#[derive(Default)]
pub(super) struct Found {
    pub(super) jobs: Vec<Reserved>,
    /// When to ask again, if there are none.
    pub(super) next: Option<Duration>,
}

impl dyn Driver {
    /// Reserves up to `request.max` jobs under a lease and increments their attempts.
    ///
    /// Each queue may first fill its share. Then the remaining room is filled with other ready
    /// jobs. If no job is ready, the call waits for the first one until `request.wait` has passed
    /// or `request.cancel` is cancelled. The result may be empty. If `request.wait` is zero, it is
    /// only empty if no job is ready: the call then waits for jobs that are ready but locked.
    ///
    /// Do not drop the future: it is then unknown whether the call reserved jobs.
    ///
    /// # Errors
    /// If the backend cannot be reached, or if such jobs stay locked for a minute.
    pub async fn reserve(&self, request: ReserveRequest) -> Result<Vec<Reserved>> {
        let mut weights = Weights::in_order(&request.queues);
        let waiting = self.dispatcher().waiters.wait(&request);
        let found = self
            .claim_or_wait(&request, &mut weights, ClaimOptions::default(), &waiting)
            .await;

        let (found, unwanted) = waiting.end(found, request.max);
        if let Some(job) = unwanted
            && let Err(error) = self.release(job.lease.clone()).await
        {
            warn_of_unreleased(&job.lease, &error);
        }
        found
    }

    /// Like [`reserve`](Self::reserve), but `weights` divides the room that the shares leave. If a
    /// job arrives by direct dispatch during a claim, the result can have one job too many, which
    /// the caller has to release.
    pub(crate) async fn reserve_by(
        &self,
        request: ReserveRequest,
        weights: &mut Weights,
        options: ClaimOptions,
    ) -> Result<Vec<Reserved>> {
        let waiting = self.dispatcher().waiters.wait(&request);
        let found = self
            .claim_or_wait(&request, weights, options, &waiting)
            .await;
        waiting.end(found, usize::MAX).0
    }

    /// Claims until there is a job, the wait is over, or the request is cancelled.
    async fn claim_or_wait(
        &self,
        request: &ReserveRequest,
        weights: &mut Weights,
        options: ClaimOptions,
        waiting: &Waiting<'_>,
    ) -> Result<Vec<Reserved>> {
        let began = Instant::now();
        let ends = began.checked_add(request.wait);
        let waits = !request.wait.is_zero() && request.max > 0;

        let polling = self.polling().filter(|_| waits);
        if let (Some(polling), Some(first)) = (polling, request.queues.first()) {
            // Lets the driver notice that its subscription has ended, such as with a runtime.
            let is_notified = polling.is_notified(&first.queue);
            let mut queues = self.dispatcher().queues.lock();
            queues.begin(&request.queues, is_notified);
        }

        loop {
            if let Some(job) = waiting.dispatched() {
                return Ok(vec![job]);
            }

            let left = ends.map_or(Duration::MAX, |ends| ends - Instant::now());
            let idle = request.idle + began.elapsed();
            let found = match polling {
                Some(polling) => {
                    self.poll_and_claim(polling, request, weights, options, idle, left)
                        .await?
                }
                None => {
                    let mut request = Cow::Borrowed(request);
                    if let Some(long_poll) = self.long_poll().filter(|_| waits) {
                        request.to_mut().max = long_poll.room(&request);
                    }
                    self.claim_round(&request, weights, options, idle, left, &mut Unlimited)
                        .await?
                }
            };

            if found.jobs.is_empty() && self.must_claim_again(request).await? {
                if began.elapsed() >= LONGEST_LOCK {
                    return Err(Error::Timeout {
                        driver: self.capabilities().driver,
                        operation: "claim a locked job",
                        after: LONGEST_LOCK,
                    });
                }
                sleep(began.elapsed().clamp(SHORTEST_PAUSE, LONGEST_PAUSE)).await;
                continue;
            }

            if !found.jobs.is_empty() || left.is_zero() || request.cancel.is_cancelled() {
                return Ok(found.jobs);
            }

            if let Some(long_poll) = self.long_poll() {
                let mut request = request.clone();
                request.wait = left;
                for from in &mut request.queues {
                    from.share = weights.room(&from.queue).min(request.max);
                }
                return long_poll.wait_for_jobs(request).await;
            }

            let pause = found.next.map_or(left, |next| next.max(SHORTEST_PAUSE));
            waiting.open();
            tokio::select! {
                biased;
                () = request.cancel.cancelled() => return Ok(Vec::new()),
                () = waiting.woken() => {}
                () = sleep(pause.min(left)) => {
                    // The caller's next reservation begins with a claim.
                    if pause >= left {
                        return Ok(Vec::new());
                    }
                }
            }
        }
    }

    /// Returns whether an empty result would be wrong. A caller that does not wait, such as a
    /// drain, takes it to mean that no job is ready.
    async fn must_claim_again(&self, request: &ReserveRequest) -> Result<bool> {
        let asks_for_nothing = request.max == 0 || request.queues.is_empty();
        if !request.wait.is_zero() || asks_for_nothing || request.cancel.is_cancelled() {
            return Ok(false);
        }
        let queues = request.queues.iter().map(|from| from.queue.clone());
        self.has_skipped_jobs(&queues.collect::<Vec<_>>()).await
    }

    /// Claims jobs from all queues until there is no room or they are empty.
    pub(super) async fn claim_round(
        &self,
        request: &ReserveRequest,
        weights: &mut Weights,
        options: ClaimOptions,
        idle: Duration,
        wait: Duration,
        quota: &mut dyn Quota,
    ) -> Result<Found> {
        let mut found = Found::default();
        let mut shares = Shares(request.queues.clone());
        let began = Instant::now();
        let mut bytes_left = options.max_bytes;

        while !request.cancel.is_cancelled() && bytes_left != Some(0) {
            let before = found.jobs.len();
            let mut asked = shares.next(request.max.saturating_sub(found.jobs.len()), weights);
            if asked.is_empty() {
                break;
            }

            // A queue whose quota is used up drops out of this round.
            asked.retain_mut(|share| {
                share.share = quota.take(share);
                shares.took(&share.queue, 0, share.share > 0);
                share.share > 0
            });
            if asked.is_empty() {
                continue;
            }

            let claim = ClaimRequest {
                idle,
                wait: if found.jobs.is_empty() {
                    wait
                } else {
                    Duration::ZERO
                },
                max_bytes: bytes_left.map(|left| left.div_ceil(asked.len())),
                is_exhaustive: options.is_exhaustive && found.jobs.is_empty(),
                ..ClaimRequest::new(asked.clone(), request.lease)
            };
            let claims = self.claim_by_priority(claim, options.is_rapid);
            let claims = match claims.await {
                Ok(claims) => claims,
                // The jobs must be delivered. The next reservation finds the error again.
                Err(_) if !found.jobs.is_empty() => break,
                Err(error) => return Err(error),
            };

            for (share, claim) in asked.into_iter().zip(claims) {
                quota.claimed(&share.queue, &claim);
                shares.took(&share.queue, claim.jobs.len(), claim.has_more);
                weights.took(&share.queue, claim.jobs.len());
                found.next = found.next.into_iter().chain(claim.next).min();
                let bytes = || claim.jobs.iter().map(|job| job.body.len()).sum();
                bytes_left = bytes_left.map(|left| left.saturating_sub(bytes()));
                found.jobs.extend(claim.jobs);
            }

            if before > 0 && found.jobs.len() == before && began.elapsed() > LONGEST_SEARCH {
                break;
            }
        }

        Ok(found)
    }

    /// Releases a job that no worker waits for anymore.
    pub(super) async fn release(&self, lease: Lease) -> Result<()> {
        let delay = Duration::ZERO;
        let lease = lease.without_place();
        let verdict = Verdict::Release { delay };
        let settled = self.settle(vec![Settlement { lease, verdict }]).await;
        settled.map(drop)
    }
}

pub(super) fn warn_of_unreleased(lease: &Lease, error: &Error) {
    tracing::warn!(
        %error, job = %lease.id,
        "failed to release undelivered job; it runs when its lease expires"
    );
}

/// The queues of a reservation that may have more jobs, each with the unused part of its share.
#[derive(Debug)]
struct Shares(Vec<QueueShare>);

impl Shares {
    /// Returns the queues to claim from next, each with the maximum number of jobs. The sum is at
    /// most `room`. Once all shares are used, `weights` divides the room again. Empty when there is
    /// no room or all queues are empty.
    fn next(&mut self, mut room: usize, weights: &mut Weights) -> Vec<QueueShare> {
        if room > 0 && self.0.iter().all(|from| from.share == 0) {
            weights.divide(room, &mut self.0);
        }

        let mut next = Vec::new();
        for from in &self.0 {
            let share = from.share.min(room);
            if share > 0 {
                room -= share;
                next.push(QueueShare::new(from.queue.clone(), share));
            }
        }
        next
    }

    /// Records what a queue returned.
    fn took(&mut self, queue: &QueueName, jobs: usize, has_more: bool) {
        match self.0.iter().position(|from| from.queue == *queue) {
            Some(at) if has_more => self.0[at].share = self.0[at].share.saturating_sub(jobs),
            Some(at) => drop(self.0.remove(at)),
            None => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn queue(number: usize) -> QueueName {
        QueueName::new(number.to_string()).unwrap()
    }

    fn shares(of: &[usize]) -> Shares {
        let share = |(at, share): (usize, &usize)| QueueShare::new(queue(at), *share);
        Shares(of.iter().enumerate().map(share).collect())
    }

    fn next(shares: &mut Shares, room: usize) -> Vec<(usize, usize)> {
        let next = shares
            .next(room, &mut Weights::in_order(&shares.0))
            .into_iter();
        next.map(|from| (from.queue.as_str().parse().unwrap(), from.share))
            .collect()
    }

    #[test]
    fn queues_fill_their_share_before_others_get_the_rest() {
        let mut shares = shares(&[3, 5, 0]);
        assert_eq!(next(&mut shares, 8), [(0, 3), (1, 5)]);
        shares.took(&queue(0), 2, true);
        shares.took(&queue(1), 1, false);
        assert_eq!(
            next(&mut shares, 5),
            [(0, 1)],
            "one job of its share is left"
        );
        shares.took(&queue(0), 1, true);
        assert_eq!(next(&mut shares, 4), [(0, 4)]);
        shares.took(&queue(0), 1, false);
        assert_eq!(next(&mut shares, 3), [(2, 3)]);
        assert_eq!(next(&mut shares, 0), []);
    }

    #[test]
    fn in_strict_order_each_queue_is_emptied_before_the_next() {
        let mut shares = shares(&[5, 5]);
        assert_eq!(next(&mut shares, 5), [(0, 5)]);
        shares.took(&queue(0), 2, false);
        assert_eq!(next(&mut shares, 3), [(1, 3)]);
        shares.took(&queue(1), 0, false);
        assert_eq!(next(&mut shares, 3), []);
    }
}
