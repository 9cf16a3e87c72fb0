//! Keeps a worker's [`Allowance`] of one limit in step with the store.

use std::{mem, sync::Arc, time::Duration};

use parking_lot::{Mutex, MutexGuard};
use tokio::{
    sync::Notify,
    time::{Instant, sleep, sleep_until, timeout_at},
};

use super::{
    LIMITS, Limit,
    allowance::{Allowance, LINGER, Plan},
    share,
    usage::{self, Amount, Holder, Usage, usage_key},
};
use crate::{
    context::Interruption,
    driver::Record,
    error::Result,
    job::QueueName,
    queue::Queue,
    retry::{TransientBackoff, jitter},
    store::{Attempt, Clock, Entry, Reading, millis, until_written},
    worker::RunningSet,
};

/// How often a worker asks whether a full limit has room.
pub(super) const POLL: Duration = Duration::from_millis(350);
/// The worker's poll tells a pool with permits whether the limit is held or others wait. If it is this late, the pool reads.
const REFRESH: Duration = Duration::from_millis(1_500);
/// The range of the random pause that a worker adds to that after conflicts.
const LEAST_SPREAD: Duration = Duration::from_millis(50);
const MOST_SPREAD: Duration = Duration::from_millis(1_500);
/// How long jobs may start after an exchange with the store, unless that is slow.
const OPEN_FOR: Duration = Duration::from_secs(3);
/// How long a reading of the store's clock is used.
const TRUSTED_FOR: Duration = Duration::from_secs(10);
/// How much later permits expire in the store than in their worker, in milliseconds. Handlers have ended by then.
const MARGIN: u64 = 1_000;

/// What the pools of a worker have in common.
#[derive(Debug)]
pub(super) struct Owner {
    pub(super) queue: Queue,
    pub(super) served: Vec<QueueName>,
    pub(super) lease: Duration,
    /// Notified when there may be room or jobs.
    pub(super) changed: Notify,
}

/// One limit in one worker.
#[derive(Debug)]
pub(super) struct Pool {
    pub(super) name: String,
    pub(super) owner: Arc<Owner>,
    /// The entry of this worker while it holds nothing.
    identity: Holder,
    allowance: Mutex<Allowance>,
    wanted: Notify,
    /// Notified when the worker may have begun to reuse its starts.
    reusing: Notify,
    polled: Mutex<Option<Polled>>,
}

/// The record of the limit, from a poll that began at this instant.
type Polled = (Instant, Option<Record>);

/// Keeps the room of a pool from being returned.
pub(super) struct Pinned<'a>(&'a Pool);

/// What one exchange leaves for the next.
#[derive(Default)]
struct Notes {
    clock: Clock,
    /// Starts that have not reached the store.
    unsent: Vec<(u64, u32)>,
    /// When the worker last got starts.
    gained_at: Option<Instant>,
    /// Grows with each conflict, and shrinks with each other exchange. The workers that wait for a limit would otherwise
    /// all write at the moment when it has room, and keep those that hold it from reporting their starts.
    spread: Duration,
    /// Takes the place of the next read.
    polled: Option<Polled>,
    /// When a worker that reuses its starts renews its entry. Writes that have not met each other then stay apart.
    renew_at: Option<Instant>,
}

impl Pool {
    pub(super) fn new(name: &str, owner: &Arc<Owner>) -> Self {
        let host = gethostname::gethostname();
        let host = host.to_string_lossy();
        Self {
            name: name.into(),
            owner: Arc::clone(owner),
            identity: Holder {
                id: crate::system::random_number(),
                host: host[..host.floor_char_boundary(64)].into(),
                process: std::process::id(),
                ..Holder::default()
            },
            allowance: Mutex::new(Allowance::new()),
            wanted: Notify::new(),
            reusing: Notify::new(),
            polled: Mutex::default(),
        }
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Allowance> {
        self.allowance.lock()
    }

    /// Applies other numbers. No job is reserved until the store has confirmed the room under them.
    pub(super) fn set_limit(&self, limit: Limit) {
        let mut own = self.lock();
        own.limit = Arc::new(limit);
        own.revision += 1;
    }

    /// Starts an exchange with the record that the worker's poll has just read.
    pub(super) fn refresh(&self, asked: Instant, record: Option<Record>) {
        *self.polled.lock() = Some((asked, record));
        self.wanted.notify_one();
    }

    pub(super) fn pin(&self) -> Pinned<'_> {
        self.lock().pins += 1;
        Pinned(self)
    }

