//! `goqueue purge`

use crate::{
    args::Purge,
    backend::{Backend, Guess},
    confirm::confirm,
    failure::{Failure, Result},
    output::{self, human::counted, json},
    progress::follow,
};

pub(super) async fn run(backend: &Backend, args: &Purge) -> Result {
    let queue = &args.queue;
    let inspect = backend.inspect()?;
    let before = inspect.stats(queue).await?;
    let waiting = before.ready + before.scheduled;
    if waiting == 0 {
        backend.note_unknown(queue, Guess::Nothing).await;
    }

    let jobs = counted(waiting, "job");
    confirm(
        &format!("this permanently removes {jobs} from queue `{queue}`"),
        args.confirm.yes,
    )?;

    let left = async || {
        let now = inspect.stats(queue).await.ok()?;
        Some(now.ready + now.scheduled)
    };
    let done = follow("removing", Some(waiting), inspect.purge(queue), left).await;
    let done = done.map_err(|error| {
        Failure::from(error).instead("let workers drain the queue, or delete it in the backend")
    })?;

    if args.output.json {
        let queue = queue.to_string();
        return output::json(&json::Purged { queue, done });
    }
    let done = counted(done, "job");
    output::text(&format!("removed {done} from queue `{queue}`\n"))
}
