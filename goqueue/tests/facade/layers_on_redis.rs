//! Headers, snoozes and counts on a server.

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests too")]

#[path = "../../../goqueue-middleware/tests/middleware/common/mod.rs"]
mod common;

use std::time::{Duration, SystemTime};

use goqueue_core::{Config, JobId, Queue, QueueName, Worker};
use goqueue_middleware::{
    ConcurrencyLimitLayer, ExpireExt as _, MetricsHook, RateLimitLayer, Sampler, default_stack,
};
use goqueue_redis::RedisDriver;
use metrics_exporter_prometheus::PrometheusBuilder;
use tokio::time::{sleep, timeout};

use self::common::{Act, SECOND, Seen};

async fn redis() -> Queue {
    let url = crate::support::url("GOQUEUE_TEST_REDIS_URL");
    let prefix = JobId::new();
    let config = format!(
        "driver = '{url}'\nenqueue_timeout = '2m'\n\
         [redis]\nprefix = 'test-{prefix}'\nconnect_timeout = '2m'\nresponse_timeout = '2m'"
    );
    let config = Config::from_toml(&config).unwrap();
    Queue::new(RedisDriver::connect(&config).await.unwrap()).with_config(config)
}

#[tokio::test]
#[ignore = "needs a server: `cargo xtask test`"]
async fn layers_hooks_and_sampler_work_over_redis() {
    let recorder = PrometheusBuilder::new().build_recorder();
    let figures = recorder.handle();
    let _guard = metrics::set_default_local_recorder(&recorder);
    let queue = redis().await.with_hook(MetricsHook::new());
    // One attempt each: a snooze that used one would leave a dead job.
    let jobs = queue.enqueue_all([(); 5].map(|()| Act::Succeed));
    jobs.max_attempts(1).await.unwrap();
    let expired = queue.enqueue(Act::Succeed);
    let expired = expired.expires_at(SystemTime::now() - SECOND);
    expired.await.unwrap();
    let dead = queue.enqueue(Act::Permanent).queue("other");
    dead.await.unwrap();
    let later = queue
        .enqueue(Act::Succeed)
        .queue("other")
        .delay(3600 * SECOND);
    later.await.unwrap();

    let seen = Seen::new();
    let builder = Worker::builder(&queue).only_registered().register::<Act>();
    let worker = default_stack(builder.queue("default", 1).queue("other", 1))
        .layer(RateLimitLayer::new(2, 5 * SECOND))
        .state(seen.clone())
        .build()
        .unwrap();
    let handle = worker.handle();
    let running = tokio::spawn(worker.run());
    let all_ended = async {
        while handle.stats().succeeded + handle.stats().dead + handle.stats().discarded < 7 {
            sleep(Duration::from_millis(20)).await;
        }
    };
    let ended = timeout(120 * SECOND, all_ended).await;
    let stats = handle.stats();
    assert!(ended.is_ok(), "{stats:?}");
    assert_eq!((stats.succeeded, stats.dead, stats.discarded), (5, 1, 1));
    assert!(stats.snoozed >= 3 && stats.retried == 0, "{stats:?}");
    assert_eq!(seen.attempts(), [1; 6]);
    assert!(stats.settle_latency.is_some());

    Sampler::new(&queue)
        .worker(handle.clone())
        .sample()
        .await
        .unwrap();
    let text = figures.render();
    for sample in [
        r#"goqueue_jobs_enqueued_total{queue="default",name="act"} 6"#,
        r#"goqueue_jobs_finished_total{queue="other",name="act",outcome="dead"} 1"#,
        r#"goqueue_queue_depth{queue="default",state="ready"} 0"#,
        r#"goqueue_queue_depth{queue="other",state="dead"} 1"#,
        r#"goqueue_queue_depth{queue="other",state="scheduled"} 1"#,
        r#"goqueue_queue_oldest_age_seconds{queue="other"} 0"#,
    ] {
        assert!(text.lines().any(|line| line == sample), "{sample}\n{text}");
    }
    let health = queue.health().await;
    assert!(
        health.is_healthy() && health.driver == "redis",
        "{health:?}"
    );

    handle.shutdown();
    running.await.unwrap().unwrap();
    for name in ["default", "other"] {
        let name = QueueName::new(name).unwrap();
        let inspect = queue.inspect().unwrap();
        inspect.purge(&name).await.unwrap();
    }
}

#[tokio::test]
#[ignore = "needs a server: `cargo xtask test`"]
async fn short_jobs_follow_each_other_over_redis() {
    let queue = redis().await;
    queue.enqueue_all(vec![Act::Brief; 200]).await.unwrap();
    let seen = Seen::new();
    let worker = Worker::builder(&queue)
        .only_registered()
        .register::<Act>()
        .layer(ConcurrencyLimitLayer::new(1))
        .state(seen.clone())
        .build()
        .unwrap();
    let handle = worker.handle();
    let all_ended = async {
        while handle.stats().succeeded < 200 {
            sleep(Duration::from_millis(20)).await;
        }
    };
    let ended = timeout(120 * SECOND, worker.run_until(all_ended)).await;
    assert!(ended.is_ok(), "{:?}", handle.stats());
}
