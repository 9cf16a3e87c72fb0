//! Wired workflows with their results, errors and reruns, and packed jobs that wait for their
//! workflow: with options, as a child, inside another workflow, and after a failure.
//!
//! The writer runs the jobs of the queues `early` and `failing`, and leaves those of `late` to the
//! reader. The output of a job tells who ran it and what it has read, so the result of a workflow
//! has its whole history.

use std::time::Duration;

use futures_util::TryStreamExt;
use goqueue::{
    BatchState, Error, JobStatus, QueueName, WorkerBuilder, Workflow,
    batch::BatchStart,
    driver::Selection,
    middleware::ExpiryHook,
    prelude::*,
    workflow::{Input, Inputs, WorkflowBuilder},
};
use serde::{Deserialize, Serialize};

use super::{
    Output, PATIENCE, Result,
    journals::can_look_up,
    restarts::Effects,
    suspended::{Side, WEEKS, work},
    task::find,
    until,
};

const SECOND: Duration = Duration::from_secs(1);
/// The result of a workflow whose job `fail` has failed for the writer.
const REPEATED: &str = "last by reader (fail by reader (first by writer))";

/// A job of a workflow, which acts as its name says.
#[derive(Serialize, Deserialize, Job)]
#[job(name = "compat.node", output = String)]
struct Node {
    name: String,
    input: Input<String>,
    parts: Inputs<String>,
}

impl Node {
    fn new(name: &str, input: Input<String>) -> Self {
        let (name, parts) = (name.into(), Inputs::ready([]));
        Self { name, input, parts }
    }
}

impl OutputHandler for Node {
    async fn run(self, cx: JobContext) -> Output<String> {
        let side = cx.state::<Side>()?;
        match (self.name.as_str(), side.role) {
            ("fail", "writer") => return Err(JobError::permanent("out of stock")),
            ("split", role) => {
                split(side, &cx).await?;
                // The reader adds the parts again, and has to recognize them.
                if role == "writer" {
                    return Err(JobError::snooze(SECOND));
                }
            }
            _ => {}
        }

        let mut inputs: Vec<_> = self.parts.stream(&cx).try_collect().await?;
        inputs.insert(0, self.input.get(&cx).await?);
        inputs.retain(|input| !input.is_empty());

        let output = format!("{} by {}", self.name, side.role);
        if inputs.is_empty() {
            return Ok(output);
        }
        Ok(format!("{output} ({})", inputs.join(", ")))
    }
}

/// The writer's version of [`Piece`].
#[derive(Serialize, Deserialize, Job)]
#[job(name = "compat.part", register = false)]
struct Part {
    number: u32,
}

/// A part of a fan-out. Its output has the options that a packed job may have passed on.
#[derive(Serialize, Deserialize, Job)]
#[job(name = "compat.piece", aliases = ["compat.part"], output = String)]
struct Piece {
    number: u32,
    #[serde(default)]
    size: u32,
}

impl OutputHandler for Piece {
    async fn run(self, cx: JobContext) -> Output<String> {
        let mut output = format!("{} by {}", self.number, cx.state::<Side>()?.role);
        if let Some(tenant) = cx.headers().get("tenant") {
            output += &format!(" for {tenant} in {} attempts", cx.max_attempts());
        }
        cx.state::<Effects>()?.add(&output);
        Ok(output)
    }
}

async fn split(side: &Side, cx: &JobContext) -> JobResult {
    let part = |(number, queue)| {
        let part = match side.role {
            "writer" => side.queue.enqueue(Part { number }),
            _ => side.queue.enqueue(Piece { number, size: 1 }),
        };
        part.queue(side.name(queue))
    };
    let parts = [(0, "early"), (1, "late")].map(part);
    cx.batch()?.enqueue_all(parts).await?;
    Ok(())
}

/// Calls a packed workflow, and ends with it.
#[derive(Serialize, Deserialize, Job)]
#[job(name = "compat.caller", output = String)]
struct Caller;

impl OutputHandler for Caller {
    async fn run(self, cx: JobContext) -> Output<String> {
        let side = cx.state::<Side>()?;
        let child = chain(side, "child", ("second", "late")).into_job()?;
        cx.call::<()>("child", child).await?;
        Ok(side.role.into())
    }
}

/// Returns a workflow of the jobs `first`, `middle` and `last`. Each reads the output of the one
/// before it. The middle one has this name and queue.
fn chain(side: &Side, name: &str, (middle, queue): (&str, &str)) -> WorkflowBuilder {
    let mut flow = side.queue.workflow(side.name(name));
    let first = flow.wire("first", |w| {
        let queue = if queue == "failing" { queue } else { "early" };
        w.options().queue(side.name(queue));
        Node::new("first", Input::ready(String::new()))
    });
    let second = flow.wire("middle", |w| {
        w.options().queue(side.name(queue));
        Node::new(middle, w.output(&first))
    });
    flow.wire("last", |w| {
        w.options().queue(side.name("late"));
        let mut last = Node::new("last", w.output(&second));
        if middle == "split" {
            last.parts = w.outputs(&second);
        }
        last
    });
    flow
}

