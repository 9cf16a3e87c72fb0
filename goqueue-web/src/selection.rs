//! Changes many jobs. Each request does one step, and returns a page with the form of the next one.
//!
//! The form has the position of the change, with the ids that are left. So an action can be stopped
//! and continued, and survives a restart of the server.

use std::{collections::BTreeSet, time::Duration};

use goqueue_core::{
    Error, JobId, QueueName, Result,
    select::{Action, Change, OnFollowed, SelectedJob, State},
};
use maud::{Markup, html};
use serde_json::json;
use tokio::time::Instant;

use crate::{
    change::page,
    dashboard::{Reply, RequestContext, invalid},
    filter::{Filter, has_cause},
    link::Params,
    pages::{batches::change::is_member, changes, followed},
    report::{
        advice::{self, Advice},
        human::plain,
    },
    select::noun,
};

/// How many jobs one request changes and reads, and for how long it starts calls.
const STEP: u64 = 1_000;
const STEP_CHECKED: u64 = 100_000;
const STEP_TIME: Duration = Duration::from_secs(1);
/// The confirmation is requested as soon as this many jobs are chosen, since their ids have to fit
/// into a form.
pub(crate) const MAX_CHOSEN: u64 = 10_000;
/// The most dead letters that one retry asks about. Further ones stay dead too, and a later retry
/// asks about them.
const MAX_SET_ASIDE: usize = 1_000;
/// The fields that say which jobs an action is for. Each step repeats them.
const SCOPE: [&str; 6] = ["queue", "state", "name", "error", "member_of", "shown"];

/// The buttons, each with its action and whether that is for all jobs of a list.
const BUTTONS: [(&str, Action, bool); 7] = [
    ("run-now", Action::RunNow, false),
    ("cancel-jobs", Action::Cancel, false),
    (followed::RETRY, Action::Retry, false),
    ("run-now-all", Action::RunNow, true),
    ("cancel-all", Action::Cancel, true),
    ("retry-all", Action::Retry, true),
    ("delete-all", Action::Delete, true),
];

pub(crate) fn is_button(name: &str) -> bool {
    BUTTONS.iter().any(|(known, ..)| *known == name)
}

/// An action between two steps.
pub(crate) struct Run<'a> {
    form: &'a Params,
    button: &'a str,
    filter: Filter<'a>,
    queue: Option<QueueName>,
    is_confirmed: bool,
    /// The job, if the action is for one.
    single: Option<(QueueName, JobId)>,
    pub(crate) action: Action,
    /// Whether a free text selects the jobs.
    pub(crate) is_by_text: bool,
    pub(crate) change: Change,
    /// The jobs that the free text finds only as a part of a word.
    pub(crate) left_out: u64,
    /// Whether the list has more jobs than the action is for.
    pub(crate) is_partial: bool,
    /// The dead letters that were not retried, since they have run further steps after their
    /// failure.
    set_aside: BTreeSet<(QueueName, JobId)>,
    /// What else to do about the first dead letters for which this retry is not enough.
    advice: Vec<Advice>,
}

