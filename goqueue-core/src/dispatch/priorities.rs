//! Shares the claims of a queue out among its priorities.
//!
//! Priorities only matter while a queue has a backlog. Then the driver is asked now and then which
//! of them have jobs. Unless there are several, claims stay as they are.

use std::{collections::BTreeMap, time::Duration};

use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::Dispatcher;
use crate::{
    driver::{Claim, ClaimRequest, Driver, Feature, QueueShare, Routing},
    error::Result,
    job::{Priority, QueueName, Route},
};

/// The weights of high, normal and low.
const WEIGHTS: [i32; 3] = [16, 4, 1];
/// The shortest and the longest time between two polls. In between, they take a hundredth of the
/// time.
const INTERVAL: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(1));

#[derive(Debug, Default)]
pub(super) struct Priorities(Mutex<BTreeMap<QueueName, State>>);

#[derive(Debug, Default)]
struct State {
    /// The priorities with ready jobs, highest first.
    ready: Vec<Priority>,
    /// Until when `ready` is used.
    valid_until: Option<Instant>,
    /// Whether the last claim left no job.
    is_drained: bool,
    /// Whether a priority has just run out of jobs. The others fill the room without a poll, which
    /// could report locked jobs again and again.
    is_refilling: bool,
    /// The credits of split shares, and those of whole ones. They are apart, since a whole share
    /// may be hundreds of jobs.
    credits: [[i32; 3]; 2],
    /// The number of workers that always take the highest priority first.
    strict_workers: usize,
}

impl Priorities {
    fn with<T>(&self, queue: &QueueName, change: impl FnOnce(&mut State) -> T) -> T {
        change(self.0.lock().entry(queue.clone()).or_default())
    }

    /// Asks the driver which priorities of a queue have ready jobs.
    async fn poll(&self, routing: &dyn Routing, queue: &QueueName) -> Result<()> {
        let began = Instant::now();
        let found = routing.ready_priorities(queue).await;
        // Not asked again before a claim has succeeded, so that a silent server costs one timeout.
        let found = found.inspect_err(|_| self.with(queue, |state| state.is_drained = true))?;

        let interval = (began.elapsed() * 100).clamp(INTERVAL.0, INTERVAL.1);
        self.with(queue, |state| {
            state.ready = found.priorities;
            state.valid_until = (!found.has_unsorted).then(|| Instant::now() + interval);
        });
        Ok(())
    }
}

impl State {
    fn needs_poll(&self) -> bool {
        let is_outdated = || self.valid_until.is_none_or(|end| end <= Instant::now());
        !self.is_refilling && (self.strict_workers > 0 || !self.is_drained && is_outdated())
    }

    /// Splits a share by smooth weighted round-robin. Returns the claims to make. If it `is_whole`,
    /// one priority gets all of it.
    fn split(&mut self, share: usize, is_whole: bool) -> Vec<(Option<Priority>, usize)> {
        self.is_refilling = false;
        match self.ready[..] {
            [] | [_] => return vec![(None, share)],
            [highest, ..] if self.strict_workers > 0 => return vec![(Some(highest), share)],
            _ => {}
        }

        let ready = || self.ready.iter().map(|priority| *priority as usize);
        let mut shares = [0; 3];
        // The rest of a larger share is claimed next.
        let share = share.min(10_000);
        let total: i32 = ready().map(|at| WEIGHTS[at]).sum();
        let step = if is_whole { share.max(1) } else { 1 };

        let credits = &mut self.credits[usize::from(is_whole)];
        for _ in 0..share / step {
            ready().for_each(|at| credits[at] += WEIGHTS[at] * step as i32);
            let best = ready().min_by_key(|at| -credits[*at]).unwrap_or_default();
            credits[best] -= total * step as i32;
            shares[best] += step;
        }

        let all = Priority::ALL.iter().copied().map(Some).zip(shares);
        all.filter(|(_, share)| *share > 0).collect()
    }

