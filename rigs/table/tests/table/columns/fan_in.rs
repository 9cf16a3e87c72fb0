//! A job that adds up the outputs of a fan-out gets all of them, or an error.

use std::sync::{Arc, Mutex};

use futures_util::TryStreamExt;
use goqueue::{WorkerBuilder, driver::UniqueCapability};
use serde::{Deserialize, Serialize};

use super::prelude::*;
use crate::log::Log;

columns![
    total,
    total_with_renamed_parts,
    total_with_a_shared_part,
    total_without_after,
];

const PAGES: [u64; 3] = [1, 2, 3];
const TOTAL: u64 = 6;

#[derive(Serialize, Deserialize, Job)]
#[job(name = "operations.split", register = false)]
struct Split;

/// Returns its number, once the cell has released it.
#[derive(Serialize, Deserialize, Job)]
#[job(name = "operations.count", register = false)]
struct Count(u64);

/// `Count` in the next build.
#[derive(Serialize, Deserialize, Job)]
#[job(name = "operations.tally", aliases = ["operations.count"], register = false)]
struct Tally(u64);

#[derive(Serialize, Deserialize, Job)]
#[job(name = "operations.sum", register = false)]
struct Sum;

/// The results of the runs of `Sum` that have succeeded.
type Totals = Arc<Mutex<Vec<u64>>>;

async fn count(page: u64, cx: JobContext) -> JobResult {
    cx.state::<Log>()?.released().await;
    cx.output(&page)
}

async fn sum(_: Sum, cx: JobContext) -> JobResult {
    let counts: Vec<u64> = cx.outputs_of::<u64>("split").try_collect().await?;
    let totals = cx.state::<Totals>()?;
    totals.lock().unwrap().push(counts.iter().sum());
    Ok(())
}

async fn add_parts<J: Job>(cx: &JobContext, part: fn(u64) -> J) -> JobResult {
    let parts = PAGES.map(|page| cx.queue_handle().enqueue(part(page)).queue(cx.queue()));
    cx.batch()?.enqueue_all(parts).await?;
    Ok(())
}

/// A workflow of `Split` and `Sum`.
struct Document {
    work: Work,
    totals: Totals,
}

impl Document {
    async fn enqueue(cell: &Cell, has_after: bool) -> Check<Self> {
        let queue = cell.producer(cell.row.way);
        let mut flow = queue.workflow("document");
        let split = flow.add("split", Split).queue(&cell.name).id();
        let sum = flow.add("sum", Sum).queue(&cell.name);
        if has_after {
            sum.after(split);
        }

        let mut work = cell.plan("document").unidentified();
        if cell.row.is_packed() {
            let packed = flow.into_job()?;
            work.batch = Some(packed.id());
            cell.send(queue.enqueue(packed), cell.row.way).await?;
        } else {
            work.batch = Some(flow.enqueue().await?.id());
        }

        let totals = Totals::default();
        Ok(Self { work, totals })
    }

    /// Returns a worker that lacks the handlers of `Split` and its parts.
    fn worker(&self, cell: &Cell) -> WorkerBuilder {
        let worker = cell.worker().concurrency(8);
        worker.handle(sum).state(Arc::clone(&self.totals))
    }

    /// Waits for the end. Returns whether it is a success with the right total, and not a failure
    /// with a dead letter.
    async fn has_total(&self, cell: &Cell) -> Check<bool> {
        let state = async || Check::Ok(cell.states(&self.work).await?[0].1);
        let has_ended = async || Ok(!matches!(state().await?, State::Open | State::Unknown));
        cell.until("the workflow ends", has_ended).await?;

        let totals = self.totals.lock().unwrap().clone();
        if state().await? == State::Failed && totals.is_empty() {
            let is_dead = async || Ok(cell.stats().await?.dead > 0);
            return cell.until("a job is dead", is_dead).await.map(|()| false);
        }

        ensure!(
            totals == [TOTAL],
            "expected a total of {TOTAL}, got {totals:?}"
        );
        Ok(true)
    }
}

async fn until_a_run_of(cell: &Cell, name: &str) -> Check {
    let is_meant = |run: &JobMetrics| run.name.as_deref() == Some(name);
    let has_run = async || Ok(cell.log.metrics().iter().any(is_meant));
    cell.until(&format!("`{name}` has run"), has_run).await
}

fn with_usual_parts(worker: WorkerBuilder) -> WorkerBuilder {
    worker
        .handle(async |_: Split, cx: JobContext| add_parts(&cx, Count).await)
        .handle(|part: Count, cx| count(part.0, cx))
}

/// The job after a fan-out reads the output of each part.
async fn total(cell: &mut Cell) -> Check {
    only_if(cell.row.kind == Kind::FanOut)?;
    let document = Document::enqueue(cell, true).await?;

    cell.start_with(with_usual_parts(document.worker(cell)))?;
    cell.release().await?;
    ensure!(document.has_total(cell).await?, "the workflow fails");
    Ok(())
}

/// A deploy interrupts the job that has added the parts, and the new build has renamed their type.
/// No part counts twice.
async fn total_with_renamed_parts(cell: &mut Cell) -> Check {
    only_if(cell.row.kind == Kind::FanOut)?;
    let document = Document::enqueue(cell, true).await?;
    cell.release().await?;

    let interrupted = async |_: Split, cx: JobContext| -> JobResult {
        add_parts(&cx, Count).await?;
        std::future::pending().await
    };
    let old = document.worker(cell).shutdown_grace(Duration::ZERO);
    let old = old.handle(|part: Count, cx| count(part.0, cx));
    cell.start_with(old.handle(interrupted))?;
    until_a_run_of(cell, Count::NAME).await?;
    cell.stop().await;

    let new = document
        .worker(cell)
        .handle(async |_: Split, cx: JobContext| add_parts(&cx, Tally).await)
        .handle(|part: Tally, cx| count(part.0, cx));
    cell.start_with(new)?;
    document.has_total(cell).await.map(drop)
}

/// An unrelated job has the unique key of a part. The total includes that part.
async fn total_with_a_shared_part(cell: &mut Cell) -> Check {
    let has_keys = cell.queue.capabilities().unique == UniqueCapability::Exact;
    only_if(cell.row.kind == Kind::FanOut && has_keys)?;

    let unrelated = cell.queue.enqueue(Count(2)).unique_by(2);
    unrelated.queue(&cell.name).await?;
    let document = Document::enqueue(cell, true).await?;

    let split = async |_: Split, cx: JobContext| -> JobResult {
        let part = |page| cx.queue_handle().enqueue(Count(page)).unique_by(page);
        let parts = PAGES.map(|page| part(page).queue(cx.queue()));
        cx.batch()?.enqueue_all(parts).await?;
        Ok(())
    };
    let worker = document.worker(cell).handle(split);
    cell.start_with(worker.handle(|part: Count, cx| count(part.0, cx)))?;
    until_a_run_of(cell, Split::NAME).await?;

    cell.release().await?;
    ensure!(document.has_total(cell).await?, "the workflow fails");
    Ok(())
}

/// A job that does not wait for the fan-out gets no total of only some parts.
async fn total_without_after(cell: &mut Cell) -> Check {
    only_if(cell.row.kind == Kind::FanOut)?;
    let document = Document::enqueue(cell, false).await?;

    cell.start_with(with_usual_parts(document.worker(cell)))?;
    until_a_run_of(cell, Sum::NAME).await?;

    cell.release().await?;
    document.has_total(cell).await.map(drop)
}
