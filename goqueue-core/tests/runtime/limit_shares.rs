//! What workers take of a limit, and leave to others. On a paused clock.
#![allow(clippy::unwrap_used, reason = "a test may panic")]

use std::{sync::Arc, time::Duration};

use goqueue_core::{Handler, Job, JobContext, JobResult, Queue, Worker, limit::Limit};
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use crate::{
    rig::{Rig, Task, pass},
    wrap::{FaultControl, Faults, FaultyDriver, Op},
};

const HOUR: Duration = Duration::from_secs(3600);

async fn limited(queues: &[&str], rate: &str) -> Rig {
    let rig = Rig::new();
    let limit = Limit::new(queues.iter().copied()).rate(rate.parse().unwrap());
    rig.queue.set_limit("api", limit).await.unwrap();
    rig
}

async fn add(rig: &Rig, queue: &str, jobs: usize, seconds: u64) {
    let jobs = (0..jobs).map(|_| Task(queue.into(), seconds));
    rig.queue.enqueue_all(jobs).queue(queue).await.unwrap();
}

/// Disconnects its worker for good.
#[derive(Serialize, Deserialize)]
struct Kill;

impl Job for Kill {
    const NAME: &'static str = "kill";
}

impl Handler for Kill {
    async fn handle(self, cx: JobContext) -> JobResult {
        cx.state::<FaultControl>()?.cut().await;
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn a_lost_worker_costs_a_slow_rate_at_most_one_start_more_than_it_ran() {
    let rig = limited(&["default"], "40/1h").await;
    rig.queue.enqueue_all((0..40).map(|_| Kill)).await.unwrap();
    for killed in 1..=5 {
        let line = FaultyDriver::new(Arc::clone(rig.queue.driver()));
        let faults = line.faults();
        faults.slow(Op::StateWrite, Duration::from_millis(5));
        let worker = Worker::builder(&Queue::new(line))
            .only_registered()
            .register::<Kill>();
        tokio::spawn(worker.state(faults).concurrency(8).build().unwrap().run());
        pass(5).await;
        let starts = rig.queue.limits().await.unwrap()[0].starts;
        assert!(
            (killed..=killed * 2).contains(&starts),
            "{killed}: {starts}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_rate_still_allows_a_burst() {
    let rig = limited(&["a"], "40/1h").await;
    add(&rig, "a", 50, 100).await;
    rig.start(|w| w.queue("a", 1).concurrency(50));
    pass(1).await;
    assert_eq!(rig.runs("a"), 40);
}

#[tokio::test(start_paused = true)]
async fn a_small_worker_gets_its_share_of_a_rate_and_none_is_wasted() {
    // The rate, the number of large workers, the seconds per job, and the least for the small
    // worker out of 540.
    for (rate, large, seconds, least) in [
        ("90/10s", 1, 0, 220),
        ("90/10s", 1, 1, 180),
        ("90/10s", 3, 0, 220),
        ("90/10s", 1, 3, 60),
        ("9/s", 1, 0, 180),
    ] {
        let rig = limited(&["a", "b"], rate).await;
        rig.faults.slow(Op::StateWrite, Duration::from_millis(2));
        add(&rig, "a", 600, seconds).await;
        add(&rig, "b", 600, seconds).await;
        for _ in 0..large {
            rig.start(|w| w.queue("a", 1).concurrency(32));
        }
        sleep(Duration::from_millis(50)).await;
        rig.start(|w| w.queue("b", 1).concurrency(4));
        sleep(Duration::from_millis(59_900)).await;
        let (a, b) = (rig.runs("a"), rig.runs("b"));
        assert!(
            b >= least && (470..=540).contains(&(a + b)),
            "{rate} {large} {seconds}: {a} {b}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn an_empty_queue_gets_no_share() {
    for rate in ["90/10s", "9/s"] {
        let rig = limited(&["a", "b"], rate).await;
        add(&rig, "a", 600, 0).await;
        rig.start(|w| w.queue("a", 1));
        rig.start(|w| w.queue("b", 1));
        pass(59).await;
        assert!(rig.runs("a") >= 486, "{rate}: {}", rig.runs("a"));
    }
}

#[tokio::test(start_paused = true)]
async fn a_limit_does_not_delay_a_shutdown_when_the_backend_freezes() {
    let rig = limited(&["a"], "1000/s").await;
    add(&rig, "a", 3, 100).await;
    let worker = rig.start(|w| w.queue("a", 1).shutdown_grace(Duration::from_secs(1)));
    pass(6).await;
    for op in [
        Op::Claim,
        Op::Extend,
        Op::Settle,
        Op::Maintain,
        Op::State,
        Op::StateWrite,
    ] {
        rig.faults.slow(op, HOUR);
    }
    worker.shutdown();
    timeout(Duration::from_secs(7), worker.ended())
        .await
        .unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_worker_that_polls_an_empty_queue_holds_one_start_of_a_slow_rate() {
    let rig = limited(&["a"], "12/1h").await;
    for op in [Op::Claim, Op::State, Op::StateWrite] {
        rig.faults.slow(op, Duration::from_millis(10));
    }
    add(&rig, "a", 1, 0).await;
    rig.start(|w| w.queue("a", 1).concurrency(32));
    let observer = rig.queue.clone();
    for _ in 0..200 {
        sleep(Duration::from_millis(3)).await;
        let starts = observer.limits().await.unwrap()[0].starts;
        assert!(starts <= 2, "{starts}");
    }
    assert_eq!(rig.runs("a"), 1);
}
