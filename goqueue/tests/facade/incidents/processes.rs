//! Workers in processes of their own, which crash or are told to stop.

use std::{
    env,
    future::pending,
    io::Read,
    process::{Child, Command, Stdio},
};

use goqueue::{
    Handler, Job, JobContext, JobResult, Queue, QueueName, Worker,
    dead_letter::DeadReason,
    driver::{JobState, PageRequest},
    shutdown_signal,
};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use super::{SECOND, connect, until};
use crate::support::unique;

/// In a worker's process: the variable with its server, and the name of its queue.
const WORKER: &str = "GOQUEUE_TEST_INCIDENT";

#[derive(Clone, Serialize, Deserialize)]
enum Work {
    Kill,
    /// Is lost twice with the killer. Then it only ends if its worker sends a mail meanwhile.
    Neighbour,
    Mail,
    Endless,
}

impl Job for Work {
    const NAME: &'static str = "incident";
}

impl Handler for Work {
    async fn handle(self, cx: JobContext) -> JobResult {
        match self {
            Self::Kill => {
                sleep(SECOND).await;
                std::process::exit(1)
            }
            Self::Neighbour if cx.attempt() > 2 => {
                let queue = format!("{}-mail", cx.queue());
                let mail = cx.queue_handle().enqueue(Self::Mail).queue(&queue);
                let mail = mail.tracked(SECOND * 600).await?;
                let mail = cx.queue_handle().job(queue, mail.id());
                Ok(mail.result::<()>(SECOND * 600).await?)
            }
            Self::Neighbour | Self::Endless => pending().await,
            Self::Mail => Ok(()),
        }
    }
}

/// Returns the backend and the name of the queue, if this is the process of a worker.
pub(super) async fn as_worker() -> Option<(Queue, String)> {
    let arguments = env::var(WORKER).ok()?;
    let (server, name) = arguments.split_once(' ').unwrap();

    // The input ends if the test is killed.
    std::thread::spawn(|| {
        let _ = std::io::stdin().read(&mut [0]);
        std::process::exit(2)
    });
    Some((connect(server).await, name.into()))
}

/// Serves as the worker if this is the process of one. Returns whether it was.
async fn was_worker() -> bool {
    let Some((queue, name)) = as_worker().await else {
        return false;
    };

    let worker = Worker::builder(&queue)
        .only_registered()
        .register::<Work>()
        .queue(&name, 1)
        .queue(format!("{name}-mail"), 1);
    let run = worker.build().unwrap().run_until(shutdown_signal());
    run.await.unwrap();
    true
}

/// This test again, as a worker. Dropping it kills it.
pub(super) struct Process(Child);

impl Process {
    pub(super) fn start(server: &str, name: &QueueName) -> Self {
        let test = std::thread::current().name().unwrap().to_owned();
        let mut command = Command::new(env::current_exe().unwrap());
        command
            .args([&test, "--exact", "--include-ignored"])
            .env(WORKER, format!("{server} {name}"))
            .stdin(Stdio::piped())
            .stdout(Stdio::null());
        Self(command.spawn().unwrap())
    }

    fn has_ended(&mut self) -> bool {
        self.0.try_wait().unwrap().is_some()
    }

    fn terminate(&self) {
        let kill = format!("kill -TERM {}", self.0.id());
        let status = Command::new("sh").args(["-c", &kill]).status();
        assert!(status.unwrap().success());
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

async fn enqueue(queue: &Queue, jobs: Vec<Work>) -> QueueName {
    let name = unique();
    queue.enqueue_all(jobs).queue(&name).await.unwrap();
    QueueName::new(name).unwrap()
}

async fn only_the_killer_dies(server: &str) {
    if was_worker().await {
        return;
    }
    let queue = connect(server).await;
    let mut jobs = vec![Work::Neighbour; 4];
    jobs.insert(0, Work::Kill);
    let name = enqueue(&queue, jobs).await;

    let inspect = queue.inspect().unwrap();
    let mut worker = Process::start(server, &name);
    until(async || {
        if worker.has_ended() {
            worker = Process::start(server, &name);
        }
        let stats = inspect.stats(&name).await.unwrap();
        stats.ready + stats.scheduled + stats.running == 0
    })
    .await;

    let dead = inspect.dead_letters(&name, PageRequest::first(9)).await;
    let dead = dead.unwrap().items;
    assert_eq!(dead.len(), 1, "{dead:?}");
    assert_eq!(dead[0].reason, DeadReason::WorkerLost);
    assert!(String::from_utf8_lossy(&dead[0].body).contains("Kill"));
}

#[tokio::test]
#[ignore = "needs a server: `cargo xtask test`"]
async fn mails_go_on_while_a_job_kills_workers_on_redis() {
    only_the_killer_dies("GOQUEUE_TEST_REDIS_URL").await;
}

#[tokio::test]
#[ignore = "needs a server: `cargo xtask test`"]
async fn mails_go_on_while_a_job_kills_workers_on_postgres() {
    only_the_killer_dies("GOQUEUE_TEST_POSTGRES_URL").await;
}

#[tokio::test]
#[ignore = "needs a server: `cargo xtask test`"]
async fn a_long_job_survives_three_deploys_on_kubernetes() {
    const SERVER: &str = "GOQUEUE_TEST_MYSQL_URL";
    if was_worker().await {
        return;
    }
    let queue = connect(SERVER).await;
    let name = enqueue(&queue, vec![Work::Endless]).await;
    let inspect = queue.inspect().unwrap();

    for _ in 0..3 {
        let mut worker = Process::start(SERVER, &name);
        until(async || inspect.stats(&name).await.unwrap().running == 1).await;

        worker.terminate();
        let kill = Instant::now() + SECOND * 30;
        until(async || worker.has_ended() || Instant::now() >= kill).await;
        drop(worker);

        let ready = inspect.peek(&name, JobState::Ready, PageRequest::first(9));
        let ready = ready.await.unwrap().items;
        let attempts = Vec::from_iter(ready.iter().map(|job| job.attempts));
        assert_eq!(attempts, [0], "the job is back, and has lost nothing");
    }
}
