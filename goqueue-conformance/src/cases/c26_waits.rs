//! A waiting job holds no slot, a signal that was accepted reaches its waiters, and every end of a
//! child reaches its parent.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use futures_util::{
    StreamExt,
    future::{join_all, try_join_all},
    stream,
};
use goqueue_core::{
    Handler, Job, JobContext, JobError, JobId, JobOutcome, JobResult, WorkerBuilder,
    driver::{Driver, InspectCapability, RecordKey, Selection, UniqueCapability},
    middleware::{Next, from_fn},
    wait::{ChildEnd, ChildError, StepKind},
};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use crate::{
    check::{not_applicable, promise},
    harness::Harness,
    tools::{
        FAR, QUEUE, RESOLUTION, TestWorker,
        parts::{Notes, OTHER_QUEUES, Part, Parts},
        queue_name,
    },
    wrap::{FaultControl, FaultyDriver, Op},
};

#[derive(Serialize, Deserialize)]
enum Waiter {
    /// Sleeps between two steps.
    Sleeps(Duration),
    /// Notes the value of the signal with this key.
    Listens(String),
    /// Likewise, after a step that ends when the signal is sent.
    ListensLater(String),
    /// Calls a child in a queue, and notes how it has ended.
    Calls(String, Part),
    /// Joins this many calls, and notes their outputs.
    Joins(u64),
    /// Calls ten children with one unique key in turn.
    Repeats,
    /// Has 64 steps in a stream, and a step for each result.
    Streams,
    /// Notes the messages with this key, up to a zero.
    Reads(String),
    /// Dies with its child.
    Fails,
}

impl Job for Waiter {
    const NAME: &'static str = "conformance.waiter";
    const QUEUE: &'static str = QUEUE;
}

impl Handler for Waiter {
    async fn handle(self, cx: JobContext) -> JobResult {
        let notes = cx.state::<Notes>()?;
        let note = |note: &'static str| {
            cx.step(note, move || async move {
                notes.add(note);
                Ok::<_, JobError>(())
            })
        };

        if let Self::ListensLater(key) = &self {
            let until_sent = || async {
                notes.add("in the step");
                while notes.count(&format!("sent {key}")) == 0 {
                    sleep(Duration::from_millis(10)).await;
                }
                Ok::<_, JobError>(())
            };
            cx.step("work", until_sent).await?;
        }

        match self {
            Self::Sleeps(time) => {
                note("before").await?;
                cx.sleep("nap", time).await?;
                note("after").await?;
            }
            Self::Listens(key) | Self::ListensLater(key) => {
                let value = cx.wait_for::<u32>(&key, FAR).await?;
                notes.add(format!("{key}: {value:?}"));
            }
            Self::Calls(queue, child) => {
                let child = cx.queue_handle().enqueue(child).queue(queue);
                let end = cx.call::<u64>("child", child).await;
                let end = end.map_err(|error| error.downcast_ref::<ChildError>().cloned());
                notes.add(match end.map_err(|error| error.map(|error| error.end)) {
                    Err(Some(ChildEnd::Dead { error, .. })) => format!("dead: {error}"),
                    end => format!("{end:?}"),
                });
            }
            Self::Joins(count) => {
                let calls = (0..count).map(|own| cx.call::<u64>(format!("child {own}"), sum(own)));
                notes.add(format!("{:?}", try_join_all(calls).await?));
            }
            Self::Repeats => {
                for own in 0..10 {
                    let child = cx.queue_handle().enqueue(sum(own)).unique_key("key");
                    cx.call::<u64>(own.to_string(), child).await?;
                }
                notes.add("repeated");
            }
            Self::Streams => {
                let step = |name: String| {
                    cx.step(name.clone(), move || async move {
                        notes.add("step");
                        Ok::<_, JobError>(name)
                    })
                };

                let steps = Vec::from_iter((0..64).map(|at| step(at.to_string())));
                let mut results = stream::iter(steps).buffer_unordered(32);
                while let Some(name) = results.next().await {
                    step(format!("after {}", name?)).await?;
                }
                notes.add("streamed");
            }
            Self::Reads(key) => {
                let mut numbers = Vec::new();
                while let Some(number @ 1..) = cx.receive::<u32>(&key, FAR).await? {
                    numbers.push(number);
                }
                notes.add(format!("read {numbers:?}"));
            }
            Self::Fails => {
                note("before").await?;
                cx.call::<()>("child", Part::Broken).await?;
                note("after").await?;
            }
        }