/// Returns a workflow in which the job `after` waits for a packed workflow.
fn around(side: &Side, name: &str, inner: BatchStart) -> WorkflowBuilder {
    let mut flow = side.queue.workflow(side.name(name));
    let inner = flow.add("inner", inner).id();
    let after = Node::new("after", Input::ready(String::new()));
    let after = side.queue.enqueue(after).queue(side.name("late"));
    flow.add("after", after).after(inner);
    flow
}

/// Returns the packed job with options. Its key lets a second such job join it.
fn with_options(side: &Side) -> Result<goqueue::queue::Enqueue> {
    let flow = chain(side, "options", ("split", "late")).key("options");
    let packed = side.queue.enqueue(flow.into_job()?).tracked(WEEKS);
    Ok(packed.header("tenant", "acme").max_attempts(7))
}

/// Has one slot, since two packed jobs with one key may enqueue copies if they run at once.
fn worker(side: &Side, queues: &[&str], effects: &Effects) -> WorkerBuilder {
    let mut worker = side.worker(&side.name(queues[0]));
    for queue in &queues[1..] {
        worker = worker.queue(side.name(queue), 1);
    }
    worker.concurrency(1).state(effects.clone())
}

async fn workflow(side: &Side, name: &str) -> Result<Workflow> {
    let status = find(&side.queue, &side.name(name)).await?;
    let status = status.ok_or_else(|| format!("the workflow `{name}` is lost"))?;
    Ok(side.queue.workflow_by_id(status.id))
}

/// Waits until a workflow is in a state, and this many of its jobs and parts have succeeded.
async fn reach(side: &Side, name: &str, state: BatchState, succeeded: u64) -> Result {
    let has_reached = || async {
        let Some(status) = find(&side.queue, &side.name(name)).await? else {
            return Ok(false);
        };
        Ok((status.state, status.succeeded + status.fan_out.succeeded) == (state, succeeded))
    };
    until(&format!("`{name}` to be {state:?}"), has_reached).await
}

/// Checks the output of the job `last`.
async fn check(workflow: &Workflow, expected: &str) -> Result {
    assert_eq!(workflow.result::<String>("last", PATIENCE).await?, expected);
    Ok(())
}

/// Returns the job whose id the writer has noted under this name.
async fn noted(side: &Side, name: &str, queue: &str) -> Result<goqueue::JobRef> {
    let id = side.note(name).await?.parse()?;
    Ok(side.queue.job(side.name(queue), id))
}

pub(super) async fn write(side: &Side) -> Result {
    // The hook gives the waiting jobs an expiry that counts from when they are due.
    let mut hooked = side.clone();
    hooked.queue = side.queue.with_hook(ExpiryHook::new(WEEKS));
    chain(&hooked, "wired", ("split", "early"))
        .enqueue()
        .await?;

    let mut packed = with_options(side)?;
    if can_look_up(side) {
        packed = packed.unique_key("options");
    }
    for (name, job) in [("packed", packed), ("joined", with_options(side)?)] {
        side.leave_note(name, job.await?.id().to_string()).await?;
    }

    let inner = chain(side, "inner", ("second", "late")).into_job()?;
    around(side, "outer", inner).enqueue().await?;
    let mut half_done = vec![("wired", 2), ("options", 1), ("inner", 1)];

    if side.has_waits() {
        let caller = side.queue.enqueue(Caller).queue(side.name("callers"));
        let id = caller.tracked(WEEKS).await?.id();
        side.leave_note("caller", id.to_string()).await?;
        half_done.push(("child", 1));
    }

    let queues = ["early", "callers", "failing"];
    work(worker(side, &queues, &Effects::default()), async {
        for (name, succeeded) in half_done {
            reach(side, name, BatchState::Running, succeeded).await?;
        }
        if can_look_up(side) {
            write_failures(side).await?;
        }
        Ok(())
    })
    .await
}

/// Stores two packed workflows that have failed.
async fn write_failures(side: &Side) -> Result {
    let failed = chain(side, "failed", ("fail", "failing")).into_job()?;
    let failed = side.queue.enqueue(failed).unique_key("failed");
    let id = failed.tracked(WEEKS).await?.id();
    side.leave_note("failed", id.to_string()).await?;

    let inner = chain(side, "failed inner", ("fail", "failing")).into_job()?;
    around(side, "failed outer", inner).enqueue().await?;

    side.leave_note("parts wait", "for their keys".into())
        .await?;

    reach(side, "failed outer", BatchState::Failed, 0).await?;

    // Both jobs `fail`, and the packed job for which a workflow waits.
    let (failing, packed) = (
        side.name("failing"),
        noted(side, "failed", "failing").await?,
    );
    let have_died = || async {
        let stats = side
            .queue
            .inspect()?
            .stats(&QueueName::new(&failing)?)
            .await?;
        Ok(stats.dead == 3 && matches!(packed.status().await?, JobStatus::Dead { .. }))
    };
    until("the dead letters", have_died).await
}

