//! The four incidents of the runbook, in a browser on a screen of 390 pixels.

#![expect(
    clippy::unwrap_used,
    reason = "all of this is test code, the helpers as well"
)]

#[path = "../../../../goqueue-cli/tests/cli/incidents.rs"]
mod shop;

use fantoccini::Locator;
use goqueue_core::{self as api, BatchState, Config, JobId, Queue, QueueName};
use goqueue_web::Access;

use self::shop::{FLOOD, work};
use crate::browser::{
    find,
    journeys::{PATIENT, Visit, phone},
};

/// Returns the number of waiting jobs of a queue, and of its dead letters.
async fn counts(queue: &Queue, name: &str) -> (u64, u64) {
    let name = QueueName::new(name).unwrap();
    let stats = queue.inspect().unwrap().stats(&name).await.unwrap();
    (stats.ready + stats.scheduled, stats.dead)
}

impl Visit {
    async fn of_shop() -> Self {
        let folder = format!("{}/web-{}", env!("CARGO_TARGET_TMPDIR"), JobId::new());
        std::fs::create_dir_all(&folder).unwrap();
        let settings =
            format!("driver = 'sqlite://{folder}/jobs.db'\nfinished.keep = '7d'\n{PATIENT}");
        let queue = Queue::connect(&Config::from_toml(&settings).unwrap()).await;
        let (queue, client) = (queue.unwrap(), phone().await);
        Self { queue, client }
    }

    /// Types into a field, presses Enter, and waits for a text.
    async fn enter(&self, field: &str, text: &str, then: &str) {
        let field = find(&self.client, Locator::Css(&format!("input[name={field}]"))).await;
        field.send_keys(&format!("{text}\u{e007}")).await.unwrap();
        self.see(then).await;
        self.holds(then, 0).await;
    }

    async fn lacks(&self, text: &str) {
        let page = self.value("document.querySelector('main').innerText").await;
        assert!(!page.as_str().unwrap().contains(text), "{text}: {page}");
    }

    async fn leave(self) {
        self.client.close().await.unwrap();
        self.queue.close().await.unwrap();
        let file = self
            .queue
            .config()
            .driver
            .to_string()
            .replace("sqlite://", "");
        std::fs::remove_dir_all(std::path::Path::new(&file).parent().unwrap()).unwrap();
    }
}

#[tokio::test]
async fn chromium_retries_one_customer_after_a_bad_deploy_that_has_killed_children() {
    let visit = Visit::of_shop().await;
    shop::bad_deploy(&visit.queue).await;
    visit.open(Access::unguarded()).await;
    visit
        .click("6 jobs died in the last hour", "unknown field `zip`")
        .await;
    visit.enter("search", "customer:7", "Found 4 jobs").await;
    visit
        .click("Run all dead matches again", "Run 4 dead letters again?")
        .await;
    for text in ["order.fulfil", "parcel.send", "customer:7"] {
        visit.see(text).await;
    }
    visit.lacks("customer:71").await;
    visit
        .click("Run 4 dead letters again", "4 jobs run again")
        .await;
    work(&visit.queue, false).await;
    for name in ["orders", "shipping"] {
        assert_eq!(counts(&visit.queue, name).await, (0, 1));
    }
    let ended = visit
        .queue
        .finished()
        .tag("customer:7")
        .await
        .unwrap()
        .items;
    assert!(ended.len() == 4 && ended.iter().all(|job| job.outcome.as_str() == "succeeded"));
    visit.leave().await;
}

#[tokio::test]
async fn chromium_cancels_the_jobs_of_a_tenant_that_floods() {
    let visit = Visit::of_shop().await;
    shop::flood(&visit.queue).await;
    visit.open(Access::unguarded()).await;
    let rows = "new Set([...document.querySelectorAll('nav a')].map((tab) => tab.offsetTop)).size";
    assert_eq!(visit.value(rows).await, 1);
    visit.click("Groups", "acme-eu").await;
    visit.click("Hold", "held for").await;
    visit.click("acme", "Its jobs").await;
    visit.click("Its jobs", "Cancel all matches").await;
    visit
        .click("Cancel all matches", "Cancel 1,200 jobs?")
        .await;
    visit.see("tenant:acme").await;
    visit.lacks("acme-eu").await;
    assert_eq!(counts(&visit.queue, "exports").await, (FLOOD + 3, 0));
    visit
        .click("Cancel 1,200 jobs", "1,200 jobs cancelled")
        .await;
    assert_eq!(counts(&visit.queue, "exports").await, (3, 0));
    let other = visit.queue.group("exports", "acme-eu").await.unwrap();
    assert_eq!((other.jobs(), other.hold), (3, None));
    visit.leave().await;
}

#[tokio::test]
async fn chromium_finds_a_stuck_workflow_and_sends_its_signal() {
    let visit = Visit::of_shop().await;
    let [own, other] = shop::stuck_workflows(&visit.queue).await;
    visit.open(Access::unguarded()).await;
    visit.click("Workflows", "customer:71").await;
    visit.click("running", "--state running").await;
    visit.enter("tag", "customer:7", "--tag customer:7").await;
    visit.lacks("customer:71").await;
    visit
        .click(
            "monthly invoice",
            "It waits for the signal `reviewed:7` until",
        )
        .await;
    visit.see("It waits for review.").await;
    visit
        .enter("search", "reviewed:7", "Jobs that wait for")
        .await;
    assert_eq!(visit.count("tr:has([data-label='Times out'])").await, 1);
    visit.click("invoice.step", "Send signal").await;
    visit.enter("value", "true", "received").await;
    work(&visit.queue, false).await;
    assert_eq!(own.status().await.unwrap().state, BatchState::Succeeded);
    assert_eq!(other.status().await.unwrap().pending, 2);
    visit.leave().await;
}

#[tokio::test]
async fn chromium_tells_what_happened_to_an_order_until_it_is_erased() {
    let visit = Visit::of_shop().await;
    shop::finished_orders(&visit.queue).await;
    visit.open(Access::unguarded()).await;
    visit.enter("search", "order:4711", "Found 2 jobs").await;
    visit
        .click("order.fulfil", "succeeded after 2 attempts")
        .await;
    let titles = "[...document.querySelectorAll('.timeline p > span')].map((one) => one.innerText.split(' after ')[0])";
    let expected = [
        "Enqueued",
        "Attempt 1 failed",
        "Step charge done",
        "Signal approved:4711 received",
        "Child ship succeeded",
        "Attempt 2 succeeded",
    ];
    assert_eq!(visit.value(titles).await, serde_json::json!(expected));
    assert_eq!(visit.count(".timeline time").await, expected.len());
    visit.see(r#"{"by":"sales"}"#).await;
    visit.holds("the order", 0).await;

    visit.queue.erase("customer:7").await.unwrap();
    visit.click("customer:7", "Found 0 jobs").await;
    visit.open(Access::unguarded()).await;
    visit.enter("search", "order:47110", "Found 2 jobs").await;
    visit.leave().await;
}
