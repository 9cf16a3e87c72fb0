//! Makes a program from a seed. A new feature adds itself here and to [`Feature`].

mod deploys;
mod jobs;
mod journal;
mod managing;
mod packed;
mod scenes;
mod schedules;
mod steps;
mod traps;
mod waits;

use std::{collections::BTreeSet, time::Duration};

use clap::ValueEnum;
use fastrand::Rng;
use goqueue::driver::{Driver, Feature as Routed, UniqueCapability};

use crate::{
    Feature::{self, *},
    program::{
        Action, Imitation, Label, LimitSpec, Overlap, Program, RateSpec, ScheduleSpec, ServerFault,
        Setup, Span, Step, WorkerSpec,
    },
};

const SECOND: u64 = 1_000;
const MINUTE: u64 = 60 * SECOND;
const HOUR: u64 = 60 * MINUTE;
const DAY: u64 = 24 * HOUR;

/// The most workers of a program for a real server.
pub const MOST_REAL_WORKERS: usize = 4;

/// Where a program will run.
#[derive(Clone, Copy, Debug)]
pub enum Target<'a> {
    /// On the memory driver and on virtual time.
    Virtual,
    /// On the server of this driver, with short times.
    Real(&'a dyn Driver, Scenario),
}

/// The faults of a run on a real server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Scenario {
    /// Many short faults of processes, connections and the server
    Mixed,
    /// Every reply takes 1.1 s; jobs must run, and a pause must stop them
    Slow,
    /// The primary goes silent and a replica takes over: Redis Cluster, or PostgreSQL with a
    /// standby
    Failover,
    /// Redis with `noeviction` is full for seconds at a time
    Full,
    /// The same with `volatile-lru`, which then evicts all that it may
    FullVolatile,
    /// The password changes and all connections are closed; the password file follows later
    Password,
}

/// What the backend supports. Most jobs keep to it; the others have to be refused.
#[derive(Clone, Copy, Debug)]
struct Abilities {
    ordering: bool,
    unique: bool,
    /// Priorities, `replace`, limits of groups, and exact unique keys.
    all: bool,
}

struct Generator {
    rng: Rng,
    is_real: bool,
    can: Abilities,
    /// Whether some jobs get options that have to be refused.
    may_refuse: bool,
    on: BTreeSet<Feature>,
    used: BTreeSet<Feature>,
    setup: Setup,
    /// The number of different keys of each kind, and of queues.
    keys: u8,
    queues: usize,
    jobs: Vec<Label>,
    tracked: Vec<Label>,
    batches: Vec<Label>,
    /// The batches whose packed jobs have options, and those that may go to the other queue.
    packed: Vec<Label>,
    movable: Vec<Label>,
    last_label: Label,
}

/// Makes the program of a seed. It may use the features of `with`, beside those that the seed
/// chooses.
#[must_use]
pub fn generate(seed: u64, target: Target<'_>, with: &[Feature]) -> Program {
    // Neighbouring seeds would start with similar numbers.
    let mut rng = Rng::with_seed(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15));
    let is_real = matches!(target, Target::Real(..));
    let count = if is_real {
        rng.usize(12..20)
    } else {
        rng.usize(3..13)
    };
    let all = Feature::all();
    let mut on: BTreeSet<_> = (0..count).map(|_| all[rng.usize(..all.len())]).collect();
    let is_focused = !is_real && traps::focus(&mut rng, &mut on);
    let is_scene = !is_real && with.is_empty() && seed.is_multiple_of(3);
    if is_scene {
        on.retain(|one| rng.u8(..5) == 0 && !scenes::UNFIT.contains(one) && *one != Traps);
    }
    on.extend(with);
    let mut imitates = None;
    let can = match target {
        Target::Virtual => {
            imitates = on
                .contains(&Sqs)
                .then(|| [Imitation::Sqs, Imitation::SqsFifo][rng.usize(..2)]);
            let has_keys = imitates != Some(Imitation::Sqs);
            Abilities {
                ordering: has_keys,
                unique: has_keys,
                all: imitates.is_none(),
            }
        }
        Target::Real(driver, scenario) => {
            on.retain(|feature| {
                ![
                    Months,
                    Fleet,
                    Sqs,
                    Once,
                    SetSchedules,
                    Deadlines,
                    Traps,
                    Forwarded,
                    Deploys,
                    Crashes,
                    CancelIn,
                    Units,
                    Results,
                    Owed,
                ]
                .contains(feature)
            });
            if scenario != Scenario::Mixed {
                // A worker that started again would hide that the former one was stuck, and the run
                // has its own pause.
                let excluded = [
                    Pause,
                    Restarts,
                    Kills,
                    Outages,
                    LostReplies,
                    Move,
                    Outbox,
                    SeparateStore,
                ];
                on.retain(|feature| !excluded.contains(feature));
            }
            match scenario {
                Scenario::Full | Scenario::FullVolatile => on.extend([Feature::Workflows]),
                // They have connections of their own.
                Scenario::Password => drop(on.remove(&Feature::Transactions)),
                _ => {}
            }
            Abilities {
                ordering: driver.capabilities().ordering,
                unique: driver.capabilities().unique != UniqueCapability::None,
                all: driver.routing_for(Routed::Replace).is_some(),
            }
        }
    };
    let mut generator = Generator {
        keys: rng.u8(1..if is_focused { 3 } else { 4 }) * if is_real { 3 } else { 1 },
        queues: rng.usize(1..3),
        rng,
        is_real,
        can,
        // An outbox would accept them, and keep the jobs.
        may_refuse: !on.contains(&Outbox),
        on,
        used: BTreeSet::new(),
        setup: Setup {
            imitates,
            ..Setup::default()
        },
        jobs: Vec::new(),
        tracked: Vec::new(),
        batches: Vec::new(),
        packed: Vec::new(),
        movable: Vec::new(),
        last_label: 0,
    };
    generator.set_up();
    if matches!(target, Target::Real(_, scenario) if scenario != Scenario::Mixed) {
        // Few slots, so that no worker takes all jobs.
        generator.setup.workers = vec![
            WorkerSpec {
                extra_slots: 1,
                ..WorkerSpec::default()
            };
            2
        ];
        generator.setup.limit = None;
    }
    let mut steps = match is_scene {
        true => generator.scene(),
        false => generator.steps(),
    };
    if let Target::Real(_, scenario) = target {
        generator.add_server_faults(&mut steps, scenario);
    }
    Program {
        seed,
        setup: generator.setup,
        steps,
        jobs: generator.last_label as usize,
        features: generator.used,
    }
}

