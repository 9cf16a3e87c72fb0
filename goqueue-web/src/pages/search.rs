//! The search in all queues, and in what has [ended](super::ended).

use goqueue_core::select::State;
use goqueue_core::{JobId, Result, wait::WaitingJob};
use maud::{Markup, html};
use serde::Serialize;
use tokio::time::Instant;

use super::{
    ended::Ended,
    parts::{cell, count, time},
    rows::{all, coverage, job_name, payload, table},
};
use crate::{
    dashboard::{Reply, RequestContext},
    filter::{self, Filter},
    link::link,
    report::{
        can_page,
        human::counted,
        json::{DeadLetter, Row},
    },
    scan::{Found, Limits, READ_TIME, Source, scan},
    secrets::{redacted_dead_letter, redacted_job},
    select::quoted,
};

const MAX_WAITERS: usize = 50;

#[derive(Default, Serialize)]
struct Search {
    #[serde(flatten)]
    found: Found,
    /// A tracked job with this id that is in no list.
    tracked: Option<Tracked>,
    /// The number of queues in which the id was looked up.
    looked_up: u64,
    /// The jobs that wait for a signal or a message whose key is the text.
    waiters: Vec<WaitingJob>,
    #[serde(flatten)]
    ended: Ended,
}

#[derive(Serialize)]
struct Tracked {
    id: String,
    queue: String,
    name: String,
}

impl Search {
    fn has_tag(&self, text: &str) -> bool {
        let live = self.found.jobs.iter().map(|row| &row.job.content);
        let dead = self.found.dead_letters.iter().map(|one| &one.content);
        let mut tags = live.chain(dead).flat_map(|job| &job.tags);
        tags.any(|tag| tag == text) || self.ended.batch_tags().any(|tag| tag == text)
    }
}

pub(super) async fn show(cx: &RequestContext<'_>) -> Result<Reply> {
    let filter = Filter::new(cx)?;
    let mut search = Search::default();
    let state = cx
        .params
        .get("state")
        .map(str::parse::<State>)
        .transpose()?;

    // A lookup would ignore the other conditions.
    let is_narrowed =
        !filter.exact.is_empty() || state.is_some() || cx.params.typed("in").is_some();
    let text = filter.search.filter(|_| !is_narrowed);
    let has_filter = Filter::is_in(&cx.params);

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
    if (has_filter || is_narrowed) && !is_by_id {
        let all = [State::Dead, State::Running, State::Scheduled, State::Ready];
        let states = state.as_ref().map_or(&all[..], std::slice::from_ref);
        search.found = scan(cx, Source::all(cx, states).await?, Limits::PAGE).await?;
        search.ended = match text {
            Some(text) => Ended::by_text(cx, text).await,
            None if state.is_none() => Ended::by_labels(cx, &filter).await,
            None => Ended::default(),
        };

        let Found {
            jobs, dead_letters, ..
        } = &search.found;
        search.ended.without(|id| {
            jobs.iter().any(|row| row.job.id == id) || dead_letters.iter().any(|one| one.id == id)
        });
    }

    // A tag is often the key of a signal too.
    let tag = filter.exact.tag.as_deref();
    if let Some(key) = text.or(tag) {
        search.waiters = waiters(cx, key).await;
    }

    if cx.wants_json {
        return Ok(Reply::json(&search));
    }

    // A selection by tag also cancels its workflows, and leaves out the jobs that only quote it.
    if let Some(text) = text.filter(|text| search.has_tag(text) && !cx.params.has("anywhere")) {
        return Ok(Reply::Goto(link(&[("view", "search"), ("tag", text)])));
    }

    let found = &search.found;
    let ended = &search.ended;
    let has_scanned = (has_filter || is_narrowed) && !is_by_id;
    let place = html! {
        label { "Queue" input name="in" value=[cx.params.get("in")] placeholder="all"; }
        label { "State" select name="state" { option value="" { "any" } @for one in ["ready", "scheduled", "retrying", "running", "dead"] {
            option selected[cx.params.get("state") == Some(one)] { (one) }
        } } }
    };

    let is_listed = |one: &&WaitingJob| {
        found
            .jobs
            .iter()
            .any(|row| row.job.id == one.id.to_string())
    };
    let jobs = found.matches() + ended.jobs() + search.waiters.len()
        - search.waiters.iter().filter(is_listed).count();

    let content = html! {
        (filter::form(cx, &[("view", "search")], &place))
        @if let Some(job) = &search.tracked && ended.is_empty() {
            p.lead {
                "Found the tracked job " a href=(link(&[("queue", &job.queue), ("job", &job.id)])) { (cell(&job.name)) }
                " of queue " (job.queue) "."
            }
        }
        @else if !has_filter && !is_narrowed { p.empty { "Finds jobs of all queues, finished jobs, batches and workflows by id, tag, name, error, key or payload." } }
        @else { p.lead { "Found " (counted(jobs as u64, "job")) (ended.others()) @if !found.complete { " so far" } "." } }
        @if has_scanned && has_filter && (found.matches() > 0 || !found.complete) {
            (all(cx, state, state.is_none_or(|state| state == State::Dead) && (!found.dead_letters.is_empty() || !found.complete)))
        }
        @if !search.waiters.is_empty() { (waiter_table(cx, text.or(tag).unwrap_or_default(), &search.waiters)) }
        (ended.batch_tables(cx))
        @if !found.jobs.is_empty() { @if !ended.is_empty() || !search.waiters.is_empty() { h2 { "Waiting and running jobs" } } (table(cx, &found.jobs, None)) }
        @if !found.dead_letters.is_empty() { (dead_letters(cx, &found.dead_letters)) }
        (ended.job_table(cx))
        @if has_scanned {
            @if search.looked_up > 0 {
                p { "Looked up this id in " (counted(search.looked_up, "queue")) ": no job has it. A job is found after its end if it is tracked, or finished jobs are kept." }
            }
            @if let Some(tag) = tag { p.faint {
                a href=(link(&[("view", "search"), ("search", tag), ("anywhere", "yes")])) { "Search payloads, errors and keys for this tag too" }
            } }
            (ended.coverage())
            (coverage(cx, found, "job"))
        }
    };

    let queue = cx.params.typed("in").map_or("--all-queues".into(), quoted);
    let command = match (filter.arguments().filter(|_| is_narrowed), state) {
        (None, _) if has_scanned => String::new(),
        (None, _) => "goqueue show QUEUE ID".into(),
        (Some(conditions), Some(State::Dead)) => format!("goqueue dead list {queue}{conditions}"),
        (Some(conditions), state) => format!(
            "goqueue peek {queue} --state {}{conditions}",
            state.map_or("live", State::as_str)
        ),
    };
    Ok(cx.page("Search", &command, &content))
}

