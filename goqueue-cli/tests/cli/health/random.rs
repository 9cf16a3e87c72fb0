//! Random programs on virtual time. The page is red for each way to fail, and green for the same
//! program without the fault.
//!
//! `GOQUEUE_TEST_SEEDS` sets their number for each way, and `GOQUEUE_TEST_FIRST_SEED` the first
//! one.

use std::time::Duration;

use goqueue::{Priority, Queue, limit::Limit, middleware::CircuitBreakerLayer};
use tokio::time::Instant;

use super::{
    scene::Scene,
    service::{Fault, Mail, Odd, Process, pass},
};

/// A complete outage shows within this many seconds.
const DEADLINE: u64 = 180;
/// For how many more seconds the page is watched.
const WATCHED: u64 = 240;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Way {
    Error,
    Panic,
    Timeout,
    Hang,
    Refusal,
    Crash,
    NoWorker,
    /// Only the jobs of a second name crash their worker, and the others go on succeeding.
    CrashBesideSuccesses,
    /// A watchdog never lets the long jobs of a second name end.
    RestartsBesideSuccesses,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Feature {
    Plain,
    Group,
    OrderingKey,
    UniqueKey,
    Priority,
    Tracked,
    Step,
    Limit,
}

#[derive(Clone, Copy, Debug)]
struct Program {
    seed: u64,
    way: Way,
    slots: usize,
    backlog: usize,
    /// How long a job takes, in milliseconds.
    duration: u64,
    features: [Feature; 2],
    /// Whether jobs keep arriving, at less than half the rate at which they can run.
    has_arrivals: bool,
    /// A run that takes minutes, and advances. Only the program without the fault has it.
    long_run: Option<Mail>,
}

/// The generator of Lehmer, with the constants of MINSTD.
struct Random(u64);

impl Random {
    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        self.0 = self.0 * 48_271 % 2_147_483_647;
        choices[(self.0 >> 8) as usize % choices.len()]
    }
}

impl Program {
    fn draw(seed: u64, way: Way) -> Self {
        use Feature::{Group, Limit, OrderingKey, Plain, Priority, Step, Tracked, UniqueKey};
        let features = [
            Plain,
            Group,
            OrderingKey,
            UniqueKey,
            Priority,
            Tracked,
            Step,
            Limit,
        ];

        let mut random = Random((seed * 7 + way as u64 + 1) * 1_000_003 % 2_147_483_647);
        let mut program = Self {
            seed,
            way,
            slots: random.pick(&[1, 4, 32]),
            backlog: random.pick(&[1, 3, 40, 300]),
            duration: random.pick(&[50, 1_000, 10_000, 40_000]),
            features: [random.pick(&features), random.pick(&features)],
            has_arrivals: random.pick(&[false, true]),
            long_run: random.pick(&[None, Some(Mail::Reporting(300)), Some(Mail::Stepping(30))]),
        };

        // A lost job comes back behind the backlog, so it crashes only rarely beside a long one.
        if way == Way::CrashBesideSuccesses {
            program.backlog = program.backlog.min(3);
            program.duration = program.duration.min(1_000);
            program.has_arrivals = true;
        }
        program
    }

    fn has(&self, feature: Feature) -> bool {
        self.features.contains(&feature)
    }

    fn start_worker(self, scene: &Scene) -> Process {
        scene.worker(move |worker| {
            let worker = worker.concurrency(self.slots).register::<Odd>();
            match self.way {
                Way::Timeout => worker.timeout(Duration::from_millis(self.duration + 10_000)),
                Way::Refusal => worker.layer(CircuitBreakerLayer::new(2, Duration::from_secs(30))),
                _ => worker,
            }
        })
    }