        Ok(())
    }
}

fn sum(own: u64) -> Part {
    Part::Sum {
        own,
        of: Vec::new(),
        fails_once: false,
    }
}

fn worker(p: &Parts<'_>) -> TestWorker {
    worker_on(p, Arc::clone(&p.b.driver), |w| w)
}

fn worker_on(
    p: &Parts<'_>,
    driver: Arc<dyn Driver>,
    set: impl FnOnce(WorkerBuilder) -> WorkerBuilder,
) -> TestWorker {
    p.worker_on(driver, |w| set(w.register::<Waiter>().concurrency(1)))
}

async fn enqueue(p: &Parts<'_>, job: Waiter) -> JobId {
    let enqueued = p.queue.enqueue(job).max_attempts(1).await;
    enqueued.expect("the job is stored").id()
}

/// Returns `None` on a backend where a snooze spends an attempt, after checking that it refuses
/// waits.
pub(super) async fn parts(h: &dyn Harness) -> Option<Parts<'_>> {
    let p = Parts::new(h).await;
    if p.b.can().release_without_attempt {
        return Some(p);
    }

    enqueue(&p, Waiter::Sleeps(FAR)).await;
    let run = worker(&p).reported(1, p.b.patience()).await.remove(0);

    let is_named = run
        .error
        .as_ref()
        .is_some_and(|error| error.contains("does not support waits"));
    promise!(matches!(run.outcome, JobOutcome::Dead(_)) && is_named, "the wait is refused"; "{run:?}");
    None
}

pub(super) async fn until_suspended(p: &Parts<'_>, worker: &TestWorker, id: JobId) {
    p.b.until("the job waits", async || {
        let mut runs = worker.metrics().into_iter();
        runs.any(|run| run.id == id && matches!(run.outcome, JobOutcome::Snoozed(_)))
    })
    .await;
}

/// Returns the child of a parent that waits.
async fn child_of(p: &Parts<'_>, parent: JobId) -> JobId {
    let mut child = None;
    p.b.until("the parent lists its call", async || {
        let steps = p.queue.steps(parent).await.expect("the steps can be read");
        child = steps.iter().find_map(|step| match step.kind {
            StepKind::Call { id, .. } => Some(id),
            _ => None,
        });
        child.is_some()
    })
    .await;

    child.expect("it was found")
}

pub(crate) async fn sleeping_jobs_hold_no_slot_and_spend_no_attempt(h: &dyn Harness) {
    let Some(p) = parts(h).await else { return };
    let count = p.size(1_000, 10) as usize;
    let began = Instant::now();
    let time = Duration::from_secs(if p.b.timing.is_virtual { 3600 } else { 2 });

    // This job sleeps beyond the end of the case.
    enqueue(&p, Waiter::Sleeps(time + FAR)).await;
    let jobs = p
        .queue
        .enqueue_all((0..count).map(|_| Waiter::Sleeps(time)));
    jobs.max_attempts(1).await.expect("the jobs are stored");
    p.queue
        .enqueue(Part::Note("plain".into()))
        .await
        .expect("the job is stored");

    let _worker = worker(&p);
    p.until_noted("plain").await;

    if p.b.timing.is_virtual {
        p.b.elapse(time - p.b.patience()).await;
    }
    p.until_noted("after").await;
    promise!(began.elapsed() + RESOLUTION >= time, "no job wakes before {time:?}"; "one did after {:?}", began.elapsed());

    p.b.until("all jobs wake", async || p.notes.count("after") >= count)
        .await;
    let steps = ["before", "after"].map(|step| p.notes.count(step));
    promise!(steps == [count + 1, count], "each step runs once"; "{steps:?} runs");
}

