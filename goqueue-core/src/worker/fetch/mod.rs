//! The first stage: reserves a job for each free slot, and for the slots that will soon be free.
//!
//! Each round waits for room, plans a claim (`plan.rs`), makes it (`reservation.rs`), and starts
//! the jobs (`start.rs`). Only errors that no retry can fix stop a worker: its configuration, the
//! schema, a closed driver.

mod drain;
pub(super) mod kept_slots;
mod pace;
pub(super) mod plan;
mod prefetch;
pub(super) mod queue_slots;
mod reservation;
mod room;
pub(super) mod slots;
mod start;

use std::{future::pending, mem, sync::Arc, time::Duration};

use tokio::{
    task::yield_now,
    time::{Instant, sleep},
};
use tokio_util::task::TaskTracker;

pub(super) use self::plan::longest_wait;
use self::{
    pace::Sample,
    plan::{Ahead, Last, Occupancy, Plan, Planner, Policy, Situation, Step},
    prefetch::Prefetch,
    queue_slots::FullQueues,
    reservation::{reserve, reserve_last},
    room::Room,
    slots::{FreeSlots, KeptRoom},
    start::{Started, start_all},
};
use super::{
    Shared,
    hooks::{Grants, Rationing},
};
use crate::{
    dispatch::{ClaimOptions, Weights},
    driver::{ReserveRequest, Reserved},
    error::{Error, Result},
    retry::TransientBackoff,
};

/// How long prefetched jobs that cannot start wait for the claim in progress, so that they are
/// released in order with its jobs.
const SLOW_CLAIM: Duration = Duration::from_millis(250);

/// How long to wait for free slots to fill a billed call while there is a backlog.
pub(crate) const GATHER: Duration = Duration::from_millis(100);

/// How long no common slot has to come free before idle queues are asked for the kept ones. While
/// jobs end more often, the weights and `worker.strict` decide who is next, without further calls.
const STUCK: Duration = Duration::from_millis(100);
/// The pause after a claim for the kept slots that has not waited, and has found no job.
const KEPT_POLL: Duration = Duration::from_secs(1);

/// When to stop reserving.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    /// On the shutdown signal.
    Serve,
    /// When no job is due or running.
    Drain,
}

/// What the fetcher keeps from one round to the next.
struct Fetcher<'a> {
    shared: &'a Arc<Shared>,
    mode: Mode,
    /// Gets the tasks that release prefetched jobs, so that a stopping worker waits for them.
    callers: &'a TaskTracker,
    weights: Weights,
    planner: Planner,
    prefetch: Prefetch,
    backoff: TransientBackoff,
    began: Instant,
    /// When a claim has last returned a job.
    last_job: Option<Instant>,
    /// How long the next round waits for a common slot before it turns to the kept ones.
    patience: Duration,
    /// The earliest time of the next claim for the kept slots.
    next_kept: Instant,
}

/// The slots of the worker that a round gets.
enum Taken {
    Common(FreeSlots, Ahead),
    Kept(KeptRoom),
}

/// The result of a claim.
struct Claimed {
    jobs: Vec<Reserved>,
    grants: Grants,
    /// When the claim began. The leases count from then.
    asked: Instant,
}

/// Reserves a job for each free slot and starts them. `callers` gets the tasks that release
/// prefetched jobs.
pub(crate) async fn run(shared: Arc<Shared>, mode: Mode, callers: TaskTracker) -> Result<()> {
    let _strict = shared.settings.strict_priorities.then(|| {
        let dispatcher = shared.driver().dispatcher();
        dispatcher.strict_priorities(shared.settings.queue_names())
    });

    if mode == Mode::Drain {
        // An enqueue may still be about to make a retry due.
        shared.queue.finish_calls().await;
        for hook in &shared.hooks.background {
            hook.before_drain(&shared).await?;
        }
    }

    let mut fetcher = Fetcher {
        shared: &shared,
        mode,
        callers: &callers,
        weights: Weights::new(&shared.settings.queues, shared.settings.strict),
        planner: Planner::new(Policy::of(&shared.settings), mode, shared.settings.lease),
        prefetch: Prefetch::default(),
        backoff: TransientBackoff::new(),
        began: Instant::now(),
        last_job: None,
        patience: STUCK,
        next_kept: Instant::now(),
    };
    let ended = fetcher.fetch().await;

    // In a task of its own, so that an error is reported even if the release hangs.
    fetcher.prefetch.release_in(&callers, &shared);
    ended
}

