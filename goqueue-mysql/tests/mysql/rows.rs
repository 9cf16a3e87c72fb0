//! Rows that were inserted manually, and expired rows.

use crate::support::*;
use goqueue_core::{
    Handler, Job, JobContext, JobResult, Queue, Worker,
    driver::{Driver, PageRequest, Selection},
};
use goqueue_mysql::MysqlDriver;
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
struct Good {
    n: u32,
}

impl Job for Good {
    const NAME: &'static str = "good";
    const QUEUE: &'static str = "q";
}

impl Handler for Good {
    async fn handle(self, _cx: JobContext) -> JobResult {
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn foreign_rows_block_nothing_and_die_with_their_bytes() {
    let database = Database::new().await;
    let driver = database.driver().await;
    let queue_handle = Queue::new(driver.clone());
    let foreign = "INSERT INTO goqueue_jobs (queue, id, visible_after, body) VALUES ";
    // An invalid envelope, an empty body, and invalid ids.
    database
        .run(&format!("{foreign} ('q', REPEAT('a', 16), 0, x'ff00fe')"))
        .await;
    database
        .run(&format!("{foreign} ('q', REPEAT('b', 16), -5, '')"))
        .await;
    database
        .run(&format!("{foreign} ('q', '', 1, '[1]')"))
        .await;
    database
        .run(&format!("{foreign} ('q', 'short', 1, '{{}}')"))
        .await;
    database
        .run("INSERT INTO goqueue_queues VALUES ('no queue!')")
        .await;
    for n in 0..5 {
        queue_handle.enqueue(Good { n }).await.unwrap();
    }
    let worker = Worker::builder(&queue_handle)
        .only_registered()
        .register::<Good>();
    let report = worker.build().unwrap().drain().await.unwrap();
    assert!(report.finished < 20, "{report:?}");
    assert_eq!(counts(&driver).await, (0, 0, 0, 4));
    let inspect = driver.inspect().unwrap();
    let letters = inspect
        .dead_letters(&queue("q"), PageRequest::first(9))
        .await
        .unwrap()
        .items;
    let mut bodies: Vec<_> = letters.iter().map(|letter| &letter.body[..]).collect();
    bodies.sort_unstable();
    assert_eq!(bodies, [&b""[..], b"[1]", b"{}", b"\xff\x00\xfe"]);
    assert!(letters.iter().all(|letter| !letter.error.is_empty()));
    assert_eq!(inspect.queues().await.unwrap(), [queue("q")]);
    inspect
        .delete_dead(&queue("q"), Selection::All)
        .await
        .unwrap();
    database.is_empty().await;
    database.drop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn retention_removes_old_letters_and_free_keys() {
    let database = Database::new().await;
    let config = database.config_with("[dead_letter]\nretention = \"1h\"");
    let driver = MysqlDriver::connect(&config).await.unwrap();
    push(
        &driver,
        vec![job("q", "1"), unique("k", LEASE), job("other", "2")],
    )
    .await;
    let jobs = take(&driver, 9).await;
    for job in &jobs {
        end(&driver, job, dead()).await;
    }
    let other = reserve(&driver, request("other", 1)).await.unwrap();
    end(&driver, &other[0], dead()).await;
    assert_eq!(driver.maintain(&[queue("q")]).await.unwrap().purged, 0);
    database
        .run("UPDATE goqueue_dead_letters SET died_at = died_at - 3600001")
        .await;
    database
        .run("UPDATE goqueue_unique_keys SET taken_until = taken_until - 3600001")
        .await;
    let done = driver.maintain(&[queue("q")]).await.unwrap();
    assert_eq!(done.purged, 2);
    assert!(done.next.as_secs() > 5, "{done:?}");
    // Only in the requested queues.
    assert_eq!(
        database
            .number("SELECT COUNT(*) FROM goqueue_dead_letters")
            .await,
        1
    );
    assert_eq!(
        database
            .number("SELECT COUNT(*) FROM goqueue_unique_keys")
            .await,
        0
    );
    database.drop().await;
}

#[tokio::test]
async fn counters_at_their_limit_stop_nothing() {
    let database = Database::new().await;
    let driver = database.driver().await;
    push(&driver, vec![job("q", "odd")]).await;
    database.run("UPDATE goqueue_jobs SET leased = 1, attempt = 4294967295, lost = attempt, token = attempt").await;
    ack(&driver, &take(&driver, 1).await[0]).await;
    database.drop().await;
}

#[tokio::test]
async fn maintenance_frees_the_places_of_jobs_that_were_deleted_by_hand() {
    let database = Database::new().await;
    let driver = database.driver().await;
    let jobs = Queue::new(driver.clone()).enqueue_all((0..5).map(|n| Good { n }));
    let jobs = jobs.group("g").group_concurrency(1).await.unwrap();
    database
        .run("DELETE FROM goqueue_jobs ORDER BY seq LIMIT 3")
        .await;
    driver.maintain(&[queue("q")]).await.unwrap();
    for expected in &jobs[3..] {
        let taken = take(&driver, 9).await;
        assert_eq!((taken.len(), taken[0].lease.id), (1, expected.id()));
        ack(&driver, &taken[0]).await;
    }
    database.is_empty().await;
    database.drop().await;
}
