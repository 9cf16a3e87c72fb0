//! Periodic maintenance, which deletes expired rows.

use std::time::Duration;

use goqueue_core::{QueueName, Result, driver::Maintenance};

use crate::{
    PostgresDriver,
    connections::{column, rare},
    push::secs,
};

/// The maximum number of rows of each kind that one pass deletes.
const LIMIT: i64 = 1_000;
/// The time between two passes.
const INTERVAL: Duration = Duration::from_secs(30);

impl PostgresDriver {
    /// Deletes old dead letters, free keys and expired records. Due jobs and expired leases need no
    /// maintenance, because they become visible by themselves.
    pub(crate) async fn clean_up(&self, queues: &[QueueName]) -> Result<Maintenance> {
        let delete = || {
            let names: Vec<_> = queues.iter().map(QueueName::as_str).collect();
            rare(sql!("maintain"))
                .bind(names)
                .bind(secs(self.retention()))
                .bind(LIMIT)
        };

        let mut letters = 0;
        let mut is_full = false;
        for row in self.connections().rows("maintain", delete).await? {
            letters = column(&row, "letters")?;
            is_full = [letters, column(&row, "holds")?, column(&row, "records")?].contains(&LIMIT);
        }

        self.connections().advance_sequences().await?;

        Ok(Maintenance {
            purged: letters.unsigned_abs(),
            next: if is_full { Duration::ZERO } else { INTERVAL },
            ..Maintenance::default()
        })
    }
}
