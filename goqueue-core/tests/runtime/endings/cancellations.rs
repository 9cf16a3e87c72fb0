//! Cancellations, purges and pauses that meet a job out of reach, or a store in trouble.

use goqueue_core::{Config, driver::Selection};
use goqueue_memory::MemoryDriver;
use serde_json::json;

use super::*;
use crate::{meddling::set, rig::without_lookups};

#[tokio::test(start_paused = true)]
async fn a_purge_without_lookups_reports_the_jobs_behind_a_running_one() {
    let (rig, name) = (Rig::new(), QueueName::new("default").unwrap());
    for _ in 0..3 {
        let job = rig.queue.enqueue(Task("in turn".into(), 999));
        job.ordering_key("key").await.unwrap();
    }
    rig.start(|worker| worker.concurrency(1));
    pass(1).await;
    rig.queue.enqueue(task("free")).await.unwrap();
    let blind = without_lookups(Arc::clone(rig.queue.driver()));
    let error = blind.inspect().unwrap().purge(&name).await.unwrap_err();
    let Error::NotPurged { purged, left, .. } = &error else {
        panic!("{error}");
    };
    assert_eq!((*purged, *left, waiting(&blind).await), (1, 2, 2));
    assert!(error.to_string().contains("behind running jobs"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn keeping_finished_jobs_does_not_make_a_purge_depend_on_the_store() {
    let (rig, name) = (Rig::new(), QueueName::new("default").unwrap());
    let config = Config::from_toml("finished.keep = '1d'").unwrap();
    let queue = rig.queue.with_config(config);
    queue.enqueue(task("a")).await.unwrap();
    rig.faults.fail(Op::StateWrite, 1);
    assert_eq!(queue.inspect().unwrap().purge(&name).await.unwrap(), 1);
    assert_eq!(waiting(&queue).await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_newer_list_of_cancellations_prevents_a_retry_and_a_damaged_one_does_not() {
    let rig = Rig::on(Arc::new(MemoryDriver::new()));
    let (queue, name) = (&rig.queue, QueueName::new("default").unwrap());
    let job = queue.enqueue(Special::FailsLate).max_attempts(1);
    job.await.unwrap();
    let worker = rig.build(|worker| worker.register::<Special>());
    worker.drain().await.unwrap();
    let retry = async |version: u32| {
        let list = json!({ "v": version, "jobs": 7 });
        set(queue, "cancelled", "default".into(), Some(list)).await;
        let inspect = queue.inspect().unwrap();
        inspect.requeue_dead(&name, Selection::All).await
    };
    assert!(matches!(retry(99).await, Err(Error::Record { .. })));
    assert_eq!(waiting(queue).await, 0);
    assert_eq!(retry(1).await.unwrap(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_job_whose_claim_outlasts_the_start_of_a_pause_waits_for_its_end() {
    let rig = Rig::new();
    rig.queue.enqueue(task("a")).await.unwrap();
    rig.faults.slow(Op::Claim, Duration::from_secs(5));
    rig.start(|worker| worker);
    pass(1).await;
    rig.queue.pause("default").await.unwrap();
    pass(60).await;
    assert_eq!((rig.runs("a"), waiting(&rig.queue).await), (0, 1));
    rig.queue.resume("default").await.unwrap();
    pass(60).await;
    assert_eq!(rig.runs("a"), 1);
}
