//! A batch as one job, which a worker unpacks.
//!
//! That is how a batch is created in a transaction of the program. Its records cannot be written
//! there: the store may be another backend, and on SQLite a write beside the open transaction would
//! wait for it.

use std::time::Duration;

use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};

use super::{
    add::{Added, CREATOR},
    definition::{Definition, StoredJob},
};
use crate::{
    batch::{
        BatchId, BatchState,
        end::phase::KEEP_CANCELLED,
        records::{
            head::{CALLBACKS, Head, Kind},
            kinds,
            ledger::Ledger,
            marks::{Mark, Marks},
        },
        running::advance::{NO_REPAIR, REPAIR},
    },
    codec::{Codecs, EncodeError, StoredValue},
    context::{Attachment, JobContext},
    error::{BoxError, Error, Result},
    job::{
        Job, JobId, JobOptions, QueueName, hash_key,
        membership::{Membership, Role},
        to_json,
    },
    store::Write,
    worker::Decision,
};

/// The batch that a job has created, for its outcome.
#[derive(Debug)]
pub(crate) struct Unpacked(pub(crate) BatchId);

impl Attachment for Unpacked {}

/// The prefix of the ordering key that a schedule gives its jobs if they must run one after the
/// other.
pub(crate) const IN_TURN: &str = "schedule ";
/// How often such a job checks whether the batch before it has ended.
const TURN_PAUSE: Duration = Duration::from_secs(2);

/// The last batch of such a schedule.
#[derive(Serialize, Deserialize)]
struct Turn {
    id: BatchId,
}

/// A whole batch or workflow as one job, for `enqueue_in`. From
/// [`BatchBuilder::into_job`](crate::batch::BatchBuilder::into_job) or
/// [`WorkflowBuilder::into_job`](crate::workflow::WorkflowBuilder::into_job).
///
/// It goes to the queue of the first job, and the size limit of a job applies. Any worker of that
/// queue unpacks it, without a handler. The batch exists from then on.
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

