//! Many processes that wait for the same queues: how many of them claim for a job, and how soon it
//! starts.

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests too")]

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    sync::Arc,
    time::Duration,
};

use async_trait::async_trait;
use goqueue_core::{
    JobId, QueueName, Result,
    driver::{
        Claim, ClaimRequest, Dispatcher, Driver, Lease, Polling, QueueShare, ReserveRequest,
        Reserved,
    },
};
use goqueue_memory::MemoryDriver;
use parking_lot::Mutex;
use tokio::{
    sync::mpsc,
    task::JoinHandle,
    time::{Instant, sleep},
};

use crate::wrap::{Around, Wrapped};

/// Half of a round trip.
const WAY: Duration = Duration::from_millis(5);
const POLL: Duration = Duration::from_secs(5);
const SECOND: Duration = Duration::from_secs(1);
/// The way of a notification, and a claim.
const AT_ONCE: Duration = WAY.saturating_mul(3);
/// The longest time for which a process leaves a job to others.
const LONGEST: Duration = WAY.saturating_mul(2 * 6 * 4);

#[derive(Debug, Default)]
struct Server {
    /// The due times of the jobs.
    jobs: BTreeMap<QueueName, Vec<Instant>>,
    listeners: Vec<Arc<Dispatcher>>,
    claims: usize,
    polls: usize,
    notices: usize,
}

impl Server {
    fn next(&self, queue: &QueueName) -> Duration {
        let first = self.jobs.get(queue).and_then(|jobs| jobs.iter().min());
        first.map_or(POLL, |due| POLL.min(*due - Instant::now()))
    }

    fn publish(&self, deliver: impl Fn(&Dispatcher) + Send + 'static) {
        let listeners = self.listeners.clone();
        tokio::spawn(async move {
            sleep(WAY).await;
            listeners.iter().for_each(|listener| deliver(listener));
        });
    }
}

#[derive(Debug)]
struct Process {
    unused: Arc<dyn Driver>,
    dispatcher: Arc<Dispatcher>,
    server: Arc<Mutex<Server>>,
}

impl Process {
    async fn call<T>(&self, call: impl FnOnce(&mut Server) -> T) -> T {
        sleep(WAY).await;
        let answer = call(&mut self.server.lock());
        sleep(WAY).await;
        answer
    }
}

#[async_trait]
impl Around for Process {
    fn inner(&self) -> &Arc<dyn Driver> {
        &self.unused
    }

    fn dispatcher(&self) -> &Dispatcher {
        &self.dispatcher
    }

    fn polling(&self) -> Option<&dyn Polling> {
        Some(self)
    }

    async fn claim(&self, request: ClaimRequest) -> Result<Vec<Claim>> {
        let claim = |server: &mut Server, from: &QueueShare| {
            server.claims += 1;
            let (now, all) = (Instant::now(), server.jobs.entry(from.queue.clone()));
            let ready = all.or_default().extract_if(.., |due| *due <= now);
            let jobs = Vec::from_iter(ready.take(from.share).map(|_| reserved(&from.queue)));
            let next = server.next(&from.queue);
            Claim {
                jobs,
                has_more: next.is_zero(),
                next: Some(next),
            }
        };
        let queues = request.queues.iter();
        let claims = self.call(|server| queues.map(|from| claim(server, from)).collect());
        Ok(claims.await)
    }
}

#[async_trait]
impl Polling for Process {
    async fn poll(&self, queues: &[QueueName], _: Duration) -> Result<Vec<Duration>> {
        let poll = self.call(|server| {
            server.polls += 1;
            queues.iter().map(|queue| server.next(queue)).collect()
        });
        Ok(poll.await)
    }

    fn poll_interval(&self) -> Duration {
        POLL
    }

    fn is_notified(&self, _: &QueueName) -> bool {
        true
    }

    fn last_claim_finds_empty(&self) -> bool {
        false
    }

    fn announce(&self, text: String) {
        let server = Arc::clone(&self.server);
        tokio::spawn(async move {
            sleep(WAY).await;
            server.lock().notices += 1;
            server.lock().publish(move |to| to.receive(&text));
        });
    }
}

fn reserved(queue: &QueueName) -> Reserved {
    Reserved {
        body: "".into(),
        attempt: 1,
        lost: 0,
        lease: Lease {
            queue: queue.clone(),
            id: JobId::new(),
            token: 1.into(),
        },
    }
}

fn queue(number: usize) -> QueueName {
    QueueName::new(format!("q{number}")).unwrap()
}

struct Fleet {
    server: Arc<Mutex<Server>>,
    workers: Vec<JoinHandle<()>>,
    /// The worker of each job that starts.
    started: mpsc::UnboundedReceiver<usize>,
}

impl Fleet {
    /// Starts workers one after the other. Each takes up to `slots` jobs, and then none for `busy`.
    async fn start(workers: usize, queues: usize, slots: usize, busy: Duration) -> Self {
        let (start, started) = mpsc::unbounded_channel();
        let mut fleet = Self {
            server: Arc::default(),
            workers: Vec::new(),
            started,
        };
        for number in 0..workers {
            let (dispatcher, start) = (Arc::new(Dispatcher::new()), start.clone());
            fleet.server.lock().listeners.push(Arc::clone(&dispatcher));
            let driver: Box<dyn Driver> = Box::new(Wrapped(Process {
                unused: Arc::new(MemoryDriver::new()),
                dispatcher,
                server: Arc::clone(&fleet.server),
            }));
            let shares = (0..queues).map(|number| QueueShare::new(queue(number), 1));
            let mut request = ReserveRequest::new(shares.collect(), slots, POLL);
            request.wait = 15 * SECOND;
            fleet.workers.push(tokio::spawn(async move {
                loop {
                    let jobs = driver.reserve(request.clone()).await.unwrap();
                    jobs.iter().for_each(|_| start.send(number).unwrap());
                    if !jobs.is_empty() {
                        sleep(busy).await;
                    }
                }
            }));
            sleep(7 * WAY).await;
        }
        sleep(SECOND).await;
        fleet.calls();
        fleet
    }

