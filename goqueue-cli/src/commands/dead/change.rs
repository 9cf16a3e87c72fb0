//! Retrying and deleting dead letters.
//!
//! SQS shows a dead letter only to a receiver, so each step would have to go through all of them. There the driver makes one
//! pass instead, in batches that always finish once they have started.

use std::collections::BTreeSet;

use goqueue::{
    JobId, QueueName,
    driver::Selection,
    select::{Action, Change, OnFollowed, State},
};

use super::{ADVICE, followed};
use crate::{
    args::{
        dead::{Delete, Purge, Retry, Which},
        select::Queues,
    },
    backend::Backend,
    commands::select::Run,
    failure::{Failure, Result},
    output::human::counted,
    progress::{Interrupt, follow},
};

pub(in crate::commands) async fn retry(backend: &Backend, args: Retry) -> Result {
    let run = Run {
        backend,
        action: Action::Retry,
        queues: &args.queues,
        selector: args.which.filter.selector(),
        is_dry: args.which.dry_run,
        is_confirmed: true,
        output: args.output,
    };
    let on_followed = followed::handling(&run, args.confirm.yes);
    change(&run, &args.which.ids, on_followed).await
}

pub(in crate::commands) async fn delete(backend: &Backend, args: Delete) -> Result {
    let run = Run {
        backend,
        action: Action::Delete,
        queues: &args.queues,
        selector: args.which.filter.selector(),
        is_dry: args.which.dry_run,
        is_confirmed: args.confirm.yes,
        output: args.output,
    };
    change(&run, &args.which.ids, OnFollowed::Ignore).await
}

pub(in crate::commands) async fn purge(backend: &Backend, args: Purge) -> Result {
    let args = Delete {
        queues: Queues::one(args.queue),
        which: Which::default(),
        confirm: args.confirm,
        output: args.output,
    };
    delete(backend, args).await
}

async fn change(run: &Run<'_>, ids: &[JobId], on_followed: OnFollowed) -> Result {
    let (backend, queue) = (run.backend, run.queues.queue.as_ref());
    // Only a job that was listed can be set aside, and only one with a state store has steps.
    let needs_ids = on_followed == OnFollowed::SetAside && backend.queue().state_store().is_some();
    let before = count_unpaged(run, ids).await?;
    // A count of zero may be old, and would skip the confirmation.
    let is_whole = queue.is_some() && before > 0 && run.selector.is_empty() && !needs_ids;

    let mut change = run.change(&[State::Dead]);
    change.details.followed.handling = on_followed;
    let mut change = match queue {
        Some(queue) if !ids.is_empty() => {
            let there = there(backend, queue, ids).await?;
            change.of_ids(there.into_iter().map(|id| (queue.clone(), id)))
        }
        _ if is_whole => {
            change.details.summary.matched = before;
            change.of_ids([])
        }
        _ => run
            .search(change)
            .await
            .map_err(|failure| failure.instead(ADVICE))?,
    };

    // A listing has a limit, and old counts may keep the driver from noticing hidden dead letters.
    let mut unread = 0;
    if !is_whole && before > change.checked() {
        let counted = before.min(count_unpaged(run, ids).await?);
        unread = counted.saturating_sub(change.checked());
    }

    let mut is_interrupted = false;
    let mut refused = 0;
    if !run.ask(&change).await? {
        change.examine_chosen().await?;
        followed::list(&change);
    } else {
        is_interrupted = match queue.filter(|_| is_whole) {
            Some(queue) => in_one_go(run, queue, Selection::All, &mut change).await?,
            None => apply(run, &mut change).await?,
        };
        followed::list(&change);
        let mut declined = 0;
        if !is_interrupted && on_followed == OnFollowed::SetAside {
            match followed::ask(run, &change)? {
                Some(mut rest) => {
                    is_interrupted = apply(run, &mut rest).await?;
                    change.details.changed.done += rest.changed().done;
                }
                None => declined = change.details.followed.found.len() as u64,
            }
        }
        if run.action == Action::Retry && !is_interrupted {
            let details = &change.details;
            refused = (details.summary.matched).saturating_sub(details.changed.done + declined);
        }
    }
    if refused > 0 {
        say!(
            "note: a dead letter is not retried while a live job has its unique key, if its batch is cancelled, if \
             its deadline has passed, or if another process has just retried or deleted it"
        );
    }
    if !run.is_dry && !ids.is_empty() {
        change.details.summary.matched = BTreeSet::from_iter(ids).len() as u64;
    }
    run.report(&change, is_interrupted)?;
    if refused > 0 && !ids.is_empty() {
        let letters = counted(refused, "dead letter");
        return Err(Failure::new(format!("failed to retry {letters}")));
    }

    // Copies of a dead letter are counted, but are listed and removed as one.
    let left = change.checked().saturating_sub(change.changed().done);
    if unread > 0 && count_unpaged(run, ids).await? > left {
        let letters = counted(unread, "dead letter");
        let help = "they are hidden by another process or beyond the limit of a listing, or the \
                    count is out of date; run the command again in a minute";
        return Err(Failure::new(format!("failed to check about {letters}")).help(help));
    }
    Ok(())
}

