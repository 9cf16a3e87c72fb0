//! `/live`, `/ready` and `/metrics`, on a paused clock.
#![allow(clippy::unwrap_used, reason = "helpers of tests are tests too")]

use std::{sync::Arc, time::Duration};

use axum::{Router, body::Body};
use goqueue_conformance::wrap::{FaultControl, FaultyDriver, Op};
use goqueue_core::{
    JobContext, JobResult, Queue, Worker, WorkerHandle, async_trait, limit::Limit,
    registry::RawHandler,
};
use goqueue_memory::MemoryDriver;
use goqueue_middleware::with_metrics;
use goqueue_serve::{Probes, Tokens};
use http::Request;
use http_body_util::BodyExt;
use tower::ServiceExt;

const ALL: [Op; 7] = [
    Op::Ping,
    Op::Push,
    Op::Claim,
    Op::Extend,
    Op::Settle,
    Op::Maintain,
    Op::State,
];

/// Takes as many seconds as its payload says.
struct Sleeps;

#[async_trait]
impl RawHandler for Sleeps {
    async fn handle(&self, cx: JobContext) -> JobResult {
        pass(cx.payload().get().parse()?).await;
        Ok(())
    }
}

async fn pass(seconds: u64) {
    tokio::time::sleep(Duration::from_secs(seconds)).await;
}

fn backend() -> (Queue, FaultControl) {
    let driver = FaultyDriver::new(Arc::new(MemoryDriver::new()));
    let faults = driver.faults();
    (Queue::new(driver), faults)
}

fn worker(queue: &Queue) -> Worker {
    let builder = with_metrics(Worker::builder(queue).only_registered());
    builder.register_raw("*", Sleeps).build().unwrap()
}

fn start(queue: &Queue) -> (Probes, WorkerHandle) {
    let worker = worker(queue);
    let handle = worker.handle();
    tokio::spawn(worker.run());
    (Probes::new(queue).worker(handle.clone()), handle)
}

const TOKEN: &str = "the-token-of-prometheus";

fn guarded(queue: &Queue) -> Probes {
    Probes::new(queue).tokens(Tokens::new().metrics(TOKEN))
}

pub(crate) async fn get(probes: &Probes, path: &str) -> (u16, String) {
    let request = Request::get(path).header("authorization", format!("Bearer {TOKEN}"));
    let request = request.body(Body::empty()).unwrap();
    let reply = Router::from(probes.clone()).oneshot(request).await.unwrap();
    let status = reply.status().as_u16();
    let body = reply.into_body().collect().await.unwrap().to_bytes();
    (status, String::from_utf8(body.into()).unwrap())
}

/// Returns the status of `/live` and of `/ready`, which must not take any time.
async fn check(probes: &Probes) -> [u16; 2] {
    let began = tokio::time::Instant::now();
    let statuses = [get(probes, "/live").await.0, get(probes, "/ready").await.0];
    assert_eq!(began.elapsed(), Duration::ZERO);
    statuses
}

async fn assert_metrics(probes: &Probes, lines: &[&str]) -> String {
    let (status, text) = get(probes, "/metrics").await;
    assert_eq!(status, 200);
    for line in lines {
        assert!(
            text.lines().any(|one| one == *line),
            "no `{line}` in:\n{text}"
        );
    }
    text
}