    /// Records what a claim of up to `share` jobs says about the ready priorities.
    fn note(&mut self, priority: Option<Priority>, share: usize, claim: &Claim) {
        if let Some(priority) = priority {
            if claim.jobs.len() < share && !claim.has_more {
                self.ready.retain(|other| *other != priority);
                self.is_refilling = true;
            }
            return;
        }

        self.is_drained = !claim.has_more;
        self.is_refilling = false;

        // A job of another priority shows that the last poll is outdated.
        let expected = self.ready.first().copied().unwrap_or_default();
        let first = claim.jobs.first();
        if first.is_some_and(|job| Route::of(&job.body).priority != expected) {
            self.valid_until = None;
        }
    }
}

impl dyn Driver {
    /// Like [`claim`](Driver::claim), with each share split among the priorities that have jobs.
    ///
    /// If the caller `is_rapid`, it claims again within a few round trips. The priorities then take
    /// turns in whole claims, which saves calls.
    pub(super) async fn claim_by_priority(
        &self,
        request: ClaimRequest,
        is_rapid: bool,
    ) -> Result<Vec<Claim>> {
        let Some(routing) = self.routing_for(Feature::Priorities) else {
            return self.claim(request).await;
        };
        let all = &self.dispatcher().priorities;
        let queues = || request.queues.iter().map(|from| &from.queue);

        let mut polls = Vec::new();
        for queue in queues() {
            if all.with(queue, |state| state.needs_poll()) {
                polls.push(all.poll(routing, queue));
            }
        }
        let mut polls = join_all(polls).await;

        // One queue that fails must not stop the others.
        if polls.len() == request.queues.len() && polls.iter().all(Result::is_err) {
            polls.pop().transpose()?;
        }

        if queues().any(|queue| all.with(queue, |state| state.ready.len() > 1)) {
            let each = request
                .queues
                .iter()
                .map(|from| self.claim_split(from, &request, is_rapid));
            return Claim::all(join_all(each).await);
        }
        self.claim_and_note(request).await
    }

    /// Claims the share of one queue with a call for each priority, and merges the results.
    async fn claim_split(
        &self,
        from: &QueueShare,
        request: &ClaimRequest,
        is_whole: bool,
    ) -> Result<Claim> {
        let all = &self.dispatcher().priorities;
        let parts = all.with(&from.queue, |state| state.split(from.share, is_whole));
        // In the end, a claim without a priority tells whether the queue is empty.
        let has_more = parts.iter().any(|(priority, _)| priority.is_some());

        let claims = parts.into_iter().map(|(priority, share)| async move {
            let queues = vec![QueueShare::new(from.queue.clone(), share)];
            let claims = self.claim_and_note(ClaimRequest {
                queues,
                priority,
                ..*request
            });
            Ok(claims.await?.pop().unwrap_or_default())
        });
        let mut claims = Claim::all(join_all(claims).await)?.into_iter();

        let mut first = claims.next().unwrap_or_default();
        first.jobs.extend(claims.flat_map(|claim| claim.jobs));
        first.has_more |= has_more;
        Ok(first)
    }

    async fn claim_and_note(&self, request: ClaimRequest) -> Result<Vec<Claim>> {
        let claims = self.claim(request.clone()).await?;
        for (from, claim) in request.queues.iter().zip(&claims) {
            let note = |state: &mut State| state.note(request.priority, from.share, claim);
            self.dispatcher().priorities.with(&from.queue, note);
        }
        Ok(claims)
    }
}

/// Keeps the priorities of some queues strict, for all workers of a driver.
pub(crate) struct Strict<'a>(&'a Priorities, Vec<QueueName>);

impl Dispatcher {
    pub(crate) fn strict_priorities(&self, queues: Vec<QueueName>) -> Strict<'_> {
        for queue in &queues {
            self.priorities
                .with(queue, |state| state.strict_workers += 1);
        }
        Strict(&self.priorities, queues)
    }
}

impl Drop for Strict<'_> {
    fn drop(&mut self) {
        for queue in &self.1 {
            self.0.with(queue, |state| state.strict_workers -= 1);
        }
    }
}
