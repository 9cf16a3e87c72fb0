//! A packed job lives as long as its workflow. The table of operations has its options, and the
//! ways to cancel it, on every backend.

use goqueue_core::{
    BatchState::{Cancelled, Failed, Running, Succeeded},
    JobError, JobRef, JobStatus,
    batch::BatchStart,
    driver::PageRequest,
    error::BackendFull,
    job::Priority,
    queue::Enqueue,
    select::State::Dead,
    workflow::Workflow,
};
use tokio::time::sleep;

use super::{
    intercepting::{Call, at, backend_error, failing, intercepted},
    lost_records::lose_heads,
    *,
};
use crate::{meddling::records, rig::without_lookups};

/// Handles the jobs of [`packed`]. `a` waits for a signal, and `b` fails until the note `fixed`.
pub(super) fn app() -> App {
    App::new(|name, cx| async move {
        let app = cx.state::<App>()?;
        match name.as_str() {
            "a" => drop(cx.wait_for::<()>("go", 30 * DAY).await?),
            "b" if app.count("fixed") == 0 => return Err(JobError::permanent("no paper")),
            "parent" => {
                cx.call::<()>("flow", packed(cx.queue_handle(), None))
                    .await?;
                app.note("called");
            }
            _ => {}
        }
        Ok(())
    })
}

fn packed(queue: &Queue, key: Option<&str>) -> BatchStart {
    let mut flow = queue.workflow("w").keep(MINUTE).on_end(tag("end"));
    if let Some(key) = key {
        flow = flow.key(key);
    }

    let first = flow.add("a", tag("a")).id();
    flow.add("b", tag("b")).after(first);
    flow.into_job().unwrap()
}

pub(super) async fn enqueue(queue: &Queue, key: Option<&str>) -> (Workflow, JobRef) {
    let start = packed(queue, key);
    let flow = queue.workflow_by_id(start.id());
    let id = queue.enqueue(start).tracked(30 * DAY).await.unwrap().id();
    (flow, queue.job("default", id))
}

pub(super) async fn go(app: &App) {
    app.queue.signal("go", ()).await.unwrap();
    app.drain().await;
}

pub(super) fn is_waiting(app: &App) -> bool {
    !app.test.enqueued::<BatchStart>().is_empty()
}

#[tokio::test(start_paused = true)]
async fn it_ends_with_the_error_of_the_dead_job_and_follows_a_retry() {
    let app = app();
    let (flow, job) = enqueue(&app.queue, None).await;
    app.drain().await;
    assert_eq!(job.status().await.unwrap(), JobStatus::Waiting);

    go(&app).await;
    let error = job.result::<()>(SECOND).await.unwrap_err().to_string();
    assert!(error.contains("is dead: no paper"), "{error}");
    assert_eq!(app.test.dead_letters().len(), 1);
    assert!(!is_waiting(&app));

    app.note("fixed");
    app.retry_dead().await;
    job.result::<()>(SECOND).await.unwrap();
    assert_eq!(counts(flow.status().await), (Succeeded, [2, 0, 0, 0]));
}

#[tokio::test(start_paused = true)]
async fn it_dies_again_with_a_retried_job() {
    let app = app();
    let (_, job) = enqueue(&app.queue, None).await;
    go(&app).await;

    for runs in 2..4 {
        app.retry_dead().await;
        assert_eq!(app.count("b"), runs);
        let status = job.status().await.unwrap().to_string();
        assert!(status.contains("is dead: no paper"), "{status}");
        assert!(!is_waiting(&app));
    }
}

