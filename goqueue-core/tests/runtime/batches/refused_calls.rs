//! One kind of call fails, while the backend answers all others.

use goqueue_core::{BatchState::*, JobStatus, state::Cancelled as Answer};

use super::{
    intercepting::{Call, at, failing, intercepted, outage, refusal},
    packed::is_waiting,
    *,
};
use crate::{meddling::records, warnings::Warnings};

#[tokio::test(start_paused = true)]
async fn a_member_runs_once_although_the_store_refuses_its_end_for_a_while() {
    let app = App::succeeding();
    let batch = app.queue.batch("b").on_end(tag("end"));
    let batch = batch.enqueue_all([tag("a")]).await.unwrap();

    let queue = failing(&app.queue, Call::Write("batchpage"), 600, refusal);
    app.drain_on(&queue).await;
    assert_eq!(counts(batch.status().await), (Succeeded, [1, 0, 0, 0]));
    assert_eq!(app.notes(), "a end");
}

#[tokio::test(start_paused = true)]
async fn payloads_that_cannot_be_deleted_at_the_end_go_with_their_workflow() {
    let app = App::succeeding();
    let flow = app.queue.workflow("w").keep(MINUTE).on_end(tag("end"));
    let mut flow = flow.on_first_failure(tag("alert"));
    flow.add("a", tag("a"));
    let flow = flow.enqueue().await.unwrap();

    let queue = failing(&app.queue, Call::Delete("batchjob"), usize::MAX, refusal);
    app.drain_on(&queue).await;
    assert_eq!(counts(flow.status().await), (Succeeded, [1, 0, 0, 0]));
    assert_eq!(app.notes(), "a end");
    assert!(app.test.enqueued::<Tag>().is_empty());
    // The graph, the job and both callbacks.
    assert_eq!(records(&app.queue, "batchjob").await.len(), 4);

    app.drain_after(DAY).await;
    assert!(records(&app.queue, "batchjob").await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_job_that_is_cancelled_during_its_push_and_cannot_be_removed_never_runs() {
    let app = App::succeeding();
    let mut flow = app.queue.workflow("w").on_end(tag("end"));
    let first = flow.add("a", tag("a")).id();
    flow.add("b", tag("b")).after(first).delay(MINUTE);
    let flow = flow.enqueue().await.unwrap();

    let job = app.queue.job("default", flow.jobs().await.unwrap()[1].id);
    let queue = failing(&app.queue, Call::Remove, usize::MAX, refusal);
    let queue = at(&queue, Call::Push, async move {
        assert_eq!(job.cancel().await.unwrap(), Answer::Cancelled);
    });
    app.drain_on(&queue).await;
    let waiting = app.test.enqueued::<Tag>();
    assert_eq!(Vec::from_iter(waiting.iter().map(|job| &*job.0)), ["b"]);

    app.drain_after(2 * MINUTE).await;
    assert_eq!(app.notes(), "a end");
    assert_eq!(counts(flow.status().await), (Failed, [1, 0, 1, 0]));
}

#[tokio::test(start_paused = true)]
async fn a_packed_batch_whose_key_cannot_be_noted_is_found_once_it_is_unpacked() {
    let app = App::succeeding();
    let queue = failing(&app.queue, Call::Write("batchpacked"), 1, refusal);
    let start = queue.batch("b").key("k").into_job([tag("a")]).unwrap();
    let id = start.id();
    queue.enqueue(start).await.unwrap();
    assert!(app.queue.batch_by_key("k").await.unwrap().is_none());

    app.drain().await;
    assert_eq!(app.queue.batch_by_key("k").await.unwrap().unwrap().id(), id);
}

#[tokio::test(start_paused = true)]
async fn a_packed_batch_ends_although_no_job_can_be_moved_to_the_front() {
    let app = App::succeeding();
    let start = app.queue.batch("b").into_job([tag("a")]).unwrap();
    app.queue.enqueue(start).await.unwrap();

    let queue = failing(&app.queue, Call::MoveToFront, usize::MAX, refusal);
    app.drain_on(&queue).await;
    assert_eq!(app.notes(), "a");
    assert!(!is_waiting(&app));
}

#[tokio::test(start_paused = true)]
async fn a_packed_job_goes_on_waiting_if_the_check_after_its_release_fails() {
    let app = App::succeeding();
    let member = app.queue.enqueue(tag("a")).delay(DAY);
    let start = app.queue.batch("b").into_job([member]).unwrap();
    let id = app.queue.enqueue(start).tracked(DAY).await.unwrap().id();

    let is_settled = Mutex::new(false);
    let queue = intercepted(&app.queue, move |call| {
        *is_settled.lock() |= call == Call::Settled;
        let fails = *is_settled.lock() && call == Call::Read("batchhead");
        std::future::ready(if fails { Err(refusal()) } else { Ok(()) })
    });
    // The drain waits for that check.
    let drained = tokio::time::timeout(10 * MINUTE, app.drain_on(&queue)).await;
    drained.unwrap();
    assert!(is_waiting(&app));

    app.drain_after(DAY).await;
    let status = app.queue.job("default", id).status().await;
    assert_eq!(status.unwrap(), JobStatus::Done);
}

#[tokio::test(start_paused = true)]
async fn a_worker_drops_a_cancelled_packed_job_only_when_its_batch_is_cancelled() {
    for is_transient in [true, false] {
        let (app, (warnings, _guard)) = (App::succeeding(), Warnings::collect());
        let blind = app.blind();
        let start = blind.batch("b").on_end(tag("end")).into_job([tag("a")]);
        let start = start.unwrap();
        let batch = app.queue.batch_by_id(start.id());
        let id = blind.enqueue(start).await.unwrap().id();
        blind.job("default", id).cancel().await.unwrap();

        let error = if is_transient { outage } else { refusal };
        let times = if is_transient { 2 } else { 1 };
        let queue = failing(&blind, Call::Write("batchhead"), times, error);
        app.drain_on(&queue).await;
        assert!(!is_waiting(&app));
        let warning = "failed to cancel the batch of a cancelled job";
        assert_eq!(
            warnings
                .0
                .lock()
                .iter()
                .filter(|one| *one == warning)
                .count(),
            1
        );

        app.drain_after(MINUTE).await;
        assert_eq!(counts(batch.status().await), (Cancelled, [0, 0, 1, 0]));
        assert_eq!((&*app.notes(), is_waiting(&app)), ("end", false));
    }
}

#[tokio::test(start_paused = true)]
async fn a_batch_whose_creation_fails_after_its_last_member_is_cancelled() {
    for has_key in [true, false] {
        let app = App::succeeding();
        // This read comes with the seal, which is stored first.
        let seen = Mutex::new(false);
        let queue = intercepted(&app.queue, move |call| {
            let fails =
                call == Call::Read("batchpage") && !std::mem::replace(&mut *seen.lock(), true);
            async move {
                if fails {
                    tokio::time::sleep(SECOND).await;
                    return Err(refusal());
                }
                Ok(())
            }
        });
        let member = queue.enqueue(tag("a"));
        let member = if has_key {
            member.unique_key("k")
        } else {
            member
        };
        queue.batch("b").enqueue_all([member]).await.unwrap_err();

        app.drain_after(MINUTE).await;
        let listed = app
            .queue
            .batches(goqueue_core::driver::PageRequest::first(1));
        let found = listed.await.unwrap().items[0].state;
        assert_eq!((found, &*app.notes()), (Cancelled, ""));
    }
}
