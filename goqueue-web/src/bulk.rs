//! Retries or deletes many dead letters. Each request does one step and returns a page with the form of the next one,
//! so the action can be stopped, repeated and continued.
//!
//! The server keeps no state, so an action also survives its restart. The form has the time at which it was made, which
//! leaves out the jobs that die later.

use goqueue_core::{
    JobId, QueueName, Result,
    driver::{PageRequest, Selection},
};
use maud::html;

use crate::{
    causes::{CauseKey, PageSize},
    change::{confirm, page},
    dashboard::{Reply, RequestContext, invalid},
    link::Params,
    pages::batches::change::is_member,
    report::{
        can_page,
        human::{count, counted, plain},
    },
};

/// How many dead letters one request changes, so that it is short.
const STEP: usize = 500;
/// The number that one call reads from backends that scan all dead letters each time.
const UNPAGED: usize = 10_000;

/// Where the next step continues: a queue, and the cursor of its next page.
type Next = Option<(String, Option<String>)>;

/// Does one step for all dead letters of a queue, one cause or some batches. Leaves out those that died after the
/// first form was made.
pub(crate) async fn run(
    cx: &RequestContext<'_>,
    form: &Params,
    action: &str,
    by: Option<&str>,
) -> Result<Reply> {
    let before = form.get("before").and_then(|before| before.parse().ok());
    let before: u64 = before.ok_or_else(|| invalid("before", form.get("before"), "a time"))?;
    let (cause, only) = (form.cause(), form.get("queue"));
    if cause.is_none() && only.is_none() && form.get("member_of").is_none() {
        return Err(invalid("queue", None, "the name of a queue"));
    }
    if let (None, Some(error)) = (only, &cx.sample.stats.error) {
        // It is unknown which queues have some.
        return Ok(page(
            cx,
            "The backend is unavailable",
            "",
            &html! { p { (plain(error)) } },
        ));
    }
    let queues = cx.queues_with_dead_letters();
    if action == "delete-all" && form.get("confirmed").is_none() {
        let title = match &cause {
            None => {
                let all = queues.get(only.unwrap_or_default()).copied();
                format!(
                    "Delete {}?",
                    counted(all.unwrap_or_default(), "dead letter")
                )
            }
            Some(cause) => {
                let causes = cx.shared.causes(&cx.sample).await;
                let known = causes.count(cause, only);
                let least = if causes.read < causes.all {
                    "at least "
                } else {
                    ""
                };
                format!("Delete {least}{}?", counted(known, "dead letter"))
            }
        };
        return Ok(confirm(cx, form, action, &title));
    }
    // Queues are handled by name, so that any step can be repeated.
    let at = form.get("at").unwrap_or_default();
    let mut names: Vec<&str> = match only {
        Some(queue) => vec![queue],
        None => queues.into_keys().collect(),
    };
    names.retain(|name| *name >= at);
    let mut done: u64 = form
        .get("done")
        .and_then(|done| done.parse().ok())
        .unwrap_or(0);
    let mut next = None;
    if let Some(first) = names.first() {
        // The queue of the cursor may have become empty.
        let after = form.get("after").filter(|_| *first == at);
        let name = QueueName::new(first)?;
        let step = step(cx, &name, after, (action, by), form, before).await?;
        done += step.changed;
        next = match (step.next, names.get(1)) {
            (Some(after), _) => Some((name.to_string(), after)),
            (None, Some(next)) => Some(((*next).to_owned(), None)),
            (None, None) => None,
        };
    }
    cx.shared.expire().await;
    Ok(progress(cx, form, action, done, &next))
}

/// What one step did.
struct Step {
    changed: u64,
    /// The cursor of the next page, if there is one.
    next: Option<Option<String>>,
}

async fn step(
    cx: &RequestContext<'_>,
    name: &QueueName,
    after: Option<&str>,
    (action, by): (&str, Option<&str>),
    form: &Params,
    before: u64,
) -> Result<Step> {
    let (cause, batches) = (form.cause(), form.get("member_of"));
    let inspect = cx.queue().inspect()?;
    let can_page = can_page(cx.queue());
    let (mut read, mut size) = (0, PageSize::new());
    let mut step = Step {
        changed: 0,
        next: Some(after.map(String::from)),
    };
    while read < STEP
        && let Some(after) = step.next.take()
    {
        let limit = if can_page {
            size.within(STEP - read)
        } else {
            UNPAGED
        };
        let page = inspect
            .dead_letters(name, PageRequest { limit, after })
            .await?;
        read += page.items.len();
        size.adapt(page.items.iter().map(|letter| letter.body.len()));
        let chosen = page.items.iter().filter(|letter| {
            let has_cause = cause
                .as_ref()
                .is_none_or(|cause| CauseKey::of(letter) == *cause);
            letter.died_at <= before
                && has_cause
                && batches.is_none_or(|ids| is_member(&letter.body, ids))
        });
        let ids: Vec<JobId> = chosen.map(|letter| letter.id).collect();
        let changed = match (ids.is_empty(), action) {
            (true, _) => 0,
            (_, "retry-all") => match inspect.requeue_dead(name, Selection::Ids(ids)).await {
                // These stay, and later pages may have others.
                Err(goqueue_core::Error::CancelledBatch(_)) => 0,
                requeued => requeued?,
            },
            _ => inspect.delete_dead(name, Selection::Ids(ids)).await?,
        };
        if changed > 0 {
            tracing::info!(by, action, queue = %name, changed, "dead letters changed in the dashboard");
        }
        step.changed += changed;
        step.next = match can_page {
            true => page.next.map(Some),
            // Each call lists as many as fit into memory, in no order. So start again until none is left.
            false => (changed > 0).then_some(None),
        };
        if !can_page {
            break;
        }
    }
    Ok(step)
}

/// Shows how far an action is, with the form of its next step. A script sends it; without one, a person does.
fn progress(cx: &RequestContext<'_>, form: &Params, action: &str, done: u64, next: &Next) -> Reply {
    let (verb, command) = match action {
        "retry-all" => ("run again", "retry"),
        _ => ("deleted", "delete"),
    };
    let queue = form.get("queue").unwrap_or("QUEUE");
    let command = match form.has("member_of") {
        // The command cannot select the jobs of a batch.
        true => String::new(),
        false => format!("goqueue dead {command} {queue} --all"),
    };
    let Some((at, after)) = next else {
        let note = html! {
            p.done { (counted(done, "job")) " " (verb) "." }
            @if action == "retry-all" {
                p.faint {
                    "A dead letter stays while another job has its unique key, or if it died after the page with "
                    "the button was loaded."
                }
            }
        };
        return page(cx, "Done", &command, &note);
    };
    let content = html! {
        p { (count(done)) " " (verb) " so far." }
        div.actions {
            form method="post" data-next {
                @for name in ["name", "error", "member_of", "queue", "before", "confirmed"] {
                    @if form.has(name) {
                        input type="hidden" name=(name) value=(form.get(name).unwrap_or_default());
                    }
                }
                input type="hidden" name="at" value=(at);
                input type="hidden" name="after" value=(after.as_deref().unwrap_or_default());
                input type="hidden" name="done" value=(done);
                input type="hidden" name="action" value=(action);
                button { "Continue" }
            }
            a #stop href=(cx.params.with(&[])) { "Stop" }
        }
    };
    cx.page("Working", &command, &content)
}