impl<'a> Fetcher<'a> {
    async fn fetch(&mut self) -> Result<()> {
        while let Some((room, full_queues)) = self.wait_for_room().await {
            let plan = self.plan(&room, &full_queues);
            let claimed = match self.claim(plan, &room, &full_queues).await {
                Ok(claimed) => claimed,
                Err(error) if error.is_fatal() || self.mode == Mode::Drain => return Err(error),
                Err(error) => {
                    drop(room);
                    self.back_off(&error).await;
                    continue;
                }
            };

            self.note(&claimed, plan, &room);
            let has_asked_all = room.kept.is_none();
            let started = start_all(self.shared, claimed, room, &mut self.prefetch).await;

            if self.follow_up(started).await == Started::Nothing
                && self.mode == Mode::Drain
                && has_asked_all
                && !drain::may_have_more(self.shared, &full_queues, plan.may_end_drain).await?
            {
                if self.last_job.is_none() {
                    drain::do_rare_work(self.shared).await;
                }
                break;
            }
        }

        Ok(())
    }

    /// Waits until a claim is due, and takes the slots for it. Returns `None` if the worker stops.
    async fn wait_for_room(&mut self) -> Option<(Room<'a>, FullQueues<'a>)> {
        let shared = self.shared;
        if shared.running.isolation.is_closed() {
            self.wait_until_open().await;
        }

        let (slots, ahead, kept) = match self.take_slots().await? {
            Taken::Common(mut slots, ahead) => {
                // A backend that bills each call should get full ones while there is a backlog.
                let full_call = shared.queue.capabilities().batch.full_call;
                if self.planner.last() == Last::Full && full_call > 1 {
                    let enough = full_call.min(shared.slots.common());
                    slots.gather(enough, GATHER).await;
                }

                shared.stats.load.now(false);
                (slots, ahead, None)
            }
            Taken::Kept(kept) => (shared.slots.take_none(), Ahead::default(), Some(kept)),
        };

        let (queue_slots, full_queues) = shared.queue_slots.take_free();
        let room = Room {
            slots,
            queue_slots,
            ahead,
            kept,
        };
        Some((room, full_queues))
    }

    /// Follows the planner's steps until it has the slots for a claim. Returns `None` if the worker
    /// stops.
    async fn take_slots(&mut self) -> Option<Taken> {
        let shared = self.shared;

        while !shared.stop.is_cancelled() {
            let worker = Occupancy {
                slots: shared.slots.size(),
                free_slots: shared.slots.free(),
                waiting_jobs: self.prefetch.len(),
                is_rationed: rationing(shared).is_some(),
            };
            let (step, ahead) = self.planner.next_step(worker, Instant::now());

            let slots = match step {
                Step::WaitForSlot => tokio::select! {
                    biased;
                    () = shared.stop.cancelled() => return None,
                    slots = shared.slots.take_free() => slots,
                    kept = self.wait_for_kept() => return Some(Taken::Kept(kept)),
                },
                Step::TakeFreeSlots => shared.slots.take_free_now(),
                Step::TakeNoSlots => shared.slots.take_none(),
                Step::StartWaiting { left } => {
                    if self.prefetch.feed_or_release(shared, left).await {
                        self.planner.forget_backlog();
                    }
                    continue;
                }
            };
            return Some(Taken::Common(slots, ahead));
        }

        None
    }

    async fn wait_for_kept(&self) -> KeptRoom {
        let until_next = self.next_kept.saturating_duration_since(Instant::now());
        self.shared
            .slots
            .kept_room(self.patience.max(until_next))
            .await
    }

    /// Waits while a suspect has the worker to itself.
    async fn wait_until_open(&mut self) {
        let shared = self.shared;
        self.planner.forget_backlog();
        self.prefetch.feed_or_release(shared, 0).await;

        let opened = shared.running.isolation.opened();
        shared.stop.run_until_cancelled(opened).await;
    }

    fn plan(&self, room: &Room<'_>, full_queues: &FullQueues<'_>) -> Plan {
        if let Some(kept) = &room.kept {
            // SQS cannot cancel a claim that waits. If giving back its job costs an attempt, the driver
            // holds a slot for it until it ends, and that would be the next common one.
            let mut plan = self.planner.plan_for_kept(kept.jobs);
            if !self.shared.queue.capabilities().release_without_attempt {
                plan.wait = Duration::ZERO;
            }
            return plan;
        }

        self.planner.plan(Situation {
            free_slots: room.slots.len(),
            ahead: room.ahead,
            waiting_jobs: self.prefetch.len(),
            waiting_bytes: self.prefetch.bytes(),
            // Read before the claim: a job that ends during it may have enqueued another one.
            is_idle_drain: self.mode == Mode::Drain
                && full_queues.is_empty()
                && self.shared.running.is_idle(),
            time: Instant::now(),
        })
    }

