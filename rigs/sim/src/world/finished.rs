//! Finished jobs: what the observer finds of them in the end, and erasing one of the two tags.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use goqueue::{
    Config, Envelope, JobId, Queue, QueueName, Result,
    driver::{Driver, PageRequest},
    finished::{FinishedJob, FinishedOutcome},
};

use super::{Client, Process, Site, World, handlers::key_in};
use crate::{
    history::{Event, Key},
    program::QUEUES,
};

/// How long finished jobs are kept.
pub(crate) const KEEP: Duration = Duration::from_secs(100 * 24 * 3600);
const TAGS: [&str; 2] = ["even", "odd"];
const ERASED: &str = TAGS[1];

/// A finished job.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Entry {
    pub(crate) id: JobId,
    /// What its payload says.
    pub(crate) job: Option<Key>,
    pub(crate) outcome: FinishedOutcome,
    /// How many of its attempts have succeeded.
    pub(crate) successes: usize,
}

fn is_erased(tags: &[String]) -> bool {
    tags.iter().any(|tag| tag == ERASED)
}

impl Process {
    pub(super) fn with_finished(
        &self,
        queue: Queue,
        config: &mut Config,
        server: &Arc<dyn Driver>,
    ) -> Queue {
        let setup = &self.world.program.setup;
        if !setup.finished {
            return queue;
        }
        config.finished.keep = Some(KEEP);
        config.finished.max_payload = self.world.max_payload();
        let has_store = server.finished().is_some() && setup.imitates.is_none();
        queue.with_finished(self.line(if has_store { Site::Server } else { Site::Store }, server))
    }
}

async fn finished_jobs(queue: &Queue) -> Result<Vec<FinishedJob>> {
    let (mut all, mut next) = (Vec::new(), Some(queue.finished()));
    while let Some(query) = next {
        let page = query.await?;
        all.extend(page.items);
        next = page.next.map(|cursor| queue.finished().after(cursor));
    }
    Ok(all)
}

/// Returns the finished jobs, dead letters, batches and workflows, each with whether it has the tag
/// that is erased.
async fn stored(queue: &Queue) -> Result<BTreeSet<(String, bool)>> {
    let page = || PageRequest::first(1_000);
    let jobs = finished_jobs(queue).await?.into_iter();
    let mut all = BTreeSet::from_iter(
        jobs.map(|job| (format!("finished job {}", job.id), is_erased(&job.tags))),
    );
    for name in QUEUES.iter().flat_map(QueueName::new) {
        for letter in queue.inspect()?.dead_letters(&name, page()).await?.items {
            let has_tag = Envelope::decode(&letter.body).is_ok_and(|job| is_erased(&job.tags));
            all.insert((format!("dead letter {}", letter.id), has_tag));
        }
    }
    for list in [queue.batches(page()).await?, queue.workflows(page()).await?] {
        all.extend(
            list.items
                .iter()
                .map(|one| (format!("batch {}", one.id), is_erased(&one.tags))),
        );
    }
    Ok(all)
}

impl World {
    /// Returns the tag of a job or batch.
    pub(super) fn tag(&self, key: Key) -> Option<&'static str> {
        self.program
            .setup
            .finished
            .then_some(TAGS[key.label as usize % 2])
    }

    /// Returns `finished.max_payload`, which is the default in every third program.
    fn max_payload(&self) -> usize {
        [262_144, 4_096, 20_000][self.program.seed as usize % 3]
    }

    /// Records the finished jobs, and erases a tag. No job is live.
    pub(super) async fn audit_finished(self: &Arc<Self>) {
        if !self.program.setup.finished || self.network.is_spent() {
            return;
        }
        let observer = self.observer();
        let entry = |job: FinishedJob| {
            let key = job.payload.as_deref().and_then(key_in);
            if key
                .and_then(|key| self.tag(key))
                .is_some_and(|tag| !job.tags.iter().any(|own| own == tag))
            {
                observer.report("tag lost", format!("{key:?} has the tags {:?}", job.tags));
            }
            Entry {
                id: job.id,
                job: key,
                outcome: job.outcome,
                successes: job
                    .attempts
                    .iter()
                    .filter(|one| one.outcome == "succeeded")
                    .count(),
            }
        };
        if let Some(jobs) = observer.expect(finished_jobs(&observer.queue()).await) {
            for job in &jobs {
                if job.is_payload_cut() && job.payload_size <= self.max_payload() as u64 {
                    observer.report("payload cut", format!("{job:?}"));
                }
            }
            let entries = jobs.into_iter().map(entry).collect();
            observer.note(Event::FinishedSeen(entries));
        }
        // On real time, the last checks of the run still wait for dead letters and batches.
        if !self.host.is_real() {
            self.audit().await;
            observer.expect(self.erase().await);
        }
    }

    /// Erases the tag in a process that is killed, and then again.
    async fn erase(self: &Arc<Self>) -> Result<()> {
        let observer = self.observer();
        let (queue, killed) = (
            observer.queue(),
            self.process(Client::Producers, Some(self.program.seed as u32 % 60)),
        );
        let before = stored(&queue).await?;
        self.network
            .is_instant
            .store(true, std::sync::atomic::Ordering::Relaxed);
        killed.live(killed.queue().erase(ERASED)).await;
        self.network
            .is_instant
            .store(false, std::sync::atomic::Ordering::Relaxed);
        let erased = queue.erase(ERASED).await?;
        let after = stored(&queue).await?;
        let live = erased.live_batches.iter().chain(&erased.live_workflows);
        let live = BTreeSet::from_iter(live.map(|id| format!("batch {id}")));
        for (what, _) in after
            .iter()
            .filter(|(what, has_tag)| *has_tag && !live.contains(what))
        {
            observer.report(
                "not erased",
                format!("{what} has the tag, and is neither erased nor reported"),
            );
        }
        for (what, _) in before.difference(&after).filter(|(_, has_tag)| !has_tag) {
            observer.report("erased too much", format!("{what} has another tag"));
        }
        // The checker would take them for lost.
        let is_gone = |id| {
            before.contains(&(format!("batch {id}"), true))
                && !live.contains(&format!("batch {id}"))
        };
        self.known.lock().batches.retain(|_, id| !is_gone(*id));
        Ok(())
    }

    /// Reports finished jobs that are left after all retention times.
    pub(super) async fn find_finished_leftovers(self: &Arc<Self>) {
        if !self.program.setup.finished {
            return;
        }
        let observer = self.observer();
        let now = goqueue_core::system::now();
        let old = observer.queue().finished().until(now - 2 * KEEP).await;
        if let Some(job) = observer.expect(old).and_then(|mut page| page.items.pop()) {
            observer.report("finished job stays", format!("{job:?}"));
        }
    }
}
