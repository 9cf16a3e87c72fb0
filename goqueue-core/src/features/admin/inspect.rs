//! The administrative calls of a queue: those of its driver, and what they change in the state
//! store.

use std::{collections::BTreeSet, sync::Arc};

use async_trait::async_trait;
use futures_util::{FutureExt, StreamExt, TryStreamExt, stream};

use crate::{
    batch::{
        end::removal,
        records::{head::Head, ledger::Ledger},
        running::{member::AT_ONCE, retry::Reopened},
    },
    control::{DeadLetters, Retried, Runnable, lift_cancellations, only_runnable},
    driver::{
        Blocking, ConnectionLimits, DeadLetterInfo, FilteredPage, Inspect, JobInfo, JobState, Page,
        PageRequest, QueueStats, QuickStats, Removal, Selection,
    },
    ending::{self, Cause},
    error::{Error, Result},
    job::{JobId, QueueName},
    journal::end_pauses,
    outcome::dead::note_letters,
    queue::{Inner, Queue},
    step::history,
    wait::purges,
};

impl Queue {
    /// Returns the administrative calls. Unlike those of the driver itself, they decrypt errors, and lift the
    /// cancellations of dead letters that they requeue. The dead letters of a cancelled batch stay,
    /// and so do those whose deadline has passed. Selecting only such ones returns
    /// [`Error::CancelledBatch`] or [`Error::Expired`].
    ///
    /// Use it to empty a queue or to delete dead letters. To list, count, cancel or retry jobs,
    /// prefer [`jobs`](Self::jobs), which can select them by tag, name or error.
    ///
    /// `purge` reads the jobs before it deletes them, so that their batches count them, and fails
    /// if the state store does. The exception is a queue of more than 10,000 jobs while no batch or
    /// workflow is kept: `purge` then warns, and deletes the rest without storing outcomes.
    ///
    /// # Errors
    /// [`Error::Unsupported`] if the backend has none.
    pub fn inspect(&self) -> Result<&dyn Inspect> {
        self.0.of_driver()?;
        Ok(&*self.0)
    }
}

impl Inner {
    fn to_queue(&self) -> Queue {
        Queue(Arc::new(self.clone()))
    }

    fn of_driver(&self) -> Result<&dyn Inspect> {
        self.driver.inspect().ok_or_else(|| Error::Unsupported {
            driver: self.driver.capabilities().driver,
            capability: "inspection",
        })
    }
}

/// Prepares the records of dead letters, and requeues them. `which` selects `count` of them, and
/// `batches` run again with them.
async fn requeue(
    queue: &Queue,
    letters: &DeadLetters<'_>,
    (which, count): (Selection, usize),
    batches: Retried,
) -> Result<u64> {
    if let Some(store) = queue.optional_store() {
        note_letters(store, letters, &which).await?;
        lift_cancellations(store, letters, &which).await?;
    }

    let reopen = async |(id, (head, jobs)): (_, (Arc<Head>, Vec<_>))| {
        Ledger::new(queue, id)
            .reopen(&head, letters.name, &jobs)
            .await
    };
    let reopened = stream::iter(Vec::from_iter(batches.into_iter().map(reopen)));
    let reopened: Vec<_> = reopened.buffer_unordered(AT_ONCE).try_collect().await?;

    let requeued = letters.inspect.requeue_dead(letters.name, which).await?;
    let has_all = requeued == count as u64;

    let finish = async |batch: Reopened| {
        if let Err(error) = batch.finish(has_all).await {
            tracing::warn!(%error, "failed to check the batch of a retried job; a worker does it");
        }
    };
    let finished = stream::iter(Vec::from_iter(reopened.into_iter().map(finish)));
    finished.buffer_unordered(AT_ONCE).count().await;
    Ok(requeued)
}

#[async_trait]
#[warn(
    clippy::missing_trait_methods,
    reason = "a default would hide the driver's method"
)]
impl Inspect for Inner {
    async fn requeue_dead(&self, queue: &QueueName, which: Selection) -> Result<u64> {
        let handle = self.to_queue();
        let inspect = self.of_driver()?;
        let letters = DeadLetters {
            inspect,
            name: queue,
            can_look_up: handle.can_look_up(),
        };

        // A backend without lookups lists only as many letters as fit into memory, so a large
        // number takes several rounds.
        let expected = match which {
            Selection::All if !letters.can_look_up => inspect.stats(queue).await?.dead,
            _ => 0,
        };

        let mut seen = BTreeSet::new();
        let mut requeued = 0;
        loop {
            let Runnable {
                mut ids,
                refusal,
                has_duplicates,
                mut batches,
            } = only_runnable(&handle, &letters, &which).await?;
            match refusal {
                // A batch has to know exactly which of its jobs are requeued.
                None if seen.is_empty()
                    && !has_duplicates
                    && batches.is_empty()
                    && ids.len() as u64 >= expected =>
                {
                    return requeue(&handle, &letters, (which, ids.len()), batches).await;
                }
                None => {}
                Some(error) if seen.is_empty() && ids.is_empty() => return Err(error),
                Some(first) => {
                    tracing::warn!(%queue, %first, "not retrying dead letters that would not run");
                }
            }

            // A job that has died again in the meantime is not retried twice.
            batches.retain(|_, (_, jobs)| {
                jobs.retain(|(_, id)| !seen.contains(id));
                !jobs.is_empty()
            });
            ids.retain(|id| seen.insert(*id));
            if ids.is_empty() {
                return Ok(requeued);
            }

            let count = ids.len();
            requeued += requeue(&handle, &letters, (Selection::Ids(ids), count), batches).await?;
            if requeued >= expected {
                return Ok(requeued);
            }
        }
    }

