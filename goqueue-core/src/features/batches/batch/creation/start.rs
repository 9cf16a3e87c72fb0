//! A batch as one job, which a worker unpacks.
//!
//! That is how a batch is created in a transaction of the program. Its records cannot be written
//! there: the store may be another backend, and on SQLite a write beside the open transaction would
//! wait for it.
//!
//! `running/packed.rs` has the life of that job after the unpacking.

use std::{collections::HashSet, sync::Arc};

use serde::{Deserialize, Serialize};

use super::{
    defaults::Defaults,
    definition::{Definition, StoredJob},
    recognition::{CREATOR, Identity, Seen},
};
use crate::{
    batch::{
        BatchId,
        end::wake::Caller,
        records::{
            graph::Graph,
            head::{CALLBACKS, Head, Kind, ON_END},
            ledger::Ledger,
            marks::{Mark, Marks},
        },
        running::advance::{End, NO_REPAIR},
    },
    codec::{Codecs, EncodeError, StoredValue},
    error::{BoxError, Error, Result},
    job::{
        Envelope, Job, JobOptions, MAX_TAGS, Priority, QueueName,
        membership::{Membership, Role},
        to_json,
    },
    queue::{EXPIRES_AT, RELATIVE},
    system::ordered_uuid,
};

/// A whole batch or workflow as one job. From
/// [`BatchBuilder::into_job`](crate::batch::BatchBuilder::into_job) or
/// [`WorkflowBuilder::into_job`](crate::workflow::WorkflowBuilder::into_job).
///
/// Enqueue it in a transaction, return it from a schedule, call it as a child, or add it to another
/// workflow. It goes to the queue of the first job, with the highest priority of the jobs that wait
/// for no other. The size limit of a job applies. Any worker of that queue unpacks it, without a handler.
///
/// It then waits in its queue until the batch has ended, and ends like the batch. If that has
/// failed, it has the error of the first dead job, but leaves no dead letter of its own. Removing
/// it in any way cancels the batch.
///
/// | option of the call | effect |
/// | --- | --- |
/// | unique key, ordering key, `tracked`, delay | Applies to the whole, from its start to its end. |
/// | priority, group, timeout, attempts, retry policy, headers | Applies to each job that has none of its own, also to those that are added later. A job with an ordering key gets no group. |
/// | tags | Are added to the batch and all its jobs. It also has the tags that all its jobs share. |
/// | queue | Replaces the queue of the first job, for all jobs in that queue. So does a move before the unpacking. |
/// | `unique_until_started` | Is refused. |
///
/// The reports and metrics of a worker count it once, as a success, when it is unpacked.
#[must_use = "enqueue it like any other job"]
#[derive(Debug, Serialize, Deserialize)]
pub struct BatchStart {
    id: BatchId,
    definition: Definition,
    members: Vec<StoredJob>,
    /// The fingerprints of the members, if the batch has a key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    fingerprints: Option<StoredValue>,
}

/// Calls `visit` with a job, and with all jobs inside it if it is packed.
pub(crate) fn visit_jobs(job: &Envelope, visit: &mut dyn FnMut(&Envelope)) {
    visit(job);
    if job.is_packed()
        && let Ok(start) = serde_json::from_str::<BatchStart>(job.payload.get())
    {
        let dependents = start.definition.dependents.iter().flatten();
        for inner in start.members.iter().chain(dependents) {
            visit_jobs(&inner.envelope, visit);
        }
    }
}

impl BatchStart {
    pub(crate) fn new(id: BatchId, mut definition: Definition, members: Vec<StoredJob>) -> Self {
        // No selection sees the jobs inside. So a tag that all of them have, as from their types, is
        // given to the whole. Otherwise `cancel` by that tag would miss them until they are unpacked.
        let dependents = definition.dependents.iter().skip(CALLBACKS).flatten();
        let jobs = Vec::from_iter(members.iter().chain(dependents));
        let tags = &mut definition.head.tags;
        for tag in jobs.iter().take(1).flat_map(|first| &first.envelope.tags) {
            let is_common = jobs.iter().all(|job| job.envelope.tags.contains(tag));
            if is_common && !tags.contains(tag) && tags.len() < MAX_TAGS {
                tags.push(tag.clone());
            }
        }

        Self {
            id,
            definition,
            members,
            fingerprints: None,
        }
    }

