//! Finds schedules whose last job waits for a retry, for `goqueue doctor`.

use goqueue::{Config, Queue, driver::Finding, schedule::HeldUp};

use crate::output::human::{age, counted};

const CHECK: &str = "schedules";

pub(super) async fn diagnose(config: &Config) -> Vec<Finding> {
    let checked = async {
        let queue = Queue::connect(config).await?;
        let found = queue.held_up_schedules().await;
        let _ = queue.close().await;
        found
    };
    match checked.await {
        Ok(found) => found.iter().map(warning).collect(),
        Err(error) => vec![Finding::unknown(CHECK, error.to_string(), "run this again")],
    }
}

fn warning(held: &HeldUp) -> Finding {
    let (name, queue, job) = (&held.schedule, &held.queue, held.job);
    let found = format!(
        "schedule `{name}` skips its times: its job {job} has failed after {}, and is retried in {}",
        counted(held.attempts.into(), "attempt"),
        age(held.retry_in)
    );
    let fix = format!(
        "read the error with `goqueue show {queue} {job}`, then run the job now or cancel it"
    );
    Finding::warning(CHECK, found, fix)
}
