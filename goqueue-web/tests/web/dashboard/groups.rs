//! The page of groups, and what other pages say about blocked jobs.

use goqueue_core::JobId;
use goqueue_web::{Access, Right};

use super::Browser;

const HOSTILE: &str = "<script>alert(1)</script>\"'&`x\u{202e}";

/// Enqueues five jobs in a group with two places, and returns the last.
async fn fill(browser: &Browser) -> JobId {
    let mut ids = Vec::new();
    for _ in 0..5 {
        let job = browser
            .queue
            .enqueue_raw("import.row", "{}")
            .queue("imports");
        ids.push(job.group(HOSTILE).group_concurrency(2).await.unwrap().id());
    }
    ids[4]
}

#[tokio::test]
async fn a_blocked_job_leads_to_its_group_which_is_held_and_resumed() {
    let browser = Browser::open();
    let job = format!("?queue=imports&job={}", fill(&browser).await);
    assert!(browser.see("?").await.contains("3 waiting for <a"));
    assert!(browser.see("?queue=imports").await.contains("2 can start"));
    let page = browser.get(&job).await;
    assert!(page.text.contains("has no free place"), "{}", page.text);
    let links = page.links();
    let group = links.iter().find(|link| link.contains("&group=")).unwrap();
    assert_eq!(browser.json(group).await["blocked"], 3);

    let form = |action, time| {
        [
            ("queue", "imports"),
            ("group", HOSTILE),
            ("action", action),
            ("for", time),
        ]
    };
    for time in ["soon", "0s"] {
        let refused = browser.post(group, &form("hold-group", time)).await;
        assert_eq!(refused.response.status(), 400, "{}", refused.text);
    }
    browser.post(group, &form("hold-group", "1h")).await;
    assert!(browser.json("?view=groups").await["groups"][0]["hold"]["until"].is_u64());
    browser.post(group, &form("hold-group", "")).await;
    let shown = browser.json(&job).await;
    assert_eq!(shown["group"], HOSTILE);
    assert_eq!(shown["reasons"][0]["reason"], "group_held");
    for link in [&job, group, "?view=groups", "?view=groups&in=imports"] {
        let text = browser.see(link).await;
        assert!(
            text.contains("&lt;script&gt;alert(1)") && !text.contains("<script>"),
            "{text}"
        );
        assert!(
            text.contains("until resumed") || text.contains("until it is resumed"),
            "{text}"
        );
        // Only the value that a form sends back has the character that turns the text around.
        let forms = text.matches("name=\"group\" value=").count();
        assert_eq!(text.matches('\u{202e}').count(), forms, "{text}");
    }
    browser.post(group, &form("resume-group", "")).await;
    assert!(browser.json(group).await["hold"].is_null());
}

#[tokio::test]
async fn a_reader_sees_groups_and_cannot_hold_them() {
    let browser = Browser::new(Access::by(|_| Right::Read));
    fill(&browser).await;
    let text = browser.see("?view=groups").await;
    assert!(
        text.contains("2 of 2") && !text.contains("hold-group"),
        "{text}"
    );
    let form = [
        ("queue", "imports"),
        ("group", "a"),
        ("action", "hold-group"),
    ];
    assert_eq!(
        browser.post("?view=groups", &form).await.response.status(),
        403
    );
    assert_eq!(
        browser.queue.group("imports", "a").await.unwrap().hold,
        None
    );
}

#[tokio::test]
async fn the_jobs_of_a_group_wait_for_the_limit_that_holds_back_its_first_ones() {
    let browser = Browser::open();
    fill(&browser).await;
    let limit = goqueue_core::limit::Limit::new(["imports"]).concurrency(1);
    browser.queue.set_limit("provider", limit).await.unwrap();

    let page = browser.see("?").await;
    assert!(
        page.contains(r#"4 waiting for <a href="?view=limits">"#),
        "{page}"
    );
    assert!(!page.contains("a group"), "{page}");
}
