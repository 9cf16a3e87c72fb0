//! Reruns, retries and cancellations of many workflows.
#![allow(clippy::unwrap_used, reason = "a test may panic")]

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use goqueue_core::{
    BatchState, Job, JobContext, JobError, JobResult, Queue, Worker, Workflow, driver::Driver,
};
use goqueue_memory::MemoryDriver;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use crate::{
    meddling::records,
    rig::{Rig, pass},
};

const HOUR: Duration = Duration::from_secs(3_600);

/// The number of its invoice, and its name in the workflow.
#[derive(Serialize, Deserialize)]
struct Stage(u32, String);

impl Job for Stage {
    const NAME: &'static str = "stage";
}

struct Office {
    backend: Arc<dyn Driver>,
    queue: Queue,
    runs: Arc<Mutex<BTreeMap<(u32, String), u32>>>,
    is_mail_down: Arc<AtomicBool>,
}

impl Office {
    fn new() -> Self {
        let backend: Arc<dyn Driver> = Arc::new(MemoryDriver::new());
        Self {
            queue: Queue::from_shared(Arc::clone(&backend)),
            backend,
            runs: Arc::default(),
            is_mail_down: Arc::default(),
        }
    }

    async fn start(&self, name: &str, number: u32) -> Workflow {
        let mut flow = self
            .queue
            .workflow(name)
            .tag(format!("customer:{}", number % 2));
        let mut last = None;
        for stage in ["usage", "total", "mail"] {
            let job = flow.add(stage, Stage(number, stage.into()));
            last = Some(last.into_iter().fold(job, |job, last| job.after(last)).id());
        }
        flow.enqueue().await.unwrap()
    }

    async fn work(&self) {
        let (runs, is_mail_down) = (Arc::clone(&self.runs), Arc::clone(&self.is_mail_down));
        let handle = async move |Stage(number, name), _: JobContext| -> JobResult {
            let fails = name == "mail" && is_mail_down.load(Relaxed);
            *runs.lock().entry((number, name)).or_default() += 1;
            if fails {
                return Err(JobError::permanent("no mail server"));
            }
            Ok(())
        };

        let worker = Worker::builder(&self.queue).only_registered();
        let worker = worker.handle(handle).build().unwrap();
        // Long enough for the timers that finish what a killed caller has begun.
        worker.run_until(pass(40)).await.unwrap();
    }

    /// Returns how often the job with this name has run in each workflow.
    fn runs_of(&self, stage: &str) -> Vec<u32> {
        let runs = self.runs.lock();
        let own = runs.iter().filter(|((_, name), _)| name == stage);
        own.map(|(_, runs)| *runs).collect()
    }
}

