//! Futures in a set whose last await is no step or wait.

use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use futures_util::{StreamExt, stream};
use tokio::time::{Instant, sleep, timeout};

use super::*;
use crate::rig::pass;

const MILLI: Duration = Duration::from_millis(1);

/// Runs a step that takes this many milliseconds.
async fn bid(run: &Run, at: usize, millis: u32) -> JobResult {
    let work = async || {
        sleep(MILLI * millis).await;
        Ok::<_, JobError>(())
    };
    run.cx.step(format!("bid {at}"), work).await
}

/// Each member has the milliseconds of its step and of its tail. Returns the order of their ends in three runs.
async fn orders(members: Vec<(u32, u32)>) -> Vec<String> {
    let stage = Stage::new(move |run: Run| {
        let members = members.clone().into_iter().enumerate();
        async move {
            let member = async |(at, (step, tail)): (usize, (u32, u32))| {
                let limit = MILLI * (step + 5);
                timeout(limit, bid(&run, at, step)).await??;
                if tail > 0 {
                    sleep(MILLI * tail).await;
                }
                Ok::<_, JobError>(at)
            };
            let members = Vec::from_iter(members.map(member));
            let ends: Vec<_> = stream::iter(members).buffer_unordered(9).collect().await;
            let ends = ends.into_iter().collect::<Result<Vec<_>, _>>()?;
            run.note(format!("{ends:?}"));
            run.cx.sleep("first", HOUR).await?;
            run.cx.sleep("second", HOUR).await
        }
    });
    stage.start("").await;
    stage.after(HOUR).await;
    stage.after(HOUR).await;
    assert_eq!((stage.live(), stage.errors()), (0, vec![]));
    stage.notes()
}

#[tokio::test(start_paused = true)]
async fn steps_with_tails_end_in_the_same_order_in_each_run() {
    for (members, order) in [
        (vec![(9_000, 0), (1_000, 50)], "[1, 0]"),
        (
            vec![(400, 50), (300, 50), (100, 50), (200, 50)],
            "[2, 3, 1, 0]",
        ),
        (
            vec![(40, 900), (30, 900), (10, 900), (20, 900)],
            "[2, 3, 1, 0]",
        ),
        (vec![(100, 500), (400, 300), (650, 0)], "[0, 2, 1]"),
        (vec![(100, 900), (200, 0), (3_000, 0)], "[1, 0, 2]"),
    ] {
        assert_eq!(orders(members).await, [order; 3]);
    }
}