#[tokio::test(start_paused = true)]
async fn it_rests_while_a_retried_job_waits() {
    // `on_end` retries the job at once, while a worker may just be ending the packed job.
    let app = App::new(|name, cx| async move {
        let app = cx.state::<App>()?;
        match name.as_str() {
            "a" if app.count("a") == 1 => return Err(JobError::permanent("no paper")),
            "a" => drop(cx.wait_for::<()>("go", 30 * DAY).await?),
            "end" => {
                while cx.queue_handle().jobs().state(Dead).retry().await?.done == 0 {
                    tokio::task::yield_now().await;
                }
            }
            _ => {}
        }
        Ok(())
    });
    let (_, job) = enqueue(&app.queue, None).await;

    // A drain would not end if the packed job kept waking itself.
    app.drain().await;
    app.drain_after(10 * MINUTE).await;
    assert_eq!(job.status().await.unwrap(), JobStatus::Waiting);

    go(&app).await;
    assert_eq!(job.status().await.unwrap(), JobStatus::Done);
    assert!(!is_waiting(&app));
}

#[tokio::test(start_paused = true)]
async fn a_retried_job_does_not_hold_its_own_key_against_the_work_ahead() {
    let app = app();
    let order = |job: Enqueue| job.ordering_key("whole");
    let inner = |name| app.queue.enqueue(tag(name)).ordering_key("inner");

    let failing = app.queue.batch("first").into_job([inner("b")]).unwrap();
    order(app.queue.enqueue(failing)).await.unwrap();
    let mut next = app.queue.workflow("next");
    let waits = next.add("a", tag("a")).id();
    next.add("last", inner("last")).after(waits);
    let next = app.queue.enqueue(next.into_job().unwrap());
    order(next).await.unwrap();
    app.drain().await;

    app.note("fixed");
    app.retry_dead().await;
    go(&app).await;
    assert_eq!((app.count("b"), app.count("last")), (2, 1));
    assert!(!is_waiting(&app));
}

#[tokio::test(start_paused = true)]
async fn it_ends_again_at_once_if_the_dead_letter_stays() {
    let app = app();
    let member = app.queue.enqueue(tag("b")).unique_key("own");
    let start = app.queue.batch("b").into_job([member]).unwrap();
    app.queue.enqueue(start).await.unwrap();
    app.drain().await;

    let holder = app.queue.enqueue(tag("a")).unique_key("own");
    holder.await.unwrap();
    let retry = app.queue.jobs().state(Dead).retry();
    assert_eq!(retry.await.unwrap().done, 0);
    app.drain().await;
    assert!(!is_waiting(&app));
}

#[tokio::test(start_paused = true)]
async fn a_report_counts_it_once_as_a_success() {
    let app = app();
    enqueue(&app.queue, None).await;
    let drain = async || {
        let report = app.test.drain_with(app.worker(&app.queue)).await.unwrap();
        (report.finished, report.failed, report.released)
    };

    // The packed job, and `a` until its wait.
    assert_eq!(drain().await, (2, 0, 0));
    app.test.advance(2 * MINUTE);
    assert_eq!(drain().await, (0, 0, 0));

    // `a`, `b` and the callback.
    app.queue.signal("go", ()).await.unwrap();
    assert_eq!(drain().await, (3, 1, 0));
}

#[tokio::test(start_paused = true)]
async fn one_that_has_joined_another_ends_with_it_and_does_not_cancel_it() {
    let app = app();
    app.note("fixed");
    let (flow, _) = enqueue(&app.queue, Some("7")).await;
    let (joined, second) = enqueue(&app.queue, Some("7")).await;
    let (_, third) = enqueue(&app.queue, Some("7")).await;
    app.drain().await;
    assert_eq!(joined.status().await.unwrap().id, flow.id());

    third.cancel().await.unwrap();
    go(&app).await;
    assert_eq!(second.status().await.unwrap(), JobStatus::Done);
    assert_eq!(third.status().await.unwrap(), JobStatus::Cancelled);
    assert_eq!(app.notes(), "fixed a a b end");
    assert!(!is_waiting(&app));
}

#[tokio::test(start_paused = true)]
async fn one_that_is_replaced_leaves_its_key_to_the_next() {
    replace(false).await;
    replace(true).await;
}

