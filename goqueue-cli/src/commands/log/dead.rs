//! Dead letters of the log: messages of a separate topic.

use goqueue::log::{Letters, LogAdmin, Message, MessageId, TopicName};

use super::{json, messages::payload, note_unknown};
use crate::{
    args::log::{DeadList, DeadPurge, Requeue},
    backend::Guess,
    commands::peek::{more, request},
    confirm::confirm,
    failure::{Failure, Result},
    output::{
        self,
        human::{counted, time},
        table::Table,
    },
    progress::{Interrupt, follow},
};

pub(super) async fn list(admin: &LogAdmin, args: &DeadList) -> Result {
    let letters = args.topic.dead_letters(&args.suffix.suffix)?;
    let page = admin.messages(&letters, None, request(&args.page)).await?;
    if args.output.json {
        return output::json(&json::DeadLetters {
            topic: letters.to_string(),
            dead_letters: page.items.iter().map(json::DeadLetter::new).collect(),
            next: page.next,
        });
    }

    if page.items.is_empty() && args.page.after.is_none() {
        note_unknown(admin, &args.topic, Guess::Nearest).await?;
        say!("note: topic `{letters}` has no dead letters");
    }

    let mut table = Table::new(&["ID", "PARTITION", "GROUP", ">ATTEMPTS", "FAILED", "ERROR"]);
    for message in &page.items {
        table.plain_row(&row(message).each_ref().map(String::as_str));
    }
    table.print()?;

    more(page.next.as_deref());
    Ok(())
}

fn row(message: &Message) -> [String; 6] {
    let id = message.id.to_string();
    let partition = message.partition.to_string();
    match message.dead_letter() {
        Some(facts) => [
            id,
            partition,
            facts.group.to_string(),
            facts.failure_count.to_string(),
            time(facts.failed_at),
            facts.last_error,
        ],
        None => {
            let none = || "-".to_owned();
            let what = format!("(not a dead letter: {})", payload(message));
            [id, partition, none(), none(), none(), what]
        }
    }
}

pub(super) async fn requeue(admin: &LogAdmin, args: Requeue) -> Result {
    let letters = args.topic.dead_letters(&args.suffix.suffix)?;
    let interrupt = Interrupt::listen();

    let mut done = 0;
    let ended = if args.all {
        requeue_all(admin, &letters, &interrupt, &mut done).await
    } else {
        requeue_these(admin, &letters, &args.ids, &interrupt, &mut done).await
    };
    let is_interrupted = match ended {
        Ok(is_interrupted) => is_interrupted,
        Err(failure) if done == 0 => return Err(failure),
        Err(failure) => {
            let so_far = counted(done, "dead letter");
            return Err(failure.help(format!(
                "requeued {so_far} before the error; run the command again for the rest"
            )));
        }
    };

    if args.output.json {
        output::json(&json::Done {
            topic: letters.to_string(),
            done,
            interrupted: is_interrupted,
        })?;
    } else {
        let moved = counted(done, "dead letter");
        let topic = &args.topic;
        output::text(&format!("requeued {moved} to topic `{topic}`\n"))?;
    }

    if is_interrupted {
        let failure = Failure::new("interrupted");
        return Err(failure.help("the rest is unchanged; run the command again to continue"));
    }

    Ok(())
}

/// Requeues all dead letters, and returns whether the user interrupted that. An interruption drops
/// the call between two of its steps.
async fn requeue_all(
    admin: &LogAdmin,
    letters: &TopicName,
    interrupt: &Interrupt,
    done: &mut u64,
) -> Result<bool> {
    let left = async || count(admin, letters).await;
    let before = left().await;
    let work = admin.requeue(letters, &Letters::All);

    tokio::select! {
        moved = follow("requeueing", before, work, &left) => {
            *done = moved?;
            Ok(false)
        }
        () = interrupt.pressed() => {
            let left = left().await;
            *done = before.zip(left).map_or(0, |(before, left)| before.saturating_sub(left));
            Ok(true)
        }
    }
}

/// Returns the number of dead letters, or `None` if the backend is away.
async fn count(admin: &LogAdmin, letters: &TopicName) -> Option<u64> {
    let stats = admin.stats(letters, letters).await.ok()?;
    Some(stats.size.messages)
}

async fn requeue_these(
    admin: &LogAdmin,
    letters: &TopicName,
    ids: &[MessageId],
    interrupt: &Interrupt,
    done: &mut u64,
) -> Result<bool> {
    for id in ids {
        if interrupt.is_on() {
            return Ok(true);
        }

        let moved = admin
            .requeue(letters, &Letters::Ids(vec![id.clone()]))
            .await?;
        if moved == 0 {
            say!("note: topic `{letters}` has no dead letter `{id}`");
        }
        *done += moved;
    }

    Ok(false)
}

pub(super) async fn purge(admin: &LogAdmin, args: &DeadPurge) -> Result {
    let letters = args.topic.dead_letters(&args.suffix.suffix)?;
    let left = async || count(admin, &letters).await;
    let before = left().await;
    if before == Some(0) {
        note_unknown(admin, &args.topic, Guess::Nothing).await?;
    }

    let count = before.map_or_else(|| "all dead letters".into(), |n| counted(n, "dead letter"));
    let what = format!("this permanently deletes {count} of topic `{}`", args.topic);
    confirm(&what, args.confirm.yes)?;

    let done = follow("deleting", before, admin.purge_topic(&letters), left).await?;
    if args.output.json {
        let topic = letters.to_string();
        let interrupted = false;
        return output::json(&json::Done {
            topic,
            done,
            interrupted,
        });
    }

    let deleted = counted(done, "dead letter");
    output::text(&format!("deleted {deleted} of topic `{}`\n", args.topic))
}
