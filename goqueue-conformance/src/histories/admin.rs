//! The administrative part of a replay.

use goqueue_core::driver::{DeadLetterInfo, PageRequest, Selection};

use super::{
    history::QUEUES,
    replay::{Broken, Replay, same},
};
use crate::tools::is_counted_as;

/// The administrative operations, and the comparison of stats and dead letters.
impl Replay<'_> {
    pub(super) async fn requeue(&mut self, queue: usize, job: Option<usize>) -> Result<(), Broken> {
        let client = self.at(queue);
        let which = self.selection(job);
        let Some(inspect) = client.inspect() else {
            return Ok(());
        };

        let expected = self.model.queue(&client.queue).requeue_dead(which.clone());
        let moved = inspect.requeue_dead(&client.queue, which).await;
        same!(
            matches!(moved, Ok(moved) if moved == expected),
            "expected: requeue_dead moves {expected} jobs\nhappened: {moved:?}"
        );
        Ok(())
    }

    pub(super) async fn delete(&mut self, queue: usize, job: Option<usize>) -> Result<(), Broken> {
        let client = self.at(queue);
        let which = self.selection(job);
        let Some(inspect) = client.inspect() else {
            return Ok(());
        };

        let expected = self.model.queue(&client.queue).delete_dead(which.clone());
        let deleted = inspect.delete_dead(&client.queue, which).await;
        same!(
            matches!(deleted, Ok(deleted) if deleted == expected),
            "expected: delete_dead removes {expected} dead letters\nhappened: {deleted:?}"
        );
        Ok(())
    }

    pub(super) async fn purge(&mut self, queue: usize) -> Result<(), Broken> {
        let client = self.at(queue);
        let Some(inspect) = client.inspect() else {
            return Ok(());
        };

        client.upkeep().await;
        let expected = self.model.queue(&client.queue).purge();
        let purged = inspect.purge(&client.queue).await;
        same!(
            matches!(purged, Ok(purged) if purged == expected),
            "expected: purge removes {expected} jobs\nhappened: {purged:?}"
        );
        Ok(())
    }

    /// Compares the counts and the dead letters of both queues.
    pub(super) async fn compare(&mut self) -> Result<(), Broken> {
        for queue in 0..QUEUES.len() {
            let client = self.at(queue);
            let Some(inspect) = client.inspect() else {
                return Ok(());
            };

            client.upkeep().await;
            let expected = self.model.queue(&client.queue).stats();
            let stats = inspect.stats(&client.queue).await;

            let jobs = [
                expected.ready,
                expected.scheduled,
                expected.running,
                expected.dead,
            ];
            let can = client.driver.capabilities().inspect;
            same!(
                matches!(&stats, Ok(stats) if is_counted_as(can, stats, jobs)),
                "expected: the stats of queue `{}` are {expected:?} at {:?}\nhappened: {stats:?}",
                client.queue,
                self.now()
            );

            let tell = |letters: Vec<DeadLetterInfo>| {
                letters
                    .into_iter()
                    .map(|l| (l.id, l.attempts, l.error, l.body))
                    .collect::<Vec<_>>()
            };
            let expected = self.model.queue(&client.queue);
            let expected = expected.dead_letters(&PageRequest::first(100));
            let expected = expected.map(|page| tell(page.items)).unwrap_or_default();
            let letters = tell(client.dead_letters().await.unwrap_or_default());
            same!(
                letters == expected,
                "expected: queue `{}` has the dead letters {expected:?}\nhappened: {letters:?}",
                client.queue
            );
        }

        Ok(())
    }

    fn selection(&self, job: Option<usize>) -> Selection {
        match job {
            Some(nth) if !self.jobs.is_empty() => {
                Selection::Ids(vec![self.jobs[nth % self.jobs.len()]])
            }
            _ => Selection::All,
        }
    }
}
