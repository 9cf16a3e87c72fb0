//! Function handlers, the errors of `anyhow` and `eyre`, names of generic and enum jobs, and
//! blocking work.
#![allow(clippy::unwrap_used, reason = "a test may panic")]

use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicU32, Ordering::SeqCst},
    },
    time::Duration,
};

use anyhow::Context as _;
use goqueue::{
    Error, JobErrorKind, WorkerBuilder,
    dead_letter::DeadReason,
    middleware::{JobRequest, Next, from_fn},
    prelude::*,
    testing::TestQueue,
};
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;

const BILLING: &str = "billing";
const HOUR: Duration = Duration::from_secs(3_600);

#[derive(Debug, PartialEq, Serialize, Deserialize, Job)]
#[job(name = "charge", queue = BILLING, max_attempts = 2, register = false)]
struct Charge(u32);

#[derive(Serialize, Deserialize, Job)]
#[job(name = "refund", queue = BILLING, register = false)]
struct Refund(u32);

fn worker(test: &TestQueue) -> WorkerBuilder {
    test.worker().only_registered()
}

#[tokio::test]
async fn a_function_has_its_captured_state_and_the_queue_and_options_of_its_type() {
    let (test, total) = (TestQueue::new(), Arc::new(AtomicU32::new(0)));
    test.queue()
        .enqueue_raw("charge", "5")
        .queue(BILLING)
        .await
        .unwrap();
    let seen = Arc::clone(&total);
    let worker = worker(&test).handle(move |job: Charge, cx| async move {
        seen.fetch_add(job.0 * cx.max_attempts(), SeqCst);
        JobResult::Ok(())
    });
    assert_eq!(test.drain_with(worker).await.unwrap().finished, 1);
    assert_eq!(total.load(SeqCst), 10);
}

#[derive(Serialize, Deserialize, Job)]
#[job(name = "own", register = false)]
struct Own;

impl Handler for Own {
    async fn handle(self, _: JobContext) -> JobResult {
        Err(JobError::permanent("the handler of the type"))
    }
}

#[tokio::test]
async fn a_function_takes_the_place_of_a_handler_but_not_of_another_function() {
    let (test, succeed) = (TestQueue::new(), async |_: Own, _| JobResult::Ok(()));
    test.queue().enqueue(Own).await.unwrap();
    let both = worker(&test)
        .register::<Own>()
        .handle(succeed)
        .register::<Own>();
    test.drain_with(both).await.unwrap();
    assert!(test.dead_letters().is_empty() && test.enqueued::<Own>().is_empty());
    let error = worker(&test)
        .handle(succeed)
        .handle(succeed)
        .build()
        .unwrap_err();
    assert!(
        error.to_string().contains("one function for each job type"),
        "{error}"
    );
}

#[derive(Debug, thiserror::Error)]
#[error("card declined")]
struct Declined;

#[test]
fn the_kind_and_the_type_of_an_error_survive_any_context() {
    type Wrap = fn(JobError) -> JobError;
    let wraps: [(Wrap, &str); 6] = [
        (|error| anyhow::Error::from(error).into(), ""),
        (|error| anyhow::anyhow!(error.into_boxed()).into(), ""),
        (|error| eyre::Report::from(error).into(), ""),
        (
            |error| anyhow::Error::from(error).context("a").context("b").into(),
            "b: a: ",
        ),
        (
            |error| {
                anyhow::anyhow!(error.into_boxed())
                    .context("order 7")
                    .into()
            },
            "order 7: ",
        ),
        (
            |error| eyre::Report::from(error).wrap_err("order 7").into(),
            "order 7: ",
        ),
    ];
    for (wrap, context) in wraps {
        for error in [
            JobError::permanent(Declined),
            JobError::retry_in(HOUR, Declined),
        ] {
            let back = wrap(error.clone());
            assert_eq!(
                (back.kind(), back.message()),
                (error.kind(), &*format!("{context}card declined"))
            );
            assert!(back.downcast_ref::<Declined>().is_some());
        }
        assert_eq!(
            wrap(JobError::snooze(HOUR)).kind(),
            JobErrorKind::Snooze(HOUR)
        );
        assert_eq!(wrap(JobError::discard("old")).kind(), JobErrorKind::Discard);
    }
}

