//! The search in all queues, and in what has [ended](super::ended).

use goqueue_core::{JobId, Result};
use maud::{Markup, html};
use serde::Serialize;
use tokio::time::Instant;

use super::{
    ended::Ended,
    parts::{cell, count, time},
    rows::{coverage, job_name, payload, search_form, table},
};
use crate::{
    dashboard::{Reply, RequestContext},
    filter::Filter,
    link::link,
    report::{can_page, human::counted, json::DeadLetter},
    scan::{Found, Limits, READ_TIME, Row, Source, State, scan},
    secrets::{redacted_dead_letter, redacted_job},
};

#[derive(Default, Serialize)]
struct Search {
    #[serde(flatten)]
    found: Found,
    /// A tracked job with this id that is in no list.
    tracked: Option<Tracked>,
    /// The number of queues in which the id was looked up.
    looked_up: u64,
    #[serde(flatten)]
    ended: Ended,
}

#[derive(Serialize)]
struct Tracked {
    id: String,
    queue: String,
    name: String,
}

pub(super) async fn show(cx: &RequestContext<'_>) -> Result<Reply> {
    let (text, mut search) = (Filter::new(cx).search, Search::default());
    if let Some(Ok(id)) = text.map(str::parse) {
        search = by_id(cx, id).await?;
    }
    if search.found.matches() == 0 {
        search.ended = Ended::by_id(cx, text.unwrap_or_default()).await;
    }
    let is_by_id =
        search.found.matches() > 0 || search.tracked.is_some() || !search.ended.is_empty();
    search.found.complete = is_by_id;
    // An id that no job has may be part of a payload.
    if let Some(text) = text.filter(|_| !is_by_id) {
        let states = [State::Dead, State::Running, State::Scheduled, State::Ready];
        search.found = scan(cx, Source::all(cx, &states).await?, Limits::PAGE).await?;
        search.ended = Ended::by_text(cx, text).await;
        let Found {
            jobs, dead_letters, ..
        } = &search.found;
        search.ended.without(|id| {
            jobs.iter().any(|row| row.job.id == id) || dead_letters.iter().any(|one| one.id == id)
        });
    }
    if cx.wants_json {
        return Ok(Reply::json(&search));
    }
    let (found, ended) = (&search.found, &search.ended);
    let content = html! {
        (search_form(cx, "search", "Search"))
        @if let Some(job) = &search.tracked && ended.is_empty() {
            p.lead {
                "Found the tracked job " a href=(link(&[("queue", &job.queue), ("job", &job.id)])) { (cell(&job.name)) }
                " of queue " (job.queue) "."
            }
        }
        @else if text.is_none() { p.empty { "Finds jobs of all queues, finished jobs, batches and workflows by id, tag, name, error, key or payload." } }
        @else { p.lead { "Found " (counted((found.matches() + ended.jobs()) as u64, "job")) (ended.others()) @if !found.complete { " so far" } "." } }
        (ended.batch_tables(cx))
        @if !found.jobs.is_empty() { @if !ended.is_empty() { h2 { "Waiting and running jobs" } } (table(cx, &found.jobs, None)) }
        @if !found.dead_letters.is_empty() { (dead_letters(cx, &found.dead_letters)) }
        (ended.job_table(cx, text.unwrap_or_default()))
        @if text.is_some() && !is_by_id {
            @if search.looked_up > 0 {
                p { "Looked up this id in " (counted(search.looked_up, "queue")) ": no job has it. A job is found after its end if it is tracked, or finished jobs are kept." }
            }
            (ended.coverage())
            (coverage(cx, found, "job"))
        }
    };
    Ok(cx.page("Search", "goqueue show QUEUE ID", &content))
}

/// Looks up an id in each queue, however long the queue is.
async fn by_id(cx: &RequestContext<'_>, id: JobId) -> Result<Search> {
    let (inspect, started, mut search) = (cx.queue().inspect()?, Instant::now(), Search::default());
    let queues = if can_page(cx.queue()) {
        inspect.queues().await?
    } else {
        Vec::new()
    };
    for queue in queues {
        search.looked_up += 1;
        if let Some(info) = inspect.job(&queue, id).await? {
            let job = redacted_job(cx, &info);
            search.found.jobs.push(Row {
                queue,
                state: State::of(info.state, &job),
                job,
            });
            return Ok(search);
        }
        if let Some(letter) = inspect.dead_letter(&queue, id).await? {
            search
                .found
                .dead_letters
                .push(redacted_dead_letter(cx, &letter));
            return Ok(search);
        }
        if started.elapsed() > READ_TIME {
            break;
        }
    }
    // Details are stored by the id alone.
    let details = cx.queue().job("default", id).details().await?;
    search.tracked = details
        .queue
        .zip(details.name)
        .map(|(queue, name)| Tracked {
            id: id.to_string(),
            queue: queue.to_string(),
            name,
        });
    Ok(search)
}

fn dead_letters(cx: &RequestContext<'_>, letters: &[DeadLetter]) -> Markup {
    let more = letters.len().saturating_sub(Limits::PAGE.matches);
    html! {
        h2 { "Dead letters" }
        div.scroll { table.stack {
            tr { th { "Job" } th { "Queue" } th { "Error" } th { "Died" } th { "Payload" } }
            @for letter in &letters[..letters.len() - more] {
                tr data-row {
                    (job_name(&letter.queue, &letter.id, &letter.content))
                    td { a href=(link(&[("queue", &letter.queue), ("state", "dead")])) { (letter.queue) } }
                    td.text title=(cell(&letter.error)) { (cell(&letter.error)) }
                    td { (time(letter.died_at, cx.now)) }
                    (payload(&letter.content))
                }
            }
        } }
        @if more > 0 { p.faint { (count(more as u64)) " more" } }
    }
}
