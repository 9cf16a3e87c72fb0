//! The permit of one job, from its reservation to its end. `mod.rs` defines the terms.

use std::{mem, sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::time::Instant;

use super::pool::Pool;
use crate::context::{Attachment, RunningJob};

/// The right of one job to run under the limits of its queue. Freed on drop at the latest.
#[derive(Debug)]
pub(super) struct Permit {
    pools: Arc<[Arc<Pool>]>,
    phase: Mutex<Phase>,
    reserved_at: Instant,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Phase {
    Reserved,
    /// A layer may still refuse the job. The worker keeps its start, which counts in every window
    /// until it is used or returned.
    InLayers,
    /// The handler is being called.
    Starting,
    /// The start is counted.
    Running,
    Ended,
}

impl Permit {
    /// Creates the permit for room that was taken from each pool.
    pub(super) fn new(pools: &Arc<[Arc<Pool>]>) -> Self {
        Self {
            pools: Arc::clone(pools),
            phase: Mutex::new(Phase::Reserved),
            reserved_at: Instant::now(),
        }
    }

    pub(super) fn runs_in(&self, pool: &Pool) -> bool {
        !matches!(*self.phase.lock(), Phase::Reserved | Phase::Ended)
            && self.pools.iter().any(|own| own.name == pool.name)
    }

    /// Keeps this worker from reserving jobs under a limit, if the permit is for it.
    pub(super) fn close(&self, name: &str) -> Option<Closed<'_>> {
        let pool = self.pools.iter().find(|pool| pool.name == name)?;
        pool.lock().holds += 1;
        Some(Closed(pool))
    }
}

impl RunningJob {
    /// Returns the permit of a job whose queue has limits.
    pub(super) fn permit(&self) -> Option<&Permit> {
        self.attachments.get()
    }

    /// Returns whether the job runs under a limit, so that others may be waiting for its end.
    pub(crate) fn has_permit(&self) -> bool {
        self.permit().is_some()
    }

    /// Returns the most jobs that its limits let start within this time while none of them ends.
    pub(crate) fn most_starts_within(&self, time: Duration) -> Option<usize> {
        let bounds = self.permit()?.pools.iter().flat_map(|pool| {
            let limit = &pool.lock().limit;
            let rate = limit.rate.filter(|rate| rate.window() >= time);
            [limit.concurrency, rate.map(|rate| rate.count())]
        });
        bounds.flatten().min().map(|most| most as usize)
    }
}

impl Attachment for Permit {
    /// Refuses if the permit has expired since the reservation.
    fn begin(&self) -> bool {
        debug_assert_eq!(*self.phase.lock(), Phase::Reserved, "limit rule 2");

        let now = Instant::now();
        let refusing = self.pools.iter().filter(|pool| !pool.lock().begin(now));
        if refusing.count() > 0 {
            self.pools.iter().for_each(|pool| pool.lock().refrain());
            return false;
        }

        *self.phase.lock() = Phase::InLayers;
        for pool in &*self.pools {
            if pool.lock().lift_cap(now) {
                pool.owner.changed.notify_waiters();
            }
        }

        true
    }

    /// Refuses if the start has expired in a layer, or was returned while a layer kept the job in a
    /// task of its own.
    fn start(&self) -> bool {
        let mut phase = self.phase.lock();
        let now = Instant::now();
        let may_start = *phase == Phase::InLayers
            && self
                .pools
                .iter()
                .all(|pool| pool.lock().has_start(self.reserved_at, now));

        if may_start {
            *phase = Phase::Starting;
        }
        may_start
    }

    fn is_held(&self) -> bool {
        self.pools.iter().any(|pool| pool.lock().may_be_held())
    }

    /// Counts the start. Called after the first poll of the handler, so that the counted time is
    /// never too early.
    fn started(&self) {
        let mut phase = self.phase.lock();
        if *phase == Phase::Starting {
            *phase = Phase::Running;
            let now = Instant::now();
            for pool in &*self.pools {
                pool.lock().count_start(now);
            }
        }
    }

    fn end(&self) {
        let phase = mem::replace(&mut *self.phase.lock(), Phase::Ended);
        if phase == Phase::Ended {
            return;
        }

        let now = Instant::now();
        for pool in &*self.pools {
            let mut own = pool.lock();
            let had_room = own.has_free_permit();
            let is_unused = matches!(phase, Phase::Reserved | Phase::InLayers);
            if is_unused {
                own.lift_cap(now);
            }

            match phase {
                Phase::InLayers => own.return_start(),
                Phase::Starting => own.count_start(now),
                _ => {}
            }
            if phase == Phase::Reserved {
                own.put_back(1);
            } else {
                own.note_duration(self.reserved_at, now);
                own.end(now);
            }
            drop(own);

            if !had_room || is_unused {
                pool.owner.changed.notify_waiters();
            }
        }
    }
}

/// A pool that has no room until this is dropped and the store was read again.
pub(super) struct Closed<'a>(&'a Pool);

impl Drop for Closed<'_> {
    fn drop(&mut self) {
        let mut own = self.0.lock();
        own.holds -= 1;
        own.revision += 1;
        self.0.owner.changed.notify_waiters();
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.end();
    }
}
