//! `goqueue batch …` and `goqueue workflow …`

use goqueue::{BatchId, BatchStatus, Queue, batch::FanOut, driver::PageRequest};
use goqueue_report::{
    batch::{Status, batch_json, filter, workflow_json},
    secrets::hide_text,
    undone,
};
use serde::Serialize;
use serde_json::{json, value::RawValue};

use crate::{
    args::batch::{Batch, Cancel, List, One, Rerun, ResultOf, Workflow},
    backend::Backend,
    confirm::{can_ask, confirm},
    failure::{Failure, Result},
    output::{
        self,
        human::{count, counted, plain, time},
        table::Table,
    },
    progress::Progress,
};

pub(super) async fn batch(backend: &Backend, command: Batch) -> Result {
    let queue = backend.queue();
    match command {
        Batch::List(args) => list(queue, "batches", &args).await,
        Batch::Show(args) => show_batch(queue, &args).await,
        Batch::Cancel(args) => {
            let batch = queue.batch_by_id(args.one.id);
            ask("batch", &args, batch.status()).await?;
            cancelled("batch", &args.one, batch.cancel().await?)
        }
    }
}

pub(super) async fn workflow(backend: &Backend, command: Workflow) -> Result {
    let queue = backend.queue();
    match command {
        Workflow::List(args) => list(queue, "workflows", &args).await,
        Workflow::Show(args) => show_workflow(queue, &args).await,
        Workflow::Cancel(args) => {
            let flow = queue.workflow_by_id(args.one.id);
            ask("workflow", &args, flow.status()).await?;
            cancelled("workflow", &args.one, flow.cancel().await?)
        }
        Workflow::Result(args) => result(queue, &args).await,
        Workflow::Rerun(args) => rerun(queue, &args).await,
    }
}

async fn result(queue: &Queue, args: &ResultOf) -> Result {
    let flow = queue.workflow_by_id(args.id);
    let wait = args.wait.unwrap_or_default();
    match flow.result::<Box<RawValue>>(&args.job, wait).await {
        Ok(value) => output::json(&value),
        Err(error @ goqueue::Error::WorkflowFailed(_)) => {
            Err(Failure::new(hide_text(&error.to_string()).into_owned()))
        }
        Err(error) => Err(error.into()),
    }
}

#[derive(Serialize)]
struct Restarted {
    /// The id of the workflow.
    id: BatchId,
}

async fn rerun(queue: &Queue, args: &Rerun) -> Result {
    let flow = queue.workflow_by_id(args.one.id);
    let id = flow.rerun_from(&args.from).await?.id();

    if args.one.output.json {
        return output::json(&Restarted { id });
    }
    output::text(&format!("rerunning workflow {id}\n"))
}

/// Only asks on a terminal, since scripts have never needed `--yes` here.
async fn ask(
    kind: &str,
    args: &Cancel,
    status: impl Future<Output = goqueue::Result<BatchStatus>>,
) -> Result {
    if args.confirm.yes || !can_ask() {
        return Ok(());
    }

    let what = match status.await {
        Ok(status) if status.pending == 0 && status.has_ended() => return Ok(()),
        Ok(status) => format!(
            "{kind} `{}`{} with {}",
            status.name,
            String::from_iter(status.tags.iter().map(|tag| format!(", tagged `{tag}`,"))),
            counted(status.pending, "pending job")
        ),
        // An unknown batch may exist nevertheless: it may still be packed into a job.
        Err(goqueue::Error::UnknownBatch { .. }) => format!("{kind} {}", args.one.id),
        Err(error) => return Err(error.into()),
    };

    confirm(&format!("this cancels {what}"), false)
}

#[derive(Serialize)]
struct Batches<'a> {
    /// The batches, the newest first.
    batches: Vec<Status<'a>>,
    /// Whether `--limit` has left some out.
    more: bool,
}

#[derive(Serialize)]
struct Workflows<'a> {
    /// The workflows, the newest first.
    workflows: Vec<Status<'a>>,
    /// Whether `--limit` has left some out.
    more: bool,
}

async fn list(queue: &Queue, what: &str, args: &List) -> Result {
    let labels = [args.tag.clone(), args.name.clone()];
    let filter = filter(args.state, labels, [args.older_than, args.newer_than]);
    let limit = args.limit as usize;

    let mut all = Vec::new();
    let mut after = None;
    let mut progress = Progress::new("searching");
    let mut checked = 0;
    // One entry beyond the limit shows whether the list is complete.
    while all.len() <= limit {
        let request = PageRequest {
            limit: (limit + 1 - all.len()).min(100),
            after,
        };
        let (page, read) = queue
            .find_batches(what == "workflows", &filter, request, 0)
            .await?;

        all.extend(page.items);
        (after, checked) = (page.next, checked + read);
        progress.at(checked, None);
        if after.is_none() {
            break;
        }
    }
    drop(progress);

    let more = all.len() > limit;
    all.truncate(limit);

    if args.output.json {
        let listed = all.iter().map(Status::from).collect();
        return output::json(&match what {
            "workflows" => json!(Workflows {
                workflows: listed,
                more
            }),
            _ => json!(Batches {
                batches: listed,
                more
            }),
        });
    }

    let mut table = Table::new(&[
        "ID", "STATE", ">TOTAL", ">PENDING", ">DEAD", "CREATED", "NAME",
    ]);
    for one in &all {
        table.plain_row(&[
            &one.id.to_string(),
            &state(one),
            &count(one.total),
            &count(one.pending),
            &count(one.dead),
            &time(one.created_at),
            &one.name,
        ]);
    }
    table.print()?;

    if more {
        say!("note: there are more {what}; raise --limit to list them");
    }
    Ok(())
}

