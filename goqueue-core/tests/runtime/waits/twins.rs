//! Waits for one key that begin together with the same timeout.

use std::{
    future::poll_fn,
    pin::pin,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    task::Poll,
};

use futures_util::{
    FutureExt, StreamExt,
    future::{join_all, maybe_done, try_join_all},
    stream::FuturesUnordered,
};
use goqueue_core::driver::{RecordKey, RecordWrite, WriteCondition};
use tokio::{
    join, select,
    task::{consume_budget, yield_now},
    try_join,
};

use super::*;

fn assert_ambiguous(stage: &Stage, name: &str, role: &str) {
    let (errors, start) = (
        stage.errors(),
        format!("cannot tell two waits `{name}` apart"),
    );
    assert!(
        errors.len() == 1 && errors[0].starts_with(&start),
        "{role}: {errors:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn receives_in_the_branches_of_a_select_fail_before_they_take_a_message() {
    for role in [
        "own lines",
        "one function",
        "three",
        "flows",
        "in a set",
        "two sets",
    ] {
        let stage = Stage::new(async |run: Run| {
            let receive = async || run.cx.receive::<u8>("key", DAY).await;
            let flow = async |name: &str| {
                run.step(&format!("{name} {:?}", receive().await?)).await?;
                run.cx.sleep(name, HOUR).await
            };
            let race = async || select! { got = receive() => got, got = receive() => got };
            let got = match &*run.role {
                "own lines" => select! {
                    got = run.cx.receive::<u8>("key", DAY) => got,
                    got = run.cx.receive::<u8>("key", DAY) => got,
                },
                "one function" => race().await,
                "three" => select! {
                    got = receive() => got,
                    got = receive() => got,
                    got = receive() => got,
                },
                "flows" => select! {
                    ended = Box::pin(flow("left")) => return ended,
                    ended = Box::pin(flow("right")) => return ended,
                },
                "in a set" => FuturesUnordered::from_iter([race()]).next().await.unwrap(),
                "two sets" => select! {
                    got = join_all((0..40).map(|_| receive())) => got[0].clone(),
                    got = join_all((0..40).map(|_| receive())) => got[0].clone(),
                },
                _ => receive().await,
            };
            run.step(&format!("{:?}", got?)).await
        });
        stage.queue.send("key", 7).await.unwrap();
        stage.start(role).await;
        assert_ambiguous(&stage, "message:key", role);
        stage.start("alone").await;
        assert_eq!(stage.notes(), ["Some(7)"], "{role}");
    }
}

#[tokio::test(start_paused = true)]
async fn joined_receives_and_named_ones_keep_their_messages() {
    for role in [
        "join",
        "wide join",
        "join_all",
        "in a select",
        "joined sets",
        "beside a busy branch",
        "biased",
        "named",
    ] {
        let stage = Stage::new(async |run: Run| {
            let receive = async || run.cx.receive::<u8>("key", DAY).await;
            let flow = async |name: &str| {
                let got = match &*run.role {
                    "named" => run.cx.step(format!("get {name}"), receive).await?,
                    _ => receive().await?,
                };
                run.step(&format!("{name} {got:?}")).await?;
                run.cx.sleep(name, HOUR).await
            };
            let (left, right, idle) = (flow("left"), flow("right"), async || ());
            match &*run.role {
                "join" => try_join!(left, right).map(drop),
                "wide join" => join!(idle(), left, idle(), idle(), right, idle(), idle()).1,
                "join_all" => join_all([left, right]).await.remove(0),
                "in a select" => select! {
                    both = async { try_join!(left, right) } => both.map(drop),
                    slept = run.cx.sleep("long", DAY) => slept,
                },
                "joined sets" => {
                    let sets = [left, right].map(|flow| FuturesUnordered::from_iter([flow]));
                    let [mut left, mut right] = sets;
                    join!(left.next(), right.next(), idle()).0.unwrap()
                }
                "beside a busy branch" => {
                    let busy = async {
                        for _ in 0..3_000 {
                            consume_budget().await;
                        }
                    };
                    let guard = async |flow| select! { ended = flow => ended, () = run.cx.cancelled() => Ok(()) };
                    join!(busy, async { try_join!(guard(left), guard(right)) })
                        .1
                        .map(drop)
                }
                "biased" => select! { biased; one = left => one, one = right => one },
                _ => select! { one = left => one, one = right => one },
            }
        });
        stage.start(role).await;
        for number in [1, 2] {
            stage.queue.send("key", number).await.unwrap();
            stage.after(SECOND).await;
        }
        stage.after(HOUR).await;
        assert_eq!(
            (stage.notes().len(), stage.live(), stage.errors()),
            (2, 0, vec![]),
            "{role}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn waits_for_a_signal_are_an_error_only_if_one_loses_and_nothing_tells_which() {
    for role in [
        "race",
        "three",
        "own lines",
        "flows",
        "veto",
        "guarded veto",
        "join",
    ] {
        let stage = Stage::new(async |run: Run| {
            let wait = async || run.cx.wait_for::<()>("go", DAY).await;
            let flow = async |name| wait().await.and(run.cx.sleep(name, SECOND).await);
            let veto = async || wait().await.and(Err::<(), _>("veto".into()));
            let winner = match &*run.role {
                "race" => select! { _ = wait() => 1, _ = wait() => 2 },
                "three" => select! { _ = wait() => 1, _ = wait() => 2, _ = wait() => 3 },
                "own lines" => select! {
                    _ = run.cx.wait_for::<()>("go", DAY) => 1,
                    _ = run.cx.wait_for::<()>("go", DAY) => 2,
                },
                "flows" => select! { _ = flow("left") => 0, _ = flow("right") => 0 },
                "join" => try_join!(wait(), wait()).map(|_| 0)?,
                "guarded veto" => select! {
                    _ = async { try_join!(veto(), veto(), veto()) } => 1,
                    _ = run.cx.wait_for::<()>("go", DAY) => 2,
                },
                _ => try_join!(veto(), veto()).map_or(0, |_| 1),
            };
            run.step(&format!("{winner}")).await?;
            run.cx.sleep("nap", HOUR).await
        });
        stage.start(role).await;
        stage.queue.signal("go", ()).await.unwrap();
        for time in [SECOND, HOUR, HOUR] {
            stage.after(time).await;
        }
        match role {
            "race" | "three" => {
                assert_ambiguous(&stage, "signal:go", role);
                assert_eq!(stage.notes(), [""; 0], "{role}");
            }
            _ => assert_eq!((stage.notes().len(), stage.errors()), (1, vec![]), "{role}"),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_deploy_that_moves_their_lines_never_changes_their_results() {
    static IS_DEPLOYED: AtomicBool = AtomicBool::new(false);
    for role in ["join", "race"] {
        let stage = Stage::new(async |run: Run| {
            let moved = |line: usize| line + usize::from(IS_DEPLOYED.load(Relaxed));
            let receive = async |line| match moved(line) {
                1 => run.cx.receive::<u8>("key", DAY).await,
                2 => run.cx.receive::<u8>("key", DAY).await,
                _ => run.cx.receive::<u8>("key", DAY).await,
            };
            let wait = async |line| match moved(line) {
                1 => run.cx.wait_for::<()>("key", DAY).await,
                2 => run.cx.wait_for::<()>("key", DAY).await,
                _ => run.cx.wait_for::<()>("key", DAY).await,
            };
            let result = match &*run.role {
                "join" => format!("{:?}", try_join!(receive(1), receive(2))?),
                _ => select! { _ = wait(1) => "left".into(), _ = wait(2) => "right".into() },
            };
            run.step(&result).await?;
            run.cx.sleep("nap", HOUR).await
        });
        for number in [1, 2] {
            stage.queue.send("key", number).await.unwrap();
        }
        stage.queue.signal("key", ()).await.unwrap();
        IS_DEPLOYED.store(false, Relaxed);
        stage.start(role).await;
        IS_DEPLOYED.store(true, Relaxed);
        stage.after(HOUR).await;
        assert_eq!((stage.notes().len(), stage.live()), (1, 0), "{role}");
        match role {
            "join" => assert_eq!(stage.errors(), [""; 0]),
            _ => assert_ambiguous(&stage, "signal:key", role),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_veto_among_joined_votes_is_no_race() {
    let in_both_orders = |voters| [(voters, [true, false]), (voters, [false, true])];
    for (voters, votes) in ["2", "3", "40"].into_iter().flat_map(in_both_orders) {
        let stage = Stage::new(async |run: Run| {
            let vote = async |_| match run.cx.receive("vote", DAY).await? {
                Some(true) => Ok(()),
                _ => Err(JobError::from("veto")),
            };
            let votes = try_join_all((0..run.role.parse::<u8>()?).map(vote)).await;
            run.step(&format!("{}", votes.is_ok())).await
        });
        stage.start(voters).await;
        for vote in votes {
            stage.queue.send("vote", vote).await.unwrap();
        }
        stage.after(Duration::ZERO).await;
        assert_eq!(
            (stage.notes(), stage.errors()),
            (vec!["false".into()], vec![])
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_run_in_which_the_other_pinned_wait_wins_stops_before_its_step() {
    for role in ["awaits the loser", "ignores the loser", "awaits it first"] {
        let stage = Stage::new(async |run: Run| {
            let wait = async || run.cx.wait_for::<()>("go", DAY).await;
            let (mut left, mut right) = (pin!(wait()), pin!(wait()));
            let (winner, loser) = select! {
                _ = &mut left => ("left", right),
                _ = &mut right => ("right", left),
            };
            match &*run.role {
                "awaits the loser" => run.step(winner).await.and(loser.await.map(drop))?,
                "ignores the loser" => run.step(winner).await?,
                _ => loser.await.map(drop).and(run.step(winner).await)?,
            }
            // Each run chooses again, so one of these runs has the other winner.
            for nap in 0..60 {
                run.cx.sleep(format!("nap {nap}"), HOUR).await?;
            }
            Ok(())
        });
        stage.start(role).await;
        stage.queue.signal("go", ()).await.unwrap();
        for _ in 0..62 {
            stage.after(HOUR).await;
        }
        assert_eq!(stage.notes().len(), 1, "{role}");
        assert_ambiguous(&stage, "signal:go", role);
    }
}

#[tokio::test(start_paused = true)]
async fn joined_receives_that_begin_in_another_order_stop_before_they_use_the_wrong_message() {
    static IS_LATE: AtomicBool = AtomicBool::new(false);
    let stage = Stage::new(async |run: Run| {
        // A `join!` begins its second poll with its second branch.
        let gate = async || {
            if IS_LATE.load(Relaxed) {
                yield_now().await;
            }
        };
        let left = async {
            gate().await;
            run.cx.receive::<u8>("key", DAY).await
        };
        let right = async {
            gate().await;
            run.cx.receive::<u8>("key", DAY).await
        };
        let got = try_join!(left, right)?;
        run.step(&format!("{got:?}")).await?;
        run.cx.sleep("nap", HOUR).await
    });
    for number in [1, 2] {
        stage.queue.send("key", number).await.unwrap();
    }
    stage.start("").await;
    IS_LATE.store(true, Relaxed);
    stage.after(HOUR).await;
    assert_eq!(stage.notes(), ["(Some(1), Some(2))"]);
    assert_ambiguous(&stage, "message:key", "");
}

#[tokio::test(start_paused = true)]
async fn a_retry_after_a_random_winner_stops_only_if_it_comes_to_another_step() {
    for role in ["same steps", "other step", "other step inside a step"] {
        let stage = Stage::new(async |run: Run| {
            let race = async || {
                let wait = async || run.cx.wait_for::<()>("go", DAY).await;
                let (mut left, mut right) = (pin!(wait()), pin!(wait()));
                let (winner, loser) = select! {
                    _ = &mut left => ("left", right),
                    _ = &mut right => ("right", left),
                };
                loser.await?;
                let name = if run.role == "same steps" {
                    "any"
                } else {
                    winner
                };
                // A step that succeeds after the failure would make it final.
                let tried = run.fails(name, 60).await;
                _ = run.fails("clean up", 99).await;
                tried.map_err(|error| JobError::retry_in(HOUR, error.message().to_owned()))
            };
            match run.role.ends_with("inside a step") {
                true => run.cx.step("outer", race).await,
                false => race().await,
            }
        });
        let job = stage.queue.enqueue(Role(role.into()));
        job.max_attempts(99).await.unwrap();
        stage.after(Duration::ZERO).await;
        stage.queue.signal("go", ()).await.unwrap();
        for _ in 0..62 {
            stage.after(HOUR).await;
        }
        let mut notes = stage.notes();
        notes.retain(|note| note != "clean up");
        notes.dedup();
        assert_eq!(notes.len(), 1, "{role}: {notes:?}");
        let errors = stage.errors();
        let has_stopped = errors.iter().any(|error| error.starts_with("cannot tell"));
        assert_eq!(has_stopped, role != "same steps", "{role}: {errors:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn waits_find_their_records_although_a_lost_worker_has_stored_only_some() {
    static IS_LATER: AtomicBool = AtomicBool::new(false);
    for lacks_second in [false, true] {
        let stage = Stage::new(async |run: Run| {
            run.step("before").await?;
            let wait = async |time| run.cx.wait_for::<()>("key", time).await;
            let winner = match IS_LATER.load(Relaxed) {
                false => select! { biased; _ = wait(HOUR) => "short", _ = wait(DAY) => "long" },
                true => select! { biased; _ = wait(DAY) => "long", _ = wait(HOUR) => "short" },
            };
            run.step(winner).await
        });
        IS_LATER.store(false, Relaxed);
        stage.start("").await;
        let store = stage.queue.state_store().unwrap();
        let records = store.scan(PageRequest::first(99)).await.unwrap().items;
        let is_lost = |key: &RecordKey| {
            key.kind == "steps" || (lacks_second && format!("{key:?}").contains("#2"))
        };
        let lost = records.into_iter().map(|record| record.key).filter(is_lost);
        let lost =
            Vec::from_iter(lost.map(|key| RecordWrite::new(key, WriteCondition::Always, None)));
        assert!(lost.len() > usize::from(lacks_second));
        store.write(lost).await.unwrap();
        IS_LATER.store(true, Relaxed);
        stage.after(HOUR + SECOND).await;
        assert_eq!(stage.notes(), ["before", "short"], "{lacks_second}");
    }
}

#[tokio::test(start_paused = true)]
async fn joined_receives_keep_their_messages_if_a_deploy_changes_one_timeout() {
    static IS_DEPLOYED: AtomicBool = AtomicBool::new(false);
    let stage = Stage::new(async |run: Run| {
        let first = if IS_DEPLOYED.load(Relaxed) { DAY } else { HOUR };
        let got = try_join!(
            run.cx.receive::<u8>("key", first),
            run.cx.receive::<u8>("key", HOUR)
        )?;
        run.cx.sleep("nap", HOUR).await?;
        run.step(&format!("{got:?}")).await
    });
    for number in [1, 2] {
        stage.queue.send("key", number).await.unwrap();
    }
    stage.start("").await;
    IS_DEPLOYED.store(true, Relaxed);
    stage.after(HOUR).await;
    assert_eq!(stage.notes(), ["(Some(1), Some(2))"]);
}

#[tokio::test(start_paused = true)]
async fn receives_that_begin_together_may_be_awaited_one_after_the_other() {
    let stage = Stage::new(async |run: Run| {
        let mut both = [(); 2].map(|()| Box::pin(run.cx.receive::<u8>("key", DAY)));
        for receive in &mut both {
            assert!(futures_util::poll!(receive).is_pending());
        }
        for receive in both {
            run.note(format!("{:?}", receive.await?));
        }
        Ok(())
    });
    for number in [1, 2] {
        stage.queue.send("key", number).await.unwrap();
    }
    stage.start("").await;
    assert_eq!(stage.notes(), ["Some(1)", "Some(2)"]);
}

/// Has no short pattern, like the order in which a `select!` polls its branches.
fn is_shuffled(poll: u32) -> bool {
    poll.count_ones() % 2 == 1
}

#[tokio::test(start_paused = true)]
async fn twins_whose_order_seldom_changes_are_watched_longer_but_not_for_ever() {
    for name in ["seldom", "shuffled later"] {
        let stage = Stage::new(async |run: Run| {
            let receive = || Box::pin(maybe_done(run.cx.receive::<u8>("key", DAY)));
            let (mut both, mut polls) = ([receive(), receive()], 0);
            poll_fn(|task| {
                polls += 1;
                let is_swapped = match &*run.role {
                    "shuffled later" if polls > 200 => is_shuffled(polls),
                    _ => polls % 100 == 50,
                };
                let order = if is_swapped { [1, 0] } else { [0, 1] };
                match order.map(|at| both[at].poll_unpin(task)) {
                    [Poll::Ready(()), Poll::Ready(())] => Poll::Ready(()),
                    _ => Poll::Pending,
                }
            })
            .await;
            assert!(polls < 2_000);
            run.step("got both").await
        });
        for number in [1, 2] {
            stage.queue.send("key", number).await.unwrap();
        }
        stage.start(name).await;
        match name {
            "seldom" => assert_eq!(stage.notes(), ["got both"]),
            _ => assert_ambiguous(&stage, "message:key", name),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn shuffled_twins_may_be_dropped_in_any_poll_up_to_the_one_that_shows_their_order() {
    // The orders of 128 polls are compared, which follow the one that begins the twins.
    for last in 127..=129 {
        let stage = Stage::new(move |run: Run| async move {
            let receive = || Box::pin(run.cx.receive::<u8>("key", DAY));
            let (mut both, mut polls) = ([receive(), receive()], 0);
            poll_fn(|task| {
                polls += 1;
                for at in if is_shuffled(polls) { [1, 0] } else { [0, 1] } {
                    assert!(both[at].poll_unpin(task).is_pending());
                }
                if polls == last {
                    Poll::Ready(())
                } else {
                    Poll::Pending
                }
            })
            .await;
            drop(both);
            run.step("goes on").await
        });
        stage.start("").await;
        assert_eq!(stage.notes(), ["goes on"], "{last}");
    }
}
