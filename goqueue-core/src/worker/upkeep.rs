//! Runs the periodic maintenance that a driver asks for.

use std::{sync::Arc, time::Duration};

use super::shared::Shared;
use crate::{driver::Driver, job::QueueName, retry::TransientBackoff};

/// The minimum pause between two passes, so that a driver that always requests another one does not
/// cause a busy loop.
const SHORTEST_PAUSE: Duration = Duration::from_millis(1);
/// The shortest pause that a dormant worker may extend. A driver that asks for shorter pauses may
/// need its passes to make due jobs ready.
const MAY_WAIT: Duration = Duration::from_secs(30);

/// Runs the maintenance of the driver, and of the one that lends its state store.
pub(super) async fn run(shared: Arc<Shared>) {
    let queues = shared.settings.queue_names();
    let own = maintain(&shared, shared.driver(), &queues);
    match shared.queue.state_lender() {
        Some(lender) => drop(tokio::join!(own, maintain(&shared, lender, &[]))),
        None => own.await,
    }
}

/// Maintains a backend at the intervals that its driver requests, until the worker stops.
async fn maintain(shared: &Shared, driver: &dyn Driver, queues: &[QueueName]) {
    let mut backoff = TransientBackoff::new();
    loop {
        let pause = match driver.maintain(queues).await {
            Ok(done) => {
                backoff.reset();
                tracing::trace!(?done, "upkeep");
                done.next.max(SHORTEST_PAUSE)
            }
            Err(error) => {
                tracing::debug!(%error, "upkeep failed; retrying");
                backoff.next_pause()
            }
        };

        tokio::select! {
            biased;
            () = shared.stop.cancelled() => return,
            () = shared.rest(pause), if pause >= MAY_WAIT => {}
            () = tokio::time::sleep(pause), if pause < MAY_WAIT => {}
        }
    }
}
