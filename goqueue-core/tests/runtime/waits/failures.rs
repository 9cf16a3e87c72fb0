//! A failure of a step stays a failure until a retry, and an operator learns what has followed from
//! it.

use futures_util::future::join_all;
use goqueue_core::{
    QueueName,
    driver::Selection,
    select::{Action, OnFollowed, State},
};
use tokio::time::{sleep, timeout};

use super::{shapes::warned, *};
use crate::{
    rig::pass,
    warnings::Warnings,
    wrap::{FaultControl, Faults, FaultyDriver, Op},
};

/// Charges for a seat in the way that the role names, which only fails at its first try, and
/// releases the seat if it does.
async fn saga(run: Run) -> JobResult {
    let charge = || run.fails("charge", 1);
    let once = || async {
        run.note("charge");
        let tries = run.notes.lock().iter().filter(|n| *n == "charge").count();
        match (tries, &*run.role) {
            (1, "timeout") => std::future::pending().await,
            (1, _) => Err(JobError::permanent("declined")),
            _ => Ok(()),
        }
    };
    if run.role == "child" {
        return once().await.and_then(|()| run.cx.output(&()));
    }
    if let Some(child) = run.role.strip_prefix("parent of ") {
        return run.cx.call("book", role(child)).await;
    }
    run.step("hold").await?;
    let charged = match &*run.role {
        "plain" => charge().await,
        "join" => {
            let beside = async || {
                sleep(SECOND).await;
                JobResult::Ok(())
            };
            tokio::join!(run.cx.step("mail", beside), charge()).1
        }
        "step_with" => run.cx.step_with("charge").run(once).await,
        "call" => run.cx.call("charge", role("child")).await,
        _ => timeout(SECOND, run.cx.step("charge", once))
            .await
            .unwrap_or_else(|_| Err(JobError::permanent("no answer"))),
    };
    if let Err(error) = charged {
        run.step("release").await?;
        return Err(error);
    }
    run.step("ticket").await
}

const SAGAS: [&str; 5] = ["plain", "step_with", "call", "timeout", "join"];

pub(super) fn serve_faulty(stage: &mut Stage) -> (AbortHandle, FaultControl) {
    let driver = FaultyDriver::new(Arc::clone(stage.queue.driver()));
    let faults = driver.faults();
    let whole = std::mem::replace(&mut stage.queue, Queue::new(driver));
    let worker = stage.serve(|worker| worker);
    stage.queue = whole;
    (worker, faults)
}

