//! `goqueue move`.

use goqueue::{
    Config, Mover, Queue, QueueName, driver,
    mover::{Left, MoveReport},
};
use serde::Serialize;
use tokio::sync::watch;

use crate::{
    args::moving::Move,
    backend::{Backend, Guess},
    confirm::confirm,
    failure::{Failure, Result},
    lag,
    output::{self, human::counted},
    progress::{Interrupt, Progress},
};

#[derive(Serialize)]
struct Moved<'a> {
    #[serde(flatten)]
    report: &'a MoveReport,
    /// Whether the command was interrupted.
    interrupted: bool,
}

pub(super) async fn run(backend: &Backend, args: &Move) -> Result {
    let target = connect(backend.queue(), args).await;
    let target = target.map_err(|error| Failure::new(format!("target: {error}")))?;

    let done = move_to(backend, &target, args).await;
    // Everything is stored by now, so an error changes nothing.
    let _ = target.close().await;
    done
}

async fn connect(source: &Queue, args: &Move) -> goqueue::Result<Queue> {
    let mut config = match &args.to_config {
        Some(file) => Config::from_file(file)?,
        None => source.config().clone(),
    };
    if let Some(url) = &args.to {
        config = config.with_driver(url.clone());
    }

    if driver::check(&config).is_ok() && driver::check_exists(&config).is_err() {
        say!(
            "note: there is no database at `{}`; creating it",
            config.driver
        );
    }

    Queue::connect(&config).await
}

async fn move_to(backend: &Backend, target: &Queue, args: &Move) -> Result {
    let url = &target.config().driver;
    if !target.capabilities().durable {
        return Err(Failure::new(format!(
            "target `{url}` would lose the jobs when this command ends"
        )));
    }

    let all = announce(backend, target, args).await?;

    let (steps, mut latest) = watch::channel(MoveReport::default());
    let mut mover = Mover::new(backend.queue(), target)
        .on_progress(move |report| drop(steps.send_replace(report.clone())));
    if !args.queues.is_empty() {
        mover = mover.queues(args.queues.iter().map(QueueName::as_str));
    }

    let interrupt = Interrupt::listen();
    let work = async {
        if args.follow {
            mover.forward_until(interrupt.pressed()).await
        } else {
            mover.run_until(interrupt.pressed()).await
        }
    };

    let show = async {
        let mut progress = Progress::new("moving");
        while latest.changed().await.is_ok() {
            let done = latest.borrow();
            progress.at(
                done.jobs + done.dead_letters + done.duplicates + done.cancelled,
                all,
            );
        }
    };

    let mut report = tokio::join!(work, show).0.map_err(|error| {
        let done = moved(&latest.borrow());
        Failure::from(error).help(format!("{done}; fix the cause and repeat the command"))
    })?;

    if !args.follow && !backend.can_page() && report.left.iter().any(is_only_counted) {
        let agree = async || {
            report.left = recount(backend, &report.left).await?;
            Ok(interrupt.is_on() || !report.left.iter().any(is_only_counted))
        };
        let waited = lag::wait(agree).await;
        waited.map_err(|failure| failure.help(moved(&report)))?;
    }

    for what in &report.carried {
        say!("note: carried {what}");
    }
    for what in &report.not_carried {
        say!("warning: did not carry {what}");
    }

    let interrupted = interrupt.is_on() && !args.follow;
    if args.output.json {
        output::json(&Moved {
            report: &report,
            interrupted,
        })?;
    } else {
        output::text(&text(&report))?;
    }

    if interrupted {
        return Err(Failure::new("interrupted").help("the same command continues with the rest"));
    }
    if !report.left.is_empty() && !args.follow {
        return Err(Failure::said());
    }
    Ok(())
}

/// Returns whether the mover has not read these jobs, and knows of them only from the counts of the
/// source.
fn is_only_counted(left: &Left) -> bool {
    left.example.is_none()
}