    /// Reserves jobs. Meanwhile it starts the prefetched ones, and interrupts the claim if a job
    /// needs one of its slots, or if a queue that it leaves out has room again.
    async fn claim(
        &mut self,
        plan: Plan,
        room: &Room<'_>,
        full_queues: &FullQueues<'_>,
    ) -> Result<Claimed> {
        let shared = self.shared;
        let asked = Instant::now();
        let mut grants = Grants::new();
        let request = ReserveRequest {
            idle: self.last_job.unwrap_or(self.began).elapsed(),
            wait: plan.wait,
            ..ReserveRequest::new(Vec::new(), plan.jobs, shared.settings.lease)
        };
        let options = ClaimOptions {
            is_rapid: plan.is_rapid,
            max_bytes: plan.bytes,
            is_exhaustive: false,
        };

        let weights = &mut self.weights;
        let reservation = async {
            if plan.may_end_drain {
                reserve_last(shared, request, weights, options, room, &mut grants).await
            } else {
                reserve(shared, request, weights, options, room, &mut grants).await
            }
        };

        let feed = async {
            self.prefetch.feed(shared, 0).await;
            if self.prefetch.len() > 0 {
                sleep(SLOW_CLAIM).await;
                mem::take(&mut self.prefetch).release_in(self.callers, shared);
            }
            pending().await
        };

        let mut jobs = tokio::select! {
            biased;
            jobs = reservation => jobs?,
            never = interrupt_on_change(shared, room, full_queues) => never,
            never = feed => never,
        };

        // The first jobs get the free slots, so they must not all be of one queue.
        if jobs.len() > room.slots.len() {
            self.weights.interleave(&mut jobs);
        }
        Ok(Claimed {
            jobs,
            grants,
            asked,
        })
    }

    /// Records what a successful claim says about the backend and the backlog.
    fn note(&mut self, Claimed { jobs, asked, .. }: &Claimed, plan: Plan, room: &Room<'_>) {
        let shared = self.shared;
        shared.health.good();
        self.backoff.reset();

        // Only after a failed claim: if claiming works and settling does not, the settler must keep
        // its backoff.
        if self.planner.last() == Last::Failed {
            shared.settle.reached.notify_waiters();
        }

        if !jobs.is_empty() {
            self.last_job = Some(Instant::now());
        }

        if room.kept.is_some() {
            self.planner.note_claim_for_kept();
            self.patience = Duration::ZERO;
            if jobs.is_empty() && plan.wait.is_zero() {
                self.next_kept = Instant::now() + KEPT_POLL;
            }
            return;
        }

        self.patience = STUCK;
        record_load(shared, jobs.len(), room.slots.len(), *asked);

        let sizes = || jobs.iter().map(|job| job.body.len());
        let sample = Sample {
            asked: *asked,
            answered: Instant::now(),
            jobs: jobs.len(),
            bytes: sizes().sum(),
            largest_job: sizes().max().unwrap_or(0),
            slots: shared.slots.size(),
            waiting_jobs: (self.prefetch.len() + jobs.len()).saturating_sub(room.slots.len()),
        };
        self.planner.note_claim(plan, sample);
    }

    /// Does what has to come before the next claim. Returns [`Started::Nothing`] only if the queues
    /// seem to be empty.
    async fn follow_up(&mut self, started: Started) -> Started {
        let shared = self.shared;
        match started {
            // Lets short jobs finish, to make room for a larger claim.
            Started::Jobs if self.planner.last() == Last::Full => yield_now().await,
            Started::Jobs => {}
            Started::Suspect => self.planner.note_suspect(),
            // Jobs that are released now are ready again.
            Started::Nothing if self.prefetch.feed_or_release(shared, 0).await => {
                return Started::Jobs;
            }
            Started::Nothing => {}
        }
        started
    }

    /// Pauses after a failed claim.
    async fn back_off(&mut self, error: &Error) {
        self.planner.note_failure();
        self.shared.health.bad(error);
        self.prefetch.feed_or_release(self.shared, 0).await;

        let pause = sleep(self.backoff.next_pause());
        self.shared.stop.run_until_cancelled(pause).await;
    }
}

/// Ends the claim in progress when a job needs one of its slots, or when a queue that it leaves out
/// has room again.
async fn interrupt_on_change<Never>(
    shared: &Shared,
    room: &Room<'_>,
    full_queues: &FullQueues<'_>,
) -> Never {
    let has_more_slots = async {
        match &room.kept {
            Some(kept) => shared.slots.outgrow(kept).await,
            None => pending().await,
        }
    };

    tokio::select! {
        biased;
        () = shared.slot_wanted.notified() => {}
        () = full_queues.any_has_room() => {}
        () = has_more_slots => {}
    }
    shared.interrupt_claim();
    pending().await
}

/// Returns the hook that reserves in the worker's place while one of its queues has a limit.
pub(super) fn rationing(shared: &Shared) -> Option<&dyn Rationing> {
    shared
        .hooks
        .before_claim
        .iter()
        .find_map(|hook| hook.rationing())
}

/// Records the load of the worker from a reservation.
fn record_load(shared: &Shared, taken: usize, asked_for: usize, asked: Instant) {
    if taken < asked_for {
        return;
    }

    if asked_for == 1 {
        // The reservation may have waited for its job.
        shared.stats.load.now(true);
    } else {
        shared.stats.load.was_full();
        shared.stats.reserve.note(asked.elapsed());
    }
}
