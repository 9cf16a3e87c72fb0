//! Runs live jobs now, or cancels them. The form has the ids of the jobs that are left, so the action affects just the jobs
//! that were confirmed, each once, and can be stopped and continued.
//!
//! A time, as for dead letters, would not do: a retry that fails again returns to its list, and would be run until its
//! attempts are used up.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use goqueue_core::{Error, JobId, QueueName, Result, state::Cancelled};
use maud::{Markup, html};
use serde::Serialize;
use serde_json::json;
use tokio::time::Instant;

use crate::{
    change::page,
    dashboard::{Reply, RequestContext, invalid},
    filter::Filter,
    link::Params,
    pages::parts::cell,
    report::human::{count, counted, plain},
    scan::{Limits, Row, Source, State, scan},
};

/// How many jobs one request changes, and for how long it starts calls.
const STEP: usize = 500;
const STEP_TIME: Duration = Duration::from_secs(2);
/// How many jobs one call makes due.
const CHUNK: usize = 100;
/// How many names and tags the question lists.
const LISTED: usize = 8;
/// The ids of so many jobs fit into a form.
const ALL: Limits = Limits {
    enough: 10_000,
    matches: 10_000,
    checked: 100_000,
    calls: 1_000,
    bytes: 64 << 20,
};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Action {
    RunNow,
    Cancel,
}

impl Action {
    /// Returns the action of a button, and whether it is for all jobs of a list.
    pub(crate) fn of(name: &str) -> Option<(Self, bool)> {
        match name {
            "run-now" | "run-now-all" => Some((Self::RunNow, name.ends_with("-all"))),
            "cancel-jobs" | "cancel-all" => Some((Self::Cancel, name.ends_with("-all"))),
            _ => None,
        }
    }

    fn name(self) -> &'static str {
        match self {
            Self::RunNow => "run-now",
            Self::Cancel => "cancel-jobs",
        }
    }
}

/// The chosen jobs of each queue. In a form, each field `jobs` is a queue and ids, separated by spaces.
#[derive(Default)]
struct Jobs(BTreeMap<QueueName, BTreeSet<JobId>>);

impl Jobs {
    fn parse(form: &Params) -> Result<Self> {
        let mut jobs = Self::default();
        // The button of a row ignores the checkboxes.
        for field in form.all(if form.has("run-now") {
            "run-now"
        } else {
            "jobs"
        }) {
            let (queue, ids) = field
                .split_once(' ')
                .ok_or_else(|| invalid("jobs", Some(field), "a queue and job ids"))?;
            let queue = QueueName::new(queue)?;
            ids.split(' ')
                .try_for_each(|id| jobs.add(&queue, id).map(drop))?;
        }
        Ok(jobs)
    }

    /// Returns whether the job is new.
    fn add(&mut self, queue: &QueueName, id: &str) -> Result<bool> {
        Ok(self.0.entry(queue.clone()).or_default().insert(id.parse()?))
    }

    fn count(&self) -> u64 {
        self.0.values().map(|ids| ids.len() as u64).sum()
    }

    fn fields(&self) -> Vec<String> {
        let field = |(queue, ids): (&QueueName, &BTreeSet<JobId>)| {
            ids.iter()
                .fold(queue.to_string(), |text, id| text + " " + &id.to_string())
        };
        self.0.iter().map(field).collect()
    }

    fn command(&self, action: Action) -> String {
        let name = if action == Action::Cancel {
            "cancel"
        } else {
            "run-now"
        };
        let jobs = if self.count() == 1 {
            self.fields().concat()
        } else {
            "QUEUE ID…".into()
        };
        format!("goqueue {name} {jobs}")
    }
}

/// What a search has chosen, for the question.
#[derive(Default)]
struct Summary {
    names: BTreeMap<String, u64>,
    tags: BTreeMap<String, u64>,
    /// The jobs that only match in a part of a word.
    left_out: BTreeSet<String>,
}

impl Summary {
    fn markup(&self) -> Markup {
        let most_frequent = |what: &str, counts: &BTreeMap<String, u64>| {
            let mut all = Vec::from_iter(counts);
            all.sort_by_key(|(_, jobs)| Reverse(**jobs));
            html! {
                @for (text, jobs) in all.iter().take(LISTED) { dt { (what) " " (cell(text)) } dd { (counted(**jobs, "job")) } }
                @if all.len() > LISTED { dt { (what) " …" } dd { (count((all.len() - LISTED) as u64)) " more" } }
            }
        };
        html! { (most_frequent("Name", &self.names)) (most_frequent("Tag", &self.tags)) }
    }

