//! Fails, delays or overtakes one kind of call. A faulty driver cannot tell the kinds of records
//! apart, has only transient errors, and leaves administrative calls alone.

use std::{
    fmt,
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
    time::SystemTime,
};

use goqueue_core::{
    DeadLetters, Error, JobId, Result, async_trait,
    driver::{
        AttemptsById, Capabilities, Claim, ClaimRequest, DeadLetterInfo, Dispatcher, Driver,
        DueRecords, Export, FinishedStore, Inspect, JobInfo, JobState, Lease, LeaseOutcome,
        Maintenance, NewJob, Page, PageRequest, PushOutcome, QueueStats, Record, RecordKey,
        RecordWrite, Removal, Routing, Settlement, StateStore, Transfer, WriteOutcome,
    },
    job::Priority,
};

use super::*;

/// A call that is about to reach the backend, or in the past tense one that has reached it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Call {
    /// A read of a record of this kind.
    Read(&'static str),
    Write(&'static str),
    Delete(&'static str),
    CheckRoom,
    Push,
    Pushed,
    Settled,
    Peek,
    LookUp,
    Remove,
    Requeue,
    Requeued,
    DeleteDead,
    MoveToFront,
}

type Hook = Box<dyn Fn(Call) -> BoxFuture<'static, Result<()>> + Send + Sync>;

/// Returns a handle that awaits `hook` at each call, and fails the call with its error. The
/// backend cannot tell which job blocks another.
pub(super) fn intercepted<F: Future<Output = Result<()>> + Send + 'static>(
    queue: &Queue,
    hook: impl Fn(Call) -> F + Send + Sync + 'static,
) -> Queue {
    let hook: Hook = Box::new(move |call| Box::pin(hook(call)));
    let inner = Arc::clone(queue.driver());
    Queue::new(Interceptor { inner, hook }).with_config(queue.config().clone())
}

/// Returns a handle that awaits `action` at the first such call.
pub(super) fn at(
    queue: &Queue,
    call: Call,
    action: impl Future<Output = ()> + Send + 'static,
) -> Queue {
    at_nth(queue, call, 0, action)
}

/// Like [`at`], after `skipped` such calls.
pub(super) fn at_nth(
    queue: &Queue,
    call: Call,
    skipped: usize,
    action: impl Future<Output = ()> + Send + 'static,
) -> Queue {
    let (seen, action) = (AtomicUsize::new(0), Mutex::new(Some(action)));
    intercepted(queue, move |now| {
        let has_come = now == call && seen.fetch_add(1, Relaxed) == skipped;
        let action = action.lock().take_if(|_| has_come);
        async move {
            if let Some(action) = action {
                action.await;
            }
            Ok(())
        }
    })
}

/// Returns a handle on which the first `times` such calls fail.
pub(super) fn failing(queue: &Queue, call: Call, times: usize, error: fn() -> Error) -> Queue {
    let seen = AtomicUsize::new(0);
    intercepted(queue, move |now| {
        let fails = now == call && seen.fetch_add(1, Relaxed) < times;
        std::future::ready(if fails { Err(error()) } else { Ok(()) })
    })
}

/// Returns a handle on which each such call takes this long.
pub(super) fn slowed(queue: &Queue, call: Call, time: Duration) -> Queue {
    intercepted(queue, move |now| async move {
        if now == call {
            tokio::time::sleep(time).await;
        }
        Ok(())
    })
}

pub(super) fn outage() -> Error {
    backend_error(true, "no connection".into())
}

pub(super) fn refusal() -> Error {
    backend_error(false, "permission denied".into())
}

pub(super) fn backend_error(transient: bool, source: goqueue_core::BoxError) -> Error {
    Error::Backend {
        driver: "memory",
        operation: "call",
        transient,
        source,
    }
}

struct Interceptor {
    inner: Arc<dyn Driver>,
    hook: Hook,
}

impl Interceptor {
    async fn meet(&self, call: Call) -> Result<()> {
        (self.hook)(call).await
    }

    async fn meet_each(&self, mut calls: Vec<Call>) -> Result<()> {
        calls.dedup();
        for call in calls {
            self.meet(call).await?;
        }
        Ok(())
    }

    fn records(&self) -> &dyn StateStore {
        self.inner.state().unwrap()
    }

    fn jobs(&self) -> &dyn Inspect {
        self.inner.inspect().unwrap()
    }

    fn moves(&self) -> &dyn Transfer {
        self.inner.transfer().unwrap()
    }
}

impl fmt::Debug for Interceptor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Interceptor").finish_non_exhaustive()
    }
}