/// Does one step of the action of a button.
pub(crate) async fn run(
    cx: &RequestContext<'_>,
    form: &Params,
    button: &str,
    by: Option<&str>,
) -> Result<Reply> {
    let mut run = Run::resume(cx, form, button).await?;
    let mut error = run.step(by).await.err();

    let found = std::mem::take(&mut run.change.details.followed.found);
    let room = MAX_SET_ASIDE.saturating_sub(run.set_aside.len());
    run.set_aside.extend(found.into_keys().take(room));

    run.advice
        .extend(advice::of_retry(&run.change.details.followed));
    // An error here must not cost the form with which the action continues.
    if let Ok(open) = advice::still_open(cx.queue(), run.advice.clone()).await {
        run.advice = open;
    }
    run.advice.truncate(followed::LISTED);

    if run.is_confirmed {
        cx.shared.expire().await;
    }

    // After other errors, the page has the form to continue with.
    if let Some(error) = error.take_if(|error| {
        cx.wants_json || matches!(error, Error::Unsupported { .. } | Error::Invalid { .. })
    }) {
        return Err(error);
    }

    let change = &run.change;
    if cx.wants_json {
        let mut counts = json!(change.changed());
        counts["partial"] = (run.is_partial || change.is_searching()).into();
        let jobs = Vec::from_iter(change.chosen().iter().map(field_of));
        return Ok(Reply::json(&json!({ "counts": counts, "jobs": jobs })));
    }

    let command = run.command();
    if change.is_done() || (run.must_ask() && change.left() == 0) {
        let (title, content) = changes::end(&run);
        let content = html! { (content) (followed::advice_after_retry(&run.advice)) };
        if !run.set_aside.is_empty() {
            let (title, question) = followed::question(cx, &run.set_aside).await?;
            let content = html! { (content) (question) };
            return Ok(page(cx, &title, followed::COMMAND, &content));
        }
        return Ok(page(cx, title, &command, &content));
    }

    if error.is_none() && run.must_ask() {
        let (title, content) = changes::question(cx, &run, &run.fields(true));
        let named = changes::named(cx, run.single.as_slice()).await;
        let content = html! { (named) (content) };
        return Ok(cx.page(&title, &command, &content));
    }

    let content = html! {
        @if let Some(error) = &error { p.notice { (plain(&error.to_string())) } }
        (changes::progress(&run, run.is_confirmed))
        div.actions {
            form method="post" data-next[error.is_none()] { (run.fields(run.is_confirmed)) button { "Continue" } }
            a #stop href=(cx.params.with(&[])) { "Stop" }
        }
    };
    let title = match (&error, run.is_confirmed) {
        (Some(_), _) => "Interrupted",
        (None, true) => "Working",
        (None, false) => "Searching",
    };
    Ok(cx.page(title, &command, &content))
}

/// Reads the chosen jobs. Each field is a queue and ids, separated by spaces. `row_button` is the
/// name of the button in each row.
pub(crate) fn chosen(form: &Params, row_button: &str) -> Result<Vec<(QueueName, JobId)>> {
    // The button of a row ignores the checkboxes.
    let name = if form.has(row_button) {
        row_button
    } else {
        "jobs"
    };
    jobs_in(form, name)
}

fn jobs_in(form: &Params, name: &str) -> Result<Vec<(QueueName, JobId)>> {
    let mut jobs = Vec::new();
    for field in form.all(name) {
        let parts = field.split_once(' ');
        let (queue, ids) =
            parts.ok_or_else(|| invalid("jobs", Some(field), "a queue and job ids"))?;
        let queue = QueueName::new(queue)?;
        for id in ids.split(' ') {
            jobs.push((queue.clone(), id.parse()?));
        }
    }

    Ok(jobs)
}

fn field_of((queue, ids): (&QueueName, &BTreeSet<JobId>)) -> String {
    let ids = ids.iter().map(JobId::to_string);
    ids.fold(queue.to_string(), |text, id| text + " " + &id)
}

