//! Lifts the cancellations of dead letters that are requeued. Otherwise a worker would drop them. Those of a cancelled batch
//! stay where they are.
//!
//! An id is removed from the list. A name still applies to other jobs, so the dead letter gets a record of its own.

use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    time::Duration,
};

use serde::{Deserialize, Serialize};

use super::{Cancellations, cancel::FORGET_NAME, cancellations_key};
use crate::{
    batch::{
        ledger::Ledger,
        removal::{has_batches, member_in},
    },
    driver::{DeadLetterInfo, Inspect, InspectCapability, RecordKey, Selection},
    error::{Error, Result},
    job::{JobId, QueueName},
    queue::Queue,
    store::{Pages, Store, Versioned, Write, newer_format},
};

/// The maximum number of dead letters per call.
const CHUNK: usize = 200;

#[derive(Serialize, Deserialize)]
struct Requeued {
    /// The time of the cancellation by name that no longer applies. A later one does.
    after: u64,
}

fn requeued_key(id: JobId) -> RecordKey {
    RecordKey::new("requeued", id.to_string())
}

/// Returns whether a job was requeued after the cancellation of its name at this time.
pub(crate) async fn is_requeued(store: Store<'_>, id: JobId, cancelled_at: u64) -> Result<bool> {
    let found = store.get::<Requeued>(&requeued_key(id)).await?;
    Ok(found.is_some_and(|found| found.after == cancelled_at))
}

/// Requeues the selected dead letters that can run again.
pub(crate) async fn requeue(
    queue: &Queue,
    inspect: &dyn Inspect,
    name: &QueueName,
    mut which: Selection,
) -> Result<u64> {
    if let Some(store) = queue.optional_store() {
        let can_look_up = queue.capabilities().inspect == InspectCapability::Full;
        if has_batches(store).await? {
            which = without_cancelled_batches(queue, inspect, can_look_up, name, which).await?;
        }
        lift_cancellations(store, inspect, can_look_up, name, &which).await?;
    }
    inspect.requeue_dead(name, which).await
}

/// Leaves out the jobs of cancelled batches. It is an error if no other one is selected.
async fn without_cancelled_batches(
    queue: &Queue,
    inspect: &dyn Inspect,
    can_look_up: bool,
    name: &QueueName,
    which: Selection,
) -> Result<Selection> {
    let (mut letters, mut heads) = (Vec::new(), BTreeMap::new());
    let note = |letter: DeadLetterInfo| letters.push((letter.id, member_in(&letter.body)));
    each_selected(inspect, can_look_up, name, &which, note).await?;
    let (mut allowed, mut refused) = (Vec::new(), Vec::new());
    for (id, member) in letters {
        if let Some((batch, role)) = member {
            if let Entry::Vacant(entry) = heads.entry(batch) {
                entry.insert(Ledger::new(queue, batch).head().await?);
            }
            if heads[&batch]
                .as_ref()
                .is_some_and(|head| head.cancels(role))
            {
                refused.push(id);
                continue;
            }
        }
        allowed.push(id);
    }
    match refused.first() {
        None => Ok(which),
        Some(id) if allowed.is_empty() => Err(Error::CancelledBatch(*id)),
        Some(_) => {
            tracing::warn!(queue = %name, jobs = refused.len(), "not retrying dead letters of a cancelled batch or workflow");
            Ok(Selection::Ids(allowed))
        }
    }
}

/// Lifts the cancellations of dead letters, before they are requeued. Without `can_look_up`, each call of `inspect` goes
/// through all dead letters.
async fn lift_cancellations(
    store: Store<'_>,
    inspect: &dyn Inspect,
    can_look_up: bool,
    queue: &QueueName,
    which: &Selection,
) -> Result<()> {
    let key = cancellations_key(queue);
    let Some(stored) = store.read_one(&key).await? else {
        return Ok(());
    };
    let list = match Versioned::<Cancellations>::decode(&key, &stored) {
        Ok(list) if !list.value.is_empty() => list.value,
        Err(error) if newer_format(&stored).is_some() => return Err(error),
        // No worker applies a damaged list.
        _ => return Ok(()),
    };
    let (mut ids, mut writes) = (Vec::new(), Vec::new());
    let lift = |letter: DeadLetterInfo| {
        ids.extend(list.has_job(letter.id).then_some(letter.id));
        if let Some(after) = list.by_name_in(&letter.body) {
            let write = Write::set(requeued_key(letter.id), &Requeued { after });
            writes.push(write.expires_in(Duration::from_millis(FORGET_NAME)));
        }
    };
    // Only dead letters count: a live job stays cancelled, even if it is selected.
    let mut which = which.clone();
    if let Selection::Ids(selected) = &mut which {
        selected.retain(|id| list.has_names() || list.has_job(*id));
    }
    each_selected(inspect, can_look_up, queue, &which, lift).await?;
    if ids.is_empty() && writes.is_empty() {
        return Ok(());
    }
    let has_requeued = !store.write(writes).await?.is_empty();
    let change = |list: &mut Cancellations| {
        list.remove_jobs(&ids);
        list.has_requeued |= has_requeued;
        Ok(())
    };
    store.edit(key, change).await
}

async fn each_selected(
    inspect: &dyn Inspect,
    can_look_up: bool,
    queue: &QueueName,
    which: &Selection,
    mut visit: impl FnMut(DeadLetterInfo),
) -> Result<()> {
    let Selection::Ids(selected) = which else {
        return each_dead_letter(inspect, can_look_up, queue, visit).await;
    };
    let selected: BTreeSet<_> = selected.iter().copied().collect();
    if can_look_up || selected.len() < 2 {
        for id in selected {
            if let Some(letter) = inspect.dead_letter(queue, id).await? {
                visit(letter);
            }
        }
        return Ok(());
    }
    let visit_selected = |letter: DeadLetterInfo| {
        if selected.contains(&letter.id) {
            visit(letter);
        }
    };
    each_dead_letter(inspect, can_look_up, queue, visit_selected).await
}

async fn each_dead_letter(
    inspect: &dyn Inspect,
    can_look_up: bool,
    queue: &QueueName,
    mut visit: impl FnMut(DeadLetterInfo),
) -> Result<()> {
    let mut pages = Pages::of(if can_look_up { CHUNK } else { 100_000 });
    while let Some(letters) = pages.next(|page| inspect.dead_letters(queue, page)).await? {
        letters.into_iter().for_each(&mut visit);
    }
    Ok(())
}
