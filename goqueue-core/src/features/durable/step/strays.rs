//! Finds steps that no index renews: those of workers that were lost, and stored steps from before
//! the index, which expire after a month.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use super::{KEEP, STEP, index};
use crate::{
    driver::RecordWrite,
    error::Result,
    job::{JobId, QueueName},
    queue::Queue,
    store::{Pages, Store},
};

const MONTH: Duration = Duration::from_secs(30 * 24 * 3600);
/// The time between two complete searches. It is shorter than the month after which steps from
/// before the index expire.
pub(super) const INTERVAL: Duration = Duration::from_secs(20 * 24 * 3600);
const PAGE: usize = 100;
/// Every worker reads this many pages. Only one worker at a time goes on to read the remaining
/// pages.
const FIRST_PAGES: usize = 2;
const WORK: &str = "stray steps";

pub(super) async fn search(queue: &Queue, store: Store<'_>) -> Result<()> {
    let mut pages = Pages::of(PAGE);
    while let Some(records) = pages.next(|page| store.scan(page)).await? {
        let mut strays = BTreeMap::<_, BTreeSet<_>>::new();
        for (job, name, left) in records.iter().filter_map(stray) {
            strays
                .entry((job, left <= MONTH))
                .or_default()
                .insert(name.to_owned());
        }

        for ((job, expires_soon), names) in strays {
            queue
                .within_deadline(WORK, adopt(queue, store, job, names, expires_soon))
                .await?;
        }

        if !store.may_go_on(&mut pages, FIRST_PAGES, WORK).await? {
            return Ok(());
        }
    }

    if pages.read > FIRST_PAGES {
        store.end_turn(WORK, INTERVAL).await?;
    }

    Ok(())
}

/// Returns the job, the name and the time left of a step that was not renewed in time.
fn stray(record: &RecordWrite) -> Option<(JobId, &str, Duration)> {
    let left = record.expires_in.filter(|left| *left < KEEP - MONTH * 2)?;
    let (job, name) = record
        .key
        .id
        .split_once('/')
        .filter(|_| STEP.has(&record.key))?;

    Some((job.parse().ok()?, name, left))
}

async fn adopt(
    queue: &Queue,
    store: Store<'_>,
    job: JobId,
    names: BTreeSet<String>,
    expires_soon: bool,
) -> Result<()> {
    if !queue.can_look_up() {
        // Neither the queue nor the due time of the job can be found out.
        return index::keep(store, job, QueueName::new("default")?, names, KEEP - MONTH).await;
    }

    for name in queue.inspect()?.queues().await? {
        if queue.has_job(&name, job).await? {
            return index::keep(store, job, name, names, Duration::ZERO).await;
        }
    }

    // A step without an index may be recent, and its job on the way to another backend.
    if expires_soon {
        return Ok(());
    }

    index::delete_steps(store, job, &names).await
}
