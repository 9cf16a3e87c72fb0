//! The redacted steps and waits of a job, and the forms that send a signal or retry from a step.

use goqueue_core::{JobId, QueueName, Result, job::reserved, select::Followed};
use maud::{Markup, html};
use serde_json::value::RawValue;

use super::parts::{button, cell, mark};
use crate::{
    change::{page, retried},
    dashboard::{Reply, RequestContext, invalid},
    link::{Params, link},
    report::{
        advice,
        human::{counted, plain},
        steps::Step,
    },
    secrets::{hide_json, hide_text},
};

/// Returns the steps of a job as they may be shown.
pub(super) async fn read(cx: &RequestContext<'_>, job: JobId) -> Result<Vec<Step>> {
    let steps = cx.queue().steps(job).await?;
    Ok(redacted(cx, steps.into_iter().map(Step::from).collect()))
}

pub(super) fn redacted(cx: &RequestContext<'_>, mut steps: Vec<Step>) -> Vec<Step> {
    for step in &mut steps {
        // The value is redacted as a field with the step's name, since a step called `token` may
        // return a bare token.
        let hide = |value: Box<RawValue>| {
            if cx.hides_payloads() {
                return RawValue::from_string(cx.shown_json(value.get())).ok();
            }

            let name = serde_json::Value::from(&*step.name);
            let hidden = hide_json(&format!("{{{name}:{value}}}"));
            let fields: std::collections::BTreeMap<String, Box<RawValue>> =
                serde_json::from_str(&hidden).ok()?;
            fields.into_values().next()
        };

        step.value = step.value.take().and_then(hide);
        step.error = step.error.take().map(|error| hide_text(&error).into());
    }

    steps
}

fn table(steps: &[Step]) -> Markup {
    html! { @if !steps.is_empty() {
        h2 { "Steps" }
        div.scroll { table.stack {
            tr { th { "Name" } th { "State" } th { "Result" } }
            @for step in steps {
                @let look = match step.state { "done" => "succeeded", "waiting" => "waiting", "timed out" | "dropped" => "skipped", _ => "dead" };
                tr {
                    td.text.name { (plain(&step.name)) }
                    td { span.state.(look) { (mark(look)) " " (step.state) } }
                    td.text { @match &step.child {
                        Some(child) => a href=(link(&[("queue", &child.queue), ("job", &child.id)])) { (cell(&step.detail())) },
                        None => (cell(&step.detail())),
                    } }
                }
            }
        } }
    } }
}

/// Offers to send each signal that the job waits for.
pub(super) fn signal_forms(cx: &RequestContext<'_>, steps: &[Step]) -> Markup {
    let waiting = steps
        .iter()
        .filter(|step| step.is_waiting() && cx.can_change);
    let keys = waiting.filter_map(|step| step.signal.as_ref());

    html! { @for key in keys.filter(|key| reserved::check_signal(key).is_ok()) {
        form.actions method="post" {
            (crate::sent::new_id())
            input type="hidden" name="signal" value=(key);
            label { "Value of " code { (plain(key)) } " as JSON " input name="value" required; }
            button.primary name="action" value="signal" { "Send signal" }
        }
    } }
}

pub(crate) async fn send_signal(
    cx: &RequestContext<'_>,
    form: &Params,
    by: Option<&str>,
) -> Result<Reply> {
    let key = form.get("signal").unwrap_or_default();
    let json = form.get("value");
    reserved::check_signal(key)?;
    let value = serde_json::from_str::<&RawValue>(json.unwrap_or_default());
    let value = value.map_err(|_| invalid("value", json, "JSON, such as `true` or `\"text\"`"))?;

    if !cx.queue().signal(key, value).await? {
        let why = html! { p { "The key has a value already, and the first one wins." } };
        return Ok(page(cx, "Signal unchanged", "", &why));
    }

    tracing::info!(by, key, "signal sent in the dashboard");
    Ok(Reply::Goto(cx.params.with(&[])))
}

/// Lists the steps that a retry from one of them would repeat.
pub(crate) async fn ask_retry_from(cx: &RequestContext<'_>, form: &Params) -> Result<Reply> {
    let fields = ["queue", "id", "step"].map(|name| (name, form.get(name).unwrap_or_default()));
    let [(_, queue), (_, id), (_, step)] = fields;
    let queue = QueueName::new(queue)?;
    let job = id.parse::<JobId>()?;

    let names = Vec::from_iter(
        cx.queue()
            .steps_from(job, step)
            .await?
            .into_iter()
            .map(|step| step.name),
    );
    let mut steps = read(cx, job).await?;
    steps.retain(|step| names.contains(&step.name));

    let content = html! {
        p.lead { "These steps run again, with their effects, and each call gets a new child. A plain retry repeats only what has failed." }
        (table(&steps))
        div.actions { (button("Run them again", "retry-from", &fields)) }
    };
    let command = format!("goqueue dead retry {queue} {job} --from-step STEP");
    Ok(page(
        cx,
        &format!("Repeat {}?", counted(steps.len() as u64, "step")),
        &command,
        &content,
    ))
}

pub(crate) async fn retry_from(
    cx: &RequestContext<'_>,
    form: &Params,
    by: Option<&str>,
) -> Result<Reply> {
    let field = |name| form.get(name).unwrap_or_default();
    let queue = QueueName::new(field("queue"))?;
    let id = field("id").parse()?;
    let step = field("step");

    let mut examined = Followed::default();
    if !cx.wants_json {
        examined.advise_all(cx.queue(), &queue, &[id]).await?;
    }

    if !cx.queue().retry_from(queue.as_str(), id, step).await? {
        let why = html! { p { "A dead letter stays while another job has its unique key. Or it was gone already." } };
        return Ok(page(cx, "1 dead letter unchanged", "", &why));
    }

    tracing::info!(by, %queue, job = %id, step, "dead letter retried from a step in the dashboard");
    cx.shared.expire().await;

    let ancestors = advice::on_ancestors(&examined);
    if !ancestors.is_empty() {
        return Ok(retried(cx, 1, &ancestors));
    }
    Ok(Reply::Goto(cx.params.with(&[])))
}
