//! The slots and the jobs of each worker, and stopping a run.

use super::{work::has, *};
use crate::outages::{Mail, Server, enqueue, pass};

#[tokio::test(start_paused = true)]
async fn jobs_that_are_reserved_ahead_are_counted_apart_from_the_slots() {
    let browser = Browser::open();
    Server::start(&browser.queue, |worker| worker.concurrency(4).prefetch(8));
    // The worker reports after five seconds, and holds jobs without a slot for one.
    tokio::time::sleep(Duration::from_millis(4_500)).await;
    let jobs = [[Mail::Taking(0); 32], [Mail::Hanging; 32]].concat();
    browser.queue.enqueue_all(jobs).await.unwrap();
    pass(1).await;
    let worker = browser.json("?view=workers").await["workers"][0].take();
    let running = worker["running"].as_u64().unwrap();
    assert!(running > 4 && worker["slots_in_use"] == 4, "{worker}");
    let others = format!("data-label=\"Other jobs\">{}<", running - 4);
    has(
        &browser.see("?view=workers").await,
        &["4 of 4 slots are taken", &others],
    );
}

#[tokio::test(start_paused = true)]
async fn each_worker_links_to_its_own_jobs_and_one_of_them_can_be_stopped() {
    let browser = Browser::open();
    for slots in [1, 2] {
        Server::start(&browser.queue, |worker| worker.concurrency(slots));
    }
    enqueue(&browser.queue, Mail::Hanging, 3).await;
    pass(30).await;
    let links = browser.get("?view=workers").await.links();
    let mut ids = Vec::new();
    for worker in browser.queue.fleet().await.unwrap().workers {
        let link = format!("?view=workers&worker={}", worker.id);
        assert!(links.contains(&link), "{links:?}");
        let jobs = browser.json(&link).await["jobs"].take();
        let jobs = jobs.as_array().unwrap();
        assert_eq!(jobs.len() as u64, worker.concurrency);
        has(&browser.see(&link).await, &["Stop and retry"]);
        ids.extend(
            jobs.iter()
                .map(|job| job["id"].as_str().unwrap().to_owned()),
        );
    }
    has(
        &browser.see("?view=workers&worker=gone").await,
        &["This worker has stopped"],
    );

    browser.queue.pause("mail").await.unwrap();
    let job = format!("?queue=mail&job={}", ids[0]);
    has(
        &browser.click(&job, "stop-run").await,
        &["1 run told to stop"],
    );
    pass(3).await;
    has(
        &browser.see(&job).await,
        &["the run was stopped by an operator"],
    );
    assert_eq!(browser.json("?").await["queues"][0]["running"], 2);
    let again = browser
        .post("?", &[("stop-run", &format!("mail {}", ids[0]))])
        .await;
    has(&again.text, &["1 job unchanged: not running"]);
    let invalid = browser.post("?", &[("stop-run", "mail x")]).await;
    assert_eq!(invalid.response.status(), StatusCode::BAD_REQUEST);
}
