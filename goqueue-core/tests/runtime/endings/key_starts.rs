//! A job with `unique_until_started` has its key until it really starts.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use goqueue_core::{
    Priority, Result, async_trait,
    driver::{
        Capabilities, Claim, ClaimRequest, Dispatcher, Driver, Feature, Inspect, Lease,
        LeaseOutcome, Maintenance, NewJob, PushOutcome, Routing, Settlement,
    },
};
use goqueue_memory::MemoryDriver;

use super::*;

/// A backend without priorities, which fails to free keys while `is_failing`.
#[derive(Debug)]
struct Sticky {
    inner: MemoryDriver,
    is_failing: AtomicBool,
}

fn sticky() -> Arc<Sticky> {
    Arc::new(Sticky {
        inner: MemoryDriver::new(),
        is_failing: AtomicBool::new(true),
    })
}

#[async_trait]
impl Driver for Sticky {
    fn capabilities(&self) -> &Capabilities {
        self.inner.capabilities()
    }

    fn dispatcher(&self) -> &Dispatcher {
        self.inner.dispatcher()
    }

    async fn ping(&self) -> Result<()> {
        self.inner.ping().await
    }

    async fn push(&self, jobs: Vec<NewJob>) -> Result<Vec<PushOutcome>> {
        self.inner.push(jobs).await
    }

    async fn claim(&self, request: ClaimRequest) -> Result<Vec<Claim>> {
        self.inner.claim(request).await
    }

    async fn extend(&self, leases: Vec<Lease>, by: Duration) -> Result<Vec<LeaseOutcome>> {
        self.inner.extend(leases, by).await
    }

    async fn settle(&self, settlements: Vec<Settlement>) -> Result<Vec<LeaseOutcome>> {
        self.inner.settle(settlements).await
    }

    async fn maintain(&self, queues: &[QueueName]) -> Result<Maintenance> {
        self.inner.maintain(queues).await
    }

    fn inspect(&self) -> Option<&dyn Inspect> {
        Driver::inspect(&self.inner)
    }

    fn routing(&self) -> Option<&dyn Routing> {
        Some(self)
    }

    async fn close(&self) -> Result<()> {
        self.inner.close().await
    }
}

#[async_trait]
impl Routing for Sticky {
    fn supports(&self, feature: Feature) -> bool {
        feature == Feature::Replace
    }

    async fn key_holder(&self, queue: &QueueName, key: &str) -> Result<Option<JobId>> {
        self.inner.key_holder(queue, key).await
    }

    async fn free_key(&self, queue: &QueueName, key: &str, holder: JobId) -> Result<()> {
        if self.is_failing.load(Relaxed) {
            return Err(Error::Backend {
                driver: "sticky",
                operation: "free a key",
                transient: true,
                source: "no connection".into(),
            });
        }
        self.inner.free_key(queue, key, holder).await
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_does_not_start_until_its_key_is_freed() {
    let backend = sticky();
    let rig = Rig::on(backend.clone());
    let job = rig.queue.enqueue(task("a")).max_attempts(1);
    job.unique_key("k").unique_until_started().await.unwrap();
    rig.start(|worker| worker);
    pass(30).await;
    assert_eq!(rig.runs("a"), 0);
    backend.is_failing.store(false, Relaxed);
    pass(5).await;
    assert_eq!(rig.runs("a"), 1);
}

#[tokio::test(start_paused = true)]
async fn a_worker_without_the_handler_leaves_the_key_taken() {
    let rig = Rig::new();
    let job = || {
        let job = rig.queue.enqueue_raw("unknown", "1");
        job.unique_key("k").unique_until_started()
    };
    job().await.unwrap();
    rig.start(|worker| worker);
    pass(5).await;
    assert!(job().await.unwrap().is_duplicate());
}

#[tokio::test(start_paused = true)]
async fn a_backend_without_priorities_refuses_a_move_to_one() {
    let queue = Rig::on(sticky()).queue;
    let moved = queue.jobs().move_to_priority(Priority::High).await;
    let error = moved.unwrap_err().to_string();
    assert!(error.contains("use queues with weights"), "{error}");
}