    /// Asks for room for this many jobs, and returns whether there is any. Waits for the answer only while there is none, and
    /// not for a store that fails or hangs, since other queues wait as well.
    pub(super) async fn ask(&self, queue: &QueueName, jobs: u32) -> bool {
        if self.lock().ask(queue, jobs, Instant::now()) {
            self.wanted.notify_one();
        }
        loop {
            let changed = self.owner.changed.notified();
            let until = {
                let own = self.lock();
                match &own.request {
                    _ if own.room(Instant::now()) > 0 => return true,
                    Some(request) if own.error.is_none() => request.at + POLL + own.latency * 3,
                    _ => return false,
                }
            };
            if until <= Instant::now() || timeout_at(until, changed).await.is_err() {
                return false;
            }
        }
    }

    /// Returns what no job uses to the store, without the usual delay.
    pub(super) fn release(&self) {
        self.lock().kept_until = Instant::now();
        self.wanted.notify_one();
    }

    /// Runs until it is dropped.
    pub(super) async fn run(self: Arc<Self>, running: &RunningSet) {
        tokio::join!(self.keep(), self.stop_expired(running), self.reuse());
    }

    async fn reuse(&self) {
        loop {
            let (next, has_room) = self.lock().reuse_starts(Instant::now());
            if has_room {
                self.owner.changed.notify_waiters();
            }
            match next {
                Some(at) => sleep_until(at).await,
                None => self.reusing.notified().await,
            }
        }
    }

    /// Stops the jobs whose permits could not be renewed, since other workers are about to get them.
    async fn stop_expired(&self, running: &RunningSet) {
        loop {
            let now = Instant::now();
            let until = self.lock().valid_until;
            if now < until {
                sleep_until(until).await;
                continue;
            }
            if self.lock().limit.concurrency.is_some() {
                for job in running.matching(|job| {
                    job.interruption().is_none()
                        && job.permit().is_some_and(|permit| permit.runs_in(self))
                }) {
                    tracing::warn!(limit = self.name, job = %job.lease().id, "permit expired; releasing job");
                    job.stop(Interruption::Revoked);
                }
            }
            sleep(self.owner.lease / 4).await;
        }
    }

    async fn keep(&self) {
        let mut notes = Notes::default();
        let mut backoff = TransientBackoff::new();
        loop {
            notes.polled = self.until_due(notes.renew_at).await;
            notes.renew_at.take_if(|at| *at <= Instant::now());
            self.lock().is_busy = true;
            while let Err(error) = until_written(&mut notes, |notes| self.exchange(notes)).await {
                let error = Arc::new(error);
                if self.lock().error.replace(Arc::clone(&error)).is_none() {
                    tracing::warn!(%error, limit = self.name, "failed to get permits; the limit's queues wait");
                }
                self.owner.changed.notify_waiters();
                sleep(backoff.next_pause().min(self.owner.lease / 4)).await;
            }
            backoff.reset();
            self.lock().is_busy = false;
            self.owner.changed.notify_waiters();
        }
    }

