//! Awaits that are no steps or waits, and that each run repeats between its results.

use futures_util::{StreamExt, future::join_all, stream::FuturesUnordered};
use tokio::{
    join, select,
    time::{Instant, interval, sleep, timeout},
};

use super::*;
use crate::rig::pass;

const MILLI: Duration = Duration::from_millis(1);
const KEYS: [&str; 3] = ["first", "second", "third"];

/// Runs a handler that notes the order in which its futures end, once before and once after a
/// sleep.
async fn orders(is_set: bool, is_timer_first: bool, millis: [u32; 3]) -> String {
    let stage = Stage::new(move |run: Run| async move {
        let ended = Mutex::new(Vec::new());
        let member = async |at: usize| {
            let wait = run.cx.wait_for::<()>(KEYS[at], DAY);
            match is_timer_first {
                true => join!(wait, sleep(MILLI * millis[at])).0?,
                false => {
                    let signal = wait.await?;
                    sleep(MILLI * millis[at]).await;
                    signal
                }
            };
            ended.lock().push(KEYS[at]);
            Ok::<_, JobError>(())
        };
        let members = [0, 1, 2].map(member);
        let results = match is_set {
            true => FuturesUnordered::from_iter(members).collect().await,
            false => join_all(members).await,
        };
        results.into_iter().collect::<JobResult>()?;
        let order = ended.lock().join(" ");
        run.step(&order).await?;
        run.cx.sleep("pause", SECOND * 20).await?;
        run.step(&format!("and {order}")).await
    });
    stage.enqueue("").await;
    stage.serve(|worker| worker);
    for key in KEYS {
        pass(20).await;
        stage.queue.signal(key, ()).await.unwrap();
    }
    pass(40).await;
    assert_eq!(stage.errors(), [""; 0]);
    stage.notes().join(" ")
}

