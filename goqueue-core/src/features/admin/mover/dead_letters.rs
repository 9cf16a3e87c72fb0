//! Moves dead letters. A sink keeps one per id, so a repeated step changes nothing.

use futures_util::{StreamExt, stream};

use super::{Mover, Reasons, batches::BATCH_STAYS};
use crate::{
    dead_letter::DeadLetter,
    driver::{DeadLetterInfo, PageRequest, Selection},
    error::{BoxError, Error, Result},
    job::QueueName,
};

/// The number of dead letters that are being stored at the same time.
const CONCURRENCY: usize = 8;

impl Mover {
    /// Moves the dead letters of a queue, and returns those that stay.
    pub(super) async fn move_dead_letters(&self, queue: &QueueName) -> Result<Reasons> {
        // Not through `Queue::inspect`, which would delete the steps of the moved letters.
        let inspect = self.source.driver_inspect()?;

        // Without paging, each listing starts over and reads as many dead letters as it can.
        let can_page = self.source.can_look_up();
        let limit = if can_page { 100 } else { 10_000 };

        let mut left = Reasons::default();
        let mut after = None;
        while !self.stop.is_cancelled() {
            let page = inspect
                .dead_letters(queue, PageRequest { limit, after })
                .await?;

            let bodies = page.items.iter().map(|letter| &letter.body).collect();
            let bound = self.bound_to_source(bodies).await?;
            let mut letters = Vec::new();
            for (at, letter) in page.items.into_iter().enumerate() {
                if bound.contains(&at) {
                    left.add(letter.id, BATCH_STAYS.into());
                } else {
                    letters.push(letter);
                }
            }

            let mut results = stream::iter(letters)
                .map(|letter| async { (letter.id, self.store(letter).await) })
                .buffered(CONCURRENCY);
            let mut stored = Vec::new();
            while let Some((id, result)) = results.next().await {
                match result.map_err(|error| error.downcast::<Error>()) {
                    Ok(()) => stored.push(id),
                    Err(Ok(error)) if error.is_transient() => return Err(*error),
                    Err(Ok(error)) => left.add(id, error.to_string()),
                    Err(Err(error)) => left.add(id, error.to_string()),
                }
            }

            let mut removed = 0;
            if !stored.is_empty() {
                removed = inspect.delete_dead(queue, Selection::Ids(stored)).await?;
                self.count(|report| report.dead_letters += removed);
            }

            after = page.next;
            if !can_page && removed > 0 {
                (left, after) = (Reasons::default(), None);
            } else if after.is_none() {
                break;
            }
        }

        Ok(left)
    }

    async fn store(&self, info: DeadLetterInfo) -> Result<(), BoxError> {
        let transfer = self.target.driver().transfer();
        let transfer = transfer.ok_or_else(|| self.target.unsupported("storing dead letters"))?;
        self.check_body(&info.body)?;

        let letter = DeadLetter {
            attempts: info.attempts,
            died_at: info.died_at,
            ..DeadLetter::new(info.id, info.queue, info.reason, info.error, info.body)
        };
        transfer.sink().store(letter).await
    }
}
