//! Incidents with workers in processes of their own, whose advice the command itself carries out.

use std::{
    env,
    io::Read,
    path::PathBuf,
    process::{Child, Command, Stdio},
    time::Duration,
};

use goqueue::{Config, QueueName, Schedule, prelude::*, shutdown_signal};
use goqueue_conformance::server::PrivateServer;
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::{
    sync::Semaphore,
    time::{Instant, sleep},
};

use super::{incidents::advice::first_commands, service::Report};
use crate::{
    places::{Kind, Place, on_backends},
    program::{PATIENCE, run},
    web::Web,
};

/// In the process of a worker: the path of its configuration.
const WORKER: &str = "HEALTH_TEST_WORKER";

#[derive(Clone, Copy, Serialize, Deserialize)]
enum Work {
    Quick,
    /// Crashes its worker, until the file `fixed` exists.
    Killer,
    /// Creates the file `started`, and runs until the file `fixed` exists. Crashes a worker that
    /// has two others.
    Video,
}

impl Job for Work {
    const NAME: &'static str = "work";
    const QUEUE: &'static str = "work";
}

impl Handler for Work {
    async fn handle(self, cx: JobContext) -> JobResult {
        // Unlike a counter, this also frees the place of a run that is stopped with its lease.
        static VIDEOS: Semaphore = Semaphore::const_new(2);

        let folder = cx.state::<PathBuf>()?;
        match self {
            Self::Killer if !folder.join("fixed").exists() => std::process::exit(1),
            Self::Killer | Self::Quick => {}
            Self::Video => {
                let Ok(_place) = VIDEOS.try_acquire() else {
                    std::process::exit(1);
                };
                std::fs::write(folder.join("started"), "")?;
                while !folder.join("fixed").exists() {
                    sleep(Duration::from_millis(20)).await;
                }

                // Long enough for the videos of one claim to meet.
                sleep(Duration::from_millis(100)).await;
            }
        }
        Ok(())
    }
}

/// Connects if this is the process of a worker. Also returns the folder of its configuration.
pub(super) async fn queue_of_worker() -> Option<(Queue, PathBuf)> {
    let path = PathBuf::from(env::var_os(WORKER)?);

    // The input ends if the test is killed.
    std::thread::spawn(|| {
        let _ = std::io::stdin().read(&mut [0]);
        std::process::exit(2)
    });

    let queue = Queue::connect(&Config::from_file(&path).unwrap()).await;
    Some((queue.unwrap(), path.parent().unwrap().to_owned()))
}

/// Serves as the worker if this is the process of one. Returns whether it was.
async fn was_worker() -> bool {
    let Some((queue, folder)) = queue_of_worker().await else {
        return false;
    };

    let worker = Worker::builder(&queue).only_registered();
    let worker = worker
        .register::<Work>()
        .handle(async |_: Report, _| JobResult::Ok(()))
        .schedule("often", Schedule::every(Duration::from_secs(1)), |_| Report)
        .state(folder)
        .lease(Duration::from_secs(3))
        .shutdown_grace(Duration::from_millis(100))
        .max_lost_workers(100);
    let run = worker.build().unwrap().run_until(shutdown_signal());
    run.await.unwrap();
    true
}

/// This test again, as a worker.
pub(super) struct Process(Child);

impl Process {
    pub(super) fn start(place: &Place) -> Self {
        let test = std::thread::current().name().unwrap().to_owned();
        let mut command = Command::new(env::current_exe().unwrap());
        command
            .args([&test, "--exact", "--include-ignored"])
            .env(WORKER, &place.config)
            .stdin(Stdio::piped())
            .stdout(Stdio::null());
        Self(command.spawn().unwrap())
    }

    fn has_ended(&mut self) -> bool {
        self.0.try_wait().unwrap().is_some()
    }

