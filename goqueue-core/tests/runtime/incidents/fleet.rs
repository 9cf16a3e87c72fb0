//! Worker processes that crash and start again, and the mails that wait meanwhile.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use goqueue_core::{
    Handler, Job, JobContext, JobId, JobResult, Queue, QueueName, Worker, driver::PageRequest,
};
use goqueue_memory::MemoryDriver;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::{
    task::{JoinHandle, JoinSet},
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;

use crate::wrap::{FaultControl, Faults, FaultyDriver, Op};

pub(super) const SECOND: Duration = Duration::from_secs(1);
pub(super) const MINUTE: Duration = Duration::from_secs(60);

#[derive(Clone, Serialize, Deserialize)]
pub(super) enum Work {
    Takes(Duration),
    KillsAfter(Duration),
    /// Enqueued at this time of the test.
    Mail(Duration),
}

impl Job for Work {
    const NAME: &'static str = "work";
}

#[derive(Debug, Default)]
pub(super) struct Seen {
    pub(super) crashes: usize,
    pub(super) finished: BTreeSet<JobId>,
    /// Of the mails that were in no crash.
    pub(super) longest_wait: Duration,
}

#[derive(Clone)]
struct Process {
    began: Instant,
    seen: Arc<Mutex<Seen>>,
    connection: FaultControl,
    crashed: CancellationToken,
}

impl Handler for Work {
    async fn handle(self, cx: JobContext) -> JobResult {
        let process = cx.state::<Process>()?;
        match self {
            Self::Takes(time) => {
                sleep(time).await;
                process.seen.lock().finished.insert(cx.id());
            }
            Self::KillsAfter(time) => {
                sleep(time).await;
                process.connection.cut().await;
                process.crashed.cancel();
                process.seen.lock().crashes += 1;
            }
            Self::Mail(enqueued) => {
                if cx.attempt() == 1 {
                    let mut seen = process.seen.lock();
                    seen.longest_wait = seen.longest_wait.max(process.began.elapsed() - enqueued);
                }
                sleep(SECOND / 20).await;
            }
        }
        Ok(())
    }
}

pub(super) struct Fleet {
    pub(super) queue: Queue,
    pub(super) seen: Arc<Mutex<Seen>>,
    began: Instant,
    tasks: JoinSet<()>,
}

impl Fleet {
    pub(super) fn new() -> Self {
        Self {
            queue: Queue::new(MemoryDriver::new()),
            seen: Arc::default(),
            began: Instant::now(),
            tasks: JoinSet::new(),
        }
    }

    pub(super) async fn enqueue(&self, job: Work) -> JobId {
        self.queue.enqueue(job).await.unwrap().id()
    }

    /// Returns the worker of a new process, whose calls take 2 ms.
    fn process(&self) -> impl Fn() -> (Worker, Process) + use<> {
        let backend = Arc::clone(self.queue.driver());
        let seen = Arc::clone(&self.seen);
        let began = self.began;

        move || {
            let driver = FaultyDriver::new(Arc::clone(&backend));
            for op in [Op::Claim, Op::Settle, Op::State, Op::StateWrite] {
                driver.faults().slow(op, SECOND / 500);
            }
            let process = Process {
                began,
                seen: Arc::clone(&seen),
                connection: driver.faults(),
                crashed: CancellationToken::new(),
            };

            let worker = Worker::builder(&Queue::new(driver))
                .only_registered()
                .register::<Work>()
                .queue("default", 1)
                .queue("mail", 1)
                .state(process.clone());
            (worker.build().unwrap(), process)
        }
    }

    /// Starts processes that a supervisor starts again after each crash.
    pub(super) fn supervise(&mut self, processes: usize) {
        for _ in 0..processes {
            let start = self.process();
            self.tasks.spawn(async move {
                loop {
                    let (worker, process) = start();
                    process.crashed.run_until_cancelled(worker.run()).await;
                }
            });
        }
    }

    /// Starts a process that gets SIGTERM after `life`, and SIGKILL 30 seconds later. Returns
    /// whether it has exited before that.
    pub(super) fn deploy(&self, life: Duration) -> JoinHandle<bool> {
        let (worker, process) = self.process()();
        tokio::spawn(async move {
            let mut run = std::pin::pin!(worker.run_until(sleep(life)));
            let exit = tokio::time::timeout(life + SECOND * 30, &mut run).await;
            process.connection.cut().await;
            exit.is_ok()
        })
    }

    pub(super) fn elapsed(&self) -> Duration {
        self.began.elapsed()
    }

    /// Enqueues a mail each second.
    pub(super) fn send_mails(&mut self, to: &'static str) {
        let queue = self.queue.clone();
        let began = self.began;
        self.tasks.spawn(async move {
            loop {
                let mail = queue.enqueue(Work::Mail(began.elapsed()));
                mail.queue(to).await.unwrap();
                sleep(SECOND).await;
            }
        });
    }

    /// Waits until all these jobs have ended, and returns the dead letters of both queues.
    pub(super) async fn dead_after(&self, jobs: &[JobId]) -> BTreeSet<JobId> {
        let inspect = self.queue.inspect().unwrap();
        for _ in 0..12 * 60 {
            sleep(MINUTE).await;

            let mut dead = BTreeSet::new();
            for queue in ["default", "mail"].map(|name| QueueName::new(name).unwrap()) {
                let letters = inspect.dead_letters(&queue, PageRequest::first(200)).await;
                dead.extend(letters.unwrap().items.iter().map(|letter| letter.id));
            }

            let seen = self.seen.lock();
            let has_ended = |job| dead.contains(job) || seen.finished.contains(job);
            if jobs.iter().all(has_ended) {
                return dead;
            }
        }
        panic!("jobs are left after 12 hours: {:?}", self.seen.lock());
    }
}
