//! Makes scheduled jobs due.

use std::collections::BTreeMap;

use goqueue_core::{JobId, QueueName};

use super::CHUNK;
use crate::{
    clock::{HELD, HELD_FROM},
    driver::Shared,
    error::Fault,
    row,
    sql::{Message, list, sql},
};

impl Shared {
    pub(super) async fn run_now(&self, queue: &QueueName, ids: &[JobId]) -> Result<u64, Fault> {
        let mut changed = 0;
        for chunk in ids.chunks(CHUNK) {
            let find = self.find_seqs(queue, chunk);
            let mut jobs = BTreeMap::<_, Vec<u64>>::new();
            for row in &self.ask(|| Message::of(&find)).await?[0].rows {
                let copies = jobs.entry(row::id(row)?).or_default();
                copies.push(row::get(row, "seq")?);
            }

            let (single, copied): (Vec<_>, Vec<_>) =
                jobs.into_values().partition(|seqs| seqs.len() == 1);
            changed += self.make_due(queue, single.concat()).await?;

            // A job that is stored twice counts once.
            for seqs in copied {
                changed += self.make_due(queue, seqs).await?.min(1);
            }
        }

        Ok(changed)
    }

    /// Returns how many of these rows were scheduled.
    async fn make_due(&self, queue: &QueueName, seqs: Vec<u64>) -> Result<u64, Fault> {
        if seqs.is_empty() {
            return Ok(0);
        }

        let change = sql!(
            "run_now",
            self.settings.prefix,
            seqs = list(seqs),
            held = HELD,
            held_from = HELD_FROM
        );
        let changed = self.ask(|| Message::of(&change)).await?[0].matched;

        // A scan in the same millisecond may already have moved the scan start past these rows.
        self.scan_starts.reset([queue]);
        self.dispatcher.wake([queue]);
        Ok(changed)
    }
}
