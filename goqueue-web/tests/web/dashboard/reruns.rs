//! The result of a workflow, and its rerun.

use std::time::Duration;

use goqueue_core::{Job, JobContext, JobError, Worker, driver::PageRequest};
use serde::{Deserialize, Serialize};

use super::*;

#[derive(Serialize, Deserialize)]
struct Ask;

impl Job for Ask {
    const NAME: &'static str = "ask";
}

#[tokio::test(start_paused = true)]
async fn a_failed_workflow_is_run_again_and_shows_its_result() {
    let browser = Browser::open();
    let mut config = browser.queue.config().clone();
    config.finished.keep = Some(Duration::from_secs(3600));
    let queue = browser.queue.with_config(config);
    let work = async |is_fixed: bool| {
        let handle = async move |_: Ask, cx: JobContext| match is_fixed {
            true => cx.output(&"seven <words>"),
            false => Err(JobError::permanent("no model")),
        };
        let worker = Worker::builder(&queue).only_registered().handle(handle);
        worker.build().unwrap().drain().await.unwrap();
    };
    let page = |id: &str| format!("?view=workflows&id={id}");
    let all = async || queue.workflows(PageRequest::first(9)).await.unwrap().items;

    let mut flow = queue.workflow("summary");
    flow.wire("ask", |_| Ask);
    let id = flow.enqueue().await.unwrap().id().to_string();
    assert!(!browser.see(&page(&id)).await.contains("Run again from"));
    work(false).await;
    let failed = browser.see(&page(&id)).await;
    assert!(failed.contains("is dead: no model") && failed.contains("Run again from"));

    let mut form = vec![("batch", &*id), ("action", "rerun"), ("from", "ask")];
    browser.post(&page(&id), &form).await;
    assert_eq!(all().await.len(), 1);
    form.push(("confirmed", "yes"));
    browser.post(&page(&id), &form).await;

    work(true).await;
    let done = browser.see(&page(&all().await[0].id.to_string())).await;
    assert!(done.contains("<h2>Outputs</h2>") && done.contains("seven &lt;words&gt;"));
}
