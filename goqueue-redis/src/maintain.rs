//! Periodic maintenance: promotes due jobs, recovers expired leases and deletes old dead letters.

use std::time::Duration;

use futures_util::future::join_all;
use goqueue_core::{QueueName, Result, driver::Maintenance};

use crate::{
    driver::Inner,
    record::millis,
    scripts::{IN_USE, MAINTAIN},
};

/// The pause between passes. Claims promote and recover jobs as well.
const INTERVAL: Duration = Duration::from_secs(30);
/// A queue without these keys needs no pass.
const KEYS: &str = "scheduled, leases, unique_held, dead_times, ids";

impl Inner {
    pub(crate) async fn maintain(&self, queues: &[QueueName]) -> Result<Maintenance> {
        // A closed driver rejects the call also if there are no queues.
        let _pass = self.connection.gate.enter()?;

        let mut all = Maintenance {
            next: INTERVAL,
            ..Maintenance::default()
        };

        let in_use = self.in_use(queues).await?;
        let passes = in_use.into_iter().map(|queue| self.maintain_queue(queue));
        for pass in join_all(passes).await {
            let pass = pass?;
            all.promoted += pass.promoted;
            all.recovered += pass.recovered;
            all.purged += pass.purged;
            all.next = all.next.min(pass.next);
        }

        Ok(all)
    }

    /// Returns the queues that may need a pass.
    async fn in_use<'a>(&self, queues: &'a [QueueName]) -> Result<Vec<&'a QueueName>> {
        let mut in_use = Vec::new();
        for queues in queues.chunks(self.queues_per_call()) {
            if let [only] = queues {
                in_use.push(only);
                continue;
            }

            let found = self
                .ask_each("maintain", (&IN_USE, KEYS), queues, true)
                .await?;
            let each = queues.iter().zip(found);
            in_use.extend(each.filter_map(|(queue, exists)| exists.then_some(queue)));
        }

        Ok(in_use)
    }

    /// Makes one pass.
    pub(crate) async fn maintain_queue(&self, queue: &QueueName) -> Result<Maintenance> {
        let mut command = MAINTAIN.command(&self.prefix, queue);
        command.arg(millis(self.retention));
        let reply = self.connection.run("maintain", &MAINTAIN, &command).await?;

        let (promoted, recovered, purged, has_more) = reply;
        Ok(Maintenance {
            promoted,
            recovered,
            purged,
            next: if has_more { Duration::ZERO } else { INTERVAL },
        })
    }
}
