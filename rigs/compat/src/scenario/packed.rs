//! Packed batches and workflows before and after their unpacking, and half-done fan-outs. It also
//! stores the jobs of a type that has changed, and cancellations in a transaction.
//!
//! The writer runs the jobs of the queue `early`, and leaves those of `late` to the reader. As in
//! [`suspended`](super::suspended), the jobs are stored both as they are and encrypted.

use futures_util::TryStreamExt;
use goqueue::{
    BatchState, BatchStatus, QueueName, WorkerBuilder, batch::BatchStart, prelude::*,
    queue::Enqueue, workflow::WorkflowBuilder,
};
use serde::{Deserialize, Serialize};

use super::{
    Output, Result, cancelled_in, changed_types,
    restarts::Effects,
    suspended::{Side, work},
    task::find,
    until,
};

/// The workflows that no worker has unpacked.
const PACKED: [&str; 2] = ["packed", "packed with key"];
/// The batches that no worker has unpacked.
const BATCHES: [&str; 2] = ["batch", "batch with key"];
/// The workflows that have fanned out, and whose even parts have run.
const HALF_DONE: [&str; 3] = ["unpacked", "unpacked with key", DIRECT];
/// The only workflow that was never packed.
const DIRECT: &str = "direct";
/// The number of parts of a fan-out, and of members of a batch.
const PARTS: u64 = 4;

/// Stores them in an empty backend. With `is_interrupted`, the writer leaves its cancellations to
/// a worker, which takes them over ten minutes later.
///
/// # Errors
/// If a call fails.
///
/// # Panics
/// If the jobs do not reach these states.
pub async fn write(settings: &str, is_interrupted: bool) -> Result {
    let sides = Side::connect(settings, "writer").await?;
    let write = async |side: &Side| {
        tokio::try_join!(
            Box::pin(write_flows(side)),
            Box::pin(changed_types::write(side))
        )
    };
    tokio::try_join!(write(&sides[0]), write(&sides[1]))?;

    // Last, so that no worker completes them.
    cancelled_in::write_and_close(&sides, is_interrupted).await
}

/// Finishes what [`write()`] has stored, up to five days later.
///
/// # Errors
/// If a call fails.
///
/// # Panics
/// If anything is missing, runs twice, or reads a wrong output.
pub async fn read(settings: &str) -> Result {
    let [plain, encrypted] = Side::connect(settings, "reader").await?;
    let read = async |side: &Side| {
        tokio::try_join!(
            Box::pin(read_flows(side)),
            Box::pin(changed_types::read(side)),
            Box::pin(cancelled_in::read(side))
        )
    };
    tokio::try_join!(read(&plain), read(&encrypted))?;

    Ok(plain.queue.close().await?)
}

/// A job of the batch or workflow whose name it has. Its output tells who ran it, or what it has
/// read.
#[derive(Serialize, Deserialize, Job)]
#[job(name = "compat.stage", output = String)]
struct Stage(String, Kind);

#[derive(Serialize, Deserialize)]
enum Kind {
    Split,
    Part(u64),
    Collect,
    WorkflowEnd,
    BatchEnd,
}

impl OutputHandler for Stage {
    async fn run(self, cx: JobContext) -> Output<String> {
        let (Self(name, kind), side) = (self, cx.state::<Side>()?);

        let output = match kind {
            Kind::Split => {
                let part = |n: u64| {
                    let queue = if n.is_multiple_of(2) { "early" } else { "late" };
                    stage(side, &name, Kind::Part(n), queue)
                };
                cx.batch()?.enqueue_all((0..PARTS).map(part)).await?;
                format!("split by {}", side.role)
            }
            Kind::Part(n) => format!("{n} by {}", side.role),
            Kind::Collect => {
                let split = cx.output_of::<OutputOf<Self>>("split").await?;
                let parts = cx.outputs_of::<OutputOf<Self>>("split");
                let parts: Vec<_> = parts.try_collect().await?;
                format!("collected {split}, {}", parts.join(", "))
            }
            Kind::WorkflowEnd => {
                let collected = cx.output_of::<OutputOf<Self>>("collect").await?;
                format!("ended with {collected}")
            }
            Kind::BatchEnd => format!("ended with {}", cx.batch()?.status().await?.succeeded),
        };

        cx.state::<Effects>()?.add(&format!("{name}: {output}"));
        Ok(output)
    }
}

fn stage(side: &Side, name: &str, kind: Kind, queue: &str) -> Enqueue {
    let job = side.queue.enqueue(Stage(name.into(), kind));
    job.queue(side.name(queue))
}

fn has_key(name: &str) -> bool {
    name.ends_with("with key")
}

/// Returns a workflow that fans out in the queue `first`. If it is packed, it is also unpacked
/// there.
fn workflow(side: &Side, name: &str, first: &str) -> WorkflowBuilder {
    let job = |kind, queue| stage(side, name, kind, queue);
    let flow = side.queue.workflow(side.name(name));
    let mut flow = flow.on_end(job(Kind::WorkflowEnd, "late"));
    if has_key(name) {
        flow = flow.key(side.name(name));
    }

    let split = flow.add("split", job(Kind::Split, first)).id();
    flow.add("collect", job(Kind::Collect, "late")).after(split);
    flow
}

