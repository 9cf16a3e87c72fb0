//! Lifts the cancellations of dead letters that are requeued. Otherwise a worker would drop them.
//! Dead letters of a cancelled batch, and expired ones, are not requeued.
//!
//! A cancellation by id is removed from the queue's list. A cancellation by name still applies to
//! other jobs, so the dead letter gets a record of its own.

use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    sync::Arc,
    time::Duration,
};

use futures_util::future::try_join_all;
use serde::{Deserialize, Serialize};

use super::{Cancellations, cancel::FORGET_NAME, cancellations_key};
use crate::{
    batch::{
        BatchId,
        records::{head::Head, ledger::Ledger},
    },
    driver::{DeadLetterInfo, Inspect, RecordKey, Selection},
    error::{Error, Result},
    history::requeued,
    job::{
        Envelope, JobId, QueueName,
        membership::{Membership, Role},
    },
    queue::Queue,
    store::{Labels, OnMove, Owner, Pages, RecordKind, Store, Versioned, Write, newer_format},
};

/// The maximum number of dead letters per call.
const CHUNK: usize = 200;
/// The number of dead letters that are looked up at the same time.
const LOOKUPS: usize = 8;

#[derive(Serialize, Deserialize)]
struct Requeued {
    /// The time of the cancellation by name that no longer applies. A later one does.
    after: u64,
}

pub(crate) const REQUEUED: RecordKind = RecordKind {
    name: "requeued",
    owner: Owner::Job,
    on_move: OnMove::Copied,
    labels: Labels::Nowhere,
};

fn requeued_key(id: JobId) -> RecordKey {
    REQUEUED.key(id.to_string())
}

/// Returns whether a job was requeued after the cancellation of its name at this time. If the name
/// is cancelled again later, the times differ, and the job is cancelled like the others.
pub(crate) async fn is_requeued(store: Store<'_>, id: JobId, cancelled_at: u64) -> Result<bool> {
    let found = store.get::<Requeued>(&requeued_key(id)).await?;
    Ok(found.is_some_and(|found| found.after == cancelled_at))
}

/// The heads of batches, and the jobs of each that are retried.
pub(crate) type Retried = BTreeMap<BatchId, (Arc<Head>, Vec<(Role, JobId)>)>;

/// The dead letters of a selection that are to be requeued.
#[derive(Default)]
pub(crate) struct Runnable {
    pub(crate) ids: Vec<JobId>,
    /// The error for the first one that a worker would not run.
    pub(crate) refusal: Option<Error>,
    /// Whether some stay dead letters, because their batch or workflow was enqueued as one job (a
    /// *packed* job), and another job now holds the unique key of that job.
    pub(crate) has_duplicates: bool,
    /// The batches that run again when these jobs are requeued.
    pub(crate) batches: Retried,
}

/// Leaves out the dead letters that must not run: expired jobs, those of cancelled batches, and
/// duplicates. Prepares the batches of the others.
///
/// A worker would drop such a job without running it, so a requeue would only lose its dead letter.
pub(crate) async fn only_runnable(
    queue: &Queue,
    dead: &DeadLetters<'_>,
    which: &Selection,
) -> Result<Runnable> {
    let mut letters = Vec::new();
    let mut last_due = None;
    let note = |letter: DeadLetterInfo| {
        let job = Envelope::decode(&letter.body).ok();
        last_due = last_due.max(job.as_ref().map(Envelope::first_due_at));
        let packed = job.as_ref().and_then(Envelope::packed_id);
        let member = job.as_ref().and_then(|job| job.batch.as_deref().cloned());
        let late = job
            .filter(|job| queue.lateness(job).is_some())
            .map(Box::new);
        letters.push((letter.id, late, member, packed));
    };
    dead.visit(which, note).await?;

    if let (Some(store), Some(due_at)) = (queue.optional_store(), last_due)
        && let Err(error) = requeued::note(store, dead.name, due_at).await
    {
        tracing::debug!(%error, "failed to note a retry for the history");
    }

    let mut heads = BTreeMap::new();
    let mut permits = BTreeMap::new();
    let mut runnable = Runnable::default();
    for (id, late, member, packed) in letters {
        if let Some(job) = late
            && queue.expired(&job).await?.is_some()
        {
            runnable.refusal.get_or_insert(Error::Expired(id));
            continue;
        }
        if let (Some(batch), Some(_)) = (packed, queue.optional_store()) {
            Ledger::new(queue, batch).ask_for_retry().await?;
        }

        let (
            Some(Membership {
                id: batch,
                role,
                run,
                ..
            }),
            Some(_),
        ) = (member, queue.optional_store())
        else {
            runnable.ids.push(id);
            continue;
        };

        let ledger = Ledger::new(queue, batch);
        if let Entry::Vacant(entry) = heads.entry(batch) {
            entry.insert(ledger.head().await?);
        }

        if let Some(head) = &heads[&batch] {
            if head.cancels(role) {
                runnable.refusal.get_or_insert(Error::CancelledBatch(id));
                continue;
            }

            // The packed job of a failed batch comes back once for all its dead letters. Retrying only
            // a callback does not change the batch's result, so it must not bring that job back.
            let is_permitted = match permits.entry(batch) {
                _ if role.is_callback() => true,
                Entry::Occupied(known) => *known.get(),
                Entry::Vacant(new) => *new.insert(ledger.permits_retry(head).await?),
            };
            if !is_permitted {
                runnable.has_duplicates = true;
                continue;
            }

            if head.is_current(role, run) && !head.is_deleted {
                let of_batch = runnable.batches.entry(batch);
                let (_, jobs) = of_batch.or_insert_with(|| (Arc::clone(head), Vec::new()));
                jobs.push((role, id));
            }
        }

        runnable.ids.push(id);
    }

    Ok(runnable)
}

