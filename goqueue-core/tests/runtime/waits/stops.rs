//! Workers that stop or are lost while a handler is between its steps.

use futures_util::{StreamExt, stream};
use tokio::time::{Instant, sleep, timeout};

use super::{shapes::warned, *};
use crate::{rig::pass, warnings::Warnings};

#[tokio::test(start_paused = true)]
async fn a_caught_error_outlasts_its_worker_and_a_failure_of_its_job() {
    for (name, expected) in [
        ("is lost", &["card", "invoice", "mail", "mail"][..]),
        ("fails", &["card", "invoice"]),
    ] {
        let stage = Stage::new(async |run: Run| {
            if run.fails("card", 1).await.is_ok() {
                return Ok(());
            }
            run.step("invoice").await?;
            if run.role == "fails" {
                return match run.cx.attempt() {
                    1 => Err("the mail server is down".into()),
                    _ => Ok(()),
                };
            }
            let mail = || async {
                run.note("mail");
                sleep(Duration::from_secs(3)).await;
                Ok::<_, JobError>(())
            };
            run.cx.step("mail", mail).await
        });
        let first = stage.serve(|worker| worker);
        stage.enqueue(name).await;
        pass(1).await;
        first.abort();
        pass(1).await;
        stage.after(HOUR).await;
        assert_eq!(stage.notes(), expected);
        assert_eq!((stage.live(), stage.records().await), (0, vec![]));
    }
}

#[tokio::test(start_paused = true)]
async fn a_worker_that_stops_finishes_the_steps_of_a_stream() {
    let stage = Stage::new(async |run: Run| {
        let run = &run;
        let step = |at: u64| {
            run.cx.step(at.to_string(), move || async move {
                run.note(at);
                sleep(Duration::from_millis(100 * at)).await;
                Ok::<_, JobError>(at)
            })
        };
        let mut results = stream::iter([1, 2, 3].map(step)).buffered(3);
        while let Some(at) = results.next().await {
            run.cx
                .sleep(format!("pace {}", at?), Duration::from_secs(2))
                .await?;
        }
        Ok(())
    });
    stage.enqueue("").await;
    let worker = stage.worker().build().unwrap();
    worker.run_until(pass(1)).await.unwrap();
    for _ in 0..3 {
        stage.after(HOUR).await;
    }
    assert_eq!(
        (stage.notes(), stage.live()),
        (["1", "2", "3"].map(String::from).into(), 0)
    );
}

#[tokio::test(start_paused = true)]
async fn an_await_that_is_repeated_lets_no_later_result_overtake() {
    let stage = Stage::new(async |run: Run| {
        let first = async {
            tokio::join!(
                sleep(Duration::from_secs(1)),
                run.cx.wait_for::<()>("first", DAY)
            )
            .1
        };
        let winner = tokio::select! {
            _ = first => "first",
            _ = run.cx.wait_for::<()>("second", DAY) => "second",
        };
        run.step(winner).await
    });
    stage.start("").await;
    for key in ["first", "second"] {
        stage.queue.signal(key, ()).await.unwrap();
    }
    stage.after(Duration::ZERO).await;
    assert_eq!(stage.notes(), ["first"]);
}

#[tokio::test(start_paused = true)]
async fn a_new_signal_does_not_hurry_those_that_came_while_no_worker_ran() {
    let stage = Stage::new(async |run: Run| {
        let first = async {
            run.cx.wait_for::<()>("first", DAY).await?;
            let pack = || async {
                sleep(Duration::from_secs(30)).await;
                Ok::<_, JobError>(())
            };
            run.cx.step("pack", pack).await
        };
        let winner = tokio::select! {
            _ = first => "first",
            _ = run.cx.wait_for::<()>("second", DAY) => "second",
            _ = run.cx.wait_for::<()>("third", DAY) => "third",
        };
        run.step(winner).await
    });
    stage.start("").await;
    for key in ["first", "second"] {
        stage.queue.signal(key, ()).await.unwrap();
        pass(60).await;
    }
    let _worker = stage.serve(|worker| worker);
    pass(2).await;
    stage.queue.signal("third", ()).await.unwrap();
    pass(60).await;
    assert_eq!(stage.notes(), ["first"]);
}

