//! Runs a workflow again from one of its jobs.
//!
//! A rerun is a new workflow. Resetting the marks of the old one would let a late copy of one of its
//! jobs run a second time. The jobs that do not run again are *carried over*: they count as
//! succeeded from the start, and their outputs are copied, since the old workflow expires earlier.

use std::{collections::BTreeMap, iter};

use super::{NodeState, Workflow};
use crate::{
    batch::{
        BatchId, BatchState,
        creation::definition::{Definition, StoredJob},
        records::{
            graph::Graph,
            head::{CALLBACKS, Head, Kind, ON_END, ON_FIRST_FAILURE, ON_SUCCESS},
            ledger::{CHUNK, Ledger},
            marks::Mark,
            outputs::chunks,
        },
    },
    driver::{Record, RecordKey, Selection, WriteCondition},
    error::{Error, Result},
    finished::{FinishedJob, MAX_PAYLOAD},
    job::{JobId, membership::Role},
    store::{Write, millis},
    system::ordered_uuid,
};

impl Workflow {
    /// Creates a new workflow that runs this one again from the job with this name, and returns it.
    ///
    /// That job runs again, and so does each job that has not succeeded. So does each job that waits
    /// for a job that runs again. The others count as succeeded, and their outputs are copied. The
    /// new workflow has the name, the tags and the callbacks of this one, but no key. This one stays
    /// failed or succeeded, but its dead letters are deleted, since the rerun does their work.
    ///
    /// ```
    /// # use goqueue_core::{Result, Workflow};
    /// # async fn example(workflow: Workflow) -> Result<()> {
    /// let again = workflow.rerun_from("ocr").await?;
    /// println!("started workflow {}", again.id());
    /// # Ok(()) }
    /// ```
    ///
    /// The payload of a job that has run is taken from its [finished job](crate::finished), so the
    /// workers need `finished.keep`. Such a job has a new id and no delay, as with
    /// [`Queue::enqueue_again`](crate::Queue::enqueue_again).
    ///
    /// # Errors
    /// [`Error::Invalid`] if there is no such job, and [`Error::UnknownBatch`] if the workflow was
    /// erased or is no longer kept. [`Error::NoRerun`] if it is still running, or if a job that has
    /// to run again is a packed batch or workflow, still holds its key by `unique_for`, or has a
    /// payload that is not kept or larger than 4 KiB. Then nothing is stored. After an error of the store, the new workflow is cancelled.
    pub async fn rerun_from(&self, job: &str) -> Result<Self> {
        let (old, head) = self.0.read().await?;
        let from = old.position_of(job).await?;

        let queue = &self.0.queue;
        let id = BatchId(ordered_uuid()).marked(Kind::Workflow, false);
        let rerun = Rerun {
            new: old.other(id),
            old,
            head: &head,
        };
        rerun.check_ended().await?;

        let definition = rerun.define(from).await?;
        definition.check_room(queue).await?;

        let carried_over = definition.carried_over.clone();
        let copy = rerun.copy_outputs(&carried_over);
        let lacks_alert = head.dependents.get(ON_FIRST_FAILURE) != Mark::Void
            && definition.dependents[ON_FIRST_FAILURE].is_none();
        rerun.new.launch(definition, copy).await?;

        if lacks_alert {
            tracing::warn!(workflow = %id, "a rerun lacks `on_first_failure`, whose payload is not kept");
        }
        if let Err(error) = rerun.delete_dead_letters().await {
            tracing::warn!(%error, workflow = %self.id(), "failed to delete the dead letters that a rerun replaces");
        }
        Ok(queue.workflow_by_id(id))
    }
}

struct Rerun<'a> {
    old: Ledger,
    /// The head of the old workflow.
    head: &'a Head,
    new: Ledger,
}

