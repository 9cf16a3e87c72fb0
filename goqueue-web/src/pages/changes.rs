//! The pages of an action on many jobs: the question that asks for confirmation, the progress and
//! the result.

use goqueue_core::{
    Envelope, JobId, QueueName,
    select::{Action, Summary},
};
use maud::{Markup, html};

use super::parts::{cell, count, meter, tags};
use crate::{
    dashboard::RequestContext,
    link::link,
    report::{can_page, human::counted},
    select::noun,
    selection::{MAX_CHOSEN, Run},
};

/// How many queues, names and tags the question lists.
const LISTED: usize = 8;

/// Returns the title and the content of the question. `fields` go into its form.
pub(crate) fn question(
    cx: &RequestContext<'_>,
    run: &Run<'_>,
    fields: &Markup,
) -> (String, Markup) {
    let change = &run.change;
    let action = &run.action;

    let least = if change.is_searching() {
        "at least "
    } else {
        ""
    };
    let jobs = format!("{least}{}", counted(change.left(), noun(action)));

    let (label, effect) = match action {
        Action::RunNow => (
            format!("Run {jobs} now"),
            "A job that fails again uses up one of its attempts.",
        ),
        Action::Cancel => (
            format!("Cancel {jobs}"),
            "Waiting jobs are removed, and running ones are stopped. This cannot be undone.",
        ),
        Action::Retry => (
            format!("Run {jobs} again"),
            "Each job goes back to its queue with all its attempts.",
        ),
        Action::Delete => (format!("Delete {jobs}"), "This cannot be undone."),
        Action::MoveToQueue(_) | Action::MoveToPriority(_) => (format!("Move {jobs}"), ""),
    };
    let destroys = matches!(action, Action::Cancel | Action::Delete);

    let mut summary = change.details.summary.clone();
    summary.queues.clear();
    for (name, ids) in change.chosen() {
        *summary.queues.entry(name.to_string()).or_default() += ids.len() as u64;
    }

    let content = html! {
        p.lead { (effect) }
        (selected(&summary))
        @if change.cancels_workflows() { p { "Batches and workflows with this tag are cancelled too." } }
        @if change.tag_in_workflows().is_some() { p { "This includes the matching jobs that still wait for others in a workflow." } }
        @if run.is_by_text && *action == Action::Cancel { p {
            "A text cancels single jobs, so a workflow of theirs goes on or fails. To cancel workflows too, select by their tag."
        } }
        @if change.is_searching() { p.notice {
            "These are the first matches. The action goes on with all others that were there when you pressed the button."
        } }
        (notes(run))
        @if *action == Action::Delete {
            p { "To save the dead letters first, run:" }
            pre { "goqueue dead list --all-queues --limit 1000000 --json > dead-letters.json" }
        }
        div.actions {
            form method="post" { (fields) button.bad[destroys].primary[!destroys] { (label) } }
            a href=(cx.params.with(&[])) { "Back" }
        }
    };

    (format!("{label}?"), content)
}

/// Names the first of the jobs that a question is about.
pub(crate) async fn named(cx: &RequestContext<'_>, jobs: &[(QueueName, JobId)]) -> Markup {
    let body_of = async |queue: &QueueName, id: JobId| {
        let inspect = cx.queue().inspect().ok().filter(|_| can_page(cx.queue()))?;
        match inspect.dead_letter(queue, id).await.ok()? {
            Some(letter) => Some(letter.body),
            None => Some(inspect.job(queue, id).await.ok()??.body),
        }
    };

    let mut lines = Vec::new();
    for (queue, id) in jobs.iter().take(LISTED) {
        let body = body_of(queue, *id).await;
        let job = body.and_then(|body| Envelope::decode(&body).ok());
        let address = link(&[("queue", queue.as_str()), ("job", &id.to_string())]);
        lines.push(html! { p {
            @if let Some(job) = &job { b { (cell(&job.name)) } " " }
            a href=(address) { (id) } " in queue " (queue) " "
            @if let Some(job) = &job { (tags(&job.tags)) }
        } });
    }

    html! {
        @for line in lines { (line) }
        @if jobs.len() > LISTED { p.faint { "and " (count((jobs.len() - LISTED) as u64)) " more" } }
    }
}

