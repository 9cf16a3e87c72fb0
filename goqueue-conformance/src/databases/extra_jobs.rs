//! The extra jobs of `unique_until_started` hold no unique key, but other features treat them as
//! jobs of that key.
//!
//! A transaction stores an *extra job* instead of waiting for another open transaction that has
//! taken the unique key.

use std::time::{Duration, SystemTime};

use goqueue_core::{
    Priority,
    driver::{QueueShare, ReserveRequest, Verdict},
    queue::Enqueue,
    select::State,
};

use super::{
    Database,
    open_transactions::Application,
    pins::{Runs, keyed},
    shorthands::{self, LEASE, settle, until},
};

pub async fn a_selection_by_key_cancels_extra_jobs<D: Database>() {
    let app = Application::<D>::at_read_committed().await;
    let queue = &app.queue;

    // If the program has chosen the ordering key, the extra jobs can only be found through the
    // holder of the unique key.
    for (ordering_key, has_holder) in [(None, true), (None, false), (Some("account"), true)] {
        let job = |key| {
            let job = keyed(queue, key, true);
            ordering_key.into_iter().fold(job, Enqueue::ordering_key)
        };

        let mut first = app.begin().await;
        let mut second = app.begin().await;
        for key in ["key", "other"] {
            first.store(job(key)).await;
            second.store(job(key)).await;
            second.store(job(key)).await;
        }

        second.commit().await;
        if has_holder {
            first.commit().await;
        } else {
            first.roll_back().await;
        }

        let each = 2 + u64::from(has_holder);
        for (key, left) in [("key", each), ("other", 0)] {
            let changed = queue.jobs().unique_keys([key]).cancel().await.unwrap();
            assert_eq!(changed.done, each, "{ordering_key:?}, {has_holder}");
            assert_eq!(queue.jobs().count().await.unwrap(), left);
        }
    }

    app.database.remove().await;
}

pub async fn an_urgent_job_raises_the_extra_jobs_before_it<D: Database>() {
    let app = Application::<D>::at_read_committed().await;
    let queue = &app.queue;
    let job = |key: u32, priority| {
        let job = keyed(queue, &key.to_string(), true);
        job.queue("q").priority(priority)
    };

    let mut first = app.begin().await;
    let mut second = app.begin().await;
    let mut extras = Vec::new();
    for key in 0..40 {
        first.store(job(key, Priority::Low)).await;
        extras.push(second.store(job(key, Priority::Low)).await.id());
    }
    second.commit().await;

    // The urgent job is an extra job itself, takes the key in or outside a transaction, or is a
    // duplicate.
    let mut tx = app.begin().await;
    tx.store(job(36, Priority::High)).await;
    tx.commit().await;
    first.roll_back().await;

    let mut tx = app.begin().await;
    assert!(!tx.store(job(37, Priority::High)).await.is_duplicate());
    tx.commit().await;

    assert!(!job(38, Priority::High).await.unwrap().is_duplicate());
    job(39, Priority::Low).await.unwrap();
    assert!(job(39, Priority::High).await.unwrap().is_duplicate());

    let first = shorthands::claim(&**queue.driver(), 8).await;
    let mut ids = Vec::from_iter(first.iter().take(4).map(|job| job.lease.id));
    ids.sort_unstable();
    assert_eq!(ids, extras[36..]);
    app.database.remove().await;
}

pub async fn extra_jobs_for_one_time_are_merged<D: Database>() {
    let app = Application::<D>::at_read_committed().await;
    let queue = &app.queue;
    let time = SystemTime::now() + LEASE;
    let job = || keyed(queue, "key", true);

    let mut first = app.begin().await;
    let mut second = app.begin().await;
    let mut ids = vec![first.store(job().at(time)).await.id()];
    for _ in 0..40 {
        ids.push(second.store(job().at(time)).await.id());
    }
    let later = second.store(job().at(time + LEASE)).await.id();
    first.commit().await;
    second.commit().await;

    // The jobs become due, although the worker's clock has not reached `time`.
    queue.jobs().ids(ids.clone()).run_now().await.unwrap();

    // This reservation marks the later jobs as blocked now. Otherwise a claim might have them
    // locked during the merge, which would leave them for the next start.
    let driver = &**queue.driver();
    let share = QueueShare::new(shorthands::queue("default"), 99);
    let claimed = driver.reserve(ReserveRequest::new(vec![share], 99, LEASE));
    let delay = Duration::ZERO;
    settle(driver, &claimed.await.unwrap(), Verdict::Release { delay }).await;

    let mut runs = Runs::start(queue);
    for id in [ids[0], ids[1], ids[40]] {
        assert_eq!(runs.next().await.0, id);
    }

    let left = queue.jobs().states(State::LIVE);
    until("one job is left", async || left.count().await.unwrap() == 1).await;
    assert_eq!(left.ids([later]).cancel().await.unwrap().done, 1);

    runs.stop(queue).await;
    app.database.remove().await;
}
