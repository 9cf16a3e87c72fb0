//! `goqueue erase`

use goqueue_report::finished::erased_json;

use crate::{
    args::finished::Erase,
    backend::Backend,
    confirm::confirm,
    failure::{Failure, Result},
    lag::{self, Unpaged},
    output::{self, human::count, table::Table},
};

/// The most live jobs, batches and workflows that are listed as text.
const MAX_LIVE: usize = 50;

pub(super) async fn run(backend: &Backend, args: &Erase) -> Result {
    let tag = &args.tag;
    let what = format!(
        "this permanently deletes the dead letters, finished jobs, batches and workflows with the tag `{tag}`"
    );
    confirm(&what, args.confirm.yes)?;

    let (_, unread) = Unpaged::of(backend, None).await?.ids(true).await?;
    let erased = backend.queue().erase(tag).await?;

    let jobs = erased
        .live_jobs
        .iter()
        .map(|(queue, id)| ["job".into(), id.to_string(), queue.to_string()]);
    let batches = erased.live_batches.iter().map(|id| ("batch", id));
    let others = batches.chain(erased.live_workflows.iter().map(|id| ("workflow", id)));
    let live = Vec::from_iter(
        jobs.chain(others.map(|(kind, id)| [kind.into(), id.to_string(), "-".into()])),
    );

    if args.output.json {
        output::json(&erased_json(&erased))?;
    } else {
        let numbers = [
            ("dead letters", erased.dead_letters),
            ("finished jobs", erased.finished_jobs),
            ("batches", erased.batches),
            ("workflows", erased.workflows),
        ];
        let lines = numbers.map(|(what, number)| format!("  {what:<15}{}\n", count(number)));
        output::text(&format!("erased with the tag `{tag}`:\n{}", lines.concat()))?;

        if !live.is_empty() {
            let mut table = Table::new(&["STILL LIVE", "ID", "QUEUE"]);
            for [kind, id, queue] in live.iter().take(MAX_LIVE) {
                table.plain_row(&[kind, id, queue]);
            }
            output::text("\n")?;
            table.print()?;
        }
    }

    super::schedule::note_tagged(backend, tag).await;
    if !erased.has_searched_queues {
        say!("note: this backend cannot list waiting jobs, so some may have the tag");
    }
    if unread > 0 {
        return Err(lag::failure(unread));
    }
    if live.is_empty() {
        return Ok(());
    }

    let message = format!(
        "jobs, batches or workflows with this tag that have not ended: {}",
        count(live.len() as u64)
    );
    Err(Failure::new(message).help("wait for them or cancel them, and erase again"))
}
