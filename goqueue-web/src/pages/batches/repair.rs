//! Reruns, continues or cancels all workflows of a filtered list.
//!
//! The question gives the repair a key, which each further step sends again. So a step can be repeated
//! or sent to another server, and changes no workflow twice.

use std::time::Duration;

use goqueue_core::{JobId, Result};
use maud::{Markup, html};
use tokio::time::Instant;

use super::conditions;
use crate::{
    change::page,
    dashboard::{Reply, RequestContext, invalid},
    link::Params,
    pages::parts::{button, cell, count, meter},
    report::{human::counted, repair::RepairOutcome, select::quoted},
    sent,
};

/// For how long one request begins further changes.
const STEP_TIME: Duration = Duration::from_secs(2);
/// How many names of jobs the question lists.
const LISTED: usize = 12;

/// Shows the buttons below a filtered list.
pub(super) fn buttons() -> Markup {
    html! { div.actions {
        (button("Continue all matches", "continue-workflows", &[]))
        (button("Cancel all matches", "cancel-workflows", &[]))
        form.actions method="post" {
            (sent::new_id())
            input name="from" required aria-label="Name of a job" placeholder="name of a job";
            button name="action" value="rerun-workflows" { "Rerun all from this job" }
        }
    } }
}

/// One request of a repair.
struct Step<'a> {
    form: &'a Params,
    action: &'a str,
    /// The first word of its button, and its past form.
    verb: [&'static str; 2],
    key: String,
    as_of: u64,
}

pub(crate) async fn run(
    cx: &RequestContext<'_>,
    form: &Params,
    action: &str,
    by: Option<&str>,
) -> Result<Reply> {
    let conditions = conditions(&cx.params)?;
    let workflows = conditions.select(cx.queue());
    let from = form.typed("from");
    let (repair, verb) = match (action, from) {
        ("continue-workflows", _) => (workflows.retry(), ["Continue", "continued"]),
        ("cancel-workflows", _) => (workflows.cancel(), ["Cancel", "cancelled"]),
        (_, Some(job)) => (workflows.rerun_from(job), ["Rerun", "run again"]),
        (_, None) => return Err(invalid("job", None, "the name of a job of the workflows")),
    };

    let number = |name| form.get(name).and_then(|text| text.parse::<u64>().ok());
    let step = Step {
        form,
        action,
        verb,
        key: form
            .get("key")
            .map_or_else(|| JobId::new().to_string(), String::from),
        as_of: number("as_of").unwrap_or(cx.now),
    };
    let mut plan = repair.key(&step.key).as_of(step.as_of).plan().await?;

    let mut command = format!("goqueue workflow {}", verb[0].to_lowercase());
    command.extend(from.map(|job| format!(" --from {}", quoted(job))));
    command += &conditions.arguments();

    // More workflows may match by now than the question has named. It is then asked again.
    let planned = RepairOutcome::from(plan.report());
    if planned.left > number("left").unwrap_or_default() {
        let (title, content) = step.question(cx, &planned);
        return Ok(cx.page(&title, &command, &content));
    }

    let began = Instant::now();
    while plan.step().await? && began.elapsed() < STEP_TIME {}
    cx.shared.expire().await;

    let mut outcome = RepairOutcome::from(plan.report());
    let changed = outcome.done;
    tracing::info!(by, action, changed, "workflows changed in the dashboard");
    outcome.done += number("done").unwrap_or_default();

    if outcome.left == 0 {
        let title = if outcome.done + outcome.done_before == 0 {
            "Nothing was changed"
        } else {
            "Done"
        };
        return Ok(page(cx, title, &command, &step.report(&outcome)));
    }

    let all = outcome.done + outcome.left;
    let content = html! {
        (meter(outcome.done, all, &counted(all, "workflow")))
        div.actions {
            form method="post" data-next { (step.fields(outcome.done, planned.left)) button { "Continue" } }
            a #stop href=(cx.params.with(&[])) { "Stop" }
        }
    };
    Ok(cx.page("Working", &command, &content))
}

impl Step<'_> {
    fn question(&self, cx: &RequestContext<'_>, planned: &RepairOutcome) -> (String, Markup) {
        let label = format!("{} {}", self.verb[0], counted(planned.left, "workflow"));
        let destroys = self.action == "cancel-workflows";
        let effect = match self.action {
            "cancel-workflows" => "These jobs are cancelled. This cannot be undone.",
            "continue-workflows" => {
                "These dead jobs run again, and the jobs that wait for them follow."
            }
            _ => "These jobs run again, and so do the callbacks. Their outputs are replaced.",
        };
        let done = self.form.get("done").and_then(|done| done.parse().ok());

        let content = html! {
            p.lead { (effect) }
            table.selected {
                @for (at, jobs) in planned.jobs.iter().take(LISTED).enumerate() {
                    tr.first[at == 0] { th { @if at == 0 { "jobs" } } td { (cell(&jobs.name)) } td.number { (count(jobs.count)) } }
                }
                @if planned.jobs.len() > LISTED { tr { th {} td.faint { "and rarer ones" } td {} } }
            }
            (unchanged(planned))
            div.actions {
                form method="post" {
                    (self.fields(done.unwrap_or_default(), planned.left))
                    button.bad[destroys].primary[!destroys] { (label) }
                }
                a href=(cx.params.with(&[])) { "Back" }
            }
        };
        (format!("{label}?"), content)
    }

    fn report(&self, outcome: &RepairOutcome) -> Markup {
        // A step that is sent again finds the workflows that it has changed before.
        let done = outcome.done.max(outcome.done_before);
        html! {
            @if done > 0 { p.done { (counted(done, "workflow")) " " (self.verb[1]) "." } }
            @if done + outcome.matched == 0 { p { "No workflow matches." } }
            (unchanged(outcome))
        }
    }

    /// Returns the fields of the next step, which may change up to `left` workflows.
    fn fields(&self, done: u64, left: u64) -> Markup {
        html! {
            (sent::new_id())
            input type="hidden" name="action" value=(self.action);
            input type="hidden" name="from" value=[self.form.typed("from")];
            input type="hidden" name="key" value=(self.key);
            input type="hidden" name="as_of" value=(self.as_of);
            input type="hidden" name="done" value=(done);
            input type="hidden" name="left" value=(left);
        }
    }
}

fn unchanged(outcome: &RepairOutcome) -> Markup {
    html! { @for one in &outcome.unchanged {
        p { (one.sentence()) "." }
    } }
}
