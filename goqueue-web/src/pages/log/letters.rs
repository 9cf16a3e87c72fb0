//! The dead letters of one topic of the log, and their buttons.

use goqueue_core::Result;
use goqueue_log::{Letters, Log, Message, PartitionKey, TopicName};
use maud::{Markup, html};
use serde::Serialize;

use crate::{
    change::page,
    dashboard::{Reply, RequestContext, invalid},
    link::{Params, link},
    pages::parts::{ago, button, cell, count},
    report::{
        human::{counted, plain_lines},
        problems::log::{has_dead_letters, requeue_command},
    },
    secrets::hide_text,
};

/// The number of dead letters on a page.
const PAGE: usize = 20;

#[derive(Serialize)]
pub(super) struct Letter {
    id: String,
    partition: String,
    offset: u64,
    original_topic: String,
    group: String,
    failed_at: u64,
    attempts: u32,
    error: String,
}

/// Returns the number of a topic's messages, and a page of its dead letters after the `skip`
/// newest.
pub(super) async fn read(log: &Log, topic: &TopicName, skip: usize) -> Result<(u64, Vec<Letter>)> {
    let letter = |message: &Message| {
        let facts = message.dead_letter()?;
        Some(Letter {
            id: message.id.to_string(),
            partition: message.partition.to_string(),
            offset: message.offset,
            original_topic: facts.original_topic.to_string(),
            group: facts.group.to_string(),
            failed_at: facts.failed_at,
            attempts: facts.failure_count,
            error: hide_text(&facts.last_error).into_owned(),
        })
    };

    let messages = log.backend().messages();
    let newest = messages.newest(topic, skip, PAGE).await?;
    let all = messages.size(topic).await?.messages;
    Ok((all, newest.iter().filter_map(letter).collect()))
}

pub(super) async fn show(cx: &RequestContext<'_>, log: &Log, topic: &str) -> Result<Reply> {
    let name = TopicName::new(topic)?;
    let skip = cx.params.get("skip").unwrap_or("0");
    let skip = (skip.parse::<u32>())
        .map_err(|_| invalid("skip", Some(skip), "a number of dead letters"))?
        as usize;

    let (dead, letters) = if has_dead_letters(log, &name).await? {
        read(log, &name, skip).await?
    } else {
        Default::default()
    };
    if cx.wants_json {
        return Ok(Reply::json(
            &serde_json::json!({ "topic": topic, "dead": dead, "dead_letters": letters }),
        ));
    }

    let command = letters
        .first()
        .map(|_| format!("goqueue log messages {topic}"));
    Ok(cx.page(
        &format!("Dead letters in {topic}"),
        &command.unwrap_or_default(),
        &list(cx, topic, dead, &letters, skip),
    ))
}

/// Shows the dead letters that follow the `skip` newest of `all`, with links to the other pages.
pub(super) fn list(
    cx: &RequestContext<'_>,
    topic: &str,
    all: u64,
    letters: &[Letter],
    skip: usize,
) -> Markup {
    let page_at = |skip: usize| {
        link(&[
            ("view", "log"),
            ("letters", topic),
            ("skip", &skip.to_string()),
        ])
    };

    html! {
        @if let Some(first) = letters.first() {
            div.actions {
                @if cx.can_change { (button(&format!("Requeue all {}", count(all)), "requeue-messages", &[("topic", topic)])) }
                span.faint { "In a terminal: " code { (requeue_command(topic, &first.original_topic)) } }
            }
            div.scroll { table.stack {
                tr { th { "Id" } th { "Partition" } th { "Group" } th { "Failed" } th.number { "Attempts" } th { "Error" } th {} }
                @for letter in letters { (row(cx, topic, letter)) }
            } }
        } @else {
            p.empty { "There are no " @if all > 0 { "older " } "dead letters." }
        }
        div.actions {
            @if skip > 0 { a href=(page_at(skip.saturating_sub(PAGE))) { "Newer" } }
            @if !letters.is_empty() {
                span.faint { (count(skip as u64 + 1)) " to " (count((skip + letters.len()) as u64)) " of " (count(all)) ", newest first" }
            }
            @if ((skip + PAGE) as u64) < all { a href=(page_at(skip + PAGE)) { "Older" } }
        }
    }
}

