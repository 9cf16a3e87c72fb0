//! `goqueue reassign`.

use goqueue::select::{Action, State};

use super::select::Run;
use crate::{args::control::Reassign, backend::Backend, failure::Result};

pub(super) async fn run(backend: &Backend, args: &Reassign) -> Result {
    let action = match &args.to_queue {
        Some(queue) => Action::MoveToQueue(queue.to_string()),
        None => Action::MoveToPriority(args.to_priority.unwrap_or_default()),
    };
    let run = Run {
        backend,
        action,
        queues: &args.queues,
        selector: args.conditions.selector(),
        is_dry: args.dry_run,
        is_confirmed: args.confirm.yes,
        output: args.output,
    };
    let states = args
        .state
        .as_ref()
        .map_or(&State::LIVE[..], |states| &states.0);
    if run.all(states).await? > 0 && args.to_queue.is_some() {
        say!(
            "note: a job stays if it has started, if its unique key is taken in the other queue, or if another job with its \
             ordering key stays"
        );
    }
    Ok(())
}
