//! `goqueue workers`

use std::time::Duration;

use crate::{
    args::Output,
    backend::Backend,
    failure::Result,
    output::{
        self,
        human::{age, count},
        json,
        table::Table,
    },
};

pub(super) async fn run(backend: &Backend, output: Output) -> Result {
    let workers = backend.queue().fleet().await?.workers;
    if output.json {
        return output::json(&json::Workers { workers });
    }

    if workers.is_empty() {
        say!("note: no worker is running, or it started less than five seconds ago");
    }

    let mut table = Table::new(&[
        "HOST",
        ">PROCESS",
        ">SLOTS IN USE",
        ">OTHER JOBS",
        ">LOAD",
        ">FINISHED",
        ">FAILED",
        ">UP",
        "QUEUES",
    ]);
    for worker in &workers {
        let up = worker.reported_at.saturating_sub(worker.started_at);
        let queues: Vec<&str> = worker.queues.iter().map(|queue| queue.as_str()).collect();
        let with_slot = worker.slots_in_use;
        let others = worker.running.saturating_sub(with_slot);
        table.plain_row(&[
            &worker.host,
            &worker.process.to_string(),
            &format!("{} of {}", count(with_slot), count(worker.concurrency)),
            &count(others),
            &format!("{:.0}%", worker.saturation * 100.0),
            &count(worker.finished),
            &count(worker.failed),
            &age(Duration::from_millis(up)),
            &queues.join(" "),
        ]);
    }

    table.print()
}