/// Returns what is left by the latest counts of the source.
async fn recount(backend: &Backend, before: &[Left]) -> Result<Vec<Left>> {
    let mut after = before.to_vec();
    for left in after.iter_mut().filter(|left| is_only_counted(left)) {
        let stats = backend.inspect()?.stats(&left.queue).await?;
        let all = if left.dead {
            stats.dead
        } else {
            stats.ready + stats.scheduled + stats.running
        };

        let read = before.iter().filter(|other| {
            other.queue == left.queue && other.dead == left.dead && !is_only_counted(other)
        });
        left.count = all.saturating_sub(read.map(|other| other.count).sum());
    }

    after.retain(|left| left.count > 0);
    Ok(after)
}

/// Asks for confirmation. Returns the number of jobs and dead letters, if the move has an end.
async fn announce(backend: &Backend, target: &Queue, args: &Move) -> Result<Option<u64>> {
    let inspect = backend.inspect()?;
    let mut queues = args.queues.clone();
    for queue in &queues {
        backend.note_unknown(queue, Guess::Nearest).await;
    }
    if queues.is_empty() {
        queues = inspect.queues().await?;
    }

    let mut jobs = 0;
    let mut dead = 0;
    for queue in &queues {
        let stats = inspect.stats(queue).await?;
        jobs += stats.ready + stats.scheduled;
        dead += stats.dead;
    }

    note_state(backend.queue(), target, &queues, args.follow).await?;
    if !args.follow {
        say!(
            "note: the target does not learn which keys `unique_for` still holds for finished jobs"
        );
    }

    let more = if args.follow {
        "all later ones".into()
    } else {
        counted(dead, "dead letter")
    };
    let waiting = counted(jobs, "job");
    let url = &target.config().driver;
    confirm(
        &format!("this moves {waiting} and {more} to `{url}`"),
        args.confirm.yes,
    )?;

    Ok((!args.follow).then_some(jobs + dead))
}

/// Prints notes about the pauses and the workers of the source.
async fn note_state(
    source: &Queue,
    target: &Queue,
    queues: &[QueueName],
    is_outbox: bool,
) -> Result {
    let state_url = &source.config().state;
    let is_shared = state_url.is_some() && *state_url == target.config().state;
    if source.state_store().is_none() || is_shared {
        return Ok(());
    }

    let workers = source.fleet().await?.workers;
    for queue in queues {
        if source.paused(queue.as_str()).await?.is_some() {
            if target.state_store().is_none() || target.paused(queue.as_str()).await?.is_none() {
                let effect = if is_outbox || target.state_store().is_none() {
                    "the target will run its jobs"
                } else {
                    "the first move pauses it in the target too; resume it there afterwards"
                };
                say!("note: queue `{queue}` is paused only in the source; {effect}");
            }
        } else if workers.iter().any(|worker| worker.queues.contains(queue)) {
            say!(
                "note: queue `{queue}` has workers in the source; stop or pause them, or jobs may run twice"
            );
        }
    }

    if is_outbox {
        say!(
            "note: `--follow` moves only jobs; pauses, limits, steps, results, batches and schedules stay in the source"
        );
    }
    Ok(())
}

fn moved(report: &MoveReport) -> String {
    let dead = counted(report.dead_letters, "dead letter");
    format!("moved {} and {dead}", counted(report.jobs, "job"))
}

fn text(report: &MoveReport) -> String {
    let mut text = moved(report) + "\n";
    for (count, verb, why) in [
        (report.restarted, "reset the attempts of", ""),
        (
            report.duplicates,
            "dropped",
            ": unique key is taken in the target",
        ),
        (report.cancelled, "dropped", ": cancelled"),
    ] {
        if count > 0 {
            text += &format!("{verb} {}{why}\n", counted(count, "job"));
        }
    }

    for left in &report.left {
        let what = counted(left.count, if left.dead { "dead letter" } else { "job" });
        let example = left
            .example
            .map_or_else(String::new, |id| format!(" (such as {id})"));
        text += &format!(
            "left {what} in queue `{}`{example}: {}\n",
            left.queue, left.reason
        );
    }

    text
}
