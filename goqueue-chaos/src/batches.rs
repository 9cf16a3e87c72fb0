//! The batches and workflows of a run, on a queue of their own. Each one whose creation was confirmed must succeed, with exact
//! counts. Dead letters are retried at the end, since lost workers can make any job one.

use std::{collections::HashMap, time::Duration};

use goqueue::{BatchId, BatchState, QueueName, driver::Selection, prelude::*};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use crate::{
    check::Violation,
    ledger::{Event, Ledger, Line},
    run::patiently,
};

pub(crate) const QUEUE: &str = "chaos-batches";
/// The jobs that have to be done before `last`: the callback of a batch, or the last job of a workflow.
const BEFORE_LAST: [&str; 4] = ["parent", "left", "right", "other"];

#[derive(Serialize, Deserialize)]
pub(crate) struct Piece {
    label: String,
    name: String,
}

fn piece(label: &str, name: &str) -> Piece {
    Piece {
        label: label.into(),
        name: name.into(),
    }
}

impl Job for Piece {
    const NAME: &'static str = "chaos.piece";
    const QUEUE: &'static str = QUEUE;
}

impl Handler for Piece {
    async fn handle(self, cx: JobContext) -> JobResult {
        let Self { label, name } = self;
        if name == "parent" {
            cx.batch()?
                .enqueue_all([piece(&label, "left"), piece(&label, "right")])
                .await?;
            if cx.attempt() == 1 {
                return Err("failed after adding members".into());
            }
        }
        cx.state::<Ledger>()?.note(Event::Piece { label, name });
        Ok(())
    }
}

/// Creates batches and workflows in turn, until it is dropped.
pub(crate) async fn produce(name: &str, pace: u32, queue: &Queue, ledger: &Ledger) {
    for number in 0_u64.. {
        let (label, is_workflow) = (format!("{name}-{number}"), number % 2 == 1);
        let [parent, other, last] = ["parent", "other", "last"].map(|name| piece(&label, name));
        let created = if is_workflow {
            let mut flow = queue.workflow(&label);
            let (parent, other) = (
                flow.add("parent", parent).id(),
                flow.add("other", other).id(),
            );
            flow.add("last", last).after(parent).after(other);
            flow.enqueue().await.map(|flow| flow.id())
        } else {
            queue
                .batch(&label)
                .on_success(last)
                .enqueue_all([parent, other])
                .await
                .map(|batch| batch.id())
        };
        if let Ok(id) = created {
            ledger.note(Event::Batch {
                label,
                id,
                is_workflow,
            });
        }
        sleep(Duration::from_millis(80) * pace).await;
    }
}

/// Waits for all batches while a worker runs, and returns the violations. `read` reads the ledgers.
pub(crate) async fn finish(
    queue: &Queue,
    patience: Duration,
    read: impl Fn() -> std::io::Result<Vec<Line>>,
) -> Result<Vec<Violation>, goqueue::BoxError> {
    let (began, name, inspect) = (Instant::now(), QueueName::new(QUEUE)?, queue.inspect()?);
    loop {
        let is_last = began.elapsed() > patience;
        // Reading fails when the last line is incomplete.
        let violations = match read() {
            Ok(lines) => Ok(check(queue, &lines).await?),
            Err(error) => Err(error.into()),
        };
        if is_last || violations.as_ref().is_ok_and(Vec::is_empty) {
            return violations;
        }
        patiently(|| inspect.requeue_dead(&name, Selection::All)).await?;
        sleep(Duration::from_secs(1)).await;
    }
}

async fn check(queue: &Queue, lines: &[Line]) -> goqueue::Result<Vec<Violation>> {
    let (mut runs, mut violations) = (HashMap::<_, Vec<&str>>::new(), Vec::new());
    for line in lines {
        if let Event::Piece { label, name } = &line.event {
            runs.entry(label).or_default().push(name);
        }
    }
    for line in lines {
        if let Event::Batch {
            label,
            id,
            is_workflow,
        } = &line.event
        {
            let (clause, total) = if *is_workflow { ("C21", 3) } else { ("C20", 4) };
            let status = patiently(|| status(queue, *id, *is_workflow)).await?;
            let runs = runs.remove(label).unwrap_or_default();
            if (status.state, status.succeeded, status.total)
                != (BatchState::Succeeded, total, total)
                || !is_in_order(&runs)
            {
                let text = format!(
                    "expected {total} jobs to succeed in order, got the runs {runs:?} and {status:?}"
                );
                violations.push(Violation { clause, text });
            }
        }
    }
    Ok(violations)
}

async fn status(
    queue: &Queue,
    id: BatchId,
    is_workflow: bool,
) -> goqueue::Result<goqueue::BatchStatus> {
    match is_workflow {
        true => queue.workflow_by_id(id).status().await,
        false => queue.batch_by_id(id).status().await,
    }
}

fn is_in_order(runs: &[&str]) -> bool {
    let last = runs.iter().position(|name| *name == "last");
    last.is_some_and(|last| BEFORE_LAST.iter().all(|name| runs[..last].contains(name)))
}
