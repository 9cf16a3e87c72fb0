//! Reservations of a worker with limits. Limited queues are claimed as far as there are permits.
//! They never take part in a waiting reservation, to which a push or a long poll could deliver a
//! job at any time.
//!
//! A permit costs two writes, which is too much for a queue that may well be empty. So such a queue
//! gets a *probe*: a claim of one job, whose permit is taken afterwards. Of many idle workers, only
//! the one that has the job then writes. If the limit has become full in the meantime, the job is
//! put back at the front, and the worker takes its next permit first.

use std::{
    hash::{DefaultHasher, Hash, Hasher},
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use futures_util::future::{BoxFuture, join_all};
use tokio::time::{Instant, timeout, timeout_at};

use super::{
    Limits, Permit,
    allowance::LINGER,
    pool::{POLL, Pinned, Pool},
    worker::Limited,
};
use crate::{
    context::Attachment,
    dispatch::{ClaimOptions, Quota, Weights},
    driver::{Claim, QueueShare, ReserveRequest, Reserved},
    error::{Error, Result},
    job::QueueName,
    worker::{
        Shared,
        hooks::{BeforeClaim, Grants, Rationing},
    },
};

impl Limited {
    /// Returns when a claim is due and may get a permit. `None` while that depends on an answer of
    /// the store.
    fn ready_at(&self, now: Instant) -> Option<Instant> {
        let due = self.backlog.lock().due_at(now);
        let mut pools = self.pools.iter();
        pools.try_fold(due, |at, pool| Some(at.max(pool.lock().ready_at(now)?)))
    }

    fn is_ready(&self, now: Instant) -> bool {
        self.ready_at(now).is_some_and(|at| at <= now)
    }

    /// Returns whether the queue may well be empty, and no limit is known to be full or held.
    fn may_probe(&self) -> bool {
        let is_open = |pool: &Arc<Pool>| {
            let own = pool.lock();
            let is_new = own.confirmed == 0;
            !own.was_full() && (is_new || !own.may_be_held()) && own.error.is_none()
        };

        self.backlog.lock().is_quiet() && self.pools.iter().all(is_open)
    }

    /// Asks all limits for room. A limit that was full is asked first, so that the others are not
    /// held in vain.
    /// Returns guards that keep the room, or none if a limit has no room.
    async fn ask(&self, jobs: u32) -> Vec<Pinned<'_>> {
        let mut pools = Vec::from_iter(&*self.pools);
        let mut pins = Vec::new();
        pools.sort_by_cached_key(|pool| !pool.lock().was_full());

        for pool in pools {
            pins.push(pool.pin());
            if !pool.ask(&self.name, jobs).await {
                return Vec::new();
            }
        }

        pins
    }

    /// Returns why the queue gets no permits, if the store fails.
    fn error(&self) -> Option<Error> {
        let error = self
            .pools
            .iter()
            .find_map(|pool| pool.lock().error.clone())?;

        Some(match *error {
            // Stops the worker.
            Error::Closed { driver } => Error::Closed { driver },
            _ => Error::Batch(error),
        })
    }
}

fn count(jobs: usize) -> u32 {
    u32::try_from(jobs).unwrap_or(u32::MAX)
}

impl BeforeClaim for Limits {
    fn rationing(&self) -> Option<&dyn Rationing> {
        (!self.queues.borrow().is_empty()).then_some(self)
    }
}

