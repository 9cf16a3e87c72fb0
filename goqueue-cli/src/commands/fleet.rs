//! Compares the connections of all workers with the server's limit, for `goqueue doctor`.

use std::collections::BTreeSet;

use goqueue::{
    Queue,
    driver::{ConnectionLimits, Finding},
};

const CHECK: &str = "fleet";

/// Returns nothing if the server has no such limit, or no worker is running.
pub(super) async fn diagnose(queue: &Queue) -> Option<Finding> {
    check(queue).await.unwrap_or_else(|error| {
        let fix = "run `goqueue workers`";
        Some(Finding::unknown(CHECK, error.to_string(), fix))
    })
}

async fn check(queue: &Queue) -> goqueue::Result<Option<Finding>> {
    let Some(inspect) = queue.driver().inspect() else {
        return Ok(None);
    };
    let Some(limits) = inspect.connection_limits().await? else {
        return Ok(None);
    };

    let workers = queue.fleet().await?.workers;
    let processes = BTreeSet::from_iter(workers.iter().map(|one| (&one.host, one.process)));
    let driver = queue.capabilities().driver;
    Ok((!processes.is_empty()).then(|| compare(driver, processes.len() as u64, limits)))
}

/// A fifth of the connections should be left to other programs.
fn compare(driver: &str, processes: u64, limits: ConnectionLimits) -> Finding {
    let each = limits.process;
    let server = limits.server;
    let all = processes * each;
    let room = server * 4 / 5;

    let found = format!(
        "under load, workers open up to {all} of the server's {server} connections ({processes} × {each})"
    );
    if all <= room {
        return Finding::good(CHECK, found);
    }

    let fix = format!(
        "lower `{driver}.max_connections` by {}, or raise the server's limit to {}: other programs may get no connection",
        each - room / processes,
        (all * 5).div_ceil(4)
    );
    Finding::warning(CHECK, found, fix)
}
