//! Expired jobs.

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests too")]

use std::time::{Duration, SystemTime};

use crate::common::{Act, SECOND, Seen, memory, serve};
use goqueue_core::{
    Envelope, JobOutcome, Queue,
    dead_letter::DeadReason,
    queue::{Enqueue, hook_fn},
};
use goqueue_middleware::{DeadlineLayer, ExpireExt as _, ExpiryHook, deadline::EXPIRES_AT};
use tokio::time::{Instant, sleep_until};

async fn run(enqueue: impl FnOnce(&Queue) -> Enqueue, layer: DeadlineLayer) -> Seen {
    let queue = memory();
    enqueue(&queue).await.unwrap();
    serve(&queue, 60, |worker| worker.layer(layer)).await
}

fn millis_of(enqueue: Enqueue) -> Option<u64> {
    let envelope = Envelope::decode(&enqueue.into_new_job().unwrap().body).unwrap();
    let header = envelope.headers.get(EXPIRES_AT)?;
    Some(header.parse().unwrap())
}

fn now() -> u64 {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    since.unwrap().as_millis().try_into().unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_job_runs_until_its_time_has_passed() {
    let new = DeadlineLayer::new;
    let seen = run(|queue| queue.enqueue(Act::Succeed), new()).await;
    assert_eq!(seen.count("succeeded"), 1, "it has no time");

    let seen = run(
        |queue| queue.enqueue(Act::Succeed).expires_in(3600 * SECOND),
        new(),
    )
    .await;
    assert_eq!(seen.count("succeeded"), 1);

    let past = SystemTime::now() - 3600 * SECOND - SECOND / 10;
    let seen = run(|queue| queue.enqueue(Act::Succeed).expires_at(past), new()).await;
    assert!(seen.starts().is_empty());
    let [(outcome, reason)] = seen.ends().try_into().unwrap();
    assert_eq!(outcome, JobOutcome::Discarded);
    assert!(reason.unwrap().starts_with("expired 3600."));
}

#[tokio::test(start_paused = true)]
async fn expired_jobs_may_be_kept() {
    let past = SystemTime::now() - 10 * SECOND;
    let layer = DeadlineLayer::new().dead_letter();
    let seen = run(|queue| queue.enqueue(Act::Succeed).expires_at(past), layer).await;
    let [(outcome, _)] = seen.ends().try_into().unwrap();
    assert_eq!(outcome, JobOutcome::Dead(DeadReason::Permanent));
    assert!(seen.starts().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_header_that_cannot_be_read_is_no_reason_to_run_or_to_drop() {
    for header in ["tomorrow", "-1", "", "99999999999999999999999"] {
        let seen = run(
            |queue| queue.enqueue(Act::Succeed).header(EXPIRES_AT, header),
            DeadlineLayer::new(),
        )
        .await;
        let [(outcome, error)] = seen.ends().try_into().unwrap();
        assert_eq!(outcome, JobOutcome::Dead(DeadReason::Permanent));
        assert_eq!(
            error.unwrap(),
            format!(
                "invalid header `goqueue-expires-at: {header}`: expected whole milliseconds \
                 since the Unix epoch"
            )
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_batch_expires_as_well() {
    let queue = memory();
    let past = SystemTime::now() - SECOND;
    let batch = queue.enqueue_all([Act::Succeed, Act::Fail]);
    batch.expires_at(past).await.unwrap();
    let seen = serve(&queue, 60, |worker| worker.layer(DeadlineLayer::new())).await;
    assert_eq!(seen.count("discarded"), 2);
}

#[tokio::test(start_paused = true)]
async fn a_worker_without_the_layer_discards_as_well() {
    let queue = memory();
    let job = queue.enqueue(Act::Succeed);
    job.expires_at(SystemTime::now() - SECOND).await.unwrap();
    let seen = serve(&queue, 60, |worker| worker).await;
    assert_eq!((seen.count("discarded"), seen.attempts()), (1, vec![]));
}

#[test]
fn a_hook_gives_a_time_to_jobs_that_have_none() {
    let queue = memory().with_hook(ExpiryHook::new(60 * SECOND));
    let before = now();
    let plain = millis_of(queue.enqueue(Act::Succeed)).unwrap();
    let delayed = millis_of(queue.enqueue(Act::Succeed).delay(3600 * SECOND)).unwrap();
    let own = SystemTime::UNIX_EPOCH + Duration::from_millis(1234);
    let own = millis_of(queue.enqueue(Act::Succeed).expires_at(own));
    let took = now() - before;
    assert!((60_000..=60_000 + took).contains(&(plain - before)));
    assert!((3_660_000..=3_660_000 + took).contains(&(delayed - before)));
    assert_eq!(own, Some(1234));
    assert_eq!(millis_of(memory().enqueue(Act::Succeed)), None);
}

/// Returns a queue whose jobs expire 3 s after they are due. The wall clock follows the paused one.
fn expiring() -> Queue {
    goqueue_core::system::simulate(1, SystemTime::now());
    memory().with_hook(ExpiryHook::new(3 * SECOND))
}

/// Returns the numbers of succeeded and of expired jobs.
async fn serve_with_deadlines(queue: &Queue, seconds: u64) -> (usize, usize) {
    let seen = serve(queue, seconds, |worker| worker.layer(DeadlineLayer::new())).await;
    (seen.count("succeeded"), seen.count("discarded"))
}

#[tokio::test(start_paused = true)]
async fn a_callback_expires_counted_from_when_it_is_first_due() {
    // The member ends after 5 s, and the callback is due after 15 s.
    for (comes_at, expected) in [(17, (1, 0)), (19, (0, 1))] {
        let (queue, began) = (expiring(), Instant::now());
        let callback = queue.enqueue(Act::Succeed).delay(10 * SECOND);
        let batch = queue.batch("import").on_success(callback);
        batch.enqueue_all([Act::Sleep(5)]).await.unwrap();
        assert_eq!(serve_with_deadlines(&queue, 6).await, (1, 0));
        sleep_until(began + comes_at * SECOND).await;
        assert_eq!(serve_with_deadlines(&queue, 5).await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn jobs_of_a_workflow_do_not_expire_while_they_wait_for_others() {
    let queue = expiring();
    let mut flow = queue.workflow("order");
    let first = flow.add("first", Act::Sleep(5)).id();
    flow.add("second", Act::Succeed).after(first);
    flow.on_success(Act::Succeed).enqueue().await.unwrap();
    assert_eq!(serve_with_deadlines(&queue, 60).await, (3, 0));
}

#[tokio::test(start_paused = true)]
async fn packed_members_do_not_expire_before_they_are_unpacked() {
    let queue = expiring();
    for batch in [queue.batch("plain"), queue.batch("with a key").key("7")] {
        let start = batch.on_end(Act::Succeed).into_job([Act::Sleep(5)]);
        queue
            .enqueue(start.unwrap())
            .delay(20 * SECOND)
            .await
            .unwrap();
    }
    assert_eq!(serve_with_deadlines(&queue, 60).await, (6, 0));
}

#[tokio::test(start_paused = true)]
async fn a_callback_keeps_an_expiry_of_the_caller_or_of_a_later_hook() {
    let queue = expiring();
    let own = queue.enqueue(Act::Succeed).expires_in(3 * SECOND);
    let time = (now() + 4_000).to_string();
    let hooked = queue.with_hook(hook_fn(move |job| {
        job.headers_mut().insert(EXPIRES_AT.into(), time.clone());
        Ok(())
    }));
    let batch = queue
        .batch("import")
        .on_success(own)
        .on_end(hooked.enqueue(Act::Succeed));
    batch.enqueue_all([Act::Sleep(50)]).await.unwrap();
    assert_eq!(serve_with_deadlines(&queue, 60).await, (1, 2));
}