impl Rationing for Limits {
    /// Grants a permit for each job of a limited queue.
    fn reserve<'a>(
        &'a self,
        shared: &'a Arc<Shared>,
        mut request: ReserveRequest,
        weights: &'a mut Weights,
        options: ClaimOptions,
        permits: &'a mut Grants,
    ) -> BoxFuture<'a, Result<Vec<Reserved>>> {
        Box::pin(async move {
            let driver = self.owner.queue.driver();
            let all = Arc::clone(&self.queues.borrow());
            let is_asked =
                |queue: &&Limited| request.queues.iter().any(|share| share.queue == queue.name);
            let limited: Vec<_> = all.iter().filter(is_asked).collect();
            if limited.is_empty() {
                return driver.reserve_by(request, weights, options).await;
            }

            let now = Instant::now();
            if limited.iter().any(|queue| queue.is_ready(now)) {
                let jobs = self
                    .claim(shared, &limited, &mut request, weights, options, permits)
                    .await?;
                if !jobs.is_empty() {
                    return Ok(jobs);
                }
            }

            request
                .queues
                .retain(|share| limited.iter().all(|queue| queue.name != share.queue));
            if request.queues.is_empty() {
                let errors: Option<Vec<_>> = limited.iter().map(|queue| queue.error()).collect();
                if let Some(error) = errors.and_then(|mut errors| errors.pop()) {
                    return Err(error);
                }

                if !request.wait.is_zero() {
                    let ready = timeout(request.wait, self.any_ready(&limited));
                    request.cancel.run_until_cancelled(ready).await;
                }
                return Ok(Vec::new());
            }

            request.cancel = request.cancel.child_token();
            let cancel = request.cancel.clone();
            let waits = !request.wait.is_zero();
            let interrupt = async {
                self.any_ready(&limited).await;
                cancel.cancel();
                std::future::pending().await
            };

            tokio::select! {
                biased;
                never = interrupt, if waits => never,
                jobs = driver.reserve_by(request, weights, options) => jobs,
            }
        })
    }

    fn applies_to(&self, queue: &QueueName) -> bool {
        self.queues.borrow().iter().any(|one| one.name == *queue)
    }

    fn expect_jobs(&self) {
        for queue in &**self.queues.borrow() {
            queue.backlog.lock().forget();
        }
    }

    /// An idle worker asks the backend, so that it does not wait for a permit only to find the
    /// queue empty.
    fn withholds_jobs<'a>(
        &'a self,
        shared: &'a Shared,
        is_idle: bool,
    ) -> BoxFuture<'a, Result<bool>> {
        Box::pin(async move {
            let driver = self.owner.queue.driver();
            let all = Arc::clone(&self.queues.borrow());

            let mut waiting = Vec::new();
            for queue in all.iter().filter(|queue| shared.serves(&queue.name)) {
                if let Some(error) = queue.error() {
                    return Err(error);
                }

                let was_empty = queue.backlog.lock().was_empty();
                let has_jobs = match driver.inspect() {
                    _ if !is_idle => true,
                    _ if was_empty => {
                        driver
                            .has_skipped_jobs(std::slice::from_ref(&queue.name))
                            .await?
                    }
                    Some(inspect) => inspect.quick_stats(&queue.name).await?.stats.ready > 0,
                    None => true,
                };
                waiting.extend(has_jobs.then_some(queue));
            }

            if !waiting.is_empty() {
                let _ = timeout(POLL, self.any_ready(&waiting)).await;
            }
            Ok(!waiting.is_empty())
        })
    }
}

impl Limits {
    /// Gets permits, and claims from all queues once.
    async fn claim(
        &self,
        shared: &Arc<Shared>,
        limited: &[&Limited],
        request: &mut ReserveRequest,
        weights: &mut Weights,
        options: ClaimOptions,
        permits: &mut Grants,
    ) -> Result<Vec<Reserved>> {
        let driver = self.owner.queue.driver();
        let now = Instant::now();
        let can_put_back = driver.capabilities().release_without_attempt;
        let entry = |queue| Entry::new(queue, can_put_back, now);
        let mut round = Round(limited.iter().copied().map(entry).collect());

        let asks = (round.0.iter())
            .filter(|entry| entry.probe == Probe::None && entry.queue.is_ready(now))
            .filter_map(|&Entry { queue, .. }| {
                let jobs = self.wanted(queue, request);
                (jobs > 0).then(|| queue.ask(jobs))
            });
        let asks = join_all(asks);
        let _pins = request.cancel.run_until_cancelled(asks).await;

        if limited.len() > 1 {
            self.shuffle(&mut request.queues);
        }
        let mut jobs = driver
            .claim_within(request, weights, options, &mut round)
            .await?;

        let probed = (round.0.iter_mut()).filter(|entry| entry.probe == Probe::Found);
        let refused = join_all(probed.map(Entry::take_permit)).await;
        for queue in Vec::from_iter(refused.into_iter().flatten()) {
            if let Some(at) = jobs.iter().position(|job| job.lease.queue == queue.name) {
                shared.give_back(vec![jobs.remove(at)], now).await;
            }
            queue.backlog.lock().forget();
        }

        for entry in &mut round.0 {
            if entry.is_due {
                entry.queue.backlog.lock().wanted = entry.wanted;
            }
            permits.push((entry.queue.name.clone(), std::mem::take(&mut entry.permits)));
        }

        Ok(jobs)
    }

    /// Returns for how many jobs to get permits. A queue gets no permits if other queues take all
    /// slots.
    fn wanted(&self, queue: &Limited, request: &ReserveRequest) -> u32 {
        let backlog = queue.backlog.lock();
        let last = backlog.wanted.min(count(request.max));
        if self.weights.is_none() {
            return if last > 0 { count(request.max) } else { 0 };
        }

        let share = request
            .queues
            .iter()
            .find(|share| share.queue == queue.name);
        let jobs = last.max(share.map_or(0, |share| count(share.share)));
        if backlog.expects_jobs() {
            jobs
        } else {
            jobs.min(1)
        }
    }

    /// Puts each queue first with a probability that follows its weight, since the first one may
    /// take all permits.
    fn shuffle(&self, shares: &mut [QueueShare]) {
        let Some(weights) = &self.weights else { return };
        let seed = self.shuffles.fetch_add(1, Ordering::Relaxed);
        shares.sort_by_cached_key(|share| {
            let mut hasher = DefaultHasher::new();
            (seed, &share.queue).hash(&mut hasher);
            let uniform = hasher.finish() as f64 / u64::MAX as f64;

            let weight = weights.get(&share.queue).copied().unwrap_or(1);
            // The bits of positive floats sort in the same order as their values.
            (uniform.ln().abs() / f64::from(weight)).to_bits()
        });
    }