async fn replace(is_unpacked: bool) {
    let app = app();
    app.note("fixed");
    let mut flows = Vec::new();
    for _ in 0..2 {
        let start = packed(&app.queue, Some("7"));
        flows.push(app.queue.workflow_by_id(start.id()));
        let job = app.queue.enqueue(start).unique_key("k").replace();
        job.await.unwrap();
        if is_unpacked {
            app.drain().await;
        }
    }

    go(&app).await;
    assert_eq!(counts(flows[0].status().await), (Cancelled, [0, 0, 2, 0]));
    assert_eq!(counts(flows[1].status().await), (Succeeded, [2, 0, 0, 0]));
}

#[tokio::test(start_paused = true)]
async fn its_jobs_may_have_its_keys() {
    let app = App::new(|name, cx| async move {
        if name == "split" {
            let part = cx.queue_handle().enqueue(tag("part")).ordering_key("k");
            cx.batch()?.enqueue(part).await?;
        }
        Ok(())
    });

    let mut flow = app.queue.workflow("w");
    let split = app.queue.enqueue(tag("split")).unique_key("k");
    let split = flow.add("split", split).ordering_key("k").id();
    flow.add("last", tag("last")).ordering_key("k").after(split);
    let job = app.queue.enqueue(flow.into_job().unwrap());
    job.unique_key("k").ordering_key("k").await.unwrap();

    let later = app.queue.enqueue(tag("later")).ordering_key("k");
    later.await.unwrap();
    app.drain().await;
    assert_eq!(app.notes(), "split part last later");
}

#[tokio::test(start_paused = true)]
async fn a_parent_waits_for_it_and_is_healed_by_each_kind_of_retry() {
    for retried in ["the parent", "all", "the job, then the parent"] {
        let app = app();
        let parent = app.queue.enqueue(tag("parent")).await.unwrap().id();
        app.drain().await;
        go(&app).await;
        let status = async || app.queue.job("default", parent).status().await.unwrap();
        assert!(status().await.to_string().contains("no paper"));

        let retry = async |ids: &[_]| {
            app.queue.jobs().ids(ids.to_vec()).retry().await.unwrap();
            app.drain().await;
            app.test.advance(MINUTE / 4);
            app.drain().await;
        };

        // Without a fix, the job runs once more, and all three die again.
        retry(&[parent]).await;
        assert_eq!(app.count("b"), 2);
        assert!(status().await.to_string().contains("no paper"));
        let letters = app.test.dead_letters();
        assert_eq!(letters.len(), 3);

        app.note("fixed");
        let failed = letters.iter().find(|letter| letter.error == "no paper");
        match retried {
            "the parent" => retry(&[parent]).await,
            "all" => retry(&Vec::from_iter(letters.iter().map(|letter| letter.id))).await,
            _ => {
                retry(&[failed.unwrap().id]).await;
                retry(&[parent]).await;
            }
        }
        assert_eq!((app.count("called"), app.count("end")), (1, 1), "{retried}");
    }
}

#[tokio::test(start_paused = true)]
async fn on_end_enqueues_the_next_round_with_the_same_unique_key() {
    async fn round(queue: &Queue) -> goqueue_core::Result<()> {
        let start = queue
            .batch("b")
            .on_end(tag("end"))
            .into_job([tag("work")])?;
        queue.enqueue(start).unique_key("k").await.map(drop)
    }

    for concurrency in [1, 8] {
        let app = App::new(|name, cx| async move {
            if name == "end" && cx.state::<App>()?.count("end") < 5 {
                round(cx.queue_handle()).await?;
            }
            Ok(())
        });

        round(&app.queue).await.unwrap();
        let worker = app.worker(&app.queue).concurrency(concurrency);
        app.test.drain_with(worker).await.unwrap();
        assert_eq!((app.count("work"), app.count("end")), (5, 5));
    }
}

