//! The message log: its topics, the lag of their groups, and their dead letters.

use goqueue_core::{Error, Result, driver::PageRequest};
use goqueue_log::{Log, Message, TopicName, store::TopicInfo};
use maud::{Markup, html};
use serde::Serialize;

use super::parts::{age, ago, cell, count};
use crate::{
    dashboard::{Reply, RequestContext},
    report::json::millis,
    secrets::hide_text,
};

const TOPICS: usize = 50;
/// How many dead letters of a topic are listed.
const LETTERS: usize = 20;

#[derive(Serialize)]
struct Topics {
    topics: Vec<Topic>,
    /// The parameter `after` of the next page.
    next: Option<String>,
}

#[derive(Serialize)]
struct Topic {
    topic: String,
    partitions: u64,
    groups: Vec<Group>,
    /// The number of its messages, if it is a topic of dead letters.
    dead: u64,
    dead_letters: Vec<Letter>,
}

#[derive(Serialize)]
struct Group {
    group: String,
    lag: u64,
    partitions: u64,
    oldest_ms: u64,
    subscribers: u64,
}

#[derive(Serialize)]
struct Letter {
    id: String,
    partition: String,
    original_topic: String,
    group: String,
    failed_at: u64,
    attempts: u32,
    error: String,
}

pub(super) async fn show(cx: &RequestContext<'_>) -> Result<Reply> {
    if !cx.shared.has_log() {
        return Err(Error::Unsupported {
            driver: cx.queue().capabilities().driver,
            capability: "the message log",
        });
    }
    let connect = || Log::of_queue(cx.queue());
    let log = cx.shared.log.get_or_try_init(connect).await?;
    let after = cx.params.get("after");
    let mut infos = log.admin().topics().await?;
    infos.retain(|info| Some(info.topic.as_str()) > after);
    let next = infos
        .get(TOPICS)
        .map(|_| infos[TOPICS - 1].topic.to_string());
    let mut topics = Vec::new();
    for info in infos.iter().take(TOPICS) {
        topics.push(read(log, info).await?);
    }
    if cx.wants_json {
        return Ok(Reply::json(&Topics { topics, next }));
    }
    Ok(cx.page("Log", "goqueue log topics", &html! {
        @if topics.is_empty() {
            p.empty { "There is no topic. The first message or subscriber creates one." }
        } @else { (groups(&topics)) }
        @for topic in topics.iter().filter(|topic| topic.dead > 0) { (letters(topic, cx.now)) }
        @if let Some(next) = &next { p { a href=(cx.params.with(&[("after", Some(next))])) { "Next page" } } }
    }))
}

async fn read(log: &Log, info: &TopicInfo) -> Result<Topic> {
    let topic = &info.topic;
    let mut groups = Vec::new();
    for (group, lag) in log.admin().groups(topic).await? {
        let heartbeats = log.backend().heartbeats().list(topic, &group).await?;
        groups.push(Group {
            group: group.to_string(),
            lag: lag.lag,
            partitions: lag.partitions,
            oldest_ms: millis(lag.age),
            subscribers: heartbeats.iter().filter(|beat| beat.is_alive).count() as u64,
        });
    }
    // The suffix is a setting of each subscriber, so only the messages show that a topic has dead letters.
    let (mut dead, mut dead_letters) = (0, first_letters(log, topic, 1).await?);
    if !dead_letters.is_empty() {
        dead = log.backend().messages().size(topic).await?.messages;
        dead_letters = first_letters(log, topic, LETTERS).await?;
    }
    Ok(Topic {
        topic: topic.to_string(),
        partitions: info.partitions,
        groups,
        dead,
        dead_letters,
    })
}

async fn first_letters(log: &Log, topic: &TopicName, limit: usize) -> Result<Vec<Letter>> {
    let letter = |message: &Message| {
        let facts = message.dead_letter()?;
        Some(Letter {
            id: message.id.to_string(),
            partition: message.partition.to_string(),
            original_topic: facts.original_topic.to_string(),
            group: facts.group.to_string(),
            failed_at: facts.failed_at,
            attempts: facts.failure_count,
            error: hide_text(&facts.last_error).into_owned(),
        })
    };
    let page = log
        .admin()
        .messages(topic, None, PageRequest::first(limit))
        .await?;
    Ok(page.items.iter().filter_map(letter).collect())
}

fn groups(topics: &[Topic]) -> Markup {
    html! { div.scroll { table.stack {
        tr {
            th { "Topic" } th.number { "Keys" } th { "Group" } th.number { "Subscribers" } th.number { "Lag" }
            th.number { "Keys behind" } th.number { "Oldest" }
        }
        @for topic in topics {
            @let own = html! {
                td.text.name { (topic.topic) }
                td.number data-label="Keys" { (count(topic.partitions)) }
            };
            @for group in &topic.groups { tr data-row {
                (own)
                td.text data-label="Group" { (group.group) }
                td.number data-label="Subscribers" {
                    span class=[(group.subscribers == 0 && group.lag > 0).then_some("bad")] { (count(group.subscribers)) }
                }
                td.number data-label="Lag" { (count(group.lag)) }
                td.number data-label="Keys behind" { (count(group.partitions)) }
                td.number data-label="Oldest" { @if group.lag > 0 { (age(group.oldest_ms)) } @else { "–" } }
            } }
            @if topic.groups.is_empty() { tr data-row { (own) td colspan="5" { span.faint { "No group reads it." } } } }
        }
    } } }
}

fn letters(topic: &Topic, now: u64) -> Markup {
    let original = topic
        .dead_letters
        .first()
        .map_or("", |letter| &letter.original_topic);
    let suffix = topic
        .topic
        .strip_prefix(original)
        .filter(|suffix| *suffix != "_dlq");
    html! {
        h2 { "Dead letters in " (topic.topic) ": " span.bad { (count(topic.dead)) } }
        div.scroll { table.stack {
            tr { th { "Id" } th { "Key" } th { "Group" } th { "Failed" } th.number { "Attempts" } th { "Error" } }
            @for letter in &topic.dead_letters { tr data-row {
                td.text.name { (cell(&letter.id)) }
                td.text data-label="Key" { (cell(&letter.partition)) }
                td.text data-label="Group" { (letter.group) }
                td.when data-label="Failed" { (ago(letter.failed_at, now)) }
                td.number data-label="Attempts" { (count(letter.attempts.into())) }
                td.text { (cell(&letter.error)) }
            } }
        } }
        p.faint {
            @if topic.dead > topic.dead_letters.len() as u64 { "These are the first " (topic.dead_letters.len()) ", by key. " }
            "To deliver all again: "
            code { "goqueue log dead requeue " (original) " --all" @if let Some(suffix) = suffix { " --suffix=" (suffix) } }
        }
    }
}