    pub(crate) fn with_fingerprints(mut self, codecs: &Codecs, all: &[u64]) -> Result<Self> {
        let encode = || -> Result<_, EncodeError> { StoredValue::of_json(codecs, to_json(&all)?) };
        let encoded = (!all.is_empty()).then(encode).transpose();
        self.fingerprints = encoded.map_err(|source| Error::Codec {
            action: format!("encode the jobs of batch {}", self.id),
            source,
        })?;
        Ok(self)
    }

    /// Returns the id that the batch or workflow will have. If it has a key that another one has by
    /// then, this job continues that one. The id then leads to that batch for 14 days.
    #[must_use]
    pub fn id(&self) -> BatchId {
        self.id
    }

    /// Decodes a packed job that is in `queue`, and passes its options on to the jobs inside it.
    pub(crate) fn of(packed: &Envelope, queue: &QueueName) -> serde_json::Result<Self> {
        let mut start: Self = serde_json::from_str(packed.payload.get())?;
        let first = start.first_queue().cloned();
        let priority = start.first_priority();
        let Definition {
            head,
            graph,
            dependents,
            ..
        } = &mut start.definition;

        // If the unpacking is interrupted, a pause of this queue has to stop the deadline of the
        // batch.
        head.note_job(queue, false);
        head.unpacked_by = Some((queue.clone(), packed.id));
        head.caller = Caller::of(packed);

        if let Some(defaults) = Defaults::of(packed, queue, first.as_ref(), priority, &head.tags) {
            for job in start
                .members
                .iter_mut()
                .chain(dependents.iter_mut().flatten())
            {
                defaults.apply(&mut job.envelope, &packed.headers);
            }

            let nodes = graph.iter_mut().flat_map(|graph| &mut graph.0);
            for (node, job) in nodes.zip(dependents.iter().skip(CALLBACKS).flatten()) {
                node.queue = job.envelope.queue.clone();
            }

            head.tags.extend_from_slice(&defaults.tags);
            head.defaults = Some(defaults);
        }
        Ok(start)
    }

    /// Returns the head and the graph that it will have. `None` for a batch.
    pub(crate) fn into_workflow(self) -> Option<(Head, Graph)> {
        Some((self.definition.head, self.definition.graph?))
    }

    /// Returns the queue of the first member or job of the workflow, or else that of a callback.
    fn first_queue(&self) -> Option<&QueueName> {
        let dependents = self.definition.dependents.iter();
        let dependents = dependents.clone().skip(CALLBACKS).chain(dependents.rev());
        let first = self.members.iter().chain(dependents.flatten()).next();
        first.map(|job| &job.envelope.queue)
    }

    /// Returns the highest priority of the members, or of the jobs that wait for no other.
    fn first_priority(&self) -> Priority {
        let nodes = self.definition.graph.iter().flat_map(|graph| &graph.0);
        let jobs = nodes.zip(self.definition.dependents.iter().skip(CALLBACKS).flatten());
        let first = jobs.filter(|(node, _)| node.after.is_empty() && node.after_end.is_empty());

        let first = first.map(|(_, job)| job).chain(&self.members);
        let first = HashSet::<_>::from_iter(first.map(|job| job.envelope.priority));
        let highest = Priority::ALL.iter().find(|one| first.contains(one));
        highest.copied().unwrap_or_default()
    }

    /// Returns the same batch with new ids, as if it were defined at `now`.
    pub(crate) fn renewed(mut self, now: u64) -> Self {
        self.id = BatchId(ordered_uuid()).marked(self.kind(), true);
        let Definition {
            graph, dependents, ..
        } = &mut self.definition;

        for job in self
            .members
            .iter_mut()
            .chain(dependents.iter_mut().flatten())
        {
            let job = &mut job.envelope;
            if job.is_packed()
                && let Ok(inner) = serde_json::from_str::<Self>(job.payload.get())
                && let Ok(payload) = to_json(&inner.renewed(now))
            {
                job.payload = payload;
            }
            if let Some(of) = &mut job.batch {
                (of.id, of.declared_at) = (self.id, Some(now));
                job.id = self.id.job(of.role).unwrap_or_default();
            }
        }

        let nodes = graph.iter_mut().flat_map(|graph| &mut graph.0);
        for (node, job) in nodes.zip(dependents.iter().skip(CALLBACKS).flatten()) {
            node.id = job.envelope.id;
        }
        self
    }

