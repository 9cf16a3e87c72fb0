//! What only a browser can do: the script of the dashboard, and its layout.

#![expect(
    clippy::unwrap_used,
    reason = "all of this is test code, the helpers as well"
)]

pub(crate) mod journeys;

use std::time::Duration;

use axum::Router;
use fantoccini::{Client, ClientBuilder, Locator, elements::Element};
use goqueue_core::{
    Queue, QueueName,
    dead_letter::DeadReason,
    driver::{ClaimRequest, QueueShare, Settlement, Verdict},
};
use goqueue_memory::MemoryDriver;
use goqueue_web::{Access, Dashboard, Right};
use hyper_util::client::legacy::connect::HttpConnector;
use serde_json::{Value, json};
use tokio::{net::TcpListener, time::sleep};

/// Serves a dashboard under `/jobs`, and opens it in a browser of this width.
pub(crate) async fn open(queue: &Queue, width: u32) -> Client {
    let dashboard = Dashboard::new(queue, Access::by(|_| Right::Change));
    let app = Router::new().nest_service("/jobs", dashboard);
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(axum::serve(listener, app).into_future());

    let driver = std::env::var("GOQUEUE_TEST_CHROMIUM_URL").expect(
        "GOQUEUE_TEST_CHROMIUM_URL is not set: `cargo xtask test --extended` starts the browser",
    );
    let options = json!({ "args": [
        "--headless=new", "--no-sandbox", "--disable-dev-shm-usage", format!("--window-size={width},800"),
    ] });
    let capabilities = [("goog:chromeOptions".to_owned(), options)];
    let mut builder = ClientBuilder::new(HttpConnector::new());
    builder.capabilities(capabilities.into_iter().collect());
    let client = builder.connect(&driver).await.unwrap();
    load(&client, &format!("http://{address}/jobs")).await;
    client
}

/// Opens a page, and waits until it has loaded. ChromeDriver sometimes answers before that.
pub(crate) async fn load(client: &Client, link: &str) {
    until(client, "return window.left = true").await;
    client.goto(link).await.unwrap();
    until(
        client,
        "return !window.left && document.readyState === 'complete'",
    )
    .await;
}

/// Returns an element of a page that has loaded. If there is none, the failure shows the page.
pub(crate) async fn find(client: &Client, locator: Locator<'_>) -> Element {
    match client.find(locator).await {
        Ok(element) => element,
        Err(error) => panic!("{error}\n{}", client.source().await.unwrap()),
    }
}

/// Runs a script until it returns true.
pub(crate) async fn until(client: &Client, script: &str) {
    for _ in 0..600 {
        // Fails while a page is loading.
        if let Ok(Value::Bool(true)) = client.execute(script, Vec::new()).await {
            return;
        }
        sleep(Duration::from_millis(100)).await;
    }
    panic!("never true: {script}\n{}", client.source().await.unwrap());
}

async fn enqueue(queue: &Queue, jobs: u64) {
    for n in 0..jobs {
        queue
            .enqueue_raw("mail.welcome", json!(n))
            .queue("mail")
            .await
            .unwrap();
    }
}

#[tokio::test]
async fn chromium_refreshes_numbers_and_moves_no_row() {
    let queue = Queue::new(MemoryDriver::default());
    enqueue(&queue, 2).await;
    let client = open(&queue, 360).await;
    // The policy of the page allows its own style and script.
    until(
        &client,
        "return getComputedStyle(document.querySelector('nav')).display === 'flex'",
    )
    .await;
    let ready = "document.querySelector('[data-queue=mail][data-count=ready]')";
    until(
        &client,
        &format!("{ready}.closest('tr').same = true; return {ready}.textContent === '2'"),
    )
    .await;
    enqueue(&queue, 1_500).await;
    until(
        &client,
        &format!("return {ready}.textContent === '1,502' && {ready}.closest('tr').same"),
    )
    .await;
    let fits = "return document.scrollingElement.scrollWidth <= innerWidth";
    until(&client, fits).await;
    queue.close().await.unwrap();
    until(&client, "return !document.getElementById('notice').hidden").await;
    client.close().await.unwrap();
}

#[tokio::test]
async fn chromium_runs_a_cause_again_with_two_keys() {
    let queue = Queue::new(MemoryDriver::default());
    enqueue(&queue, 1_200).await;
    let mail = QueueName::new("mail").unwrap();
    let share = QueueShare::new(mail.clone(), 1_200);
    let claim = ClaimRequest::new(vec![share], Duration::from_secs(60));
    let jobs = queue.driver().claim(claim).await.unwrap().remove(0).jobs;
    let dead = jobs.into_iter().map(|job| Settlement {
        lease: job.lease,
        verdict: Verdict::Dead {
            reason: DeadReason::Exhausted,
            error: "connection refused".into(),
        },
    });
    queue.driver().settle(dead.collect()).await.unwrap();

    let client = open(&queue, 1_280).await;
    let failures = Locator::LinkText("Failures 1,200");
    find(&client, failures).await.click().await.unwrap();
    until(
        &client,
        "return document.querySelector('time').textContent.includes('+')",
    )
    .await;
    let page = find(&client, Locator::Css("body")).await;
    page.send_keys("jr").await.unwrap();
    // The script sends the form of each step.
    until(
        &client,
        "return document.body.textContent.includes('1,200 jobs run again')",
    )
    .await;
    let stats = queue.inspect().unwrap().stats(&mail).await.unwrap();
    assert_eq!((stats.ready, stats.dead), (1_200, 0));
    client.close().await.unwrap();
}