impl<'a> Run<'a> {
    async fn resume(cx: &'a RequestContext<'a>, form: &'a Params, button: &'a str) -> Result<Self> {
        let known = BUTTONS.iter().find(|(known, ..)| *known == button);
        let (_, action, is_all) = known
            .cloned()
            .ok_or_else(|| invalid("action", Some(button), "one of the buttons"))?;

        let queue = form
            .get("queue")
            .or(cx.params.get("queue"))
            .or(cx.params.typed("in"));
        let filter = Filter::new(cx)?;
        let queue = queue.map(QueueName::new).transpose()?;

        let is_of_dead = matches!(action, Action::Retry | Action::Delete);
        let is_narrowed = queue.is_some() || form.has("error") || form.has("member_of");
        if is_all
            && !is_narrowed
            && !Filter::is_in(&cx.params)
            && (is_of_dead || !form.has("state"))
        {
            return Err(invalid(
                "queue",
                None,
                "the name of a queue, or a condition",
            ));
        }

        let has_begun = form.has("checked");
        let state = form
            .get("state")
            .filter(|_| is_all && !is_of_dead)
            .map(str::parse::<State>);
        let jobs = filter.selection(queue.as_ref());
        let change = state
            .transpose()?
            .into_iter()
            .fold(jobs, |jobs, state| jobs.state(state))
            .change(action.clone());

        let mut change = match form.get("at") {
            Some(position) => change.after(position)?,
            None if !is_all || has_begun => change.of_ids(chosen(form, "run-now")?),
            None if is_of_dead => {
                // The time at which the page with the button was made.
                let before = form.get("before").and_then(|before| before.parse().ok());
                change.began_at(
                    before.ok_or_else(|| invalid("before", form.get("before"), "a time"))?,
                )
            }
            None => change,
        };

        let single = change.chosen().pop_first().filter(|_| change.left() == 1);
        let single = single.and_then(|(queue, ids)| Some((queue, *ids.first()?)));

        let number = |name| {
            form.get(name)
                .and_then(|text| text.parse::<u32>().ok())
                .map_or(0, u64::from)
        };
        let details = &mut change.details;
        details.most = MAX_CHOSEN as usize;
        details.is_of_page = true;
        details.is_narrowed |= !is_all
            || filter.search.is_some()
            || filter.cause.is_some()
            || filter.worker.is_some()
            || form.has("error")
            || form.has("member_of");
        if action == Action::Retry && button != followed::RETRY && !cx.wants_json {
            details.followed.handling = OnFollowed::SetAside;
        }

        details.checked = number("checked");
        details.changed.done = number("done");
        details.changed.stopping = number("stopping");
        details.changed.unchanged = number("unchanged");
        if let Some(summary) = form.get("summary") {
            details.summary = serde_json::from_str(summary).unwrap_or_default();
        }

        let is_confirmed = match action {
            Action::RunNow if !is_all => true,
            // `is_as_shown` decides once the jobs are counted.
            _ if form.has("shown") && !form.has("confirmed") => false,
            // The button of a problem is for whichever jobs have its cause.
            Action::RunNow if form.has("error") && form.get("state") == Some("retrying") => true,
            // A retry destroys nothing, so it needs a confirmation only if a filter has selected
            // the jobs.
            Action::Retry if filter.exact.is_empty() && filter.search.is_none() => true,
            _ => form.get("confirmed").is_some() && (!is_all || is_of_dead || has_begun),
        };

        Ok(Self {
            form,
            button,
            is_by_text: is_all && filter.search.is_some(),
            filter,
            queue,
            is_confirmed,
            single,
            action,
            change,
            left_out: number("left_out"),
            is_partial: form.has("partial"),
            set_aside: jobs_in(form, "aside")?.into_iter().collect(),
            advice: serde_json::from_str(form.get("advice").unwrap_or_default())
                .unwrap_or_default(),
        })
    }

    fn must_ask(&self) -> bool {
        !self.is_confirmed && !self.change.is_choosing()
    }

    /// Returns whether the button has stood beside a number that covers all jobs that it changes. A
    /// question would then add nothing. A page reads only a part of a long list, so there may be more.
    fn is_as_shown(&self) -> bool {
        let shown = self.form.get("shown").and_then(|shown| shown.parse().ok());
        let has_more = self.change.is_searching() || self.change.tag_in_workflows().is_some();
        shown.is_some_and(|shown| self.change.left() <= shown && !has_more)
    }

    async fn step(&mut self, by: Option<&str>) -> Result<()> {
        let started = Instant::now();
        let checked = self.change.checked();
        let mut changed = 0;

        while changed < STEP
            && self.change.checked() - checked < STEP_CHECKED
            && started.elapsed() < STEP_TIME
            && !self.must_ask()
            && !self.change.is_done()
        {
            let left = self.change.left();
            let before = self.change.changed();
            let queue = self.change.next_queue().cloned();
            self.one_step().await?;
            self.is_confirmed |= self.must_ask() && self.is_as_shown();

            // A later search would find the jobs that have failed again, and use up their attempts.
            if self.action == Action::RunNow
                && !self.change.is_choosing()
                && self.change.is_searching()
            {
                self.change.end_search();
                self.is_partial = true;
            }

            changed += left.saturating_sub(self.change.left());
            let after = self.change.changed();
            let jobs = after.done + after.stopping - before.done - before.stopping;
            if let Some(queue) = queue.filter(|_| jobs > 0) {
                tracing::info!(by, action = self.button, %queue, changed = jobs, "{}s changed in the dashboard", noun(&self.action));
            }
        }

        Ok(())
    }