    /// Waits until there is something to ask for, to return or to renew. Returns the record if the poll has read it.
    async fn until_due(&self, renew_at: Option<Instant>) -> Option<Polled> {
        let interval = REFRESH.min(self.owner.lease / 4);
        let since = Instant::now();
        let refresh_at = (since + interval).min(renew_at.unwrap_or(since + interval));
        loop {
            // An earlier poll may have missed the last write.
            let polled = self.polled.lock().take().filter(|(at, _)| *at > since);
            let holds_any = {
                let own = self.lock();
                let now = Instant::now();
                if polled.is_some()
                    || own.request.is_some()
                    || own.has_surplus(now)
                    || (own.holds_any() && now >= refresh_at)
                {
                    return polled;
                }
                own.holds_any()
            };
            if holds_any {
                let until = refresh_at.min(Instant::now() + LINGER);
                let _ = timeout_at(until, self.wanted.notified()).await;
            } else {
                self.wanted.notified().await;
            }
        }
    }

    /// Reads the record, and writes it if the worker's part changes.
    ///
    /// If the reply to a write is lost, its starts are counted twice, which errs on the safe side.
    async fn exchange<'a>(&self, notes: &'a mut Notes) -> Result<Attempt<(), &'a mut Notes>> {
        let store = self.owner.queue.store(LIMITS)?;
        let mut began = Instant::now();
        let key = usage_key(&self.name);
        let polled = notes.polled.take();
        let clock = notes.clock.read(store, TRUSTED_FOR).await?;
        let revision = self.lock().revision;
        let mut entry: Entry<Usage> = match polled.filter(|_| self.lock().confirmed == revision) {
            Some((asked, record)) => {
                began = asked;
                Entry::of(key, record)?
            }
            None => store.entry(key).await?,
        };
        let latency = began.elapsed().max(self.lock().latency);
        let open_for = OPEN_FOR.max(latency * 4).min(self.owner.lease);
        let planned_at = Instant::now();
        let time = clock.earliest();
        let (limit, is_asked, plan, is_changed) = {
            let mut own = self.lock();
            let usage = &mut entry.value;
            usage.advance(&own.limit, time, &notes.unsent);
            let (stored, free) = self.amounts(&own, usage, time);
            own.decide_reuse(usage, stored.starts, free.starts, planned_at);
            if !own.reuse.is_on && !own.started.is_empty() {
                let started = mem::take(&mut own.started).into_iter();
                let started = started.map(|(_, last, count)| (clock.latest(last), count));
                let started = Vec::from_iter(started);
                usage.advance(&own.limit, time, &started);
                notes.unsent.extend(started);
            }
            let before = usage.clone();
            let used = notes.unsent.iter().map(|(_, count)| count).sum();
            let plan = self.plan(&mut own, usage, used, time);
            self.renew(&own, usage, &plan, clock, open_for);
            (
                Arc::clone(&own.limit),
                own.request.is_some(),
                plan,
                used > 0 || *usage != before,
            )
        };
        if is_changed && !store.write_one(usage::write(&entry, &limit, time)).await? {
            notes.spread = (notes.spread * 2).clamp(LEAST_SPREAD, MOST_SPREAD);
            if self.lock().reuse.is_on {
                sleep(jitter(notes.spread / 2, began)).await;
            }
            return Ok(Attempt::Conflict(notes));
        }
        notes.spread = notes.spread * 15 / 16;
        notes.unsent.clear();

        let mut own = self.lock();
        let now = Instant::now();
        let usage = entry.value;
        // Workers that need the same two limits must not take them in lockstep.
        let poll_at = now + POLL + jitter(Duration::from_millis(50), began);
        if plan.starts.more_allowed > 0 {
            notes.gained_at = Some(now);
        }
        let next_start =
            Duration::from_millis(usage.next_start(&limit, time).saturating_sub(time) + 1);
        // Starts that become free one by one are taken together.
        let spacing = limit.rate.map_or(POLL, |rate| rate.window() / 4);
        let start_at = (planned_at + next_start.min(POLL * 2))
            .max(notes.gained_at.map_or(now, |at| at + spacing));
        let later = jitter(notes.spread, began);
        own.spread = notes.spread;
        own.permits.raise(plan.permits, poll_at + later);
        own.starts.raise(plan.starts, start_at.min(poll_at) + later);
        let holder = usage.holder(self.identity.id);
        let stored = holder.map_or(0, |holder| holder.permits);
        debug_assert!(own.is_within(stored), "limit rule 4");
        if let Some(holder) = holder {
            let local = |until: u64| clock.before(until.saturating_sub(MARGIN));
            own.valid_until = local(holder.until);
            let last_start = if holder.starts > 0 {
                holder.starts_until
            } else {
                holder.until
            };
            own.open_until = local(last_start).min(planned_at + open_for);
        }
        if own.reuse.is_on {
            self.reusing.notify_one();
            if is_changed {
                notes.renew_at = Some(planned_at + self.owner.lease / 4);
            }
        }
        own.has_hold = usage.held_until.is_some();
        if is_asked {
            own.request = None;
            own.wait_if_capped(poll_at);
            if own.pins == 0 {
                own.kept_until = now + LINGER;
            }
        }
        (own.error, own.latency, own.confirmed) = (None, began.elapsed(), revision);
        Ok(Attempt::Done(()))
    }

    /// Returns what the record has for this worker, and what it may hold.
    fn amounts(&self, own: &Allowance, usage: &Usage, time: u64) -> (Amount, Amount) {
        let id = self.identity.id;
        let Holder {
            permits, starts, ..
        } = *usage.holder(id).unwrap_or(&self.identity);
        let free = usage.free_for(id, &self.owner.served, &own.limit, time);
        (Amount { permits, starts }, free)
    }

    /// Decides how much to hold, and notes in `usage` what the worker lacks.
    fn plan(&self, own: &mut Allowance, usage: &mut Usage, used: u32, time: u64) -> Plan {
        let id = self.identity.id;
        let now = Instant::now();
        let (mut stored, mut free) = self.amounts(own, usage, time);
        free.starts = own.fair_part(stored.starts, free.starts, now) - own.unreported();
        stored.starts -= own.unreported();
        let part = share::divide(own, usage, id, &self.owner.served, time);
        free.starts = free.starts.min(part.free);
        own.demand.is_denied = own.is_denied(free.starts);
        let plan = own.plan(stored, free, part.claim, used, now);
        if own.limit.queues.len() > 1 && usage.held_until.is_none() {
            for queue in own.request.iter().flat_map(|request| &request.queues) {
                usage.set_waiting(id, queue, plan.lacks, time);
            }
        }
        plan
    }

    /// Replaces the worker's entry if its numbers change or a quarter of its time has passed.
    fn renew(
        &self,
        own: &Allowance,
        usage: &mut Usage,
        plan: &Plan,
        clock: Reading,
        open_for: Duration,
    ) {
        let old = usage.holder(self.identity.id).unwrap_or(&self.identity);
        let permits = plan.permits.granted;
        let starts = plan.starts.granted + own.unreported();
        let time = clock.latest(Instant::now());
        let after = |duration| time + millis(duration) + MARGIN;
        // If the worker is lost, its starts count as used until then. With a small part of the rate, rare writes matter more.
        let is_small = own.reuse.is_on && starts <= Amount::of(&own.limit).starts / 8;
        let lasts = if is_small { self.owner.lease } else { open_for };
        if (old.permits, old.starts) != (permits, starts)
            || old.until <= after(self.owner.lease * 3 / 4)
            || (starts > 0 && old.starts_until <= after(lasts * 3 / 4))
        {
            usage.set_holder(Holder {
                permits,
                until: old.until.max(after(self.owner.lease)),
                starts,
                starts_until: after(lasts).max(clock.latest(own.open_until) + MARGIN),
                ..self.identity.clone()
            });
        }
    }
}

impl Drop for Pinned<'_> {
    fn drop(&mut self) {
        let mut own = self.0.lock();
        own.pins -= 1;
        if own.has_surplus(Instant::now()) {
            self.0.wanted.notify_one();
        }
    }
}