async fn requeue(stage: &Stage, id: JobId) {
    let inspect = stage.queue.inspect().unwrap();
    let queue = QueueName::new("default").unwrap();
    let requeued = inspect.requeue_dead(&queue, Selection::Ids(vec![id]));
    assert_eq!(requeued.await.unwrap(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_saga_whose_worker_is_killed_as_it_dies_is_only_tried_again_by_a_retry_from_a_step() {
    for name in SAGAS {
        let mut stage = Stage::new(saga);
        let job = stage.queue.enqueue(role(name)).max_attempts(1);
        let id = job.await.unwrap().id();
        let (first, faults) = serve_faulty(&mut stage);
        faults.slow(Op::StateWrite, SECOND / 10);
        // Only the last settlement of the parent is to be lost, and not that of its child.
        let is_about_to_die = || {
            stage.notes.lock().contains(&"release".into())
                && (name != "call" || !stage.errors().is_empty())
        };
        while !is_about_to_die() {
            sleep(SECOND / 100).await;
        }
        faults.slow(Op::Settle, HOUR);
        pass(3).await;
        faults.cut().await;
        first.abort();
        let is_dead = || stage.test.dead_letters().iter().any(|one| one.id == id);
        assert!(!is_dead(), "{name}");

        stage.after(HOUR).await;
        assert_eq!(*stage.notes.lock(), ["hold", "charge", "release"], "{name}");
        assert!(is_dead(), "{name}");
        let error = ["charge failed", "declined", "no answer"];
        let is_kept = |text: &String| error.iter().any(|one| text.contains(one));
        assert!(stage.errors().iter().all(is_kept), "{:?}", stage.errors());

        assert!(stage.queue.retry_from("default", id, "hold").await.unwrap());
        stage.after(HOUR).await;
        assert_eq!(stage.notes()[3..], ["hold", "charge", "ticket"], "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_retry_whose_worker_is_killed_goes_on() {
    let mut stage = Stage::new(async |run: Run| {
        let charge = run.cx.step_with("charge").run(|| async {
            run.note("charge");
            if run.notes.lock().len() == 1 {
                return Err(JobError::permanent("declined"));
            }
            sleep(SECOND * 10).await;
            Ok(())
        });
        charge.await
    });
    let id = stage.start("").await;
    requeue(&stage, id).await;
    let (first, faults) = serve_faulty(&mut stage);
    pass(2).await;
    faults.cut().await;
    first.abort();
    stage.after(HOUR).await;
    assert_eq!((stage.notes().len(), stage.errors().len()), (3, 0));
}

#[tokio::test(start_paused = true)]
async fn the_last_failure_of_a_step_outlasts_a_kill_although_no_step_follows() {
    let mut stage = Stage::new(async |run: Run| {
        let bank = run.cx.step_with("bank").run(|| async {
            run.note("bank");
            JobResult::Err("offline".into())
        });
        run.note(bank.await.unwrap_err());
        sleep(SECOND * 10).await;
        Ok(())
    });
    stage.enqueue("").await;
    let (first, faults) = serve_faulty(&mut stage);
    pass(1).await;
    faults.cut().await;
    first.abort();
    stage.after(HOUR).await;
    assert_eq!(stage.notes(), ["bank", "offline", "offline"]);
    assert_eq!((stage.live(), stage.records().await), (0, vec![]));
}

#[tokio::test(start_paused = true)]
async fn a_failure_that_a_step_has_followed_is_final() {
    for name in SAGAS {
        let stage = Stage::new(saga);
        let id = stage.enqueue(name).await;
        stage.after(Duration::ZERO).await;
        assert!(stage.test.dead_letters().iter().any(|one| one.id == id));

        let found = stage.queue.followed_failures(&[id]).await.unwrap();
        if name == "join" {
            assert_eq!(found[0].earlier, ["hold", "mail"]);
            assert_eq!(found[0].later, ["release"]);
        } else {
            requeue(&stage, id).await;
            stage.after(DAY).await;
        }
        assert_eq!(*stage.notes.lock(), ["hold", "charge", "release"], "{name}");

        assert!(stage.queue.retry_from("default", id, "hold").await.unwrap());
        stage.after(HOUR).await;
        assert_eq!(stage.notes()[3..], ["hold", "charge", "ticket"], "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_saga_is_also_found_through_the_parents_that_would_retry_it() {
    let stage = Stage::new(saga);
    let id = stage.start("parent of parent of join").await;
    let found = stage.queue.followed_failures(&[id]).await.unwrap();
    let [found] = &found[..] else {
        panic!("{found:?}")
    };
    assert_eq!((found.job, &*found.step), (id, "book > book > charge"));
    assert_eq!([&*found.earlier, &*found.later], [["book"], ["release"]]);

    assert!(stage.queue.retry_from("default", id, "book").await.unwrap());
    stage.after(HOUR).await;
    assert_eq!(stage.notes()[3..], ["hold", "charge", "ticket"]);
}

#[tokio::test(start_paused = true)]
async fn the_steps_of_a_dead_saga_include_the_one_that_has_failed() {
    let stage = Stage::new(saga);
    let id = stage.start("step_with").await;
    let steps = stage.queue.steps_from(id, "hold").await.unwrap();
    let names = Vec::from_iter(steps.iter().map(|step| &*step.name));
    assert_eq!(names, ["hold", "charge", "release"]);
}

#[tokio::test(start_paused = true)]
async fn a_retry_sets_aside_only_the_jobs_in_which_a_step_has_followed_a_failure() {
    let stage = Stage::new(async |run: Run| {
        let fail = async |name: &str| {
            let code = || async { JobResult::Err(JobError::permanent("no")) };
            run.cx.step(name, code).await
        };
        if run.role == "child" {
            return fail("step").await;
        }
        run.step("hold").await?;
        match &*run.role {
            "returns" => fail("charge").await,
            "joins" => {
                let (charged, mailed) = tokio::join!(fail("charge"), run.slow("mail", 5));
                charged.and(mailed)
            }
            "joins a call" => {
                let call = run.cx.call::<()>("charge", role("child"));
                let (charged, mailed) = tokio::join!(call, run.slow("mail", 5));
                charged.and(mailed)
            }
            "has recovered" => {
                if run.fails("once", 1).await.is_err() {
                    run.fails("once", 1).await?;
                }
                run.step("mail").await?;
                fail("charge").await
            }
            _ => {
                let (_, charged) = tokio::join!(run.slow("mail", 5), fail("charge"));
                run.step("release").await?;
                charged
            }
        }
    });
    for name in ["returns", "joins", "joins a call", "has recovered"] {
        stage.start(name).await;
    }
    let saga = stage.start("saga").await;
    let dead = stage.queue.jobs().state(State::Dead);
    let mut change = dead.change(Action::Retry);
    change.details.followed.handling = OnFollowed::SetAside;
    while change.step().await.unwrap() {}
    let found = change.details.followed.found.keys();
    assert_eq!(Vec::from_iter(found.map(|(_, id)| *id)), [saga]);
    assert_eq!((change.changed().done, change.changed().unchanged), (5, 0));
    let left = stage.test.dead_letters();
    assert_eq!(Vec::from_iter(left.iter().map(|one| one.id)), [saga]);
}

#[tokio::test(start_paused = true)]
async fn an_error_that_a_join_keeps_through_later_waits_is_shown_and_logged_once() {
    let (warnings, _guard) = Warnings::collect();
    let stage = Stage::new(async |run: Run| {
        let ask = async |who: &str| {
            match who {
                "a" => run.fails("ask a", 1).await?,
                _ => run.slow(&format!("ask {who}"), 1).await?,
            }
            run.cx.wait_for::<()>(who, DAY * 3).await.map(drop)
        };
        join_all(["a", "b", "c"].map(ask))
            .await
            .into_iter()
            .collect()
    });
    let id = stage.enqueue("").await;
    let shown = async || {
        let job = stage.queue.job("default", id).info().await;
        job.unwrap().and_then(|job| job.last_error)
    };
    stage.after(Duration::ZERO).await;
    assert_eq!(shown().await.as_deref(), Some("ask a failed"));
    stage.queue.signal("b", ()).await.unwrap();
    stage.after(SECOND).await;
    assert_eq!(shown().await.as_deref(), Some("ask a failed"));
    assert_eq!(warned(&warnings, "without returning the error"), 1);

    stage.queue.signal("c", ()).await.unwrap();
    stage.after(SECOND).await;
    stage.after(HOUR).await;
    assert_eq!(stage.notes(), ["ask a", "ask b", "ask c", "ask a"]);
    assert_eq!(shown().await, None);
}

#[tokio::test(start_paused = true)]
async fn a_job_shows_no_error_that_its_handler_has_handled_before_a_wait() {
    let (warnings, _guard) = Warnings::collect();
    let stage = Stage::new(async |run: Run| {
        let charged = run.fails("card", 1).await;
        if charged.is_err() {
            run.step("remind").await?;
            run.cx.sleep("grace", DAY * 3).await?;
        }
        Ok(())
    });
    let id = stage.start("").await;
    let job = stage.queue.job("default", id).info().await.unwrap();
    assert_eq!(job.unwrap().last_error, None);
    assert_eq!(warned(&warnings, "step has failed"), 0);
}

#[tokio::test(start_paused = true)]
async fn a_job_shows_and_logs_each_failed_attempt_of_a_step() {
    let (warnings, _guard) = Warnings::collect();
    let stage = Stage::new(async |run: Run| {
        let mail = run.cx.step_with("mail").attempts(3);
        mail.run(|| async {
            run.note("mail");
            let attempt = run.notes.lock().len();
            match attempt {
                3 => Ok(()),
                _ => Err(format!("refused {attempt}")),
            }
        })
        .await?;
        run.cx.sleep("later", DAY).await
    });
    let id = stage.enqueue("").await;
    for shown in [Some("refused 1"), Some("refused 2"), None] {
        stage.after(HOUR).await;
        let job = stage.queue.job("default", id).info().await.unwrap();
        assert_eq!(job.unwrap().last_error.as_deref(), shown);
    }
    assert_eq!(warned(&warnings, "step has failed; retrying"), 2);
}

#[tokio::test(start_paused = true)]
async fn the_end_of_a_child_wakes_a_job_whose_optional_step_waits_for_its_retry() {
    let stage = Stage::new(async |run: Run| {
        if run.role == "child" {
            run.cx.sleep("work", SECOND * 10).await?;
            return run.cx.output(&());
        }
        let call = run.cx.call::<()>("render", role("child"));
        let (_optional, rendered) = tokio::join!(run.fails("preview", 9), call);
        rendered?;
        run.step("publish").await
    });
    stage.enqueue("parent").await;
    stage.after(Duration::ZERO).await;
    stage.after(SECOND * 10).await;
    assert_eq!(stage.notes(), ["preview", "publish"]);
    assert_eq!(stage.live(), 0);
}

#[tokio::test(start_paused = true)]
async fn the_error_for_too_many_steps_names_the_ways_out() {
    let stage = Stage::new(async |run: Run| {
        for file in 0..1_500 {
            run.step(&format!("copy {file}")).await?;
        }
        Ok(())
    });
    stage.start("").await;
    let error = &stage.errors()[0];
    assert!(error.contains("`copy 1000`"), "{error}");
    assert!(
        error.contains("restart_with") && error.contains("batch"),
        "{error}"
    );
}

#[tokio::test(start_paused = true)]
async fn the_warning_of_an_unused_step_also_names_an_await_outside_of_steps() {
    let (warnings, _guard) = Warnings::collect();
    let stage = Stage::new(async |run: Run| {
        // The read of the first courier is only fast in the first run.
        let read = if run.notes.lock().is_empty() { 1 } else { 3 };
        let courier = tokio::select! {
            () = sleep(SECOND * read) => "book a",
            () = sleep(SECOND * 2) => "book b",
        };
        run.step(courier).await?;
        run.cx.sleep("delivery", HOUR).await
    });
    stage.start("").await;
    stage.after(HOUR).await;
    assert_eq!(stage.notes(), ["book a", "book b"]);
    assert_eq!(warned(&warnings, "an await outside of steps"), 1);
}

#[tokio::test(start_paused = true)]
async fn a_saga_that_is_killed_as_it_dies_also_dies_on_a_backend_that_counts_kills_as_failures() {
    let mut stage = Stage::new(async |run: Run| {
        if run.fails("charge", 1).await.is_ok() {
            return Ok(());
        }
        run.slow("release", 2).await?;
        Err(JobError::permanent("declined"))
    });
    stage.limit(|can| can.lost_deliveries = false);
    stage.enqueue("").await;
    let (first, faults) = serve_faulty(&mut stage);
    faults.slow(Op::Settle, HOUR);
    pass(5).await;
    faults.cut().await;
    first.abort();
    assert_eq!(stage.errors(), [""; 0]);
    stage.after(HOUR).await;
    assert_eq!(stage.notes(), ["charge", "release"]);
    assert_eq!(stage.errors(), ["declined"]);
}

#[tokio::test(start_paused = true)]
async fn the_other_items_of_a_stream_do_not_make_a_failure_final() {
    use futures_util::{StreamExt, stream};

    let stage = Stage::new(async |run: Run| {
        let run = &run;
        let item = move |number: u64| async move {
            match number {
                0 => run.fails("item 0", 1).await,
                _ => run.slow(&format!("item {number}"), 2 * number + 1).await,
            }
        };
        let results: Vec<_> = stream::iter(0..5)
            .map(item)
            .buffer_unordered(3)
            .collect()
            .await;
        results.into_iter().collect()
    });
    stage.enqueue("job").await;
    stage.after(Duration::ZERO).await;
    stage.after(DAY).await;
    assert_eq!((stage.live(), stage.errors()), (0, vec![]));
    assert_eq!(stage.notes().len(), 6);
}
