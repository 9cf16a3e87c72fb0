//! `goqueue pause`, `resume` and `cancel`.

use goqueue::state::Cancelled;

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

pub(super) async fn pause(backend: &Backend, args: Pause) -> Result {
    let queue = args.queue.as_str();
    backend.note_unknown(&args.queue, Guess::Nearest).await?;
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
    let queue = args.queue.as_str();
    if let Some(name) = &args.name {
        let what = format!("this cancels all jobs named `{name}` of queue `{queue}`");
        confirm(&what, args.confirm.yes)?;
        backend.queue().cancel_named(queue, name).await?;
        return output::text(&format!(
            "cancelled all jobs named `{name}` of queue `{queue}`\n"
        ));
    }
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
