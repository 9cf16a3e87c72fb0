//! The checked wiring of workflows, their results and their reruns.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use futures_util::TryStreamExt;
use goqueue_core::{
    BatchState, Error, HasOutput, Job, JobContext, JobError, JobOptions, Queue, Worker, Workflow,
    driver::PageRequest,
    job::MAX_TAGS,
    workflow::{Input, Inputs, WorkflowBuilder},
};
use goqueue_memory::testing::{QueueExt, TestQueue};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::{
    meddling::{edit, records},
    rig::Rig,
};

const DAY: Duration = Duration::from_secs(24 * 3600);
const PARTS: u64 = 130;

macro_rules! jobs {
    ($($type:ident: $name:literal),*) => {$(
        impl Job for $type {
            const NAME: &'static str = $name;
        }

        impl HasOutput for $type {
            type Output = u64;
        }
    )*};
}
jobs!(Split: "split", Part: "part", Factor: "factor", Sum: "sum", Notify: "notify");

/// Returns 1, and fans out into parts that return their numbers.
#[derive(Serialize, Deserialize)]
struct Split(String);

#[derive(Serialize, Deserialize)]
struct Part(u64);

/// Returns the factor of the shop. Fails for 0, and is discarded for 99.
#[derive(Serialize, Deserialize)]
struct Factor;

/// A `Factor` with a unique key that it keeps for a day.
#[derive(Serialize, Deserialize)]
struct DailyFactor;

impl Job for DailyFactor {
    const NAME: &'static str = Factor::NAME;

    fn options(&self) -> JobOptions {
        let mut options = JobOptions::default();
        options.unique_key = Some("factor".into());
        options.unique_for = Some(DAY);
        options
    }
}

#[derive(Serialize, Deserialize)]
struct Sum {
    own: Input<u64>,
    parts: Inputs<u64>,
    factor: Input<u64>,
}

#[derive(Serialize, Deserialize)]
struct Notify(Input<Option<u64>>);

const SUM: u64 = 1 + PARTS * (PARTS - 1) / 2;

#[derive(Clone)]
struct Shop {
    queue: Queue,
    factor: Arc<AtomicU64>,
    runs: Arc<Mutex<Vec<String>>>,
}

impl Shop {
    fn on(queue: &Queue) -> Self {
        Self {
            queue: queue.clone(),
            factor: Arc::new(1.into()),
            runs: Arc::default(),
        }
    }

    fn new() -> Self {
        Self::on(TestQueue::new().queue())
    }

    fn flow(&self, text: &str) -> WorkflowBuilder {
        let flow = self.queue.workflow("report").tag("user:7");
        let mut flow = flow.on_success(Notify(Input::ready(None)));

        let split = flow.wire("split", |_| Split(text.into()));
        let factor = flow.wire("factor", |w| {
            w.options().max_attempts(1);
            Factor
        });
        let sum = flow.wire("sum", |w| Sum {
            own: w.output(&split),
            parts: w.outputs(&split),
            factor: w.output(&factor),
        });
        flow.wire("tell", |w| Notify(w.output_at_end(&sum)));
        flow
    }

    /// Runs all jobs with this factor, and returns the names of those other than parts.
    async fn work(&self, factor: u64) -> Vec<String> {
        self.factor.store(factor, Relaxed);
        let runs = Arc::clone(&self.runs);

        let split = async |_: Split, cx: JobContext| {
            cx.batch()?.enqueue_all((0..PARTS).map(Part)).await?;
            Ok::<_, JobError>(1)
        };
        let factor =
            async |_: Factor, cx: JobContext| match cx.state::<Self>()?.factor.load(Relaxed) {
                0 => Err(JobError::from("no factor")),
                99 => Err(JobError::discard("not wanted")),
                factor => Ok(factor),
            };
        let sum = async |job: Sum, cx: JobContext| {
            let parts: Vec<_> = job.parts.stream(&cx).try_collect().await?;
            let sum = job.own.get(&cx).await? + parts.iter().sum::<u64>();
            Ok::<_, JobError>(sum * job.factor.get(&cx).await?)
        };
        let notify = async |Notify(sum), cx: JobContext| {
            Ok::<_, JobError>(sum.get(&cx).await?.unwrap_or_default())
        };

        let worker = Worker::builder(&self.queue)
            .only_registered()
            .state(self.clone())
            .on_job_complete(move |run| {
                // A repair may push a second copy of a job, which is dropped without a run.
                let is_copy =
                    (run.error.as_deref()).is_some_and(|error| error.contains("another copy"));
                if !is_copy {
                    runs.lock().extend(run.name.as_deref().map(String::from));
                }
            })
            .handle_with_output(split)
            .handle_with_output(async |Part(number), _| Ok::<_, JobError>(number))
            .handle_with_output(factor)
            .handle_with_output(sum)
            .handle_with_output(notify);
        worker.build().unwrap().drain().await.unwrap();

        let mut runs = std::mem::take(&mut *self.runs.lock());
        runs.retain(|name| name != Part::NAME);
        runs.sort();
        runs
    }