    async fn any_ready(&self, queues: &[&Limited]) {
        loop {
            let changed = self.owner.changed.notified();
            let now = Instant::now();
            match queues.iter().filter_map(|queue| queue.ready_at(now)).min() {
                Some(at) if at <= now => return,
                Some(at) => drop(timeout_at(at, changed).await),
                None => changed.await,
            }
        }
    }
}

/// The limited queues during one pass over all queues.
struct Round<'a>(Vec<Entry<'a>>);

/// One limited queue in a `Round`. Dropping it returns the room that no job has got.
struct Entry<'a> {
    queue: &'a Limited,
    is_due: bool,
    probe: Probe,
    /// How many jobs the queue could have given without limits. `take` sets it, and `claim` copies
    /// it to the backlog.
    wanted: u32,
    /// The room that is taken for the claim in progress.
    taken: u32,
    permits: Vec<Box<dyn Attachment>>,
}

#[derive(Clone, Copy, PartialEq)]
enum Probe {
    /// The claim needs its permits first.
    None,
    /// The queue is probed if the worker has no room for it.
    Allowed,
    /// The claim of the probe is in progress.
    Sent,
    /// The probe has found a job, which has no permit yet.
    Found,
}

impl<'a> Entry<'a> {
    fn new(queue: &'a Limited, can_put_back: bool, now: Instant) -> Self {
        let is_due = queue.backlog.lock().due_at(now) <= now;
        Self {
            queue,
            is_due,
            probe: if can_put_back && queue.may_probe() {
                Probe::Allowed
            } else {
                Probe::None
            },
            wanted: 0,
            taken: 0,
            permits: Vec::new(),
        }
    }

    /// Takes room for up to this many jobs from all limits, and returns for how many.
    fn take_room(&mut self, mut jobs: u32) -> u32 {
        let pools = &self.queue.pools;
        let now = Instant::now();
        for (at, pool) in pools.iter().enumerate() {
            let taken = pool.lock().take(jobs, now);
            pools[..at]
                .iter()
                .for_each(|earlier| earlier.lock().put_back(jobs - taken));
            jobs = taken;
        }

        self.taken += jobs;
        jobs
    }

    /// Turns the room into permits for this many jobs, and returns the rest.
    fn grant(&mut self, jobs: u32) {
        let pools = &self.queue.pools;
        let jobs = jobs.min(self.taken);
        for pool in pools.iter().filter(|_| jobs > 0) {
            pool.lock().kept_until = Instant::now() + LINGER;
        }

        self.permits
            .extend((0..jobs).map(|_| Box::new(Permit::new(pools)) as _));
        self.taken -= jobs;
        self.put_back();
    }

    /// Gets the permit for the job of a probe. Returns the queue if there is none.
    async fn take_permit(&mut self) -> Option<&'a Limited> {
        let _pins = self.queue.ask(1).await;
        let room = self.take_room(1);
        self.grant(room);
        (room == 0).then_some(self.queue)
    }

    fn put_back(&mut self) {
        let unused = std::mem::take(&mut self.taken);
        self.queue
            .pools
            .iter()
            .for_each(|pool| pool.lock().put_back(unused));
    }
}

impl Drop for Entry<'_> {
    fn drop(&mut self) {
        self.put_back();
    }
}

impl Quota for Round<'_> {
    fn take(&mut self, share: &QueueShare) -> usize {
        let Some(entry) = self
            .0
            .iter_mut()
            .find(|entry| entry.queue.name == share.queue)
        else {
            return share.share;
        };
        if !entry.is_due {
            return 0;
        }

        entry.wanted = count(entry.permits.len() + share.share);
        let jobs;
        (entry.probe, jobs) = match entry.probe {
            Probe::Sent | Probe::Found => return 0,
            probe => match entry.take_room(count(share.share)) {
                0 if probe == Probe::Allowed => (Probe::Sent, 1),
                room => (Probe::None, room),
            },
        };

        if jobs > 0 {
            entry.queue.backlog.lock().before_claim();
        }
        jobs as usize
    }

    fn claimed(&mut self, queue: &QueueName, claim: &Claim) {
        let Some(entry) = self.0.iter_mut().find(|entry| entry.queue.name == *queue) else {
            return;
        };

        let mut spread = Duration::ZERO;
        for pool in &*entry.queue.pools {
            let mut own = pool.lock();
            own.demand.set_backlog(queue, claim.has_more);
            spread = spread.max(own.spread);
        }

        entry.grant(count(claim.jobs.len()));
        let is_probe = entry.probe == Probe::Sent;
        if is_probe {
            entry.probe = if claim.jobs.is_empty() {
                Probe::None
            } else {
                Probe::Found
            };
        }

        let mut backlog = entry.queue.backlog.lock();
        backlog.after_claim(claim, is_probe, spread);
    }
}