fn row(cx: &RequestContext<'_>, topic: &str, letter: &Letter) -> Markup {
    let offset = letter.offset.to_string();
    let fields = [
        ("topic", topic),
        ("partition", &letter.partition),
        ("offset", &offset),
    ];

    html! { tr data-row {
        td.wrap.name { (cell(&letter.id)) }
        td.wrap data-label="Partition" { (cell(&letter.partition)) }
        td.wrap data-label="Group" { (letter.group) }
        td.when data-label="Failed" { (ago(letter.failed_at, cx.now)) }
        td.number data-label="Attempts" { (count(letter.attempts.into())) }
        td.cause.lines { (plain_lines(&letter.error)) }
        td { @if cx.can_change { div.actions {
            (button("Requeue", "requeue-message", &fields))
            (button("Delete", "delete-message", &fields))
        } } }
    } }
}

/// Requeues one dead letter or all of a topic, or deletes one.
pub(crate) async fn change(
    cx: &RequestContext<'_>,
    form: &Params,
    action: &str,
    by: Option<&str>,
) -> Result<Reply> {
    let log = cx.shared.log.open(cx.queue()).await?;
    let topic = TopicName::new(form.get("topic").unwrap_or_default())?;

    let changed = if action == "requeue-messages" {
        log.admin().requeue(&topic, &Letters::All).await?
    } else {
        // The partition and the offset identify the dead letter, since its id may occur in several
        // partitions.
        let partition = PartitionKey::new(form.get("partition").unwrap_or_default())?;
        let offset = form.get("offset").and_then(|offset| offset.parse().ok());
        let offset = offset.ok_or_else(|| invalid("offset", form.get("offset"), "a number"))?;

        let found = log
            .backend()
            .messages()
            .list_from(&topic, &partition, offset, 1)
            .await?;
        let letter = found
            .first()
            .filter(|one| one.offset == offset && one.dead_letter().is_some());

        match letter {
            None => 0,
            Some(_) if action == "requeue-message" => {
                log.backend()
                    .transactions()
                    .requeue(&topic, &partition, &[offset])
                    .await?
            }
            Some(letter) if form.get("confirmed").is_none() => return Ok(ask(cx, &topic, letter)),
            Some(_) => log
                .admin()
                .delete_message(&topic, &partition, offset)
                .await?
                .into(),
        }
    };

    tracing::info!(by, action, %topic, changed, "dead letters of the log changed in the dashboard");
    cx.shared.expire().await;

    Ok(match (changed, action) {
        (0, _) => page(
            cx,
            "Nothing has changed",
            "",
            &html! { p { "There is no such dead letter. It may have been requeued or deleted." } },
        ),
        (_, "requeue-messages") => page(
            cx,
            "Done",
            "",
            &html! { p.done { (counted(changed, "dead letter")) " requeued." } },
        ),
        _ => Reply::Goto(cx.params.with(&[])),
    })
}

fn ask(cx: &RequestContext<'_>, topic: &TopicName, letter: &Message) -> Reply {
    let offset = letter.offset.to_string();
    let fields = [
        ("topic", topic.as_str()),
        ("partition", letter.partition.as_str()),
        ("offset", &offset),
        ("confirmed", "yes"),
    ];

    cx.page("Delete 1 dead letter?", "", &html! {
        p { "This deletes " b { (cell(letter.id.as_str())) } " of partition " b { (cell(letter.partition.as_str())) } ", and cannot be undone." }
        div.actions { (button("Delete", "delete-message", &fields)) a href=(cx.params.with(&[])) { "Cancel" } }
    })
}
