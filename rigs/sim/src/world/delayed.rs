//! A backend whose calls take very uneven times, for tests that bring their own jobs and workers.
//!
//! Most races need one or two particular calls to be slow while all others are fast. That hardly ever
//! happens if each call draws its time alone. So each process also has a few kinds of calls that are
//! always slow.

use std::{
    collections::BTreeSet,
    fmt,
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
    ops::RangeInclusive,
    sync::Arc,
    time::Duration,
};

use fastrand::Rng;
use goqueue::{Queue, Result};

use super::{Client, Memory, Process, Site, World};
use crate::{
    Program,
    program::{Imitation, Setup, Span},
};

/// The round trip of a call that is not slow. Tokio's timers cannot tell shorter ones apart.
const ROUND_TRIP: Duration = Duration::from_millis(3);

/// The share of the kinds of calls that are slow in a process, and how often their time is doubled.
const SLOW_KINDS: f64 = 0.35;
const DOUBLINGS_OF_SLOW: RangeInclusive<u32> = 4..=8;

/// The chance that the time of any call is doubled once more.
const DOUBLING: f64 = 0.2;
/// This gives about a second. Longer calls would be faults, after which jobs may run twice.
const MOST_DOUBLINGS: u32 = 9;

/// A backend in memory behind the network of a world. No call fails.
#[derive(Clone)]
pub struct DelayedBackend(Arc<World>);

impl fmt::Debug for DelayedBackend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the delayed backend of seed {}", self.0.program.seed)
    }
}

impl DelayedBackend {
    /// Creates an empty backend. An imitation keeps its state and its finished jobs in a second one.
    ///
    /// # Errors
    /// If the memory driver cannot connect.
    pub async fn new(seed: u64, imitates: Option<Imitation>) -> Result<Self> {
        let program = Program {
            seed,
            setup: Setup {
                imitates,
                round_trip: Span(ROUND_TRIP),
                is_uneven: true,
                ..Setup::default()
            },
            steps: Vec::new(),
            jobs: 0,
            features: BTreeSet::new(),
        };
        let world = World::new(&program, Arc::new(Memory::default()), None).await?;
        Ok(Self(world))
    }

    /// Returns the handle of a new process, which has its own slow kinds of calls.
    #[must_use]
    pub fn connect(&self) -> Queue {
        let Self(world) = self;
        let process = world.process(Client::Worker(0), None);
        let store = world.layout.lock().store;

        let queue = process.bare_queue_at(Site::Server, store, &world.producers);
        match store {
            Site::Server => queue,
            _ => queue.with_finished(process.line(store, &world.producers)),
        }
    }
}

/// One way of a call, with the name of that call if it has one.
#[derive(Clone, Copy, Hash)]
pub(super) enum Leg<'a> {
    Request(Option<&'a str>),
    Reply(Option<&'a str>),
}

impl Process {
    /// Draws how many times longer than usual a request or a reply takes.
    pub(super) fn slowdown(&self, is_store: bool, leg: Leg<'_>) -> u32 {
        let program = &self.world.program;
        if !program.setup.is_uneven {
            return 1;
        }

        let kind = (program.seed, self.pid, is_store, leg);
        let hasher = BuildHasherDefault::<DefaultHasher>::new();
        let mut of_kind = Rng::with_seed(hasher.hash_one(kind));

        // The store's calls without a name are its reads. Every task makes them, so slow reads would
        // delay all tasks alike, and none would overtake another.
        let is_read = is_store && matches!(leg, Leg::Request(None) | Leg::Reply(None));
        let mut doublings = 0;
        if of_kind.f64() < SLOW_KINDS && !is_read {
            doublings = of_kind.u32(DOUBLINGS_OF_SLOW);
        }

        let mut rng = self.world.network.rng.lock();
        while doublings < MOST_DOUBLINGS && rng.f64() < DOUBLING {
            doublings += 1;
        }
        1 << doublings
    }
}
