//! Handles the forms that are posted to the dashboard.

use std::collections::{BTreeMap, BTreeSet};

use goqueue_core::{Error, JobId, QueueName, Result, driver::Selection, select::Followed};
use maud::{Markup, html};

use crate::{
    dashboard::{Reply, RequestContext, invalid},
    link::{Params, link},
    pages::{changes, followed, groups, limits, parts::cell, steps},
    report::{advice, human::counted},
    selection, sent,
};

/// Does what a form asks for. `by` is the user who sent it, if the browser gave a name.
pub(crate) async fn run(cx: &RequestContext<'_>, form: &Params, by: Option<&str>) -> Result<Reply> {
    if form.has("batch") {
        return crate::pages::batches::change::run(cx, form, by).await;
    }

    let action = match form.get("retry") {
        Some(_) => "retry",
        None if form.has("run-now") => "run-now",
        None if form.has("stop-run") => "stop-run",
        None => form.get("action").unwrap_or_default(),
    };

    if let Some(name) = form.get("schedule") {
        return schedule(cx, name, action, by).await;
    }

    match action {
        "stop-run" => return stop_runs(cx, form, by).await,
        #[cfg(feature = "log")]
        "requeue-message" | "requeue-messages" | "delete-message" => {
            return crate::pages::log::letters::change(cx, form, action, by).await;
        }
        "signal" => return steps::send_signal(cx, form, by).await,
        "hold-group" | "resume-group" => return groups::change(cx, form, action, by).await,
        "hold-limit" | "resume-limit" => return limits::change(cx, form, action, by).await,
        "ask-retry-from" => return steps::ask_retry_from(cx, form).await,
        "retry-from" => return steps::retry_from(cx, form, by).await,
        "continue-workflows" | "cancel-workflows" | "rerun-workflows" => {
            return crate::pages::batches::repair::run(cx, form, action, by).await;
        }
        "run-again" => return crate::pages::finished::run_again(cx, form, by).await,
        _ => {}
    }

    if selection::is_button(action) {
        return selection::run(cx, form, action, by).await;
    }

    let queue = cx.queue();
    let name = QueueName::new(form.get("queue").unwrap_or_default())?;
    match action {
        "pause" => {
            let pause = queue.pause(name.as_str());
            match by {
                Some(by) => pause.by(by).await?,
                None => pause.await?,
            }
        }
        "resume" => queue.resume(name.as_str()).await?,
        // Only programs send this action. The buttons send `cancel-jobs`, which asks for
        // confirmation.
        "cancel" => {
            let id = form.get("id").unwrap_or_default().parse()?;
            queue.job(name.as_str(), id).cancel().await?;
        }
        "retry" | "delete" => return change_dead_letters(cx, form, &name, action, by).await,
        _ => return Err(unknown(action)),
    }

    tracing::info!(by, action, queue = %name, "queue changed in the dashboard");
    cx.shared.sampler.expire();
    Ok(Reply::Goto(cx.params.with(&[])))
}

async fn schedule(
    cx: &RequestContext<'_>,
    name: &str,
    action: &str,
    by: Option<&str>,
) -> Result<Reply> {
    let queue = cx.queue();
    match action {
        "run-schedule" => queue.run_schedule(name).await?,
        "pause-schedule" => queue.pause_schedule(name).await?,
        "resume-schedule" => queue.resume_schedule(name).await?,
        _ => return Err(unknown(action)),
    }

    tracing::info!(
        by,
        action,
        schedule = name,
        "schedule changed in the dashboard"
    );
    if action == "run-schedule" && !cx.wants_json {
        let content = html! { p.done { "The schedule " b { (cell(name)) } " is due now. A running worker enqueues its job." } };
        return Ok(page(cx, "Done", "", &content));
    }
    Ok(Reply::Goto(cx.params.with(&[])))
}

/// Stops the runs of the chosen jobs, so that they are retried.
async fn stop_runs(cx: &RequestContext<'_>, form: &Params, by: Option<&str>) -> Result<Reply> {
    let mut chosen = BTreeMap::<_, BTreeSet<_>>::new();
    for (queue, id) in selection::chosen(form, "stop-run")? {
        chosen.entry(queue).or_default().insert(id);
    }

    let mut stopping = 0;
    let mut unchanged = 0;
    for (queue, ids) in chosen {
        let all = ids.len() as u64;
        let changed = cx
            .queue()
            .jobs()
            .queue(queue.as_str())
            .ids(ids)
            .stop_runs()
            .await?;

        tracing::info!(by, action = "stop-run", %queue, changed, "runs stopped in the dashboard");
        stopping += changed;
        unchanged += all.saturating_sub(changed);
    }

    cx.shared.expire().await;

    if cx.wants_json {
        return Ok(Reply::json(
            &serde_json::json!({ "stopping": stopping, "unchanged": unchanged }),
        ));
    }

    let title = if stopping + unchanged == 0 {
        "Nothing is selected"
    } else {
        "Done"
    };
    Ok(page(
        cx,
        title,
        "goqueue stop-run QUEUE ID…",
        &html! {
            @if stopping > 0 {
                p.done { (counted(stopping, "run")) " told to stop." }
                p.faint { "A run stops within two seconds, and counts as a failed attempt. Its job is retried if it has attempts left." }
            }
            @if unchanged > 0 { p { (counted(unchanged, "job")) " unchanged: not running." } }
        },
    ))
}

