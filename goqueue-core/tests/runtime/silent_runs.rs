//! Runs without a timeout, which are stopped if they seem to hang.
#![allow(clippy::unwrap_used, reason = "a test may panic")]

use std::{future::pending, sync::Arc, time::Duration};

use goqueue_core::{
    Job, JobContext, JobResult, RetryPolicy, StopReason, limit::Limit, queue::Enqueue,
};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::{sync::mpsc, time::Instant};

use crate::{
    rig::{Rig, Task, pass},
    warnings::Warnings,
};

const MINUTE: u64 = 60;
const HOUR: u64 = 60 * MINUTE;

#[derive(Serialize, Deserialize)]
struct Work;

impl Job for Work {
    const NAME: &'static str = "work";
}

/// The length of each run in minutes, and its error.
type Runs = Vec<(u64, Option<String>)>;

/// Runs one job until it has ended. A long lease saves renewals.
async fn runs_of<F>(
    set: impl FnOnce(Enqueue) -> Enqueue,
    handler: impl Fn(JobContext) -> F + Clone + Send + Sync + 'static,
) -> Runs
where
    F: Future<Output = JobResult> + Send + 'static,
{
    let rig = Rig::new();
    let (sender, mut ends) = mpsc::unbounded_channel();
    rig.start(|worker| {
        worker
            .lease(Duration::from_hours(1))
            .retry(RetryPolicy::constant(Duration::from_secs(1)))
            .handle(move |_: Work, cx| handler(cx))
            .on_job_complete(move |run| {
                let error = run.error.clone();
                let _ = sender.send((
                    run.duration.as_secs() / MINUTE,
                    error,
                    run.outcome.is_final(),
                ));
            })
    });
    set(rig.queue.enqueue(Work)).await.unwrap();

    let mut runs = Runs::new();
    loop {
        let (minutes, error, is_final) = ends.recv().await.unwrap();
        runs.push((minutes, error));
        if is_final {
            return runs;
        }
    }
}

