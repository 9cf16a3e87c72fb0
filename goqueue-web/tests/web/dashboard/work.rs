//! The pages of the history, batches, workflows and limits.

use goqueue_core::{BatchState, limit::Limit};

use super::*;
use crate::shop::{Task, fail, hostile, import, order, work, worker};

#[track_caller]
pub(super) fn has(page: &str, texts: &[&str]) {
    for text in texts {
        assert!(page.contains(text), "no `{text}` in {page}");
    }
}

impl Browser {
    /// Presses a button of a batch or workflow, and returns the page that follows.
    async fn press(&self, id: &str, fields: &[(&str, &str)]) -> String {
        let form = [&[("batch", id)], fields].concat();
        let page = self.post(&format!("?view=batches&id={id}"), &form).await;
        match page.response.headers().get(header::LOCATION) {
            Some(link) => self.see(link.to_str().unwrap()).await,
            None => page.text,
        }
    }
}

#[tokio::test(start_paused = true)]
async fn finished_jobs_leave_a_history() {
    let browser = Browser::open();
    has(
        &browser.see("?view=history").await,
        &["0 runs in the last hour"],
    );
    let jobs = [Task::Succeed, Task::Succeed, Task::Succeed, fail("x")];
    browser.queue.enqueue_all(jobs).await.unwrap();
    work(&browser.queue, false).await;
    let link = "?view=history&period=month&of=orders&name=shop.task";
    let page = browser.see(link).await;
    has(
        &page,
        &[
            "4 runs of",
            "1 failed (25.0%)",
            "Failures: dead 1, retried 0",
            "Duration: median",
        ],
    );
    // Three quarters of the height, and the last quarter on top.
    has(&page, &[" 100.0v-75.0h8", " 25.0v-25.0h8"]);
    assert_eq!(browser.json(link).await["jobs"][0]["runs"]["succeeded"], 3);
    for link in ["?", "?queue=orders"] {
        has(&browser.see(link).await, &["Runs: succeeded 3, failed 1"]);
    }
    assert!(!browser.see("?queue=other").await.contains("Runs:"));
}

#[tokio::test(start_paused = true)]
async fn a_failed_workflow_is_continued() {
    let browser = Browser::open();
    let flow = order(&browser.queue, "charge", fail("card declined")).await;
    order(&browser.queue, "another", fail("card declined")).await;
    let (id, again) = (flow.id().to_string(), [("action", "continue")]);
    let link = format!("?view=workflows&id={id}");
    has(
        &browser.see(&link).await,
        &[
            "failed: card declined",
            "node dead",
            "node skipped",
            ">Continue<",
        ],
    );
    assert_eq!(browser.json(&link).await["jobs"][1]["state"], "dead");
    has(&browser.press(&id, &again).await, &["1 job run again"]);
    has(&browser.press(&id, &again).await, &["No job was run again"]);
    work(&browser.queue, true).await;
    assert_eq!(flow.status().await.unwrap().state, BatchState::Succeeded);
    assert_eq!(browser.dead("orders").await, 1);
    assert!(!browser.see(&link).await.contains("data-live"));
}

/// On the real clock, since the action compares it with the times of dead letters.
#[tokio::test]
async fn only_the_members_of_a_batch_run_again() {
    let browser = Browser::open();
    // These counts know of no dead letter.
    browser.see("?").await;
    browser.queue.enqueue(fail("no member")).await.unwrap();
    let flow = order(&browser.queue, "split", Task::Split).await;
    let batch = import(&browser.queue, "import").await;
    tokio::time::sleep(Duration::from_millis(10)).await;
    for (id, left) in [(flow.id(), 2), (batch.id(), 1)] {
        let page = browser
            .press(&id.to_string(), &[("action", "continue")])
            .await;
        has(&page, &["1 job run again"]);
        assert_eq!(browser.dead("orders").await, left);
    }
    work(&browser.queue, true).await;
    assert_eq!(flow.status().await.unwrap().state, BatchState::Succeeded);
    assert_eq!(batch.status().await.unwrap().succeeded, 2);

    // The form of a further step names the batch too.
    browser.fail("a", "a", Value::Null, "no member").await;
    let members = (0..1_500).map(|_| fail("member"));
    let batch = browser.queue.batch("large").enqueue_all(members).await;
    let id = batch.unwrap().id().to_string();
    work(&browser.queue, false).await;
    let page = browser.press(&id, &[("action", "continue")]).await;
    has(
        &page,
        &["data-next", &format!("name=\"member_of\" value=\"{id}\"")],
    );
}

#[tokio::test(start_paused = true)]
async fn a_batch_shows_its_progress_and_asks_before_it_is_cancelled() {
    let browser = Browser::open();
    let batch = import(&browser.queue, "import").await;
    let (id, minute) = (batch.id().to_string(), Duration::from_secs(60));
    has(
        &browser.see("?view=batches").await,
        &[&id, "2 of 3", "33.33%"],
    );
    has(
        &browser.press(&id, &[("action", "cancel")]).await,
        &["Cancel 1 job?"],
    );
    assert!(batch.wait(minute).await.is_err());
    let confirmed = [("action", "cancel"), ("confirmed", "yes")];
    has(&browser.press(&id, &confirmed).await, &["Cancelled."]);
    assert_eq!(
        batch.wait(minute).await.unwrap().state,
        BatchState::Cancelled
    );
}