    /// Returns what a schedule cannot repeat of this batch, if anything.
    pub(crate) fn unrepeatable(&self) -> Option<&'static str> {
        if self.key().is_some() {
            return Some("a batch or workflow with a `key`");
        }

        let dependents = self.definition.dependents.iter().flatten();
        self.members.iter().chain(dependents).find_map(|job| {
            let StoredJob { envelope, .. } = job;
            let headers = &envelope.headers;
            if job.has_fixed_time {
                Some("`at`")
            } else if headers.contains_key(EXPIRES_AT) && !headers.contains_key(RELATIVE) {
                Some("an expiry")
            } else if envelope.is_packed() {
                serde_json::from_str::<Self>(envelope.payload.get())
                    .ok()?
                    .unrepeatable()
            } else {
                None
            }
        })
    }

    pub(crate) fn has_on_end(&self) -> bool {
        matches!(self.definition.dependents.get(ON_END), Some(Some(_)))
    }

    pub(crate) fn kind(&self) -> Kind {
        self.definition.head.kind
    }

    pub(crate) fn key(&self) -> Option<&str> {
        self.definition.head.key.as_deref()
    }

    /// Returns the batch as it is before the unpacking, for its status. Stores nothing.
    pub(crate) fn preview(mut self, own: Ledger) -> (Ledger, Arc<Head>) {
        self.definition.declare_dependents();
        let Definition { head, graph, .. } = self.definition;
        let head = Head {
            initial: self.members.len() as u64,
            created_at: self.id.time(),
            ..head
        };
        (own.with_graph(graph), Arc::new(head))
    }

    /// Creates the batch while this job stays in its queue. The batch is then kept until the job is
    /// gone, which would otherwise create it again.
    pub(crate) async fn unpack_early(mut self, own: &Ledger) -> Result<()> {
        self.definition.head.has_copies = true;
        let exists = own.head().await?.is_some();
        self.unpack(own, exists).await.map(drop)
    }

    /// Creates the batch as cancelled, for a job that was removed before its unpacking. So the batch
    /// has a status, and `on_end` runs.
    ///
    /// It does not take its key. The job that replaces this one may have the same key, and would
    /// join a cancelled batch.
    pub(crate) async fn unpack_cancelled(mut self, own: &Ledger) -> Result<()> {
        let head = &mut self.definition.head;
        head.key = None;
        head.initial = self.members.len() as u64;
        head.cancelled_at = Some(own.now().await?);

        let exists = false;
        self.unpack(own, exists).await.map(drop)
    }

    /// Creates the batch, or completes what an earlier delivery or call has begun. `exists` says
    /// whether `own` has a head.
    ///
    /// Returns the id and the head of the batch, which may be another one with the same key.
    pub(crate) async fn unpack(mut self, own: &Ledger, exists: bool) -> Result<(BatchId, Head)> {
        let head = &mut self.definition.head;
        // Nothing is released before the check for a cancellation.
        (head.is_sealed, head.is_accepted) = (false, true);
        self.members.iter().for_each(|job| head.note_stored(job));

        if !own.queue.can_look_up() {
            head.awaited_by.extend(head.unpacked_by.clone());
        }

        let kind = head.kind;
        let key = head.key.clone();
        let is_cancelled = head.cancelled_at.is_some();
        let mut is_new = false;
        let holder = match &key {
            Some(key) => Some(own.claim(key, self.definition).await?.0),
            None => {
                is_new = !exists && own.create(self.definition).await?;
                None
            }
        };

        let ledger = holder.as_ref().unwrap_or(own);
        if ledger.id != own.id {
            own.join(ledger.id).await?;
        }
        // This read has to follow the writes of the head and the join (`end/early.rs`).
        if is_cancelled || own.is_cancelled_early().await? {
            ledger.cancel().await?;
        }

        let accept = |head: &mut Head| {
            if !head.is_sealed || head.is_unstarted() {
                head.is_accepted = true;
                head.has_copies |= !is_new && head.initial > 0;
            }
        };
        let head = if is_new {
            ledger.recent_head().await?
        } else {
            Some(ledger.update_head(accept).await?.into())
        };

        if let Some(head) = head.filter(|head| !head.is_sealed) {
            if head.cancelled_at.is_some() {
                let members =
                    (0..head.initial).map(|number| End::new(Role::Member(number), Mark::Cancelled));
                ledger.record(&Vec::from_iter(members), NO_REPAIR).await?;
            } else if key.is_none() {
                ledger.push_members(self.members, is_new).await?;
            } else if !self.members.is_empty() {
                let prepare = |mut job: StoredJob, of: Membership| {
                    job.envelope.id = of.id.job(of.role).unwrap_or_default();
                    let declared_at = Some(job.envelope.declared_at());
                    job.envelope.batch = Some(Box::new(Membership { declared_at, ..of }));
                    ledger.prepare_stored(job)
                };
                let keys = copy_keys(ledger, &head, &self.fingerprints.unwrap_or_default())?;
                ledger.fill(keys, self.members, prepare).await?;
            }

            // Another delivery of this job notes its copies before it pushes them, and pushes none
            // after the seal.
            let seal = |head: &mut Head| {
                head.is_unpacked_once |=
                    is_new && head.initial > 0 && !head.is_sealed && !head.has_copies;
                head.seal();
            };
            ledger.change_head(seal).await?;
        }

        let head = ledger.advance(!is_new, |_| {}).await?;
        Ok((ledger.id, head.ok_or_else(|| ledger.unknown(kind))?))
    }
}

