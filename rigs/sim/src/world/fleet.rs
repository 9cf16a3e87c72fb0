//! The workers and the mover of the outbox. Each is started again when it has ended or was killed.

use std::{collections::BTreeMap, panic::AssertUnwindSafe, sync::Arc, time::Duration};

use futures_util::FutureExt;
use goqueue::{
    Mover, Queue, Result, Schedule, Worker, WorkerBuilder,
    middleware::{CircuitBreakerLayer, ConcurrencyLimitLayer, LogLayer, from_fn},
    schedule::{self, CatchUp, Slot},
};
use parking_lot::Mutex;
use tokio::time::sleep;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::{
    Client, Process, World,
    callers::Awaiting,
    deploys::Renamed,
    endpoint::Forwarder,
    handlers::{Bulk, NAMES, Plain, watch},
};
use crate::{
    history::{Event, Key},
    program::{Kind, Overlap, QUEUES, SCHEDULED},
};

/// The lease of workers and movers, on virtual and on real time.
pub(crate) const LEASE: [Duration; 2] = [Duration::from_secs(10), Duration::from_secs(4)];
/// The lease on a slow backend. A worker gives back the jobs of a reservation that has taken longer
/// than the lease.
const SLOW_LEASE: Duration = Duration::from_secs(20);
/// The grace period of a shutdown.
pub(crate) const GRACE: Duration = Duration::from_secs(1);
/// The pause before a process is started again.
const RESTART: Duration = Duration::from_millis(500);
/// How often a real process checks that it was not suspended.
const BEAT: Duration = Duration::from_millis(250);

/// The name of the schedule.
pub(super) const SCHEDULE: &str = "regular";

#[derive(Default)]
pub(super) struct Fleet {
    /// Stops all of them.
    stop: Mutex<CancellationToken>,
    tasks: TaskTracker,
    /// The current process of each worker, and of the mover as `None`.
    pub(super) members: Mutex<BTreeMap<Option<usize>, Member>>,
    pub(super) requeueing: tokio::sync::Mutex<()>,
}

#[derive(Clone)]
pub(super) struct Member {
    pub(super) process: Process,
    stop: CancellationToken,
    dropped: CancellationToken,
}

impl World {
    pub(super) fn start_fleet(self: &Arc<Self>, workers: usize) {
        let has_schedule = self.fleet_has_schedule();
        let stop = CancellationToken::new();
        *self.fleet.stop.lock() = stop.clone();
        let mover = self.program.setup.outbox.then_some(None);
        for number in (0..workers).map(Some).chain(mover) {
            let keep =
                Arc::clone(self).keep_running(number, workers == 1, has_schedule, stop.clone());
            self.fleet.tasks.spawn(keep);
        }
    }

    pub(super) async fn stop_fleet(&self) {
        self.fleet.stop.lock().cancel();
        self.fleet.tasks.close();
        self.fleet.tasks.wait().await;
        self.fleet.members.lock().clear();
    }

    fn member(&self, worker: Option<usize>) -> Option<Member> {
        let number = worker.map(|number| number % self.program.workers());
        self.fleet.members.lock().get(&number).cloned()
    }

    pub(super) fn restart(&self, worker: usize, is_dropped: bool) {
        self.member(Some(worker))
            .inspect(|one| if is_dropped { &one.dropped } else { &one.stop }.cancel());
    }

    pub(super) fn kill(&self, worker: Option<usize>, after: u32) {
        self.member(worker)
            .inspect(|one| *one.process.fuse.lock() = Some(after));
    }

    async fn keep_running(
        self: Arc<Self>,
        number: Option<usize>,
        is_alone: bool,
        has_schedule: bool,
        stop: CancellationToken,
    ) {
        while !stop.is_cancelled() {
            let client = number.map_or(Client::Mover, Client::Worker);
            let process = self.process(client, None);
            let member = Member {
                process,
                stop: stop.child_token(),
                dropped: CancellationToken::new(),
            };
            self.fleet.members.lock().insert(number, member.clone());
            let life = async move {
                let process = &member.process;
                let work = async {
                    match number {
                        Some(number) => member.work(number, is_alone, has_schedule).await,
                        None => member.forward().await,
                    }
                };
                tokio::select! {
                    biased;
                    ended = process.live(AssertUnwindSafe(work).catch_unwind()) => match ended {
                        Some(Ok(result)) => drop(process.expect(result)),
                        Some(Err(_)) => process.report("panic", "a worker or mover has panicked".into()),
                        None => {}
                    },
                    () = process.notice_stalls(), if process.world.host.is_real() => {}
                }
            };
            self.host.run(client, Box::pin(life)).await;
            stop.run_until_cancelled(sleep(RESTART)).await;
        }
    }

    fn lease(&self) -> Duration {
        use crate::program::{Action, ServerFault::SlowForAll};
        let is_slow = |action: &Action| {
            matches!(
                action,
                Action::Server {
                    fault: SlowForAll,
                    ..
                }
            )
        };
        if self.program.steps.iter().any(|step| is_slow(&step.action)) {
            return SLOW_LEASE;
        }
        LEASE[usize::from(self.host.is_real())]
    }

    /// Returns the key of the job or batch of a time of the schedule.
    fn key_of(&self, slot: Slot) -> Key {
        let since = slot.time().duration_since(self.began.1).unwrap_or_default();
        Key {
            label: SCHEDULED,
            round: since.as_millis() as u64,
        }
    }
}