    async fn queues(&self) -> Result<Vec<QueueName>> {
        self.of_driver()?.queues().await
    }

    async fn connection_limits(&self) -> Result<Option<ConnectionLimits>> {
        self.of_driver()?.connection_limits().await
    }

    fn blocking(&self) -> Option<&dyn Blocking> {
        self.driver.inspect()?.blocking()
    }

    async fn stats(&self, queue: &QueueName) -> Result<QueueStats> {
        self.of_driver()?.stats(queue).await
    }

    async fn quick_stats(&self, queue: &QueueName) -> Result<QuickStats> {
        self.of_driver()?.quick_stats(queue).await
    }

    async fn peek(
        &self,
        queue: &QueueName,
        state: JobState,
        page: PageRequest,
    ) -> Result<Page<JobInfo>> {
        let page = self.of_driver()?.peek(queue, state, page).await?;
        Ok(self.codecs.reveal(page))
    }

    async fn peek_containing(
        &self,
        queue: &QueueName,
        state: JobState,
        text: &str,
        page: PageRequest,
    ) -> Result<FilteredPage> {
        let inspect = self.of_driver()?;
        let page = inspect.peek_containing(queue, state, text, page).await?;
        Ok(self.codecs.reveal(page))
    }

    async fn peek_tagged(
        &self,
        queue: &QueueName,
        state: JobState,
        tag: &str,
        page: PageRequest,
    ) -> Result<Option<Page<JobInfo>>> {
        let inspect = self.of_driver()?;
        let page = inspect.peek_tagged(queue, state, tag, page).await?;
        Ok(self.codecs.reveal(page))
    }

    async fn job(&self, queue: &QueueName, id: JobId) -> Result<Option<JobInfo>> {
        Ok(self.codecs.reveal(self.of_driver()?.job(queue, id).await?))
    }

    async fn run_now(&self, queue: &QueueName, ids: &[JobId]) -> Result<u64> {
        let inspect = self.of_driver()?;
        if let Some(store) = self.to_queue().optional_store() {
            // Otherwise the run would mistake its early start for a wake-up by a signal or a child,
            // and go on waiting for its retry.
            let make_due = |history: &mut history::History| {
                history.not_before = None;
                history.step_retry = None;
            };
            history::edit(store, ids, make_due).await?;
            end_pauses(store, ids).await?;
        }

        inspect.run_now(queue, ids).await
    }

    async fn remove(&self, queue: &QueueName, id: JobId) -> Result<Removal> {
        let handle = self.to_queue();
        if !handle.can_look_up() {
            return handle.remove_copy(queue, id).await;
        }
        handle.end_job(queue, id, Cause::Cancelled).await
    }

    /// Leaves all jobs to `remove`, since the driver's method would tell no listener.
    async fn remove_many(&self, _: &QueueName, _: &[JobId]) -> Result<Vec<JobId>> {
        Ok(Vec::new())
    }

    /// Only a worker knows that a job has succeeded, and it calls the driver itself.
    async fn remove_keeping_hold(&self, _: &QueueName, _: JobId) -> Result<Removal> {
        let handle = self.to_queue();
        Err(handle.unsupported("removing a job without freeing its key"))
    }

    async fn dead_letters(
        &self,
        queue: &QueueName,
        page: PageRequest,
    ) -> Result<Page<DeadLetterInfo>> {
        let page = self.of_driver()?.dead_letters(queue, page).await?;
        Ok(self.codecs.reveal(page))
    }

    async fn newest_dead_letters(
        &self,
        queue: &QueueName,
        page: PageRequest,
    ) -> Result<Page<DeadLetterInfo>> {
        let page = self.of_driver()?.newest_dead_letters(queue, page).await?;
        Ok(self.codecs.reveal(page))
    }

    async fn dead_letter(&self, queue: &QueueName, id: JobId) -> Result<Option<DeadLetterInfo>> {
        let letter = self.of_driver()?.dead_letter(queue, id).await?;
        Ok(self.codecs.reveal(letter))
    }

    async fn delete_dead(&self, queue: &QueueName, which: Selection) -> Result<u64> {
        ending::delete_dead(&self.to_queue(), queue, which).await
    }

    async fn purge(&self, queue: &QueueName) -> Result<u64> {
        let handle = self.to_queue();
        let has_batches = || async { removal::has_batches(handle.store("purge")?).await }.boxed();
        purges::noted(&handle, queue, ending::purge(&handle, queue, &has_batches)).await
    }
}
