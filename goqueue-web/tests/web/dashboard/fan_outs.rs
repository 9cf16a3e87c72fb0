//! The pages of a workflow whose job has fanned out, and of the jobs of the fan-out.

use goqueue_core::{BatchState, Handler, Job, JobContext, JobError, JobResult, Workflow};
use serde::{Deserialize, Serialize};

use super::{work::has, *};
use crate::shop::{Task, fail, worker};

/// Fans out into eight parts, of which the first fails.
#[derive(Clone, Copy, Serialize, Deserialize)]
enum Split {
    Plain,
    /// No worker takes the last part.
    Unserved,
    /// Fails after it has added the parts.
    Failing,
}

impl Job for Split {
    const NAME: &'static str = "split";
}

impl Handler for Split {
    async fn handle(self, cx: JobContext) -> JobResult {
        let batch = cx.batch()?;
        batch.enqueue(fail("page <1> is torn")).await?;
        for _ in 0..6 {
            batch.enqueue(Task::Succeed).await?;
        }

        let queue = match self {
            Self::Unserved => "unserved",
            _ => "orders",
        };
        let last = cx.queue_handle().enqueue(Task::Succeed).queue(queue);
        batch.enqueue(last).await?;

        match self {
            Self::Failing => Err(JobError::permanent("no index")),
            _ => Ok(()),
        }
    }
}

async fn work(browser: &Browser, is_fixed: bool) {
    let worker = worker(&browser.queue, is_fixed).register::<Split>();
    worker.build().unwrap().drain().await.unwrap();
}

/// Runs a workflow, and returns it with the link to its page.
async fn run(browser: &Browser, split: Split) -> (Workflow, String) {
    let mut flow = browser.queue.workflow("scan");
    let first = flow.add("pages", split).id();
    flow.add("merge", Task::Succeed).after(first);
    let flow = flow.enqueue().await.unwrap();
    work(browser, false).await;

    let link = format!("?view=workflows&id={}", flow.id());
    (flow, link)
}

#[tokio::test(start_paused = true)]
async fn a_workflow_shows_its_dead_part() {
    let browser = Browser::open();
    let (_, link) = run(&browser, Split::Plain).await;

    let parts = browser.json(&link).await["jobs"][0]["undone"].take();
    let [part] = &parts.as_array().unwrap()[..] else {
        panic!("{parts}");
    };
    assert_eq!(part["why"], "It failed: page <1> is torn");

    let id = part["id"].as_str().unwrap();
    has(
        &browser.see(&link).await,
        &[
            &format!("job={id}\">{id}</a> in queue orders: It failed: page &lt;1&gt; is torn"),
            "<progress max=\"8\" value=\"7\">",
            "7 of 8 jobs of fan-outs succeeded",
        ],
    );
}

#[tokio::test(start_paused = true)]
async fn a_job_that_dies_after_fanning_out_shows_its_own_error_too() {
    let browser = Browser::open();
    let (_, link) = run(&browser, Split::Failing).await;

    has(
        &browser.see(&link).await,
        &["It failed: no index", "is torn"],
    );
    let parts = browser.json(&link).await["jobs"][0]["undone"].take();
    assert_eq!(parts.as_array().unwrap().len(), 1, "{parts}");
}

/// On the real clock, since the action compares it with the times of dead letters.
#[tokio::test]
async fn a_dead_part_is_shown_and_continued_while_another_is_pending() {
    let browser = Browser::open();
    let (flow, link) = run(&browser, Split::Unserved).await;
    assert_eq!(flow.status().await.unwrap().state, BatchState::Running);
    has(
        &browser.see(&link).await,
        &["is torn", "in queue unserved: ", ">Continue<"],
    );

    tokio::time::sleep(Duration::from_millis(10)).await;
    let form = [("batch", &*flow.id().to_string()), ("action", "continue")];
    let sent = browser.post(&link, &form).await.response;
    let next = sent.headers()["location"].to_str().unwrap();
    has(&browser.see(next).await, &["1 job run again"]);
    work(&browser, true).await;
    assert_eq!(flow.status().await.unwrap().fan_out.succeeded, 7);
}

#[tokio::test(start_paused = true)]
async fn a_packed_job_links_to_its_workflow() {
    let browser = Browser::open();
    let mut flow = browser.queue.workflow("scan");
    flow.add("merge", Task::Succeed);
    let packed = flow.into_job().unwrap();
    let id = packed.id().to_string();
    let job = browser.queue.enqueue(packed).await.unwrap().id();

    let link = format!("?queue=orders&job={job}");
    has(&browser.see(&link).await, &[&format!("id={id}\">{id}</a>")]);
    assert_eq!(browser.json(&link).await["job"]["batch"], id);
}

#[tokio::test(start_paused = true)]
async fn a_fan_out_has_one_count_and_its_parts_link_to_the_workflow() {
    let browser = Browser::open();
    let (flow, link) = run(&browser, Split::Plain).await;
    let id = flow.id().to_string();
    has(
        &browser.see(&link).await,
        &["fanned out into 8 jobs: 0 pending, 1 dead."],
    );

    let part = browser.json(&link).await["jobs"][0]["undone"][0]["id"].take();
    let link = format!("?queue=orders&job={}", part.as_str().unwrap());
    has(&browser.see(&link).await, &[&format!("id={id}\">{id}</a>")]);
    assert_eq!(browser.json(&link).await["batch"], id);
}