async fn work_for(seconds: u64) -> JobResult {
    pass(seconds).await;
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_job_that_works_silently_for_three_hours_succeeds() {
    let runs = runs_of(|job| job, |_| work_for(3 * HOUR)).await;
    assert_eq!(
        Vec::from_iter(runs.iter().map(|run| run.0)),
        [30, 60, 120, 180]
    );
    assert_eq!(
        runs[0].1.as_deref().unwrap(),
        "stopped after 30m without progress; if the job is only slow, call `cx.progress`, use steps, or \
         set its `timeout`, which may be \"none\""
    );
    assert_eq!(runs[3].1, None);
}

#[tokio::test(start_paused = true)]
async fn progress_counts_in_an_untracked_job_even_if_it_repeats() {
    let (warnings, _guard) = Warnings::collect();
    let report = async |cx: JobContext| {
        for _ in 0..3 {
            pass(29 * MINUTE).await;
            cx.progress(0, 1, "working");
        }
        Ok(())
    };
    assert_eq!(runs_of(|job| job, report).await, [(87, None)]);
    assert_eq!(*warnings.0.lock(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn the_silence_counts_from_the_last_step() {
    let hang_after_steps = async |cx: JobContext| {
        for step in ["a", "b"] {
            cx.step(step, || work_for(20 * MINUTE)).await?;
        }
        pending().await
    };
    let runs = runs_of(|job| job.max_attempts(1), hang_after_steps).await;
    assert_eq!(runs[0].0, 70);
}

#[tokio::test(start_paused = true)]
async fn a_message_that_was_waiting_and_an_extension_end_the_silence() {
    let receive_and_extend = async |cx: JobContext| {
        cx.queue_handle().send("inbox", 1).await?;
        pass(20 * MINUTE).await;
        cx.receive::<u32>("inbox", Duration::from_hours(1)).await?;
        pass(20 * MINUTE).await;
        cx.extend(Duration::from_mins(1)).await?;
        work_for(20 * MINUTE).await
    };
    assert_eq!(runs_of(|job| job, receive_and_extend).await, [(60, None)]);
}

#[tokio::test(start_paused = true)]
async fn spending_units_ends_the_silence() {
    let ask_model = async |cx: JobContext| {
        let limit = Limit::new(["default"])
            .concurrency(1)
            .units("100/1m".parse()?);
        cx.queue_handle().set_limit("model", limit).await?;
        for _ in 0..2 {
            pass(20 * MINUTE).await;
            drop(cx.spend("model", 1).await?);
        }
        Ok(())
    };
    assert_eq!(runs_of(|job| job, ask_model).await, [(40, None)]);
}

#[tokio::test(start_paused = true)]
async fn a_timeout_takes_the_place_of_the_silence() {
    for timeout in [Duration::from_hours(1), Duration::MAX] {
        let runs = runs_of(|job| job.timeout(timeout), |_| work_for(40 * MINUTE));
        assert_eq!(runs.await, [(40, None)]);
    }

    let long_step = async |cx: JobContext| {
        let step = cx.step_with("export").timeout(Duration::from_hours(1));
        step.run(|| work_for(40 * MINUTE)).await?;
        work_for(10 * MINUTE).await
    };
    assert_eq!(runs_of(|job| job, long_step).await, [(50, None)]);
}

#[tokio::test(start_paused = true)]
async fn a_wait_for_another_job_is_no_silence() {
    let await_child = async |cx: JobContext| -> JobResult {
        let hour = Duration::from_hours(1);
        let queue = cx.queue_handle();
        let child = queue.enqueue(Task(String::new(), 0)).tracked(hour);
        let id = child.delay(Duration::from_mins(40)).await?.id();
        Ok(queue.job("default", id).result(hour).await?)
    };

    let rig = Rig::new();
    rig.queue.enqueue(Work).max_attempts(1).await.unwrap();
    let worker = rig.start(|worker| worker.handle(move |_: Work, cx| await_child(cx)));
    pass(41 * MINUTE).await;
    assert_eq!((worker.stats().finished(), worker.stats().failed()), (2, 0));
}

#[tokio::test(start_paused = true)]
async fn a_silent_thread_keeps_its_result() {
    // The clock does not move by itself while a thread runs.
    let convert = async |cx: JobContext| {
        let (end, ended) = std::sync::mpsc::channel::<()>();
        let let_time_pass = async {
            for _ in 0..40 {
                tokio::time::advance(Duration::from_mins(1)).await;
            }
            drop(end);
        };
        tokio::join!(cx.blocking(move || ended.recv().is_err()), let_time_pass);
        work_for(10 * MINUTE).await
    };
    assert_eq!(runs_of(|job| job, convert).await, [(50, None)]);
}

#[tokio::test(start_paused = true)]
async fn a_hanging_run_frees_its_ordering_key() {
    let rig = Rig::new();
    let hang_once = async |_: Work, cx: JobContext| -> JobResult {
        if cx.attempt() == 1 {
            pending::<()>().await;
        }
        Ok(())
    };
    rig.start(|worker| worker.handle(hang_once));

    rig.queue.enqueue(Work).ordering_key("ann").await.unwrap();
    let next = rig.queue.enqueue(Task("next".into(), 0));
    next.ordering_key("ann").await.unwrap();
    pass(30 * MINUTE - 1).await;
    assert_eq!(rig.runs("next"), 0);
    pass(10).await;
    assert_eq!(rig.runs("next"), 1);
}

#[tokio::test(start_paused = true)]
async fn a_spawned_task_is_told_of_a_timeout_and_of_a_silence() {
    for (timeout, seconds) in [(Some(10), 10), (None, 30 * MINUTE)] {
        let told = Arc::new(Mutex::new(None));
        let note = Arc::clone(&told);
        let spawn_and_hang = move |cx: JobContext| {
            let note = Arc::clone(&note);
            let began = Instant::now();
            tokio::spawn(async move {
                cx.cancelled().await;
                *note.lock() = Some((
                    began.elapsed().as_secs(),
                    cx.is_cancelled(),
                    cx.stop_reason(),
                ));
            });
            pending()
        };

        let set = |job: Enqueue| match timeout {
            Some(seconds) => job.timeout(Duration::from_secs(seconds)),
            None => job,
        };
        runs_of(|job| set(job).max_attempts(1), spawn_and_hang).await;
        assert_eq!(
            *told.lock(),
            Some((seconds, true, Some(StopReason::TimedOut)))
        );
    }
}

#[tokio::test]
async fn a_handler_that_blocks_the_only_thread_is_named() {
    let (warnings, _guard) = Warnings::collect();
    let is_named = move || {
        let all = warnings.0.lock();
        all.iter()
            .any(|text| text.starts_with("a handler has blocked its thread"))
    };

    let rig = Rig::new();
    let (sender, mut named) = mpsc::unbounded_channel();
    let block = move |_: Work, _| {
        let began = Instant::now();
        while !is_named() && began.elapsed() < Duration::from_mins(1) {
            std::thread::park_timeout(Duration::from_millis(20));
        }
        let _ = sender.send(is_named());
        std::future::ready(JobResult::Ok(()))
    };
    rig.start(|worker| worker.lease(Duration::from_secs(1)).handle(block));

    // The thread that watches has started once the worker's tasks have run.
    pass(1).await;
    rig.queue.enqueue(Work).await.unwrap();
    assert_eq!(named.recv().await, Some(true));
}