    fn store(&self, jobs: usize, delay: Duration) {
        let (mut server, due) = (self.server.lock(), Instant::now() + delay);
        server
            .jobs
            .entry(queue(0))
            .or_default()
            .extend(vec![due; jobs]);
    }

    fn push(&self, jobs: usize, delay: Duration) {
        self.store(jobs, delay);
        self.server.lock().publish(|to| to.notify(&queue(0)));
    }

    /// Returns the time until so many jobs have started, and the worker of the last one.
    async fn started(&mut self, jobs: usize) -> (Duration, usize) {
        let (began, mut worker) = (Instant::now(), 0);
        for _ in 0..jobs {
            worker = self.started.recv().await.unwrap();
        }
        (began.elapsed(), worker)
    }

    /// Returns the claims, polls and notices since the last call.
    fn calls(&self) -> [usize; 3] {
        let server = &mut *self.server.lock();
        [&mut server.claims, &mut server.polls, &mut server.notices].map(mem::take)
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_starts_at_once_with_at_most_five_claims_and_workers_take_turns() {
    for (workers, slots, busy) in [(30, 10, 0), (100, 10, 0), (100, 1, 3)] {
        let mut fleet = Fleet::start(workers, 1, slots, busy * SECOND).await;
        let mut shares = vec![0; workers];
        for job in 0..workers + 20 {
            fleet.push(1, Duration::ZERO);
            let (took, worker) = fleet.started(1).await;
            shares[worker] += 1;
            sleep(SECOND).await;
            let [claims, ..] = fleet.calls();
            assert!(claims <= 5, "{claims} claims for job {job} of {workers}");
            // A poll may be on its way.
            assert!(
                took <= AT_ONCE + 2 * WAY,
                "job {job} of {workers}: {took:?}"
            );
        }
        assert!(shares.iter().all(|jobs| *jobs <= 5), "{shares:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_costs_the_same_beside_empty_queues_and_one_worker_sends_no_notice() {
    for queues in [1, 20] {
        let mut fleet = Fleet::start(1, queues, 10, Duration::ZERO).await;
        fleet.push(1, Duration::ZERO);
        assert_eq!(fleet.started(1).await.0, AT_ONCE);
        sleep(SECOND).await;
        assert_eq!(fleet.calls(), [2, 0, 0]);
        sleep(12 * POLL).await;
        assert_eq!(fleet.calls(), [0, 12, 0]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_delayed_job_needs_few_calls_as_well() {
    let mut fleet = Fleet::start(100, 1, 10, Duration::ZERO).await;
    for _ in 0..20 {
        fleet.push(1, SECOND / 2);
        assert!(fleet.started(1).await.0 <= SECOND / 2 + 3 * AT_ONCE);
        sleep(SECOND / 2).await;
        let [claims, polls, _] = fleet.calls();
        // A fifth of the workers have their regular poll in this second.
        assert!(claims <= 6 && polls <= 35, "{claims} claims, {polls} polls");
    }
}

#[tokio::test(start_paused = true)]
async fn the_last_worker_takes_over_from_those_that_were_killed() {
    for left in [0, 50, 99] {
        let mut fleet = Fleet::start(100, 1, 10, Duration::ZERO).await;
        let _left = fleet.workers.remove(left);
        fleet.workers.iter().for_each(JoinHandle::abort);
        for job in 0..5 {
            fleet.push(1, Duration::ZERO);
            let most = AT_ONCE + if job < 2 { LONGEST } else { Duration::ZERO };
            assert!(fleet.started(1).await.0 <= most, "job {job}");
            sleep(SECOND).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_backlog_reaches_all_workers() {
    let mut fleet = Fleet::start(100, 1, 10, 60 * SECOND).await;
    fleet.push(1_000, Duration::ZERO);
    assert!(fleet.started(1_000).await.0 <= AT_ONCE + LONGEST);
}

#[tokio::test(start_paused = true)]
async fn no_job_of_a_stream_is_left_to_a_poll_and_the_notices_end() {
    let mut random = fastrand::Rng::with_seed(1);
    for (slots, busy) in [(10, 0), (1, 200), (2, 20)] {
        let mut fleet = Fleet::start(30, 3, slots, Duration::from_millis(busy)).await;
        let mut workers = BTreeSet::new();
        for _ in 0..100 {
            let jobs = random.usize(1..8);
            for _ in 0..jobs {
                sleep(Duration::from_millis(random.u64(0..40))).await;
                fleet.push(1, Duration::ZERO);
            }
            let (took, worker) = fleet.started(jobs).await;
            assert!(took <= 2 * LONGEST, "{took:?}");
            workers.insert(worker);
        }
        assert!(workers.len() > 15, "{workers:?}");
        sleep(SECOND).await;
        fleet.calls();
        sleep(POLL).await;
        let [claims, _, notices] = fleet.calls();
        assert_eq!((claims, notices), (0, 0));
    }
}

#[tokio::test(start_paused = true)]
async fn a_lost_notification_delays_a_job_by_one_poll_at_most() {
    let mut fleet = Fleet::start(3, 20, 10, Duration::ZERO).await;
    for _ in 0..3 {
        fleet.store(1, Duration::ZERO);
        assert!(fleet.started(1).await.0 <= POLL + 2 * AT_ONCE);
        sleep(SECOND).await;
    }
}
