//! Deletes dead letters. The outcomes of their jobs are already recorded, so no intention (see
//! `mod.rs`) is stored. If the caller is lost, workers find the leftover records later.

use super::{Cause, Ends, Ties};
use crate::{
    driver::Selection,
    error::Result,
    job::{JobId, QueueName},
    queue::Queue,
    store::Pages,
};

/// The number of dead letters per call.
const CHUNK: usize = 500;

pub(crate) async fn delete_dead(queue: &Queue, name: &QueueName, which: Selection) -> Result<u64> {
    let inspect = queue.driver_inspect()?;

    let mut deleted = 0;
    match which {
        _ if !queue.can_look_up() || queue.optional_store().is_none() => {
            return inspect.delete_dead(name, which).await;
        }
        Selection::Ids(ids) => {
            for ids in ids.chunks(CHUNK) {
                deleted += delete(queue, name, ids.to_vec()).await?;
            }
        }
        Selection::All => {
            let mut pages = Pages::of(CHUNK);
            while let Some(letters) = pages.next(|page| inspect.dead_letters(name, page)).await? {
                deleted += delete(
                    queue,
                    name,
                    Vec::from_iter(letters.iter().map(|one| one.id)),
                )
                .await?;
            }
        }
    }

    Ok(deleted)
}

async fn delete(queue: &Queue, name: &QueueName, ids: Vec<JobId>) -> Result<u64> {
    let mut ends = Ends::new(
        name,
        Cause::Deleted,
        Vec::from_iter(ids.iter().copied().map(Ties::none)),
    );

    let deleted = queue
        .driver_inspect()?
        .delete_dead(name, Selection::Ids(ids))
        .await?;

    ends.is_certain = deleted == ends.jobs.len() as u64;
    if deleted > 0
        && let Err(error) = ends.tell(queue).await
    {
        tracing::debug!(%error, queue = %name, "failed to delete the records of dead letters; a worker does it");
    }

    Ok(deleted)
}