/// Returns the first jobs that wait for a signal or a message with this key. Errors are ignored,
/// since most search texts are not keys.
async fn waiters(cx: &RequestContext<'_>, key: &str) -> Vec<WaitingJob> {
    let mut all = Vec::new();
    for for_message in [false, true] {
        let found = cx
            .queue()
            .waiting_for(key, for_message, MAX_WAITERS - all.len());
        all.extend(found.await.unwrap_or_default());
    }
    all
}

fn waiter_table(cx: &RequestContext<'_>, key: &str, jobs: &[WaitingJob]) -> Markup {
    html! {
        h2 { "Jobs that wait for " code { (cell(key)) } }
        div.scroll { table.stack {
            tr { th { "Job" } th { "Queue" } th { "Times out" } }
            @for job in jobs { tr data-row {
                td.name { a href=(link(&[("queue", job.queue.as_str()), ("job", &job.id.to_string())])) { (cell(&job.name)) } }
                td data-label="Queue" { (job.queue) }
                td data-label="Times out" { @if let Some(until) = job.until { (time(until, cx.now)) } }
            } }
        } }
        @if jobs.len() == MAX_WAITERS { p.faint { "These are the first " (MAX_WAITERS) ". " code { "goqueue signal KEY --dry-run" } " counts all." } }
    }
}

/// Looks up an id in each queue, however long the queue is.
async fn by_id(cx: &RequestContext<'_>, id: JobId) -> Result<Search> {
    let inspect = cx.queue().inspect()?;
    let started = Instant::now();
    let mut search = Search::default();
    let queues = if can_page(cx.queue()) {
        inspect.queues().await?
    } else {
        Vec::new()
    };

    for queue in queues {
        search.looked_up += 1;
        if let Some(job) = cx
            .queue()
            .jobs()
            .queue(queue.as_str())
            .ids([id])
            .list()
            .next()
            .await
            .transpose()?
        {
            cx.read_deployed().await;

            let found = &mut search.found;
            found
                .jobs
                .extend(Row::of(&job, |info| redacted_job(cx, info)));
            found
                .dead_letters
                .extend(job.dead().map(|letter| redacted_dead_letter(cx, letter)));
            return Ok(search);
        }

        if started.elapsed() > READ_TIME {
            break;
        }
    }

    // Details are stored by the id alone, so the name of the queue does not matter.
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
                    td.wrap.reason { (cell(&letter.error)) }
                    td { (time(letter.died_at, cx.now)) }
                    (payload(&letter.content))
                }
            }
        } }
        @if more > 0 { p.faint { (count(more as u64)) " more" } }
    }
}
