//! A provider is down for a minute, and then takes five requests a second.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use goqueue_core::{Config, JobContext, JobError, JobId, JobResult, Queue, RetryPolicy, Worker};
use goqueue_memory::{MemoryDriver, testing::TestQueue};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::fleet::{MINUTE, SECOND, Work};

/// Returns how many of 500 jobs are sent within 20 minutes.
async fn sent_in_time(settings: &str) -> u64 {
    let config = Config::from_toml(settings).unwrap();
    let queue = Queue::new(MemoryDriver::new()).with_config(config);
    let jobs = vec![Work::Takes(Duration::ZERO); 500];
    queue.enqueue_all(jobs).await.unwrap();

    let began = Instant::now();
    let requests = Arc::new(Mutex::new(BTreeMap::<u64, u32>::new()));
    let send = move |_: Work, _: JobContext| async move {
        let mut requests = requests.lock();
        let this_second = requests.entry(began.elapsed().as_secs()).or_default();
        *this_second += 1;
        if began.elapsed() < MINUTE || *this_second > 5 {
            return Err(JobError::from("try again later"));
        }
        JobResult::Ok(())
    };

    let worker = Worker::builder(&queue).only_registered().handle(send);
    let worker = worker.build().unwrap();
    let handle = worker.handle();
    worker.run_until(sleep(MINUTE * 20)).await.unwrap();
    handle.stats().succeeded
}

#[tokio::test(start_paused = true)]
async fn jobs_that_failed_together_are_not_retried_together() {
    assert_eq!(sent_in_time("").await, 500);
    assert!(sent_in_time("retry.jitter = 0.0").await < 50);
}

/// Returns whether all jobs get the same tenth delay.
fn is_exact(policy: RetryPolicy) -> bool {
    let delay = || policy.delay_after(10, JobId::new());
    let first = delay();
    (0..20).all(|_| delay() == first)
}

#[test]
fn a_policy_whose_delays_are_set_has_no_default_jitter() {
    let of = |settings| Config::from_toml(settings).unwrap().retry;
    for settings in ["", "retry.max_attempts = 12"] {
        assert!(!is_exact(of(settings)), "{settings}");
    }
    for settings in [
        "retry.initial_delay = '2s'",
        "retry.multiplier = 2.0",
        "retry.max_delay = '6h'",
        "retry.jitter = 0.0",
    ] {
        assert_eq!(of(settings).delay_after(10, JobId::new()), SECOND * 1024);
    }
    assert!(!is_exact(of("retry = { max_delay = '1h', jitter = 0.1 }")));

    let default = RetryPolicy::default();
    assert_eq!(of(""), default);
    assert!(!is_exact(default.max_attempts(12)));
    assert!(is_exact(default.multiplier(3.0)));
    assert!(is_exact(default.max_delay(MINUTE)));
    assert!(!is_exact(default.jitter(0.1).max_delay(MINUTE)));
}

#[test]
fn the_default_attempts_last_for_a_weekend() {
    let job = JobId::new();
    let delays = (1..25).map(|attempt| RetryPolicy::default().delay_after(attempt, job));
    assert!(delays.sum::<Duration>() > MINUTE * 60 * 66);
}

#[tokio::test]
async fn a_test_queue_has_the_exact_delays() {
    let test = TestQueue::new();
    let job = || test.queue().enqueue(Work::Takes(Duration::ZERO));
    job().await.unwrap();
    job().retry(RetryPolicy::default()).await.unwrap();

    let outcomes = Arc::new(Mutex::new(Vec::new()));
    let seen = Arc::clone(&outcomes);
    let worker = test
        .worker()
        .only_registered()
        .handle(|_: Work, _: JobContext| async { Err::<(), _>(JobError::from("no")) })
        .on_job_complete(move |run| seen.lock().push(run.outcome));
    test.drain_with(worker).await.unwrap();

    let exact = goqueue_core::JobOutcome::Retried(SECOND * 2);
    assert_eq!(*outcomes.lock(), [exact; 2]);
}