pub(crate) async fn a_signal_is_received_whenever_it_is_sent(h: &dyn Harness) {
    let Some(p) = parts(h).await else { return };
    let worker = worker(&p);

    let send = async |key: &str, value: u32| {
        let is_first = p
            .queue
            .signal(key, value)
            .await
            .expect("the signal is sent");
        p.notes.add(format!("sent {key}"));
        is_first
    };

    let received = async |key: &str, jobs| {
        let since = Instant::now();
        let note = format!("{key}: Some(1)");
        p.b.until(&format!("`{key}` is received"), async || {
            p.notes.count(&note) == jobs
        })
        .await;

        let time = since.elapsed();
        promise!(!p.b.timing.is_virtual || time <= Duration::from_secs(2), "`{key}` is received within 2 s"; "it took {time:?}");
    };

    let are_first = [send("early", 1).await, send("early", 2).await];
    promise!(are_first == [true, false], "the first value wins"; "{are_first:?}");
    enqueue(&p, Waiter::Listens("early".into())).await;
    received("early", 1).await;

    enqueue(&p, Waiter::ListensLater("during".into())).await;
    p.until_noted("in the step").await;
    send("during", 1).await;
    received("during", 1).await;

    // More jobs wait than fit on the first page of waiters.
    for _ in 0..6 {
        let id = enqueue(&p, Waiter::Listens("late".into())).await;
        until_suspended(&p, &worker, id).await;
    }
    send("late", 1).await;
    received("late", 6).await;
}

pub(crate) async fn a_signal_survives_a_crash_of_its_sender(h: &dyn Harness) {
    let Some(p) = parts(h).await else { return };
    let worker = worker(&p);

    let mut owed = Vec::new();
    for calls in 1.. {
        let key = format!("after {calls} calls");
        let id = enqueue(&p, Waiter::Listens(key.clone())).await;
        until_suspended(&p, &worker, id).await;

        // With `state.url`, only the calls to the state store matter.
        let line = FaultyDriver::new(p.store());
        let faults = line.faults();
        let sender = p.queue.with_state(Arc::new(line));
        faults.cut_after(calls);
        let _ = sender.signal(&key, 1).await;

        // A signal is stored even if the reply to that call is lost.
        let stored = p.queue.state_store().expect("there is a store");
        let stored = stored.read(vec![RecordKey::new("signal", &key)]).await;
        if stored.expect("the signal can be read")[0].is_some() {
            owed.push(format!("{key}: Some(1)"));
        }

        if !faults.is_cut() {
            break;
        }
    }

    promise!(owed.len() > 2, "the signal is stored before the last calls of its sender"; "{owed:?}");
    for note in owed {
        p.until_noted(&note).await;
    }
}

