//! Two builds of one service, as processes under traffic, in a rolling deploy and a rollback.
//!
//! The new build gives a type its first field, renames one that has a schedule, raises a timeout
//! and removes a field. All processes append what they enqueue and run to one file.

use std::{
    collections::BTreeSet,
    env,
    fs::{self, OpenOptions},
    io::{Read, Write},
    process::{Child, Command, Stdio},
    time::UNIX_EPOCH,
};

use goqueue::{
    Schedule, WorkerBuilder,
    prelude::*,
    schedule::{CatchUp, Overlap},
};
use serde::{Deserialize, Serialize};
use tokio::{task::spawn_blocking, time::sleep};

use super::{SECOND, stats, until};
use crate::support::{patient, unique, url};

/// In the process of a service: its build, and the name of the test's part of the server.
const SERVICE: &str = "GOQUEUE_TEST_SERVICE";

/// The job types of a build, and the timeout of its `Export`.
trait Build {
    type Cleanup: Job + Default;
    type Tick: Job + From<u64> + Into<u64>;
    type Export: Job + Default;
    type Receipt: Job + Default;
    const NAME: &str;
    const TIMEOUT: u64;
}

macro_rules! build {
    ($build:ident, $timeout:literal, #[$tick:meta] $($job:item)*) => {
        mod $build {
            use super::*;

            $(#[derive(Default, Serialize, Deserialize, Job)] $job)*

            #[derive(Serialize, Deserialize, Job)]
            #[$tick]
            pub(super) struct Tick(u64);

            impl From<u64> for Tick {
                fn from(second: u64) -> Self {
                    Self(second)
                }
            }

            impl From<Tick> for u64 {
                fn from(tick: Tick) -> Self {
                    tick.0
                }
            }

            pub(super) struct Types;

            impl Build for Types {
                type Cleanup = Cleanup;
                type Tick = Tick;
                type Export = Export;
                type Receipt = Receipt;
                const NAME: &str = stringify!($build);
                const TIMEOUT: u64 = $timeout;
            }
        }
    };
}

build! {
    old, 60, #[job(name = "tick", register = false)]

    #[job(name = "cleanup", register = false)]
    pub(super) struct Cleanup;
    #[job(name = "export", timeout = "1m", register = false)]
    pub(super) struct Export;
    #[job(name = "receipt", register = false)]
    pub(super) struct Receipt { order: u32, shop: u32 }
}

build! {
    new, 300, #[job(name = "clock.tick", aliases = ["tick"], register = false)]

    #[job(name = "cleanup", register = false)]
    pub(super) struct Cleanup { #[serde(default)] days: u32 }
    #[job(name = "export", timeout = "5m", register = false)]
    pub(super) struct Export;
    #[job(name = "receipt", register = false)]
    pub(super) struct Receipt { order: u32 }
}

/// The file with the events of one test.
#[derive(Clone)]
struct Events(String);

impl Events {
    fn of(name: &str) -> Self {
        Self(format!("{}/{name}.events", env!("CARGO_TARGET_TMPDIR")))
    }

    fn add(&self, event: &str, value: impl std::fmt::Display) {
        let file = OpenOptions::new().append(true).create(true).open(&self.0);
        let line = format!("{event} {value}\n");
        file.unwrap().write_all(line.as_bytes()).unwrap();
    }

    /// Returns the values of an event, sorted.
    fn values(&self, event: &str) -> Vec<String> {
        let text = fs::read_to_string(&self.0).unwrap_or_default();
        let lines = text.lines().filter_map(|line| line.split_once(' '));
        let own = lines.filter(|(name, _)| *name == event);

        let mut values = Vec::from_iter(own.map(|(_, value)| value.to_owned()));
        values.sort();
        values
    }
}

async fn connect(name: &str) -> Queue {
    let prefix = format!("redis.prefix = '{name}'");
    let config = patient(&url("GOQUEUE_TEST_REDIS_URL"), &prefix);
    Queue::connect(&config).await.unwrap()
}

fn worker<B: Build>(queue: &Queue, events: &Events) -> WorkerBuilder {
    async fn run<J>(_: J, cx: JobContext) -> JobResult {
        cx.state::<Events>()?.add("ran", cx.id());
        Ok(())
    }

    Worker::builder(queue)
        .only_registered()
        .state(events.clone())
        .handle(run::<B::Cleanup>)
        .handle(run::<B::Receipt>)
        .handle(async |job: B::Export, cx: JobContext| {
            if cx.timeout().map(|time| time.as_secs()) != Some(B::TIMEOUT) {
                return Err(JobError::permanent("the timeout is that of another build"));
            }
            run(job, cx).await
        })
        .handle(async |tick: B::Tick, cx: JobContext| {
            cx.state::<Events>()?.add("tick", tick.into());
            JobResult::Ok(())
        })
}

/// Enqueues and runs jobs until the input of the process ends.
async fn serve<B: Build>(name: &str) {
    let queue = connect(name).await;
    let events = Events::of(name);
    let input = spawn_blocking(|| std::io::stdin().read(&mut [0]));

    let traffic = async {
        while !input.is_finished() {
            let jobs = vec![
                queue.enqueue(B::Cleanup::default()).delay(SECOND),
                queue.enqueue(B::Export::default()).delay(SECOND),
                queue.enqueue(B::Receipt::default()).delay(SECOND),
            ];
            for job in queue.enqueue_each(jobs).await.unwrap() {
                events.add("enqueued", job.id());
            }
            events.add(B::NAME, "serves");
            sleep(SECOND / 10).await;
        }
    };

    // A slow machine must not make it skip a time.
    let each_second = Schedule::every(SECOND).overlap(Overlap::Allow);
    let each_second = each_second.catch_up(CatchUp::All(1_000));
    let worker = worker::<B>(&queue, &events).schedule(B::Tick::NAME, each_second, |slot| {
        B::Tick::from(slot.time().duration_since(UNIX_EPOCH).unwrap().as_secs())
    });
    worker.build().unwrap().run_until(traffic).await.unwrap();
}

/// Starts this test again, as a service. It stops when its input is dropped.
fn start(build: &str, name: &str) -> Child {
    let test = std::thread::current().name().unwrap().to_owned();
    let mut command = Command::new(env::current_exe().unwrap());
    command
        .args([&test, "--exact", "--include-ignored"])
        .env(SERVICE, format!("{build} {name}"))
        .stdin(Stdio::piped())
        .stdout(Stdio::null());
    command.spawn().unwrap()
}

/// Waits until a build has served for some seconds.
async fn let_serve(build: &str, events: &Events) {
    for (event, more) in [(build, 20), ("tick", 3)] {
        let enough = events.values(event).len() + more;
        until(event, async || events.values(event).len() >= enough).await;
    }
}

#[tokio::test]
#[ignore = "needs a server: `cargo xtask test`"]
async fn no_job_dies_and_each_time_runs_once_in_a_deploy_and_a_rollback() {
    match env::var(SERVICE).unwrap_or_default().split_once(' ') {
        Some(("old", name)) => return serve::<old::Types>(name).await,
        Some((_, name)) => return serve::<new::Types>(name).await,
        None => {}
    }
    let name = unique();
    let events = Events::of(&name);

    let mut last = start("old", &name);
    let_serve("old", &events).await;
    for build in ["new", "old"] {
        let next = start(build, &name);
        let_serve(build, &events).await;
        assert!(std::mem::replace(&mut last, next).wait().unwrap().success());
        let_serve(build, &events).await;
    }
    assert!(last.wait().unwrap().success());

    // The jobs that the old build cannot read have waited for the next deploy.
    let queue = connect(&name).await;
    queue.jobs().queue("default").run_now().await.unwrap();
    let worker = worker::<new::Types>(&queue, &events).build().unwrap();
    worker.drain().await.unwrap();
    assert_eq!(stats(&queue, "default").await, Default::default());
    assert_eq!(events.values("ran"), events.values("enqueued"));

    let ticks = events.values("tick");
    let seconds = BTreeSet::from_iter(ticks.iter().map(|tick| tick.parse::<usize>().unwrap()));
    let span = seconds.last().unwrap() - seconds.first().unwrap() + 1;
    assert_eq!([ticks.len(), seconds.len()], [span; 2], "{ticks:?}");
    assert_eq!(queue.schedules().await.unwrap().len(), 1);
    fs::remove_file(events.0).unwrap();
}