#[tokio::test(start_paused = true)]
async fn futures_with_timers_end_in_the_order_of_signals_that_came_far_apart() {
    for (is_set, is_timer_first) in [(true, true), (true, false), (false, true), (false, false)] {
        for millis in [[60, 0, 0], [60, 30, 0], [1_200, 700, 0]] {
            assert_eq!(
                orders(is_set, is_timer_first, millis).await,
                "first second third and first second third",
                "set: {is_set}, timer first: {is_timer_first}, {millis:?}"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_future_without_a_wait_ends_before_a_later_signal() {
    let stage = Stage::new(async |run: Run| {
        run.cx.sleep("before", HOUR).await?;
        let member = async |name| {
            match name {
                "timer" => sleep(MILLI * 60).await,
                _ => drop(run.cx.wait_for::<()>(name, DAY).await?),
            }
            Ok::<_, JobError>(name)
        };
        let mut members = FuturesUnordered::from_iter(["signal", "timer"].map(member));
        let first = members.next().await.unwrap()?;
        members.next().await.transpose()?;
        run.cx.sleep("after", HOUR).await?;
        run.step(first).await
    });
    stage.start("").await;
    stage.after(HOUR).await;
    stage.queue.signal("signal", ()).await.unwrap();
    stage.after(SECOND).await;
    stage.after(HOUR).await;
    assert_eq!(stage.notes(), ["timer"]);
}

/// Returns how long the job takes to note its next step after a signal.
async fn delay_after_signal(stage: &Stage, key: &str) -> Duration {
    stage.notes();
    let sent = Instant::now();
    stage.queue.signal(key, ()).await.unwrap();
    while stage.notes().is_empty() && sent.elapsed() < SECOND * 60 {
        sleep(MILLI * 10).await;
    }
    sent.elapsed()
}

#[tokio::test(start_paused = true)]
async fn a_heartbeat_delays_no_later_run() {
    for (is_set, millis) in [
        (true, 300),
        (true, 4_900),
        (true, 10_000),
        (false, 1_000),
        (false, 10_000),
    ] {
        let stage = Stage::new(move |run: Run| async move {
            let members = KEYS.map(async |key| {
                run.cx.wait_for::<()>(key, DAY).await?;
                run.step(key).await
            });
            let work = async {
                run.slow("before", 8).await?;
                let results = match is_set {
                    true => FuturesUnordered::from_iter(members).collect().await,
                    false => join_all(members).await,
                };
                results.into_iter().collect()
            };
            let heartbeat = async {
                let mut ticks = interval(MILLI * millis);
                loop {
                    ticks.tick().await;
                }
            };
            select! {
                result = work => result,
                never = heartbeat => never,
            }
        });
        stage.enqueue("").await;
        stage.serve(|worker| worker);
        for key in KEYS {
            pass(20).await;
            let delay = delay_after_signal(&stage, key).await;
            assert!(delay < MILLI * 200, "{is_set}, {millis}, {key}: {delay:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn pauses_delay_a_run_for_four_seconds_in_all_and_use_none_of_its_timeout() {
    let keys = || (0..9).map(|n| format!("key {n}"));
    let stage = Stage::new(move |run: Run| async move {
        let members = keys().map(async |key| {
            run.cx.wait_for::<()>(&key, DAY).await?;
            run.step(&key).await?;
            sleep(MILLI * 700).await;
            Ok(())
        });
        let results: Vec<JobResult> = FuturesUnordered::from_iter(members).collect().await;
        results.into_iter().collect()
    });
    stage.enqueue("").await;
    stage.serve(|worker| worker.timeout(SECOND));
    for key in keys() {
        pass(20).await;
        let delay = delay_after_signal(&stage, &key).await;
        assert!(delay < MILLI * 4_200, "{key}: {delay:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_pause_lets_no_timeout_around_a_step_elapse() {
    let stage = Stage::new(async |run: Run| {
        let _ = timeout(SECOND * 2, run.cx.wait_for::<()>("never", DAY)).await;
        let step = timeout(MILLI * 1_500, run.slow("slow", 1));
        join!(step, sleep(MILLI * 1_400)).0??;
        for day in 0..4 {
            run.cx.sleep(format!("day {day}"), DAY).await?;
        }
        run.step("done").await
    });
    stage.start("").await;
    for _ in 0..4 {
        stage.after(DAY).await;
    }
    assert_eq!(stage.notes(), ["slow", "done"]);
}

#[tokio::test(start_paused = true)]
async fn a_pause_lets_no_timeout_elapse_that_an_unpolled_stream_hides() {
    let stage = Stage::new(async |run: Run| {
        let members = KEYS.map(|key| timeout(SECOND * 2, run.step(key)));
        let mut members = FuturesUnordered::from_iter(members);
        let mut round = 0;
        while let Some(result) = members.next().await {
            result??;
            round += 1;
            sleep(MILLI * 600).await;
            run.cx.sleep(format!("day {round}"), DAY).await?;
        }
        run.step("done").await
    });
    stage.start("").await;
    for _ in KEYS {
        stage.after(DAY).await;
    }
    assert_eq!(stage.notes(), ["first", "second", "third", "done"]);
}

#[tokio::test(start_paused = true)]
async fn missed_signals_are_held_back_for_five_seconds_at_most_with_the_pauses() {
    let stage = Stage::new(async |run: Run| {
        let wait = |key| run.cx.wait_for::<()>(key, DAY);
        let all = async { join!(wait("first"), wait("second"), sleep(SECOND * 2)) };
        let mut set = FuturesUnordered::from_iter([timeout(SECOND * 8, all)]);
        set.next().await.unwrap()?.0?;
        run.step("in time").await
    });
    stage.start("").await;
    for key in ["first", "second"] {
        stage.queue.signal(key, ()).await.unwrap();
    }
    stage.after(SECOND).await;
    assert_eq!(stage.notes(), ["in time"]);
}
