//! Finished jobs: the search for everything, timelines, and running a job again.

use super::{retries::says, *};
use crate::orders::{Step, charge, keeping, order, work};

fn on(queue: &Queue, access: Access) -> Browser {
    let dashboard = Dashboard::new(queue, access);
    Browser {
        queue: queue.clone(),
        dashboard,
    }
}

#[tokio::test(start_paused = true)]
async fn one_search_finds_all_with_a_tag_an_id_or_a_name_and_says_how_far_it_looked() {
    let (queue, _logs) = keeping();
    let (flow, _other) = (order(&queue, 7004711).await, order(&queue, 47).await);
    let later = queue.enqueue(Step::Ship).delay(Duration::from_secs(3600));
    let batch = queue
        .batch("returns")
        .tag("order:7004711")
        .enqueue_all([later])
        .await
        .unwrap();
    let charged = queue.finished().tag("order:7004711").await.unwrap().items[1].id;
    let browser = on(&queue, Access::by(|_| Right::Read));
    for (text, expected, how_far) in [
        (
            "order:7004711",
            [1, 1, 1, 1, 1],
            "Looked up this tag among all finished jobs",
        ),
        (
            "order.step",
            [1, 2, 2, 0, 0],
            "Checked all batches and workflows: 3",
        ),
        ("7004711", [1, 1, 1, 0, 1], "Searched the text of all 4"),
        ("hunter2", [0; 5], "Checked every queue to its end"),
        (&charged.to_string(), [0, 0, 1, 0, 0], "Found 1 job."),
        (&flow.to_string(), [0, 0, 0, 0, 1], "1 workflow."),
        (&batch.id().to_string(), [0, 0, 0, 1, 0], "1 batch."),
    ] {
        let link = format!("?view=search&search={text}");
        let found = browser.json(&link).await;
        let lists = ["jobs", "dead_letters", "finished", "batches", "workflows"];
        assert_eq!(
            lists.map(|list| found[list].as_array().unwrap().len()),
            expected,
            "{text}"
        );
        let page = browser.get(&link).await;
        match page.response.headers().get("location") {
            Some(by_tag) => says(&browser.see(by_tag.to_str().unwrap()).await, how_far),
            None => says(&page.text, how_far),
        }
    }
    for (filter, jobs) in [
        ("", 4),
        ("outcome=dead", 2),
        ("tag=order:47&name=order.step", 2),
        ("in=other", 0),
    ] {
        let found = browser.json(&format!("?view=finished&{filter}")).await;
        assert_eq!(found["jobs"].as_array().unwrap().len(), jobs, "{filter}");
        assert!(!found.to_string().contains("hunter2"));
    }
    assert_eq!(
        browser
            .get("?view=finished&after=x")
            .await
            .response
            .status(),
        400
    );
    let page = browser.see(&format!("?view=workflows&id={flow}")).await;
    for text in [
        "receipt-7004711",
        "no such address",
        "ship did not succeed",
        &charged.to_string(),
    ] {
        says(&page, text);
    }
    assert!(
        !browser
            .see(&format!("?queue=orders&job={charged}"))
            .await
            .contains("Run again")
    );
}

#[tokio::test(start_paused = true)]
async fn a_job_that_waits_or_is_dead_has_a_timeline_too() {
    let (queue, _logs) = keeping();
    let slowly = goqueue_core::RetryPolicy::constant(Duration::from_secs(3600));
    let waiting = queue
        .enqueue(charge(1))
        .retry(slowly)
        .tag("t")
        .await
        .unwrap()
        .id();
    let dead = queue
        .enqueue(charge(2))
        .max_attempts(1)
        .tag("t")
        .await
        .unwrap()
        .id();
    work(&queue).await;
    let browser = on(&queue, Access::by(|_| Right::Change));
    for id in [waiting, dead] {
        let page = browser.see(&format!("?queue=orders&job={id}")).await;
        for text in [
            "Timeline",
            "the bank is busy status=503",
            "gateway timeout",
            "tag=t\"",
        ] {
            says(&page, text);
        }
        assert!(!page.contains("hunter2"));
    }
    queue.job("orders", waiting).cancel().await.unwrap();
    says(
        &browser.see(&format!("?queue=orders&job={waiting}")).await,
        "cancelled while it waited",
    );
}

#[tokio::test(start_paused = true)]
async fn a_job_whose_payload_is_cut_cannot_be_run_again() {
    let (queue, _logs) = keeping();
    let id = queue
        .enqueue(Step::Say("x".repeat(300_000)))
        .await
        .unwrap()
        .id()
        .to_string();
    work(&queue).await;
    let (browser, link) = (
        on(&queue, Access::by(|_| Right::Change)),
        format!("?queue=orders&job={id}"),
    );
    let page = browser.see(&link).await;
    says(&page, "Only the first 4 KiB of 300,010 bytes");
    says(&page, "The log is cut");
    assert!(!page.contains("run-again"));
    let refused = browser
        .post(&link, &[("action", "run-again"), ("id", &id)])
        .await;
    assert_eq!(refused.response.status(), 400);
}

#[tokio::test(start_paused = true)]
async fn a_member_of_a_batch_runs_again_only_after_a_question() {
    let (queue, _logs) = keeping();
    let member = queue.enqueue(Step::Ship);
    queue.batch("returns").enqueue_all([member]).await.unwrap();
    let job = queue.jobs().list().next().await.unwrap().unwrap();
    queue.jobs().cancel().await.unwrap();
    let (id, browser) = (
        job.id().to_string(),
        on(&queue, Access::by(|_| Right::Change)),
    );
    let link = format!("?queue=orders&job={id}");
    let form = [("action", "run-again"), ("id", &id), ("confirmed", "yes")];
    says(
        &browser.post(&link, &form[..2]).await.text,
        "the new job will not be",
    );
    assert_eq!(queue.jobs().count().await.unwrap(), 0);
    browser.post(&link, &form).await;
    assert_eq!(queue.jobs().count().await.unwrap(), 1);
}

#[tokio::test(start_paused = true)]
async fn the_first_page_names_a_schedule_that_waits_for_a_retry() {
    let (queue, _logs) = keeping();
    let often = goqueue_core::Schedule::every(Duration::from_secs(60));
    let worker = goqueue_core::Worker::builder(&queue)
        .only_registered()
        .handle(async |_: Step, _| -> goqueue_core::JobResult { Err("declined".into()) })
        .retry(goqueue_core::RetryPolicy::constant(Duration::from_secs(
            7_200,
        )))
        .schedule("charges", often, |_| charge(1));
    let later = tokio::time::sleep(Duration::from_secs(600));
    worker.build().unwrap().run_until(later).await.unwrap();
    let page = on(&queue, Access::by(|_| Right::Change)).see("").await;
    for text in ["charges", "is held up", "declined"] {
        says(&page, text);
    }
}