/// Retries or deletes the selected dead letters.
async fn change_dead_letters(
    cx: &RequestContext<'_>,
    form: &Params,
    name: &QueueName,
    action: &str,
    by: Option<&str>,
) -> Result<Reply> {
    let ids: Result<Vec<JobId>> = match form.get("retry") {
        Some(id) => id.parse().map(|id| vec![id]),
        None => form.all("id").map(str::parse).collect(),
    };
    let mut ids = ids?;
    let chosen = ids.len() as u64;

    if chosen == 0 {
        return Ok(page(cx, "Nothing is selected", "", &html! {}));
    }
    if action == "delete" && form.get("confirmed").is_none() {
        let title = format!("Delete {}?", counted(chosen, "dead letter"));
        let which = Vec::from_iter(ids.iter().map(|id| (name.clone(), *id)));
        return Ok(confirm(cx, form, &title, &changes::named(cx, &which).await));
    }

    // A job that ran further steps after its failure is retried only after a separate confirmation.
    let mut set_aside = BTreeSet::new();
    let mut examined = Followed::default();
    if action == "retry" && !cx.wants_json {
        examined.advise_all(cx.queue(), name, &ids).await?;
        let failures = cx.queue().followed_failures(&ids).await?;
        set_aside.extend(failures.iter().map(|failure| (name.clone(), failure.job)));
        ids.retain(|id| !set_aside.contains(&(name.clone(), *id)));
    }

    let inspect = cx.queue().inspect()?;
    let which = Selection::Ids(ids);
    let changed = match action {
        "retry" => inspect.requeue_dead(name, which).await?,
        _ => inspect.delete_dead(name, which).await?,
    };

    tracing::info!(by, action, queue = %name, changed, "dead letters changed in the dashboard");
    cx.shared.expire().await;

    let advice = advice::still_open(cx.queue(), advice::of_retry(&examined)).await?;
    if !set_aside.is_empty() {
        let (title, question) = followed::question(cx, &set_aside).await?;
        let content = html! {
            @if changed > 0 { p.done { (counted(changed, "other job")) " run again." } }
            (followed::advice_after_retry(&advice))
            (question)
        };
        return Ok(page(cx, &title, followed::COMMAND, &content));
    }

    if changed < chosen {
        let title = format!("{} unchanged", counted(chosen - changed, "dead letter"));
        let why = html! {
            p { "A dead letter stays while another job has its unique key. Or it was gone already." }
            (followed::advice_after_retry(&advice))
        };
        return Ok(page(cx, &title, "", &why));
    }

    if !advice.is_empty() {
        return Ok(retried(cx, changed, &advice));
    }

    // The page of a deleted job would be empty.
    Ok(Reply::Goto(match action {
        "retry" => cx.params.with(&[]),
        _ => link(&[("queue", name.as_str()), ("state", "dead")]),
    }))
}

/// Shows the outcome of a retry that is not enough by itself.
pub(crate) fn retried(cx: &RequestContext<'_>, jobs: u64, advice: &[advice::Advice]) -> Reply {
    let content = html! {
        p.done { (counted(jobs, "job")) " run again." }
        (followed::advice_after_retry(advice))
    };
    page(cx, "Another retry is needed", "", &content)
}

fn unknown(action: &str) -> Error {
    invalid("action", Some(action), "one of the buttons")
}

/// Shows the outcome of an action, with a link back.
pub(crate) fn page(cx: &RequestContext<'_>, title: &str, command: &str, content: &Markup) -> Reply {
    let content = html! { (content) p { a href=(cx.params.with(&[])) { "Back" } } };
    cx.page(title, command, &content)
}

/// Asks before deleting. The question is a page of its own, so that no refresh can change or remove
/// it.
fn confirm(cx: &RequestContext<'_>, form: &Params, title: &str, jobs: &Markup) -> Reply {
    let queue = form.get("queue").unwrap_or_default();
    let content = html! {
        (jobs)
        p { "This cannot be undone. To save the dead letters of the queue first, run:" }
        pre { "goqueue dead list " (queue) " --limit 1000000 --json > dead-letters.json" }
        div.actions {
            form method="post" {
                (sent::new_id())
                @for (name, value) in form.pairs().filter(|(name, _)| !["action", sent::ID].contains(name)) {
                    input type="hidden" name=(name) value=(value);
                }
                input type="hidden" name="confirmed" value="yes";
                button.bad name="action" value="delete" { "Delete" }
            }
            a href=(cx.params.with(&[])) { "Cancel" }
        }
    };
    cx.page(title, "", &content)
}