#[tokio::test(start_paused = true)]
async fn a_backend_that_fails_or_hangs_makes_a_process_unready_but_leaves_it_live() {
    for (has_worker, hangs) in [(true, false), (true, true), (false, false), (false, true)] {
        let (queue, faults) = backend();
        let probes = if has_worker {
            start(&queue).0
        } else {
            Probes::new(&queue)
        };
        let set = |is_down: bool| {
            for op in ALL {
                faults.fail(op, if is_down && !hangs { usize::MAX } else { 0 });
                faults.slow(
                    op,
                    Duration::from_secs(if is_down && hangs { 500 } else { 0 }),
                );
            }
        };
        pass(1).await;
        assert_eq!(check(&probes).await, [200, 200]);
        for (is_down, ready) in [(true, 503), (false, 200)] {
            set(is_down);
            for _ in 0..60 {
                assert_eq!(check(&probes).await[0], 200);
                pass(10).await;
            }
            assert_eq!(check(&probes).await, [200, ready], "{has_worker} {hangs}");
            let complete = format!("goqueue_sample_complete {}", u8::from(!is_down));
            assert_metrics(&probes, &[&complete]).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_of_an_hour_fails_no_probe_and_a_shutdown_only_readiness() {
    let (queue, faults) = backend();
    let (probes, worker) = start(&queue);
    worker.set_concurrency(1).unwrap();
    queue.enqueue_raw("long", "3610").await.unwrap();
    for _ in 0..360 {
        pass(10).await;
        assert_eq!(check(&probes).await, [200, 200]);
    }
    assert_eq!((worker.stats().in_flight, faults.calls(Op::Ping)), (1, 0));
    worker.shutdown();
    assert_eq!(check(&probes).await, [200, 503]);
    assert_eq!(worker.ended().await.finished, 1);
    assert_eq!(check(&probes).await, [503, 503]);

    let alone = Probes::new(&queue);
    alone.clone().begin_shutdown();
    assert_eq!(check(&alone).await, [200, 503]);
}

#[test]
fn a_worker_whose_runtime_stands_still_is_not_live() {
    let runtime = || {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        builder.enable_time().start_paused(true).build().unwrap()
    };
    let (of_worker, of_probes) = (runtime(), runtime());
    let probes = of_worker.block_on(async {
        let probes = start(&backend().0).0;
        assert_eq!(check(&probes).await[0], 200);
        pass(1).await;
        probes
    });
    of_probes.block_on(async {
        pass(60).await;
        assert_eq!(check(&probes).await[0], 200);
        pass(60).await;
        assert_eq!(check(&probes).await[0], 503);
    });
}

#[tokio::test(start_paused = true)]
async fn metrics_need_no_worker_and_share_their_reads() {
    let (queue, faults) = backend();
    let limit = Limit::new(["default"])
        .concurrency(2)
        .rate("9/10s".parse().unwrap());
    queue.set_limit("ocr", limit).await.unwrap();
    for _ in 0..3 {
        queue.enqueue_raw("job", "1").await.unwrap();
    }
    let probes = Probes::new(&queue);
    let lines = [
        r#"goqueue_queue_depth{queue="default",state="ready"} 3"#,
        r#"goqueue_limit_concurrency{limit="ocr"} 2"#,
        r#"goqueue_limit_permits{limit="ocr"} 0"#,
        r#"goqueue_limit_rate{limit="ocr"} 9"#,
        "# TYPE goqueue_limit_held gauge",
    ];
    assert_metrics(&probes, &lines).await;
    let reads = faults.calls(Op::State);
    assert_metrics(&probes, &lines).await;
    assert_eq!(faults.calls(Op::State), reads);

    queue.reset_limit("ocr").await.unwrap();
    pass(5).await;
    assert!(
        !assert_metrics(&probes, &lines[..1])
            .await
            .contains("goqueue_limit")
    );
}

#[tokio::test(start_paused = true)]
async fn metrics_count_the_runs_of_the_process() {
    let (queue, _) = backend();
    let (probes, _) = start(&queue);
    let probes = probes.install_recorder();
    queue.enqueue_raw("counted", "1").await.unwrap();
    pass(2).await;
    let lines = [
        r#"goqueue_jobs_finished_total{queue="default",name="counted",outcome="succeeded"} 1"#,
        r#"goqueue_job_duration_seconds_bucket{queue="default",name="counted",le="5"} 1"#,
        "goqueue_worker_concurrency 32",
    ];
    let text = assert_metrics(&probes, &lines).await;
    let types = Vec::from_iter(text.lines().filter(|line| line.starts_with("# TYPE")));
    assert_eq!(
        std::collections::BTreeSet::from_iter(&types).len(),
        types.len()
    );
}

#[tokio::test(start_paused = true)]
async fn metrics_tell_the_jobs_that_can_start_from_those_that_wait() {
    let (queue, _) = backend();
    for group in ["acme", "acme", "acme", "a \"b\""] {
        let job = queue.enqueue_raw("job", "1").group(group);
        job.group_concurrency(2).await.unwrap();
    }
    let probes = guarded(&queue);
    let lines = [
        r#"goqueue_queue_startable{queue="default"} 3"#,
        r#"goqueue_queue_waiting{queue="default",reason="group"} 1"#,
        r#"goqueue_group_jobs{queue="default",group="acme"} 3"#,
        r#"goqueue_group_blocked{queue="default",group="acme"} 1"#,
        r#"goqueue_group_jobs{queue="default",group="a \"b\""} 1"#,
        "goqueue_sample_complete 1",
    ];
    assert_metrics(&probes, &lines).await;

    queue.hold_group("default", "acme", None).await.unwrap();
    pass(5).await;
    let lines = [
        r#"goqueue_queue_startable{queue="default"} 1"#,
        r#"goqueue_group_held{queue="default",group="acme"} 1"#,
    ];
    assert_metrics(&probes, &lines).await;
}

#[tokio::test(start_paused = true)]
async fn the_keys_of_groups_need_a_token() {
    let (queue, _) = backend();
    queue.enqueue_raw("a", "1").group("acme").await.unwrap();
    let lines = [r#"goqueue_queue_startable{queue="default"} 1"#];
    assert!(
        assert_metrics(&guarded(&queue), &lines)
            .await
            .contains("acme")
    );
    assert!(
        !assert_metrics(&Probes::new(&queue), &lines)
            .await
            .contains("acme")
    );

    let other = Probes::new(&queue).tokens(Tokens::new().metrics("another"));
    let statuses = [
        get(&other, "/metrics").await.0,
        get(&other, "/live").await.0,
    ];
    assert_eq!(statuses, [401, 200]);
}

#[tokio::test(start_paused = true)]
async fn groups_that_differ_in_backslashes_have_their_own_series() {
    let (queue, _) = backend();
    for group in [r"\a", r"\\a", r#"\""#] {
        queue.enqueue_raw("a", "1").group(group).await.unwrap();
    }
    let lines = [r"\\a", r"\\\\a", r#"\\\""#]
        .map(|label| format!(r#"goqueue_group_jobs{{queue="default",group="{label}"}} 1"#));
    assert_metrics(&guarded(&queue), &lines.each_ref().map(String::as_str)).await;
}

#[tokio::test(start_paused = true)]
async fn one_process_counts_many_queues_for_all_others() {
    for queues in [20, 200] {
        let (queue, faults) = backend();
        let enqueue = async |n: usize| queue.enqueue_raw("a", "0").queue(format!("q{n}")).await;
        for n in 0..queues {
            enqueue(n).await.unwrap();
        }
        faults.slow(Op::State, Duration::from_millis(10));
        let startable = |jobs| {
            format!(
                r#"goqueue_queue_startable{{queue="q{}"}} {jobs}"#,
                queues - 1
            )
        };
        let calls = || faults.calls(Op::State) + faults.calls(Op::StateWrite);
        // Each time, another process is asked after another job has come.
        for (seconds, jobs, most) in [(0, 1, 45), (1, 1, 7), (5, 3, 45)] {
            pass(seconds).await;
            let (before, lines) = (calls(), ["goqueue_sample_complete 1", &startable(jobs)]);
            assert_metrics(&Probes::new(&queue), &lines).await;
            assert!(calls() - before <= most, "{queues}: {}", calls() - before);
            enqueue(queues - 1).await.unwrap();
        }
    }
}