pub(crate) async fn a_signal_survives_a_crash_of_the_worker(h: &dyn Harness) {
    let Some(p) = parts(h).await else { return };
    // The job is settled with the sixth call, or a little later if the worker polls in between.
    let names = Vec::from_iter((1..=9).map(|calls| (calls, format!("crash-{calls}"))));

    let crash = async |(calls, name): &(usize, String)| {
        let line = Arc::new(OnceLock::<FaultControl>::new());
        let faults = Arc::clone(&line);
        let sender = p.queue.clone();
        let calls = *calls;
        let key = name.clone();
        let notes = p.notes.clone();

        // The worst time for a signal: the job has found none, and is not back in its queue yet.
        let layer = from_fn(move |request, next: Next| {
            let faults = Arc::clone(&faults);
            let signal = sender.signal(&key, 1);
            let notes = notes.clone();
            let sent = format!("sent {key}");
            async move {
                faults.get().inspect(|faults| faults.cut_after(calls));
                let answer = next.run(request).await;
                signal.await?;
                notes.add(sent);
                answer
            }
        });

        let worker =
            p.b.killable(|driver| worker_on(&p, driver, |w| w.queue(name, 1).layer(layer)));
        line.get_or_init(|| worker.line.clone());

        let job = p.queue.enqueue(Waiter::Listens(name.clone()));
        job.queue(name).await.expect("the job is stored");
        p.b.until("the worker makes its calls", async || worker.line.is_cut())
            .await;
        p.until_noted(&format!("sent {name}")).await;
        worker.kill().await;
    };

    join_all(names.iter().map(crash)).await;
    let _worker = worker_on(&p, Arc::clone(&p.b.driver), |w| {
        names.iter().fold(w, |w, (_, name)| w.queue(name, 1))
    });
    for (_, name) in &names {
        p.until_noted(&format!("{name}: Some(1)")).await;
    }
}