/// Lifts the cancellations of dead letters. This has to come before they are requeued, since a
/// worker may claim them at once, and would drop them.
/// Test: `a_dead_letter_that_is_retried_after_the_cancellation_keeps_its_key`.
pub(crate) async fn lift_cancellations(
    store: Store<'_>,
    dead: &DeadLetters<'_>,
    which: &Selection,
) -> Result<()> {
    let key = cancellations_key(dead.name);
    let Some(stored) = store.read_one(&key).await? else {
        return Ok(());
    };
    let list = match Versioned::<Cancellations>::decode(&key, &stored) {
        Ok(list) if !list.value.is_empty() => list.value,
        // Newer workers apply a list in a newer format, and would drop the job. This program cannot
        // change that list, so the job has to stay a dead letter.
        Err(error) if newer_format(&stored).is_some() => return Err(error),
        // No worker applies a damaged list.
        _ => return Ok(()),
    };

    let mut ids = Vec::new();
    let mut named = Vec::new();
    let lift = |letter: DeadLetterInfo| {
        if list.has_job(letter.id) {
            ids.push(letter.id);
        }
        if let Some(time) = list.by_name_in(&letter.body) {
            named.push((letter.id, time));
        }
    };

    // The selected ids are looked up among the dead letters, and not simply removed from the list.
    // One of them may belong to a running job, which has to stay cancelled. Ids that the list
    // cannot apply to need no lookup.
    let mut which = which.clone();
    if let Selection::Ids(selected) = &mut which {
        selected.retain(|id| list.has_names() || list.has_job(*id));
    }
    dead.visit(&which, lift).await?;

    exempt_from_names(store, dead.name, &named).await?;
    if ids.is_empty() {
        return Ok(());
    }
    lift_by_id(store, dead.name, &ids).await
}

/// Takes jobs off the list of those that are cancelled by their ids.
pub(crate) async fn lift_by_id(store: Store<'_>, queue: &QueueName, ids: &[JobId]) -> Result<()> {
    let change = |list: &mut Cancellations| {
        list.remove_jobs(ids);
        Ok(())
    };
    store.edit(cancellations_key(queue), change).await
}

/// Lets jobs run in a queue although their names are cancelled there. Each id comes with the time
/// of that cancellation.
pub(crate) async fn exempt_from_names(
    store: Store<'_>,
    queue: &QueueName,
    jobs: &[(JobId, u64)],
) -> Result<()> {
    if jobs.is_empty() {
        return Ok(());
    }

    let write = |&(id, after): &(JobId, u64)| {
        Write::set(requeued_key(id), &Requeued { after })
            .expires_in(Duration::from_millis(FORGET_NAME))
    };
    store.write(Vec::from_iter(jobs.iter().map(write))).await?;

    // Workers only look for those records while this flag is set.
    let change = |list: &mut Cancellations| {
        list.has_requeued = true;
        Ok(())
    };
    store.edit(cancellations_key(queue), change).await
}

/// The dead letters of one queue.
pub(crate) struct DeadLetters<'a> {
    pub(crate) inspect: &'a dyn Inspect,
    pub(crate) name: &'a QueueName,
    /// Whether the backend finds a dead letter by its id. Otherwise each lookup scans all dead
    /// letters.
    pub(crate) can_look_up: bool,
}

impl DeadLetters<'_> {
    pub(crate) async fn visit(
        &self,
        which: &Selection,
        mut visit: impl FnMut(DeadLetterInfo),
    ) -> Result<()> {
        let selected = match which {
            Selection::Ids(ids) => Some(BTreeSet::from_iter(ids.iter().copied())),
            _ => None,
        };

        // Without lookups, each call below reads all dead letters. One scan is then cheaper for
        // several ids, and its page is as large as possible for the same reason.
        if let Some(ids) = &selected
            && (self.can_look_up || ids.len() < 2)
        {
            for ids in Vec::from_iter(ids.iter().copied()).chunks(LOOKUPS) {
                let lookups = Vec::from_iter(
                    ids.iter()
                        .map(|id| self.inspect.dead_letter(self.name, *id)),
                );
                try_join_all(lookups)
                    .await?
                    .into_iter()
                    .flatten()
                    .for_each(&mut visit);
            }
            return Ok(());
        }

        let mut pages = Pages::of(if self.can_look_up { CHUNK } else { 100_000 });
        let list = |page| self.inspect.dead_letters(self.name, page);
        while let Some(mut letters) = pages.next(list).await? {
            letters.retain(|letter| selected.as_ref().is_none_or(|ids| ids.contains(&letter.id)));
            letters.into_iter().for_each(&mut visit);
        }

        Ok(())
    }
}

impl Queue {
    /// Returns those of these jobs that are dead letters of a queue.
    pub(crate) async fn letters_among(
        &self,
        name: &QueueName,
        ids: Vec<JobId>,
    ) -> Result<Vec<JobId>> {
        let letters = DeadLetters {
            inspect: self.driver_inspect()?,
            name,
            can_look_up: self.can_look_up(),
        };

        let mut found = Vec::new();
        let which = Selection::Ids(ids);
        match letters.visit(&which, |letter| found.push(letter.id)).await {
            Ok(()) | Err(Error::Unsupported { .. }) => Ok(found),
            Err(error) => Err(error),
        }
    }
}