#[async_trait]
impl Driver for Interceptor {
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
        self.meet(Call::Push).await?;
        let pushed = self.inner.push(jobs).await;
        self.meet(Call::Pushed).await.and(pushed)
    }

    async fn check_room(&self, _: &[QueueName]) -> Result<()> {
        self.meet(Call::CheckRoom).await
    }

    async fn claim(&self, request: ClaimRequest) -> Result<Vec<Claim>> {
        self.inner.claim(request).await
    }

    async fn extend(&self, leases: Vec<Lease>, by: Duration) -> Result<Vec<LeaseOutcome>> {
        self.inner.extend(leases, by).await
    }

    async fn settle(&self, settlements: Vec<Settlement>) -> Result<Vec<LeaseOutcome>> {
        let settled = self.inner.settle(settlements).await;
        self.meet(Call::Settled).await.and(settled)
    }

    async fn maintain(&self, queues: &[QueueName]) -> Result<Maintenance> {
        self.inner.maintain(queues).await
    }

    async fn close(&self) -> Result<()> {
        self.inner.close().await
    }

    fn inspect(&self) -> Option<&dyn Inspect> {
        Some(self)
    }

    fn state(&self) -> Option<&dyn StateStore> {
        Some(self)
    }

    fn transfer(&self) -> Option<&dyn Transfer> {
        Some(self)
    }

    fn finished(&self) -> Option<&dyn FinishedStore> {
        self.inner.finished()
    }

    fn routing(&self) -> Option<&dyn Routing> {
        self.inner.routing()
    }

    fn test_time(&self) -> Option<SystemTime> {
        self.inner.test_time()
    }
}

#[async_trait]
impl StateStore for Interceptor {
    async fn read(&self, keys: Vec<RecordKey>) -> Result<Vec<Option<Record>>> {
        let calls = keys.iter().map(|key| Call::Read(key.kind)).collect();
        self.meet_each(calls).await?;
        self.records().read(keys).await
    }

    async fn write(&self, writes: Vec<RecordWrite>) -> Result<Vec<WriteOutcome>> {
        let calls = writes.iter().map(|write| match write.record {
            Some(_) => Call::Write(write.key.kind),
            None => Call::Delete(write.key.kind),
        });
        let calls = calls.collect();
        self.meet_each(calls).await?;
        self.records().write(writes).await
    }

    async fn due(&self, keys: Vec<RecordKey>, hold: Duration) -> Result<DueRecords> {
        self.records().due(keys, hold).await
    }

    async fn list(&self, kind: &'static str, page: PageRequest) -> Result<Page<(String, Record)>> {
        self.records().list(kind, page).await
    }

    async fn scan(&self, page: PageRequest) -> Result<Page<RecordWrite>> {
        self.records().scan(page).await
    }
}

#[async_trait]
impl Inspect for Interceptor {
    async fn queues(&self) -> Result<Vec<QueueName>> {
        self.jobs().queues().await
    }

    async fn stats(&self, queue: &QueueName) -> Result<QueueStats> {
        self.jobs().stats(queue).await
    }

    async fn peek(
        &self,
        queue: &QueueName,
        state: JobState,
        page: PageRequest,
    ) -> Result<Page<JobInfo>> {
        self.meet(Call::Peek).await?;
        self.jobs().peek(queue, state, page).await
    }

    async fn job(&self, queue: &QueueName, id: JobId) -> Result<Option<JobInfo>> {
        self.meet(Call::LookUp).await?;
        self.jobs().job(queue, id).await
    }

    async fn remove(&self, queue: &QueueName, id: JobId) -> Result<Removal> {
        self.meet(Call::Remove).await?;
        self.jobs().remove(queue, id).await
    }

    async fn run_now(&self, queue: &QueueName, ids: &[JobId]) -> Result<u64> {
        self.jobs().run_now(queue, ids).await
    }

    async fn dead_letters(
        &self,
        queue: &QueueName,
        page: PageRequest,
    ) -> Result<Page<DeadLetterInfo>> {
        self.jobs().dead_letters(queue, page).await
    }

    async fn dead_letter(&self, queue: &QueueName, id: JobId) -> Result<Option<DeadLetterInfo>> {
        self.jobs().dead_letter(queue, id).await
    }

    async fn requeue_dead(&self, queue: &QueueName, which: Selection) -> Result<u64> {
        self.meet(Call::Requeue).await?;
        let requeued = self.jobs().requeue_dead(queue, which).await;
        self.meet(Call::Requeued).await.and(requeued)
    }

    async fn delete_dead(&self, queue: &QueueName, which: Selection) -> Result<u64> {
        self.meet(Call::DeleteDead).await?;
        self.jobs().delete_dead(queue, which).await
    }

    async fn purge(&self, queue: &QueueName) -> Result<u64> {
        self.jobs().purge(queue).await
    }
}

#[async_trait]
impl Transfer for Interceptor {
    async fn export(&self, queue: &QueueName) -> Result<Option<Box<dyn Export>>> {
        self.moves().export(queue).await
    }

    async fn import(&self, jobs: &[NewJob], attempts: &AttemptsById) -> Result<Vec<PushOutcome>> {
        self.moves().import(jobs, attempts).await
    }

    fn sink(&self) -> Box<dyn DeadLetters> {
        self.moves().sink()
    }

    async fn move_to_front(
        &self,
        queue: &QueueName,
        priority: Priority,
        ids: &[JobId],
    ) -> Result<()> {
        self.meet(Call::MoveToFront).await?;
        self.moves().move_to_front(queue, priority, ids).await
    }
}
