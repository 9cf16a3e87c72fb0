use std::sync::Arc;

use bytes::Bytes;
use goqueue_core::driver::{Claim, ClaimRequest, Lease, LeaseToken, QueueShare, Reserved};
use rusqlite::params;

use crate::{column::count, push::job_id, time, writer::Tx};

/// The contents of a lease token.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Delivery {
    pub(crate) seq: i64,
    /// A random number that is stored with the job while it is leased.
    pub(crate) token: i64,
    /// Whether the job has an ordering key, so that its end makes another job ready.
    pub(crate) is_ordered: bool,
}

impl Delivery {
    pub(crate) fn new_token() -> i64 {
        fastrand::i64(1..)
    }

    /// Returns the delivery of a lease; `None` if the lease belongs to another driver.
    pub(crate) fn of(lease: &Lease) -> Option<Arc<Self>> {
        lease.token.as_shared()
    }
}

impl From<Delivery> for LeaseToken {
    fn from(delivery: Delivery) -> Self {
        Self::shared(Arc::new(delivery))
    }
}

pub(crate) fn claim(tx: &mut Tx<'_>, request: &ClaimRequest) -> rusqlite::Result<Vec<Claim>> {
    let until = tx.now + time::micros(request.lease);
    let claims = request
        .queues
        .iter()
        .map(|from| claim_from(tx, from, until));
    claims.collect()
}

fn claim_from(tx: &Tx<'_>, from: &QueueShare, until: i64) -> rusqlite::Result<Claim> {
    let queue = from.queue.as_str();
    let token = Delivery::new_token();
    let (mut jobs, mut seqs) = (Vec::new(), Vec::new());
    let mut ready = tx.connection.prepare_cached(sql!("ready"))?;
    let limit = i64::try_from(from.share).unwrap_or(i64::MAX);
    let mut rows = ready.query(params![queue, tx.now, limit])?;
    while let Some(row) = rows.next()? {
        let seq = row.get("seq")?;
        let delivery = Delivery {
            seq,
            token,
            is_ordered: row.get("is_ordered")?,
        };
        seqs.push(seq);
        jobs.push(Reserved {
            body: Bytes::from(row.get::<_, Vec<u8>>("body")?),
            attempt: count(row, "attempt")? + 1,
            lost: count(row, "lost")?,
            lease: Lease {
                queue: from.queue.clone(),
                id: job_id(row.get("id")?),
                token: delivery.into(),
            },
        });
    }
    let mut lease = tx.connection.prepare_cached(sql!("lease"))?;
    for seq in seqs {
        lease.execute([seq, until, token])?;
    }
    let next = if jobs.is_empty() {
        let mut next = tx.connection.prepare_cached(sql!("next_due"))?;
        next.query_row(params![queue, tx.now], |row| row.get::<_, Option<i64>>(0))?
    } else {
        None
    };
    Ok(Claim {
        has_more: jobs.len() == from.share,
        jobs,
        next: next.map(|next| time::until(next, tx.now)),
    })
}
