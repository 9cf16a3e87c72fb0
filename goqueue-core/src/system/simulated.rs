//! A deterministic clock and seeded random values for the simulation.

use std::{
    cell::RefCell,
    time::{SystemTime, UNIX_EPOCH},
};

use tokio::time::Instant;
use uuid::{Builder, Uuid};

use super::hash;

struct Simulated {
    seed: u64,
    draws: u64,
    /// One moment, by the wall clock and by tokio's.
    start: (SystemTime, Instant),
}

thread_local! {
    static SIMULATED: RefCell<Option<Simulated>> = const { RefCell::new(None) };
}

/// Sets the wall clock of this thread to `now`, from where it follows tokio's clock, and derives
/// all ids and tokens of this thread from `seed`.
pub fn simulate(seed: u64, now: SystemTime) {
    SIMULATED.set(Some(Simulated {
        seed,
        draws: 0,
        start: (now, Instant::now()),
    }));
}

impl Simulated {
    fn now(&self) -> SystemTime {
        self.start.0 + self.start.1.elapsed()
    }

    fn draw(&mut self) -> u64 {
        self.draws += 1;
        hash([self.seed, self.draws])
    }
}

pub(super) fn now() -> Option<SystemTime> {
    SIMULATED.with_borrow(|simulated| Some(simulated.as_ref()?.now()))
}

pub(super) fn ordered_uuid() -> Option<Uuid> {
    SIMULATED.with_borrow_mut(|simulated| {
        let simulated = simulated.as_mut()?;
        let millis = simulated.now().duration_since(UNIX_EPOCH).ok()?.as_millis();

        // The counter orders the ids of one millisecond. It begins after the bits of the version
        // and the variant.
        let rest = u128::from(simulated.draw() as u32) | u128::from(simulated.draws) << 32;
        let id = Builder::from_u128(millis << 80 | rest).with_version(uuid::Version::SortRand);
        Some(id.with_variant(uuid::Variant::RFC4122).into_uuid())
    })
}

pub(super) fn random_uuid() -> Option<Uuid> {
    SIMULATED.with_borrow_mut(|simulated| {
        let simulated = simulated.as_mut()?;
        let bits = u128::from(simulated.draw()) << 64 | u128::from(simulated.draw());
        Some(Builder::from_random_bytes(bits.to_be_bytes()).into_uuid())
    })
}