#[tokio::test(start_paused = true)]
async fn a_plan_names_what_will_run_and_only_the_selected_workflows_are_rerun() {
    let office = Office::new();
    office.start("invoice", 0).await;
    office.work().await;
    pass(2 * 3_600).await;
    for (name, number) in [
        ("invoice", 1),
        ("invoice", 2),
        ("Invoice 4", 4),
        ("invoice", 6),
    ] {
        office.start(name, number).await;
    }
    office.work().await;

    let recent = office
        .queue
        .select_workflows()
        .newer_than(HOUR)
        .tag("customer:0");
    assert_eq!(
        recent.clone().name_contains("voice").count().await.unwrap(),
        3
    );
    let repair = recent.name("invoice").rerun_from("total");
    let plan = repair.clone().plan().await.unwrap();
    let jobs = BTreeMap::from([("mail".into(), 2), ("total".into(), 2)]);
    assert_eq!((plan.report().left, &plan.report().jobs), (2, &jobs));
    assert_eq!(office.queue.jobs().count().await.unwrap(), 0);

    assert_eq!(plan.run().await.unwrap().done, 2);
    office.work().await;
    assert_eq!(office.runs_of("usage"), [1; 5]);
    assert_eq!(office.runs_of("total"), [1, 1, 2, 1, 2]);
    assert!(records(&office.queue, "repair").await.is_empty());

    // A complete repair can be made again, except under its key.
    let done = async |repair: goqueue_core::workflow::Repair| {
        let done = repair.await.unwrap().done;
        office.work().await;
        done
    };
    assert_eq!(done(repair.clone()).await, 2);
    assert_eq!(done(repair.clone().key("fix 7")).await, 2);
    assert_eq!(done(repair.key("fix 7")).await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_caller_that_is_killed_at_any_call_and_repeats_it_reruns_each_workflow_once() {
    let mut kills = 0;
    for calls in 1.. {
        let office = Office::new();
        for number in 0..2 {
            office.start("invoice", number).await;
        }
        office.work().await;

        let repair = |queue: &Queue| {
            let ended = queue.select_workflows().state(BatchState::Succeeded);
            ended.rerun_from("total").into_future()
        };
        let doomed = Rig::on(Arc::clone(&office.backend));
        doomed.faults.cut_after(calls);
        let is_complete = timeout(Duration::from_secs(1), repair(&doomed.queue))
            .await
            .is_ok_and(|repaired| repaired.is_ok());
        office.work().await;

        // A caller that is killed in its last call has completed the repair.
        let has_mark = !records(&office.queue, "repair").await.is_empty();
        if has_mark || office.runs_of("total") == [1, 1] {
            let again = repair(&office.queue).await.unwrap();
            assert_eq!(again.done + again.done_before, 2, "after {calls} calls");
            office.work().await;
        }
        assert_eq!(office.runs_of("total"), [2, 2], "after {calls} calls");

        if is_complete {
            break;
        }
        kills += 1;
    }
    assert!(kills > 10, "{kills}");
}

#[tokio::test(start_paused = true)]
async fn the_same_call_reruns_only_what_was_still_running() {
    let office = Office::new();
    office.start("invoice", 0).await;
    office.work().await;
    office.start("invoice", 1).await;

    let repair = office
        .queue
        .select_workflows()
        .name("invoice")
        .rerun_from("total");
    let first = repair.clone().await.unwrap();
    assert_eq!((first.done, first.unchanged.values().sum()), (1, 1u64));
    office.start("invoice", 2).await;
    pass(1).await;
    office.start("invoice", 3).await;
    office.work().await;

    let second = repair.await.unwrap();
    office.work().await;
    assert!(second.continued_from.is_some() && second.done_before == 1);
    let runs = office.runs_of("total");
    assert_eq!([runs[0], runs[1], runs[3]], [2, 2, 1]);
}

#[tokio::test(start_paused = true)]
async fn failed_workflows_are_continued_and_running_ones_are_cancelled() {
    let office = Office::new();
    office.start("invoice", 0).await;
    office.work().await;
    office.is_mail_down.store(true, Relaxed);
    let failed = office.start("invoice", 1).await;
    office.work().await;
    let running = office.start("invoice", 2).await;

    let invoices = office.queue.select_workflows().name("invoice");
    let cancelled = invoices.cancel().await.unwrap();
    assert_eq!(
        (cancelled.matched, cancelled.done, cancelled.jobs.len()),
        (3, 1, 3)
    );

    office.is_mail_down.store(false, Relaxed);
    let continued = invoices.retry().await.unwrap();
    assert_eq!((continued.done, continued.jobs["mail"]), (1, 1));
    office.work().await;

    assert_eq!(office.runs_of("total"), [1, 1]);
    assert_eq!(failed.status().await.unwrap().state, BatchState::Succeeded);
    assert_eq!(running.status().await.unwrap().state, BatchState::Cancelled);
}

#[tokio::test(start_paused = true)]
async fn bad_input_is_named_and_changes_nothing() {
    let office = Office::new();
    office.start("invoice", 0).await;
    office.work().await;

    let all = office.queue.select_workflows();
    for (repair, text) in [
        (all.rerun_from("total"), "at least one condition"),
        (all.cancel(), "at least one condition"),
        (all.clone().name_contains(" ").retry(), "some text"),
        (
            all.clone().name("invoice").rerun_from("totl"),
            "the name of a job",
        ),
    ] {
        let error = repair.await.unwrap_err().to_string();
        assert!(error.contains(text), "{error}");
    }
    assert_eq!(office.queue.jobs().count().await.unwrap(), 0);
    assert!(records(&office.queue, "repair").await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_workflow_is_only_rerun_if_its_state_is_named() {
    let office = Office::new();
    office.start("invoice", 0).await;
    office.start("invoice", 1).await.cancel().await.unwrap();
    office.work().await;

    let invoices = office.queue.select_workflows().name("invoice");
    let repaired = invoices.rerun_from("total").await.unwrap();
    assert_eq!((repaired.done, repaired.matched), (1, 2));
    office.work().await;
    assert_eq!(office.runs_of("mail"), [2]);

    let cancelled = invoices.state(BatchState::Cancelled);
    assert_eq!(cancelled.rerun_from("total").await.unwrap().done, 1);
    office.work().await;
    assert_eq!(office.runs_of("mail"), [2, 1]);
}

#[tokio::test(start_paused = true)]
async fn a_rerun_that_is_repeated_after_another_repair_changes_no_workflow_twice() {
    let office = Office::new();
    office.start("invoice", 0).await;
    office.work().await;
    office.start("invoice", 1).await;

    let invoices = office.queue.select_workflows().name("invoice");
    assert_eq!(invoices.rerun_from("total").await.unwrap().done, 1);
    office.is_mail_down.store(true, Relaxed);
    office.work().await;
    office.is_mail_down.store(false, Relaxed);
    assert_eq!(invoices.retry().await.unwrap().done, 2);
    office.work().await;

    assert_eq!(invoices.rerun_from("total").await.unwrap().done, 1);
    office.work().await;
    assert_eq!(office.runs_of("total"), [2, 2]);
}

#[tokio::test(start_paused = true)]
async fn a_cancellation_reaches_the_workflows_that_are_still_packed() {
    let office = Office::new();
    for number in 0..2 {
        let mut flow = office.queue.workflow("invoice");
        flow.add("mail", Stage(number, "mail".into()));
        let packed = office.queue.enqueue(flow.into_job().unwrap());
        packed.tag(format!("customer:{number}")).await.unwrap();
    }

    let selected = office.queue.select_workflows().tag("customer:1");
    let cancelled = selected.cancel().await.unwrap();
    assert_eq!((cancelled.done, cancelled.jobs["mail"]), (1, 1));
    office.work().await;
    assert_eq!(
        Vec::from_iter(office.runs.lock().keys().map(|run| run.0)),
        [0]
    );
}
