//! `erase` where it cannot see all jobs.

use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use goqueue_core::{
    Config, JobError, Worker,
    driver::{Driver, Selection},
};
use goqueue_memory::MemoryDriver;

use super::*;
use crate::rig::without_lookups;

const TAG: &str = "customer:7";

#[derive(Serialize, Deserialize)]
struct Order {
    dies: bool,
}

impl Job for Order {
    const NAME: &'static str = "order";
}

/// Runs the orders that are due. Each charges once, and then waits for an hour or dies.
async fn drain(queue: &Queue, charges: &Arc<AtomicU32>) {
    let charges = Arc::clone(charges);
    let order = move |order: Order, cx: JobContext| {
        let charges = Arc::clone(&charges);
        async move {
            let charge = || async { Ok::<_, JobError>(charges.fetch_add(1, Relaxed)) };
            cx.step("charge", charge).await?;
            match order.dies {
                true => Err(JobError::permanent("no stock")),
                false => cx.sleep("delivery", HOUR).await,
            }
        }
    };
    let worker = Worker::builder(queue).only_registered().handle(order);
    worker.build().unwrap().drain().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn erase_keeps_the_steps_of_jobs_in_another_backend_with_the_same_store() {
    let here = Queue::new(MemoryDriver::new());
    let there = Queue::new(MemoryDriver::new()).with_state(Arc::clone(here.driver()));
    let charges = Arc::default();
    let name = QueueName::new("default").unwrap();
    let mut expected = Vec::new();
    for (dies, is_tracked) in [(false, false), (false, true), (true, false), (true, true)] {
        let job = there.enqueue(Order { dies }).tag(TAG);
        let job = if is_tracked {
            job.tracked(HOUR * 9)
        } else {
            job
        };
        expected.push((name.clone(), job.await.unwrap().id()));
    }
    drain(&there, &charges).await;

    assert_eq!(here.erase(TAG).await.unwrap().live_jobs, expected);
    let retried = there.inspect().unwrap().requeue_dead(&name, Selection::All);
    assert_eq!(retried.await.unwrap(), 2);
    pass(3601).await;
    drain(&there, &charges).await;
    assert_eq!((charges.load(Relaxed), waiting(&there).await), (4, 0));
    assert!(!there.erase(TAG).await.unwrap().has_live());
    assert!(!here.erase(TAG).await.unwrap().has_live());
}

#[tokio::test(start_paused = true)]
async fn erase_deletes_the_steps_of_a_dead_letter_that_has_expired() {
    for (settings, is_tracked) in [("", true), ("finished.keep = '9d'", false)] {
        let config = Config::from_toml(&format!("dead_letter.retention = '1h'\n{settings}"));
        let queue = Queue::new(MemoryDriver::new()).with_config(config.unwrap());
        let job = queue.enqueue(Order { dies: true }).tag(TAG);
        let job = if is_tracked {
            job.tracked(HOUR * 9)
        } else {
            job
        };
        let id = job.await.unwrap().id();
        drain(&queue, &Arc::default()).await;
        pass(3601).await;
        // As the backend does, unseen by any feature.
        let name = QueueName::new("default").unwrap();
        let letters = queue.driver().inspect().unwrap();
        letters.delete_dead(&name, Selection::All).await.unwrap();
        assert_eq!(queue.steps(id).await.unwrap().len(), 1);

        assert!(!queue.erase(TAG).await.unwrap().has_live());
        assert_eq!(queue.steps(id).await.unwrap().len(), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_workflow_is_erased_without_lookups_and_a_late_copy_does_not_run() {
    let backend = Arc::new(MemoryDriver::new());
    let rig = Rig::on(Arc::clone(without_lookups(backend.clone()).driver()));
    let queue = &rig.queue;
    let mut flow = queue.workflow("secret name").key("secret key").tag(TAG);
    let first = flow.add("first", task("secret payload")).id();
    flow.add("second", task("secret payload")).after(first);
    let flow = flow.enqueue().await.unwrap();
    let name = QueueName::new("default").unwrap();
    let export = backend.transfer().unwrap().export(&name).await;
    let copy = export.unwrap().unwrap().next().await.unwrap().remove(0).job;
    assert!(flow.cancel().await.unwrap());
    assert_eq!(queue.erase(TAG).await.unwrap().live_workflows, [flow.id()]);
    rig.start(|worker| worker);
    pass(30).await;

    let erased = queue.erase(TAG).await.unwrap();
    assert_eq!((erased.workflows, erased.has_live()), (1, false));
    assert!(matches!(
        flow.status().await,
        Err(Error::UnknownBatch { .. })
    ));
    let records = queue.state_store().unwrap().scan(PageRequest::first(1_000));
    for write in records.await.unwrap().items {
        let value = write.record.unwrap().value;
        let text = String::from_utf8_lossy(&value);
        assert!(!text.contains("secret") && !text.contains(TAG), "{text}");
    }
    backend.push(vec![copy]).await.unwrap();
    pass(3600).await;
    assert_eq!((rig.runs("secret payload"), waiting(queue).await), (0, 0));
}

#[derive(Serialize, Deserialize)]
enum Family {
    Parent,
    Child,
}

impl Job for Family {
    const NAME: &'static str = "family";
}

impl Handler for Family {
    async fn handle(self, cx: JobContext) -> JobResult {
        if let Self::Child = self {
            // It succeeds although it is cancelled.
            cx.cancelled().await;
            return cx.output(&"secret");
        }
        let die = async {
            cx.sleep("a while", Duration::from_secs(5)).await?;
            let fail = || async { JobResult::Err(JobError::permanent("no stock")) };
            cx.step("die", fail).await
        };
        let child = cx.call::<String>("child", Self::Child);
        tokio::try_join!(child, die).map(drop)
    }
}

#[tokio::test(start_paused = true)]
async fn erase_deletes_the_output_of_a_child_that_has_outlasted_its_erased_parent() {
    let rig = Rig::new();
    let queue = &rig.queue;
    queue.enqueue(Family::Parent).tag(TAG).await.unwrap();
    rig.start(|worker| worker.register::<Family>());
    pass(20).await;
    let first = queue.erase(TAG).await.unwrap();
    assert_eq!((first.dead_letters, first.live_jobs.len()), (1, 1));
    pass(20).await;
    let has_secret = async || {
        let records = queue.state_store().unwrap().scan(PageRequest::first(1_000));
        let mut records = records.await.unwrap().items.into_iter();
        records.any(|one| String::from_utf8_lossy(&one.record.unwrap().value).contains("secret"))
    };
    assert!(has_secret().await);
    assert!(!queue.erase(TAG).await.unwrap().has_live());
    assert!(!has_secret().await);
}

#[tokio::test(start_paused = true)]
async fn erase_keeps_the_output_of_a_child_whose_parent_waits_in_another_backend() {
    let there = Rig::new();
    let here = Queue::new(MemoryDriver::new()).with_state(Arc::clone(there.queue.driver()));
    let parent = |_: Order, cx: JobContext| async move {
        let child = cx.queue_handle().enqueue(task("child")).tag(TAG);
        cx.call::<()>("child", child).await?;
        cx.sleep("delivery", HOUR).await
    };
    let order = Order { dies: false };
    let id = there.queue.enqueue(order).await.unwrap().id();
    there.start(|worker| worker.handle(parent));
    pass(20).await;
    let live = here.erase(TAG).await.unwrap().live_jobs;
    assert_eq!(live, [(QueueName::new("default").unwrap(), id)]);
    pass(3600).await;
    assert_eq!((there.runs("child"), waiting(&there.queue).await), (1, 0));
}
