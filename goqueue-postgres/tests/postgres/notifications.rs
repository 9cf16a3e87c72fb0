//! Workers are woken by other processes, also after their connection was cut.

use std::{sync::Arc, time::Duration};

use crate::support::*;
use goqueue_core::driver::{Driver, QueueShare, ReserveRequest, Verdict};
use tokio::{
    sync::mpsc::unbounded_channel,
    time::{Instant, sleep},
};

/// How long a worker without notifications may take: the poll interval, and slack for a busy
/// machine.
const POLLED: Duration = Duration::from_millis(500 + 1_500);
const NOTIFIED: Duration = Duration::from_millis(50);

#[tokio::test(flavor = "multi_thread")]
async fn a_cut_listener_recovers() {
    let mut server = Server::start().await;
    let database = Database::on(&server.url()).await;
    let (producer, consumer) = (database.driver().await, database.driver().await);
    let consumer: Arc<dyn Driver> = Arc::new(consumer);
    let (started, mut starts) = unbounded_channel();
    let worker = tokio::spawn(async move {
        loop {
            let share = QueueShare::new(queue("q"), 1);
            let mut request = ReserveRequest::new(vec![share], 1, Duration::from_secs(30));
            request.wait = Duration::from_secs(5);
            let Ok(jobs) = consumer.reserve(request).await else {
                continue;
            };
            for job in &jobs {
                started.send((job.lease.id, Instant::now())).unwrap();
            }
            settle(&*consumer, &jobs, Verdict::Ack).await;
        }
    });
    // Enqueues a job every 100 ms, and returns how long each takes to start.
    let mut run = async |jobs: usize| {
        let mut delays = Vec::new();
        for _ in 0..jobs {
            let job = job("work");
            let id = job.id;
            push(&producer, vec![job]).await;
            let pushed = Instant::now();
            let (started, at) = starts.recv().await.unwrap();
            assert_eq!(started, id);
            delays.push(at.saturating_duration_since(pushed));
            sleep(Duration::from_millis(100)).await;
        }
        delays.sort_unstable();
        delays
    };
    for _ in 0..10 {
        let cut = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity \
                   WHERE query LIKE 'LISTEN%'";
        while database.run(cut).await.is_empty() {
            sleep(Duration::from_millis(10)).await;
        }
        let cut = Instant::now();
        while cut.elapsed() < Duration::from_secs(2) {
            let delay = run(1).await[0];
            assert!(delay <= POLLED, "{delay:?}");
        }
        let delays = run(5).await;
        assert!(delays[2] <= NOTIFIED, "{delays:?}");
    }
    server.kill();
    sleep(Duration::from_millis(500)).await;
    server.resume().await;
    sleep(Duration::from_secs(3)).await;
    let delays = run(5).await;
    assert!(delays[2] <= NOTIFIED, "{delays:?}");
    worker.abort();
}