#[tokio::test]
async fn a_handler_may_return_the_results_of_anyhow_and_eyre() {
    async fn charge(job: Charge, cx: JobContext) -> anyhow::Result<()> {
        match job.0 {
            0 => drop(cx.state::<String>()?),
            1 => drop(cx.state::<String>().context("no gateway")?),
            2 => {
                let pay = async || JobResult::Err(JobError::permanent(Declined));
                cx.step("pay", pay).await?;
            }
            _ => anyhow::bail!(Declined),
        }
        Ok(())
    }
    async fn refund(_: Refund, cx: JobContext) -> eyre::Result<()> {
        let pay = async {
            eyre::Ok(
                cx.step("pay", async || {
                    JobResult::Err(JobError::permanent(Declined))
                })
                .await?,
            )
        };
        eyre::WrapErr::wrap_err(pay.await, "refund 7")
    }
    let (test, declined) = (TestQueue::new(), Arc::new(AtomicU32::new(0)));
    test.queue().enqueue_all((0..4).map(Charge)).await.unwrap();
    test.queue().enqueue(Refund(7)).await.unwrap();
    let seen = Arc::clone(&declined);
    let count = from_fn(move |request: JobRequest, next: Next| {
        let seen = Arc::clone(&seen);
        async move {
            let count = |error: &JobError| {
                seen.fetch_add(error.downcast_ref::<Declined>().is_some().into(), SeqCst);
            };
            next.run(request).await.inspect_err(count)
        }
    });
    test.drain_with(worker(&test).handle(charge).handle(refund).layer(count))
        .await
        .unwrap();
    let dead = test.dead_letters();
    assert_eq!(
        Vec::from_iter(dead.iter().map(|one| one.reason)),
        [DeadReason::Permanent; 4]
    );
    assert_eq!(dead[3].error, "refund 7: card declined");
    assert_eq!(
        (test.errors(), declined.load(SeqCst)),
        (vec!["card declined".into()], 3)
    );
}

#[derive(Serialize, Deserialize, Job)]
#[job(name = "traced.{T::NAME}", queue = T::QUEUE, register = false)]
#[serde(bound = "")]
struct Traced<T: Job>(T);

#[tokio::test]
async fn each_instance_of_a_generic_job_has_its_name() {
    assert_eq!(
        [Traced::<Charge>::NAME, Traced::<Refund>::NAME],
        ["traced.charge", "traced.refund"]
    );
    let test = TestQueue::new();
    test.queue().enqueue(Traced(Refund(7))).await.unwrap();
    let charges = worker(&test).handle(async |_: Traced<Charge>, _| JobResult::Ok(()));
    assert_eq!(test.drain_with(charges).await.unwrap().finished, 0);
    assert_eq!(test.enqueued_in::<Traced<Refund>>(BILLING).len(), 1);
}

#[tokio::test]
async fn instances_that_share_a_name_are_reported() {
    const SHARED: &str = "shared";
    #[derive(Serialize, Deserialize, Job)]
    #[job(name = SHARED, register = false)]
    struct Shared<T>(T);

    let test = TestQueue::new();
    let charges = || worker(&test).handle(async |_: Shared<Charge>, _| JobResult::Ok(()));
    charges().build().unwrap();
    let logged = crate::support::logged(tracing::Level::ERROR, async {
        test.queue().enqueue(Shared(Refund(7))).await
    })
    .await;
    assert!(
        logged.contains("Refund>") && logged.contains("traced.{T::NAME}"),
        "{logged}"
    );
    let both = charges().handle(async |_: Shared<Refund>, _| JobResult::Ok(()));
    assert!(matches!(both.build(), Err(Error::DuplicateJob { .. })));
}