    async fn one_step(&mut self) -> Result<()> {
        let cause = self.form.cause();
        let batch = self.form.get("member_of");
        // A cancellation reads each list twice, and only the first read counts towards `left_out`.
        let counts = !self.change.reads_page_again();
        let filter = &self.filter;
        let left_out = &mut self.left_out;
        let mut is_meant = |job: &SelectedJob| {
            let is_meant = cause.as_ref().is_none_or(|cause| has_cause(job, cause))
                && batch.is_none_or(|id| is_member(job.body(), id))
                && filter.selects(job);
            *left_out +=
                u64::from(counts && !is_meant && filter.search.is_some() && filter.finds(job));
            is_meant
        };

        self.change.step_with(&mut is_meant).await.map(drop)
    }

    /// The fields of the form of the next step.
    fn fields(&self, is_confirmed: bool) -> Markup {
        let change = &self.change;
        let counts = self.change.changed();
        let mut summary = change.details.summary.clone();
        summary.keep(if is_confirmed { 0 } else { 200 });
        let numbers = [
            ("done", counts.done),
            ("stopping", counts.stopping),
            ("unchanged", counts.unchanged),
            ("checked", change.checked()),
            ("left_out", self.left_out),
        ];

        html! {
            input type="hidden" name="action" value=(self.button);
            (crate::sent::new_id())
            @if is_confirmed { input type="hidden" name="confirmed" value="yes"; }
            @for name in SCOPE { @if self.form.has(name) {
                input type="hidden" name=(name) value=(self.form.get(name).unwrap_or_default());
            } }
            @if let Some(at) = change.position() { input type="hidden" name="at" value=(at); }
            @for (name, value) in numbers { input type="hidden" name=(name) value=(value); }
            input type="hidden" name="summary" value=(json!(summary).to_string());
            @for (queue, id) in &self.set_aside { input type="hidden" name="aside" value=(format!("{queue} {id}")); }
            @if !self.advice.is_empty() { input type="hidden" name="advice" value=(json!(self.advice).to_string()); }
            @if self.is_partial { input type="hidden" name="partial" value="yes"; }
        }
    }

    /// Returns the command that does the same, or nothing if it cannot select these jobs.
    fn command(&self) -> String {
        let name = match self.action {
            Action::Cancel => "cancel",
            Action::RunNow => "run-now",
            Action::Retry => "dead retry",
            Action::Delete => "dead delete",
            Action::MoveToQueue(_) | Action::MoveToPriority(_) => "reassign",
        };

        if !self.button.ends_with("-all") {
            let one = self
                .single
                .as_ref()
                .map(|(queue, id)| format!("{queue} {id}"));
            return format!("goqueue {name} {}", one.as_deref().unwrap_or("QUEUE ID…"));
        }

        let can_select = !self.form.has("error") && !self.form.has("member_of");
        let Some(conditions) = self.filter.arguments().filter(|_| can_select) else {
            return String::new();
        };

        let which = match (&self.action, self.form.get("state")) {
            (Action::Cancel, Some(state)) => format!(" --state {}", plain(state)),
            (Action::RunNow, Some("retrying")) => " --retries".into(),
            (Action::Cancel, None) if conditions.is_empty() => " --state live".into(),
            _ if conditions.is_empty() => " --all".into(),
            _ => String::new(),
        };
        let queue = self
            .queue
            .as_ref()
            .map_or("--all-queues", QueueName::as_str);
        format!("goqueue {name} {queue}{which}{conditions}")
    }
}
