//! Tests of reservations that wait for jobs.

use goqueue_core::{Config, Error};
use tokio::time::{Instant, sleep};

use super::*;

async fn reserve(driver: &dyn Driver, wait: Duration) -> Vec<Reserved> {
    let request = ReserveRequest::new(vec![QueueShare::new(name("q"), 1)], 1, MINUTE);
    let request = ReserveRequest { wait, ..request };
    driver.reserve(request).await.unwrap()
}

/// Every way in which a job becomes ready, also through another connection.
#[tokio::test(start_paused = true)]
async fn a_reservation_is_woken_when_a_job_becomes_ready() {
    type Change = fn(&MemoryDriver, Reserved);

    fn settle(driver: &MemoryDriver, job: Reserved, verdict: Verdict) {
        let lease = job.lease;
        let settled = driver.settle(vec![Settlement { lease, verdict }]);
        assert_eq!(now(settled), [LeaseOutcome::Done]);
    }

    fn now<T>(call: impl Future<Output = goqueue_core::Result<T>>) -> T {
        futures_util::FutureExt::now_or_never(call)
            .unwrap()
            .unwrap()
    }

    let changes: [(&str, Change); 8] = [
        ("push", |driver, _| drop(now(driver.push(vec![job("")])))),
        ("ack", |driver, job| settle(driver, job, Verdict::Ack)),
        ("dead", |driver, job| settle(driver, job, dead())),
        ("retry", |driver, job| {
            settle(driver, job, retry(Duration::ZERO));
        }),
        ("release", |driver, job| {
            settle(driver, job, release(Duration::ZERO));
        }),
        ("extend", |driver, job| {
            drop(now(driver.extend(vec![job.lease], Duration::ZERO)));
        }),
        ("requeue", |driver, _| {
            assert_eq!(now(driver.requeue_dead(&name("q"), Selection::All)), 1);
        }),
        ("advance", |driver, _| driver.advance(MINUTE)),
    ];

    for (what, change) in changes {
        let config = Config::default().with_driver("memory://waiting");
        let [one, other] = [(); 2].map(|()| MemoryDriver::connect(&config).unwrap());
        let first = {
            let mut store = one.store().unwrap();
            store.put_dead(job("dead"));
            store.put([keyed("first", "k"), keyed("second", "k")]);
            store.take_one()
        };

        let start = Instant::now();
        let changed = async {
            sleep(SECOND).await;
            change(&other, first);
        };
        let (jobs, ()) = tokio::join!(reserve(&one, MINUTE / 2), changed);
        assert_eq!((jobs.len(), start.elapsed()), (1, SECOND), "{what}");
    }
}

#[tokio::test(start_paused = true)]
async fn close_ends_waits_and_refuses_calls_of_every_clone() {
    let driver = MemoryDriver::new();
    let start = Instant::now();
    let other = driver.clone();
    let closing = async {
        sleep(SECOND).await;
        driver.close().await.unwrap();
    };

    let request = ReserveRequest::new(vec![QueueShare::new(name("q"), 1)], 1, MINUTE);
    let request = ReserveRequest {
        wait: MINUTE,
        ..request
    };
    let (jobs, ()) = tokio::join!((&other as &dyn Driver).reserve(request), closing);

    assert!(
        matches!(jobs, Err(Error::Closed { driver: "memory" })),
        "{jobs:?}"
    );
    assert_eq!(start.elapsed(), SECOND);

    assert!(other.push(vec![job("a")]).await.is_err());
    assert!(other.queues().await.is_err());
}

#[tokio::test]
async fn advance_works_without_a_paused_clock() {
    let driver = MemoryDriver::new();
    driver.push(vec![delayed("a", 100 * MINUTE)]).await.unwrap();

    driver.advance(99 * MINUTE);
    assert!(reserve(&driver, Duration::ZERO).await.is_empty());

    driver.advance(MINUTE);
    assert_eq!(reserve(&driver, Duration::ZERO).await.len(), 1);
}