#[tokio::test]
async fn a_dead_letter_is_logged_as_an_error_and_a_retry_is_not() {
    let test = TestQueue::new();
    test.queue().enqueue(Charge(1)).await.unwrap();
    let failing = || test.drain_with(worker(&test).handle(async |_: Charge, _| Err(Declined)));
    assert_eq!(
        crate::support::logged(tracing::Level::ERROR, failing()).await,
        ""
    );
    test.advance(HOUR);
    let logged = crate::support::logged(tracing::Level::ERROR, failing()).await;
    assert!(
        logged.contains("job is dead") && logged.contains("card declined"),
        "{logged}"
    );
}

#[tokio::test]
async fn a_new_variant_waits_for_a_worker_that_knows_it() {
    #[derive(Serialize, Deserialize, Job)]
    #[job(name = "account.{variant}", register = false)]
    enum Old {
        SignUp { id: u32 },
    }
    #[derive(Debug, PartialEq, Serialize, Deserialize, Job)]
    #[job(name = "account.{variant}", unique_by = "7", register = false)]
    enum New {
        SignUp { id: u32 },
        Close(u32),
    }

    let test = TestQueue::new();
    test.queue()
        .enqueue_all([New::SignUp { id: 1 }, New::Close(1)])
        .await
        .unwrap();
    // As it was stored before the type had a name for each variant.
    test.queue()
        .enqueue_raw("account", r#"{"SignUp":{"id":2}}"#)
        .await
        .unwrap();
    let names = Arc::new(Mutex::new(Vec::new()));
    let seen = Arc::clone(&names);
    let old = worker(&test)
        .concurrency(1)
        .handle(move |_: Old, cx| async move {
            seen.lock().unwrap().push(cx.name().to_owned());
            JobResult::Ok(())
        });
    test.drain_with(old).await.unwrap();
    assert_eq!(*names.lock().unwrap(), ["account.sign_up", "account"]);
    assert!(test.dead_letters().is_empty());
    assert_eq!(test.enqueued::<New>(), [New::Close(1)]);
}

#[test]
fn a_tuple_is_a_key_that_no_other_tuple_has() {
    #[derive(Serialize, Deserialize, Job)]
    #[job(
        name = "pair",
        unique_by = "(self.0, self.1)",
        unique_until_started,
        register = false
    )]
    struct Pair(String, String);

    let key = |one: &str, other: &str| Pair(one.into(), other.into()).options().unique_key.unwrap();
    assert_eq!(key("shop", "7"), "pair#shop,7");
    assert_ne!(key("a,b", "c"), key("a", "b,c"));
    assert_ne!(key("a\\", "b,c"), key("a,b\\", "c"));
    assert!(
        Pair(String::new(), String::new())
            .options()
            .unique_until_started
    );
}

#[tokio::test]
async fn options_that_do_not_fit_unique_until_started_are_named() {
    let test = TestQueue::new();
    let job = || test.queue().enqueue(Charge(1)).unique_until_started();
    for (job, named) in [
        (job(), "a `unique_key` as well"),
        (job().unique_by(1).unique_for(HOUR), "`unique_for`"),
        (job().unique_by(1).replace(), "`unique_until_started`"),
        (job().unique_by(1).group("g"), "`group`"),
    ] {
        let error = job.await.unwrap_err().to_string();
        assert!(error.contains(named), "{error}");
    }
    let error = test
        .queue()
        .batch("b")
        .enqueue_all([job().unique_by(1)])
        .await
        .unwrap_err();
    assert!(
        error
            .to_string()
            .contains("outside of batches and workflows"),
        "{error}"
    );
}

