//! The jobs of a billing run, and the books in which they note what they have done.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use futures_util::TryStreamExt;
use goqueue::{
    Error, HasOutput, Job, JobContext, JobError, JobId, JobOptions,
    workflow::{Input, Inputs},
};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;

use super::{Conditions, QUEUE};
use crate::world::{Process, SCRIPTED, transactions::Tx};

#[derive(Serialize, Deserialize)]
pub(super) enum Stage {
    /// Fans out into a payment for each row.
    Split,
    /// Returns the number of its row. `link` stands for a value that differs between attempts.
    Pay {
        row: u64,
        link: u64,
    },
    /// Returns the factor in the books, and dies if that is 0.
    Factor {
        is_unique: bool,
    },
    Total(Inputs<u64>, Input<u64>),
    /// Returns the total that it has charged.
    Charge(Input<u64>),
    /// A member of a batch.
    Import {
        row: u64,
    },
    /// Follows the success of the payments, or of the batch.
    Publish {
        is_import: bool,
    },
    /// Holds a unique key, and does none of the work.
    Stranger,
    /// Keeps its slot until the books free it.
    Busy,
}

impl Job for Stage {
    const NAME: &'static str = "sim.stage";
    const QUEUE: &'static str = QUEUE;

    fn options(&self) -> JobOptions {
        let mut options = JobOptions::default();
        if let Self::Factor { is_unique: true } = self {
            options.unique_key = Some("factor".into());
        }
        options
    }
}

impl HasOutput for Stage {
    type Output = u64;
}

#[derive(Default)]
pub(super) struct Books {
    pub(super) factor: u64,
    /// Whether the payment of the first row dies.
    pub(super) is_bank_down: bool,
    /// The idempotency keys with which each row was paid. Row 0 is the charge.
    pub(super) keys: BTreeMap<u64, BTreeSet<JobId>>,
    /// How often the charge has committed a receipt of `once_in`.
    pub(super) receipts: u64,
    pub(super) imported: BTreeSet<u64>,
    /// For each publication, how many rows were done by then.
    pub(super) published: Vec<u64>,
    pub(super) splits: u64,
}

pub(super) struct Shop {
    pub(super) conditions: Conditions,
    pub(super) books: Mutex<Books>,
    pub(super) process: Process,
    pub(super) free_slot: CancellationToken,
}

impl Shop {
    pub(super) async fn run(self: Arc<Self>, job: Stage, cx: JobContext) -> Result<u64, JobError> {
        match job {
            Stage::Split if self.conditions.adds_in_step => {
                cx.step("add", || self.split(&cx)).await?;
            }
            Stage::Split => self.split(&cx).await?,
            Stage::Pay { row: 1, .. } if self.books.lock().is_bank_down => {
                return Err(JobError::permanent(SCRIPTED));
            }
            Stage::Pay { row, .. } => {
                self.pay(row, &cx);
                return Ok(row);
            }
            Stage::Factor { .. } => {
                let factor = Some(self.books.lock().factor).filter(|factor| *factor > 0);
                return factor.ok_or_else(|| JobError::permanent(SCRIPTED));
            }
            Stage::Total(rows, factor) => {
                let rows: Vec<_> = rows.stream(&cx).try_collect().await?;
                return Ok(rows.iter().sum::<u64>() * factor.get(&cx).await?);
            }
            Stage::Charge(total) => {
                self.charge(&cx).await?;
                return total.get(&cx).await;
            }
            Stage::Import { row } => _ = self.books.lock().imported.insert(row),
            Stage::Publish { is_import } => {
                let mut books = self.books.lock();
                let done = if is_import {
                    books.imported.len()
                } else {
                    books.keys.range(1..).count()
                };
                books.published.push(done as u64);
            }
            Stage::Stranger => {}
            Stage::Busy => self.free_slot.cancelled().await,
        }
        Ok(0)
    }

    async fn split(&self, cx: &JobContext) -> Result<(), JobError> {
        let Conditions {
            rows,
            fails_after,
            links_vary,
            shares_keys,
            ..
        } = self.conditions;
        let earlier = {
            let mut books = self.books.lock();
            books.splits += 1;
            books.splits - 1
        };
        let fails_after = fails_after.filter(|_| earlier == 0);
        let link = if links_vary { earlier } else { 0 };

        let parts = (1..=fails_after.unwrap_or(rows)).map(|row| {
            let part = cx.queue_handle().enqueue(Stage::Pay { row, link });
            if shares_keys {
                part.unique_key(format!("row {row}"))
            } else {
                part
            }
        });
        cx.batch()?.enqueue_all(parts).await?;
        fails_after.map_or(Ok(()), |_| Err(SCRIPTED.into()))
    }

    fn pay(&self, row: u64, cx: &JobContext) {
        let mut books = self.books.lock();
        books.keys.entry(row).or_default().insert(cx.id());
    }

    async fn charge(&self, cx: &JobContext) -> Result<(), Error> {
        self.pay(0, cx);

        let mut tx = Tx::default();
        match cx.once_in(&mut tx, "charge").await {
            Ok(true) if self.process.commit(tx).await? => self.books.lock().receipts += 1,
            Ok(_) | Err(Error::Unsupported { .. }) => {}
            Err(error) => return Err(error),
        }

        // It gets the slot of this job, just when the workflow ends.
        if self.conditions.is_busy {
            cx.queue_handle().enqueue(Stage::Busy).await?;
        }
        Ok(())
    }
}
