//! A step that is given up while another one is running.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use goqueue_conformance::wrap::{Faults, FaultyDriver};
use tokio::time::{sleep, timeout};

use super::*;
use crate::rig::pass;

const NEVER: u64 = 1_000_000;

/// Kills the first worker after some seconds, and lets another one end the job. Returns the notes of that one, sorted.
async fn killed_after(seconds: u64, stage: &mut Stage) -> Vec<String> {
    let whole = stage.queue.clone();
    let driver = FaultyDriver::new(Arc::clone(whole.driver()));
    let faults = driver.faults();
    stage.enqueue("").await;
    stage.queue = Queue::new(driver);
    let worker = stage.serve(|worker| worker);
    pass(seconds).await;
    faults.cut().await;
    worker.abort();
    stage.queue = whole;
    stage.notes();
    for _ in 0..4 {
        stage.after(HOUR).await;
    }
    let mut notes = stage.notes();
    notes.sort();
    notes
}

#[tokio::test(start_paused = true)]
async fn a_step_that_the_application_has_dropped_at_its_shutdown_runs_again() {
    let is_first = Arc::new(AtomicBool::new(true));
    let mut stage = Stage::new(move |run| {
        let is_first = is_first.swap(false, Relaxed);
        let shutdown = sleep(Duration::from_secs(if is_first { 6 } else { NEVER }));
        async move {
            let upload = async {
                tokio::select! {
                    done = run.slow("upload", 9) => done,
                    () = shutdown => Err("shutting down".into()),
                }
            };
            let (upload, long) = tokio::join!(upload, run.slow("long", 60));
            upload.and(long)
        }
    });
    assert_eq!(killed_after(30, &mut stage).await, ["long", "upload"]);
    assert_eq!((stage.live(), stage.errors()), (0, vec![]));
}

#[tokio::test(start_paused = true)]
async fn the_loser_of_a_race_does_not_begin_while_a_run_repeats_a_drop() {
    let mut stage = Stage::new(async |run: Run| {
        let pay = async {
            let _ = timeout(SECOND * 6, run.slow("bank a", NEVER)).await;
            run.step("bank b").await
        };
        let race = async {
            tokio::select! {
                done = run.slow("loser", 12) => done,
                done = run.slow("winner", 9) => done,
            }
        };
        tokio::try_join!(pay, race, run.slow("long", 60)).map(drop)
    });
    assert_eq!(killed_after(30, &mut stage).await, ["long"]);
    assert_eq!((stage.live(), stage.errors()), (0, vec![]));
}

#[tokio::test(start_paused = true)]
async fn a_step_that_no_run_has_come_to_does_not_begin_while_a_run_repeats_a_drop() {
    let stage = Stage::new(async |run: Run| {
        let beside = async {
            run.slow("first", 4).await?;
            sleep(SECOND * 3).await;
            run.step("too late").await
        };
        let both = async { tokio::join!(run.slow("slow", NEVER), beside) };
        assert!(timeout(SECOND * 6, both).await.is_err());
        run.cx.sleep("nap", HOUR).await?;
        run.step("done").await
    });
    stage.start("").await;
    stage.notes();
    stage.after(HOUR).await;
    assert_eq!(stage.notes(), ["done"]);
}

#[tokio::test(start_paused = true)]
async fn a_panic_or_a_timeout_after_a_drop_lets_the_step_run_again() {
    for name in ["panics", "hangs"] {
        let stage = Stage::new(async |run: Run| {
            let is_first = run.cx.attempt() == 1;
            let needed = run.slow("needed", if is_first { NEVER } else { 0 });
            let hangs = is_first && run.role == "hangs";
            let long = run.slow("long", if hangs { NEVER } else { 9 });
            let (needed, long) = tokio::join!(timeout(SECOND * 6, needed), long);
            needed.unwrap().and(long)
        });
        let job = stage.queue.enqueue(role(name)).max_attempts(2);
        job.timeout(SECOND * 60).await.unwrap();
        for _ in 0..3 {
            stage.after(HOUR).await;
        }
        assert_eq!((stage.live(), stage.errors()), (0, vec![]), "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_panic_does_not_bring_back_a_step_that_another_one_has_replaced() {
    let stage = Stage::new(async |run: Run| {
        let pay = async {
            let _ = timeout(SECOND * 6, run.slow("bank a", NEVER)).await;
            assert_ne!(run.cx.attempt(), 2, "before the fallback");
            run.step("bank b").await
        };
        let (paid, long) = tokio::join!(pay, run.slow("long", 9));
        assert_ne!(run.cx.attempt(), 1, "after the fallback");
        paid.and(long)
    });
    stage.enqueue("").await;
    for _ in 0..4 {
        stage.after(HOUR).await;
    }
    let mut notes = stage.notes();
    notes.sort();
    assert_eq!(notes, ["bank a", "bank b", "long"]);
    assert_eq!((stage.live(), stage.errors()), (0, vec![]));
}
