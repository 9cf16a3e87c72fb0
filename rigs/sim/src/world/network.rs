//! What happens to a call on its way: it takes time, fails, loses its reply, or its process is
//! killed.

use std::{
    collections::BTreeSet,
    future::pending,
    sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use fastrand::Rng;
use goqueue::{Error, Result, driver::RecordKey};
use parking_lot::Mutex;
use tokio::time::sleep;

use super::{Client, Process, Site, delayed::Leg};
use crate::{
    history::{Event, Time},
    program::{Effect, Outage, Program, Trap},
};

/// The number of calls after which a run is ended, since something spins, and the further ones for
/// each worker.
const MOST_CALLS: (u64, u64) = (2_000_000, 60_000);
/// The further ones for each worker and each jump of the clock.
const CALLS_PER_JUMP: u64 = 200;
/// A real call that takes longer counts as a fault.
const SLOW: Duration = Duration::from_millis(700);

pub(super) struct Network {
    pub(super) rng: Mutex<Rng>,
    /// Each with its end.
    outages: Mutex<Vec<(Time, Outage)>>,
    /// Those that have not hit a call yet.
    pub(super) traps: Mutex<Vec<Trap>>,
    /// Lets calls take no time, so that none is in progress when the clock jumps.
    pub(super) is_instant: AtomicBool,
    calls: AtomicU64,
    most_calls: AtomicU64,
    pub(super) conflicts: AtomicU64,
    /// The keys of all records that were written.
    pub(super) written: Mutex<BTreeSet<(Site, RecordKey)>>,
}

impl Network {
    pub(super) fn new(program: &Program) -> Self {
        Self {
            rng: Mutex::new(Rng::with_seed(program.seed)),
            outages: Mutex::default(),
            traps: Mutex::new(program.setup.traps.clone()),
            is_instant: AtomicBool::new(false),
            calls: AtomicU64::new(0),
            most_calls: AtomicU64::new(MOST_CALLS.0 + MOST_CALLS.1 * program.workers() as u64),
            conflicts: AtomicU64::new(0),
            written: Mutex::default(),
        }
    }

    pub(super) fn begin(&self, now: Time, outage: Outage) {
        self.outages.lock().push((now + outage.lasts.0, outage));
    }

    pub(super) fn is_calm(&self, now: Time) -> bool {
        self.outages.lock().iter().all(|(until, _)| *until <= now)
    }

    /// Returns the numbers of calls and of conflicts.
    pub(super) fn counts(&self) -> (u64, u64) {
        (self.calls.load(Relaxed), self.conflicts.load(Relaxed))
    }

    /// Allows the calls with which workers poll until the clock may jump again.
    pub(super) fn allow_jump(&self, workers: usize) {
        // Calls that were made beyond the limit hang for good, so the run cannot go on.
        if !self.is_spent() {
            self.most_calls
                .fetch_add(CALLS_PER_JUMP * workers as u64, Relaxed);
        }
    }

    pub(super) fn is_spent(&self) -> bool {
        self.calls.load(Relaxed) > self.most_calls.load(Relaxed)
    }
}

/// Records a real call as a fault if it has failed or was slow, also if it is dropped.
struct Watch<'a> {
    process: &'a Process,
    since: Time,
    has_failed: bool,
}

impl Drop for Watch<'_> {
    fn drop(&mut self) {
        let until = self.process.world.now();
        if self.has_failed || until - self.since > SLOW {
            self.process.note(Event::Hit { until });
        }
    }
}

impl Process {
    /// Makes a call to a backend, or to its state store.
    pub(super) async fn call<T>(
        &self,
        is_store: bool,
        call: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        self.call_named(is_store, None, call).await
    }

    /// The same for a call that has a name, or the kind of its first record.
    pub(super) async fn call_named<T>(
        &self,
        is_store: bool,
        name: Option<&str>,
        call: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        if self.client != Client::Observer {
            self.world.network.calls.fetch_add(1, Relaxed);
            self.travel(is_store, Leg::Request(name)).await?;
        }
        let mut watch = Watch {
            process: self,
            since: self.world.now(),
            has_failed: false,
        };
        let result = call.await;
        watch.has_failed = result.as_ref().is_err_and(Error::is_transient);
        drop(watch);
        if self.client != Client::Observer {
            self.travel(is_store, Leg::Reply(name)).await?;
        }
        result
    }

    /// Carries a request or a reply.
    async fn travel(&self, is_store: bool, leg: Leg<'_>) -> Result<()> {
        let (world, network) = (&self.world, &self.world.network);
        let round_trip = world.program.setup.round_trip.0;
        if !round_trip.is_zero() && !network.is_instant.load(Relaxed) {
            let share = 0.25 + network.rng.lock().f64() / 2.0;
            sleep(round_trip.mul_f64(share) * self.slowdown(is_store, leg)).await;
        }
        let now = world.now();
        let applies = |(until, outage): &&(Time, Outage)| {
            let is_mine = |number| self.client == Client::Worker(number % world.program.workers());
            *until > now
                && (is_store || !outage.only_store)
                && outage.only_worker.is_none_or(is_mine)
        };
        let outage = network
            .outages
            .lock()
            .iter()
            .find(applies)
            .map(|(until, one)| (*until, one.effect));
        let is_lost = match outage {
            None => false,
            Some((_, Effect::Fail)) => true,
            Some((_, Effect::Lose(one_of))) => network.rng.lock().u32(..one_of.max(1)) == 0,
            Some((until, Effect::Hang)) => {
                self.note(Event::Hit { until });
                sleep(until - now).await;
                false
            }
        };
        let burns = |left: &mut u32| std::mem::replace(left, left.saturating_sub(1)) == 0;
        if self.fuse.lock().as_mut().is_some_and(burns) {
            self.kill();
        }
        if self.killed.is_cancelled() || network.is_spent() {
            return pending().await;
        }
        if !is_lost {
            return Ok(());
        }
        self.note(Event::Hit { until: now });
        Err(connection_lost())
    }
}

pub(super) fn connection_lost() -> Error {
    Error::Backend {
        driver: "simulation",
        operation: "reach the backend",
        transient: true,
        source: "connection lost".into(),
    }
}