fn state(status: &BatchStatus) -> String {
    let note = if status.is_incomplete {
        ", incomplete"
    } else {
        ""
    };
    format!("{}{note}", status.state)
}

fn facts(status: &BatchStatus) -> Result {
    let lines = [
        ("id", status.id.to_string()),
        ("name", status.name.clone()),
        ("state", state(status)),
        ("created", time(status.created_at)),
        ("ended", status.ended_at.map_or_else(|| "-".into(), time)),
        ("total", count(status.total)),
        ("pending", count(status.pending)),
        ("succeeded", count(status.succeeded)),
        ("dead", count(status.dead)),
        ("cancelled", count(status.cancelled)),
    ];
    output::text(
        &lines
            .map(|(name, value)| format!("{name:<11}{value}\n"))
            .concat(),
    )?;

    if let Some(error) = &status.error {
        let error = plain(&hide_text(error));
        output::text(&format!("error      {error}\n"))?;
    }
    if let Some(key) = &status.key {
        output::text(&format!("key        {key}\n"))?;
    }
    if !status.tags.is_empty() {
        output::text(&format!("tags       {}\n", status.tags.join(" ")))?;
    }
    if status.duplicates > 0 {
        output::text(&format!("duplicates {}\n", count(status.duplicates)))?;
    }
    if let FanOut {
        total: total @ 1..,
        pending,
        dead,
        ..
    } = status.fan_out
    {
        let [total, pending, dead] = [total, pending, dead].map(count);
        output::text(&format!(
            "fan-outs   {total} jobs, {pending} pending, {dead} dead\n"
        ))?;
    }

    Ok(())
}

async fn show_batch(queue: &Queue, args: &One) -> Result {
    let batch = queue.batch_by_id(args.id);
    let status = batch.status().await?;
    let jobs = undone::of_batch(queue, &batch).await?;
    if args.output.json {
        return output::json(&batch_json(&status, &jobs));
    }

    facts(&status)?;
    if jobs.is_empty() {
        return Ok(());
    }

    output::text("\n")?;
    let mut table = Table::new(&["ID", "STATE", "QUEUE", "NAME"]);
    for job in &jobs {
        let name = job.name.as_deref().unwrap_or("-");
        table.plain_row(&[
            &job.id.to_string(),
            &job.why.state_or(&job.state),
            job.queue.as_str(),
            name,
        ]);
        table.note(&job.why.why);
    }
    table.print()?;

    let all = status.pending + status.dead;
    if (jobs.len() as u64) < all {
        say!(
            "note: these are {} of the {} jobs that are not done",
            jobs.len(),
            count(all)
        );
    }

    Ok(())
}

async fn show_workflow(queue: &Queue, args: &One) -> Result {
    let flow = queue.workflow_by_id(args.id);
    let status = flow.status().await?;
    let jobs = flow.jobs().await?;
    let whys = undone::of_workflow(queue, &jobs).await?;
    if args.output.json {
        return output::json(&workflow_json(&status, &jobs, &whys));
    }

    facts(&status)?;
    output::text(&format!("skipped    {}\n\n", count(status.skipped)))?;

    let mut table = Table::new(&["JOB", "STATE", "QUEUE", "ID", "AFTER"]);
    for (job, why) in jobs.iter().zip(&whys) {
        let ends = job.after_end.iter().map(|name| format!("end of {name}"));
        let after = Vec::from_iter(job.after.iter().cloned().chain(ends)).join(", ");
        table.plain_row(&[
            &job.name,
            &why.state_or(&job.state),
            job.queue.as_str(),
            &job.id.to_string(),
            &after,
        ]);
        match job.batch {
            Some(batch) if why.state.is_none() => {
                table.note(&format!("{} See batch {batch}.", why.why));
            }
            // The text may end with the job's own error.
            Some(batch) => table.note(&format!("See batch {batch}. {}", why.why)),
            None if !why.why.is_empty() => table.note(&why.why),
            None => {}
        }

        for part in &why.parts {
            table.plain_row(&[
                &format!("{} > {}", job.name, part.name.as_deref().unwrap_or("-")),
                &part.why.state_or(&part.state),
                part.queue.as_str(),
                &part.id.to_string(),
                "",
            ]);
            table.note(&part.why.why);
        }
    }

    table.print()
}

#[derive(Serialize)]
struct Cancelled {
    /// The id of the batch or workflow.
    id: BatchId,
    /// False if all of its jobs had ended before.
    cancelled: bool,
}

fn cancelled(kind: &str, args: &One, is_cancelled: bool) -> Result {
    let id = args.id;
    match (args.output.json, is_cancelled) {
        (true, _) => output::json(&json!(Cancelled {
            id,
            cancelled: is_cancelled
        })),
        (false, true) => output::text(&format!("cancelled {kind} {id}\n")),
        (false, false) => output::text(&format!("{kind} {id} has already ended\n")),
    }
}
