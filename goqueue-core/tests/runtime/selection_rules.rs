//! What a selection refuses, counts and leaves alone.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use goqueue_core::{
    Error, JobId, QueueName,
    codec::Keys,
    driver::PageRequest,
    select::{Action, PayloadValue, SelectedJob, State},
};
use goqueue_memory::testing::TestQueue;
use serde_json::{Value, json};

use crate::{
    rig::{Rig, Task, pass, without_lookups},
    wrap::Op,
};

const HOUR: Duration = Duration::from_secs(3600);

fn task() -> Task {
    Task("a".into(), 999)
}

#[tokio::test(start_paused = true)]
async fn an_action_names_the_states_that_it_can_change() {
    let queue = Rig::new().queue;
    let moving = Action::MoveToQueue("other".into());
    for (action, state, allowed) in [
        (Action::Cancel, State::Dead, "`retrying` or `running`"),
        (Action::Retry, State::Retrying, "`run_now` starts jobs"),
        (Action::Delete, State::Ready, "`dead`"),
        (moving, State::Running, "`scheduled` or `retrying`"),
    ] {
        let changed = queue.jobs().state(state).change(action).await;
        let error = changed.unwrap_err().to_string();
        assert!(error.contains(allowed), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn invalid_input_is_refused_by_its_name() {
    let queue = Rig::new().queue;
    let jobs = queue.jobs();
    let page = async |limit, after: Option<&str>| {
        let after = after.map(String::from);
        jobs.page(PageRequest { limit, after }).await.unwrap_err()
    };
    for (error, name) in [
        (page(0, None).await, "limit"),
        (page(1, Some("nonsense")).await, "cursor"),
        (jobs.cancel().after("1//").unwrap_err(), "cursor"),
        (queue.jobs().error("").retry().await.unwrap_err(), "error"),
        ("user".parse::<PayloadValue>().unwrap_err(), "payload value"),
        (" =7".parse::<PayloadValue>().unwrap_err(), "payload value"),
        ("asleep".parse::<State>().unwrap_err(), "state"),
    ] {
        assert!(error.to_string().contains(name), "{name}: {error}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_pages_of_a_single_list_have_each_job_once() {
    let queue = Rig::new().queue;
    queue.enqueue_all((0..5).map(|_| task())).await.unwrap();
    let ready = queue.jobs().queue("default").state(State::Ready);
    let first = ready.page(PageRequest::first(3)).await.unwrap();
    let (limit, after) = (3, first.next);
    let second = ready.page(PageRequest { limit, after }).await.unwrap();
    assert_eq!((second.items.len(), second.next), (2, None));
    let all = first.items.iter().chain(&second.items);
    assert_eq!(BTreeSet::from_iter(all.map(SelectedJob::id)).len(), 5);
}

#[tokio::test(start_paused = true)]
async fn a_job_that_cannot_be_decrypted_is_counted_and_not_selected_by_its_payload() {
    let queue = Rig::new().queue;
    let secret = queue.with_codec(Keys::new("k", [1; 32]));
    queue.enqueue(task()).await.unwrap();
    secret.enqueue(task()).await.unwrap();
    let mut change = queue.jobs().payload("0", "a").cancel();
    while change.step().await.unwrap() {}
    let unreadable = change.details.summary.unreadable;
    assert_eq!((change.changed().done, unreadable), (1, 1));
    let left = queue.jobs().list().next().await.unwrap().unwrap();
    assert!(matches!(left.payload::<Task>(), Err(Error::Codec { .. })));
}

#[tokio::test(start_paused = true)]
async fn a_selected_job_has_its_time_and_refuses_a_payload_of_another_shape() {
    let test = TestQueue::new();
    let queue = test.queue();
    queue.enqueue_raw("task", "7").await.unwrap();
    test.advance(HOUR);
    let job = queue.jobs().list().next().await.unwrap().unwrap();
    let age = test.now().duration_since(job.enqueued_at().unwrap());
    assert_eq!(age.unwrap().as_secs(), 3600);
    assert!(matches!(job.payload::<Task>(), Err(Error::Record { .. })));
}

#[tokio::test(start_paused = true)]
async fn only_a_condition_on_runs_needs_the_reports_of_the_workers() {
    let rig = Rig::new();
    rig.queue.enqueue(task()).await.unwrap();
    rig.start(|worker| worker);
    pass(1).await;
    rig.faults.fail(Op::State, usize::MAX);
    let running = || rig.queue.jobs().state(State::Running);
    assert_eq!(running().count().await.unwrap(), 1);
    running().running_for(HOUR).count().await.unwrap_err();
}

#[tokio::test(start_paused = true)]
async fn a_move_leaves_jobs_that_run_are_cancelled_or_need_a_newer_release() {
    let (rig, name) = (Rig::new(), QueueName::new("default").unwrap());
    let queue = &rig.queue;
    let running = queue.enqueue(task()).await.unwrap().id();
    rig.start(|worker| worker.concurrency(1));
    pass(1).await;
    let later = |name| queue.enqueue_raw(name, "1").delay(HOUR);
    let cancelled = later("cancelled").await.unwrap().id();
    queue.cancel_named("default", "cancelled").await.unwrap();
    let mut newer = later("newer").into_new_job().unwrap();
    let mut body: Value = serde_json::from_slice(&newer.body).unwrap();
    body["requires"] = json!(["teleport"]);
    newer.body = body.to_string().into();
    let ids = [running, cancelled, newer.id, JobId::new()];
    queue.driver().push(vec![newer]).await.unwrap();

    let change = queue.jobs().move_to_queue("other");
    let changed = change.of_ids(ids.map(|id| (name.clone(), id))).await;
    assert_eq!(changed.unwrap().unchanged, 4);
    assert_eq!(queue.jobs().queue("default").count().await.unwrap(), 3);
}

#[tokio::test(start_paused = true)]
async fn a_summary_of_too_many_tags_keeps_the_frequent_ones() {
    let queue = Rig::new().queue;
    for number in 0..1_450 {
        let job = queue.enqueue(task()).tag("usual");
        let job = (0..7).fold(job, |job, at| job.tag(format!("{number}:{at}")));
        job.await.unwrap();
    }
    let mut change = queue.jobs().cancel();
    change.details.is_dry = true;
    while change.step().await.unwrap() {}
    let summary = &change.details.summary;
    assert!(summary.more && summary.tags.len() < 10_000);
    assert_eq!(summary.lines()[2].1[0], ("usual", 1_450));
    assert_eq!(queue.jobs().count().await.unwrap(), 1_450);
}

#[tokio::test(start_paused = true)]
async fn cancelling_a_tag_cancels_more_than_a_page_of_batches() {
    let queue = Rig::new().queue;
    for _ in 0..260 {
        let batch = queue.batch("b").tag("order");
        batch.enqueue_all([task()]).await.unwrap();
    }
    // It leaves their members, since a batch without any ends by itself.
    let mut change = queue.jobs().tag("order").cancel();
    change.end_search();
    assert_eq!(change.await.unwrap().workflows, 260);
}

#[tokio::test(start_paused = true)]
async fn a_count_of_retries_says_what_it_could_not_read() {
    let (queue, name) = (Rig::new().queue, QueueName::new("default").unwrap());
    let count = async |queue: &goqueue_core::Queue, most| {
        let stats = queue.inspect().unwrap().stats(&name).await.unwrap();
        let found = queue.retries(&name, &stats, most).await.unwrap();
        found.map(|found| (found.jobs, found.is_partial))
    };
    assert_eq!(count(&queue, 2).await, Some((0, false)));
    let jobs = queue.enqueue_all((0..3).map(|_| task()));
    jobs.delay(HOUR).await.unwrap();
    assert_eq!(count(&queue, 2).await, Some((0, true)));
    assert_eq!(count(&queue, 9).await, Some((0, false)));
    let blind = without_lookups(Arc::clone(queue.driver()));
    assert_eq!(count(&blind, 9).await, None);
}

/// Enqueues a workflow whose job `charge` comes first. `ship` waits for its success, and `mail` and
/// `log` wait for its end. All but `log` have the tag.
async fn order_flow(queue: &goqueue_core::Queue) -> goqueue_core::Result<()> {
    let job = |name: &str| Task(name.into(), 1);
    let mut flow = queue.workflow("order");
    let charge = flow.add("charge", job("charge")).tag("order:7").id();
    flow.add("ship", job("ship")).tag("order:7").after(charge);
    let mail = flow.add("mail", job("mail")).tag("order:7");
    mail.after_end(charge);
    flow.add("log", job("log")).after_end(charge);
    flow.enqueue().await.map(drop)
}

#[tokio::test(start_paused = true)]
async fn no_job_with_the_tag_runs_after_a_cancellation_although_it_waits_in_a_workflow() {
    for names_queue in [false, true] {
        let rig = Rig::new();
        order_flow(&rig.queue).await.unwrap();

        let mut jobs = rig.queue.jobs().tag("order:7");
        if names_queue {
            jobs = jobs.queue("default");
        }
        let mut dry = jobs.cancel();
        dry.details.is_dry = true;
        while dry.step().await.unwrap() {}
        assert_eq!(dry.details.summary.matched, 3);

        assert_eq!(jobs.cancel().await.unwrap().done, 3);
        rig.build(|worker| worker).drain().await.unwrap();
        assert_eq!(rig.started(), ["log"]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_cancellation_in_one_queue_reaches_the_waiting_jobs_of_a_workflow_with_the_tag() {
    let rig = Rig::new();
    let job = |name: &str| Task(name.into(), 1);
    let mut flow = rig.queue.workflow("order").tag("order:7");
    let charge = flow.add("charge", job("charge")).id();
    flow.add("mail", job("mail")).after_end(charge);
    let other = flow.add("other", job("other")).queue("other");
    other.after_end(charge);
    flow.enqueue().await.unwrap();

    let changed = rig.queue.jobs().queue("default").tag("order:7").cancel();
    let changed = changed.await.unwrap();
    assert_eq!((changed.done, changed.workflows), (2, 0));

    let worker = rig.build(|worker| worker.queue("default", 1).queue("other", 1));
    worker.drain().await.unwrap();
    assert_eq!(rig.started(), ["other"]);
}

#[tokio::test(start_paused = true)]
async fn a_cancellation_by_tag_and_state_or_another_name_leaves_the_waiting_jobs_of_a_workflow() {
    let rig = Rig::new();
    order_flow(&rig.queue).await.unwrap();

    let jobs = rig.queue.jobs().tag("order:7");
    let scheduled = jobs.clone().state(State::Scheduled).cancel();
    assert_eq!(scheduled.await.unwrap().done, 0);
    assert_eq!(jobs.name("other").cancel().await.unwrap().done, 0);

    rig.build(|worker| worker).drain().await.unwrap();
    assert_eq!(rig.started().len(), 4);
}

#[tokio::test(start_paused = true)]
async fn a_cancellation_by_tag_reaches_the_jobs_that_a_workflow_enqueues_before_the_confirmation() {
    let rig = Rig::new();
    let job = |name: &str| Task(name.into(), 1);
    let mut flow = rig.queue.workflow("order");
    let charge = flow.add("charge", job("charge")).tag("order:7").id();
    let ship = flow.add("ship", job("ship")).tag("order:7");
    ship.queue("other").after(charge);
    flow.enqueue().await.unwrap();

    let mut change = rig.queue.jobs().tag("order:7").cancel();
    while change.is_choosing() {
        change.step().await.unwrap();
    }
    rig.build(|worker| worker).drain().await.unwrap();
    assert_eq!(change.await.unwrap().done, 1);

    let worker = rig.build(|worker| worker.queue("other", 1));
    worker.drain().await.unwrap();
    assert_eq!(rig.started(), ["charge"]);
}

#[tokio::test(start_paused = true)]
async fn cancelling_a_waiting_job_starts_no_later_one_before_the_earlier_ones_have_ended() {
    let rig = Rig::new();
    let job = |name: &str| Task(name.into(), 1);
    let mut flow = rig.queue.workflow("release");
    let build = flow.add("build", job("build")).delay(HOUR).id();
    let mail = flow.add("mail", job("mail")).tag("user:7");
    let mail = mail.after(build).id();
    let thank = flow.add("thank", job("thank")).after(mail).id();
    flow.add("cleanup", job("cleanup")).after_end(thank);
    flow.enqueue().await.unwrap();

    let changed = rig.queue.jobs().tag("user:7").cancel().await.unwrap();
    assert_eq!(changed.done, 1);
    rig.start(|worker| worker);
    pass(7_200).await;
    assert_eq!(rig.started(), ["build", "cleanup"]);
}

#[tokio::test(start_paused = true)]
async fn a_packed_workflow_is_cancelled_by_the_tag_that_all_its_jobs_have() {
    for is_unpacked in [false, true] {
        let rig = Rig::new();
        let job = |name: &str| Task(name.into(), 1);
        let mut flow = rig.queue.workflow("order");
        let charge = flow.add("charge", job("charge")).tag("order:7");
        let charge = charge.delay(HOUR).id();
        let ship = flow.add("ship", job("ship")).tag("order:7");
        let ship = ship.after(charge).id();
        let mail = flow.add("mail", job("mail")).tag("order:7");
        mail.queue("other").after_end(ship);
        rig.queue.enqueue(flow.into_job().unwrap()).await.unwrap();
        if is_unpacked {
            rig.build(|worker| worker).drain().await.unwrap();
        }

        let jobs = rig.queue.jobs().queue("default").tag("order:7");
        jobs.cancel().await.unwrap();
        rig.start(|worker| worker.queue("default", 1).queue("other", 1));
        pass(7_200).await;
        assert_eq!(rig.started(), [""; 0]);
    }
}

#[tokio::test(start_paused = true)]
async fn the_waiting_jobs_of_a_workflow_are_cancelled_with_shared_writes() {
    let rig = Rig::new();
    let mut flow = rig.queue.workflow("letters");
    let first = flow.add("first", task()).id();
    for number in 0..1_000 {
        let job = flow.add(number.to_string(), task());
        job.tag("user:7").after(first);
    }
    flow.enqueue().await.unwrap();

    let before = rig.faults.calls(Op::StateWrite);
    let changed = rig.queue.jobs().tag("user:7").cancel().await.unwrap();
    assert_eq!(changed.done, 1_000);
    // Each chunk of 250 jobs takes a few writes.
    assert!(rig.faults.calls(Op::StateWrite) - before < 100);
}
