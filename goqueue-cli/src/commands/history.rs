//! `goqueue history`

use goqueue::{QueueName, history::Runs};
use goqueue_report::runs::{self, OTHER, spans};

use crate::{
    args::history::History,
    backend::Backend,
    failure::Result,
    output::{
        self,
        human::{count, time},
        table::Table,
    },
};

const FIGURES: &[&str] = &[
    ">RUNS",
    ">RETRIED",
    ">DEAD",
    ">LOST",
    ">INTERRUPTED",
    ">WAIT",
    ">P95",
    ">DURATION",
    ">P95",
];

pub(super) async fn run(backend: &Backend, args: &History) -> Result {
    let queue = args.queue.as_ref().map(QueueName::as_str);
    let history = runs::read(backend.queue(), args.period, queue, args.name.as_deref()).await?;
    if args.output.json {
        return output::json(&runs::json(&history));
    }

    if history.jobs.is_empty() {
        say!(
            "note: no such runs in the last {}; workers report every 15 seconds",
            args.period
        );
    }

    let labels: &[&str] = if args.by_time {
        &["FROM"]
    } else {
        &["QUEUE", "NAME"]
    };
    let mut table = Table::new(&[labels, FIGURES].concat());
    if args.by_time {
        for point in &history.points {
            row(&mut table, &[&time(point.at)], &point.runs);
        }
    } else {
        for job in &history.jobs {
            let labels = [
                job.queue.as_ref().map(QueueName::as_str),
                job.name.as_deref(),
            ];
            row(
                &mut table,
                &labels.map(|label| label.unwrap_or(OTHER)),
                &job.runs,
            );
        }
    }

    table.print()
}

fn row(table: &mut Table, labels: &[&str], runs: &Runs) {
    let counts = [
        runs.finished(),
        runs.retried,
        runs.dead,
        runs.lost,
        runs.interrupted,
    ]
    .map(count);
    let times = [runs.wait, runs.duration].map(|times| spans(times, "-"));

    let mut cells = labels.to_vec();
    cells.extend(
        counts
            .iter()
            .chain(times.as_flattened())
            .map(String::as_str),
    );
    table.plain_row(&cells);
}
