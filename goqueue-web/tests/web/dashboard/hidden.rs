//! Payloads that the dashboard has no key for, or is told to hide.

use goqueue_core::{
    Handler, Job, JobContext, JobError, JobResult, Worker, codec::Keys, driver::NewJob,
};
use serde::{Deserialize, Serialize};

use super::{retries::HOUR, *};

const MARKER: &str = "marmalade";

#[derive(Serialize, Deserialize)]
struct Order {
    ending: String,
    item: String,
}

impl Job for Order {
    const NAME: &'static str = "order";
}

impl Handler for Order {
    async fn handle(self, cx: JobContext) -> JobResult {
        cx.step("pick", async || Ok::<_, JobError>(self.item.clone()))
            .await?;
        cx.wait_for::<String>("paid", HOUR).await?;
        cx.output(&self.item)?;
        match &*self.ending {
            "dead" => Err(JobError::permanent(format!(
                "endpoint answered 422: no {}",
                self.item
            ))),
            "retry" => Err(JobError::retry_in(HOUR, "no stock")),
            _ => Ok(()),
        }
    }
}

/// Runs an order to each ending, and returns the links of the pages that show their values.
async fn fill(queue: &Queue) -> Vec<String> {
    queue.signal("paid", MARKER).await.unwrap();
    let lists = [
        "?queue=default&state=dead",
        "?queue=default&state=scheduled",
        "?view=search&search=order",
    ];
    let mut links = Vec::from(lists.map(String::from));
    for ending in ["dead", "retry", "done"] {
        let (ending, item) = (ending.into(), MARKER.into());
        let id = queue
            .enqueue(Order { ending, item })
            .tracked(HOUR)
            .await
            .unwrap()
            .id();
        links.push(format!("?queue=default&job={id}"));
    }
    let worker = Worker::builder(queue).only_registered().register::<Order>();
    worker.build().unwrap().drain().await.unwrap();
    links
}

/// Checks that the marker is shown and found everywhere, or nowhere.
async fn check(dashboard: Dashboard, queue: &Queue, links: &[String], is_shown: bool) {
    let queue = queue.clone();
    let browser = Browser { queue, dashboard };
    for link in links {
        for text in [
            browser.see(link).await,
            browser.json(link).await.to_string(),
        ] {
            assert_eq!(text.contains(MARKER), is_shown, "{link}: {text}");
            assert!(text.contains("order"), "{link}: {text}");
        }
    }
    for search in ["marm", "payload.item%3Dmarmalade"] {
        let found = browser.json(&format!("?view=search&search={search}")).await;
        let counts = ["jobs", "dead_letters"].map(|list| found[list].as_array().unwrap().len());
        assert_eq!(counts, [usize::from(is_shown); 2], "{found}");
    }
}

#[tokio::test(start_paused = true)]
async fn encrypted_values_are_only_shown_and_searched_with_the_key() {
    let plain = Queue::new(MemoryDriver::default());
    let queue = plain.with_codec(Keys::new("k", [1; 32]));
    let links = fill(&queue).await;
    let dashboard = |queue| Dashboard::new(queue, Access::by(|_| Right::Read));
    check(dashboard(&queue), &queue, &links, true).await;
    check(dashboard(&queue).hide_payloads(), &queue, &links, false).await;
    check(dashboard(&plain), &plain, &links, false).await;
    let browser = Browser {
        dashboard: dashboard(&plain),
        queue: plain.clone(),
    };
    for link in &links[3..] {
        assert!(
            browser
                .see(link)
                .await
                .contains("missing key or codec `key.k."),
            "{link}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn the_setting_hides_plain_values_and_bodies_that_are_no_jobs() {
    let queue = Queue::new(MemoryDriver::default());
    let links = fill(&queue).await;
    let dashboard = Dashboard::new(&queue, Access::by(|_| Right::Read)).hide_payloads();
    check(dashboard.clone(), &queue, &links, false).await;

    let job = queue
        .enqueue_raw("odd", "1")
        .queue("odd")
        .into_new_job()
        .unwrap();
    let (link, body) = (
        format!("?queue=odd&job={}", job.id),
        format!("{MARKER:?}").into(),
    );
    queue
        .driver()
        .push(vec![NewJob { body, ..job }])
        .await
        .unwrap();
    let page = Browser { queue, dashboard }.see(&link).await;
    assert!(
        page.contains("not a job envelope") && !page.contains(MARKER),
        "{page}"
    );
}
