//! Records the purges of queues whose jobs cannot be looked up. A parent reads these records to
//! learn that its child may be gone.
//!
//! A purge also removes jobs that arrive while it lasts, so its end is stored. The purging process
//! may crash before that, so it also stores a heartbeat. If the heartbeat stops without an end, the
//! last heartbeat counts as the end.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::{family::log, record::Child};
use crate::{
    driver::RecordKey,
    error::{Error, Result, capability},
    job::{JobId, QueueName},
    queue::Queue,
    step::KEEP,
    store::{Labels, OnMove, Owner, RecordKind, Store, Write, decode},
};

/// The pause between two heartbeats.
const BEAT: Duration = Duration::from_secs(2);
/// For how long after its last heartbeat a lost caller may have removed jobs.
const UNSEEN: Duration = Duration::from_secs(5);
/// The age of a heartbeat whose caller counts as lost.
const LOST: Duration = Duration::from_secs(60);

/// The end of a purge, or a heartbeat.
#[derive(Serialize, Deserialize)]
struct Moment {
    /// Sorts after the ids of all earlier jobs.
    first_later: JobId,
}

/// The end of the last purge of a queue. Only parents read it, and they move with all queues.
pub(crate) const PURGED: RecordKind = RecordKind {
    name: "purged",
    owner: Owner::None,
    on_move: OnMove::WithAllQueues { warning: None },
    labels: Labels::Nowhere,
};

/// The heartbeat of a purge.
pub(crate) const PURGING: RecordKind = RecordKind {
    name: "purging",
    owner: Owner::None,
    on_move: OnMove::WithAllQueues { warning: None },
    labels: Labels::Nowhere,
};

fn end_key(queue: &QueueName) -> RecordKey {
    PURGED.key(queue.as_str())
}

fn beat_key(queue: &QueueName) -> RecordKey {
    PURGING.key(queue.as_str())
}

async fn set(store: Store<'_>, key: RecordKey, moment: Option<Moment>) {
    let write = match moment {
        Some(moment) => Write::set(key, &moment).expires_in(KEEP),
        None => Write::delete(key),
    };
    log(store.write_one(write).await.map(drop));
}

async fn set_now(store: Store<'_>, key: RecordKey) {
    let first_later = JobId::new();
    set(store, key, Some(Moment { first_later })).await;
}

/// Awaits a purge, and stores when it took place if jobs cannot be looked up.
pub(crate) async fn noted(
    queue: &Queue,
    name: &QueueName,
    purge: impl Future<Output = Result<u64>>,
) -> Result<u64> {
    let Some(store) = queue.optional_store().filter(|_| !queue.can_look_up()) else {
        return purge.await;
    };

    let earlier = store.get(&beat_key(name)).await.unwrap_or_default();
    set_now(store, beat_key(name)).await;

    let beat = async {
        loop {
            sleep(BEAT).await;
            set_now(store, beat_key(name)).await;
        }
    };
    let purged = tokio::select! {
        biased;
        purged = purge => purged,
        never = beat => never,
    };

    match purged {
        // Restore the earlier heartbeat. This purge has removed nothing, but an earlier purge may
        // have lost its caller.
        Err(Error::Unsupported { .. }) => set(store, beat_key(name), earlier).await,
        _ => set_now(store, end_key(name)).await,
    }

    purged
}

/// Returns whether a purge may have removed a child unseen. Nothing tells which jobs were running,
/// and have stayed.
pub(crate) async fn may_be_purged(queue: &Queue, child: &Child) -> Result<bool> {
    if queue.can_look_up() {
        return Ok(false);
    }

    let keys = [end_key(&child.queue), beat_key(&child.queue)];
    let records = queue
        .store(capability::WAITS)?
        .read_all_shared(keys.to_vec())
        .await?;
    let moment = |at: usize| decode::<Moment>(&keys[at], records[at].as_ref());
    let [end, beat] = [moment(0)?, moment(1)?].map(|moment| moment.map(|one| one.first_later));

    let lost = beat.filter(|beat| Some(*beat) > end && beat.age() > LOST);
    Ok(Some(child.id) < end || lost.is_some_and(|beat| child.id.age() + UNSEEN > beat.age()))
}
