//! The page of a job, from its first failure to its output.

use tokio::time::sleep;

use super::{retries::says, *};
use crate::render::start;

/// Returns a page that shows the hostile text as text, and no secret.
async fn safe(browser: &Browser, link: &str) -> (String, Value) {
    sleep(Duration::from_secs(2)).await;
    let (page, json) = (browser.see(link).await, browser.json(link).await);
    says(&page, "&lt;script&gt;alert");
    for text in ["<script>alert", "\" onmouseover", "\u{202e}", "hunter2"] {
        assert!(!page.contains(text), "{link}: {page}");
    }
    assert!(!json.to_string().contains("hunter2"), "{json}");
    (page, json)
}

#[tokio::test(start_paused = true)]
async fn errors_progress_and_output_are_shown_as_text_without_secrets() {
    let browser = Browser::open();
    let (id, step) = start(&browser.queue, 2).await;
    let link = format!("?queue=default&job={id}");
    for list in [
        "?view=retries",
        "?view=search&search=%3Cscript%3Ealert",
        "?queue=default&state=retrying",
    ] {
        assert_eq!(safe(&browser, list).await.1["jobs"][0]["id"], json!(id));
    }
    assert_eq!(
        browser.json("?view=search&search=hunter2").await["jobs"],
        json!([])
    );
    for attempt in [1, 2] {
        says(
            &safe(&browser, &link).await.0,
            &format!("Attempt {attempt}"),
        );
        browser.queue.run_now("default", &[id]).await.unwrap();
    }
    for done in [1, 2] {
        let (page, json) = safe(&browser, &link).await;
        assert!(json["progress"]["done"] == done && !page.contains("Run now"));
        step.notify_one();
    }
    let (page, json) = safe(&browser, &link).await;
    for text in [
        "<h1>render",
        "12345678901234567890",
        "failure 1",
        "failure 2",
    ] {
        says(&page, text);
    }
    assert!(json["output"]["token"] == "•••" && !page.contains("data-live"));
    assert!(
        browser
            .get(&format!("?view=search&search={id}"))
            .await
            .links()
            .contains(&link)
    );
}

#[tokio::test(start_paused = true)]
async fn a_dead_letter_has_its_earlier_errors() {
    let browser = Browser::open();
    let (id, _) = start(&browser.queue, 3).await;
    for _ in 0..2 {
        sleep(Duration::from_secs(1)).await;
        browser.queue.run_now("default", &[id]).await.unwrap();
    }
    let (page, json) = safe(&browser, &format!("?queue=default&job={id}")).await;
    let places = [3, 1, 2].map(|attempt| page.find(&format!("failure {attempt}")).unwrap());
    assert!(places.is_sorted() && json["errors"][1]["attempt"] == 2);
    safe(&browser, "?view=search&search=failure").await;
}