#[tokio::test]
async fn a_job_keeps_its_slot_and_its_key_until_its_thread_ends() {
    let (test, (events, mut seen)) = (TestQueue::new(), mpsc::unbounded_channel());
    let (release, released) = std::sync::mpsc::channel::<()>();
    let released = Arc::new(Mutex::new(released));
    let jobs = test
        .queue()
        .enqueue_all([Charge(0), Charge(1)])
        .ordering_key("k")
        .max_attempts(1);
    jobs.timeout(Duration::from_millis(50)).await.unwrap();
    test.queue().enqueue(Charge(2)).await.unwrap();
    let worker = worker(&test)
        .concurrency(1)
        .handle(move |Charge(number), cx| async move {
            let _ = events.send(format!("{number} starts"));
            let context = cx.clone();
            let work = move || {
                while !context.is_cancelled() {
                    std::thread::yield_now();
                }
                let _ = events.send("0 has timed out".into());
                let _ = released.lock().unwrap().recv();
                let _ = events.send("0 ends".into());
            };
            if number == 0 {
                cx.blocking(work).await;
            }
            JobResult::Ok(())
        });
    let drain = tokio::spawn(worker.build().unwrap().drain());
    let mut next = async || seen.recv().await.unwrap();
    assert_eq!(
        [next().await, next().await],
        ["0 starts", "0 has timed out"]
    );
    let stats = test
        .queue()
        .inspect()
        .unwrap()
        .stats(&goqueue::QueueName::new(BILLING).unwrap())
        .await
        .unwrap();
    assert_eq!((stats.running, stats.dead), (1, 0));
    drop(release);
    assert_eq!(next().await, "0 ends");
    assert_eq!(drain.await.unwrap().unwrap().finished, 3);
    assert_eq!(test.dead_letters()[0].error, "timed out after 50ms");
}

#[tokio::test(start_paused = true)]
async fn the_job_of_a_stored_schedule_has_the_present_options_of_its_type() {
    #[derive(Serialize, Deserialize, Job)]
    #[job(name = "digest", timeout = "1m", max_attempts = 2, register = false)]
    struct Before;
    #[derive(Serialize, Deserialize, Job)]
    #[job(name = "digest", timeout = "1h", max_attempts = 9, register = false)]
    struct After;

    let (test, (options, mut seen)) = (TestQueue::new(), mpsc::unbounded_channel());
    let job = test.queue().enqueue(Before).max_attempts(3);
    test.queue()
        .set_schedule("digest:7", Schedule::every(HOUR), job)
        .await
        .unwrap();
    let worker = worker(&test)
        .handle(move |_: After, cx| async move { options.send((cx.timeout(), cx.max_attempts())) });
    tokio::spawn(worker.build().unwrap().run());
    assert_eq!(seen.recv().await, Some((Some(HOUR), 3)));
}

#[tokio::test(start_paused = true)]
async fn a_stopping_worker_keeps_a_job_until_its_thread_ends() {
    let (test, (started, mut starts)) = (TestQueue::new(), mpsc::unbounded_channel());
    let (release, released) = std::sync::mpsc::channel::<()>();
    let released = Arc::new(Mutex::new(released));
    test.queue().enqueue(Charge(0)).await.unwrap();
    let worker = worker(&test).handle(move |_: Charge, cx| async move {
        let _ = started.send(());
        let _ = cx.blocking(move || released.lock().unwrap().recv()).await;
        JobResult::Ok(())
    });
    let worker = worker.build().unwrap();
    let (handle, run) = (worker.handle(), tokio::spawn(worker.run()));
    starts.recv().await.unwrap();
    handle.shutdown();
    // A paused clock does not advance by itself beside a blocking thread.
    for _ in 0..3_000 {
        tokio::time::advance(Duration::from_millis(100)).await;
    }
    let name = goqueue::QueueName::new(BILLING).unwrap();
    let stats = test.queue().inspect().unwrap().stats(&name).await.unwrap();
    assert_eq!((run.is_finished(), stats.running), (false, 1));
    drop(release);
    let report = run.await.unwrap().unwrap();
    assert_eq!((report.released, report.abandoned), (1, 0));
}
