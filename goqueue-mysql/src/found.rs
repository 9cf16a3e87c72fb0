//! The jobs that a scan has found and locked.

use std::collections::HashMap;

use bytes::Bytes;
use goqueue_core::{
    JobId, QueueName,
    driver::{Lease, Reserved},
    job::Route,
};
use sqlx::mysql::MySqlRow;

use crate::{claim::Delivery, error::Fault, row};

/// Jobs of a queue that the transaction has locked.
pub(crate) struct Found {
    pub(crate) jobs: Vec<FoundJob>,
    /// Whether there may be more.
    pub(crate) has_more: bool,
}

impl Found {
    /// Leaves out the jobs that come after the bodies have reached this size. Returns whether the
    /// size was reached.
    pub(crate) fn cut_at(&mut self, mut bytes: usize) -> bool {
        self.jobs.retain(|job| {
            let fits = bytes > 0;
            bytes = bytes.saturating_sub(job.size);
            fits
        });

        self.has_more |= bytes == 0;
        bytes == 0
    }
}

/// A row of `scan.sql`. Its numbers are those from before the claim.
pub(crate) struct FoundJob {
    pub(crate) seq: u64,
    pub(crate) ordering_key: Option<Vec<u8>>,
    /// `None` if it has to be fetched.
    pub(crate) body: Option<Bytes>,
    /// The length of the body.
    size: usize,
    id: JobId,
    token: u32,
    attempt: u32,
    lost: u32,
    /// 1 if the lease of another worker has expired, and 0 otherwise.
    leased: u32,
    is_unique: bool,
}

impl FoundJob {
    pub(crate) fn of(row: &MySqlRow) -> Result<Self, Fault> {
        Ok(Self {
            seq: row::get(row, "seq")?,
            ordering_key: row::get(row, "ordering_key")?,
            body: row::get::<Option<&[u8]>>(row, "body")?.map(Bytes::copy_from_slice),
            size: usize::try_from(row::get::<i64>(row, "size")?).unwrap_or(usize::MAX),
            id: row::id(row)?,
            token: row::get(row, "token")?,
            attempt: row::get(row, "attempt")?,
            lost: row::get(row, "lost")?,
            leased: row::get(row, "leased")?,
            is_unique: row::get::<i64>(row, "is_unique")? != 0,
        })
    }

    /// Returns the job as `take.sql` has leased it. `fetched` has the bodies that the scan has left
    /// out, by row number.
    pub(crate) fn reserved(
        self,
        queue: &QueueName,
        fetched: &mut HashMap<u64, Bytes>,
    ) -> Option<Reserved> {
        let body = self.body.or_else(|| fetched.remove(&self.seq))?;
        let group = Route::of(&body).group;

        let delivery = Delivery {
            seq: self.seq,
            number: self.token.wrapping_add(1),
            is_keyed: self.ordering_key.is_some() || self.is_unique || group.is_some(),
            group,
            id: self.id,
        };

        Some(Reserved {
            body,
            attempt: self.attempt.saturating_add(1),
            lost: self.lost.saturating_add(self.leased),
            lease: Lease {
                queue: queue.clone(),
                id: self.id,
                token: delivery.into(),
            },
        })
    }
}
