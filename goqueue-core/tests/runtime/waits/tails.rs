//! Futures in a set that await other things beside their steps. A later run must not take longer
//! for them than it has to.

use futures_util::{StreamExt, stream};
use tokio::time::{Instant, sleep, timeout};

use super::*;

const MILLI: Duration = Duration::from_millis(1);

/// Runs a step that takes this many milliseconds.
async fn bid(run: &Run, at: usize, millis: u32) -> JobResult {
    let work = async || {
        sleep(MILLI * millis).await;
        Ok::<_, JobError>(())
    };
    run.cx.step(format!("bid {at}"), work).await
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
async fn a_step_that_is_retried_has_its_whole_timeout() {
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

#[tokio::test(start_paused = true)]
async fn a_later_run_meets_a_timeout_that_it_comes_to_sooner() {
    let stage = Stage::new(async |run: Run| {
        let members = [true, false].map(async |is_first| {
            if is_first {
                sleep(SECOND * 4).await;
                bid(&run, 0, 100).await?;
                sleep(SECOND * 2).await;
                return Ok(());
            }
            bid(&run, 1, 2_000).await?;
            timeout(SECOND * 5, bid(&run, 2, 4_000)).await?
        });
        let ends: Vec<JobResult> = stream::iter(members).buffer_unordered(2).collect().await;
        run.cx.sleep("nap", HOUR).await?;
        ends.into_iter().collect()
    });
    stage.start("").await;
    stage.after(HOUR).await;
    assert_eq!((stage.live(), stage.errors()), (0, vec![]));
}
