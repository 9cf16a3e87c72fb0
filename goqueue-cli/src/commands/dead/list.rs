//! `goqueue dead list`

use std::time::Duration;

use goqueue::{
    QueueName,
    select::{SelectedJob, State},
};

use super::ADVICE;
use crate::{
    args::dead::List,
    backend::{Backend, Guess},
    commands::{peek::more, select},
    failure::{Failure, Result},
    output::{
        self,
        human::{age, count, now},
        job::Deployed,
        json,
        table::Table,
    },
};

pub(in crate::commands) async fn run(backend: &Backend, args: &List) -> Result {
    let queue = args.queues.queue.as_ref();
    let selector = args.filter.selector();
    let found = select::list(
        backend,
        (&args.queues, &[State::Dead]),
        &selector,
        &args.page,
    )
    .await;
    let (found, next) = found.map_err(|error| Failure::from(error).instead(ADVICE))?;

    let deployed = Deployed::read(backend.queue()).await;
    let letters = found.iter().filter_map(SelectedJob::dead);
    let dead_letters = Vec::from_iter(letters.map(|letter| deployed.dead_letter(letter)));
    if args.output.json {
        return output::json(&json::DeadLetters {
            queue: queue.map_or("*", QueueName::as_str).into(),
            dead_letters,
            next,
        });
    }

    table(&dead_letters, queue.is_none()).print()?;
    if let Some(queue) = queue {
        let all = backend.inspect()?.stats(queue).await?.dead;
        if all == 0 {
            backend.note_unknown(queue, Guess::Nearest).await;
        }
        let shown = count(dead_letters.len() as u64);
        let all = count(all);
        say!("note: showing {shown} of {all} dead letters in queue `{queue}`");
    }

    more(next.as_deref());
    Ok(())
}

fn table(letters: &[json::DeadLetter], has_queues: bool) -> Table {
    let now = now();
    let first = usize::from(!has_queues);
    let names = [
        "QUEUE",
        "ID",
        "NAME",
        "REASON",
        ">ATTEMPTS",
        ">AGE",
        "ERROR",
    ];

    let mut table = Table::new(&names[first..]);
    for letter in letters {
        let cells = [
            &letter.queue,
            &letter.id,
            letter.content.name.as_deref().unwrap_or("-"),
            letter.reason,
            &letter.attempts.to_string(),
            &age(Duration::from_millis(now.saturating_sub(letter.died_at))),
            &letter.error,
        ];
        table.plain_row(&cells[first..]);
    }

    table
}
