//! Handlers with `join!`, `select!`, streams and caught errors.

use futures_util::{
    StreamExt,
    future::{join_all, try_join_all},
    stream::FuturesUnordered,
};
use goqueue_core::wait::StepState;
use tokio::time::{Instant, sleep, timeout};

use super::*;
use crate::{rig::pass, warnings::Warnings, wrap::Op};

pub(super) fn warned(warnings: &Warnings, of: &str) -> usize {
    let warnings = warnings.0.lock();
    warnings.iter().filter(|text| text.contains(of)).count()
}

#[tokio::test(start_paused = true)]
async fn a_call_for_each_result_of_a_set_ends_on_one_slot() {
    let stage = Stage::new(async |run: Run| {
        if run.role != "parent" {
            return run.cx.output(&run.role);
        }
        let call = |name: String| run.cx.call::<String>(name.clone(), Role(name));
        let mut set = FuturesUnordered::from_iter((0..5).map(|at| call(at.to_string())));
        while let Some(name) = set.next().await {
            let second = call(format!("after {}", name?)).await?;
            run.step(&format!("got {second}")).await?;
        }
        Ok(())
    });
    stage.serve(|worker| worker.concurrency(1));
    stage.enqueue("parent").await;
    pass(2).await;
    assert_eq!(
        stage.notes(),
        [0, 1, 2, 3, 4].map(|at| format!("got after {at}"))
    );
    assert_eq!(stage.live(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_handled_failure_stays_even_if_the_handler_returns_it() {
    let stage = Stage::new(async |run: Run| {
        let card = run.fails("card", 1).await;
        if card.is_err() {
            run.step("invoice").await?;
            if run.cx.wait_for::<()>("paid", DAY).await?.is_none() {
                return card.map_err(|error| format!("unpaid after {error}").into());
            }
        }
        run.fails("ship", 1).await
    });
    let id = stage.enqueue("paid").await;
    stage.after(Duration::ZERO).await;
    let steps = stage.queue.steps(id).await.unwrap();
    assert!(
        matches!(&steps[0].state, StepState::Error(text) if text == "card failed"),
        "{steps:?}"
    );
    stage.queue.signal("paid", ()).keep(HOUR).await.unwrap();
    for _ in 0..2 {
        stage.after(HOUR).await;
    }
    assert_eq!(stage.notes(), ["card", "invoice", "ship", "ship"]);

    stage.enqueue("unpaid").await;
    for time in [HOUR, DAY, HOUR, HOUR] {
        stage.after(time).await;
    }
    assert_eq!(stage.notes(), ["card", "invoice"]);
    let advice = "retry this job from a step, such as `card`";
    assert!(stage.errors()[0].ends_with(advice), "{:?}", stage.errors());
}

#[tokio::test(start_paused = true)]
async fn a_step_that_is_tried_again_after_each_sleep_runs_once_per_round() {
    let stage = Stage::new(async |run: Run| {
        for round in 0.. {
            match run.fails("poll", 3).await {
                Ok(()) => break,
                Err(error) => {
                    let _ = error.downcast_ref::<std::io::Error>();
                    run.cx.sleep(round.to_string(), HOUR).await?;
                }
            }
        }
        Ok(())
    });
    let (warnings, _guard) = Warnings::collect();
    stage.start("").await;
    for _ in 0..3 {
        stage.after(HOUR).await;
    }
    assert_eq!(
        (stage.notes(), stage.live()),
        (vec!["poll".to_owned(); 4], 0)
    );
    assert!(warned(&warnings, "cannot downcast") > 0);
}

#[tokio::test(start_paused = true)]
async fn the_earliest_result_wins_however_late_the_job_runs() {
    for (events, winner) in [
        (["withdrawn", "paid", "time"], "withdrawn"),
        (["paid", "withdrawn", "time"], "paid"),
        (["time", "paid", "withdrawn"], "late"),
    ] {
        for has_begun in [true, false]
            .into_iter()
            .filter(|has_begun| *has_begun || winner != "late")
        {
            let stage = Stage::new(async |run: Run| {
                let winner = tokio::select! {
                    paid = run.cx.wait_for::<()>("paid", DAY) => paid?.map_or("late", |()| "paid"),
                    withdrawn = run.cx.wait_for::<()>("withdrawn", DAY * 9) => withdrawn.map(|_| "withdrawn")?,
                };
                run.cx.sleep("later", HOUR).await?;
                run.step(winner).await
            });
            for _ in 0..40 {
                stage.enqueue("").await;
            }
            if has_begun {
                stage.after(Duration::ZERO).await;
            }
            for event in events {
                match event {
                    "time" => stage.test.advance(DAY * 2),
                    key => assert!(stage.queue.signal(key, ()).await.unwrap()),
                }
            }
            stage.after(Duration::ZERO).await;
            stage.after(HOUR).await;
            assert_eq!(stage.notes(), [winner; 40], "{events:?} {has_begun}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_child_that_loses_a_race_is_cancelled_and_one_in_a_loop_goes_on() {
    let stage = Stage::new(async |run: Run| {
        if run.role == "ship" {
            return run.step("shipped").await;
        }
        for round in 0.. {
            let child = run
                .cx
                .queue_handle()
                .enqueue(role("ship"))
                .delay(HOUR * 3 - HOUR / 2);
            tokio::select! {
                shipped = run.cx.call::<()>("ship", child) => return shipped,
                _ = run.cx.wait_for::<()>(&run.role, DAY) => break,
                _ = run.cx.sleep(round.to_string(), HOUR) => run.step(&format!("remind {round}")).await?,
            }
        }
        run.cx.sleep("afterwards", DAY).await
    });
    stage.start("withdrawn").await;
    stage.queue.signal("withdrawn", ()).await.unwrap();
    stage.after(Duration::ZERO).await;
    assert_eq!(stage.live(), 1);
    stage.start("kept").await;
    for _ in 0..5 {
        stage.after(HOUR / 2).await;
    }
    stage.after(DAY).await;
    assert_eq!(stage.notes(), ["remind 0", "remind 1", "shipped"]);
    assert_eq!((stage.live(), stage.records().await), (0, vec![]));
}

#[tokio::test(start_paused = true)]
async fn a_call_that_is_made_again_after_its_child_was_cancelled_has_a_new_one() {
    let stage = Stage::new(async |run: Run| {
        let child = || run.cx.queue_handle().enqueue(role("child")).delay(DAY);
        if run.role == "child" {
            return run.step("child").await;
        }
        tokio::select! {
            _ = run.cx.call::<()>("child", child()) => unreachable!(),
            slept = run.cx.sleep("first", HOUR) => slept?,
        }
        run.cx.sleep("second", DAY).await?;
        run.cx.call::<()>("child", child()).await?;
        run.step("done").await
    });
    stage.start("parent").await;
    for time in [HOUR, DAY] {
        stage.after(time).await;
    }
    assert_eq!(stage.notes(), [""; 0]);
    stage.after(DAY).await;
    assert_eq!(stage.notes(), ["child", "done"]);
}

#[tokio::test(start_paused = true)]
async fn a_key_that_has_lost_a_race_gets_a_new_deadline_after_another_wait() {
    let stage = Stage::new(async |run: Run| {
        tokio::select! {
            _ = run.cx.wait_for::<u8>("key", HOUR * 2) => unreachable!(),
            slept = run.cx.sleep("first", HOUR) => slept?,
        }
        run.cx.sleep("second", DAY).await?;
        run.note(format!("{:?}", run.cx.wait_for::<u8>("key", DAY).await?));
        Ok(())
    });
    stage.start("").await;
    for time in [HOUR, DAY, HOUR] {
        stage.after(time).await;
    }
    stage.queue.signal("key", 1).await.unwrap();
    stage.after(Duration::ZERO).await;
    assert_eq!(stage.notes(), ["Some(1)"]);
}

#[tokio::test(start_paused = true)]
async fn a_failure_beside_a_wait_is_shown_and_retried_on_its_schedule() {
    let stage = Stage::new(async |run: Run| {
        if run.role != "parent" {
            return Ok(());
        }
        let child = |at: u32| {
            run.cx.call::<()>(
                at.to_string(),
                run.cx
                    .queue_handle()
                    .enqueue(role("child"))
                    .delay(HOUR / 40 * at),
            )
        };
        let (flaky, children, paid) = tokio::join!(
            run.fails("flaky", 2),
            try_join_all((0..20).map(child)),
            run.cx.wait_for::<()>("paid", DAY * 3)
        );
        flaky.and(children).and(paid)?;
        run.step("done").await
    });
    let id = stage.enqueue("parent").await;
    for _ in 0..30 {
        stage.after(HOUR / 40).await;
        assert_eq!(stage.test.errors(), ["flaky failed"]);
    }
    assert_eq!(*stage.notes.lock(), ["flaky"]);
    stage.after(HOUR / 2).await;
    assert_eq!(*stage.notes.lock(), ["flaky"; 2]);
    // An operator does end the delay.
    assert!(stage.queue.job("default", id).run_now().await.unwrap());
    stage.after(Duration::ZERO).await;
    assert_eq!(stage.notes(), ["flaky"; 3]);
    stage.queue.signal("paid", ()).await.unwrap();
    stage.after(Duration::ZERO).await;
    assert_eq!(stage.notes(), ["done"]);
}

#[tokio::test(start_paused = true)]
async fn a_failure_that_is_caught_beside_a_wait_is_not_retried() {
    let stage = Stage::new(async |run: Run| {
        let pay = async {
            match run.fails("card", 1).await {
                Ok(()) => Ok(()),
                Err(_) => run.step("invoice").await,
            }
        };
        tokio::try_join!(pay, run.cx.sleep("nap", DAY)).map(drop)
    });
    stage.enqueue("").await;
    for time in [HOUR, HOUR, DAY] {
        stage.after(time).await;
    }
    assert_eq!(
        (stage.notes(), stage.live()),
        (vec!["card".into(), "invoice".into()], 0)
    );
}

#[tokio::test(start_paused = true)]
async fn a_step_that_has_returned_is_stored_although_its_future_is_dropped() {
    let mut stage = Stage::new(async |run: Run| {
        let names = Vec::from_iter((0..20).map(|at| at.to_string()));
        let mails = names
            .iter()
            .map(|name| run.fails(name, if name == "12" { 3 } else { 0 }));
        try_join_all(mails).await.map(drop)
    });
    let driver = Arc::clone(stage.queue.driver());
    costs::count_calls(&mut stage, driver).slow(Op::StateWrite, Duration::from_millis(50));
    stage.enqueue("").await;
    for _ in 0..4 {
        stage.after(HOUR).await;
    }
    assert_eq!((stage.notes().len(), stage.live()), (23, 0));
}

#[tokio::test(start_paused = true)]
async fn other_awaits_beside_a_wait_go_on() {
    for in_set in [false, true] {
        let stage = Stage::new(move |run: Run| async move {
            let remind = async {
                sleep(Duration::from_secs(3)).await;
                run.step("remind").await
            };
            let branches: [BoxFuture<'_, JobResult>; 2] =
                [Box::pin(run.cx.sleep("nap", DAY)), Box::pin(remind)];
            match in_set {
                true => drop(FuturesUnordered::from_iter(branches).count().await),
                false => drop(join_all(branches).await),
            }
            Ok(())
        });
        let (warnings, _guard) = Warnings::collect();
        stage.start("").await;
        assert_eq!((stage.notes(), stage.live()), (vec!["remind".into()], 1));
        assert_eq!(*warnings.0.lock(), [""; 0]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_wait_ends_while_a_step_runs_and_the_loser_is_not_begun_again() {
    let stage = Stage::new(async |run: Run| {
        let slow = || async {
            run.note("slow");
            sleep(Duration::from_secs(10)).await;
            Ok::<_, JobError>(())
        };
        let other = async {
            match &*run.role {
                "signal" => run.cx.wait_for::<()>("stop", DAY).await.map(drop),
                _ => run.cx.sleep("limit", Duration::from_secs(2)).await,
            }
        };
        tokio::select! {
            _ = run.cx.step("slow", slow) => unreachable!(),
            ended = other => ended?,
        }
        run.step("stopped").await?;
        run.cx.sleep("nap", Duration::from_secs(60)).await
    });
    stage.serve(|worker| worker);
    for name in ["sleep", "signal"] {
        stage.enqueue(name).await;
    }
    pass(2).await;
    stage.queue.signal("stop", ()).await.unwrap();
    pass(1).await;
    assert_eq!(stage.notes(), ["slow", "slow", "stopped", "stopped"]);
    pass(70).await;
    assert_eq!((stage.notes(), stage.live()), (vec![], 0));
}

#[tokio::test(start_paused = true)]
async fn a_timeout_of_tokio_around_a_wait_has_the_same_result_in_each_run() {
    let stage = Stage::new(async |run: Run| {
        let early = timeout(Duration::from_secs(2), run.cx.wait_for::<()>("go", DAY)).await;
        run.cx.sleep("nap", HOUR).await?;
        run.note(early.is_ok());
        Ok(())
    });
    stage.start("").await;
    stage.queue.signal("go", ()).await.unwrap();
    stage.after(HOUR).await;
    assert_eq!(stage.notes(), ["false"]);
}

#[tokio::test(start_paused = true)]
async fn lingering_takes_no_slot_and_no_time_of_the_job() {
    let stage = Stage::new(async |run: Run| {
        tokio::select! {
            () = run.cx.cancelled() => unreachable!(),
            slept = run.cx.sleep("nap", Duration::from_secs(4)) => slept?,
        }
        run.step("awake").await?;
        timeout(DAY, run.cx.sleep("long", HOUR)).await?
    });
    let (warnings, _guard) = Warnings::collect();
    for _ in 0..50 {
        let job = stage
            .queue
            .enqueue(role(""))
            .timeout(Duration::from_secs(1));
        job.max_attempts(1).await.unwrap();
    }
    let began = Instant::now();
    stage
        .test
        .drain_with(stage.worker().concurrency(1))
        .await
        .unwrap();
    assert!(
        began.elapsed() < Duration::from_secs(12),
        "{:?}",
        began.elapsed()
    );
    assert_eq!((stage.notes().len(), stage.live()), (50, 50));
    assert_eq!(warned(&warnings, "awaits something else beside a wait"), 1);
}

#[tokio::test(start_paused = true)]
async fn likely_mistakes_get_a_warning() {
    for (name, warning) in [
        ("rename", "steps that its handler has not used"),
        ("spawn", "waits in spawned tasks"),
    ] {
        let stage = Stage::new(async |run: Run| match &*run.role {
            "rename" => {
                let name = if run.notes.lock().is_empty() {
                    "charge"
                } else {
                    "pay"
                };
                run.step(name).await?;
                run.cx.sleep("nap", HOUR).await
            }
            _ => {
                let nap = |name| {
                    let cx = run.cx.clone();
                    tokio::spawn(async move { cx.sleep(name, HOUR).await })
                };
                try_join_all(["a", "b"].map(nap))
                    .await?
                    .into_iter()
                    .collect()
            }
        });
        let (warnings, _guard) = Warnings::collect();
        stage.start(name).await;
        stage.after(HOUR).await;
        assert_eq!((stage.live(), stage.errors()), (0, vec![]));
        assert_eq!(
            (warned(&warnings, warning), warnings.0.lock().len()),
            (1, 1),
            "{name}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn an_error_of_the_store_is_not_taken_for_that_of_a_step() {
    let mut stage = Stage::new(async |run: Run| {
        if run.step("card").await.is_err() {
            run.step("invoice").await?;
        }
        Ok(())
    });
    let driver = Arc::clone(stage.queue.driver());
    costs::count_calls(&mut stage, driver).fail(Op::StateWrite, 1_000);
    stage.enqueue("").await;
    stage.after(Duration::ZERO).await;
    assert_eq!(
        (stage.notes(), stage.test.errors().len()),
        (vec!["card".into()], 1)
    );
}
