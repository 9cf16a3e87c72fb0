//! `goqueue batch …` and `goqueue workflow …`

use goqueue::{BatchId, BatchStatus, Queue, batch::FanOut, driver::PageRequest};
use goqueue_report::{
    batch::{Status, batch_json, workflow_json},
    secrets::hide_text,
    undone,
};
use serde::Serialize;
use serde_json::{json, value::RawValue};

use super::repair;
use crate::{
    args::{
        Output,
        batch::{Batch, List, Many, Rerun, ResultOf, Show, Workflow},
    },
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
            if !args.confirm.yes {
                ask("batch", batch.id(), batch.status()).await?;
            }
            cancelled("batch", batch.id(), args.one.output, batch.cancel().await?)
        }
    }
}

pub(super) async fn workflow(backend: &Backend, command: Workflow) -> Result {
    let queue = backend.queue();
    match command {
        Workflow::List(args) => list(queue, "workflows", &args).await,
        Workflow::Show(args) => show_workflow(queue, &args).await,
        Workflow::Cancel(args) => cancel_workflows(queue, &args).await,
        Workflow::Continue(args) => continue_workflows(queue, &args).await,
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
    let Some(id) = args.which.id else {
        let selected = args.which.filter.conditions().select(queue);
        return repair::run(selected.rerun_from(&args.from), &repair::RERUN, &args.which).await;
    };
    let id = queue.workflow_by_id(id).rerun_from(&args.from).await?.id();

    if args.which.output.json {
        return output::json(&Restarted { id });
    }
    output::text(&format!("rerunning workflow {id}\n"))
}

#[derive(Serialize)]
struct Continued {
    /// The id of the workflow.
    id: BatchId,
    /// How many dead letters are back in their queues.
    retried: u64,
}

async fn continue_workflows(queue: &Queue, args: &Many) -> Result {
    let Some(id) = args.id else {
        let selected = args.filter.conditions().select(queue);
        return repair::run(selected.retry(), &repair::CONTINUE, args).await;
    };
    let retried = queue.workflow_by_id(id).retry().await?;

    if args.output.json {
        return output::json(&Continued { id, retried });
    }
    let jobs = counted(retried, "dead letter");
    output::text(&format!("retried {jobs} of workflow {id}\n"))
}

async fn cancel_workflows(queue: &Queue, args: &Many) -> Result {
    let Some(id) = args.id else {
        let selected = args.filter.conditions().select(queue);
        return repair::run(selected.cancel(), &repair::CANCEL, args).await;
    };

    let flow = queue.workflow_by_id(id);
    if !args.confirm.yes {
        ask("workflow", id, flow.status()).await?;
    }
    cancelled("workflow", id, args.output, flow.cancel().await?)
}

/// Only asks on a terminal, since scripts have never needed `--yes` here.
async fn ask(
    kind: &str,
    id: BatchId,
    status: impl Future<Output = goqueue::Result<BatchStatus>>,
) -> Result {
    if !can_ask() {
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
        Err(goqueue::Error::UnknownBatch { .. }) => format!("{kind} {id}"),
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
    let filter = args.filter.conditions().filter();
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

    let has_labels = all.iter().any(|one| !labels(one).is_empty());
    let mut head = vec!["ID", "STATE", ">TOTAL", ">PENDING", ">DEAD", "CREATED"];
    head.push("NAME");
    head.extend(has_labels.then_some("KEY AND TAGS"));

    let mut table = Table::new(&head);
    for one in &all {
        let mut row = vec![one.id.to_string(), state(one)];
        row.extend([one.total, one.pending, one.dead].map(count));
        row.extend([time(one.created_at), one.name.clone()]);
        row.extend(has_labels.then(|| labels(one)));
        table.plain_row(&Vec::from_iter(row.iter().map(String::as_str)));
    }
    table.print()?;

    if more {
        say!("note: there are more {what}; raise --limit to list them");
    }
    Ok(())
}

fn labels(status: &BatchStatus) -> String {
    let tags = status
        .tags
        .iter()
        .filter(|tag| Some(*tag) != status.key.as_ref());
    Vec::from_iter(status.key.iter().chain(tags).map(String::as_str)).join(" ")
}

fn no_such_key(kind: &str, key: &str) -> Failure {
    Failure::new(format!("there is no {kind} with the key `{}`", plain(key))).help(format!(
        "`goqueue {kind} list` shows the keys of those that are kept"
    ))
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
    if let Some(workflow) = status.workflow {
        output::text(&format!("workflow   {workflow}\n"))?;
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

async fn show_batch(queue: &Queue, args: &Show) -> Result {
    let key = args.key.as_deref().unwrap_or_default();
    let batch = match args.id {
        Some(id) => queue.batch_by_id(id),
        None => (queue.batch_by_key(key).await?).ok_or_else(|| no_such_key("batch", key))?,
    };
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

async fn show_workflow(queue: &Queue, args: &Show) -> Result {
    let key = args.key.as_deref().unwrap_or_default();
    let flow = match args.id {
        Some(id) => queue.workflow_by_id(id),
        None => (queue.workflow_by_key(key).await?).ok_or_else(|| no_such_key("workflow", key))?,
    };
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

fn cancelled(kind: &str, id: BatchId, output: Output, is_cancelled: bool) -> Result {
    match (output.json, is_cancelled) {
        (true, _) => output::json(&json!(Cancelled {
            id,
            cancelled: is_cancelled
        })),
        (false, true) => output::text(&format!("cancelled {kind} {id}\n")),
        (false, false) => output::text(&format!("{kind} {id} has already ended\n")),
    }
}
