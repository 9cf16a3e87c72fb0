//! What is recognized when it is repeated, although its bytes differ each time.

use goqueue_core::{BatchState, Schedule};

use super::*;

#[tokio::test(start_paused = true)]
async fn a_fan_out_that_is_retried_under_another_key_adds_each_job_once() {
    let app = App::new(|role, cx| async move {
        if role == "parent" {
            cx.batch()?.enqueue_all(["a", "a", "b"].map(text)).await?;
            if cx.attempt() == 1 {
                return Err("after adding".into());
            }
        }
        Ok(())
    });
    let old = app.with(old());
    let batch = old.batch("b").enqueue_all([text("parent")]).await.unwrap();
    assert_eq!(app.drain(&old).await, ["a", "a", "b", "parent"]);
    assert_eq!(app.drain(&app.with(new())).await, ["parent"]);
    let status = batch.status().await.unwrap();
    assert_eq!((status.state, status.total), (BatchState::Succeeded, 4));
}

#[tokio::test(start_paused = true)]
async fn a_batch_with_a_key_is_completed_under_another_key() {
    for is_packed in [false, true] {
        let app = App::succeeding();
        let (old, new) = (app.with(old()), app.with(new()));
        let rows = |count: usize| (0..count).map(|row| text(&row.to_string()));
        let valid = rows(2_000).map(|row| old.enqueue(row));
        let invalid = valid.chain([old.enqueue(text("")).queue("no name")]);
        old.batch("b")
            .key("k")
            .enqueue_all(invalid)
            .await
            .unwrap_err();
        let again = new.batch("b").key("k");
        if is_packed {
            new.enqueue(again.into_job(rows(2_001)).unwrap())
                .await
                .unwrap();
        } else {
            again.enqueue_all(rows(2_001)).await.unwrap();
        }
        assert_eq!(app.drain(&new).await.len(), 2_001);
    }
}

#[tokio::test(start_paused = true)]
async fn a_worker_without_the_key_leaves_a_packed_batch_with_a_key_to_others() {
    let app = App::succeeding();
    let queue = app.with(new());
    let start = queue
        .batch("b")
        .key("k")
        .into_job(["a", "b"].map(text))
        .unwrap();
    let id = queue.enqueue(start).await.unwrap().id();
    assert_eq!(app.drain(&app.plain).await, [""; 0]);
    assert_eq!(app.stored(id).await.1, 0);
    assert_eq!(app.drain(&queue).await, ["a", "b"]);
}

#[tokio::test(start_paused = true)]
async fn the_hash_of_an_added_job_depends_on_the_key() {
    let mut hashes = Vec::new();
    for key in [None, Some(1), Some(2), Some(2)] {
        let app = App::new(|_, cx| async move {
            let member = cx.queue_handle().enqueue(text(SECRET)).delay(DAY);
            Ok(cx.batch()?.enqueue(member).await.map(drop)?)
        });
        let queue = key.map_or(app.plain.clone(), |key| app.with(Keys::new("k", [key; 32])));
        queue
            .batch("b")
            .key("k")
            .enqueue_all([text("parent")])
            .await
            .unwrap();
        let name = QueueName::new("default").unwrap();
        let hash = async |state| {
            let jobs = queue
                .inspect()
                .unwrap()
                .peek(&name, state, PageRequest::first(1));
            let job: serde_json::Value =
                serde_json::from_slice(&jobs.await.unwrap().items[0].body).unwrap();
            let key = job["member_of"]["copy"]["key"].as_str().unwrap();
            key.split('-').nth(1).unwrap().to_owned()
        };
        let of_creator = hash(JobState::Ready).await;
        app.drain(&queue).await;
        hashes.push([of_creator, hash(JobState::Scheduled).await]);
    }
    let distinct = std::collections::BTreeSet::from_iter(hashes.iter().flatten());
    assert_eq!((distinct.len(), &hashes[2]), (6, &hashes[3]));
}

#[tokio::test(start_paused = true)]
async fn a_schedule_is_only_written_again_for_another_job_or_key() {
    let app = App::succeeding();
    let set = async |queue: Queue, payload| {
        let set = queue.set_schedule("s", Schedule::every(DAY), text(payload));
        set.await.unwrap();
        let records = app.records().await;
        records
            .lines()
            .find(|line| line.contains("template"))
            .unwrap()
            .to_owned()
    };
    let first = set(app.with(old()), SECRET).await;
    assert!(!first.contains(SECRET));
    assert_eq!(set(app.with(old()), SECRET).await, first);
    assert_ne!(set(app.with(old()), "other").await, first);
    assert!(set(app.with(new()), "other").await.contains("key.2026-12"));

    let job = async |queue: &Queue| queue.schedule("s").await.unwrap().unwrap().job.unwrap();
    assert_eq!(job(&app.with(new())).await.payload, r#""other""#);
    let keyless = job(&app.plain).await;
    assert_eq!(
        (&*keyless.payload, keyless.unreadable.is_some()),
        ("null", true)
    );
}

#[tokio::test(start_paused = true)]
async fn any_worker_fires_a_schedule_and_encrypts_its_job_once() {
    let app = App::succeeding();
    let (set, new) = (app.with(old()), app.with(new()));
    set.set_schedule("s", Schedule::every(9_999 * DAY), text(SECRET))
        .await
        .unwrap();
    // With a codec of its own, which must not encode the stored bytes again.
    let keyless = app.with(Keys::new("other", [1; 32]));
    app.plain.run_schedule("s").await.unwrap();
    assert_eq!(app.drain(&keyless).await, [""; 0]);
    assert_eq!(app.drain(&set).await, [SECRET]);
    app.plain.run_schedule("s").await.unwrap();
    assert_eq!(app.drain(&new).await, [SECRET]);
}