pub(crate) async fn every_end_of_a_child_reaches_its_parent(h: &dyn Harness) {
    let Some(p) = parts(h).await else { return };
    let [cancelled, purged] = OTHER_QUEUES;
    let worker = worker(&p);

    for (child, end) in [
        (sum(7), "Ok(7)"),
        (Part::Broken, "dead: broken"),
        (Part::Discard, r#"Err(Some(Discarded("unwanted")))"#),
    ] {
        enqueue(&p, Waiter::Calls(QUEUE.into(), child)).await;
        p.until_noted(end).await;
    }

    let ends = async |count| {
        let is_noted = async || p.notes.count("Err(Some(Cancelled))") == count;
        p.b.until("the parent learns that its child is cancelled", is_noted)
            .await;
    };

    let can_purge = p.b.can().inspect != InspectCapability::None;
    if can_purge {
        let parent = enqueue(&p, Waiter::Calls(purged.into(), sum(1))).await;
        until_suspended(&p, &worker, parent).await;
        let inspect = p.queue.inspect().expect("the backend can purge");
        inspect
            .purge(&queue_name(purged))
            .await
            .expect("the queue is purged");
        ends(1).await;
    }

    let parent = enqueue(&p, Waiter::Calls(cancelled.into(), sum(2))).await;
    let child = p.queue.job(cancelled, child_of(&p, parent).await);
    child.cancel().await.expect("the child can be cancelled");

    // If the backend cannot remove the child, a worker has to reserve the child to end it.
    let _other = (p.b.can().inspect != InspectCapability::Full)
        .then(|| worker_on(&p, Arc::clone(&p.b.driver), |w| w.queue(cancelled, 1)));
    ends(1 + usize::from(can_purge)).await;

    let runs = ["sum 7", "sum 1", "sum 2"].map(|note| p.notes.count(note));
    promise!(runs == [1, 0, 0], "a child runs once, unless it is removed"; "{runs:?} runs");
}

pub(crate) async fn joined_calls_finish_on_one_slot(h: &dyn Harness) {
    let Some(p) = parts(h).await else { return };
    enqueue(&p, Waiter::Joins(10)).await;
    let _worker = worker(&p);
    p.until_noted(&format!("{:?}", Vec::from_iter(0..10))).await;
    let runs = Vec::from_iter((0..10).map(|own| p.notes.count(&format!("sum {own}"))));
    promise!(runs == [1; 10], "each child runs once"; "{runs:?} runs");
}

pub(crate) async fn cancelling_a_parent_cancels_its_children(h: &dyn Harness) {
    let Some(p) = parts(h).await else { return };
    let worker = worker_on(&p, Arc::clone(&p.b.driver), |w| w.concurrency(2));
    let parent = enqueue(&p, Waiter::Calls(QUEUE.into(), Part::Hang)).await;
    let child = child_of(&p, parent).await;
    p.until_noted(&format!("hangs {child}")).await;

    p.queue
        .job(QUEUE, parent)
        .cancel()
        .await
        .expect("the parent can be cancelled");

    p.b.until("the running child is cancelled", async || {
        let mut runs = worker.metrics().into_iter();
        runs.any(|run| (run.id, run.outcome) == (child, JobOutcome::Cancelled))
    })
    .await;
}

pub(crate) async fn the_key_of_a_child_is_free_when_its_call_returns(h: &dyn Harness) {
    let Some(p) = parts(h).await else { return };
    if p.b.can().unique != UniqueCapability::Exact {
        return not_applicable("the backend does not free unique keys");
    }

    enqueue(&p, Waiter::Repeats).await;
    // The parent runs on the other worker while the slow worker settles the child.
    let slow = FaultyDriver::new(Arc::clone(&p.b.driver));
    slow.faults().slow(Op::Settle, Duration::from_millis(50));
    let _workers = [
        worker_on(&p, Arc::new(slow), |w| w.concurrency(2)),
        worker(&p),
    ];

    p.until_noted("repeated").await;
}

pub(crate) async fn steps_that_are_not_polled_hold_no_connection(h: &dyn Harness) {
    let p = Parts::new(h).await;
    enqueue(&p, Waiter::Streams).await;
    let run = worker(&p).reported(1, p.b.patience()).await.remove(0);
    let steps = p.notes.count("step");
    promise!((run.outcome, steps) == (JobOutcome::Succeeded, 128), "one run has all steps"; "{steps} steps in {run:?}");
}

pub(crate) async fn each_message_goes_to_one_call_in_the_order_of_sending(h: &dyn Harness) {
    let Some(p) = parts(h).await else { return };
    let send = async |number: u32, id: u32| {
        let message = p.queue.send("key", number).id(id.to_string());
        message.await.expect("the message is sent")
    };

    let mut are_new = vec![send(1, 1).await, send(1, 1).await];
    let _worker = worker_on(&p, Arc::clone(&p.b.driver), |w| w.concurrency(3));
    for _ in 0..3 {
        enqueue(&p, Waiter::Reads("key".into())).await;
    }

    for number in 2..24 {
        send(if number <= 20 { number } else { 0 }, number).await;
    }
    p.b.until("all jobs end", async || p.notes.all().len() == 3)
        .await;

    are_new.push(send(1, 1).await);
    promise!(are_new == [true, false, false], "an id is sent once"; "{are_new:?}");

    let parse = |note: &String| {
        serde_json::from_str::<Vec<u32>>(&note["read ".len()..]).expect("it is a list")
    };
    let lists = Vec::from_iter(p.notes.all().iter().map(parse));
    let mut all = lists.concat();
    all.sort_unstable();
    promise!(all.into_iter().eq(1..=20) && lists.iter().all(|list| list.is_sorted()), "each message is read once, in order"; "{lists:?}");
}

pub(crate) async fn retrying_a_parent_takes_up_its_dead_child(h: &dyn Harness) {
    let Some(p) = parts(h).await else { return };
    if p.b.can().inspect == InspectCapability::None {
        return not_applicable("the backend cannot retry dead letters");
    }

    let parent = enqueue(&p, Waiter::Fails).await;
    let worker = worker(&p);
    p.b.until("the parent and its child are dead", async || {
        let runs = worker.metrics().into_iter();
        runs.filter(|run| matches!(run.outcome, JobOutcome::Dead(_)))
            .count()
            == 2
    })
    .await;

    p.notes.add("fixed");
    let inspect = p
        .queue
        .inspect()
        .expect("the backend can retry dead letters");
    let retried = inspect
        .requeue_dead(&queue_name(QUEUE), Selection::Ids(vec![parent]))
        .await;
    promise!(matches!(retried, Ok(1)), "the parent is retried"; "{retried:?}");

    p.until_noted("after").await;
    let notes = p.notes.all();
    promise!(notes == ["before", "fixed", "healed", "after"], "only the child is repeated"; "{notes:?}");
}