#[tokio::test(start_paused = true)]
async fn a_limit_shows_who_holds_it() {
    let browser = Browser::open();
    let (queue, link) = (&browser.queue, "?view=limits");
    has(&browser.see(link).await, &["No limit is set"]);
    let limit = Limit::new(["orders"]).concurrency(2);
    queue.set_limit("stripe", limit).await.unwrap();
    has(&browser.see(link).await, &["stripe", "open", "0 of 2"]);
    queue.enqueue_all((0..3).map(|_| Task::Hold)).await.unwrap();
    tokio::spawn(worker(queue, false).concurrency(8).build().unwrap().run());
    tokio::time::sleep(Duration::from_secs(10)).await;
    let process = format!("process {}", std::process::id());
    has(&browser.see(link).await, &["full", "2 of 2", &process]);
    assert_eq!(browser.json(link).await["limits"][0]["permits"], 2);
    queue
        .hold_limit("stripe", Duration::from_secs(60))
        .await
        .unwrap();
    has(&browser.see(link).await, &["⊘ held"]);
}

#[tokio::test(start_paused = true)]
async fn a_queue_that_waits_for_a_limit_links_to_it() {
    let browser = Browser::open();
    let limit = Limit::new(["orders"]).rate("1/1h".parse().unwrap());
    browser.queue.set_limit("stripe", limit).await.unwrap();
    let jobs = [Task::Succeed, Task::Succeed];
    browser.queue.enqueue_all(jobs).await.unwrap();
    tokio::spawn(worker(&browser.queue, false).build().unwrap().run());
    tokio::time::sleep(Duration::from_secs(70)).await;
    has(
        &browser.see("?").await,
        &["1 waiting for <a href=\"?view=limits\">a limit"],
    );
}

#[tokio::test(start_paused = true)]
async fn long_lists_and_large_workflows_are_bounded() {
    let browser = Browser::open();
    for jobs in [0; 25].into_iter().chain([201]) {
        let mut flow = browser.queue.workflow("w");
        (0..jobs).for_each(|n| _ = flow.add(n.to_string(), Task::Succeed));
        let id = flow.enqueue().await.unwrap().id();
        let page = browser.see(&format!("?view=workflows&id={id}")).await;
        has(
            &page,
            if jobs == 0 {
                &["0 of 0"]
            } else {
                &["not drawn", "200 of 201 jobs"]
            },
        );
    }
    let links = browser.get("?view=workflows").await.links();
    let older = browser
        .json(links.iter().find(|link| link.contains("after=")).unwrap())
        .await;
    assert_eq!(older["workflows"].as_array().unwrap().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn names_are_text_and_their_links_work() {
    let browser = Browser::new(Access::by(|_| Right::Read));
    let mut links = BTreeSet::new();
    for link in hostile(&browser.queue).await {
        let page = browser.get(&link).await;
        has(&page.text, &["&lt;img"]);
        for text in [
            "<img",
            "\" onmouseover",
            "\u{202e}",
            "hunter2",
            "method=\"post\"",
            "NaN",
        ] {
            assert!(!page.text.contains(text), "{link}: {}", page.text);
        }
        links.extend(page.links());
    }
    for link in links {
        browser.see(&link).await;
    }
}

#[tokio::test(start_paused = true)]
async fn invalid_links_say_what_is_wrong() {
    let browser = Browser::open();
    for (link, status, text) in [
        ("?view=history&period=year", 400, "`hour`, `day` or `month`"),
        ("?view=history&of=a/b", 400, "queue name"),
        ("?view=batches&id=7", 400, "a UUID"),
        (
            &format!("?view=workflows&id={}", JobId::new()),
            404,
            "no batch or workflow",
        ),
    ] {
        let page = browser.get(link).await;
        assert_eq!(page.response.status(), status, "{link}");
        has(&page.text, &[text]);
    }
}

#[tokio::test(start_paused = true)]
async fn text_has_enough_contrast_in_light_and_dark() {
    let style = Browser::open().see("?file=style").await;
    // As WCAG defines it, with the 0.05 of its ratio.
    let luminance = |name: &str, scheme: usize| {
        let (_, both) = style
            .split_once(&format!("--{name}: light-dark(#"))
            .unwrap();
        let colour = u32::from_str_radix(&both.split('#').nth(scheme).unwrap()[..6], 16);
        let linear = |byte: u8| ((f64::from(byte) / 255.0 + 0.055) / 1.055).powf(2.4);
        let [_, red, green, blue] = colour.unwrap().to_be_bytes().map(linear);
        0.2126 * red + 0.7152 * green + 0.0722 * blue + 0.05
    };
    for text in ["text", "faint", "link", "good", "warn", "bad"] {
        for (ground, scheme) in [("sheet", 0), ("sheet", 1), ("shade", 0), ("shade", 1)] {
            let ratio = luminance(text, scheme) / luminance(ground, scheme);
            assert!(ratio.max(1.0 / ratio) >= 4.5, "{text} on {ground}: {ratio}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_incomplete_batch_shows_as_such() {
    let browser = Browser::open();
    let invalid = browser.queue.enqueue(Task::Succeed).queue("no name");
    let batch = browser.queue.batch("import").key("import:7");
    batch.enqueue_all([invalid]).await.unwrap_err();
    let batch = browser.queue.batch_by_key("import:7").await.unwrap();
    let link = format!("?view=batches&id={}", batch.unwrap().id());
    has(&browser.see("?view=batches").await, &[" incomplete<"]);
    has(
        &browser.see(&link).await,
        &["It is incomplete", "import:7", "Cancel batch"],
    );
    assert_eq!(browser.json(&link).await["incomplete"], true);
}
