//! `goqueue pause`, `resume` and `cancel`.

use std::time::Duration;

use goqueue::{
    QueueName,
    select::{Action, State},
    state::Cancelled,
};
use tokio::time::timeout;

use super::select::Run;
use crate::{
    args::control::{Cancel, Pause, Resume},
    backend::{Backend, Guess},
    confirm::confirm,
    failure::{Failure, Result},
    output::{
        self,
        human::{age, plain},
    },
};

/// How long a cancellation by name looks for a first match.
const SEARCH_TIME: Duration = Duration::from_secs(2);

pub(super) async fn pause(backend: &Backend, args: Pause) -> Result {
    let queue = args.queue.as_str();
    backend.note_unknown(&args.queue, Guess::Nearest).await;

    let mut pause = backend.queue().pause(queue);
    if let Some(duration) = args.duration {
        pause = pause.resume_after(duration);
    }
    if let Some(reason) = args.reason {
        pause = pause.reason(reason);
    }
    if let Ok(user) = std::env::var("USER") {
        pause = pause.by(user);
    }
    pause.await?;

    let until = args
        .duration
        .map_or_else(String::new, |duration| format!(" for {}", age(duration)));
    output::text(&format!("paused queue `{queue}`{until}\n"))
}

pub(super) async fn resume(backend: &Backend, args: &Resume) -> Result {
    let queue = args.queue.as_str();
    if backend.queue().paused(queue).await?.is_none() {
        say!("note: queue `{queue}` is not paused");
        return Ok(());
    }

    backend.queue().resume(queue).await?;
    output::text(&format!("resumed queue `{queue}`\n"))
}

pub(super) async fn cancel(backend: &Backend, args: &Cancel) -> Result {
    let selector = args.conditions.selector();
    let mut others = args.conditions.selector();
    let is_plain = args.state.is_none() && !args.dry_run && !args.output.json;
    let name = others.name.take().filter(|_| others.is_empty() && is_plain);

    match (&args.queues.queue, name) {
        (Some(queue), _) if !args.ids.is_empty() => cancel_ids(backend, queue.as_str(), args).await,
        (Some(queue), Some(name)) => {
            let what = format!("all jobs named `{name}` of queue `{queue}`");
            confirm(&format!("this cancels {what}"), args.confirm.yes)?;

            let may_match = may_have_job(backend, queue, &name).await?;
            // The cancellation is stored even without a match, since jobs may be on their way, as
            // in an outbox.
            backend.queue().cancel_named(queue.as_str(), &name).await?;

            if !may_match || !backend.can_page() {
                backend.note_unknown(queue, Guess::Nothing).await;
            }
            if !may_match {
                return output::text(&format!(
                    "nothing matched: queue `{queue}` has no job named `{name}`\n"
                ));
            }
            output::text(&format!("cancelled {what}\n"))
        }
        _ => {
            let run = Run {
                backend,
                action: Action::Cancel,
                queues: &args.queues,
                selector,
                is_dry: args.dry_run,
                is_confirmed: args.confirm.yes,
                output: args.output,
            };
            let states = args
                .state
                .as_ref()
                .map_or(&State::LIVE[..], |states| &states.0);

            let advice = "a queue with only `--name`, or IDs, needs no list of jobs";
            run.all(states)
                .await
                .map(drop)
                .map_err(|failure| failure.instead(advice))
        }
    }
}

/// Returns false if a short search shows that a queue has no live job with this name.
async fn may_have_job(backend: &Backend, queue: &QueueName, name: &str) -> Result<bool> {
    if !backend.can_page() {
        return Ok(true);
    }

    let jobs = backend.queue().jobs().queue(queue.as_str()).name(name);
    let mut list = jobs.states(State::LIVE).list();
    Ok(!matches!(timeout(SEARCH_TIME, list.next()).await, Ok(None)))
}

async fn cancel_ids(backend: &Backend, queue: &str, args: &Cancel) -> Result {
    let mut missing = 0;
    // If the output is closed, the rest is cancelled nevertheless.
    let mut printed = Ok(());
    for id in &args.ids {
        let done = match backend.queue().job(queue, *id).cancel().await? {
            Cancelled::Cancelled => "cancelled".into(),
            Cancelled::Stopping => "stopping: it is running, or will not start".into(),
            Cancelled::Ended(status) => plain(&format!("has already ended: {status}")),
            Cancelled::Gone => {
                missing += 1;
                say!("note: job `{id}` not found: it has ended, or never existed");
                continue;
            }
        };
        printed = printed.and_then(|()| output::text(&format!("{id}  {done}\n")));
    }

    if missing > 0 {
        return Err(Failure::new(format!(
            "{missing} of {} jobs not found",
            args.ids.len()
        )));
    }
    printed
}
