//! Stores a new batch or workflow, and deals with a creator that is lost on the way.

use tokio::runtime::Handle;

use super::{
    BatchState,
    definition::{Definition, Listed},
    documents::document,
    head::{CALLBACKS, Head, Kind, LONGEST_WAIT},
    ledger::Ledger,
    marks::{Mark, Marks},
};
use crate::{
    driver::RecordKey,
    error::{Error, Result},
    store::Write,
};

/// The time after which a worker continues for a creator that has stored everything, in milliseconds.
pub(super) const TAKE_OVER: u64 = 20_000;
/// The time after which it no longer starts a workflow. The creator was told of an error, or nothing at all.
pub(super) const TOO_LATE: u64 = 60_000;

impl Ledger {
    /// Stores the records of a new batch, with `also` before its head. Repeating it changes nothing. Returns whether the
    /// head is new. A batch with a key is not listed yet.
    pub(super) async fn create(&self, definition: Definition, also: Option<Write>) -> Result<bool> {
        let Definition {
            mut head,
            graph,
            dependents,
        } = definition;
        let now = self.now().await?;
        (head.created_at, head.changed_at) = (now, now);
        let mark = |job: &Option<_>| {
            if job.is_some() {
                Mark::Unset
            } else {
                Mark::Void
            }
        };
        head.dependents = Marks(dependents.iter().map(mark).collect());
        // The timer first, which deletes the rest if this caller is lost. The head last, which refers to the rest.
        self.start_timer(&head).await?;
        head.patience = Some(head.deadline);
        // A worker of an earlier release may push a job without noting its delay.
        let longest = dependents.iter().flatten().map(|job| job.delay).max();
        head.deadline += longest.unwrap_or_default().min(LONGEST_WAIT);
        let mut writes = Vec::from_iter(head.key.is_none().then(|| self.listing(head.kind)));
        writes.extend(
            graph
                .iter()
                .flat_map(|graph| document(&self.graph_key(), graph)),
        );
        for (at, job) in dependents.iter().enumerate() {
            if let Some(job) = job {
                head.note_stored(job);
                writes.extend(document(&self.job_key(at), job));
            }
        }
        writes.extend(also);
        self.store()?.write(writes).await?;
        let is_new = self
            .store()?
            .write_one(Write::insert(self.head_key(), &head))
            .await?;
        if is_new {
            self.remember(&head);
        }
        Ok(is_new)
    }

    /// Returns the write that lists the batch.
    pub(super) fn listing(&self, kind: Kind) -> Write {
        Write::insert(self.index_key(kind), &Listed { id: self.id }).listed()
    }

    /// Creates a batch without a key, awaits `fill`, and lets the batch end. Cancels it after an error, or if this future is
    /// dropped.
    pub(crate) async fn launch(
        &self,
        mut definition: Definition,
        fill: impl Future<Output = Result<()>>,
    ) -> Result<()> {
        let mut guard = CancelOnDrop(Some(self));
        let launch = async {
            if definition.head.kind == Kind::Batch {
                self.create(definition, None).await?;
                fill.await?;
                return self.commit(false).await;
            }
            definition.head.is_sealed = true;
            let (key, timer) = self
                .timer(self.now().await? + TAKE_OVER, None, None)
                .await?;
            self.create(definition, Some(timer)).await?;
            self.start(key, false).await
        };
        let launched = launch.await;
        let is_handled = match &launched {
            Ok(()) => true,
            // The caller does not wait for a backend that is away.
            Err(error) => !error.is_transient() && self.cancel().await.is_ok(),
        };
        guard.0.take_if(|_| is_handled);
        launched
    }

    /// Declares the batch complete, and enqueues what is then due.
    pub(crate) async fn commit(&self, repairs: bool) -> Result<()> {
        let timer = self.take_over_soon().await?;
        self.seal().await?;
        self.start(timer, repairs).await
    }

    /// Lets a worker repair the batch unless the caller deletes the returned timer.
    pub(super) async fn take_over_soon(&self) -> Result<RecordKey> {
        self.check_at(self.now().await? + TAKE_OVER).await
    }

    pub(super) async fn stop_timer(&self, timer: RecordKey) {
        if let Ok(store) = self.store()
            && let Err(error) = store.forget(&[timer]).await
        {
            tracing::debug!(%error, batch = %self.id, "failed to delete a timer; it fires once");
        }
    }

    async fn start(&self, timer: RecordKey, repairs: bool) -> Result<()> {
        let mut head = self.advance(repairs, |_| {}).await?;
        if head.as_ref().is_some_and(Head::is_unstarted) {
            // The push has failed, and a timer repeats it for as long as it takes.
            head = Some(self.change_head(|head| head.is_accepted = true).await?);
        }
        if head.is_some_and(|head| !head.is_sealed) {
            return Err(Error::Timeout {
                driver: self.queue.capabilities().driver,
                operation: "start a workflow",
                after: std::time::Duration::from_millis(TOO_LATE),
            });
        }
        self.stop_timer(timer).await;
        Ok(())
    }

    /// A write of its own, before the pages are read: the last member either sees it or is seen.
    pub(super) async fn seal(&self) -> Result<()> {
        let seal = |head: &mut Head| {
            head.resume();
            head.is_sealed = true;
        };
        self.change_head(seal).await.map(drop)
    }

    /// Keeps a workflow from starting whose creator was lost too long ago. It is cancelled, unless it has a key: then it waits
    /// for the call to be repeated.
    pub(super) async fn abandon_if_late(&self, head: &Head, now: u64) -> Result<()> {
        if !head.is_unstarted() || now <= head.changed_at + TOO_LATE {
            return Ok(());
        }
        let released = head.dependents.positions(Mark::Released);
        let keys: Vec<_> = released.iter().map(|at| format!("d{at}")).collect();
        if self.chosen(&keys).await?.iter().any(Option::is_some) {
            // A job is running.
            return Ok(());
        }
        tracing::warn!(id = %self.id, name = head.name, "not starting a workflow whose creation has not finished");
        let abandon = |current: &mut Head| {
            if current != head {
                return;
            }
            (current.is_sealed, current.has_copies) = (false, !released.is_empty());
            for at in released.iter().filter(|at| **at >= CALLBACKS) {
                current.dependents.set(*at, Mark::Unset);
            }
            if current.key.is_none() {
                (current.state, current.cancelled_at) = (BatchState::Cancelled, Some(now));
            }
        };
        self.advance(false, abandon).await.map(drop)
    }
}

struct CancelOnDrop<'a>(Option<&'a Ledger>);

impl Drop for CancelOnDrop<'_> {
    fn drop(&mut self) {
        if let (Some(ledger), Ok(runtime)) = (self.0, Handle::try_current()) {
            let ledger = ledger.other(ledger.id);
            runtime.spawn(async move {
                if let Err(error) = ledger.cancel().await {
                    tracing::warn!(%error, batch = %ledger.id, "failed to cancel an incomplete batch or workflow");
                }
            });
        }
    }
}
