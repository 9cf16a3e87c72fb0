//! `goqueue run-now`.

use goqueue::{
    JobStatus,
    select::{Action, State},
};

use super::{select::Run, waits};
use crate::{
    args::control::RunNow,
    backend::Backend,
    failure::{Failure, Result},
    output::human::plain,
};

pub(super) async fn run(backend: &Backend, args: &RunNow) -> Result {
    let run = Run {
        backend,
        action: Action::RunNow,
        queues: &args.queues,
        selector: args.conditions.selector(),
        is_dry: args.dry_run,
        is_confirmed: args.confirm.yes,
        output: args.output,
    };

    let Some(queue) = args.queues.queue.as_ref().filter(|_| !args.ids.is_empty()) else {
        run.all(&[if args.retries {
            State::Retrying
        } else {
            State::Scheduled
        }])
        .await?;
        if !args.retries && !args.dry_run {
            say!("note: a job whose handler is in a wait goes on waiting");
        }
        return Ok(());
    };

    let queue = queue.as_str();
    let matched = args.ids.len();
    let mut done = 0;
    let mut missing = 0;
    for id in &args.ids {
        let job = backend.queue().job(queue, *id);
        let steps = waits::steps(backend, *id).await?;
        if job.run_now().await? {
            done += 1;
            if let Some(wait) = steps.iter().find(|step| step.is_waiting()) {
                say!(
                    "note: job `{id}` goes on waiting {}: running it early does not end a wait",
                    plain(&wait.detail())
                );
            }
            continue;
        }

        let status = job.status().await?;
        missing += usize::from(status.has_ended());
        let why = match status {
            JobStatus::Waiting => "is already due".into(),
            JobStatus::Gone => "not found: it has ended, or never existed".into(),
            JobStatus::Dead { .. } => "is a dead letter: `goqueue dead retry` runs it again".into(),
            status => plain(&format!("is {status}")),
        };
        say!("note: job `{id}` {why}");
    }

    let mut change = run.change(&[]);
    change.details.summary.matched = matched as u64;
    change.details.changed.done = done;
    run.report(&change, false)?;

    if missing > 0 {
        return Err(Failure::new(format!(
            "{missing} of {matched} jobs are not in the queue"
        )));
    }
    Ok(())
}
