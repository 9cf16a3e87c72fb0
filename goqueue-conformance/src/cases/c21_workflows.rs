//! A job of a workflow starts after its dependencies, a dead job leaves no other job waiting
//! forever, and a retry skips finished steps.

use std::sync::Arc;

use goqueue_core::{
    BatchState,
    driver::{InspectCapability, Selection},
    workflow::NodeState,
};

use crate::{
    check::promise,
    harness::Harness,
    tools::{
        QUEUE,
        parts::{OTHER_QUEUES, Part, Parts, ends_as},
        queue_name,
    },
};

fn note(tag: &str) -> Part {
    Part::Note(tag.into())
}

pub(crate) async fn a_job_runs_once_with_the_outputs_that_it_waited_for(h: &dyn Harness) {
    let p = Parts::new(h).await;
    let [left, right] = OTHER_QUEUES;
    let mut flows = Vec::new();

    let mut jobs = 0;
    let mut sum = |own, of: &[&str]| {
        jobs += 1;
        Part::Sum {
            own,
            of: of.iter().map(|name| (*name).into()).collect(),
            fails_once: jobs % 9 == 2,
        }
    };

    for _ in 0..p.size(500, 3) {
        let mut flow = p.queue.workflow("diamond");
        let a = flow.add("a", sum(1, &[])).id();
        let b = flow.add("b", sum(10, &["a"])).queue(left).after(a).id();
        let c = flow.add("c", sum(100, &["a"])).queue(right).after(a).id();
        flow.add("d", sum(1_000, &["b", "c"])).after(b).after(c);
        flows.push(flow.enqueue().await.expect("the workflow is stored"));
    }

    let _workers =
        OTHER_QUEUES.map(|name| p.worker_on(Arc::clone(&p.b.driver), |w| w.queue(name, 1)));
    for flow in &flows {
        ends_as(
            &flow.wait(p.b.patience()).await,
            BatchState::Succeeded,
            [4, 0, 0, 0],
        );
    }

    let runs = ["sum 1", "sum 11", "sum 101", "sum 1112"].map(|note| p.notes.count(note));
    promise!(runs == [flows.len(); 4], "each job runs once, with the outputs before it"; "{runs:?} runs");
}

pub(crate) async fn a_retried_dead_letter_continues_its_workflow(h: &dyn Harness) {
    let p = Parts::new(h).await;
    let mut flow = p.queue.workflow("healing").on_success(note("success"));
    let b = flow.add("b", note("b")).id();
    let c = flow.add("c", Part::Broken).id();
    let d = flow.add("d", note("d")).after(b).after(c).id();
    flow.add("notify", note("notify")).after_end(d);
    let flow = flow.enqueue().await.expect("the workflow is stored");

    let _worker = p.worker();
    ends_as(
        &flow.wait(p.b.patience()).await,
        BatchState::Failed,
        [2, 1, 0, 1],
    );

    let jobs = flow.jobs().await.expect("the jobs can be read");
    promise!(jobs[2].state == NodeState::Skipped, "the job after the dead one is skipped"; "{jobs:?}");

    let Ok(inspect) = p.queue.inspect() else {
        return;
    };
    p.notes.add("fixed");
    p.b.until("the dead letter is requeued", async || {
        matches!(
            inspect
                .requeue_dead(&jobs[1].queue, Selection::Ids(vec![jobs[1].id]))
                .await,
            Ok(1)
        )
    })
    .await;

    p.until_noted("success").await;
    ends_as(&flow.status().await, BatchState::Succeeded, [4, 0, 0, 0]);
    let notes = p.notes.all();
    promise!(notes == ["b", "notify", "fixed", "healed", "d", "success"], "only what was missing runs"; "{notes:?}");
}

pub(crate) async fn a_waiting_job_is_in_no_queue(h: &dyn Harness) {
    let p = Parts::new(h).await;
    let count = p.size(200, 3);
    let mut last = None;
    for _ in 0..count {
        let mut flow = p.queue.workflow("waiting");
        let first = flow.add("first", note("first")).queue(OTHER_QUEUES[0]).id();
        flow.add("second", note("second")).after(first);
        last = Some(flow.enqueue().await.expect("the workflow is stored"));
    }

    let client = p.b.client();
    client
        .finds_nothing("the jobs of this queue wait for others")
        .await;
    client
        .holds("waiting jobs are not in their queue", [0; 4])
        .await;
    client
        .on(OTHER_QUEUES[0])
        .holds("the first jobs are ready", [count, 0, 0, 0])
        .await;

    if let (Some(flow), InspectCapability::Full) = (last, p.b.can().inspect) {
        let jobs = flow.jobs().await.expect("the jobs can be read");
        promise!((jobs[1].state, &jobs[1].queue) == (NodeState::Waiting, &queue_name(QUEUE)), "the second job waits"; "{jobs:?}");

        p.queue
            .job(OTHER_QUEUES[0], jobs[0].id)
            .cancel()
            .await
            .expect("the job can be cancelled");
        ends_as(&flow.status().await, BatchState::Failed, [0, 0, 1, 1]);
    }
}

pub(crate) async fn a_killed_handler_continues_after_its_last_step(h: &dyn Harness) {
    let p = Parts::new(h).await;
    p.queue
        .enqueue(Part::Steps)
        .await
        .expect("the job is stored");

    let worker =
        p.b.killable(|driver| p.worker_on(driver, |w| w.concurrency(1)));
    p.until_noted("hangs").await;
    worker.kill().await;

    p.notes.add("fixed");
    p.worker().reported(1, p.b.patience()).await;

    let notes = p.notes.all();
    promise!(
        notes == ["one", "two", "hangs", "fixed", "three", "[1, 1, 2]"],
        "the second attempt runs only the third step, and gets the values of the first"; "{notes:?}"
    );
}
