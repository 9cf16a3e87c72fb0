//! With a key, repeating the call is safe.

use goqueue_core::{BatchState::*, Workflow, driver::PageRequest};
use tokio::time::timeout;

use super::*;
use crate::wrap::{Faults, Op};

const CALL: Duration = Duration::from_millis(1);

async fn order(queue: &Queue) -> goqueue_core::Result<Workflow> {
    let mut flow = queue.workflow("w").key("order:7").on_end(tag("end"));
    let first = flow.add("a", tag("a")).id();
    flow.add("b", tag("b")).after(first);
    flow.enqueue().await
}

fn slow(app: &App) -> (Queue, FaultControl) {
    let (queue, faults) = app.faulty();
    for op in [Op::Push, Op::State, Op::StateWrite] {
        faults.slow(op, CALL);
    }
    (queue, faults)
}

#[tokio::test(start_paused = true)]
async fn a_batch_is_continued_after_a_kill_at_every_point() {
    for (is_unique, runs_between) in [(false, false), (false, true), (true, false), (true, true)] {
        for point in 0.. {
            let app = App::succeeding();
            let create = |queue: &Queue, rows: [&str; 3]| {
                let rows = rows.map(|row| match is_unique {
                    true => queue.enqueue(tag(row)).unique_key(row),
                    false => queue.enqueue(tag(row)),
                });
                let batch = queue.batch("b").key("import:7").on_end(tag("end"));
                batch.enqueue_all(rows)
            };
            let (queue, faults) = slow(&app);
            let first = timeout(CALL * point, create(&queue, ["a", "b", "c"])).await;
            faults.cut().await;
            if runs_between {
                app.drain_after(5 * MINUTE).await;
            }
            let batch = create(&app.queue, ["c", "a", "b"]).await.unwrap();
            app.drain_after(MINUTE).await;
            assert_eq!(counts(batch.status().await), (Succeeded, [3, 0, 0, 0]));
            let listed = app.queue.batches(PageRequest::first(9)).await.unwrap();
            assert_eq!(listed.items, [batch.status().await.unwrap()]);
            app.drain_after(15 * DAY).await;
            let runs = ["a", "b", "c", "end"].map(|name| app.count(name));
            assert_eq!(runs, [1; 4], "point {point}");
            if let Ok(first) = first {
                assert_eq!(first.unwrap().id(), batch.id());
                break;
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_workflow_is_continued_after_a_kill_at_every_point() {
    for point in 0.. {
        let app = App::succeeding();
        let (queue, faults) = slow(&app);
        let first = timeout(CALL * point, order(&queue)).await;
        faults.cut().await;
        app.drain_after(DAY).await;
        let flow = order(&app.queue).await.unwrap();
        app.drain().await;
        assert_eq!(counts(flow.status().await), (Succeeded, [2, 0, 0, 0]));
        app.drain_after(15 * DAY).await;
        assert_eq!(app.notes(), "a b end", "point {point}");
        if first.is_ok() {
            return;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn concurrent_creators_make_one() {
    let app = App::succeeding();
    let (queue, _faults) = slow(&app);
    let create = || {
        let batch = queue.batch("b").key("order:7");
        batch.enqueue_all(["row", "row"].map(tag))
    };
    let (one, two, left, right) = tokio::join!(create(), create(), order(&queue), order(&queue));
    let (batch, flow) = (one.unwrap(), left.unwrap());
    assert_eq!(batch.id(), two.unwrap().id());
    assert_eq!(flow.id(), right.unwrap().id());
    let found = queue.workflow_by_key("order:7").await.unwrap();
    assert_eq!(found.unwrap().id(), flow.id());
    app.drain().await;
    assert_eq!(counts(batch.status().await), (Succeeded, [2, 0, 0, 0]));
    let runs = ["row", "a", "b", "end"].map(|name| app.count(name));
    assert_eq!(runs, [2, 1, 1, 1]);
}

#[tokio::test(start_paused = true)]
async fn a_packed_batch_completes_the_one_with_its_key() {
    let app = App::succeeding();
    let batch = || app.queue.batch("b").key("k").keep(MINUTE);
    let rows = || (0..2_100).map(|row| app.queue.enqueue(tag(row.to_string())));
    let invalid = rows()
        .take(2_050)
        .chain([app.queue.enqueue(tag("")).queue("no name")]);
    batch().enqueue_all(invalid).await.unwrap_err();
    app.drain().await;
    let found = app.queue.batch_by_key("k").await.unwrap().unwrap();
    let status = found.status().await.unwrap();
    assert_eq!((status.state, status.is_incomplete), (Running, true));
    for _ in 0..2 {
        app.queue
            .enqueue(batch().into_job(rows()).unwrap())
            .await
            .unwrap();
    }
    app.drain().await;
    let status = found.status().await.unwrap();
    assert_eq!(
        (status.state, status.total, status.is_incomplete),
        (Succeeded, 2_100, false)
    );
    assert_eq!(app.notes.lock().len(), 2_100);

    app.drain_after(2 * MINUTE).await;
    assert!(app.queue.batch_by_key("k").await.unwrap().is_none());
    let next = batch().enqueue_all([tag("a")]).await.unwrap();
    assert_ne!(next.id(), found.id());
}

#[tokio::test(start_paused = true)]
async fn the_id_of_a_repeated_packed_batch_cancels_the_one_with_its_key() {
    for is_unpacked in [false, true] {
        let app = App::succeeding();
        let pack = async || {
            let batch = app.queue.batch("b").key("k").on_end(tag("end"));
            let start = batch.into_job([app.queue.enqueue(tag("row")).delay(DAY)]);
            let start = start.unwrap();
            let batch = app.queue.batch_by_id(start.id());
            app.queue.enqueue(start).await.unwrap();
            batch
        };
        let first = pack().await;
        app.drain().await;
        let second = pack().await;
        if is_unpacked {
            app.drain().await;
        }
        assert!(second.cancel().await.unwrap());
        app.drain_after(2 * DAY).await;
        assert_eq!(counts(first.status().await), (Cancelled, [0, 0, 1, 0]));
        assert_eq!(app.notes(), "end");
    }
}

#[tokio::test(start_paused = true)]
async fn a_bad_key_is_refused() {
    let app = App::succeeding();
    for key in [String::new(), "a\n".into(), "k".repeat(257)] {
        let errors = [
            app.queue
                .batch("b")
                .key(&key)
                .enqueue_all([tag("a")])
                .await
                .unwrap_err(),
            app.queue.workflow("w").key(&key).into_job().unwrap_err(),
            app.queue.batch_by_key(&key).await.unwrap_err(),
        ];
        for error in errors {
            assert!(
                error
                    .to_string()
                    .starts_with("invalid key of a batch or workflow")
            );
        }
    }
}

#[test]
fn earlier_workers_leave_a_packed_batch_with_a_key_alone() {
    let app = App::succeeding();
    let start = app.queue.batch("b").key("k").into_job([tag("a")]).unwrap();
    let body = app.queue.enqueue(start).into_new_job().unwrap().body;
    let requires = goqueue_core::job::Envelope::decode(&body).unwrap().requires;
    assert_eq!(requires, ["batch", "batch_key"]);
}