    fn left_out(&self) -> Markup {
        html! { @if !self.left_out.is_empty() { p.notice {
            (counted(self.left_out.len() as u64, "job")) " left out: the search text is only a part of a tag, a key, an id or a word there."
        } } }
    }
}

/// What the steps have done so far.
#[derive(Default, Serialize)]
struct Counts {
    done: u64,
    stopping: u64,
    unchanged: u64,
    /// Whether the list has more jobs than were chosen.
    partial: bool,
}

impl Counts {
    fn parse(form: &Params) -> Self {
        let number = |name| {
            form.get(name)
                .and_then(|text| text.parse::<u32>().ok())
                .map_or(0, u64::from)
        };
        Self {
            done: number("done"),
            stopping: number("stopping"),
            unchanged: number("unchanged"),
            partial: form.has("partial"),
        }
    }
}

pub(crate) async fn run(
    cx: &RequestContext<'_>,
    form: &Params,
    (action, is_all): (Action, bool),
    by: Option<&str>,
) -> Result<Reply> {
    let mut summary = Summary::default();
    let (mut jobs, mut counts) = match is_all {
        true => select_all(cx, form, &mut summary).await?,
        false => (Jobs::parse(form)?, Counts::parse(form)),
    };
    let (command, is_empty) = (jobs.command(action), jobs.0.is_empty());
    let must_ask = is_all || action == Action::Cancel && form.get("confirmed").is_none();
    let mut error = None;
    if !must_ask {
        error = step(cx, action, &mut jobs, &mut counts, by).await.err();
        cx.shared.expire().await;
    }
    // After other errors, the page has the form to continue with.
    if let Some(error) =
        error.take_if(|error| cx.wants_json || matches!(error, Error::Unsupported { .. }))
    {
        return Err(error);
    }
    if cx.wants_json {
        return Ok(Reply::json(
            &json!({ "counts": counts, "jobs": jobs.fields() }),
        ));
    }
    if is_empty {
        let why = html! { (summary.left_out()) (partial(&counts)) };
        return Ok(page(cx, "Nothing is selected", "", &why));
    }
    if must_ask {
        return Ok(ask(cx, action, &jobs, &counts, &summary));
    }
    if jobs.0.is_empty() {
        return Ok(page(
            cx,
            "Done",
            &command,
            &html! { (report(action, &counts)) (partial(&counts)) },
        ));
    }
    let content = html! {
        @if let Some(error) = &error { p.notice { (plain(&error.to_string())) } }
        (report(action, &counts))
        p { (counted(jobs.count(), "job")) " left." }
        div.actions {
            form method="post" data-next[error.is_none()] { (fields(action, &jobs, &counts)) button { "Continue" } }
            a #stop href=(cx.params.with(&[])) { "Stop" }
        }
    };
    Ok(cx.page(
        if error.is_some() {
            "Interrupted"
        } else {
            "Working"
        },
        &command,
        &content,
    ))
}

/// Chooses the jobs of the list on this page, from its start.
async fn select_all(
    cx: &RequestContext<'_>,
    form: &Params,
    summary: &mut Summary,
) -> Result<(Jobs, Counts)> {
    let state = State::parse(form.get("state").unwrap_or_default())?;
    let (mut jobs, mut counts) = (Jobs::default(), Counts::default());
    // Blocked jobs are listed last. One that is unblocked during the first scan is found by the second.
    for _ in 0..if state == State::Ready { 2 } else { 1 } {
        let lists = match cx.params.get("queue") {
            Some(queue) => vec![Source::new(&QueueName::new(queue)?, state)],
            None => Source::all(cx, &[state]).await?,
        };
        let found = scan(cx, lists, ALL).await?;
        if let Some(error) = found.lists.into_iter().find_map(|list| list.refusal) {
            return Err(error);
        }
        for Row { queue, job, .. } in found.jobs {
            let error = job.last_error.as_deref().unwrap_or_default();
            if !Filter::new(cx).selects(&job.id, error, &job.content) {
                summary.left_out.insert(job.id);
            } else if jobs.add(&queue, &job.id)? {
                *summary
                    .names
                    .entry(job.content.name.unwrap_or_default())
                    .or_default() += 1;
                for tag in job.content.tags {
                    *summary.tags.entry(tag).or_default() += 1;
                }
            }
        }
        counts.partial = !found.complete;
        if counts.partial {
            break;
        }
    }
    Ok((jobs, counts))
}

