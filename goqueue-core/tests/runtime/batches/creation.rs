//! Creators and workers that are lost half-way.

use goqueue_core::{BatchState::*, JobError, driver::PageRequest};
use tokio::time::{sleep, timeout};

use super::*;
use crate::wrap::{Faults, Op};

const CALL: Duration = Duration::from_millis(1);

#[tokio::test(start_paused = true)]
async fn a_workflow_whose_creator_is_lost_starts_within_a_minute_or_never() {
    let mut seen = std::collections::BTreeSet::new();
    for first_worker in [MINUTE / 2, DAY] {
        for point in 0.. {
            let app = App::succeeding();
            let (queue, faults) = app.faulty();
            for op in [Op::Push, Op::State, Op::StateWrite] {
                faults.slow(op, CALL);
            }
            let mut flow = queue.workflow("w");
            flow.add("charge", tag("charge"));
            let created = timeout(CALL * point, flow.enqueue()).await;
            faults.cut().await;
            let was_pushed = !app.test.enqueued::<Tag>().is_empty();
            app.drain_after(first_worker).await;
            let early = app.count("charge");
            assert!(
                first_worker < MINUTE || was_pushed || early == 0,
                "point {point}"
            );
            seen.insert((was_pushed, early));
            app.drain_after(15 * DAY).await;
            assert_eq!(app.count("charge"), early, "point {point}");
            if created.is_ok() {
                assert_eq!(early, 1);
                break;
            }
        }
    }
    assert!(seen.contains(&(false, 0)) && seen.contains(&(false, 1)));
}

#[tokio::test(start_paused = true)]
async fn an_accepted_workflow_starts_however_late_its_push_succeeds() {
    let app = App::succeeding();
    let (queue, faults) = app.faulty();
    faults.fail(Op::Push, 1);
    let mut flow = queue.workflow("w");
    flow.add("a", tag("a"));
    flow.enqueue().await.unwrap();
    app.drain_after(DAY).await;
    assert_eq!(app.notes(), "a");
}

#[tokio::test(start_paused = true)]
async fn a_batch_whose_creator_is_lost_shows_as_incomplete() {
    let app = App::succeeding();
    let (queue, faults) = app.faulty();
    faults.slow(Op::Push, Duration::MAX);
    let create = queue.batch("b").enqueue_all([tag("a")]);
    timeout(SECOND, create).await.unwrap_err();
    faults.cut().await;
    for state in [Running, Expired] {
        let listed = app
            .queue
            .batches(PageRequest::first(9))
            .await
            .unwrap()
            .items;
        assert_eq!((listed[0].state, listed[0].is_incomplete), (state, true));
        app.drain_after(15 * DAY).await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_output_is_that_of_the_run_that_counted() {
    for (second, expected) in [("other", "Some(2)"), ("none", "None"), ("dies", "None")] {
        let mut repeated = 0;
        for point in 0..25 {
            let app = App::new(|name, cx| async move {
                let app = cx.state::<App>()?;
                match (&*name, app.count(&name)) {
                    ("last", _) => {
                        app.note(&format!("{:?}", cx.output_of::<Option<u8>>("a").await?));
                    }
                    (_, 1) => cx.output(&1)?,
                    ("other", _) => cx.output(&2)?,
                    ("dies", _) => return Err(JobError::permanent("bad")),
                    _ => {}
                }
                Ok(())
            });
            let mut flow = app.queue.workflow("w");
            let first = flow.add("a", tag(second)).id();
            flow.add("last", tag("last")).after_end(first);
            flow.enqueue().await.unwrap();
            let (queue, faults) = app.faulty();
            for op in [Op::State, Op::StateWrite] {
                faults.slow(op, CALL);
            }
            let worker = tokio::spawn(app.worker(&queue).build().unwrap().drain());
            sleep(CALL * point).await;
            faults.cut().await;
            worker.abort();
            let _ = worker.await;
            app.drain_after(2 * MINUTE).await;
            let is_repeated = app.count(second) == 2;
            repeated += usize::from(is_repeated);
            let expected = if is_repeated { expected } else { "Some(1)" };
            assert!(
                app.notes().ends_with(expected),
                "point {point}: {}",
                app.notes()
            );
        }
        // Before the output is stored, and after it.
        assert!(repeated >= 2);
    }
}
