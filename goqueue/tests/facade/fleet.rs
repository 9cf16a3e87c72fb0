//! The claims that one job causes on real servers, with many idle workers and empty queues.

#![cfg(all(feature = "redis", feature = "postgres", feature = "mysql"))]
#![allow(clippy::unwrap_used, reason = "helpers of tests are tests too")]

use std::{
    collections::BTreeSet,
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    time::Duration,
};

use async_trait::async_trait;
use goqueue::{
    Queue, QueueName, Result,
    driver::{Claim, ClaimRequest, Driver, NewJob, Polling, QueueShare, ReserveRequest, Verdict},
};
use goqueue_conformance::{
    databases::shorthands::{job, push, settle, until},
    wrap::{Around, Wrapped},
};
use tokio::{sync::mpsc, time::sleep};

use crate::support::{patient, unique, url};

const HOUR: Duration = Duration::from_secs(3_600);
/// Workers leave a job to each other for a multiple of the time of a poll. So slow polls make the
/// counts independent of the speed of the machine.
const SLOW: Duration = Duration::from_millis(100);

#[derive(Debug, Default)]
struct Counts {
    claims: AtomicUsize,
    /// Claims that have found no job.
    empty: AtomicUsize,
    /// The queues that have been announced as empty, each with the number of the worker.
    announced: Mutex<BTreeSet<(usize, String)>>,
}

#[derive(Debug)]
struct Counting(Arc<dyn Driver>, Arc<Counts>, usize);

#[async_trait]
impl Around for Counting {
    fn inner(&self) -> &Arc<dyn Driver> {
        &self.0
    }

    fn polling(&self) -> Option<&dyn Polling> {
        Some(self)
    }

    async fn claim(&self, request: ClaimRequest) -> Result<Vec<Claim>> {
        self.1.claims.fetch_add(request.queues.len(), SeqCst);
        let claims = self.0.claim(request).await?;
        let empty = claims.iter().filter(|claim| claim.jobs.is_empty());
        self.1.empty.fetch_add(empty.count(), SeqCst);
        Ok(claims)
    }
}

#[async_trait]
impl Polling for Counting {
    async fn poll(&self, queues: &[QueueName], idle: Duration) -> Result<Vec<Duration>> {
        sleep(SLOW).await;
        self.0.polling().unwrap().poll(queues, idle).await
    }

    fn poll_interval(&self) -> Duration {
        self.0.polling().unwrap().poll_interval()
    }

    fn is_notified(&self, queue: &QueueName) -> bool {
        self.0.polling().unwrap().is_notified(queue)
    }

    fn last_claim_finds_empty(&self) -> bool {
        false
    }

    fn announce(&self, text: String) {
        let queues = text.lines().filter_map(|line| line.split(' ').next());
        let queues = queues.map(|queue| (self.2, queue.to_owned()));
        self.1.announced.lock().unwrap().extend(queues);
        self.0.polling().unwrap().announce(text);
    }
}

/// Returns the median number of claims for a job. `settings` keep the jobs apart from those of
/// other tests.
async fn claims_per_job(variable: &str, settings: &str, workers: usize, queues: usize) -> usize {
    let settings = format!("{settings}\nredis.poll_interval = '1m'\npostgres.poll_interval = '1m'");
    let config = patient(&url(variable), &settings);
    let name = unique();
    let queue = |number| QueueName::new(format!("{name}-{number}")).unwrap();
    let shares = (0..queues).map(|number| QueueShare::new(queue(number), 1));
    let mut request = ReserveRequest::new(shares.collect(), 10, HOUR);
    request.wait = HOUR;
    let (counts, (done, mut ended)) = (Arc::<Counts>::default(), mpsc::unbounded_channel());
    let producer = Queue::connect(&config).await.unwrap();
    for number in 0..workers {
        let own = Queue::connect(&config).await.unwrap();
        let counting = Counting(Arc::clone(own.driver()), Arc::clone(&counts), number);
        let driver: Box<dyn Driver> = Box::new(Wrapped(counting));
        let (request, done) = (request.clone(), done.clone());
        tokio::spawn(async move {
            loop {
                let jobs = driver.reserve(request.clone()).await.unwrap();
                settle(&*driver, &jobs, Verdict::Ack).await;
                done.send(()).unwrap();
            }
        });
    }
    let is_notified = !variable.contains("MYSQL");
    // Until a worker has announced all of its queues, it still makes the claims of its start.
    let announced = || counts.announced.lock().unwrap().len();
    let have_joined = async || !is_notified || announced() == workers * queues;
    until("all workers wait", have_joined).await;
    let mut claims = Vec::new();
    for _ in 0..15 {
        let empty = counts.empty.load(SeqCst);
        let job = NewJob {
            queue: queue(queues - 1),
            ..job("work")
        };
        push(&**producer.driver(), vec![job]).await;
        ended.recv().await.unwrap();
        until("the queue is found empty", async || {
            counts.empty.load(SeqCst) > empty
        })
        .await;
        claims.push(counts.claims.swap(0, SeqCst));
    }
    claims.sort_unstable();
    claims[claims.len() / 2]
}

fn schema() -> String {
    format!(
        "postgres.schema = 'fleet_{}'\npostgres.max_connections = 1",
        unique()
    )
}

#[tokio::test]
#[ignore = "needs a server: `cargo xtask test`"]
async fn a_job_causes_few_claims_of_30_workers_on_redis() {
    let prefix = format!("redis.prefix = '{}'", unique());
    let claims = claims_per_job("GOQUEUE_TEST_REDIS_URL", &prefix, 30, 20).await;
    assert!(claims <= 5, "{claims}");
}

#[tokio::test]
#[ignore = "needs a server: `cargo xtask test`"]
async fn a_job_causes_few_claims_of_12_workers_on_postgres() {
    let claims = claims_per_job("GOQUEUE_TEST_POSTGRES_URL", &schema(), 12, 20).await;
    assert!(claims <= 5, "{claims}");
}

#[tokio::test]
#[ignore = "needs a server: `cargo xtask test`"]
async fn empty_queues_are_not_claimed_from_on_mysql() {
    let prefix = format!("mysql.prefix = 'f{}'", &unique()[16..]);
    let claims = claims_per_job("GOQUEUE_TEST_MYSQL_URL", &prefix, 1, 20).await;
    assert!(claims <= 2, "{claims}");
}
