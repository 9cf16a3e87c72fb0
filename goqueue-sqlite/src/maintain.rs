//! Periodic maintenance, which deletes expired rows.

use std::time::Duration;

use goqueue_core::{QueueName, driver::Maintenance};
use rusqlite::params;

use crate::{time, writer::Tx};

/// The maximum number of rows of each kind that one pass deletes per queue.
const LIMIT: usize = 1_000;
/// The time between two passes.
const INTERVAL: Duration = Duration::from_secs(30);

/// Deletes old dead letters, free keys and expired records. Due jobs and expired leases need no
/// maintenance, because they become visible by themselves.
pub(crate) fn maintain(
    tx: &mut Tx<'_>,
    queues: &[QueueName],
    retention: Duration,
) -> rusqlite::Result<Maintenance> {
    let mut done = Maintenance {
        next: INTERVAL,
        ..Maintenance::default()
    };

    let died_before = tx.now - time::micros(retention);
    for queue in queues {
        let queue = queue.as_str();
        let dropped = tx.execute(
            sql!("drop_dead_letters"),
            params![queue, died_before, LIMIT as i64],
        )?;
        let freed = tx.execute(sql!("drop_held_keys"), params![queue, tx.now, LIMIT as i64])?;

        done.purged += dropped as u64;
        if dropped == LIMIT || freed == LIMIT {
            done.next = Duration::ZERO;
        }
    }

    let expired = tx.execute(sql!("drop_records"), params![tx.now, LIMIT as i64])?;
    if expired == LIMIT {
        done.next = Duration::ZERO;
    }

    Ok(done)
}