    /// Starts the worker again if it has crashed. Returns whether it had.
    fn supervise(&mut self, place: &Place) -> bool {
        let has_ended = self.has_ended();
        if has_ended {
            *self = Self::start(place);
        }
        has_ended
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

pub(super) async fn until(event: &str, mut holds: impl AsyncFnMut() -> bool) {
    let deadline = Instant::now() + PATIENCE;
    while !holds().await {
        assert!(Instant::now() < deadline, "timed out waiting until {event}");
        sleep(Duration::from_millis(200)).await;
    }
}

fn file(place: &Place, name: &str) -> PathBuf {
    place.config.with_file_name(name)
}

fn problems(place: &Place) -> Vec<Value> {
    let found = place.run(&["queues", "--json"]).json();
    found["problems"].as_array().unwrap().clone()
}

/// Returns the only problem, which the first page has to show too.
#[track_caller]
fn only_problem(place: &Place, kind: &str, text: &str) -> String {
    let found = problems(place);
    let [problem] = &found[..] else {
        panic!("{found:#?}")
    };
    assert!(
        problem["kind"] == kind && problem.to_string().contains(text),
        "{problem:#}"
    );

    let page = Web::start(place, &[]).first_page();
    assert_eq!(page.matches("data-kind=").count(), 1, "{page}");
    assert!(page.contains(text), "{page}");
    problem["fix"].as_str().unwrap().into()
}

async fn is_done(queue: &Queue) -> bool {
    let name = QueueName::new("work").unwrap();
    let stats = queue.inspect().unwrap().stats(&name).await.unwrap();
    assert_eq!(stats.dead, 0);
    stats.ready + stats.scheduled + stats.running == 0
}

fn history(place: &Place) -> Value {
    place.run(&["history", "--name", "work", "--json"]).json()["runs"].take()
}

on_backends!(one_job_keeps_killing_its_worker_beside_successes: redis, postgres);
async fn one_job_keeps_killing_its_worker_beside_successes(kind: Kind) {
    if was_worker().await {
        return;
    }
    let place = Place::new(kind).await;
    let queue = place.queue().await;
    for work in [Work::Killer, Work::Quick] {
        queue.enqueue(work).ordering_key("ann").await.unwrap();
    }

    let mut worker = Process::start(&place);
    until("the crashes are reported", async || {
        worker.supervise(&place);
        queue.enqueue(Work::Quick).await.unwrap();
        !problems(&place).is_empty()
    })
    .await;
    only_problem(&place, "failing", "keep losing their workers");
    assert!(history(&place)["lost"].as_u64().unwrap() >= 2);

    std::fs::write(file(&place, "fixed"), "").unwrap();
    until("the jobs are done", async || {
        worker.supervise(&place);
        is_done(&queue).await
    })
    .await;

    drop(worker);
    place.leave().await;
}

on_backends!(a_watchdog_never_lets_a_video_end: redis, sqlite);
async fn a_watchdog_never_lets_a_video_end(kind: Kind) {
    if was_worker().await {
        return;
    }
    let place = Place::new(kind).await;
    let queue = place.queue().await;
    queue.enqueue(Work::Video).await.unwrap();

    let started = file(&place, "started");
    for restarts in 1..=3 {
        let mut worker = Process::start(&place);
        until("the video starts", async || {
            std::fs::remove_file(&started).is_ok()
        })
        .await;
        kill(Pid::from_raw(worker.0.id() as i32), Signal::SIGTERM).unwrap();
        until("the worker has stopped", async || worker.has_ended()).await;
        assert_eq!(history(&place)["interrupted"], restarts);
    }
    let fix = only_problem(&place, "failing", "keep being interrupted");
    assert!(fix.starts_with("stop what restarts the workers"), "{fix}");

    std::fs::write(file(&place, "fixed"), "").unwrap();
    let worker = Process::start(&place);
    until("the video is done", async || is_done(&queue).await).await;
    assert_eq!(problems(&place), [Value::Null; 0]);

    drop(worker);
    place.leave().await;
}

on_backends!(the_advised_limit_ends_the_crashes_of_ten_videos: redis, mysql);
async fn the_advised_limit_ends_the_crashes_of_ten_videos(kind: Kind) {
    if was_worker().await {
        return;
    }
    let place = Place::new(kind).await;
    let queue = place.queue().await;
    queue.enqueue_all([Work::Video; 10]).await.unwrap();

    let mut worker = Process::start(&place);
    until("the crashes are reported", async || {
        worker.supervise(&place);
        !problems(&place).is_empty()
    })
    .await;
    let fix = only_problem(&place, "failing", "keep losing their workers");

    drop(worker);
    for command in first_commands(&fix) {
        let words = Vec::from_iter(command.iter().map(String::as_str));
        place.run(&words).out();
    }

    std::fs::write(file(&place, "fixed"), "").unwrap();
    let mut worker = Process::start(&place);
    until("the videos are done", async || {
        assert!(!worker.has_ended(), "the worker has crashed after: {fix}");
        is_done(&queue).await
    })
    .await;

    drop(worker);
    place.leave().await;
}

/// Starts a Redis that takes snapshots.
async fn private_redis() -> (PrivateServer, Place, Queue) {
    let mut server = PrivateServer::new("refusing");
    let port = server.port().to_string();
    let mut command = Command::new("redis-server");
    command.args([
        "--port",
        &port,
        "--bind",
        "127.0.0.1",
        "--save",
        "3600 1",
        "--dir",
    ]);
    server.launch(command.arg(server.dir()));

    let url = format!("redis://127.0.0.1:{port}");
    let serves = || async { Queue::connect_url(&url).await.is_ok() };
    server.until(PATIENCE, serves).await;

    let place = Place::new(Kind::Sqlite).await;
    let settings = format!("driver = '{url}'\n{}", crate::places::timeouts("60s"));
    std::fs::write(&place.config, settings).unwrap();
    let queue = place.queue().await;
    (server, place, queue)
}

fn redis(server: &PrivateServer, command: &str) -> String {
    let mut client = Command::new("redis-cli");
    client.args(["-p", &server.port().to_string()]);
    run(client.args(command.split(' '))).out()
}

/// Expects one problem with this reason and advice, from the page and from `doctor`.
async fn refusal_is_one_problem(place: &Place, reason: &str, advice: &str) {
    until("the refusal is reported", async || {
        !problems(place).is_empty()
    })
    .await;
    let fix = only_problem(place, "backend_refuses", reason);
    assert!(fix.starts_with(advice), "{fix}");

    let doctor: Value = serde_json::from_str(&place.run(&["doctor", "--json"]).stdout).unwrap();
    let findings = doctor["findings"].as_array().unwrap().iter();
    let bad = Vec::from_iter(findings.filter(|one| one["status"] == "problem"));
    assert!(bad.len() == 1 && bad[0]["fix"] == *fix, "{doctor:#}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "needs a server: `cargo xtask test`"]
async fn redis_refuses_writes_after_a_failed_snapshot_or_without_a_replica() {
    if was_worker().await {
        return;
    }
    let (server, place, queue) = private_redis().await;
    let worker = Process::start(&place);

    queue.enqueue(Work::Video).await.unwrap();
    until("the video starts", async || {
        file(&place, "started").exists()
    })
    .await;

    // A snapshot cannot replace a folder.
    let obstacle = server.dir().join("dump.rdb");
    std::fs::create_dir_all(obstacle.join("file")).unwrap();
    redis(&server, "BGSAVE");
    refusal_is_one_problem(&place, "MISCONF", "repair the server").await;
    std::fs::remove_dir_all(&obstacle).unwrap();
    redis(&server, "SAVE");

    redis(&server, "CONFIG SET min-replicas-to-write 1");
    refusal_is_one_problem(&place, "NOREPLICAS", "start the missing replicas").await;
    redis(&server, "CONFIG SET min-replicas-to-write 0");

    std::fs::write(file(&place, "fixed"), "").unwrap();
    queue.enqueue(Work::Quick).await.unwrap();
    until("the jobs are done", async || is_done(&queue).await).await;
    assert_eq!(problems(&place), [Value::Null; 0]);

    drop(worker);
    place.leave().await;
}

#[tokio::test]
#[ignore = "needs a server: `cargo xtask test`"]
async fn a_replica_of_redis_shows_the_problems_of_its_primary() {
    let (server, place, queue) = private_redis().await;
    queue.enqueue(Work::Quick).max_attempts(1).await.unwrap();
    let worker = Worker::builder(&queue).only_registered();
    let worker = worker.handle(async |_: Work, _| JobResult::Err("no such mailbox".into()));
    worker.build().unwrap().drain().await.unwrap();
    queue.enqueue(Work::Quick).await.unwrap();

    let (replica, of_replica, _) = private_redis().await;
    redis(&server, "CONFIG SET repl-diskless-sync-delay 0");
    redis(&replica, &format!("REPLICAOF 127.0.0.1 {}", server.port()));
    until("the replica follows", async || {
        redis(&replica, "INFO replication").contains("master_link_status:up")
    })
    .await;

    only_problem(&of_replica, "dead_letters", "no such mailbox");
    let found = of_replica.run(&["queues", "--json"]).json();
    assert_eq!(found["unchecked"].as_array().unwrap().len(), 0, "{found:#}");
    assert!(
        found["blind_spots"][0]
            .as_str()
            .unwrap()
            .starts_with("a replica"),
        "{found:#}"
    );
    of_replica.leave().await;
    place.leave().await;
}