impl Member {
    async fn forward(&self) -> Result<()> {
        let (process, layout) = (&self.process, *self.process.world.layout.lock());
        let Some(server) = self.stop.run_until_cancelled(process.connect()).await else {
            return Ok(());
        };
        let [outbox, jobs] =
            [layout.outbox, layout.jobs].map(|site| process.queue_at(site, layout.store, &server));
        let mover = Mover::new(&outbox, &jobs)
            .queues(QUEUES)
            .poll_interval(Duration::from_millis(400));
        mover
            .lease(process.world.lease())
            .forward_until(self.stop.cancelled())
            .await
            .map(drop)
    }

    async fn work(&self, number: usize, is_alone: bool, has_schedule: bool) -> Result<()> {
        let (process, layout) = (&self.process, *self.process.world.layout.lock());
        let Some(server) = self.stop.run_until_cancelled(process.connect()).await else {
            return Ok(());
        };
        let queue = process.queue_at(layout.jobs, layout.store, &server);
        let mut builder = process.builder(&queue, number);
        for at in if is_alone {
            vec![0, 1]
        } else {
            process.world.program.setup.queues_of(number)
        } {
            builder = builder.queue(QUEUES[at], 2 - at as u32);
        }
        if has_schedule {
            builder = process.with_schedule(builder, &queue);
        }
        let worker = builder.build()?;
        let handle = worker.handle();
        process.note(Event::WorkerStarted { number });
        let signal = async {
            self.stop.cancelled().await;
            process.note(Event::WorkerStopping);
        };
        match self
            .dropped
            .run_until_cancelled(worker.run_until(signal))
            .await
        {
            Some(report) => drop(report?),
            None => {
                // It may abandon jobs, as if it was lost.
                process.hit();
                process.note(Event::WorkerStopping);
                handle.ended().await;
            }
        }
        process.note(Event::WorkerStopped);
        // As the program ends.
        process.killed.cancel();
        process
            .world
            .known
            .lock()
            .running
            .retain(|(pid, ..), _| *pid != process.pid);
        Ok(())
    }
}

impl Process {
    fn builder(&self, queue: &Queue, number: usize) -> WorkerBuilder {
        let (setup, reporter, watcher) = (&self.world.program.setup, self.clone(), self.clone());
        let spec = setup.worker(number);
        let mut builder = Worker::builder(queue)
            .only_registered()
            .register::<Awaiting>()
            .register::<Bulk>()
            .concurrency(spec.extra_slots + 1)
            .prefetch(if queue.capabilities().release_without_attempt {
                spec.prefetch
            } else {
                0
            })
            .reserve_ahead(!spec.is_on_demand)
            .lease(self.world.lease())
            .shutdown_grace(GRACE)
            .unknown_job_timeout(setup.unknown_job_timeout.0)
            .state(self.clone())
            .on_job_complete(move |run| {
                reporter.note(Event::Settled {
                    id: run.id,
                    outcome: run.outcome,
                });
            });
        let is_new = self.world.known.lock().deployed.contains(&number);
        builder = if is_new {
            self.world.known.lock().new_workers.insert(self.pid);
            self.note(Event::HasNewBuild);
            builder.register::<Renamed>()
        } else {
            builder.register::<Plain>()
        };
        if let Some(slots) = spec
            .queue_slots
            .filter(|slots| *slots <= spec.extra_slots && spec.only_queue != Some(1))
        {
            builder = builder.queue_concurrency(QUEUES[0], slots);
        }
        let mut jobs = self.world.specs.jobs.values();
        if jobs.any(|job| job.kind == Kind::Forwarded || job.is_forwarded()) {
            builder = builder.register_raw(NAMES[Kind::Forwarded as usize], Forwarder);
        }
        if spec.strict {
            builder = builder.strict().strict_priorities();
        }
        // Where a snooze spends an attempt, these layers use up the attempts of jobs that never
        // ran.
        if setup.layers && queue.capabilities().release_without_attempt {
            builder = builder
                .layer(LogLayer::new())
                .layer(CircuitBreakerLayer::new(5, Duration::from_millis(500)))
                .layer(ConcurrencyLimitLayer::new(6).snooze_for(Duration::from_secs(1)));
        }
        builder.layer(from_fn(move |request, next| {
            watch(watcher.clone(), request, next)
        }))
    }

    fn with_schedule(&self, builder: WorkerBuilder, queue: &Queue) -> WorkerBuilder {
        let Some(spec) = self.world.program.setup.schedule() else {
            return builder;
        };
        let schedule = Schedule::every(spec.every.0).overlap(match spec.overlap {
            Overlap::Allow => schedule::Overlap::Allow,
            Overlap::Skip => schedule::Overlap::Skip,
            Overlap::Queue => schedule::Overlap::Queue,
        });
        let catches_up = spec.catches_up && spec.overlap != Overlap::Skip;
        let schedule = if catches_up {
            schedule.catch_up(CatchUp::All(1_000))
        } else {
            schedule
        };
        let (process, queue) = (self.clone(), queue.clone());
        if spec.batch.is_none() {
            return builder.schedule(SCHEDULE, schedule, move |slot| -> Plain {
                let job = process.world.key_of(slot);
                process.note(Event::Offered {
                    job,
                    outbox: false,
                    transaction: false,
                });
                process.world.task(job)
            });
        }
        builder.schedule(SCHEDULE, schedule, move |slot| {
            let batch = process.world.key_of(slot);
            process.note(Event::BatchOffered { batch });
            process
                .world
                .pack(&queue, batch)
                .expect("the batch of a schedule is valid")
        })
    }

    /// Records it as a fault when the process was frozen, or the machine has stalled.
    async fn notice_stalls(&self) {
        loop {
            let before = self.world.now();
            sleep(BEAT).await;
            let until = self.world.now();
            if until - before > BEAT * 3 {
                self.note(Event::Hit { until });
            }
        }
    }
}