    async fn enqueue(self, queue: &Queue, number: usize) {
        let mut job = queue.enqueue(if self.has(Feature::Step) {
            Mail::InStep(self.duration)
        } else {
            Mail::Taking(self.duration)
        });

        // A job cannot have both a group and an ordering key.
        let key = format!("key-{}", number % 3);
        if self.has(Feature::Group) {
            job = job.group(key).group_concurrency(2);
        } else if self.has(Feature::OrderingKey) {
            job = job.ordering_key(key);
        } else if self.has(Feature::Priority) && number.is_multiple_of(2) {
            job = job.priority(Priority::High);
        }
        if self.has(Feature::UniqueKey) {
            job = job.unique_key(format!("job-{number}"));
        }
        if self.has(Feature::Tracked) {
            job = job.tracked(Duration::from_secs(3_600));
        }
        job.await.unwrap();
    }

    async fn run(self, has_fault: bool) {
        let scene = Scene::new(self.seed * 7 + self.way as u64);
        if self.has(Feature::Limit) {
            let limit = Limit::new(["mail"]).concurrency(2);
            scene.queue.set_limit("smtp", limit).await.unwrap();
        }
        let process = self.start_worker(&scene);
        self.enqueue(&scene.queue, 0).await;
        pass(self.duration / 1_000 + 5).await;

        match self.way {
            _ if !has_fault => {}
            Way::Error | Way::Refusal => scene.fail(Fault::Error),
            Way::Panic => scene.fail(Fault::Panic),
            Way::Timeout | Way::Hang => scene.fail(Fault::Hang),
            Way::Crash => scene.fail(Fault::Crash),
            Way::NoWorker => process.kill().await,
            Way::CrashBesideSuccesses | Way::RestartsBesideSuccesses => {
                let crashes = self.way == Way::CrashBesideSuccesses;
                let job = scene.queue.enqueue(Odd { crashes });
                job.ordering_key("odd").await.unwrap();
                if !crashes {
                    process.watch(40);
                }
            }
        }
        if let Some(long) = self.long_run.filter(|_| !has_fault) {
            let job = scene.queue.enqueue(long);
            match self.way {
                Way::Timeout => job.timeout(Duration::from_secs(3_600)).await.unwrap(),
                _ => job.await.unwrap(),
            };
        }
        for number in 1..=self.backlog {
            self.enqueue(&scene.queue, number).await;
        }
        if self.has_arrivals {
            let queue = scene.queue.clone();
            tokio::spawn(async move {
                for number in self.backlog + 1..usize::MAX {
                    pass(5 + self.duration / 500).await;
                    self.enqueue(&queue, number).await;
                }
            });
        }

        let began = Instant::now();
        while began.elapsed().as_secs() < DEADLINE + WATCHED {
            let seconds = began.elapsed().as_secs();
            if !has_fault || seconds >= DEADLINE {
                let is_red = !scene.kinds_on_page().await.is_empty();
                assert_eq!(
                    is_red,
                    has_fault,
                    "after {seconds}s, {self:?}: {:#?}",
                    scene.found().await
                );
            }
            pass(if seconds < DEADLINE { 20 } else { 17 }).await;
        }
    }
}

fn check(way: Way) {
    let number = |name, default| std::env::var(name).map_or(default, |text| text.parse().unwrap());
    let first = number("GOQUEUE_TEST_FIRST_SEED", 0);
    for seed in first..first + number("GOQUEUE_TEST_SEEDS", 4) {
        for has_fault in [true, false] {
            // Its end stops the tasks of the program.
            let mut runtime = tokio::runtime::Builder::new_current_thread();
            let runtime = runtime.enable_time().start_paused(true).build().unwrap();
            runtime.block_on(Program::draw(seed, way).run(has_fault));
        }
    }
}

#[test]
fn errors() {
    check(Way::Error);
}

#[test]
fn panics() {
    check(Way::Panic);
}

#[test]
fn timeouts() {
    check(Way::Timeout);
}

#[test]
fn hangs() {
    check(Way::Hang);
}

#[test]
fn refusals() {
    check(Way::Refusal);
}

#[test]
fn crashes() {
    check(Way::Crash);
}

#[test]
fn no_worker() {
    check(Way::NoWorker);
}

#[test]
fn crashes_beside_successes() {
    check(Way::CrashBesideSuccesses);
}

#[test]
fn restarts_beside_successes() {
    check(Way::RestartsBesideSuccesses);
}