    async fn run(&self, factor: u64) -> Workflow {
        let flow = self.flow("").enqueue().await.unwrap();
        self.work(factor).await;
        flow
    }

    async fn count(&self) -> usize {
        let all = self.queue.workflows(PageRequest::first(99)).await;
        all.unwrap().items.len()
    }
}

async fn result(flow: &Workflow) -> u64 {
    flow.result("tell", Duration::ZERO).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn both_ways_of_wiring_store_the_same_graph() {
    let shop = Shop::new();
    let mut plain = shop.queue.workflow("report");
    let split = plain.add("split", Factor).id();
    let factor = plain.add("factor", Factor).id();
    let sum = plain.add("sum", Factor).after(split).after(factor).id();
    plain.add("tell", Factor).after_end(sum);

    let mut graphs = Vec::new();
    for flow in [plain, shop.flow("")] {
        let jobs = flow.enqueue().await.unwrap().jobs().await.unwrap();
        let edges = jobs
            .into_iter()
            .map(|job| (job.name, job.after, job.after_end));
        graphs.push(Vec::from_iter(edges));
    }
    assert_eq!(graphs[0], graphs[1]);
}

#[tokio::test(start_paused = true)]
async fn a_job_with_ready_inputs_runs_alone() {
    let shop = Shop::new();
    let job = Sum {
        own: Input::ready(1),
        parts: Inputs::ready([2, 3]),
        factor: Input::ready(10),
    };
    let id = shop.queue.enqueue(job).tracked(DAY).await.unwrap().id();
    shop.work(1).await;

    let job = shop.queue.job("default", id);
    assert_eq!(job.result::<u64>(DAY).await.unwrap(), 60);
}

#[tokio::test(start_paused = true)]
async fn a_result_is_an_output_or_the_error_of_the_job_that_has_failed() {
    let shop = Shop::new();
    let flow = shop.flow("").enqueue().await.unwrap();

    let began = Instant::now();
    let unknown = flow.result::<u64>("summ", DAY).await.unwrap_err();
    assert!(unknown.to_string().contains("`summ`"), "{unknown}");
    assert_eq!(began.elapsed(), Duration::ZERO);
    let early = flow.result::<u64>("sum", Duration::ZERO).await;
    assert!(matches!(early, Err(Error::BatchNotEnded(_))));

    let (sum, _) = tokio::join!(flow.result::<u64>("sum", DAY), shop.work(2));
    assert_eq!(sum.unwrap(), SUM * 2);
    let mistyped = flow.result::<String>("sum", DAY).await;
    assert!(matches!(mistyped, Err(Error::Record { .. })));

    for (factor, text) in [
        (0, "job `factor` is dead: no factor"),
        (99, "job `factor` was discarded: not wanted"),
    ] {
        let flow = shop.run(factor).await;
        assert_eq!(flow.status().await.unwrap().error.unwrap(), text);
        let error = flow.result::<u64>("split", DAY).await.unwrap_err();
        assert!(error.to_string().ends_with(text), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_rerun_repeats_only_what_depends_on_its_job_and_is_kept_from_its_own_end() {
    let shop = Shop::new();
    let flow = shop.flow(&"x".repeat(5_000)).key("7").enqueue().await;
    let flow = flow.unwrap();
    shop.work(2).await;

    tokio::time::advance(DAY * 13).await;
    for _ in 0..2 {
        assert_eq!(flow.rerun_from("factor").await.unwrap().id(), flow.id());
    }
    assert_eq!(flow.status().await.unwrap().state, BatchState::Running);
    assert_eq!(shop.work(3).await, ["factor", "notify", "notify", "sum"]);

    let found = shop.queue.workflow_by_key("7").await.unwrap().unwrap();
    assert_eq!((result(&found).await, shop.count().await), (SUM * 3, 1));
    assert_eq!(flow.status().await.unwrap().fan_out.succeeded, PARTS);

    for _ in 0..3 {
        tokio::time::advance(DAY * 2).await;
        shop.work(0).await;
    }
    flow.rerun_from("sum").await.unwrap();
    assert_eq!(shop.work(0).await, ["notify", "notify", "sum"]);
    assert_eq!(result(&flow).await, SUM * 3);

    flow.rerun_from("split").await.unwrap();
    assert_eq!(shop.work(0).await, ["notify", "notify", "split", "sum"]);
    assert_eq!(result(&flow).await, SUM * 3);

    for _ in 0..3 {
        tokio::time::advance(DAY * 15).await;
        shop.work(0).await;
    }
    for kind in ["batchoutput", "batchpage", "batchhead", "batchjob"] {
        assert!(records(&shop.queue, kind).await.is_empty(), "{kind}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_that_has_not_succeeded_never_counts_as_succeeded_in_a_rerun() {
    let shop = Shop::new();
    let failed = shop.run(0).await;
    let dead = async || shop.queue.dead_letters().await.len();
    assert_eq!(dead().await, 1);
    failed.rerun_from("tell").await.unwrap();
    assert_eq!(dead().await, 0);
    assert_eq!(shop.work(5).await, ["factor", "notify", "notify", "sum"]);
    assert_eq!(result(&failed).await, SUM * 5);

    let cancelled = shop.flow("").enqueue().await.unwrap();
    cancelled.cancel().await.unwrap();
    cancelled.wait(DAY).await.unwrap();
    cancelled.rerun_from("sum").await.unwrap();
    shop.work(7).await;
    assert_eq!(result(&cancelled).await, SUM * 7);
}

#[tokio::test(start_paused = true)]
async fn the_rerun_of_a_success_still_reports_its_first_failure() {
    let shop = Shop::new();
    let flow = shop.flow("").on_first_failure(Notify(Input::ready(None)));
    let flow = flow.enqueue().await.unwrap();
    shop.work(1).await;

    flow.rerun_from("factor").await.unwrap();
    assert_eq!(shop.work(0).await, ["factor", "notify", "notify"]);
}

#[tokio::test(start_paused = true)]
async fn a_rerun_that_is_refused_runs_nothing() {
    let refused = async |flow: &Workflow, job, text| {
        let error = flow.rerun_from(job).await.unwrap_err().to_string();
        assert!(error.contains(text), "{error}");
    };

    let shop = Shop::new();
    let flow = shop.flow("").enqueue().await.unwrap();
    refused(&flow, "sum", "still running").await;
    shop.work(1).await;
    refused(&flow, "summ", "`summ`").await;
    assert_eq!(shop.work(1).await, [""; 0]);

    flow.rerun_from("sum").await.unwrap();
    refused(&flow, "split", "still running").await;
    assert_eq!(shop.work(1).await, ["notify", "notify", "sum"]);

    shop.queue.erase("user:7").await.unwrap();
    refused(&flow, "sum", "no longer kept").await;
    for kind in ["batchoutput", "batchpage", "batchhead", "batchjob"] {
        assert!(records(&shop.queue, kind).await.is_empty(), "{kind}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_with_unique_for_runs_again_in_a_rerun() {
    let shop = Shop::new();
    let mut flow = shop.queue.workflow("once a day");
    flow.wire("factor", |_| DailyFactor);
    let flow = flow.enqueue().await.unwrap();
    shop.work(1).await;

    flow.rerun_from("factor").await.unwrap();
    assert_eq!(shop.work(2).await, ["factor"]);
    assert_eq!(flow.result::<u64>("factor", DAY).await.unwrap(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_rerun_that_is_cut_at_any_call_and_repeated_has_the_right_total() {
    // The last rerun needs fewer calls than this.
    const MOST: usize = 60;

    for (calls, first_factor) in (1..=MOST).flat_map(|calls| [(calls, 0), (calls, 1)]) {
        let shop = Shop::new();
        let flow = shop.run(first_factor).await;

        let cut = Rig::on(Arc::clone(shop.queue.driver()));
        let same = cut.queue.workflow_by_id(flow.id());
        cut.faults.cut_after(calls);
        let rerun = tokio::time::timeout(Duration::from_secs(30), same.rerun_from("factor")).await;
        let is_done = matches!(rerun, Ok(Ok(_)));
        assert!(is_done || calls < MOST);

        if !is_done {
            flow.rerun_from("factor").await.unwrap();
        }
        tokio::time::advance(Duration::from_secs(90)).await;
        let runs = shop.work(2).await;
        assert_eq!(runs, ["factor", "notify", "notify", "sum"], "{calls}");
        assert_eq!(result(&flow).await, SUM * 2, "{calls}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_that_reads_outputs_at_the_end_waits_once_and_gets_the_parts_that_have_succeeded() {
    let shop = Shop::new();
    let mut flow = shop.queue.workflow("report");
    let split = flow.wire("split", |_| Split(String::new()));
    let same = split.clone();
    let sum = flow.wire("sum", |w| Sum {
        own: Input::ready(0),
        parts: w.after_end(&same).outputs_at_end(&split),
        factor: Input::ready(1),
    });
    flow.add("last", Part(0)).after(sum.id());
    let flow = flow.enqueue().await.unwrap();

    let jobs = flow.jobs().await.unwrap();
    assert_eq!(jobs[1].after_end, [split.name()]);
    assert_eq!(jobs[2].after, [sum.name()]);

    let sums = Arc::clone(&shop.factor);
    let worker = Worker::builder(&shop.queue)
        .only_registered()
        .state(sums)
        .handle_with_output(async |_: Split, cx: JobContext| {
            cx.batch()?.enqueue_all([2, 3, 4].map(Part)).await?;
            Ok::<_, JobError>(0)
        })
        .handle_with_output(async |Part(number), _| match number {
            3 => Err(JobError::permanent("odd")),
            _ => Ok(number),
        })
        .handle_with_output(async |job: Sum, cx: JobContext| {
            let parts: Vec<_> = job.parts.stream(&cx).try_collect().await?;
            cx.state::<Arc<AtomicU64>>()?
                .store(parts.iter().sum(), Relaxed);
            Ok::<_, JobError>(0)
        });
    worker.build().unwrap().drain().await.unwrap();
    assert_eq!(shop.factor.load(Relaxed), 6);
    assert_eq!(flow.result::<u64>("last", DAY).await.unwrap(), 0);
}

async fn refusal(flow: &Workflow, job: &str) -> String {
    match flow.rerun_from(job).await {
        Err(Error::NoRerun { reason, .. }) => reason,
        other => panic!("{other:?}"),
    }
}

#[tokio::test(start_paused = true)]
async fn a_workflow_whose_deletion_has_begun_does_not_run_again() {
    let shop = Shop::new();
    let flow = shop.run(1).await;
    let id = flow.id().to_string();
    edit(&shop.queue, "batchhead", id, "is_deleted", true.into()).await;

    let rerun = flow.rerun_from("sum").await;
    assert!(
        matches!(rerun, Err(Error::UnknownBatch { .. })),
        "{rerun:?}"
    );
    assert_eq!(shop.work(1).await, [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_rerun_refuses_a_packed_job_only_if_that_has_run() {
    for factor in [0, 1] {
        let shop = Shop::new();
        let mut flow = shop.queue.workflow("w");
        let first = flow.add("factor", Factor).max_attempts(1).id();
        let inner = shop.queue.batch("b").into_job([Part(1)]).unwrap();
        flow.add("inner", inner).after(first);
        let flow = flow.enqueue().await.unwrap();
        shop.work(factor).await;

        if factor == 1 {
            let reason = refusal(&flow, "factor").await;
            assert!(reason.contains("job `inner` is a batch"), "{reason}");
        } else {
            flow.rerun_from("factor").await.unwrap();
            shop.work(1).await;
            assert_eq!(flow.wait(DAY).await.unwrap().state, BatchState::Succeeded);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_program_without_the_codec_of_the_payloads_can_start_a_rerun() {
    let plain = Shop::new();
    let codec = super::codecs::Labelling(|_, _| false);
    let shop = Shop::on(&plain.queue.with_codec(codec));
    let flow = shop.run(1).await;

    let same = plain.queue.workflow_by_id(flow.id());
    same.rerun_from("factor").await.unwrap();
    shop.work(2).await;
    assert_eq!(result(&flow).await, SUM * 2);
}

#[tokio::test(start_paused = true)]
async fn a_job_of_a_rerun_has_all_tags_of_its_workflow() {
    // With the tag of its parent, the workflow has more tags than a new job takes.
    let parent = async |_: Split, cx: JobContext| {
        let mut flow = (0..MAX_TAGS).fold(cx.queue_handle().workflow("w"), WorkflowBuilder::tag);
        flow.add("part", Part(1));
        cx.call::<()>("flow", flow.into_job()?).await?;
        Ok::<_, JobError>(0)
    };
    let shop = Shop::new();
    let job = shop.queue.enqueue(Split(String::new()));
    job.tag("parent").await.unwrap();
    let worker = Worker::builder(&shop.queue)
        .only_registered()
        .handle_with_output(parent)
        .handle_with_output(async |Part(number), _| Ok::<_, JobError>(number));
    worker.build().unwrap().drain().await.unwrap();

    let first = shop.queue.workflows(PageRequest::first(1)).await.unwrap();
    let first = &first.items[0];
    assert_eq!(first.tags.len(), MAX_TAGS + 1);
    let flow = shop.queue.workflow_by_id(first.id);
    flow.rerun_from("part").await.unwrap();

    let jobs = shop.queue.jobs().page(PageRequest::first(1)).await.unwrap();
    assert_eq!(jobs.items[0].tags(), first.tags);
}
