//! Stores a new batch or workflow, and deals with a creator that is lost on the way.
//! `records/mod.rs` explains the terms.

use std::{collections::BTreeMap, time::Duration};

use futures_util::{FutureExt, future::try_join};
use tokio::{runtime::Handle, time::Instant};

use super::definition::{Definition, Listed};
use crate::{
    batch::{
        BatchState,
        records::{
            documents::document,
            head::{CALLBACKS, Head, Kind},
            ledger::Ledger,
            marks::Mark,
            runs,
            shape::Shape,
        },
        running::advance::{Decided, NO_REPAIR},
    },
    driver::RecordKey,
    error::{Error, Result},
    store::{Write, sharing},
    system::random_number,
};

/// The time after which a worker continues for a creator that has stored everything, in
/// milliseconds.
pub(crate) const TAKE_OVER: u64 = 20_000;
/// The time after which a worker no longer starts the workflow of a lost creator. The creator was
/// told of an error, or nothing at all.
pub(crate) const TOO_LATE: u64 = 60_000;

impl Ledger {
    /// Stores the records of a new batch. Repeating it changes nothing. Returns whether the head is
    /// new. A batch with a key is not listed yet.
    pub(crate) async fn create(&self, mut definition: Definition) -> Result<bool> {
        let steps = self.records(&mut definition).await?;
        self.store_new(steps, &definition.head).await
    }

    /// Completes the head of a new batch. Returns the writes of its timer, and those of the records
    /// to which the head refers.
    async fn records(&self, definition: &mut Definition) -> Result<[Vec<Write>; 2]> {
        definition.declare_dependents();
        let Definition {
            head,
            graph,
            dependents,
            ..
        } = definition;

        let now = self.now().await?;
        (head.created_at, head.changed_at) = (now, now);

        let timer = self.first_timer(head).await?;
        head.patience = Some(head.deadline);

        let mut writes = Vec::from_iter(head.key.is_none().then(|| self.listing(head.kind)));
        writes.extend(
            graph
                .iter()
                .flat_map(|graph| document(&self.graph_key(), graph)),
        );
        for (at, job) in dependents.iter().enumerate() {
            if let Some(job) = job {
                head.note_stored(job);
                writes.extend(job.writes(&self.job_key(at)));
            }
        }

        Ok([vec![timer], writes])
    }

    /// Writes the timer first, which deletes the rest if this caller is lost, and the head last.
    /// Returns whether the head is new.
    async fn store_new(&self, [timer, rest]: [Vec<Write>; 2], head: &Head) -> Result<bool> {
        let write = Write::insert(self.head_key(), head);
        let stored = write.record().cloned();
        let steps = [timer, rest, vec![write]];
        let is_new = self.store()?.write_in_order(steps).await?.pop() == Some(true);

        if is_new {
            self.remember(head);
            self.continue_from(stored);
        }
        Ok(is_new)
    }

    /// Returns the write that lists the batch.
    pub(crate) fn listing(&self, kind: Kind) -> Write {
        Write::insert(self.index_key(kind), &Listed { id: self.id }).listed()
    }

    /// Creates a batch without a key, awaits `fill`, and lets the batch end. Cancels it after an
    /// error, or if this future is dropped.
    pub(crate) async fn launch(
        &self,
        mut definition: Definition,
        fill: impl Future<Output = Result<()>>,
    ) -> Result<()> {
        let mut guard = CancelOnDrop(Some(self));
        let launch = async {
            let began = Instant::now();
            let mut steps = self.records(&mut definition).await?;
            let soon = definition.head.created_at + TAKE_OVER;
            let (timer, write) = self.timer(soon, None, None).await?;
            // This timer is stored with the records to which the head refers, and so before the
            // head.
            steps[1].push(write);

            if definition.head.kind == Kind::Workflow {
                return self.start_new(definition, steps, timer).await;
            }

            self.store_new(steps, &definition.head).await?;
            fill.await?;

            if began.elapsed() < Duration::from_millis(TAKE_OVER / 2) {
                return self.complete(timer).await;
            }

            // The timer may have fired by the end.
            self.finish_later(timer, false);
            self.complete(self.take_over_soon().await?).await
        };

        let launched = launch.await;
        let is_handled = match &launched {
            Ok(()) => true,
            // The caller does not wait for a backend that is away.
            Err(error) => !error.is_transient() && self.withdraw().await.is_ok(),
        };
        guard.0.take_if(|_| is_handled);

        launched
    }

