//! `goqueue group …`

use std::time::Duration;

use goqueue::{QueueName, config::MAX_HOLD};
use goqueue_report::backlog::{GroupLine, GroupLines};

use super::backlog::chosen;
use crate::{
    args::{
        Output,
        group::{Group, Which},
    },
    backend::{Backend, Guess},
    failure::Result,
    output::{
        self,
        human::{age, plain, time},
        table::Table,
    },
};

pub(super) async fn run(backend: &Backend, command: Group) -> Result {
    let done = match command {
        Group::List {
            queues,
            limit,
            output,
        } => list(backend, &queues, limit.into(), output).await,
        Group::Show { which, output } => show(backend, &which, output).await,
        Group::Hold { which, duration } => hold(backend, &which, duration).await,
        Group::Resume(which) => resume(backend, &which).await,
    };

    done.map_err(|failure| {
        failure.instead(
            "give the tenant a queue of its own, and use `goqueue stats` and `goqueue pause`",
        )
    })
}

async fn list(backend: &Backend, queues: &[QueueName], most: usize, output: Output) -> Result {
    let names = chosen(backend, queues).await?;
    let all = GroupLines::read(backend.queue(), &names, most).await?;
    if output.json {
        return output::json(&all);
    }

    if all.groups.is_empty() {
        say!("note: no group is held or has a job that is due");
    } else if !all.is_complete {
        say!("note: there are too many groups to compare all, so a large one may be missing");
    }

    // Most queues have no budget, so the column only appears if one has.
    let has_budgets = all.groups.iter().any(|line| !line.group.budgets.is_empty());
    let mut head = vec!["QUEUE", ">BLOCKED", ">PLACES", "RATE"];
    head.extend(has_budgets.then_some(">BUDGET"));
    head.extend(["STATE", "GROUP"]);

    let mut table = Table::new(&head);
    for line in &all.groups {
        let (blocked, places, state) = (line.blocked(), line.places(), line.state());
        let rate = line.group.rate.as_deref().unwrap_or("-");
        let budgets = line.budgets().join(", ");

        let mut row = vec![line.queue.as_str(), &blocked, &places, rate];
        row.extend(has_budgets.then_some(budgets.as_str()));
        row.extend([&*state, &line.group.key]);
        table.plain_row(&row);
    }

    table.print()
}

/// Reads a group, and notes if its queue or key may be misspelled.
async fn read(backend: &Backend, Which { queue, key }: &Which) -> Result<GroupLine> {
    let line = GroupLine::read(backend.queue(), queue, key).await?;
    if line.group.jobs() == 0 {
        backend.note_unknown(queue, Guess::Nearest).await;
        say!("note: no job of group `{}` is due or running", plain(key));
    }
    Ok(line)
}

async fn show(backend: &Backend, which: &Which, output: Output) -> Result {
    let line = read(backend, which).await?;
    if output.json {
        return output::json(&line);
    }

    let facts = [
        ("group", Some(plain(&line.group.key))),
        ("queue", Some(line.queue.to_string())),
        ("state", Some(line.state())),
        ("held since", line.group.hold.map(|hold| time(hold.since))),
        ("blocked", Some(line.blocked())),
        ("places", Some(line.places())),
        ("rate", line.group.rate.as_deref().map(plain)),
    ];
    let lines = facts.map(|(name, value)| value.map(|value| format!("{name:<14}{value}\n")));
    output::text(&String::from_iter(lines.into_iter().flatten()))?;

    for (budget, spent) in line.group.budgets.iter().zip(line.budgets()) {
        let whose = if budget.is_own {
            ", set for this group"
        } else {
            ""
        };
        output::text(&format!(
            "budget        {spent} in limit `{}`{whose}\n",
            budget.limit
        ))?;
    }
    Ok(())
}

async fn hold(backend: &Backend, which: &Which, duration: Option<Duration>) -> Result {
    let queue = which.queue.as_str();
    let key = &which.key;
    let before = read(backend, which).await?;

    backend.queue().hold_group(queue, key, duration).await?;
    let hold = backend.queue().group(queue, key).await?.hold;
    let key = plain(key);

    if hold.is_some() && hold == before.group.hold {
        say!("note: a hold is never shortened; `goqueue group resume` ends it");
        let state = before.state();
        return output::text(&format!("group `{key}` of `{queue}` is already {state}\n"));
    }

    if duration.is_some_and(|time| time > MAX_HOLD) {
        say!("note: `--for` is at most {}", age(MAX_HOLD));
    }
    let length = duration.map(|time| format!("for {}", age(time.min(MAX_HOLD))));
    let length = length.unwrap_or("until it is resumed".into());
    output::text(&format!("holding group `{key}` of `{queue}` {length}\n"))
}

async fn resume(backend: &Backend, Which { queue, key }: &Which) -> Result {
    let was_held = backend.queue().resume_group(queue.as_str(), key).await?;
    let key = plain(key);
    output::text(&if was_held {
        format!("resumed group `{key}` of `{queue}`\n")
    } else {
        format!("group `{key}` of `{queue}` is not held\n")
    })
}
