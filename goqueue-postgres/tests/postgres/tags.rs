//! The index of tags.

use goqueue_core::{
    Queue,
    driver::{Inspect, JobState, NewJob, PageRequest},
    select::State,
};

use crate::support::*;

/// Returns the body of a job whose fields end with these.
fn body(fields: &str) -> String {
    let id = goqueue_core::JobId::new();
    format!(r#"{{"v":1,"id":"{id}","name":"n","queue":"q","enqueued_at":1,{fields}}}"#)
}

#[tokio::test]
async fn it_finds_a_tag_however_another_program_has_written_it() {
    let database = Database::new().await;
    let driver = database.driver().await;
    let long = "x".repeat(20_000);
    let cases = [
        ("a:1", r#""payload":1,"with_tags":["a:1"]"#.to_owned()),
        ("a:2", r#""with_tags":["x","a:2"],"payload":["y"]"#.into()),
        ("a:3", r#""payload":1,"with_tags": [ "x", "a:3" ]"#.into()),
        ("c:1", r#""payload": 1, "with_tags": ["x", "c:1"]"#.into()),
        ("a:4", r#""payload":1,"with_tags":["a:4" ]"#.into()),
        ("a/5", r#""payload":1,"with_tags":["a\/5"]"#.into()),
        ("ü:6", r#""payload":1,"with_tags":["ü:6"]"#.into()),
        ("ü:7", r#""payload":1,"with_tags":["\u00fc:7"]"#.into()),
        ("a\"8", r#""payload":1,"with_tags":["a\"8"]"#.into()),
        ("a:9", r#""payload":1,"with_tags":["x","]","a:9"]"#.into()),
        (",", r#""payload":1,"with_tags":["x",",","y"]"#.into()),
        (
            "b:1",
            r#""payload":{"with_tags":["x"]},"with_tags":["b:1"]"#.into(),
        ),
        (
            "b:2",
            r#""with_tags":["b:2"],"payload":{"with_tags":["x"]}"#.into(),
        ),
        ("b:3", format!(r#""payload":"{long}","with_tags":["b:3"]"#)),
    ];
    let jobs = cases.iter().map(|(_, fields)| job(body(fields)));
    push(&driver, jobs.collect()).await;

    // Bytes that are no text, and a tag of any length, must not be refused.
    let noise = String::from_iter((0..400).map(|_| goqueue_core::JobId::new().to_string()));
    let odd = [
        b"\xff\0\"with_tags\":[\"\xfe\"]".to_vec(),
        format!(r#""with_tags":["{noise}"]"#).into(),
    ];
    let odd = odd.map(|body| NewJob {
        body: body.into(),
        ..job("")
    });
    push(&driver, odd.into()).await;

    let queue = Queue::new(driver);
    for (tag, _) in cases {
        assert_eq!(queue.jobs().tag(tag).count().await.unwrap(), 1, "{tag}");
    }
    database.drop().await;
}

#[tokio::test]
async fn it_pages_through_the_waiting_jobs_of_one_queue_and_state() {
    let database = Database::new().await;
    let driver = database.driver().await;
    // Of each eight jobs, one is due, blocked, scheduled, running, lost, in another queue, has another
    // tag, and has none.
    let fill = r#"INSERT INTO goqueue_jobs (queue, visible_after, token, body)
        SELECT CASE WHEN n % 8 = 5 THEN 'other' ELSE 'q' END,
            CASE WHEN n % 8 = 1 THEN 'infinity' WHEN n % 8 IN (2, 3) THEN now() + '1 h' ELSE now() END,
            CASE WHEN n % 8 IN (3, 4) THEN 7 END,
            CASE n % 8 WHEN 6 THEN '{"with_tags":["b"]}' WHEN 7 THEN '{}' ELSE '{"with_tags":["a"]}' END::bytea
        FROM generate_series(1, 40) n"#;
    database.run(fill).await;

    for (state, expected) in [(JobState::Ready, 15), (JobState::Scheduled, 5)] {
        let mut ids = std::collections::BTreeSet::new();
        let mut request = PageRequest::first(2);
        loop {
            let name = queue("q");
            let page = driver.peek_tagged(&name, state, "a", request.clone());
            let page = page.await.unwrap().unwrap();
            assert!(page.items.iter().all(|job| ids.insert(job.id)));

            request.after = page.next;
            if request.after.is_none() {
                break;
            }
        }
        assert_eq!(ids.len(), expected, "{state}");
    }
    database.drop().await;
}

#[tokio::test]
async fn a_frequent_tag_or_a_missing_index_is_left_to_a_scan() {
    let database = Database::new().await;
    let driver = database.driver().await;
    let [frequent, rare] =
        ["frequent", "rare"].map(|tag| body(&format!(r#""payload":1,"with_tags":["{tag}"]"#)));
    let fill = format!(
        "INSERT INTO goqueue_jobs (queue, body) SELECT 'q', '{frequent}' FROM generate_series(1, 10001);
        INSERT INTO goqueue_jobs (queue, body) VALUES ('q', '{rare}')"
    );
    database.run(&fill).await;

    let name = queue("q");
    let uses_index = async |tag| {
        let page = driver.peek_tagged(&name, JobState::Ready, tag, PageRequest::first(9));
        page.await.unwrap().is_some()
    };
    assert!(uses_index("rare").await && !uses_index("frequent").await);

    // The counter is of this transaction alone.
    let rows_read = "SELECT seq_tup_read + idx_tup_fetch + 0 * cardinality(found)
        FROM goqueue_tagged('q', 'rare', 100) AS found,
        LATERAL (SELECT * FROM pg_stat_xact_user_tables WHERE relid = 'goqueue_jobs'::regclass AND found IS NOT NULL) AS counts";
    assert!(database.number(rows_read).await < 10);

    database.run("DROP INDEX goqueue_jobs_tags").await;
    assert!(!uses_index("rare").await);
    let selected = Queue::new(driver).jobs().state(State::Ready).tag("rare");
    assert_eq!(selected.count().await.unwrap(), 1);
    database.drop().await;
}

#[tokio::test]
async fn a_search_reads_neither_other_queues_nor_the_other_tags_of_jsonb() {
    let database = Database::new().await;
    database.driver().await;
    let fill = "INSERT INTO goqueue_jobs (queue, body)
        SELECT queue, convert_to(jsonb_build_object('with_tags', ARRAY['shop', 'order:' || n])::text, 'UTF8')
        FROM generate_series(1, 200) n, unnest(ARRAY['q', 'other']) queue";
    database.run(fill).await;

    let candidates = "SELECT cardinality(goqueue_tagged('q', 'order:7', 100))::bigint";
    assert_eq!(database.number(candidates).await, 1);
    database.drop().await;
}

/// The index never removes a key.
#[tokio::test]
async fn the_keys_are_bounded_numbers() {
    let database = Database::new().await;
    database.driver().await;
    let outside = r#"SELECT count(*) FROM generate_series(1, 1000) n,
        unnest(goqueue_tag_keys('q', format('"with_tags":["order:%s"]', n)::bytea)) key
        WHERE key NOT BETWEEN 0 AND 262143"#;
    assert_eq!(database.number(outside).await, 0);
    database.drop().await;
}