fn packed_batch(side: &Side, name: &str) -> Result<BatchStart> {
    let job = |kind| stage(side, name, kind, "late");
    let batch = side.queue.batch(side.name(name));
    let mut batch = batch.on_end(job(Kind::BatchEnd));
    if has_key(name) {
        batch = batch.key(side.name(name));
    }

    Ok(batch.into_job((0..PARTS).map(|n| job(Kind::Part(n))))?)
}

/// Has one slot, since two packed jobs with one key may enqueue copies if they run at once.
fn worker(side: &Side, queue: &str, effects: &Effects) -> WorkerBuilder {
    let worker = side.worker(&side.name(queue));
    worker.concurrency(1).state(effects.clone())
}

async fn status(side: &Side, name: &str) -> Result<Option<BatchStatus>> {
    find(&side.queue, &side.name(name)).await
}

/// Returns whether these queues have no job that waits, runs or is dead.
pub(crate) async fn are_empty(queue: &Queue, names: &[&str]) -> Result<bool> {
    for name in names {
        let stats = queue.inspect()?.stats(&QueueName::new(name)?).await?;
        if [stats.ready, stats.scheduled, stats.running, stats.dead] != [0; 4] {
            return Ok(false);
        }
    }
    Ok(true)
}

async fn write_flows(side: &Side) -> Result {
    for name in PACKED {
        let packed = workflow(side, name, "late").into_job()?;
        side.queue.enqueue(packed).await?;
    }
    for name in BATCHES {
        side.queue.enqueue(packed_batch(side, name)?).await?;
    }
    for name in HALF_DONE {
        let flow = workflow(side, name, "early");
        if name == DIRECT {
            flow.enqueue().await?;
        } else {
            side.queue.enqueue(flow.into_job()?).await?;
        }
    }

    let effects = Effects::default();
    work(worker(side, "early", &effects), async {
        for name in HALF_DONE {
            let is_half_done = || async {
                let status = status(side, name).await?;
                Ok(status.is_some_and(|status| status.fan_out.succeeded == PARTS / 2))
            };
            until(&format!("the even parts of `{name}`"), is_half_done).await?;
        }
        Ok(())
    })
    .await
}

async fn read_flows(side: &Side) -> Result {
    for name in PACKED.into_iter().chain(BATCHES) {
        assert!(status(side, name).await?.is_none(), "`{name}` is unpacked");
    }
    for name in HALF_DONE {
        let status = status(side, name).await?.ok_or("a workflow is lost")?;
        let parts = (status.fan_out.total, status.fan_out.succeeded);
        assert_eq!(status.state, BatchState::Running, "{name}");
        assert_eq!(parts, (PARTS, PARTS / 2), "{name}");
    }

    // The writer's keys make these repeats, which must add nothing.
    for (name, first) in [(PACKED[1], "late"), (HALF_DONE[1], "early")] {
        let repeat = workflow(side, name, first).into_job()?;
        side.queue.enqueue(repeat).await?;
    }
    side.queue.enqueue(packed_batch(side, BATCHES[1])?).await?;

    let (effects, expected) = (Effects::default(), effects_of_reader());
    let [early, late] = ["early", "late"].map(|queue| side.name(queue));
    let have_ended = || async {
        let have_run = effects.all().len() >= expected.len();
        if !have_run || side.queue.capabilities().driver != "sqs" {
            return Ok(have_run && are_empty(&side.queue, &[&early, &late]).await?);
        }

        // On SQS, a packed job polls in pauses of a tenth of its batch's age. So the repeat of a
        // workflow from the fixture stays in its queue for long.
        let mut have_ended = true;
        for name in PACKED.into_iter().chain(HALF_DONE).chain(BATCHES) {
            let status = status(side, name).await?;
            have_ended &= status.is_some_and(|status| status.state != BatchState::Running);
        }
        Ok(have_ended)
    };
    let worker = worker(side, "early", &effects).queue(&late, 1);
    work(worker, until("the batches and workflows", have_ended)).await?;

    let mut effects = effects.all();
    effects.sort();
    assert_eq!(effects, expected);

    for name in PACKED.into_iter().chain(HALF_DONE).chain(BATCHES) {
        let status = status(side, name).await?.ok_or("a status is lost")?;
        let jobs = if BATCHES.contains(&name) { PARTS } else { 2 };
        let end = (status.state, status.total, status.succeeded);
        assert_eq!(end, (BatchState::Succeeded, jobs, jobs), "{name}");
        assert_eq!(status.key, has_key(name).then(|| side.name(name)));
    }
    Ok(())
}

/// Returns the sorted effects of all jobs that the writer has left.
fn effects_of_reader() -> Vec<String> {
    let all_parts = ["0 by reader", "1 by reader", "2 by reader", "3 by reader"];
    let mut effects = Vec::new();
    let mut add = |names: &[&str], outputs: &[&str]| {
        for name in names {
            effects.extend(outputs.iter().map(|output| format!("{name}: {output}")));
        }
    };

    let collected = format!("collected split by reader, {}", all_parts.join(", "));
    let ended = format!("ended with {collected}");
    add(&PACKED, &all_parts);
    add(&PACKED, &["split by reader", &collected, &ended]);

    let collected = "collected split by writer, 0 by writer, 1 by reader, 2 by writer, 3 by reader";
    let ended = format!("ended with {collected}");
    add(
        &HALF_DONE,
        &["1 by reader", "3 by reader", collected, &ended],
    );

    add(&BATCHES, &all_parts);
    add(&BATCHES, &["ended with 4"]);

    effects.sort();
    effects
}
