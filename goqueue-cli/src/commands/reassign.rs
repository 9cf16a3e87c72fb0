//! `goqueue reassign`.

use goqueue::{
    QueueName,
    select::{Action, State},
};

use super::select::Run;
use crate::{
    args::control::Reassign,
    backend::{Backend, nearest},
    failure::Result,
};

pub(super) async fn run(backend: &Backend, args: &Reassign) -> Result {
    let action = match &args.to_queue {
        Some(queue) => Action::MoveToQueue(queue.to_string()),
        None => Action::MoveToPriority(args.to_priority.unwrap_or_default()),
    };
    if let Some(queue) = &args.to_queue {
        note_unserved(backend, queue).await;
    }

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

/// Prints a note if no worker would run the jobs in their new queue.
async fn note_unserved(backend: &Backend, queue: &QueueName) {
    // Without a state store, the workers are unknown.
    let Ok(fleet) = backend.queue().fleet().await else {
        return;
    };

    let served = Vec::from_iter(
        fleet
            .workers
            .iter()
            .flat_map(|worker| &worker.queues)
            .map(QueueName::as_str),
    );
    if !served.contains(&queue.as_str()) {
        let guess =
            nearest(queue.as_str(), &served).map(|name| format!("; did you mean `{name}`?"));
        say!(
            "note: no worker serves queue `{queue}`, so the jobs would wait there{}",
            guess.unwrap_or_default()
        );
    }
}