#[tokio::test(start_paused = true)]
async fn a_purge_only_creates_a_batch_that_has_an_on_end() {
    let app = app();
    let (flow, _) = enqueue(&app.queue, None).await;
    let plain = app.queue.batch("b").into_job([tag("a")]).unwrap();
    let batch = app.queue.batch_by_id(plain.id());
    app.queue.enqueue(plain).await.unwrap();

    let name = goqueue_core::QueueName::new("default").unwrap();
    app.queue.inspect().unwrap().purge(&name).await.unwrap();
    app.drain().await;
    assert_eq!(counts(flow.status().await), (Cancelled, [0, 0, 2, 0]));
    assert_eq!(app.notes(), "end");
    batch.status().await.unwrap_err();
}

#[tokio::test(start_paused = true)]
async fn it_does_not_copy_the_error_of_a_job_with_a_tag_of_its_own() {
    let app = app();
    let member = app.queue.enqueue(tag("b")).tag("customer:7");
    let other = app.queue.enqueue(tag("c")).tag("customer:8");
    let start = app.queue.batch("b").into_job([member, other]).unwrap();
    let id = app.queue.enqueue(start).tracked(DAY).await.unwrap().id();
    app.drain().await;

    let status = app.queue.job("default", id).status().await.unwrap();
    let text = status.to_string();
    assert!(
        text.contains("is dead") && !text.contains("no paper"),
        "{text}"
    );
}

async fn nested(app: &App) -> (Workflow, Workflow) {
    let start = packed(&app.queue, None);
    let inner = app.queue.workflow_by_id(start.id());

    let mut outer = app.queue.workflow("outer");
    let first = outer.add("inner", start).id();
    outer.add("after", tag("after")).after(first);
    let outer = outer.enqueue().await.unwrap();

    app.drain().await;
    (outer, inner)
}

