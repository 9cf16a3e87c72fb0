//! Finds and erases batches and workflows by tag, key or name. There is no index for that, so a
//! search reads the main records (*heads*) of the batches in chunks.

use super::{
    BatchId, BatchState, BatchStatus,
    end::{
        find::Search,
        phase::{Next, Situation},
    },
    list::{CHUNK, statuses},
    records::{
        head::{Head, Kind},
        kinds,
        ledger::Ledger,
        marks::Mark,
    },
    running::advance::NO_REPAIR,
};
use crate::{driver::RecordKey, error::Result, queue::Queue, store::Pages};

/// The most matches of each kind that a search returns.
const MAX_MATCHES: usize = 50;

/// The result of [`Queue::search_batches`].
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct BatchMatches {
    /// Up to 50 batches, the newest first.
    pub batches: Vec<BatchStatus>,
    /// Up to 50 workflows, the newest first.
    pub workflows: Vec<BatchStatus>,
    /// How many batches and workflows were read.
    pub looked_at: u64,
    /// Whether the search has read all batches and workflows, and returns all matches.
    pub is_complete: bool,
}

impl Queue {
    /// Finds the batches and workflows that have `text` as a tag or as their key, or in their name.
    /// Reads about `most` of the newest of each kind.
    ///
    /// # Errors
    /// As for [`batches`](Queue::batches).
    pub async fn search_batches(&self, text: &str, most: u64) -> Result<BatchMatches> {
        let lower = text.to_lowercase();
        let is_match = |head: &Head| {
            head.tags.iter().any(|tag| tag == text)
                || head.key.as_deref() == Some(text)
                || head.name.to_lowercase().contains(&lower)
        };

        let mut all = BatchMatches {
            is_complete: true,
            ..BatchMatches::default()
        };
        for (kind, found) in [
            (Kind::Batch, &mut all.batches),
            (Kind::Workflow, &mut all.workflows),
        ] {
            let mut pages = Pages::of(CHUNK);
            let mut read = 0;
            while read < most && found.len() < MAX_MATCHES && !pages.is_done() {
                let mut heads = self.next_heads(kind, &mut pages).await?;
                read += heads.len() as u64;

                heads.retain(|(_, head)| head.parent.is_none() && is_match(head));
                all.is_complete &= found.len() + heads.len() <= MAX_MATCHES;
                heads.truncate(MAX_MATCHES - found.len());
                found.extend(statuses(&heads).await?);
            }

            all.looked_at += read;
            all.is_complete &= pages.is_done();
        }

        Ok(all)
    }

    /// Deletes the batches with this tag that have ended. Returns their number, and the ids of the
    /// batches that are still needed.
    pub(crate) async fn erase_batches(&self, kind: Kind, tag: &str) -> Result<(u64, Vec<BatchId>)> {
        let mut pages = Pages::of(CHUNK);
        let mut erased = 0;
        let mut live = Vec::new();

        while !pages.is_done() {
            for (ledger, head) in self.next_heads(kind, &mut pages).await? {
                if !head.tags.iter().any(|own| own == tag) {
                    continue;
                }

                if ledger.erase(head).await? {
                    erased += 1;
                } else {
                    live.push(ledger.id);
                }
            }
        }

        Ok((erased, live))
    }

    /// Deletes payloads and outputs of jobs whose batch or workflow stays. If the batch still needs
    /// these records, deletes nothing and returns its kind.
    pub(crate) async fn erase_from_batch(
        &self,
        id: BatchId,
        keys: Vec<RecordKey>,
    ) -> Result<Option<Kind>> {
        let ledger = Ledger::new(self, id);
        if let Some(head) = ledger.head().await?
            && (head.state == BatchState::Running || head.dependents.0.contains(&Mark::Released))
        {
            return Ok(Some(head.kind));
        }

        let (jobs, outputs): (Vec<_>, Vec<_>) =
            keys.into_iter().partition(|key| kinds::DOCUMENT.has(key));
        ledger.delete_documents(&jobs).await?;
        ledger.store()?.forget(&outputs).await.map(|()| None)
    }
}

impl Ledger {
    /// Deletes the batch as if it were not kept after its end. Returns false if jobs still need it.
    /// The timer of the batch stays, and finishes the deletion if this process crashes halfway.
    async fn erase(&self, head: Head) -> Result<bool> {
        // A worker would remove these jobs eventually.
        self.end_jobs(&head, &mut Search::whole(), usize::MAX)
            .await?;

        let head = match head.cancelled_at {
            Some(_) => self.advance(NO_REPAIR, |_| {}).await?,
            None => Some(head),
        };
        let Some(head) = head.filter(|head| head.state != BatchState::Running) else {
            return Ok(self.head().await?.is_none());
        };

        let head = Head {
            keep: 0,
            waits_until: 0,
            ..head
        };
        let (counts, progress) = self.count(&head).await?;
        let now = self.now().await?.max(progress);
        let situation = Situation {
            head: &head,
            counts,
            progress,
            now,
            is_erased: true,
            retention: 0,
        };

        if self.fate(&situation, &mut Search::whole()).await? != Next::Delete {
            return Ok(false);
        }

        if !self.queue.can_look_up()
            && (situation.may_have_leftover_jobs() || self.workflow_of(&head).await?.is_some())
        {
            return self.erase_all_but_marks(&head).await.map(|()| true);
        }

        if !self.begin_deletion(&head).await? {
            return Ok(false);
        }
        while !self.delete_head(&head).await? {}
        self.delete_definition(head.kind, head.dependents.0.len())
            .await?;

        Ok(true)
    }

    /// Deletes the payloads, the outputs, the name, the key and the tags. Without lookups, nothing
    /// proves that the queues have no job of the batch left, and only the head and the marks keep
    /// such a job from running. The timer deletes them later.
    async fn erase_all_but_marks(&self, head: &Head) -> Result<()> {
        let store = self.store()?;
        let dependents = 0..head.dependents.0.len();
        let jobs = Vec::from_iter(dependents.clone().map(|at| self.job_key(at)));
        self.delete_documents(&jobs).await?;
        store
            .forget(&Vec::from_iter(dependents.map(|at| self.output_key(at))))
            .await?;
        self.delete_outputs(head).await?;
        store.forget(&self.failure_records()).await?;

        if let Some(removal) = self.key_removal(head).await? {
            store.write_one(removal).await?;
        }

        // The tags and the listing go last, since a repeated call finds the batch by them.
        let erase = |head: &mut Head| {
            head.is_erased = true;
            head.name.clear();
            head.key = None;
            head.tags.clear();
            head.defaults = None;
            head.keep = 0;
        };
        self.update_head(erase).await?;
        store.forget(&[self.index_key(head.kind)]).await
    }
}