/// Counts the dead letters that the command has to go through on a backend that cannot page.
/// Returns zero on other backends, and if the dead letters are named.
async fn count_unpaged(run: &Run<'_>, ids: &[JobId]) -> Result<u64> {
    if run.backend.can_page() || !ids.is_empty() {
        return Ok(0);
    }

    let inspect = run.backend.inspect()?;
    let queues = match &run.queues.queue {
        Some(queue) => vec![queue.clone()],
        None => inspect.queues().await?,
    };

    let mut dead = 0;
    for queue in &queues {
        dead += inspect.stats(queue).await?.dead;
    }
    Ok(dead)
}

/// Changes the chosen dead letters, and returns whether that was interrupted.
async fn apply(run: &Run<'_>, change: &mut Change) -> Result<bool> {
    match run.queues.queue.as_ref() {
        Some(queue) if !run.backend.can_page() && change.left() > 0 => {
            let which = Selection::Ids(change.examine_chosen().await?);
            in_one_go(run, queue, which, change).await
        }
        _ => run.apply(change).await,
    }
}

/// Makes the change with one call, and returns whether it was interrupted. That drops the call between two steps of the driver, and
/// how many are done is then computed from the counts.
async fn in_one_go(
    run: &Run<'_>,
    queue: &QueueName,
    which: Selection,
    change: &mut Change,
) -> Result<bool> {
    let (inspect, interrupt) = (run.backend.inspect()?, Interrupt::listen());
    let (before, matched) = (
        inspect.stats(queue).await?.dead,
        change.details.summary.matched,
    );
    let still = async || {
        let gone = before.saturating_sub(inspect.stats(queue).await.ok()?.dead);
        Some(matched.saturating_sub(gone))
    };
    let (is_all, [.., doing]) = (which == Selection::All, run.words(0));
    let work = match run.action {
        Action::Retry => inspect.requeue_dead(queue, which),
        _ => inspect.delete_dead(queue, which),
    };
    tokio::select! {
        done = follow(doing, Some(matched), work, &still) => {
            change.details.changed.done = done.map_err(|error| Failure::from(error).instead(ADVICE))?;
            if is_all {
                // The count before was approximate.
                change.details.summary.matched = change.details.changed.done;
            }
            Ok(false)
        }
        () = interrupt.pressed() => {
            change.details.changed.done = matched.saturating_sub(still().await.unwrap_or(matched));
            Ok(true)
        }
    }
}

/// Returns the IDs that are dead letters of the queue, and names the others.
async fn there(backend: &Backend, queue: &QueueName, ids: &[JobId]) -> Result<BTreeSet<JobId>> {
    let letters = backend
        .queue()
        .jobs()
        .queue(queue.as_str())
        .state(State::Dead);
    let mut letters = letters.ids(ids.iter().copied()).list();
    let mut found = BTreeSet::new();
    while let Some(letter) = letters.next().await {
        found.insert(letter?.id());
    }
    for id in BTreeSet::from_iter(ids.iter().copied()).difference(&found) {
        say!("note: queue `{queue}` has no dead letter `{id}`");
    }
    Ok(found)
}
