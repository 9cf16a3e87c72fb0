//! Collects the batch and the workflow of a job for a handler in another process, which cannot ask
//! its `JobContext` for them.

use std::collections::BTreeMap;

use serde_json::value::RawValue;

use crate::{
    batch::{
        BatchId, BatchStatus,
        records::{
            graph::Graph,
            head::{CALLBACKS, Head, Kind},
            ledger::Ledger,
            marks::Mark,
        },
    },
    codec::StoredValue,
    context::JobContext,
    job::{JobError, membership::Role},
};

/// The most bytes of all outputs.
const MOST_BYTES: usize = 4 << 20;
/// The limits for indirect dependencies: how many of their outputs are added, and up to which total
/// size of all outputs. Web frameworks limit bodies to as little as 100 kB.
const MOST_INDIRECT: usize = 100;
const MOST_BYTES_WITH_INDIRECT: usize = 64 << 10;
/// The number of outputs per call.
const CHUNK: usize = 32;

/// The batch and the workflow of a job.
#[derive(Debug, Default)]
pub struct Family {
    /// The batch of a member or a callback.
    pub batch: Option<Part>,
    /// The workflow of a job, a callback, or a member of a fan-out.
    pub workflow: Option<Part>,
}

/// A batch or workflow, as one of its jobs sees it.
#[derive(Debug)]
pub struct Part {
    /// Its id.
    pub id: BatchId,
    /// Its name.
    pub name: String,
    /// Its state and counts, for a callback.
    pub status: Option<BatchStatus>,
    /// The name of the job in the workflow.
    pub job: Option<String>,
    /// The outputs of earlier jobs of the workflow, by their names.
    pub outputs: BTreeMap<String, Box<RawValue>>,
    /// How many earlier jobs are not among them.
    pub omitted: usize,
}

impl Part {
    fn new(id: BatchId, head: &Head) -> Self {
        Self {
            id,
            name: head.name.clone(),
            status: None,
            job: None,
            outputs: BTreeMap::new(),
            omitted: 0,
        }
    }

    /// Adds the outputs for the dependent at this position. Dependents are numbered with the
    /// callbacks first, so node `n` of the graph is dependent `CALLBACKS + n`.
    async fn add_outputs(
        &mut self,
        ledger: &Ledger,
        head: &Head,
        dependent: usize,
    ) -> Result<(), JobError> {
        let graph = ledger.graph().await?;
        let own = dependent.checked_sub(CALLBACKS);
        self.job = own.and_then(|own| Some(graph.0.get(own)?.name.clone()));

        let (mut earlier, direct) = earlier(graph, own);
        self.omitted = earlier.len();
        earlier.truncate(direct + MOST_INDIRECT);

        let mut bytes = 0;
        for chunk in earlier.chunks(CHUNK) {
            let keys = Vec::from_iter(chunk.iter().map(|node| ledger.output_key(CALLBACKS + node)));
            let values = ledger.store()?.get_all::<StoredValue>(&keys).await?;

            for (node, value) in chunk.iter().zip(values) {
                // A run that was lost before its end counted may have left an output.
                let mark = ledger.mark_of_job(head, Role::Dependent(CALLBACKS + node));
                let name = &graph.0[*node].name;
                let has_succeeded = mark.await? == Mark::Succeeded;
                let value = value.filter(|_| has_succeeded).unwrap_or_default();
                let json: Box<RawValue> =
                    value.decode(ledger.queue.codecs(), &format!("output of `{name}`"))?;

                bytes += name.len() + json.get().len();
                let is_direct = self.outputs.len() < direct;
                let most_bytes = if is_direct {
                    MOST_BYTES
                } else {
                    MOST_BYTES_WITH_INDIRECT
                };
                if bytes > most_bytes {
                    return Ok(());
                }

                self.outputs.insert(name.clone(), json);
                self.omitted -= 1;
            }
        }

        Ok(())
    }
}

/// Returns the jobs that the job `own` depends on, the nearest first, and how many of them are
/// direct dependencies. A callback (`None`) waits for all jobs.
fn earlier(graph: &Graph, own: Option<usize>) -> (Vec<usize>, usize) {
    let Some(own) = own else {
        return (Vec::from_iter((0..graph.0.len()).rev()), graph.0.len());
    };

    let mut found = vec![own];
    let mut is_found = vec![false; graph.0.len()];
    let mut next = 0;
    let mut direct = None;

    while let Some(node) = found.get(next).and_then(|at| graph.0.get(*at)) {
        let before = node.after.iter().chain(&node.after_end);
        found.extend(before.filter(|at| !std::mem::replace(&mut is_found[**at], true)));
        direct.get_or_insert(found.len() - 1);
        next += 1;
    }

    (found.split_off(1), direct.unwrap_or_default())
}

impl JobContext {
    /// Reads the batch and the workflow of this job. A member of a plain batch needs no call.
    #[doc(hidden)]
    pub async fn family(&self) -> Result<Family, JobError> {
        let Some(member) = self.running().member() else {
            return Ok(Family::default());
        };

        let ledger = &*member.ledger;
        let mut family = Family::default();
        let mut own = Part::new(ledger.id, &member.head);
        if member.role.is_callback() {
            own.status = Some(self.batch()?.status().await?);
        }

        match (member.head.kind, member.role, member.head.parent) {
            (Kind::Workflow, Role::Dependent(at), _) => {
                // Read the head again, since the copy from the start of this job may lack the ends
                // of the earlier jobs.
                let head = ledger.head().await?;
                let head = head.as_ref().unwrap_or(&member.head);
                own.add_outputs(ledger, head, at).await?;
                family.workflow = Some(own);
            }
            (.., Some((id, at))) => {
                let workflow = ledger.other(id);
                if let Some(head) = workflow.head().await? {
                    let part = family.workflow.insert(Part::new(id, &head));
                    part.add_outputs(&workflow, &head, at).await?;
                }
                family.batch = Some(own);
            }
            _ => family.batch = Some(own),
        }

        Ok(family)
    }
}