/// Changes some jobs, and removes them from `jobs`.
async fn step(
    cx: &RequestContext<'_>,
    action: Action,
    jobs: &mut Jobs,
    counts: &mut Counts,
    by: Option<&str>,
) -> Result<()> {
    let (started, mut room, mut result) = (Instant::now(), STEP, Ok(()));
    for (queue, ids) in &mut jobs.0 {
        let before = counts.done + counts.stopping;
        while result.is_ok() && !ids.is_empty() && room > 0 && started.elapsed() < STEP_TIME {
            let left = ids.len();
            result = change(cx, action, queue.as_str(), ids, counts).await;
            room = room.saturating_sub(left - ids.len());
        }
        let changed = counts.done + counts.stopping - before;
        if changed > 0 {
            tracing::info!(by, action = action.name(), %queue, changed, "jobs changed in the dashboard");
        }
    }
    jobs.0.retain(|_, ids| !ids.is_empty());
    result
}

async fn change(
    cx: &RequestContext<'_>,
    action: Action,
    queue: &str,
    ids: &mut BTreeSet<JobId>,
    counts: &mut Counts,
) -> Result<()> {
    if action == Action::RunNow {
        let chunk: Vec<_> = ids.iter().take(CHUNK).copied().collect();
        let done = cx.queue().run_now(queue, &chunk).await?;
        counts.done += done;
        counts.unchanged += (chunk.len() as u64).saturating_sub(done);
        for id in &chunk {
            ids.remove(id);
        }
    } else if let Some(id) = ids.last() {
        // The newest first: cancelling the first job of an ordering key would let the next one start.
        match cx.queue().job(queue, *id).cancel().await? {
            Cancelled::Cancelled => counts.done += 1,
            Cancelled::Stopping => counts.stopping += 1,
            Cancelled::Ended(_) | Cancelled::Gone => counts.unchanged += 1,
        }
        ids.pop_last();
    }
    Ok(())
}

fn ask(
    cx: &RequestContext<'_>,
    action: Action,
    jobs: &Jobs,
    counts: &Counts,
    summary: &Summary,
) -> Reply {
    let number = counted(jobs.count(), "job");
    let (label, effect) = match action {
        Action::RunNow => (
            format!("Run {number} now"),
            "A job that fails again uses up one of its attempts.",
        ),
        Action::Cancel => (
            format!("Cancel {number}"),
            "Waiting jobs are removed, and running ones are stopped. This cannot be undone.",
        ),
    };
    let content = html! {
        p.lead { (effect) }
        dl {
            @for (queue, ids) in &jobs.0 { dt { "Queue " (queue) } dd { (counted(ids.len() as u64, "job")) } }
            (summary.markup())
        }
        (summary.left_out())
        (partial(counts))
        div.actions {
            form method="post" {
                (fields(action, jobs, counts))
                button.bad[action == Action::Cancel].primary[action == Action::RunNow] { (label) }
            }
            a href=(cx.params.with(&[])) { "Back" }
        }
    };
    cx.page(&format!("{label}?"), &jobs.command(action), &content)
}

/// The fields of the form of the next step.
fn fields(action: Action, jobs: &Jobs, counts: &Counts) -> Markup {
    html! {
        input type="hidden" name="action" value=(action.name());
        input type="hidden" name="confirmed" value="yes";
        @for field in jobs.fields() { input type="hidden" name="jobs" value=(field); }
        @for (name, value) in [("done", counts.done), ("stopping", counts.stopping), ("unchanged", counts.unchanged)] {
            input type="hidden" name=(name) value=(value);
        }
        @if counts.partial { input type="hidden" name="partial" value="yes"; }
    }
}

fn report(action: Action, counts: &Counts) -> Markup {
    let [done, stopping, unchanged] = [counts.done, counts.stopping, counts.unchanged]
        .map(|jobs| (jobs > 0).then(|| counted(jobs, "job")));
    html! {
        @if action == Action::RunNow {
            @if let Some(jobs) = done {
                p.done { (jobs) " made due now." }
                p.faint { "A job still waits for a free worker, for earlier jobs with its ordering key, and for the end of a pause." }
                p.faint { "A job whose handler is in a sleep or another wait goes on waiting." }
            }
            @if let Some(jobs) = unchanged { p { (jobs) " unchanged: already due, running or ended." } }
        } @else {
            @if let Some(jobs) = done { p.done { (jobs) " cancelled." } }
            @if let Some(jobs) = stopping { p.done { (jobs) " told to stop. A running job stops within two seconds, unless it succeeds first." } }
            @if let Some(jobs) = unchanged { p { (jobs) " had already ended." } }
        }
    }
}

fn partial(counts: &Counts) -> Markup {
    html! {
        @if counts.partial { p.notice {
            "The list may have more: one action covers its start, and at most " (count(ALL.matches as u64)) " jobs. "
            code { "goqueue run-now" } ", " code { "goqueue cancel --name" } " and " code { "goqueue purge" } " take any number."
        } }
    }
}
