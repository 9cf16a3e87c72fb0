//! Steps that a handler has given up, and runs that cannot follow their history.

use std::{
    pin::pin,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
};

use futures_util::{FutureExt, StreamExt, poll, stream::FuturesUnordered};
use tokio::time::{sleep, timeout};

use super::*;
use crate::{
    rig::pass,
    wrap::{Faults, FaultyDriver, Op},
};

const NEVER: u64 = 1_000_000;

/// Charges bank B if bank A does not answer in time, and then does what its role says.
async fn two_banks(run: Run, limit: Duration) -> JobResult {
    if timeout(limit, run.slow("bank a", NEVER)).await.is_err() {
        run.step("bank b").await?;
    }
    match &*run.role {
        "waits" => run.cx.sleep("nap", HOUR).await?,
        "fails" => run.fails("mail", 1).await?,
        _ => run.slow("ship", 100).await?,
    }
    run.step("done").await
}

#[tokio::test(start_paused = true)]
async fn a_step_that_has_timed_out_does_not_run_after_a_wait_or_a_retry() {
    for seconds in [1, 6, 600, 7_200] {
        for (name, between) in [("waits", &[][..]), ("fails", &["mail", "mail"])] {
            let stage = Stage::new(move |run| two_banks(run, SECOND * seconds));
            // The job's timeout leaves no room to wait for the limit twice.
            let job = stage.queue.enqueue(role(name)).max_attempts(2);
            job.timeout(SECOND * (seconds + 1)).await.unwrap();
            for _ in 0..3 {
                stage.after(HOUR).await;
            }
            let expected = [&["bank a", "bank b"], between, &["done"]].concat();
            assert_eq!(stage.notes(), expected, "{seconds}");
            assert_eq!((stage.live(), stage.records().await), (0, vec![]));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_step_that_has_timed_out_does_not_run_after_its_worker_has_ended_at_any_call() {
    let mut ends = Vec::from_iter((1..30).map(Some));
    ends.push(None);
    for calls in ends {
        let mut stage = Stage::new(|run| two_banks(run, SECOND * 6));
        let whole = stage.queue.clone();
        let driver = FaultyDriver::new(Arc::clone(whole.driver()));
        let faults = driver.faults();
        faults.slow(Op::StateWrite, SECOND / 100);
        stage.enqueue("ships").await;
        stage.queue = Queue::new(driver);
        let worker = stage.worker().shutdown_grace(SECOND).build().unwrap();
        let first = tokio::spawn(worker.run_until(pass(20)));
        sleep(SECOND * 6 - SECOND / 100).await;
        if let Some(calls) = calls {
            faults.cut_after(calls);
            pass(5).await;
            faults.cut().await;
            first.abort();
        }
        let _ = first.await;
        stage.queue = whole;
        let before = stage.notes();
        stage.after(HOUR).await;
        let after = stage.notes();
        let has_moved_on = before.iter().any(|note| note == "bank b");
        assert!(calls.is_some() || has_moved_on);
        let is_repeated = after.contains(&"bank a".into());
        assert!(!(has_moved_on && is_repeated), "{calls:?} {after:?}");
        assert_eq!(after.last().unwrap(), "done", "{calls:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn each_try_that_has_timed_out_stays_given_up() {
    let stage = Stage::new(async |run: Run| {
        for _ in 0..5 {
            if timeout(SECOND * 7, run.slow("a", NEVER)).await.is_ok() {
                return Ok(());
            }
        }
        run.step("b").await?;
        run.cx.sleep("nap", HOUR).await?;
        run.step("a").await
    });
    stage.start("").await;
    assert_eq!(stage.notes(), ["a", "a", "a", "a", "a", "b"]);
    stage.after(HOUR).await;
    assert_eq!((stage.notes(), stage.live()), (vec!["a".into()], 0));
}

#[tokio::test(start_paused = true)]
async fn a_step_that_has_timed_out_is_tried_again_unless_another_has_followed() {
    for name in ["at once", "after the others", "after a sleep has won"] {
        let stage = Stage::new(async |run: Run| {
            let slow = run.slow("slow", if run.cx.attempt() == 1 { NEVER } else { 0 });
            let limit = format!("limit {}", run.cx.attempt());
            let is_done = match &*run.role {
                "at once" => timeout(SECOND * 6, slow).await?.is_ok(),
                "after the others" => timeout(SECOND * 6, slow).await.is_ok(),
                _ => tokio::select! {
                    _ = slow => true,
                    _ = run.cx.sleep(limit, SECOND * 6) => false,
                },
            };
            run.step("other").await?;
            is_done.then_some(()).ok_or("one has timed out".into())
        });
        stage.enqueue(name).await;
        for _ in 0..2 {
            stage.after(HOUR).await;
        }
        let mut notes = stage.notes();
        notes.sort();
        // A later step may have done its work, or have undone earlier work.
        let tries = if name == "after the others" { 1 } else { 2 };
        assert_eq!(notes[1..], ["slow"].repeat(tries), "{name}");
        assert_eq!((&*notes[0], stage.live()), ("other", 2 - tries));
    }
}

#[tokio::test(start_paused = true)]
async fn a_run_that_needs_a_step_that_was_given_up_stops_and_names_the_remedy() {
    static IS_DEPLOYED: AtomicBool = AtomicBool::new(false);
    for name in ["timer", "sleep", "timer and other await"] {
        IS_DEPLOYED.store(false, Relaxed);
        let stage = Stage::new(async |run: Run| {
            let is_new = IS_DEPLOYED.load(Relaxed);
            let limit = async {
                match (&*run.role, is_new) {
                    ("timer and other await", true) => run.cx.cancelled().await,
                    (_, true) => std::future::pending().await,
                    ("sleep", false) => run.cx.sleep("limit", SECOND * 6).await.unwrap(),
                    (_, false) => sleep(SECOND * 6).await,
                }
            };
            tokio::select! {
                charged = run.slow("bank a", if is_new { 0 } else { NEVER }) => charged?,
                () = limit => run.step("bank b").await?,
            }
            run.cx.sleep("nap", HOUR).await?;
            run.step("done").await
        });
        let id = stage.start(name).await;
        IS_DEPLOYED.store(true, Relaxed);
        stage.after(HOUR).await;
        assert_eq!(stage.notes(), ["bank a", "bank b"], "{name}");
        let errors = stage.errors();
        assert!(errors[0].contains("--from-step 'bank a'"), "{errors:?}");
        let retried = stage.queue.retry_from("default", id, "bank a").await;
        assert!(retried.unwrap());
        stage.after(Duration::ZERO).await;
        assert_eq!(stage.notes(), ["bank a", "done"], "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_deploy_may_add_and_remove_steps_around_one_that_was_given_up() {
    static IS_DEPLOYED: AtomicBool = AtomicBool::new(false);
    let stage = Stage::new(async |run: Run| {
        let is_new = IS_DEPLOYED.load(Relaxed);
        run.step(if is_new { "added" } else { "removed" }).await?;
        two_banks(run, SECOND * 30).await
    });
    stage.start("waits").await;
    IS_DEPLOYED.store(true, Relaxed);
    stage.after(HOUR).await;
    let expected = ["removed", "bank a", "bank b", "added", "done"];
    assert_eq!(stage.notes(), expected);
}

#[tokio::test(start_paused = true)]
async fn a_slow_store_does_not_turn_a_stored_step_into_a_timeout() {
    let mut stage = Stage::new(async |run: Run| {
        if timeout(SECOND, run.step("bank a")).await.is_err() {
            run.step("bank b").await?;
        }
        run.cx.sleep("nap", HOUR).await?;
        run.step("done").await
    });
    let driver = Arc::clone(stage.queue.driver());
    let faults = costs::count_calls(&mut stage, driver);
    let id = stage.enqueue("").await;
    stage.after(Duration::ZERO).await;
    faults.slow(Op::State, SECOND * 2);
    stage.after(HOUR).await;
    let job = stage.test.queue().job("default", id);
    let failed = job.details().await.unwrap().errors.remove(0);
    assert!(
        failed.error.contains("result of step `bank a`"),
        "{failed:?}"
    );
    faults.slow(Op::State, Duration::ZERO);
    stage.after(HOUR).await;
    assert_eq!(stage.notes(), ["bank a", "done"]);
}

#[tokio::test(start_paused = true)]
async fn the_first_of_several_steps_stays_first_after_a_kill() {
    let stage = Stage::new(async |run: Run| {
        let run = &run;
        let bid = |(at, seconds): (usize, u64)| async move {
            run.slow(&format!("bid {at}"), seconds).await.map(|()| at)
        };
        let bids = [3, 2, 1, 20].into_iter().enumerate().map(bid);
        let order: Vec<_> = FuturesUnordered::from_iter(bids).collect().await;
        let order: Vec<_> = order.into_iter().collect::<Result<_, _>>()?;
        run.step(&format!("{order:?}")).await
    });
    let first = stage.serve(|worker| worker);
    stage.enqueue("").await;
    pass(5).await;
    first.abort();
    pass(1).await;
    stage.notes();
    stage.after(HOUR).await;
    assert_eq!(stage.notes(), ["bid 3", "[2, 1, 0, 3]"]);
}

#[tokio::test(start_paused = true)]
async fn a_pinned_step_that_has_lost_a_race_begins_once() {
    for seconds in [8, 1_500] {
        let stage = Stage::new(move |run: Run| async move {
            if run.role == "child" {
                return run.slow("child", seconds).await;
            }
            let mut export = pin!(run.slow("export", 4));
            tokio::select! {
                _ = &mut export => unreachable!(),
                slept = run.cx.sleep("patience", SECOND) => slept?,
            }
            run.cx.call::<()>("notify", role("child")).await?;
            export.await?;
            run.step("done").await
        });
        stage.serve(|worker| worker.concurrency(1));
        stage.enqueue("parent").await;
        pass(seconds + 10).await;
        assert_eq!(stage.notes(), ["export", "child", "done"]);
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_cancellation_cleans_up() {
    let stage = Stage::new(async |run: Run| {
        tokio::select! {
            done = run.slow("work", 100) => done,
            () = run.cx.cancelled() => run.step("clean up").await,
        }
    });
    let id = stage.enqueue("").await;
    let worker = stage.worker().shutdown_grace(SECOND).build().unwrap();
    worker.run_until(pass(5)).await.unwrap();
    assert_eq!((stage.notes(), stage.live()), (vec!["work".into()], 1));
    stage.serve(|worker| worker);
    pass(5).await;
    stage.queue.job("default", id).cancel().await.unwrap();
    pass(10).await;
    assert_eq!(stage.notes(), ["work", "clean up"]);
}

#[tokio::test(start_paused = true)]
async fn a_step_that_is_dropped_for_a_shutdown_is_not_given_up() {
    let stage = Stage::new(async |run: Run| {
        tokio::select! {
            done = run.slow("work", 100) => done,
            _ = run.cx.stopping() => run.step("save").await.and(Err("stopped".into())),
        }
    });
    stage.enqueue("").await;
    let worker = stage.worker().build().unwrap();
    worker.run_until(pass(5)).await.unwrap();
    stage.after(Duration::ZERO).await;
    assert_eq!(stage.notes(), ["work", "save", "work"]);
    assert_eq!((stage.live(), stage.errors()), (0, vec![]));
}

/// Runs a step for each of a signal, a timer and a later race with a short timer, in the order in
/// which they end.
async fn in_order_of_ends(run: Run) -> JobResult {
    const NAMES: [&str; 3] = ["signal", "timer", "race"];
    let cx = &run.cx;
    let member = |at: usize| async move {
        match NAMES[at] {
            "signal" => drop(cx.wait_for::<()>("go", DAY).await),
            "timer" => sleep(SECOND).await,
            _ => drop(timeout(SECOND / 100, cx.wait_for::<()>("never", DAY)).await),
        }
        at
    };
    let members = futures_util::stream::iter(0..NAMES.len()).map(member);
    let mut ended = members.buffer_unordered(2);
    while let Some(at) = ended.next().await {
        run.slow(NAMES[at], 10).await?;
    }
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_signal_that_comes_during_a_step_keeps_its_place_in_a_stream() {
    for is_killed in [false, true] {
        let mut stage = Stage::new(in_order_of_ends);
        let whole = stage.queue.clone();
        let driver = FaultyDriver::new(Arc::clone(whole.driver()));
        let faults = driver.faults();
        // So that storing the wait of the race takes longer than its timer.
        faults.slow(Op::StateWrite, SECOND / 10);
        stage.enqueue("any").await;
        stage.queue = Queue::new(driver);
        let worker = stage.serve(|worker| worker);
        pass(5).await;
        if is_killed {
            faults.cut().await;
            worker.abort();
        }
        whole.signal("go", ()).await.unwrap();
        pass(60).await;
        stage.queue = whole;
        stage.after(HOUR).await;
        let expected = ["timer", "timer", "signal", "race"];
        assert_eq!(stage.notes(), expected[usize::from(!is_killed)..]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_result_in_a_stream_does_not_wait_for_the_timer_of_a_later_member() {
    let stage = Stage::new(async |run: Run| {
        let cx = &run.cx;
        sleep(SECOND).await;
        let member = |at: usize| async move {
            match ["second", "first"].get(at) {
                Some(key) => drop(cx.wait_for::<()>(*key, DAY).await),
                None => sleep(SECOND / 100).await,
            }
            at
        };
        let stream = async {
            let members = futures_util::stream::iter(0..3).map(member);
            let mut ended = members.buffer_unordered(2);
            while let Some(at) = ended.next().await {
                run.step(&format!("member {at}")).await?;
                if at == 1 {
                    cx.wait_for::<()>("body", DAY).await?;
                }
            }
            JobResult::Ok(())
        };
        tokio::join!(stream, cx.wait_for::<()>("beside", DAY)).0
    });
    stage.enqueue("any").await;
    for keys in [["first", "second"], ["body", "beside"]] {
        stage.after(SECOND).await;
        for key in keys {
            pass(60).await;
            stage.queue.signal(key, ()).await.unwrap();
        }
    }
    stage.after(SECOND).await;
    assert_eq!(stage.notes(), ["member 1", "member 0", "member 2"]);
}

#[tokio::test(start_paused = true)]
async fn a_later_signal_does_not_overtake_the_retry_of_a_step() {
    let stage = Stage::new(async |run: Run| {
        let first =
            async { tokio::join!(run.cx.wait_for::<()>("first", DAY), run.fails("step", 1)) };
        let winner = tokio::select! {
            biased;
            _ = first => "first",
            _ = run.cx.wait_for::<()>("second", DAY) => "second",
        };
        run.step(winner).await
    });
    stage.enqueue("any").await;
    stage.after(Duration::ZERO).await;
    for key in ["first", "second"] {
        stage.queue.signal(key, ()).await.unwrap();
        pass(3_600).await;
    }
    stage.after(SECOND).await;
    assert_eq!(stage.notes(), ["step", "step", "first"]);
}

#[tokio::test(start_paused = true)]
async fn a_run_that_drops_a_step_whose_value_it_has_read_stops_for_good() {
    let stage = Stage::new(async |run: Run| {
        let is_deployed = !run.notes.lock().is_empty();
        run.step("first").await?;
        if is_deployed {
            pass(1).await;
            assert!(run.step("bank a").now_or_never().is_none());
            return run.step("bank b").await;
        }
        run.step("bank a").await?;
        run.cx.sleep("nap", HOUR).await
    });
    stage.enqueue("").await;
    for _ in 0..2 {
        stage.after(HOUR).await;
    }
    assert_eq!(stage.notes(), ["first", "bank a"]);
    let errors = stage.errors();
    assert!(errors[0].contains("result of step `bank a`"), "{errors:?}");
}

#[tokio::test(start_paused = true)]
async fn a_handler_may_succeed_without_a_stored_step_that_the_store_was_too_slow_to_read() {
    let mut stage = Stage::new(async |run: Run| {
        if timeout(SECOND, run.step("optional")).await.is_ok() {
            return Err("failed".into());
        }
        pass(9).await;
        Ok(())
    });
    let driver = Arc::clone(stage.queue.driver());
    let faults = costs::count_calls(&mut stage, driver);
    stage.enqueue("").await;
    stage.after(Duration::ZERO).await;
    faults.slow(Op::State, SECOND * 2);
    stage.after(HOUR).await;
    assert_eq!(stage.notes(), ["optional"]);
    assert_eq!((stage.live(), stage.errors()), (0, vec![]));
}

#[tokio::test(start_paused = true)]
async fn a_handler_may_keep_a_step_that_was_given_up_as_long_as_it_does_not_poll_it() {
    let stage = Stage::new(async |run: Run| {
        let is_deployed = !run.notes.lock().is_empty();
        let mut upload = Box::pin(run.slow("upload", NEVER));
        if is_deployed {
            assert!(poll!(&mut upload).is_pending());
            run.step("added").await?;
            pass(60).await;
        } else {
            assert!(timeout(SECOND, &mut upload).await.is_err());
        }
        drop(upload);
        run.cx.sleep("nap", HOUR).await?;
        run.step("done").await
    });
    stage.start("").await;
    stage.after(HOUR).await;
    assert_eq!(stage.notes(), ["upload", "added", "done"]);
}

#[tokio::test(start_paused = true)]
async fn a_wait_that_was_given_up_may_end_once_the_run_has_dropped_it_too() {
    let stage = Stage::new(async |run: Run| {
        let is_deployed = !run.notes.lock().is_empty();
        let wait = || run.cx.wait_for::<u8>("go", DAY);
        run.step("first").await?;
        for _ in 0..if is_deployed { 1 } else { 3 } {
            assert!(timeout(SECOND, wait()).await.is_err());
        }
        if is_deployed {
            run.note(format!("{:?}", wait().await?));
        }
        run.cx.sleep("nap", HOUR).await
    });
    stage.start("").await;
    stage.queue.signal("go", 7).await.unwrap();
    stage.after(HOUR).await;
    assert_eq!(stage.notes(), ["first", "Some(7)"]);
    assert_eq!((stage.live(), stage.errors()), (0, vec![]));
}