impl BatchStart {
    pub(crate) fn new(id: BatchId, definition: Definition, members: Vec<StoredJob>) -> Self {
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
    /// then, this job continues that one. The id then has no status, and can only be used to cancel
    /// that batch, for 14 days. Find the batch by its key instead.
    #[must_use]
    pub fn id(&self) -> BatchId {
        self.id
    }

    /// Returns the members, the callbacks and the jobs of a workflow.
    pub(crate) fn jobs(&self) -> impl Iterator<Item = &StoredJob> {
        let dependents = self.definition.dependents.iter().flatten();
        self.members.iter().chain(dependents)
    }

    pub(crate) fn kind(&self) -> Kind {
        self.definition.head.kind
    }

    /// Unpacks the batch as the run of the job in `context`. The batch of a schedule may first have
    /// to wait for the previous one.
    pub(crate) async fn run(mut self, ledger: &Ledger, context: &JobContext) -> Result<Decision> {
        // The ordering key alone would only order the unpacking.
        let key = context.envelope().ordering_key.as_ref();
        let turn = key.filter(|key| key.starts_with(IN_TURN));
        let turn = turn.map(|key| kinds::SCHEDULE_TURN.key(format!("{:032x}", hash_key(key))));
        if let Some(turn) = &turn
            && let Some(last) = ledger.store()?.get::<Turn>(turn).await?
            && last.id != self.id
            && ledger.other(last.id).is_running().await?
        {
            return Ok(Decision::released_for(TURN_PAUSE));
        }

        let head = &mut self.definition.head;
        let lease = context.running().lease();
        // If the unpacking is interrupted, a pause of this queue has to stop the deadline of the
        // batch.
        head.note_job(&lease.queue, false);
        head.unpacked_by = Some((lease.queue.clone(), lease.id));
        let id = self.unpack(ledger).await?;

        if let Some(turn) = turn {
            // Without an expiry, the record would outlast the schedule.
            let keep = Duration::from_millis(KEEP_CANCELLED);
            let write = Write::set(turn, &Turn { id }).expires_in(keep);
            ledger.store()?.write_one(write).await?;
        }

        context.running().attachments.add(Box::new(Unpacked(id)));
        Ok(Decision::succeeded())
    }

    /// Creates the batch while this job stays in its queue. The batch is then kept until the job is
    /// gone, which would otherwise create it again.
    pub(crate) async fn unpack_early(
        mut self,
        own: &Ledger,
        job: (QueueName, JobId),
    ) -> Result<()> {
        let head = &mut self.definition.head;
        (head.has_copies, head.unpacked_by) = (true, Some(job));
        self.unpack(own).await.map(drop)
    }

    /// Creates the batch, or completes what an earlier delivery or call has begun. Returns its id.
    pub(crate) async fn unpack(mut self, own: &Ledger) -> Result<BatchId> {
        let head = &mut self.definition.head;
        // Nothing is released before the check for a cancellation.
        (head.is_sealed, head.is_accepted) = (false, true);
        self.members.iter().for_each(|job| head.note_stored(job));

        let key = head.key.clone();
        let mut is_new = false;
        let holder = match &key {
            Some(key) => Some(own.claim(key, self.definition).await?.0),
            None => {
                is_new = own.head().await?.is_none() && own.create(self.definition).await?;
                None
            }
        };

        let ledger = holder.as_ref().unwrap_or(own);
        if ledger.id != own.id {
            own.join(ledger.id).await?;
        }
        // This read has to follow the writes of the head and the join (`end/early.rs`).
        if own.is_cancelled_early().await? {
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
                    (0..head.initial).map(|number| (Role::Member(number), Mark::Cancelled));
                ledger.record(&Vec::from_iter(members), NO_REPAIR).await?;
            } else if key.is_none() {
                ledger.push_members(self.members, is_new).await?;
            } else if !self.members.is_empty() {
                let prepare = |mut job: StoredJob, of: Membership| {
                    job.envelope.id = of.id.job(of.role).unwrap_or_default();
                    job.envelope.batch = Some(Box::new(of));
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

        ledger.advance(!is_new, |_| {}).await?;
        Ok(ledger.id)
    }
}

/// Returns the keys that the first creator of the batch has for the members with these
/// fingerprints.
fn copy_keys(ledger: &Ledger, head: &Head, fingerprints: &StoredValue) -> Result<Vec<String>> {
    let codecs = ledger.queue.codecs();
    let decode = || -> Result<Vec<u64>, BoxError> {
        Ok(serde_json::from_str(fingerprints.json(codecs)?.get())?)
    };
    let fingerprints = decode().map_err(|source| Error::Codec {
        action: format!("decode the jobs of batch {}", ledger.id),
        source,
    })?;

    Added::default().keys(CREATOR, fingerprints, codecs, &head.hashed_with)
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
        let duplicates = Vec::from_iter(marks.filter(|(_, mark)| *mark == Mark::Void));
        self.record(&duplicates, NO_REPAIR).await
    }

    /// Deals with a batch whose [`BatchStart`] was removed, perhaps after a worker had begun to
    /// unpack it. Boxed, since it may record the ends of members.
    pub(crate) fn end_unpacking(&self) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            match self.head().await? {
                Some(head) if head.is_sealed => self.advance(REPAIR, |_| {}).await.map(drop),
                // A batch with a key waits for the call to be repeated.
                Some(head) if head.key.is_none() => self.cancel().await.map(drop),
                _ => Ok(()),
            }
        })
    }

    /// Returns whether the batch exists and has not ended.
    pub(crate) async fn is_running(&self) -> Result<bool> {
        let head = self.head().await?;
        Ok(head.is_some_and(|head| head.state == BatchState::Running))
    }
}

impl Job for BatchStart {
    const NAME: &'static str = crate::job::reserved::BATCH_START;

    fn options(&self) -> JobOptions {
        let dependents = self.definition.dependents.iter();
        let dependents = dependents
            .clone()
            .skip(CALLBACKS)
            .chain(dependents.rev())
            .flatten();
        let first = self.members.iter().chain(dependents).next();

        JobOptions {
            queue: first.map(|job| job.envelope.queue.clone()),
            tags: self.definition.head.tags.clone(),
            batch: Some(Box::new(Membership {
                id: self.id,
                role: Role::Start,
                copy: None,
                has_key: self.definition.head.key.is_some(),
            })),
            ..JobOptions::default()
        }
    }
}
