//! The record of an *early cancellation*: one of a packed batch that has no head yet.
//! `records/mod.rs` explains the terms.
//!
//! `cancel_early` in `cancel.rs` writes this record, and then reads the join and the head.
//! `BatchStart::unpack` writes the head or the join, and then reads this record. So at least one of
//! them sees the other's write:
//!
//! - The worker has stored the head first. The caller cancels the batch as usual.
//! - The worker has joined another batch first. The caller cancels that one.
//! - The caller is first, and finds the `BatchStart` in a queue. It unpacks the batch itself, which
//!   reads this record and cancels it.
//! - The caller is first, and the `BatchStart` is still in a transaction or an outbox. The worker
//!   reads this record before it pushes any member, and cancels the batch.
//!
//! If each sees the other's write, both cancel the batch, and the head keeps the first time.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::phase::KEEP_CANCELLED;
use crate::{
    batch::records::{kinds, ledger::Ledger},
    driver::RecordKey,
    error::Result,
    store::Write,
};

/// The record of a cancellation that came before the batch.
#[derive(Serialize, Deserialize)]
struct Early {
    at: u64,
}

impl Ledger {
    pub(crate) fn early_key(&self) -> RecordKey {
        kinds::EARLY_CANCEL.key(self.id.to_string())
    }

    pub(crate) async fn is_cancelled_early(&self) -> Result<bool> {
        Ok(self
            .store()?
            .get::<Early>(&self.early_key())
            .await?
            .is_some())
    }

    /// Stores the record, unless an earlier call has done so.
    pub(super) async fn store_early_cancel(&self, now: u64) -> Result<()> {
        let write = Write::insert(self.early_key(), &Early { at: now });
        let keep = Duration::from_millis(KEEP_CANCELLED);
        self.store()?.write_one(write.expires_in(keep)).await?;
        Ok(())
    }
}