#[tokio::test(start_paused = true)]
async fn an_await_in_the_body_of_a_loop_over_a_stream_gets_no_warning() {
    let stage = Stage::new(async |run: Run| {
        let nap = |hours: u32| run.cx.sleep(format!("nap {hours}"), hours * HOUR);
        let mut naps = stream::iter([1, 2].map(nap)).buffer_unordered(2);
        while let Some(slept) = naps.next().await {
            slept?;
            sleep(Duration::from_millis(30)).await;
        }
        Ok(())
    });
    let (warnings, _guard) = Warnings::collect();
    stage.start("").await;
    stage.after(HOUR).await;
    stage.after(HOUR).await;
    assert_eq!((stage.live(), stage.errors()), (0, vec![]));
    assert_eq!(*warnings.0.lock(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_step_that_is_not_polled_keeps_its_job_in_memory_or_counts_as_given_up() {
    for (seconds, is_draining) in [(1, true), (3600, false), (3600, true)] {
        let stage = Stage::new(move |run: Run| async move {
            let run = &run;
            let step =
                |time: u64| async move { run.slow(&time.to_string(), time).await.map(|()| time) };
            let mut results = stream::iter([1, 2].map(step)).buffer_unordered(2);
            while let Some(time) = results.next().await {
                let name = format!("after {}", time?);
                run.cx.sleep(name, SECOND * seconds).await?;
            }
            Ok(())
        });
        let (warnings, _guard) = Warnings::collect();
        stage.enqueue("").await;
        if is_draining {
            for _ in 0..3 {
                stage.after(HOUR).await;
            }
        } else {
            stage.serve(|worker| worker);
            pass(7_300).await;
        }
        let is_cut_off = usize::from(is_draining && seconds > 60);
        assert_eq!(
            (stage.notes(), stage.live()),
            (vec!["1".into(), "2".into()], 0)
        );
        assert_eq!(
            warned(&warnings, "dropping a step that has begun"),
            is_cut_off
        );
        let is_named = |error: &&String| error.contains("given up step `2`");
        assert_eq!(stage.errors().iter().filter(is_named).count(), is_cut_off);
    }
}

#[tokio::test(start_paused = true)]
async fn a_step_that_is_repeated_after_a_kill_holds_back_no_signal() {
    for name in ["after a wait", "beside two waits"] {
        let stage = Stage::new(async |run: Run| {
            let go = || run.cx.wait_for::<()>("go", DAY);
            let is_beside = run.role == "beside two waits";
            if !is_beside {
                go().await?;
            }
            let stop = async {
                let stop = run.cx.wait_for::<()>("stop", DAY);
                match is_beside {
                    true => tokio::join!(go(), stop).1,
                    false => stop.await,
                }
            };
            tokio::select! {
                _ = run.slow("export", 3_000) => run.step("exported").await,
                _ = stop => run.step("stopped").await,
            }
        });
        let first = stage.serve(|worker| worker);
        stage.enqueue(name).await;
        pass(1).await;
        if name == "after a wait" {
            stage.queue.signal("go", ()).await.unwrap();
            stage.test.advance(SECOND);
            pass(1).await;
        }
        first.abort();
        for key in ["go", "stop"] {
            pass(600).await;
            stage.queue.signal(key, ()).await.unwrap();
        }
        stage.serve(|worker| worker);
        pass(10).await;
        assert_eq!(stage.notes().last().unwrap(), "stopped", "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_worker_that_stops_releases_a_job_that_lingers_at_once() {
    let stage = Stage::new(async |run: Run| {
        timeout(DAY, run.cx.sleep("nap", SECOND * 4)).await??;
        run.step("awake").await
    });
    let job = stage.queue.enqueue(role("")).max_attempts(1);
    job.await.unwrap();
    let began = Instant::now();
    let worker = stage.worker().build().unwrap();
    worker.run_until(pass(1)).await.unwrap();
    assert_eq!((began.elapsed().as_secs(), stage.notes()), (1, vec![]));
    stage.after(Duration::ZERO).await;
    assert_eq!((stage.notes(), stage.live()), (vec!["awake".into()], 0));
}

#[tokio::test(start_paused = true)]
async fn a_wait_that_a_timer_has_dropped_stays_dropped_if_the_worker_stops_while_the_job_lingers() {
    let stage = Stage::new(async |run: Run| {
        let early = async { run.note(timeout(SECOND, run.wait("early")).await.is_ok()) };
        timeout(DAY, async { tokio::join!(run.wait("go"), early).0 }).await?
    });
    stage.enqueue("").await;
    let worker = stage.worker().build().unwrap();
    worker.run_until(pass(3)).await.unwrap();
    stage.queue.signal("early", ()).await.unwrap();
    stage.after(Duration::ZERO).await;
    assert_eq!(stage.notes(), ["false", "false"]);
}
