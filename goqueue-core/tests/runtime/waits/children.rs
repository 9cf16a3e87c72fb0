//! Parents and children that end in unusual ways.

use futures_util::{StreamExt, TryStreamExt};
use goqueue_core::{
    EnqueueHook, Enqueued, Envelope, Error, QueueName,
    driver::{JobState, NewJob, Selection},
    queue::EnqueuedJob,
};

use super::{
    backends::{Refused, denied, outage},
    *,
};
use crate::inspecting::Inspecting;
use crate::{
    rig::{pass, without_lookups},
    wrap::{Faults, FaultyDriver, Op},
};

/// The parent calls a child, which calls a grandchild in a queue that no worker serves.
async fn family(run: Run) -> JobResult {
    let queue = run.cx.queue_handle();
    let child = match &*run.role {
        "parent" => queue.enqueue(role("child")).queue("default"),
        _ => queue.enqueue(role("grandchild")).queue("idle"),
    };
    run.cx.call("next", child).await
}

fn queue(name: &str) -> QueueName {
    QueueName::new(name).unwrap()
}

async fn grandchild(stage: &Stage) -> (JobId, Envelope) {
    let idle = queue("idle");
    let page = stage
        .queue
        .inspect()
        .unwrap()
        .peek(&idle, JobState::Ready, PageRequest::first(1));
    let job = page.await.unwrap().items.remove(0);
    (job.id, Envelope::decode(&job.body).unwrap())
}

