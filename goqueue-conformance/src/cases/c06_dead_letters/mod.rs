//! A job that will not run again becomes a dead letter with its payload and headers unchanged, and
//! with the reason and the last error. It is never lost, and every discard is logged.

mod admin;
mod sinks;
mod story;

use goqueue_core::{Error, JobId, driver::InspectCapability};

use crate::{
    check::promise,
    tools::{Bench, Client},
};

pub(crate) use admin::*;
pub(crate) use sinks::*;
pub(crate) use story::*;

/// Checks that `Queue::inspect` is refused by a driver without administration.
pub(crate) fn inspection_is_refused(b: &Bench<'_>) {
    let queue = b.queue();
    let refused = queue.inspect().err();
    promise!(
        matches!(&refused, Some(Error::Unsupported { driver, capability: "inspection" })
            if *driver == b.can().driver),
        "`Queue::inspect` returns `Unsupported` for `inspection`";
        "{refused:?}"
    );

    promise!(
        b.can().inspect == InspectCapability::None,
        "a driver without `Driver::inspect` has the capability `inspect: None`";
        "it has `{:?}`",
        b.can().inspect
    );
}

/// Returns the administration of the driver, or checks that it is refused and ends the case.
macro_rules! inspected {
    ($bench:expr, $client:expr) => {
        match $client.inspect() {
            Some(inspect) => inspect,
            None => return inspection_is_refused(&$bench),
        }
    };
}
use inspected;

/// Makes `count` new jobs dead letters, one after the other, and returns their ids in that order.
async fn make_dead_letters(client: &Client, count: usize) -> Vec<JobId> {
    let mut ids = Vec::new();
    for n in 0..count {
        ids.push(client.put(&format!("dead {n}")).await);
        let job = client.take_one().await;
        client.dead_letter(&job.lease).await;
    }

    client.expect_dead_letters(count).await;
    ids
}
