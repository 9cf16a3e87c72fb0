//! The page of a job in a browser, from its first failure to its output.

use std::time::Duration;

use fantoccini::Locator;
use goqueue_core::Queue;
use goqueue_memory::MemoryDriver;

use crate::{
    browser::{find, load, open, until},
    render::start,
};

#[tokio::test]
async fn chromium_runs_a_retry_now_follows_it_and_cancels_the_rest() {
    let queue = Queue::new(MemoryDriver::default());
    for _ in 0..501 {
        queue
            .enqueue_raw("later", "1")
            .queue("mail")
            .delay(Duration::from_secs(1800))
            .await
            .unwrap();
    }
    let (id, step) = start(&queue, 1).await;
    let client = open(&queue, 390).await;
    let shows = async |text: &str| {
        let script = format!(
            "return document.readyState === 'complete' && document.body.textContent.includes('{text}')"
        );
        until(&client, &script).await;
    };
    let find = async |css| find(&client, Locator::Css(css)).await;
    load(&client, &format!("?queue=default&job={id}")).await;
    shows("is due in").await;
    load(&client, "?view=retries").await;
    shows("<script>alert(1)").await;
    find("body").await.send_keys("jr").await.unwrap();
    shows("1 job made due now").await;

    load(&client, "?view=search").await;
    find("main [type=search]")
        .await
        .send_keys(&format!("{id}\n"))
        .await
        .unwrap();
    shows("Found 1 job.").await;
    find("[data-row] a").await.click().await.unwrap();
    shows("Attempt 1").await;
    until(&client, "return window.same = true").await;
    for done in [1, 2] {
        until(
            &client,
            &format!("return document.querySelector('progress').value === {done}"),
        )
        .await;
        step.notify_one();
    }
    shows("12345678901234567890").await;
    let is_whole =
        "return window.same && !document.querySelector('[data-live], main script, [onmouseover]')
        && document.scrollingElement.scrollWidth <= innerWidth";
    until(&client, is_whole).await;

    // A scan that runs out of time offers the start of the list, and says so.
    let mut left = 501;
    while left > 0 {
        load(&client, "?queue=mail&state=scheduled").await;
        find("[value=cancel-all]").await.click().await.unwrap();
        shows("This cannot be undone").await;
        let button = find("main button").await;
        let label = button.text().await.unwrap();
        shows(&format!("{label}?")).await;
        let jobs = label.strip_prefix("Cancel ").unwrap();
        left -= jobs.split(' ').next().unwrap().parse::<u32>().unwrap();
        let page = client.source().await.unwrap();
        assert_eq!(page.contains("The list may have more"), left > 0);
        button.click().await.unwrap();
        shows(&format!("{jobs} cancelled")).await;
    }
    client.close().await.unwrap();
}