/// Returns the keys that the first creator of the batch has for the members with these
/// fingerprints.
fn copy_keys(ledger: &Ledger, head: &Head, fingerprints: &StoredValue) -> Result<Vec<Identity>> {
    let codecs = ledger.queue.codecs();
    let decode = || -> Result<Vec<u64>, BoxError> {
        Ok(serde_json::from_str(fingerprints.json(codecs)?.get())?)
    };
    let fingerprints = decode().map_err(|source| Error::Codec {
        action: format!("decode the jobs of batch {}", ledger.id),
        source,
    })?;

    let keys = Seen::default().keys(CREATOR, fingerprints, codecs, &head.hashed_with)?;
    Ok(keys.into_iter().map(Identity::from).collect())
}

impl Ledger {
    /// Pushes the members of a batch without a key, and records the duplicates.
    async fn push_members(&self, members: Vec<StoredJob>, is_new: bool) -> Result<()> {
        let before = if is_new {
            Marks::default()
        } else {
            self.first_marks(members.len()).await?
        };

        // The batch no longer waits for a member that was a duplicate, although its key may be free
        // by now.
        let (roles, members): (Vec<_>, Vec<_>) = (members.into_iter().enumerate())
            .filter(|(at, _)| !before.get(*at).has_ended())
            .map(|(at, job)| (Role::Member(at as u64), job))
            .unzip();

        let marks = roles.into_iter().zip(self.push_stored(members).await?);
        let duplicates = marks.filter(|(_, mark)| *mark == Mark::Void);
        let duplicates = Vec::from_iter(duplicates.map(|(role, mark)| End::new(role, mark)));
        self.record(&duplicates, NO_REPAIR).await
    }
}

impl Job for BatchStart {
    const NAME: &'static str = crate::job::reserved::BATCH_START;

    fn options(&self) -> JobOptions {
        JobOptions {
            queue: self.first_queue().cloned(),
            priority: Some(self.first_priority()).filter(|priority| !priority.is_normal()),
            tags: self.definition.head.tags.clone(),
            batch: Some(Box::new(Membership {
                has_key: self.key().is_some(),
                ..Membership::new(self.id, Role::Start)
            })),
            ..JobOptions::default()
        }
    }
}