#[tokio::test(start_paused = true)]
async fn random_steps_with_tails_keep_their_order_and_meet_their_timeouts() {
    for seed in 0..100 {
        let mut rng = fastrand::Rng::with_seed(seed);
        // The remainders keep any two events apart, since each pause may be 2 ms short.
        let member = |at: u32| (rng.u32(..4) * 200 + at * 50 + 50, rng.u32(..3) * 200 + 25);
        let members = Vec::from_iter((0..4).map(member));
        let orders = orders(members.clone()).await;
        assert_eq!(orders, [&*orders[0]; 3], "{members:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_signal_that_finds_its_job_in_memory_stays_behind_a_tail() {
    let stage = Stage::new(async |run: Run| {
        let members = [("slow", 300), ("quick", 0)].map(async |(key, tail)| {
            run.cx.wait_for::<()>(key, DAY).await?;
            if tail > 0 {
                sleep(MILLI * tail).await;
            }
            Ok::<_, JobError>(key)
        });
        let ends: Vec<_> = stream::iter(members).buffer_unordered(2).collect().await;
        let first = ends[0].clone()?;
        run.step(first).await?;
        run.cx.sleep("nap", SECOND * 20).await?;
        run.step(&format!("still {first}")).await
    });
    stage.enqueue("").await;
    stage.serve(|worker| worker);
    for key in ["slow", "quick"] {
        pass(2).await;
        stage.queue.signal(key, ()).await.unwrap();
    }
    pass(30).await;
    assert_eq!(stage.notes(), ["slow", "still slow"]);
}

#[tokio::test(start_paused = true)]
async fn a_set_inside_a_set_and_awaits_before_steps_add_no_pause() {
    let stage = Stage::new(async |run: Run| {
        let began = Instant::now();
        let member = async |at: usize| {
            sleep(MILLI * 10).await;
            bid(&run, at * 10, 700 + at as u32 * 90).await?;
            let inner = Vec::from_iter((1..4).map(|n| bid(&run, at * 10 + n, 400 * n as u32)));
            let ends: Vec<_> = stream::iter(inner).buffer_unordered(9).collect().await;
            ends.into_iter().collect::<JobResult>()
        };
        let members = Vec::from_iter((0..9).map(member));
        let ends: Vec<_> = stream::iter(members).buffer_unordered(9).collect().await;
        run.note(began.elapsed().as_millis() < 20);
        run.cx.sleep("nap", HOUR).await?;
        ends.into_iter().collect()
    });
    stage.start("").await;
    stage.after(HOUR).await;
    assert_eq!(stage.notes(), ["false", "true"]);
}

#[tokio::test(start_paused = true)]
async fn a_tail_may_take_much_longer_in_a_later_run() {
    for is_wait in [false, true] {
        let runs = Arc::new(AtomicU32::new(0));
        let stage = Stage::new(move |run: Run| {
            let tail = MILLI * (10 + runs.fetch_add(1, Relaxed) * 900);
            async move {
                let members = [0, 1].map(async |at| {
                    match at {
                        0 => bid(&run, at, 100).await?,
                        _ if is_wait => run.cx.sleep("late", HOUR).await?,
                        _ => bid(&run, at, 9_000).await?,
                    }
                    if at == 0 {
                        sleep(tail).await;
                    }
                    Ok::<_, JobError>(at)
                });
                let ends: Vec<_> = stream::iter(members).buffer_unordered(2).collect().await;
                run.note(ends[0].clone()?);
                run.cx.sleep("nap", HOUR).await
            }
        });
        stage.start("").await;
        stage.after(HOUR).await;
        stage.after(HOUR).await;
        assert_eq!(stage.notes(), ["0", "0"], "{is_wait}");
    }
}

#[tokio::test(start_paused = true)]
async fn pauses_leave_a_step_that_is_retried_its_whole_timeout() {
    let stage = Stage::new(async |run: Run| {
        let members = [100, 1_300, 2_500, 3_000].map(async |millis| {
            let work = async || {
                sleep(MILLI * millis).await;
                match millis == 3_000 && run.cx.attempt() == 1 {
                    true => Err("declined"),
                    false => Ok(()),
                }
            };
            timeout(SECOND * 5, run.cx.step(millis.to_string(), work)).await??;
            sleep(MILLI * 1_500).await;
            Ok(())
        });
        let ends: Vec<JobResult> = stream::iter(members).buffer_unordered(9).collect().await;
        ends.into_iter().collect()
    });
    stage.enqueue("").await;
    stage.after(HOUR).await;
    stage.after(HOUR).await;
    assert_eq!((stage.live(), stage.errors()), (0, vec![]));
}

#[tokio::test(start_paused = true)]
async fn retries_get_further_under_a_timeout_around_the_whole_set() {
    let stage = Stage::new(async |run: Run| {
        let member = async |at: usize| {
            bid(&run, at, 600 + at as u32).await?;
            sleep(MILLI * 200).await;
            Ok(())
        };
        let members = Vec::from_iter((0..20).map(member));
        let ends = stream::iter(members).buffer_unordered(4).collect();
        let ends: Vec<JobResult> = timeout(MILLI * 2_050, ends).await?;
        ends.into_iter().collect()
    });
    stage.enqueue("").await;
    for _ in 0..5 {
        stage.after(HOUR).await;
    }
    assert_eq!((stage.live(), stage.errors()), (0, vec![]));
}