#[tokio::test(start_paused = true)]
async fn a_workflow_waits_for_it_and_is_healed_by_either_retry() {
    for retries_packed_job in [false, true] {
        let app = app();
        let (outer, _) = nested(&app).await;
        go(&app).await;
        assert_eq!(counts(outer.status().await), (Failed, [0, 1, 0, 0]));

        app.note("fixed");
        let mut letters = app.test.dead_letters();
        letters.retain(|letter| (letter.error != "no paper") == retries_packed_job);
        let ids = letters.iter().map(|letter| letter.id);
        app.queue.jobs().ids(ids).retry().await.unwrap();
        app.drain().await;

        assert_eq!(counts(outer.status().await), (Succeeded, [2, 0, 0, 0]));
        assert_eq!(app.count("after"), 1);
        assert!(app.test.dead_letters().is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn it_is_cancelled_with_the_workflow_around_it() {
    let app = app();
    let (outer, inner) = nested(&app).await;
    outer.cancel().await.unwrap();
    go(&app).await;

    assert_eq!(counts(inner.status().await), (Cancelled, [0, 0, 2, 0]));
    assert_eq!(app.notes(), "a end");
}

#[tokio::test(start_paused = true)]
async fn it_is_refused_as_a_member() {
    let app = app();
    let batch = app.queue.batch("b").enqueue_all([packed(&app.queue, None)]);
    let error = batch.await.unwrap_err().to_string();
    assert!(error.contains("a `BatchStart` as a member"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn without_lookups_its_cancellation_does_not_wait_for_its_next_poll() {
    let app = app();
    let blind = without_lookups(Arc::clone(app.queue.driver()));
    let drain_after = async |time| {
        app.test.advance(time);
        app.test.drain_with(app.worker(&blind)).await.unwrap();
    };

    let (flow, job) = enqueue(&blind, None).await;
    drain_after(SECOND).await;
    drain_after(DAY).await;

    job.cancel().await.unwrap();
    drain_after(MINUTE / 4).await;
    assert_eq!(flow.status().await.unwrap().state, Cancelled);
}

#[tokio::test(start_paused = true)]
async fn without_lookups_it_polls_and_keeps_its_workflow_until_it_has_ended() {
    let app = app();
    app.note("fixed");
    let blind = without_lookups(Arc::clone(app.queue.driver()));
    let drain_after = async |time| {
        app.test.advance(time);
        app.test.drain_with(app.worker(&blind)).await.unwrap();
    };

    let (flow, job) = enqueue(&blind, None).await;
    drain_after(SECOND).await;
    drain_after(DAY).await;
    blind.signal("go", ()).await.unwrap();

    // Its pauses are now much longer than the workflow is kept.
    for _ in 0..100 {
        drain_after(10 * MINUTE).await;
    }
    assert_eq!(job.status().await.unwrap(), JobStatus::Done);
    assert_eq!((app.count("b"), app.count("end")), (1, 1));
    assert!(flow.status().await.is_err());
}

#[tokio::test(start_paused = true)]
async fn it_ends_with_its_workflow_wherever_the_worker_is_lost() {
    for calls in 1.. {
        let app = App::succeeding();
        let (_, job) = enqueue(&app.queue, None).await;

        let (queue, faults) = app.faulty();
        faults.cut_after(calls);
        let worker = app.worker(&queue).build().unwrap();
        drop(tokio::time::timeout(10 * SECOND, worker.drain()).await);

        for _ in 0..3 {
            app.drain_after(MINUTE).await;
        }
        assert_eq!(job.status().await.unwrap(), JobStatus::Done, "{calls}");
        assert!(!is_waiting(&app), "{calls}");
        if !faults.is_cut() {
            break;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn on_end_runs_if_it_is_cancelled_wherever_the_worker_is_lost() {
    // Without jobs, the unpacking also ends the workflow.
    for (key, has_jobs) in [(None, true), (Some("7"), true), (None, false)] {
        for calls in 1.. {
            let app = App::succeeding();
            let start = match has_jobs {
                true => packed(&app.queue, key),
                false => (app.queue.workflow("w").on_end(tag("end")).into_job()).unwrap(),
            };
            let id = app.queue.enqueue(start).await.unwrap().id();

            let (queue, faults) = app.faulty();
            faults.cut_after(calls);
            let worker = app.worker(&queue).build().unwrap();
            drop(tokio::time::timeout(10 * SECOND, worker.drain()).await);
            app.queue.job("default", id).cancel().await.unwrap();

            for _ in 0..3 {
                app.drain_after(MINUTE).await;
            }
            assert!(app.count("end") > 0, "{key:?}, {has_jobs}, {calls}");
            if !faults.is_cut() {
                break;
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn on_end_runs_soon_if_the_caller_that_cancels_it_is_lost() {
    for calls in 1.. {
        let app = App::succeeding();
        let (flow, job) = enqueue(&app.queue, None).await;

        let (queue, faults) = app.faulty();
        faults.cut_after(calls);
        let job = queue.job("default", job.id());
        drop(tokio::time::timeout(10 * SECOND, job.cancel()).await);

        // The workflow is lost with the caller until its head is stored.
        let exists = flow.status().await.is_ok();
        for _ in 0..3 {
            app.drain_after(MINUTE).await;
        }
        assert_eq!(app.count("end"), usize::from(exists), "{calls}");
        if !faults.is_cut() {
            break;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_keeps_its_own_priority_attempts_and_trace() {
    let app = app();
    let job = |name| app.queue.enqueue(tag(name)).queue("idle");
    let policy = RetryPolicy::constant(SECOND);
    let own = job("own")
        .priority(Priority::Low)
        .retry(policy.max_attempts(2));
    let members = [
        app.queue.enqueue(tag("first")),
        own.header("traceparent", "own"),
        job("plain").retry(policy),
    ];
    let start = app.queue.batch("b").into_job(members).unwrap();
    let packed = app
        .queue
        .enqueue(start)
        .priority(Priority::High)
        .max_attempts(7);
    let packed = packed
        .header("traceparent", "whole")
        .header("tracestate", "whole");
    packed.await.unwrap();
    app.drain().await;

    let page = app
        .queue
        .jobs()
        .queue("idle")
        .page(PageRequest::first(9))
        .await;
    let mut found = Vec::from_iter(page.unwrap().items.iter().map(|job| {
        let job = job.envelope().unwrap();
        let trace = ["traceparent", "tracestate"].map(|name| job.headers.get(name).cloned());
        (job.priority, job.max_attempts, trace)
    }));
    found.sort_by_key(|(_, attempts, _)| *attempts);
    let [own, whole] = ["own", "whole"].map(|text| Some(text.to_owned()));
    let expected = [
        (Priority::Low, None, [own, None]),
        (Priority::High, Some(7), [whole.clone(), whole]),
    ];
    assert_eq!(found, expected);
}

#[tokio::test(start_paused = true)]
async fn it_dies_when_its_batch_expires() {
    let app = app();
    let idle = app.queue.enqueue(tag("idle")).queue("idle");
    let batch = app.queue.batch("b").deadline(10 * MINUTE);
    let start = batch
        .into_job([app.queue.enqueue(tag("first")), idle])
        .unwrap();
    let id = app.queue.enqueue(start).tracked(DAY).await.unwrap().id();
    app.drain().await;
    app.drain_after(20 * MINUTE).await;

    let status = app.queue.job("default", id).status().await.unwrap();
    let JobStatus::Dead { error, .. } = &status else {
        panic!("{status:?}");
    };
    assert!(
        error.ends_with("made no progress until its deadline"),
        "{error}"
    );
    assert!(!is_waiting(&app));
}

#[tokio::test(start_paused = true)]
async fn without_lookups_it_dies_without_a_dead_letter_also_inside_a_workflow() {
    let app = app();
    let blind = app.blind();
    let mut outer = blind.workflow("outer");
    outer.add("inner", blind.batch("b").into_job([tag("b")]).unwrap());
    let outer = outer.enqueue().await.unwrap();
    for _ in 0..2 {
        app.drain_on(&blind).await;
        app.test.advance(MINUTE);
    }

    assert_eq!(counts(outer.status().await), (Failed, [0, 1, 0, 0]));
    let letters = app.test.dead_letters();
    assert_eq!(
        Vec::from_iter(letters.iter().map(|one| &*one.error)),
        ["no paper"]
    );
}

#[tokio::test(start_paused = true)]
async fn it_is_cancelled_while_its_batch_still_waits_for_its_members() {
    let app = app();
    let blind = app.blind();
    let idle = blind.enqueue(tag("idle")).queue("idle");
    let start = blind
        .batch("b")
        .into_job([blind.enqueue(tag("first")), idle])
        .unwrap();
    let batch = blind.batch_by_id(start.id());
    let id = blind.enqueue(start).tracked(DAY).await.unwrap().id();
    app.drain_on(&blind).await;

    assert!(batch.cancel().await.unwrap());
    app.test.advance(2 * SECOND);
    app.drain_on(&blind).await;
    assert_eq!(batch.status().await.unwrap().state, Running);
    let status = blind.job("default", id).status().await.unwrap();
    assert_eq!((status, is_waiting(&app)), (JobStatus::Cancelled, false));
}

#[tokio::test(start_paused = true)]
async fn a_purge_of_a_full_backend_creates_no_batch() {
    let app = app();
    enqueue(&app.queue, None).await;
    let full = || backend_error(true, BackendFull::new("out of memory").into());
    let queue = failing(&app.queue, Call::CheckRoom, usize::MAX, full);

    let name = QueueName::new("default").unwrap();
    assert_eq!(queue.inspect().unwrap().purge(&name).await.unwrap(), 1);
    assert!(records(&app.queue, "batchhead").await.is_empty());
}

/// Ends a batch whose packed job keeps its unique key, since its queue is paused. `on_end` is then
/// in the queue `other`.
async fn end_beside_a_paused_packed_job(app: &App) {
    let other = |name| app.queue.enqueue(tag(name)).queue("other");
    let batch = app.queue.batch("b").on_end(other("end"));
    let last = app.queue.enqueue(tag("last")).queue("last");
    let start = batch.into_job([app.queue.enqueue(tag("first")), last]);
    app.queue
        .enqueue(start.unwrap())
        .unique_key("k")
        .await
        .unwrap();
    app.drain().await;

    // This worker cannot end the packed job itself, as if it were killed before that.
    app.queue.pause("default").await.unwrap();
    let worker = app.worker(&app.blind()).queue("last", 1);
    worker.build().unwrap().drain().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn the_worker_of_on_end_frees_the_unique_key_first() {
    let app = app();
    end_beside_a_paused_packed_job(&app).await;
    let next = async || {
        app.queue
            .enqueue(tag("next"))
            .unique_key("k")
            .await
            .unwrap()
    };
    assert!(next().await.is_duplicate());

    let worker = app.worker(&app.queue).queue("other", 1).build().unwrap();
    tokio::spawn(worker.run());
    sleep(5 * SECOND).await;
    assert_eq!(app.count("end"), 1);
    assert!(!next().await.is_duplicate());
}

#[tokio::test(start_paused = true)]
async fn on_end_does_not_wait_for_its_unique_key_if_the_batch_is_lost() {
    let app = app();
    end_beside_a_paused_packed_job(&app).await;

    let (other, began) = (app.queue.clone(), tokio::time::Instant::now());
    let queue = at(
        &app.queue,
        Call::LookUp,
        async move { lose_heads(&other).await },
    );
    let worker = app.worker(&queue).queue("other", 1).build().unwrap();
    let report = worker.drain().await.unwrap();
    assert_eq!((app.count("end"), report.released), (1, 0));
    assert!(began.elapsed() < SECOND);
}

#[tokio::test(start_paused = true)]
async fn a_workflow_does_not_expire_while_one_inside_it_runs() {
    let app = app();
    let mut outer = app.queue.workflow("outer").deadline(10 * MINUTE);
    outer.add("inner", packed(&app.queue, None));
    let outer = outer.enqueue().await.unwrap();

    // The pauses of the packed job stay below an hour, and so do not count as planned waits.
    app.drain().await;
    for _ in 0..4 {
        app.drain_after(10 * MINUTE).await;
    }
    assert_eq!(counts(outer.status().await), (Running, [0, 0, 0, 1]));
}

#[tokio::test(start_paused = true)]
async fn a_callback_is_pushed_once_if_the_batch_ends_while_its_packed_job_is_released() {
    let app = App::succeeding();
    let start = app.queue.batch("b").on_end(tag("end"));
    let start = start.into_job([tag("a")]).unwrap();
    app.queue.enqueue(start).await.unwrap();

    // The reply to the release comes while the member's worker is pushing the callback.
    let calls = Arc::new(Mutex::new(Vec::new()));
    let seen = Arc::clone(&calls);
    let queue = intercepted(&app.queue, move |call| {
        let mut seen = seen.lock();
        let earlier = seen.iter().filter(|other| **other == call).count();
        seen.push(call);
        let delay = match (call, earlier) {
            (Call::Settled, 0) => SECOND,
            (Call::Push, 1) => 3 * SECOND,
            _ => Duration::ZERO,
        };
        async move {
            sleep(delay).await;
            Ok(())
        }
    });
    tokio::spawn(app.worker(&queue).build().unwrap().run());
    sleep(5 * SECOND).await;

    assert_eq!((&*app.notes(), is_waiting(&app)), ("a end", false));
    let calls = calls.lock();
    assert_eq!(calls.iter().filter(|call| **call == Call::Push).count(), 2);
}
