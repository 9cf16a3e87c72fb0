//! The outputs of a fan-out are complete, or an error says why they are not.

use futures_util::TryStreamExt;
use goqueue_core::{JobError, queue::Enqueue, workflow::WorkflowBuilder};

use super::*;

/// Declares one build's form of a part, which outputs 10.
macro_rules! part {
    ($type:ident { $($field:ident),* }, $name:literal, $aliases:expr, $queue:literal) => {
        #[derive(Serialize, Deserialize)]
        struct $type { $($field: u64),* }

        impl Job for $type {
            const NAME: &'static str = $name;
            const ALIASES: &'static [&'static str] = &$aliases;
            const QUEUE: &'static str = $queue;
        }
    };
}

part!(Page { page }, "page", [], "default");
part!(WithField { page, dpi }, "page", [], "default");
part!(InOtherQueue { page }, "page", [], "pages");
part!(WithRenamedField { number }, "page", [], "default");
part!(Scan { page }, "scan", [], "default");
part!(Renamed { page }, "read", ["scan"], "default");

/// A build whose payloads lack the field `dpi`, which the first build has declared too.
#[derive(Serialize, Deserialize)]
struct Sparse {
    page: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    dpi: Option<u64>,
    colours: u64,
}

impl Job for Sparse {
    const NAME: &'static str = "page";
}

#[derive(Serialize, Deserialize)]
struct FirstSparse {
    page: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    dpi: Option<u64>,
}

impl Job for FirstSparse {
    const NAME: &'static str = "page";
}

/// Runs any of the forms.
#[derive(Serialize, Deserialize)]
struct AnyPart<const IS_SCAN: bool> {}

impl<const IS_SCAN: bool> Job for AnyPart<IS_SCAN> {
    const NAME: &'static str = if IS_SCAN { "read" } else { "page" };
    const ALIASES: &'static [&'static str] = if IS_SCAN { &["scan"] } else { &[] };
}

impl<const IS_SCAN: bool> Handler for AnyPart<IS_SCAN> {
    async fn handle(self, cx: JobContext) -> JobResult {
        cx.output(&10)
    }
}

async fn sum(cx: &JobContext) -> JobResult {
    let outputs: Vec<u64> = cx.outputs_of::<u64>("split").try_collect().await?;
    cx.state::<App>()?
        .note(&format!("={}", outputs.iter().sum::<u64>()));
    Ok(())
}

fn split_and_sum(app: &App, split: &str) -> WorkflowBuilder {
    let mut flow = app.queue.workflow("w");
    let split = flow.add("split", tag(split)).max_attempts(3).id();
    flow.add("sum", tag("sum")).after(split);
    flow
}

async fn run(app: &App) {
    let worker = app.worker(&app.queue).register::<AnyPart<true>>();
    let worker = worker.register::<AnyPart<false>>().queue("default", 1);
    let ran = app.test.run_for_with(10 * MINUTE, worker.queue("pages", 1));
    ran.await.unwrap();
}

/// Returns a part as the first attempt, or the build after a deploy, adds it.
fn part(queue: &Queue, change: &str, is_first: bool, page: u64) -> Enqueue {
    match (change, is_first) {
        ("name", true) => queue.enqueue(Scan { page }),
        ("sparse", true) => queue.enqueue(FirstSparse { page, dpi: None }),
        ("sparse", _) => queue.enqueue(Sparse {
            page,
            dpi: None,
            colours: 2,
        }),
        (_, true) => queue.enqueue(Page { page }),
        ("name", _) => queue.enqueue(Renamed { page }),
        ("new field", _) => queue.enqueue(WithField { page, dpi: 300 }),
        ("queue", _) => queue.enqueue(InOtherQueue { page }),
        ("renamed field", _) => queue.enqueue(WithRenamedField { number: page }),
        _ => queue.enqueue(Page { page: page + 100 }),
    }
}

/// The first attempt adds three of five parts, and fails.
async fn deploy(change: &str) -> App {
    let app = App::new(|name, cx| async move {
        if name == "sum" {
            return sum(&cx).await;
        }

        let is_first = cx.attempt() == 1;
        let pages = 0..if is_first { 3 } else { 5 };
        let parts = pages.map(|page| part(cx.queue_handle(), &name, is_first, page));
        cx.batch()?.enqueue_all(Vec::from_iter(parts)).await?;
        if is_first {
            Err("stopped".into())
        } else {
            Ok(())
        }
    });

    split_and_sum(&app, change).enqueue().await.unwrap();
    run(&app).await;
    app
}

#[tokio::test(start_paused = true)]
async fn parts_are_recognized_after_a_deploy_has_changed_their_type() {
    for change in ["name", "new field", "sparse", "queue"] {
        let app = deploy(change).await;
        assert_eq!(app.count("=50"), 1, "{}", app.notes());
    }
}

#[tokio::test(start_paused = true)]
async fn parts_that_a_retry_does_not_add_again_fail_the_job_that_reads_them() {
    for change in ["renamed field", "other parts"] {
        let app = deploy(change).await;
        let error = &app.test.dead_letters()[0].error;
        assert!(error.contains("add the parts inside `cx.step`"), "{error}");
        assert!(!app.notes().contains('='), "{}", app.notes());
    }
}

/// Each document has a page of its own, and twice a page that all documents share.
fn sharing_a_page() -> App {
    App::new(|name, cx| async move {
        if name == "sum" {
            return sum(&cx).await;
        }

        let page = |page| cx.queue_handle().enqueue(Page { page });
        let shared = || match name.as_str() {
            "held" => page(0).unique_by(0).unique_for(DAY),
            _ => page(0).unique_by(0).delay(SECOND / 2),
        };
        cx.batch()?
            .enqueue_all([page(1), shared(), shared()])
            .await?;
        Ok(())
    })
}

#[tokio::test(start_paused = true)]
async fn a_part_whose_key_is_taken_runs_when_it_is_free() {
    let app = sharing_a_page();
    for _ in 0..2 {
        split_and_sum(&app, "split").enqueue().await.unwrap();
    }

    run(&app).await;
    assert_eq!(app.count("=20"), 2, "{}", app.notes());
}

#[tokio::test(start_paused = true)]
async fn a_part_that_must_not_be_repeated_fails_only_the_job_that_reads_it() {
    let app = sharing_a_page();
    for _ in 0..2 {
        split_and_sum(&app, "held").enqueue().await.unwrap();
    }

    run(&app).await;
    let error = &app.test.dead_letters()[0].error;
    assert!(error.contains("had its unique key"), "{error}");
    assert_eq!((app.count("held"), app.count("=20")), (2, 1));
}

#[tokio::test(start_paused = true)]
async fn a_job_that_does_not_wait_gets_an_error_until_the_outputs_are_complete() {
    let app = App::new(|name, cx| async move {
        if name == "sum" {
            let summed = sum(&cx).await;
            let note = |error: &JobError| cx.state::<App>().unwrap().note(error.message());
            return summed.inspect_err(note);
        }

        let part = cx.queue_handle().enqueue(Page { page: 1 });
        cx.batch()?.enqueue(part.delay(SECOND / 2)).await?;
        Ok(())
    });

    let mut flow = app.queue.workflow("w");
    flow.add("split", tag("split"));
    flow.add("sum", tag("sum"));
    flow.enqueue().await.unwrap();

    run(&app).await;
    let notes = app.notes();
    assert!(notes.ends_with("add `.after` sum =10"), "{notes}");
}