fn selected(summary: &Summary) -> Markup {
    html! { table.selected { @for (what, values) in summary.lines() {
        @for (at, (value, jobs)) in values.iter().take(LISTED).enumerate() {
            tr.first[at == 0] { th { @if at == 0 { (what) } } td { (cell(value)) } td.number { (count(*jobs)) } }
        }
        @if values.len() > LISTED { tr { th {} td.faint { "and rarer ones" } td {} } }
    } } }
}

/// Says which jobs that were found are not selected.
fn notes(run: &Run<'_>) -> Markup {
    let unreadable = run.change.details.summary.unreadable;
    html! {
        @if run.left_out > 0 { p.notice {
            (counted(run.left_out, "job")) " left out: the search text is only a part of a name, a tag, a key, an id or a word there."
        } }
        @if unreadable > 0 { p.notice { (counted(unreadable, "job")) " left out: the payload or the error cannot be decoded." } }
        @if run.is_partial { p.notice {
            "The list has more: one action runs about " (count(MAX_CHOSEN)) " jobs now. " code { "goqueue run-now" } " takes any number."
        } }
    }
}

pub(crate) fn progress(run: &Run<'_>, is_confirmed: bool) -> Markup {
    let change = &run.change;
    let counts = run.change.changed();
    let over = counts.done + counts.stopping + counts.unchanged;

    html! {
        (report(run))
        @if !change.is_searching() && is_confirmed {
            (meter(over, over + change.left(), &count(over + change.left())))
            p { (counted(change.left(), "job")) " left." }
        } @else {
            div.progress { progress {} span {
                "Checked " (counted(change.checked(), noun(&run.action))) ", selected " (count(over + change.left())) "."
            } }
            @if !is_confirmed { p.faint { "Nothing is changed before you confirm it." } }
        }
    }
}

/// Returns the title and the content of the last page.
pub(crate) fn end(run: &Run<'_>) -> (&'static str, Markup) {
    let counts = run.change.changed();
    let title = match counts.done + counts.stopping + counts.unchanged {
        0 => "Nothing is selected",
        _ => "Done",
    };
    (title, html! { (report(run)) (notes(run)) })
}

fn report(run: &Run<'_>) -> Markup {
    let counts = run.change.changed();
    let [done, stopping, unchanged] = [counts.done, counts.stopping, counts.unchanged]
        .map(|jobs| (jobs > 0).then(|| counted(jobs, "job")));

    let (did, stayed) = match run.action {
        Action::RunNow => ("made due now", "unchanged: already due, running or ended"),
        Action::Cancel => ("cancelled", "had already ended"),
        Action::Retry => (
            "run again",
            "unchanged: a dead letter stays while another job has its unique key, or if its batch is cancelled",
        ),
        Action::Delete => ("deleted", "already gone"),
        Action::MoveToQueue(_) | Action::MoveToPriority(_) => ("moved", "unchanged"),
    };

    html! {
        @if let Some(jobs) = done {
            p.done { (jobs) " " (did) "." }
            @if run.action == Action::RunNow {
                p.faint { "A job still waits for a free worker, for earlier jobs with its ordering key, and for the end of a pause." }
                p.faint { "A job whose handler is in a sleep or another wait goes on waiting." }
            }
        }
        @if let Some(jobs) = stopping { p.done { (jobs) " told to stop. A running job stops within two seconds, unless it succeeds first." } }
        @if counts.workflows > 0 { p.done { "Batches and workflows cancelled: " (count(counts.workflows)) "." } }
        @if let Some(jobs) = unchanged { p { (jobs) " " (stayed) "." } }
    }
}
