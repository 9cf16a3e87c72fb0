//! Extends and ends leases.

use std::time::Duration;

use goqueue_core::driver::{Lease, LeaseOutcome, Settlement, Verdict};
use rusqlite::params;

use crate::{claim::Delivery, groups, time, writer::Tx};

pub(crate) fn extend(
    tx: &mut Tx<'_>,
    leases: &[Lease],
    by: Duration,
) -> rusqlite::Result<Vec<LeaseOutcome>> {
    let until = tx.now + time::micros(by);
    let extend = |lease: &Lease| {
        let Some(delivery) = Delivery::of(lease) else {
            return Ok(LeaseOutcome::Lost);
        };

        let id = lease.id.as_uuid().into_bytes();
        let params = params![delivery.seq, id, delivery.token, until];
        Ok(outcome(tx.execute(sql!("extend"), params)?))
    };

    leases.iter().map(extend).collect()
}

pub(crate) fn restart(
    tx: &mut Tx<'_>,
    lease: &Lease,
    body: &[u8],
) -> rusqlite::Result<LeaseOutcome> {
    let Some(delivery) = Delivery::of(lease) else {
        return Ok(LeaseOutcome::Lost);
    };

    let id = lease.id.as_uuid().into_bytes();
    let params = params![delivery.seq, id, delivery.token, body];
    Ok(outcome(tx.execute(sql!("restart"), params)?))
}

pub(crate) fn settle(
    tx: &mut Tx<'_>,
    settlements: &[Settlement],
) -> rusqlite::Result<Vec<LeaseOutcome>> {
    let settle = |settlement| settle_one(tx, settlement);
    settlements.iter().map(settle).collect()
}

fn settle_one(
    tx: &mut Tx<'_>,
    Settlement { lease, verdict }: &Settlement,
) -> rusqlite::Result<LeaseOutcome> {
    let Some(delivery) = Delivery::of(lease) else {
        return Ok(LeaseOutcome::Lost);
    };
    let Delivery { seq, token, .. } = *delivery;
    let id = lease.id.as_uuid().into_bytes();

    let changed = match verdict {
        Verdict::Ack => tx.execute(sql!("ack"), params![seq, id, token])?,
        Verdict::Retry { delay, error } => {
            let due = tx.now + time::micros(*delay);
            tx.execute(sql!("retry"), params![seq, id, token, due, error])?
        }
        Verdict::Release { delay } => {
            // A negative time tells `release.sql` that the job has no delay.
            let due = if delay.is_zero() {
                -tx.now
            } else {
                tx.now + time::micros(*delay)
            };
            tx.execute(sql!("release"), params![seq, id, token, due])?
        }
        Verdict::Dead { reason, error } => {
            let params = params![seq, id, token, reason.as_str(), tx.now, error];
            tx.execute(sql!("dead_letter"), params)?;
            tx.execute(sql!("ack"), params![seq, id, token])?
        }
    };

    let is_waiting = matches!(verdict, Verdict::Retry { .. } | Verdict::Release { .. });
    if let Some(group) = delivery
        .group
        .filter(|group| changed > 0 && !group.keeps_place_under(lease, verdict))
    {
        if is_waiting {
            tx.execute(sql!("leave_group"), [seq])?;
        }
        groups::fill(tx.connection, &lease.queue, group, Some(tx.now))?;
    }

    if is_waiting || delivery.is_ordered || delivery.group.is_some() {
        tx.wake(&lease.queue);
    }
    Ok(outcome(changed))
}

/// Returns whether a lease was valid, given the number of rows that were changed.
fn outcome(changed: usize) -> LeaseOutcome {
    if changed == 0 {
        LeaseOutcome::Lost
    } else {
        LeaseOutcome::Done
    }
}