    /// Stores a workflow whose first jobs are released from the start, and pushes them.
    async fn start_new(
        &self,
        definition: Definition,
        steps: [Vec<Write>; 2],
        timer: RecordKey,
    ) -> Result<()> {
        let Definition {
            mut head,
            graph,
            mut dependents,
            ..
        } = definition;

        head.is_sealed = true;
        graph.map(|graph| Shape::of(&graph).release(&mut head));
        let token = random_number();
        let released = head.dependents.positions(Mark::Released);

        if released.is_empty() {
            self.store_new(steps, &head).await?;
            return self.start(timer, NO_REPAIR).await;
        }

        head.add_sender(token);
        self.store_new(steps, &head).await?;

        let job = |at: &usize| Some((*at, dependents[*at].take()?));
        let decided = Decided {
            head,
            stored: self.take_known(),
            jobs: BTreeMap::from_iter(released.iter().filter_map(job)),
            released,
            has_ended: false,
            repairs: NO_REPAIR,
        };

        self.accept(self.push_released(token, decided).await?)
            .await?;
        self.finish_later(timer, false);
        Ok(())
    }

    /// Seals a batch whose members are all pushed. If they have ended already, it also ends the
    /// batch.
    async fn complete(&self, timer: RecordKey) -> Result<()> {
        let head = self.last_head().unwrap_or_default();
        let ((), is_pending) = try_join(self.seal(), self.is_last_page_pending(&head)).await?;
        if !is_pending {
            return self.start(timer, NO_REPAIR).await;
        }

        // The last member may still have ended between that read and the seal, which is too rare to
        // wait for.
        self.finish_later(timer, true);
        Ok(())
    }

    /// Deletes a timer in the background, after checking the batch if that is needed. If this
    /// process ends first, the timer does the same.
    fn finish_later(&self, timer: RecordKey, checks: bool) {
        let ledger = self.other(self.id);
        let task = async move {
            if checks && let Err(error) = ledger.advance(NO_REPAIR, |_| {}).await {
                return tracing::debug!(%error, batch = %ledger.id, "failed to check a new batch; a worker does it");
            }
            sharing(ledger.stop_timer(timer)).await;
        };

        tokio::spawn(task.boxed());
    }

    /// Declares the batch complete, and enqueues what is then due.
    pub(crate) async fn commit(&self, repairs: bool) -> Result<()> {
        let timer = self.take_over_soon().await?;
        self.seal().await?;
        self.start(timer, repairs).await
    }

    /// Lets a worker repair the batch unless the caller deletes the returned timer.
    pub(crate) async fn take_over_soon(&self) -> Result<RecordKey> {
        self.check_at(self.now().await? + TAKE_OVER).await
    }

    pub(crate) async fn stop_timer(&self, timer: RecordKey) {
        if let Ok(store) = self.store()
            && let Err(error) = store.forget(&[timer]).await
        {
            tracing::debug!(%error, batch = %self.id, "failed to delete a timer; it fires once");
        }
    }

    /// Enqueues what is due in a sealed batch, and then deletes the timer that would do so after a
    /// crash.
    async fn start(&self, timer: RecordKey, repairs: bool) -> Result<()> {
        self.accept(self.advance(repairs, |_| {}).await?).await?;
        self.stop_timer(timer).await;
        Ok(())
    }

    /// Makes sure that a workflow starts whose creator is about to return, given its head after the
    /// first push.
    async fn accept(&self, mut head: Option<Head>) -> Result<()> {
        if head.as_ref().is_some_and(Head::is_unstarted) {
            // The push has failed, and a timer repeats it for as long as it takes.
            head = Some(self.change_head(|head| head.is_accepted = true).await?);
        }

        if head.is_some_and(|head| !head.is_sealed) {
            return Err(Error::Timeout {
                driver: self.queue.capabilities().driver,
                operation: "start a workflow",
                after: Duration::from_millis(TOO_LATE),
            });
        }

        Ok(())
    }

    /// Seals the head with a write of its own, before the pages are read. So either the last member
    /// sees the seal, or the creator sees that member's mark.
    async fn seal(&self) -> Result<()> {
        self.change_head(Head::seal).await.map(drop)
    }

    /// Keeps a workflow from starting whose creator was lost too long ago. It is cancelled, unless
    /// it has a key: then it waits for the call to be repeated.
    pub(crate) async fn abandon_if_late(&self, head: &Head, now: u64) -> Result<()> {
        if !head.is_unstarted() || now <= head.changed_at + TOO_LATE {
            return Ok(());
        }

        let released = head.dependents.positions(Mark::Released);
        let keys: Vec<_> = released.iter().map(|at| runs::copy_key(*at, 0)).collect();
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

        self.advance(NO_REPAIR, abandon).await.map(drop)
    }
}

/// Withdraws the batch in the background, unless `launch` has taken the ledger out.
struct CancelOnDrop<'a>(Option<&'a Ledger>);

impl Drop for CancelOnDrop<'_> {
    fn drop(&mut self) {
        if let (Some(ledger), Ok(runtime)) = (self.0, Handle::try_current()) {
            let ledger = ledger.other(ledger.id);
            let task = async move {
                if let Err(error) = ledger.withdraw().await {
                    tracing::warn!(%error, batch = %ledger.id, "failed to cancel an incomplete batch or workflow");
                }
            };
            runtime.spawn(task.boxed());
        }
    }
}