pub(super) async fn read(side: &Side) -> Result {
    if can_look_up(side) {
        let duplicate = with_options(side)?.unique_key("options").await?;
        assert!(duplicate.is_duplicate(), "the packed job has lost its key");
    }

    // On SQS, a job that finds its workflow or its child running checks again only hours later. So
    // each worker ends what the jobs of the next one wait for.
    let effects = Effects::default();
    let mut plain = vec!["inner"];
    plain.extend(side.has_waits().then_some("child"));
    work(worker(side, &["late"], &effects), async {
        for name in plain {
            let expected = "last by reader (second by reader (first by writer))";
            check(&workflow(side, name).await?, expected).await?;
        }
        Ok(())
    })
    .await?;

    work(
        worker(side, &["early", "late", "failing"], &effects),
        async {
            read_running(side).await?;
            if can_look_up(side) {
                read_failures(side).await?;
            }
            Ok(())
        },
    )
    .await?;

    let mut parts = effects.all();
    parts.sort();
    let with_options = ["0", "1"].map(|n| format!("{n} by reader for acme in 7 attempts"));
    assert_eq!(parts, [&with_options[0], "1 by reader", &with_options[1]]);

    if side.has_waits() {
        let caller = noted(side, "caller", "callers").await?;
        work(worker(side, &["callers"], &effects), async {
            assert_eq!(caller.result::<String>(PATIENCE).await?, "reader");
            Ok(())
        })
        .await?;
    }
    Ok(())
}

async fn read_running(side: &Side) -> Result {
    let split = "split by reader (first by writer)";
    let expected = format!("last by reader ({split}, 0 by writer, 1 by reader)");
    check(&workflow(side, "wired").await?, &expected).await?;

    let by = "by reader for acme in 7 attempts";
    let expected = format!("last by reader ({split}, 0 {by}, 1 {by})");
    check(&workflow(side, "options").await?, &expected).await?;
    if can_look_up(side) {
        for name in ["packed", "joined"] {
            noted(side, name, "early")
                .await?
                .result::<()>(PATIENCE)
                .await?;
        }
    }

    let outer = workflow(side, "outer").await?;
    let after: String = outer.result("after", PATIENCE).await?;
    assert_eq!(after, "after by reader");
    Ok(())
}

async fn read_failures(side: &Side) -> Result {
    // The fixtures of 0.1.8 also have a fan-out whose part was dropped as a duplicate.
    if side.queue.paused(side.name("parts wait")).await?.is_none() {
        let displaced = workflow(side, "displaced").await?.wait(PATIENCE).await?;
        assert_eq!(displaced.state, BatchState::Failed, "outputs are missing");
    }

    let packed = noted(side, "failed", "failing").await?;
    let status = packed.status().await?;
    let is_dead =
        matches!(&status, JobStatus::Dead { error, .. } if error.contains("out of stock"));
    assert!(is_dead, "{status}");

    let failing = QueueName::new(side.name("failing"))?;
    let inspect = side.queue.inspect()?;
    assert_eq!(inspect.requeue_dead(&failing, Selection::All).await?, 3);

    reach(side, "failed outer", BatchState::Succeeded, 2).await?;
    for name in ["failed", "failed inner"] {
        reach(side, name, BatchState::Succeeded, 3).await?;
        check(&workflow(side, name).await?, REPEATED).await?;
    }
    let is_done = || async { Ok(packed.status().await? == JobStatus::Done) };
    until("the end of the packed job that has returned", is_done).await
}

/// Stores a workflow that has failed, and a rerun of another one, which has not begun.
pub(super) async fn write_reruns(side: &Side) -> Result {
    let failed = chain(side, "failed", ("fail", "early")).enqueue().await?;
    let original = chain(side, "rerun", ("fail", "early")).enqueue().await?;
    work(worker(side, &["early"], &Effects::default()), async {
        failed.wait(PATIENCE).await?;
        original.wait(PATIENCE).await?;
        Ok(())
    })
    .await?;

    let rerun = original.rerun_from("middle").await?;
    side.leave_note("rerun", rerun.id().to_string()).await
}

pub(super) async fn read_reruns(side: &Side) -> Result {
    let failed = workflow(side, "failed").await?;
    let Err(Error::WorkflowFailed(status)) = failed.result::<String>("last", PATIENCE).await else {
        return Err("the workflow has not failed".into());
    };
    let error = status.error.unwrap_or_default();
    assert!(error.contains("out of stock"), "{error}");

    let of_reader = failed.rerun_from("middle").await?;
    let of_writer = side.note("rerun").await?.parse()?;
    work(
        worker(side, &["early", "late"], &Effects::default()),
        async {
            check(&of_reader, REPEATED).await?;
            check(&side.queue.workflow_by_id(of_writer), REPEATED).await
        },
    )
    .await
}