impl Generator {
    /// Returns whether to use a feature here: if it is on, in so many of 100 cases.
    fn uses(&mut self, feature: Feature, percent: u32) -> bool {
        let uses = self.on.contains(&feature) && self.chance(percent);
        self.used.extend(uses.then_some(feature));
        uses
    }

    fn chance(&mut self, percent: u32) -> bool {
        self.rng.u32(..100) < percent
    }

    fn one_of<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.rng.usize(..choices.len())]
    }

    /// Returns one of these numbers of milliseconds.
    fn span(&mut self, choices: &[u64]) -> Span {
        Span(Duration::from_millis(self.one_of(choices)))
    }

    /// Returns the length of a planned wait, such as a delay, a snooze or a pause.
    fn wait(&mut self) -> Span {
        if self.is_real {
            self.span(&[1, 20, 100, 300, 1_000])
        } else if self.uses(Months, 40) {
            self.span(&[DAY, 13 * DAY, 15 * DAY, 31 * DAY, 70 * DAY])
        } else {
            self.span(&[1, 30, 300, 2 * SECOND, 5 * SECOND, MINUTE, HOUR, 6 * HOUR])
        }
    }

    /// Returns the time of a pause or of a limit's hold. SQS deletes a job that has been due for
    /// two weeks.
    fn pause(&mut self) -> Span {
        let time = self.wait();
        match self.setup.imitates {
            Some(_) => Span(time.0.min(Duration::from_millis(6 * HOUR))),
            None => time,
        }
    }

    fn rate(&mut self) -> RateSpec {
        let (count, window) = if self.is_real {
            self.one_of(&[(20, SECOND), (60, 2 * SECOND)])
        } else {
            self.one_of(&[
                (1, 100),
                (3, SECOND),
                (5, 10 * SECOND),
                (100, SECOND),
                (12, HOUR),
                (40, HOUR),
            ])
        };
        RateSpec {
            count,
            window: self.span(&[window]),
        }
    }

    fn label(&mut self) -> Label {
        self.last_label += 1;
        self.last_label
    }

    fn set_up(&mut self) {
        self.used.extend(self.setup.imitates.map(|_| Sqs));
        self.setup.separate_store = self.uses(SeparateStore, 100);
        self.setup.results = self.uses(Results, 100);
        self.setup.owed = self.uses(Owed, 100);
        // No other feature takes part, so it is no `Feature`, and is drawn from a copy of the generator.
        let mut copy = fastrand::Rng::with_seed(self.rng.get_seed().rotate_left(13));
        self.setup.hangs = !self.is_real && copy.u8(..8) == 0;
        self.setup.tenants = !self.is_real && copy.u8(..6) == 0;
        self.setup.finished = self.uses(Finished, 100) || self.setup.results;
        self.setup.outbox = self.on.contains(&Outbox);
        self.setup.layers = self.uses(Layers, 100);
        self.setup.encrypts = self.uses(Encryption, 100);
        if !self.is_real {
            self.setup.round_trip = self.span(&[0, 2, 2, 10, 10, 50]);
        }
        let workers = match self.uses(Fleet, 100) {
            true => self.one_of(&[8, 8, 8, 8, 12, 12, 12, 20, 30, 100]),
            false => self.rng.usize(1..MOST_REAL_WORKERS) + usize::from(self.is_real),
        };
        self.setup.workers = (0..workers).map(|_| self.worker()).collect();
        let is_changed = self.on.contains(&ChangeLimits);
        let units = self.uses(Units, 100).then(|| RateSpec {
            count: 100,
            window: self.span(&[SECOND, 3 * SECOND]),
        });
        let concurrency = self.uses(Concurrency, 100) || is_changed || units.is_some();
        let concurrency =
            concurrency.then(|| self.one_of(&[1, 2, 5, 100]) + u32::from(self.is_real) * 3);
        let rate = self.uses(Rates, 100).then(|| self.rate());
        if concurrency.is_some() || rate.is_some() {
            let (is_shared, at_run_time) = (self.chance(50), self.chance(40));
            self.setup.limit = Some(LimitSpec {
                is_shared,
                concurrency,
                rate,
                units,
                at_run_time,
            });
        }
        if self.can.all || self.chance(10) {
            self.setup.group_concurrency = self.chance(80).then(|| self.rng.u32(1..4));
            self.setup.group_rate = self.on.contains(&GroupRates).then(|| self.rate());
        }
        // Where a job that is given back spends an attempt, its pauses double, so a long time
        // passes quickly.
        self.setup.unknown_job_timeout = match self.setup.imitates {
            Some(Imitation::SqsFifo) if !self.on.contains(&Move) => self.span(&[20 * SECOND, DAY]),
            _ if self.is_real => self.span(&[SECOND]),
            _ => self.span(&[20 * SECOND]),
        };
        self.setup.schedule = self.uses(Schedules, 100).then(|| self.schedule());
        self.setup.traps = self.traps();
    }

    fn worker(&mut self) -> WorkerSpec {
        let can_prefetch = self.can.all || !self.can.ordering;
        WorkerSpec {
            extra_slots: self.one_of(&[0, 1, 3, 7, 31]) + usize::from(self.is_real) * 3,
            prefetch: if can_prefetch && self.uses(Prefetch, 70) {
                self.one_of(&[2, 50])
            } else {
                0
            },
            // Drawn from a copy of the generator, so that the rest of each seed's program stays the
            // same.
            queue_slots: Some(fastrand::Rng::with_seed(!self.rng.get_seed()).usize(1..12))
                .filter(|slots| *slots < 4 && !self.is_real),
            is_on_demand: fastrand::Rng::with_seed(self.rng.get_seed().rotate_left(7)).u8(..5) == 0,
            strict: self.chance(15),
            only_queue: self.chance(20).then(|| self.rng.usize(..2)),
        }
    }

    fn schedule(&mut self) -> ScheduleSpec {
        let mut overlap = self.one_of(&[Overlap::Allow, Overlap::Skip, Overlap::Queue]);
        let mut job = self.job(jobs::Place::Schedule).spec;
        if overlap == Overlap::Queue && !self.can.ordering {
            overlap = Overlap::Skip;
        }
        if overlap == Overlap::Queue {
            (job.group, job.order) = (None, None);
        }
        let every = if self.is_real {
            self.span(&[SECOND, 2 * SECOND])
        } else if self.uses(Months, 100) {
            self.span(&[DAY, 10 * DAY])
        } else {
            self.span(&[SECOND, 5 * SECOND, 20 * SECOND, HOUR])
        };
        let has_batch = self.has_batches() && self.uses(IntoJob, 70);
        // A refusal would fail the schedule at each of its times.
        let may_refuse = std::mem::replace(&mut self.may_refuse, false);
        let batch = has_batch.then(|| self.batch(false).spec);
        self.may_refuse = may_refuse;
        ScheduleSpec {
            catches_up: overlap != Overlap::Skip && self.chance(50),
            overlap,
            every,
            job,
            batch,
        }
    }

    fn add_server_faults(&mut self, steps: &mut Vec<Step>, scenario: Scenario) {
        use ServerFault::{Cut, Freeze, FreezeWorker, Kill, LoseCalls, LoseReplies, Slow, Tear};
        let count = match scenario {
            // Faults excuse much, so some runs have none.
            Scenario::Mixed => self.one_of(&[0, 4, 10, 20]),
            Scenario::Slow | Scenario::Failover => 1,
            Scenario::Full | Scenario::FullVolatile | Scenario::Password => 3,
        };
        for number in 0..count {
            let worker = self.rng.usize(..self.setup.fleet());
            let who = self.chance(70).then_some(worker);
            let fault = match scenario {
                Scenario::Slow => ServerFault::SlowForAll,
                Scenario::Failover => ServerFault::FailOver,
                Scenario::Full | Scenario::FullVolatile => ServerFault::Full,
                Scenario::Password => ServerFault::NewPassword,
                Scenario::Mixed => self.one_of(&[
                    Kill,
                    Freeze,
                    FreezeWorker(worker),
                    FreezeWorker(worker),
                    Cut(who),
                    LoseCalls(who),
                    LoseReplies(who),
                    LoseReplies(who),
                    Tear(who),
                    Slow(who),
                ]),
            };
            let action = Action::Server {
                fault,
                lasts: self.span(match scenario {
                    Scenario::Slow | Scenario::Failover => &[0],
                    _ => &[200, 500, 1_500, 4_000],
                }),
                must_work: scenario != Scenario::Mixed && number == 0,
            };
            let step = Step {
                wait: Span::default(),
                action,
                dies_after: None,
            };
            steps.insert(self.rng.usize(steps.len() / 4..=steps.len()), step);
        }
    }
}