impl Rerun<'_> {
    fn refused(&self, reason: impl Into<String>) -> Error {
        Error::NoRerun {
            id: self.old.id,
            reason: reason.into(),
        }
    }

    /// Fails if jobs of the old workflow may still run, which would do their work twice.
    async fn check_ended(&self) -> Result<()> {
        let head = self.head;
        if head.is_deleted {
            return Err(self.old.unknown(Kind::Workflow));
        }

        let goes_on = head.can_be_cancelled()
            || (head.state == BatchState::Failed
                && self.old.uncounted_until(head, 0).await?.is_some());
        if goes_on {
            return Err(self.refused("it is still running; wait for its end, or cancel it"));
        }
        Ok(())
    }

    async fn define(&self, from: usize) -> Result<Definition> {
        let old = self.head;
        let graph = self.old.graph().await?;

        let mut definition = Definition::new(Head {
            kind: Kind::Workflow,
            name: old.name.clone(),
            tags: old.tags.clone(),
            deadline: old.patience(),
            keep: old.keep,
            defaults: old.defaults.as_ref().map(|own| own.without_keys()),
            queues: Some([].into()),
            has_fans: old.has_fans,
            ..Head::default()
        });

        // Each job refers only to earlier ones, so one pass finds all that run again.
        let mut runs = Vec::<bool>::new();
        for (at, (node, state)) in iter::zip(&graph.0, graph.states(old)).enumerate() {
            let mut earlier = node.after.iter().chain(&node.after_end);
            let follows = earlier.any(|other| runs.get(*other) == Some(&true));
            runs.push(at == from || follows || state != NodeState::Succeeded);
        }

        let mut wanted = Vec::new();
        for at in 0..CALLBACKS + runs.len() {
            match at.checked_sub(CALLBACKS) {
                Some(node) if !runs[node] => definition.carried_over.push(at),
                // This callback was not set.
                None if old.dependents.get(at) == Mark::Void => {}
                _ => wanted.push(at),
            }
        }

        let mut jobs = BTreeMap::new();
        for positions in wanted.chunks(CHUNK) {
            jobs.extend(self.jobs_again(graph, positions).await?);
        }

        let mut nodes = graph.0.clone();
        for (at, node) in (CALLBACKS..).zip(&mut nodes) {
            if let Some(StoredJob { envelope, .. }) = jobs.get(&at) {
                (node.id, node.queue) = (envelope.id, envelope.queue.clone());
            }
        }

        let all = 0..CALLBACKS + nodes.len();
        definition.dependents = all.map(|at| jobs.remove(&at)).collect();
        definition.graph = Some(Graph(nodes));
        Ok(definition)
    }

    /// Returns new jobs like the dependents at these positions. The old workflow still has those
    /// that have never run.
    async fn jobs_again(
        &self,
        graph: &Graph,
        positions: &[usize],
    ) -> Result<Vec<(usize, StoredJob)>> {
        let id_of = |at: usize| match at.checked_sub(CALLBACKS) {
            Some(node) => Some(graph.0[node].id),
            None => self.old.id.job(Role::Dependent(at)),
        };

        let keys: Vec<_> = positions.iter().map(|at| self.old.job_key(*at)).collect();
        let waiting = self.old.read_documents::<StoredJob>(&keys).await?;
        let ids: Vec<_> = positions.iter().filter_map(|at| id_of(*at)).collect();
        let finished = self.finished_jobs(&ids).await?;

        let mut jobs = Vec::new();
        for (&at, waiting) in positions.iter().zip(waiting) {
            let mark = self.head.dependents.get(at);
            let finished = id_of(at).and_then(|id| finished.get(&id));

            // Workers delete the stored payload of a job just after its run. One that is still there
            // is ignored, so that the timing does not decide whether a rerun works.
            let has_run = matches!(mark, Mark::Succeeded | Mark::Dead | Mark::FanFailed);
            let job = match waiting.filter(|_| !has_run) {
                Some(job) if job.envelope.is_packed() => Err(IS_PACKED.into()),
                Some(job) => Ok(job.moved_to(&self.new)),
                // A worker without `finished.keep` has deleted it at the success.
                None if at == ON_FIRST_FAILURE && mark == Mark::Unset => continue,
                None => self.like_finished(at, finished)?,
            };

            let refused = |why| self.refused(format!("{} {why}", name_of(graph, at)));
            jobs.push((at, job.map_err(refused)?));
        }

        Ok(jobs)
    }

    async fn finished_jobs(&self, ids: &[JobId]) -> Result<BTreeMap<JobId, FinishedJob>> {
        let queue = &self.old.queue;
        if !queue.has_finished_store() {
            return Ok(BTreeMap::new());
        }

        let jobs = queue.finished_jobs(ids).await?.into_iter();
        Ok(jobs.map(|job| (job.id, job)).collect())
    }

    /// Returns a new job like a finished one. The inner error says why there is none.
    fn like_finished(
        &self,
        at: usize,
        finished: Option<&FinishedJob>,
    ) -> Result<Result<StoredJob, String>> {
        let again = finished.and_then(|job| self.new.queue.enqueue_again(job));
        let Some(again) = again else {
            return Ok(Err(why_not_kept(finished)));
        };

        let mut job = StoredJob::new(&self.new, Role::Dependent(at), again)?;
        let enqueued_at = finished.and_then(|old| old.enqueued_at);
        if let Some((at, hold)) = enqueued_at.zip(job.envelope.unique_for)
            && self.new.queue.now_millis() < at.saturating_add(millis(hold))
        {
            let why =
                "would be dropped as a duplicate of its first run, until its `unique_for` ends";
            return Ok(Err(why.into()));
        }

        if let Some(tagged) = job.envelope.inheriting(&self.head.tags) {
            job.envelope = tagged;
        }
        Ok(Ok(job))
    }

    /// Deletes the dead letters of the old workflow's jobs and parts. The test of health advises to
    /// retry them, which would do their work a second time.
    async fn delete_dead_letters(&self) -> Result<()> {
        let mut dead = BTreeMap::<_, Vec<_>>::new();
        for (at, node) in (CALLBACKS..).zip(&self.old.graph().await?.0) {
            let mark = self.head.dependents.get(at);
            if matches!(mark, Mark::Dead | Mark::FanFailed) {
                dead.entry(node.queue.clone()).or_default().push(node.id);
            }

            let fan = self.old.fan(at);
            if mark == Mark::FanFailed
                && let Some(head) = fan.head().await?
            {
                for (queue, id) in fan.dead_letters(&head, usize::MAX).await? {
                    dead.entry(queue).or_default().push(id);
                }
            }
        }

        for (queue, ids) in dead {
            let inspect = self.old.queue.inspect()?;
            inspect.delete_dead(&queue, Selection::Ids(ids)).await?;
        }
        Ok(())
    }

    /// Copies the outputs of the dependents at these positions, and their fan-outs.
    async fn copy_outputs(&self, positions: &[usize]) -> Result<()> {
        let Self { old, new, .. } = self;

        for positions in positions.chunks(CHUNK) {
            let keys =
                |ledger: &Ledger| positions.iter().map(|at| ledger.output_key(*at)).collect();
            self.copy(keys(old), keys(new)).await?;

            let keys: Vec<_> = positions.iter().map(|at| old.fan(*at).head_key()).collect();
            let heads = old.store()?.get_all::<Head>(&keys).await?;
            for (at, head) in positions.iter().zip(heads) {
                if let Some(head) = head {
                    self.copy_fan(*at, head).await?;
                }
            }
        }

        // The outputs of a workflow are deleted after its head. So if that is still there, none was
        // missed, which a later job would have taken for `null`.
        match old.head().await? {
            Some(head) if !head.is_erased && !head.is_deleted => Ok(()),
            _ => Err(old.unknown(Kind::Workflow)),
        }
    }

    /// Copies a fan-out that has succeeded: its head, the marks of its parts, and their outputs.
    async fn copy_fan(&self, at: usize, head: Head) -> Result<()> {
        let (old, new) = (self.old.fan(at), self.new.fan(at));

        // The parts that were dropped and never added still make the outputs incomplete.
        let displaced = Vec::from_iter(head.displaced.iter().cloned());
        let added_later = old.chosen(&displaced).await?;
        let missing = iter::zip(displaced, added_later).filter(|(_, added)| added.is_none());

        let copy = Head {
            parent: Some((self.new.id, at)),
            deadline: head.patience(),
            displaced: missing.map(|(key, _)| key).collect(),
            has_copies: false,
            ..head.clone()
        };
        new.create(Definition::new(copy)).await?;

        self.copy(old.page_keys(&head), new.page_keys(&head))
            .await?;
        for parts in chunks(&head) {
            let keys = |fan: &Ledger| {
                parts
                    .clone()
                    .map(|one| fan.member_output_key(one))
                    .collect()
            };
            self.copy(keys(&old), keys(&new)).await?;
        }
        Ok(())
    }

    /// Copies the records that exist byte by byte, so they keep their encryption and their tags.
    async fn copy(&self, from: Vec<RecordKey>, to: Vec<RecordKey>) -> Result<()> {
        let store = self.new.store()?;
        let records = iter::zip(to, store.read(&from).await?);

        let writes = records.filter_map(|(key, stored)| {
            let copy = Record::new(stored?.value);
            Some(Write::raw(key, WriteCondition::Absent, Some(copy)))
        });
        store.write(Vec::from_iter(writes)).await.map(drop)
    }
}

const IS_PACKED: &str = "is a batch or workflow from `into_job`, which cannot run again";

fn name_of(graph: &Graph, at: usize) -> String {
    match at {
        ON_FIRST_FAILURE => "the callback `on_first_failure`".into(),
        ON_SUCCESS => "the callback `on_success`".into(),
        ON_END => "the callback `on_end`".into(),
        _ => format!("job `{}`", graph.0[at - CALLBACKS].name),
    }
}

/// Returns why a job that has run cannot run again. The text follows the name of the job.
fn why_not_kept(finished: Option<&FinishedJob>) -> String {
    let Some(job) = finished else {
        return "is not among the finished jobs, which have its payload: the workers need \
                `finished.keep`, and the job must not be erased or older than that"
            .into();
    };

    match &job.unreadable {
        Some(error) => format!("has a payload that this program cannot decode: {error}"),
        None if job.name == crate::job::reserved::BATCH_START => IS_PACKED.into(),
        None if job.is_payload_cut() => format!(
            "has a payload of {} bytes, and a finished job keeps only {MAX_PAYLOAD}",
            job.payload_size
        ),
        None => "was not kept with all of its payload and headers".into(),
    }
}