#[tokio::test(start_paused = true)]
async fn each_way_to_cancel_a_parent_reaches_its_descendants() {
    for way in ["id", "name", "batch", "purge", "unseen"] {
        let stage = Stage::new(family);
        let parent = stage.queue.enqueue(role("parent")).queue("top");
        let batch = stage.queue.batch("b").enqueue_all([parent]).await.unwrap();
        let worker = stage
            .worker()
            .queue("top", 1)
            .queue("default", 1)
            .build()
            .unwrap();
        let worker = tokio::spawn(worker.run());
        pass(1).await;
        assert_eq!(stage.test.enqueued::<Role>().len(), 3);
        let (inspect, top) = (stage.queue.inspect().unwrap(), queue("top"));
        let parent = inspect.peek(&top, JobState::Scheduled, PageRequest::first(1));
        let parent = parent.await.unwrap().items[0].id;
        match way {
            "id" => drop(stage.queue.job("top", parent).cancel().await.unwrap()),
            "name" => stage.queue.cancel_named("top", "role").await.unwrap(),
            "batch" => assert!(batch.cancel().await.unwrap()),
            "purge" => assert_eq!(inspect.purge(&top).await.unwrap(), 1),
            // As by a caller that was lost just afterwards.
            _ => {
                let driver = stage.queue.driver().inspect().unwrap();
                driver.remove(&top, parent).await.unwrap();
                pass(610).await;
            }
        }
        pass(15).await;
        assert_eq!(
            (stage.test.enqueued::<Role>().len(), stage.errors()),
            (0, vec![]),
            "{way}"
        );
        worker.abort();
        stage.after(DAY * 31).await;
        assert_eq!(stage.records().await, [""; 0], "{way}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_review_finds_a_child_that_was_removed_unseen() {
    let stage = Stage::new(family);
    stage.start("child").await;
    let (id, envelope) = grandchild(&stage).await;
    assert_eq!(envelope.requires, ["child"]);
    let driver = stage.queue.driver().inspect().unwrap();
    driver.remove(&queue("idle"), id).await.unwrap();
    stage.after(HOUR).await;
    stage.after(Duration::ZERO).await;
    assert_eq!(
        stage.errors(),
        [format!("child `next` ({id}) was cancelled")]
    );
}

#[tokio::test(start_paused = true)]
async fn a_parent_that_runs_after_its_cancellation_enqueues_no_second_child() {
    let mut stage = Stage::new(async |run: Run| {
        run.note("run");
        if run.notes.lock().len() == 2 {
            let own = run.cx.queue_handle().job("default", run.cx.id());
            own.cancel().await?;
        }
        family(run).await
    });
    stage.queue = without_lookups(Arc::clone(stage.queue.driver()));
    tokio::spawn(stage.worker().build().unwrap().run());
    stage.queue.enqueue(role("child")).await.unwrap();
    pass(10).await;
    assert_eq!(stage.notes(), ["run", "run"]);
    let idle = stage.queue.inspect().unwrap().stats(&queue("idle")).await;
    assert_eq!(idle.unwrap().ready, 1);
    assert!(!stage.records().await.contains(&"caller"));
}

#[tokio::test(start_paused = true)]
async fn a_child_runs_once_wherever_its_parent_is_killed_on_a_backend_without_lookups() {
    for calls in 1..20 {
        let mut stage = Stage::new(async |run: Run| match &*run.role {
            "parent" => {
                let child = run
                    .cx
                    .queue_handle()
                    .enqueue(role("child"))
                    .queue("children");
                run.cx.call::<()>("child", child).await?;
                run.step("done").await
            }
            _ => {
                run.slow("first", 1).await?;
                run.cx.wait_for::<()>("go on", DAY).await?;
                run.slow("second", 1).await
            }
        });
        let backend = Arc::clone(stage.queue.driver());
        let driver = FaultyDriver::new(Arc::clone(&backend));
        let faults = driver.faults();
        stage.queue = without_lookups(Arc::new(driver));
        stage.enqueue("parent").await;
        faults.cut_after(calls);
        let killed = stage.serve(|worker| worker.lease(3 * SECOND));
        pass(1).await;
        faults.cut().await;
        killed.abort();
        stage.queue = without_lookups(backend);
        stage.serve(|worker| worker);
        pass(5).await;
        stage.serve(|worker| worker.queue("children", 1));
        pass(3).await;
        stage.queue.signal("go on", ()).await.unwrap();
        pass(9).await;
        assert_eq!(stage.notes(), ["first", "second", "done"], "{calls} calls");
        assert_eq!(stage.live(), 0, "{calls} calls");
    }
}

#[tokio::test(start_paused = true)]
async fn a_copy_of_a_child_runs_if_the_chosen_one_is_dead_or_outdated() {
    for (restarts, dies, runs) in [(0, false, 1), (0, true, 2), (1, false, 2)] {
        let mut stage = Stage::new(move |run: Run| async move {
            if run.role == "parent" {
                let child = run.cx.queue_handle().enqueue(role("child"));
                return run.cx.call("child", child.queue("idle")).await;
            }
            run.note("run");
            match dies {
                true => Err(JobError::permanent("dead")),
                false => Err(JobError::snooze(DAY)),
            }
        });
        let backend = Arc::clone(stage.queue.driver());
        stage.queue = without_lookups(Arc::clone(&backend));
        stage.enqueue("parent").await;
        stage.serve(|worker| worker);
        pass(1).await;
        let (inspect, idle) = (backend.inspect().unwrap(), queue("idle"));
        let page = inspect.peek(&idle, JobState::Ready, PageRequest::first(1));
        let child = page.await.unwrap().items.remove(0);
        let mut body: serde_json::Value = serde_json::from_slice(&child.body).unwrap();
        (body["child_of"]["copy"], body["times_restarted"]) = (7.into(), restarts.into());
        stage.serve(|worker| worker.queue("idle", 1));
        pass(1).await;
        let copy = NewJob {
            id: child.id,
            queue: idle,
            body: body.to_string().into(),
            delay: Duration::ZERO,
            ordering_key: None,
            unique: None,
        };
        backend.push(vec![copy]).await.unwrap();
        pass(2).await;
        assert_eq!(stage.notes().len(), runs, "{restarts} restarts, {dies}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_purge_ends_a_call_that_began_while_it_lasted() {
    goqueue_core::system::simulate(1, std::time::SystemTime::now());
    let mut stage = Stage::new(family);
    let distant = Inspecting::distant(stage.queue.driver());
    stage.queue = without_lookups(Arc::new(distant));
    tokio::spawn(stage.worker().build().unwrap().run());
    pass(1).await;
    let (inspect, idle) = (stage.queue.inspect().unwrap(), queue("idle"));
    let call = async {
        tokio::time::sleep(Duration::from_millis(5)).await;
        stage.queue.enqueue(role("child")).await
    };
    let (purged, called) = tokio::join!(inspect.purge(&idle), call);
    assert_eq!((purged.unwrap(), called.is_ok()), (1, true));
    pass(5).await;
    let errors = stage.errors();
    assert!(errors[0].ends_with("was cancelled"), "{errors:?}");
}

#[tokio::test(start_paused = true)]
async fn a_purge_whose_caller_is_lost_ends_earlier_calls_and_no_later_ones() {
    goqueue_core::system::simulate(1, std::time::SystemTime::now());
    let mut stage = Stage::new(family);
    let distant = Inspecting::distant(stage.queue.driver());
    stage.queue = without_lookups(Arc::new(distant));
    tokio::spawn(stage.worker().build().unwrap().run());
    stage.queue.enqueue(role("child")).await.unwrap();
    pass(1).await;
    let (inspect, idle) = (stage.queue.inspect().unwrap(), queue("idle"));
    let lost = tokio::time::timeout(Duration::from_millis(5), inspect.purge(&idle));
    lost.await.unwrap_err();
    // The request has reached the backend nevertheless.
    let backend = stage.queue.driver().inspect().unwrap();
    assert_eq!(backend.purge(&idle).await.unwrap(), 1);
    pass(10).await;
    stage.queue.enqueue(role("child")).await.unwrap();
    pass(120).await;
    let errors = stage.errors();
    assert!(
        matches!(&errors[..], [error] if error.ends_with("was cancelled")),
        "{errors:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_retry_from_a_call_has_a_new_child_and_a_plain_retry_has_none() {
    let stage = Stage::new(async |run: Run| match &*run.role {
        "parent" => run.cx.call("child", role("child")).await,
        _ => {
            run.note("child");
            Err(JobError::discard("unwanted"))
        }
    });
    let id = stage.start("parent").await;
    let inspect = stage.queue.inspect().unwrap();
    inspect
        .requeue_dead(&queue("default"), Selection::All)
        .await
        .unwrap();
    stage.after(Duration::ZERO).await;
    let first = stage.errors();
    assert!(first[0].ends_with("was discarded: unwanted"), "{first:?}");
    assert_eq!(stage.notes(), ["child"]);
    assert!(
        stage
            .queue
            .retry_from("default", id, "child")
            .await
            .unwrap()
    );
    stage.after(Duration::ZERO).await;
    assert_eq!(stage.notes(), ["child"]);
    assert_ne!(stage.errors(), first);
}

#[tokio::test(start_paused = true)]
async fn a_child_with_a_key_of_its_parent_does_not_leave_it_waiting() {
    let stage = Stage::new(async |run: Run| {
        if run.role == "child" {
            run.note("child");
            return run.cx.output(&());
        }
        let child = run.cx.queue_handle().enqueue(role("child"));
        let child = if run.role == "order" {
            child.ordering_key("k")
        } else {
            child.unique_key("k")
        };
        run.cx.call("child", child).await
    });
    stage
        .queue
        .enqueue(role("order"))
        .ordering_key("k")
        .await
        .unwrap();
    let unique = stage.queue.enqueue(role("unique")).unique_key("k");
    unique.await.unwrap();
    stage.after(Duration::ZERO).await;
    let errors = stage.errors();
    assert!(
        errors[0].contains("invalid ordering key of a child `k`"),
        "{errors:?}"
    );
    assert_eq!((errors.len(), stage.live()), (1, 0));
    assert_eq!(stage.notes(), ["child"]);
}

async fn doubles(run: Run) -> JobResult {
    if run.role == "child" {
        run.note("child");
        return run.cx.output(&21);
    }
    let half: u32 = run.cx.call("half", role("child")).await?;
    run.note(half * 2);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_lost_call_costs_no_attempt_and_no_second_child() {
    for (op, is_applied) in [Op::Push, Op::StateWrite]
        .into_iter()
        .flat_map(|op| [(op, false), (op, true)])
    {
        let mut stage = Stage::new(doubles);
        stage
            .queue
            .enqueue(role("parent"))
            .max_attempts(1)
            .await
            .unwrap();
        let driver = FaultyDriver::new(Arc::clone(stage.queue.driver()));
        if is_applied {
            driver.faults().lose(op, 3);
        } else {
            driver.faults().fail(op, 3);
        }
        stage.queue = Queue::new(driver);
        tokio::spawn(stage.worker().build().unwrap().run());
        pass(60).await;
        assert_eq!(stage.notes(), ["child", "42"], "{op:?} {is_applied}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_worker_may_be_lost_at_each_call_of_a_parent_and_its_child() {
    for calls in 1..30 {
        let mut stage = Stage::new(doubles);
        stage
            .queue
            .enqueue(role("parent"))
            .max_attempts(1)
            .await
            .unwrap();
        let driver = FaultyDriver::new(Arc::clone(stage.queue.driver()));
        driver.faults().cut_after(calls);
        stage.queue = Queue::new(driver);
        let lease = Duration::from_secs(10);
        let lost = tokio::spawn(stage.worker().lease(lease).build().unwrap().run());
        pass(1).await;
        lost.abort();
        stage.queue = stage.test.queue().clone();
        let next = tokio::spawn(stage.worker().build().unwrap().run());
        pass(60).await;
        next.abort();
        let notes = stage.notes();
        assert!(notes.contains(&"42".into()), "{calls}: {notes:?}");
        assert_eq!(
            (stage.test.enqueued::<Role>().len(), stage.errors()),
            (0, vec![]),
            "{calls}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_later_job_reads_the_outputs_of_a_fan_out() {
    let stage = Stage::new(async |run: Run| {
        match &*run.role {
            "split" => {
                let parts = (0..300).map(|number| Role(number.to_string()));
                run.cx.batch()?.enqueue_all(parts).await?;
            }
            "sum" => {
                let numbers: Vec<Option<u32>> = run
                    .cx
                    .outputs_of::<Option<u32>>("split")
                    .try_collect()
                    .await?;
                let expected = (0..300).filter(|number| *number != 7);
                run.note(
                    numbers
                        .into_iter()
                        .eq(expected.map(|number| (number != 8).then_some(number))),
                );
                run.note(run.cx.outputs_of::<u32>("sum").count().await);
                let unknown = run.cx.outputs_of::<u32>("none").try_next().await;
                run.note(unknown.unwrap_err());
            }
            "7" => return run.cx.output(&7).and(Err(JobError::permanent("broken"))),
            "8" => {}
            number => run.cx.output(&number.parse::<u32>()?)?,
        }
        Ok(())
    });
    let mut flow = stage.queue.workflow("w").keep(HOUR);
    let split = flow.add("split", role("split")).id();
    flow.add("sum", role("sum")).after_end(split);
    flow.enqueue().await.unwrap();
    stage.after(Duration::ZERO).await;
    assert_eq!(
        stage.notes(),
        ["true", "0", "the workflow has no job `none`"]
    );
    for _ in 0..3 {
        stage.after(DAY * 20).await;
    }
    assert_eq!(stage.records().await, [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_parent_and_its_child_move_together_or_not_at_all() {
    for queues in [&["default", "idle"][..], &["default"], &["idle"]] {
        let code = async |run: Run| {
            if run.role == "parent" {
                let child = run.cx.queue_handle().enqueue(role("child")).queue("idle");
                run.cx.call::<()>("child", child).await?;
            }
            run.note(&run.role);
            Ok(())
        };
        let [source, target] = [Stage::new(code), Stage::new(code)];
        source.start("parent").await;
        let mover = goqueue_core::mover::Mover::new(&source.queue, &target.queue);
        let report = mover.queues(queues.to_vec()).run().await.unwrap();
        let is_whole = queues.len() == 2;
        assert_eq!(report.jobs, if is_whole { 2 } else { 0 }, "{queues:?}");
        assert_eq!(report.left.is_empty(), is_whole);
        let home = if is_whole { target } else { source };
        let worker = home.worker().queue("default", 1).queue("idle", 1);
        home.test.drain_with(worker).await.unwrap();
        assert_eq!(home.notes(), ["child", "parent"], "{queues:?}");
    }
}

/// Calls a child, and notes how the call has ended.
async fn catches(run: Run) -> JobResult {
    if run.role == "child" {
        return run.step("child").await;
    }
    match run.cx.call::<()>("child", role("child")).await {
        Ok(()) => run.note("returned"),
        Err(error) => run.note(error),
    }
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_push_that_the_backend_denies_fails_the_run_and_not_the_call() {
    for error in [denied(), Error::Closed { driver: "memory" }] {
        let mut stage = Stage::new(catches);
        stage.enqueue("parent").await;
        stage.refusals().add(Refused::Push, error);
        stage.after(Duration::ZERO).await;
        assert_eq!(stage.notes(), [""; 0]);
        stage.after(HOUR).await;
        assert_eq!(stage.notes(), ["child", "returned"]);
        assert_eq!((stage.live(), stage.errors()), (0, vec![]));
    }
}

fn too_large() -> Error {
    Error::PayloadTooLarge {
        name: "role".into(),
        driver: "memory",
        size: 2,
        limit: 1,
    }
}

#[tokio::test(start_paused = true)]
async fn a_child_that_the_backend_can_never_store_fails_its_call() {
    let mut stage = Stage::new(catches);
    stage.enqueue("parent").await;
    stage.refusals().add(Refused::Push, too_large());
    stage.after(Duration::ZERO).await;
    let error = format!("cannot wait in step `child`: {}", too_large());
    assert_eq!(stage.notes(), [error]);
    assert_eq!((stage.live(), stage.records().await), (0, vec![]));
}

#[tokio::test(start_paused = true)]
async fn the_refusal_of_a_child_whose_call_was_dropped_does_not_harm_the_parent() {
    let mut stage = Stage::new(async |run: Run| {
        let call = run.cx.call::<()>("child", role("child"));
        assert!(tokio::time::timeout(SECOND, call).await.is_err());
        run.step("next").await
    });
    stage.enqueue("parent").await;
    let refusals = stage.refusals();
    refusals.add(Refused::Push, too_large());
    let driver = Arc::clone(stage.queue.driver());
    costs::count_calls(&mut stage, driver).slow(Op::Push, SECOND * 2);
    stage.after(Duration::ZERO).await;
    assert!(refusals.have_all_happened());
    assert_eq!((stage.notes(), stage.live()), (vec!["next".into()], 0));
}

#[tokio::test(start_paused = true)]
async fn a_run_whose_push_has_failed_finishes_its_step_and_leaves_the_child_to_the_next() {
    let mut stage = Stage::new(async |run: Run| {
        if run.role == "child" {
            return run.step("child").await;
        }
        let call = run.cx.call::<()>("child", role("child"));
        tokio::try_join!(run.slow("export", 3), call).map(drop)
    });
    let parent = stage.queue.enqueue(role("parent")).max_attempts(1);
    parent.await.unwrap();
    stage.refusals().add(Refused::Push, outage());
    stage.after(Duration::ZERO).await;
    assert_eq!(stage.notes(), ["export"]);
    stage.after(SECOND * 5).await;
    assert_eq!(stage.notes(), ["child"]);
    assert_eq!((stage.live(), stage.errors()), (0, vec![]));
}

struct Panics;

impl EnqueueHook for Panics {
    fn after(&self, _: &EnqueuedJob, _: &goqueue_core::Result<Enqueued>) {
        panic!("boom");
    }
}

#[tokio::test(start_paused = true)]
async fn a_hook_that_panics_at_the_push_of_a_child_fails_the_parent() {
    let stage = Stage::new(async |run: Run| {
        let child = run.cx.queue_handle().with_hook(Panics);
        let child = child.enqueue(role("child")).delay(DAY);
        run.cx.call("child", child).await
    });
    stage.start("parent").await;
    assert_eq!(stage.errors(), ["panicked: boom"]);
}

#[tokio::test(start_paused = true)]
async fn a_parent_that_has_outlived_its_child_leaves_no_record_of_the_childs_retry() {
    let stage = Stage::new(async |run: Run| {
        if run.role == "child" {
            return run.fails("child", 1).await;
        }
        let child = run.cx.queue_handle().enqueue(role("child"));
        let call = run.cx.call::<()>("child", child.max_attempts(1));
        let (called, export) = tokio::join!(call, run.slow("export", 30));
        assert!(called.is_err());
        export
    });
    stage.serve(|worker| worker);
    stage.enqueue("parent").await;
    pass(10).await;
    let (inspect, name) = (stage.queue.inspect().unwrap(), queue("default"));
    let retried = inspect.requeue_dead(&name, Selection::All).await;
    assert_eq!(retried.unwrap(), 1);
    pass(30).await;
    assert_eq!(stage.notes(), ["export", "child", "child"]);
    assert_eq!((stage.live(), stage.records().await), (0, vec![]));
}
