//! A row of `claim.sql`.

use bytes::Bytes;
use goqueue_core::{
    JobId, QueueName, Result,
    driver::{Lease, Reserved},
    job::{GroupRoute, Route},
};
use sqlx::{Row, postgres::PgRow};
use uuid::Uuid;

use crate::{claim::Delivery, error::Fault, position::ScanPosition};

/// A job that a claim has leased. Times are seconds since the Unix epoch, by the server's clock.
pub(crate) struct Claimed {
    pub(crate) seq: i64,
    pub(crate) id: JobId,
    attempt: i32,
    lost: i32,
    pub(crate) is_ordered: bool,
    pub(crate) has_key: bool,
    pub(crate) group: Option<GroupRoute>,
    pub(crate) body: Bytes,
    pub(crate) due: f64,
    /// The time of the claim.
    pub(crate) now: f64,
    /// When the next job of the queue is ready, if the claim has found that out.
    pub(crate) next: Option<f64>,
}

impl Claimed {
    /// Reads the columns by their positions, since a lookup by name would take longer than the
    /// rest.
    pub(crate) fn of(row: &PgRow) -> Result<Self> {
        let read = || {
            let body: &[u8] = row.try_get(6)?;
            Ok::<_, sqlx::Error>(Self {
                seq: row.try_get(0)?,
                id: Uuid::from_bytes(row.try_get(1)?).into(),
                attempt: row.try_get(2)?,
                lost: row.try_get(3)?,
                is_ordered: row.try_get(4)?,
                has_key: row.try_get(5)?,
                group: Route::of(body).group,
                body: Bytes::copy_from_slice(body),
                due: row.try_get(7)?,
                now: row.try_get(8)?,
                next: row.try_get(9)?,
            })
        };

        read().map_err(|error| Fault::from(error).during("read a row"))
    }

    /// Returns the job with its lease. `place` is for [`Delivery::place`].
    pub(crate) fn reserved(self, queue: &QueueName, token: i64, place: ScanPosition) -> Reserved {
        let delivery = Delivery {
            id: self.id,
            group: self.group,
            seq: self.seq,
            token,
            is_ordered: self.is_ordered,
            place,
        };

        Reserved {
            body: self.body,
            attempt: self.attempt.unsigned_abs(),
            lost: self.lost.unsigned_abs(),
            lease: Lease {
                queue: queue.clone(),
                id: self.id,
                token: delivery.into(),
            },
        }
    }
}
