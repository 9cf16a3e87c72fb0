//! `goqueue batch …` and `goqueue workflow …`

use goqueue::{
    BatchStatus,
    driver::{Page, PageRequest},
    web::report::batch::{shown_json, status_json},
    workflow::NodeStatus,
};
use serde_json::json;

use crate::{
    args::batch::{Batch, Cancel, List, One, Workflow},
    backend::Backend,
    confirm::{can_ask, confirm},
    failure::Result,
    output::{
        self,
        human::{count, counted, time},
        table::Table,
    },
};

pub(super) async fn batch(backend: &Backend, command: Batch) -> Result {
    let queue = backend.queue();
    match command {
        Batch::List(args) => list("batches", &args, async |page| queue.batches(page).await).await,
        Batch::Show(args) => show(&args, &queue.batch_by_id(args.id).status().await?, None),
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
        Workflow::List(args) => {
            list("workflows", &args, async |page| queue.workflows(page).await).await
        }
        Workflow::Show(args) => {
            let flow = queue.workflow_by_id(args.id);
            show(&args, &flow.status().await?, Some(&flow.jobs().await?))
        }
        Workflow::Cancel(args) => {
            let flow = queue.workflow_by_id(args.one.id);
            ask("workflow", &args, flow.status()).await?;
            cancelled("workflow", &args.one, flow.cancel().await?)
        }
    }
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
            "{kind} `{}` with {}",
            status.name,
            counted(status.pending, "pending job")
        ),
        // It may still be packed into a job.
        Err(goqueue::Error::UnknownBatch { .. }) => format!("{kind} {}", args.one.id),
        Err(error) => return Err(error.into()),
    };
    confirm(&format!("this cancels {what}"), false)
}

async fn list(
    what: &str,
    args: &List,
    read: impl AsyncFn(PageRequest) -> goqueue::Result<Page<BatchStatus>>,
) -> Result {
    let (limit, mut all, mut after) = (args.limit as usize, Vec::new(), None);
    // One more shows whether the list is complete.
    while all.len() <= limit {
        let page = read(PageRequest {
            limit: (limit + 1 - all.len()).min(100),
            after,
        })
        .await?;
        all.extend(page.items);
        after = page.next;
        if after.is_none() {
            break;
        }
    }
    let more = all.len() > limit;
    all.truncate(limit);
    if args.output.json {
        return output::json(
            &json!({ what: Vec::from_iter(all.iter().map(status_json)), "more": more }),
        );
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

fn show(args: &One, status: &BatchStatus, jobs: Option<&[NodeStatus]>) -> Result {
    if args.output.json {
        return output::json(&shown_json(status, jobs));
    }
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
    if let Some(key) = &status.key {
        output::text(&format!("key        {key}\n"))?;
    }
    if !status.tags.is_empty() {
        output::text(&format!("tags       {}\n", status.tags.join(" ")))?;
    }
    if status.duplicates > 0 {
        output::text(&format!("duplicates {}\n", count(status.duplicates)))?;
    }
    let Some(jobs) = jobs else { return Ok(()) };
    output::text(&format!("skipped    {}\n\n", count(status.skipped)))?;
    let mut table = Table::new(&["JOB", "STATE", "QUEUE", "ID", "AFTER"]);
    for job in jobs {
        let ends = job.after_end.iter().map(|name| format!("end of {name}"));
        let after = Vec::from_iter(job.after.iter().cloned().chain(ends)).join(", ");
        table.plain_row(&[
            &job.name,
            &job.state.to_string(),
            job.queue.as_str(),
            &job.id.to_string(),
            &after,
        ]);
        if job.is_duplicate {
            table.note("another job had its unique key");
        }
        if let Some(batch) = job.batch {
            table.note(&format!("fanned out into batch {batch}"));
        }
    }
    table.print()
}

fn cancelled(kind: &str, args: &One, is_cancelled: bool) -> Result {
    let id = args.id;
    match (args.output.json, is_cancelled) {
        (true, _) => output::json(&json!({ "id": id, "cancelled": is_cancelled })),
        (false, true) => output::text(&format!("cancelled {kind} {id}\n")),
        (false, false) => output::text(&format!("{kind} {id} has already ended\n")),
    }
}
