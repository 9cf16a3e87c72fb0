//! Makes scheduled jobs due.

use std::fmt::Write;

use goqueue_core::{JobId, QueueName};

use super::CHUNK;
use crate::{
    clock::{HELD, HELD_FROM},
    driver::Shared,
    error::Fault,
    row,
    sql::{Hex, Message, Name, joined, list, sql},
};

impl Shared {
    pub(super) async fn run_now(&self, queue: &QueueName, ids: &[JobId]) -> Result<u64, Fault> {
        let (prefix, mut changed) = (&self.settings.prefix, 0);
        for chunk in ids.chunks(CHUNK) {
            let ids = joined(chunk, ",", |text, id| {
                write!(text, "{}", Hex(id.as_uuid().as_bytes()))
            });
            let find = sql!("find_seqs", prefix, queue = Name(queue), ids = ids);
            let found = self.ask(|| Message::of(&find)).await?;
            let seqs: Vec<u64> = found[0]
                .rows
                .iter()
                .map(|row| row::get(row, "seq"))
                .collect::<Result<_, _>>()?;
            if seqs.is_empty() {
                continue;
            }
            let change = sql!(
                "run_now",
                prefix,
                seqs = list(seqs),
                held = HELD,
                held_from = HELD_FROM
            );
            changed += self.ask(|| Message::of(&change)).await?[0].matched;
            // Within a millisecond, scans may have passed these row numbers.
            self.scan_starts.reset([queue]);
            self.dispatcher.wake([queue]);
        }
        Ok(changed)
    }
}
