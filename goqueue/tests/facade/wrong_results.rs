//! Mistakes that would give a wrong result are refused, and their right twins are not.

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests too")]

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use futures_util::future::try_join_all;
use goqueue::{
    Schedule, WorkerBuilder,
    middleware::{ExpireExt, default_stack},
    prelude::*,
    testing::TestQueue,
};
use serde::{Deserialize, Serialize};

const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3600);

#[derive(Serialize, Deserialize, Job)]
#[job(name = "wrong.work", register = false)]
struct Work;

/// Returns a worker that adds the results of its runs to `total`.
fn adding<F: Future<Output = Result<u64, JobError>> + Send + 'static>(
    test: &TestQueue,
    total: &Arc<AtomicU64>,
    run: impl Fn(JobContext) -> F + Copy + Send + Sync + 'static,
) -> WorkerBuilder {
    let (worker, total) = (test.worker().only_registered(), Arc::clone(total));
    worker.handle(async move |_: Work, cx| {
        total.fetch_add(run(cx).await?, Relaxed);
        JobResult::Ok(())
    })
}

#[tokio::test]
async fn connecting_needs_a_url() {
    let config = Config::from_toml("worker.concurrency = 4").unwrap();
    let error = Queue::connect(&config).await.unwrap_err().to_string();
    for part in ["goqueue.toml", "GOQUEUE_DRIVER", "`memory://`"] {
        assert!(error.contains(part), "{error}");
    }

    let named = Config::from_toml("driver = 'memory://'").unwrap();
    for config in [named, config.with_driver("memory://")] {
        Queue::connect(&config).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn every_worker_honours_a_deadline() {
    for stack in [std::convert::identity, default_stack] {
        let (test, total) = (TestQueue::new(), Arc::default());
        for time in [MINUTE, HOUR * 2] {
            test.queue().enqueue(Work).expires_in(time).await.unwrap();
        }
        test.advance(HOUR);

        let worker = stack(adding(&test, &total, async |_| Ok(1)));
        test.drain_with(worker).await.unwrap();
        assert_eq!((total.load(Relaxed), test.dead_letters().len()), (1, 0));
    }
}

#[tokio::test(start_paused = true)]
async fn a_deadline_ends_the_retries_of_a_job_but_not_its_wait() {
    for stack in [std::convert::identity, default_stack] {
        let (test, total) = (TestQueue::new(), Arc::default());
        for how in ["waits", "fails"] {
            let job = test.queue().enqueue(Work).tag(how);
            job.expires_in(MINUTE).await.unwrap();
        }

        let worker = adding(&test, &total, async |cx: JobContext| {
            cx.step("charge", async || JobResult::Ok(())).await?;
            if cx.tags() == ["waits"] {
                return cx.sleep("pack", HOUR).await.map(|()| 1);
            }
            match cx.attempt() {
                1 => Err(JobError::retry_in(HOUR, "busy")),
                _ => Ok(10),
            }
        });
        test.run_for_with(HOUR * 2, stack(worker)).await.unwrap();
        assert_eq!(total.load(Relaxed), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn the_pause_of_a_step_is_no_wait_and_a_half_done_job_leaves_a_dead_letter() {
    for (charges, letters) in [(false, 0), (true, 1)] {
        let (test, total) = (TestQueue::new(), Arc::default());
        let job = test.queue().enqueue(Work).tag(charges.to_string());
        job.expires_in(MINUTE).await.unwrap();

        let worker = adding(&test, &total, async |cx: JobContext| {
            if cx.tags() == ["true"] {
                cx.step("charge", async || JobResult::Ok(())).await?;
            }
            let is_late = cx.now() > cx.enqueued_at() + MINUTE;
            let send =
                move || async move { is_late.then_some(1).ok_or(JobError::retry_in(HOUR, "busy")) };
            cx.step_with("send").attempts(3).run(send).await
        });
        test.run_for_with(HOUR * 4, worker).await.unwrap();
        assert_eq!(
            (total.load(Relaxed), test.dead_letters().len()),
            (0, letters)
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_that_dies_after_its_wait_and_its_deadline_can_be_retried() {
    let (test, total) = (TestQueue::new(), Arc::default());
    test.queue().enqueue(Work).expires_in(MINUTE).await.unwrap();
    let worker = adding(&test, &total, async |cx: JobContext| {
        cx.sleep("pack", HOUR).await?;
        Err(JobError::permanent("no box"))
    });
    test.run_for_with(HOUR * 2, worker).await.unwrap();

    let letters = test.queue().jobs().state(goqueue::select::State::Dead);
    assert_eq!(letters.name(Work::NAME).retry().await.unwrap().done, 1);
}

#[tokio::test(start_paused = true)]
async fn a_new_job_is_no_duplicate_of_an_expired_one() {
    let test = TestQueue::new();
    let code = || test.queue().enqueue(Work).unique_by(7).expires_in(MINUTE);
    code().await.unwrap();
    assert!(code().await.unwrap().is_duplicate());

    test.advance(HOUR);
    assert!(!code().await.unwrap().is_duplicate());
    test.advance(HOUR);
    let both = test
        .queue()
        .enqueue_each(vec![code(), code()])
        .await
        .unwrap();
    assert!(!both[0].is_duplicate() && both[1].is_duplicate());
    assert_eq!(test.enqueued::<Work>().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_job_that_would_expire_before_it_is_due_is_refused() {
    let test = TestQueue::new();
    let delayed = || test.queue().enqueue(Work).delay(HOUR);

    let error = delayed().expires_in(MINUTE).await.unwrap_err().to_string();
    assert!(error.contains("a deadline after the job is due"), "{error}");
    delayed().expires_in(HOUR + MINUTE).await.unwrap();
    assert_eq!(test.enqueued::<Work>().len(), 1);
}

/// Runs a job that gets one payment of 5, and retries its dead letter once. Returns its result and
/// its number of dead letters.
async fn paid<F: Future<Output = Result<u64, JobError>> + Send + 'static>(
    run: impl Fn(JobContext) -> F + Copy + Send + Sync + 'static,
) -> (u64, usize) {
    let (test, total) = (TestQueue::new(), Arc::default());
    let pass = async |time| test.run_for_with(time, adding(&test, &total, run)).await;

    test.queue().enqueue(Work).await.unwrap();
    pass(MINUTE).await.unwrap();
    test.queue().signal("paid", 5).await.unwrap();
    pass(HOUR * 4).await.unwrap();

    let letters = test.queue().jobs().state(goqueue::select::State::Dead);
    letters.name(Work::NAME).retry().await.unwrap();
    pass(HOUR * 4).await.unwrap();

    let letters = test.dead_letters();
    assert!(letters.iter().all(|one| one.error.contains("`receive`")));
    (total.load(Relaxed), letters.len())
}

async fn payment(cx: &JobContext) -> Result<u64, JobError> {
    Ok(cx.wait_for("paid", HOUR).await?.unwrap_or(0))
}

#[tokio::test(start_paused = true)]
async fn one_signal_does_not_count_in_each_round_of_a_loop() {
    let with_steps = async |cx: JobContext| {
        let mut total = 0;
        for round in ["a", "b", "c"] {
            total += payment(&cx).await?;
            cx.step(round, async || JobResult::Ok(())).await?;
        }
        Ok(total)
    };
    assert_eq!(paid(with_steps).await, (0, 1));

    let inside_steps = async |cx: JobContext| {
        let mut total = 0;
        for round in ["a", "b", "c"] {
            total += cx.step(round, || payment(&cx)).await?;
            cx.sleep(format!("after {round}"), MINUTE).await?;
        }
        Ok(total)
    };
    assert_eq!(paid(inside_steps).await, (0, 1));

    let joined_with_sleeps = async |cx: JobContext| {
        let mut total = 0;
        for round in ["a", "b", "c"] {
            total += tokio::try_join!(payment(&cx), cx.sleep(round, MINUTE * 10))?.0;
        }
        Ok(total)
    };
    assert_eq!(paid(joined_with_sleeps).await, (0, 1));

    let restarting =
        async |cx: JobContext| match (payment(&cx).await?, cx.now() < cx.enqueued_at() + HOUR) {
            (_, true) => cx
                .sleep("month", MINUTE * 10)
                .await
                .and_then(|()| cx.restart(Work)),
            (paid, false) => Ok(paid),
        };
    assert_eq!(paid(restarting).await, (0, 1));

    let beside_a_sleep = async |cx: JobContext| {
        let mut total = 0;
        while total < 15 {
            tokio::select! {
                paid = payment(&cx) => total += paid?,
                slept = cx.sleep("end", HOUR * 2) => return slept.map(|()| total),
            }
        }
        Ok(total)
    };
    assert_eq!(paid(beside_a_sleep).await, (0, 1));
}

#[tokio::test(start_paused = true)]
async fn several_branches_and_a_retried_step_may_get_one_signal() {
    let branches = async |cx: JobContext| {
        let branch = async |minutes: u32| {
            cx.sleep(minutes.to_string(), MINUTE * minutes).await?;
            payment(&cx).await
        };
        Ok(try_join_all([0, 5, 10].map(branch)).await?.iter().sum())
    };
    assert_eq!(paid(branches).await, (15, 0));

    let after_other_awaits = async |cx: JobContext| {
        let branch = async |seconds| {
            tokio::time::sleep(Duration::from_secs(seconds)).await;
            payment(&cx).await
        };
        cx.sleep("until it is paid", HOUR).await?;
        Ok(try_join_all([1, 2, 3].map(branch)).await?.iter().sum())
    };
    assert_eq!(paid(after_other_awaits).await, (15, 0));

    let retried = async |cx: JobContext| {
        let fail = async || payment(&cx).await.and(Err::<u64, _>("busy".into()));
        cx.step("book", fail).await.unwrap_err();
        cx.step("book", || payment(&cx)).await
    };
    assert_eq!(paid(retried).await, (5, 0));
}

#[derive(Serialize, Deserialize, Job)]
#[job(name = "wrong.discount", output = Option<u32>, tracked = "1h", register = false)]
struct Discount(bool);

#[tokio::test(start_paused = true)]
async fn a_function_that_sets_no_output_does_not_pass_for_none() {
    let test = TestQueue::new();
    let mut jobs = Vec::new();
    for sets in [true, false] {
        let id = test.queue().enqueue(Discount(sets)).await.unwrap().id();
        jobs.push(test.queue().job("default", id));
    }

    let worker = test.worker().only_registered();
    let worker = worker.handle(
        async |Discount(sets), cx: JobContext| {
            if sets { cx.output(&10) } else { Ok(()) }
        },
    );
    test.drain_with(worker).await.unwrap();

    let result = async |at: usize| jobs[at].result::<Option<u32>>(MINUTE).await;
    assert_eq!(result(0).await.unwrap(), Some(10));
    let error = result(1).await.unwrap_err().to_string();
    assert!(error.contains("`handle_with_output`"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_declared_schedule_cannot_start_by_the_clock() {
    let test = TestQueue::new();
    let now = test.now().duration_since(std::time::UNIX_EPOCH).unwrap();
    let second = std::time::UNIX_EPOCH + Duration::from_secs(now.as_secs());
    let build = |start| {
        let worker = adding(&test, &Arc::default(), async |_| Ok(1));
        let rule = Schedule::every(HOUR).starting(start);
        worker.schedule("bill", rule, |_| Work).build()
    };

    let fraction = Duration::from_millis(1);
    for start in [second + fraction, second + HOUR + fraction] {
        let error = build(start).unwrap_err().to_string();
        assert!(error.contains("a fixed start"), "{error}");
    }
    for start in [second, second + HOUR, second - HOUR + fraction] {
        build(start).unwrap();
    }
}
