//! The message log: its topics, the lag of their groups, and their dead letters.

pub(crate) mod letters;

use goqueue_core::Result;
use goqueue_log::{Log, store::TopicInfo};
use maud::{Markup, html};
use serde::Serialize;

use self::letters::Letter;
use super::parts::{age, count};
use crate::{
    dashboard::{Reply, RequestContext},
    link::link,
    report::{
        json::millis,
        problems::log::{has_dead_letters, subscribers},
    },
};

const TOPICS: usize = 50;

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

pub(super) async fn show(cx: &RequestContext<'_>) -> Result<Reply> {
    let log = cx.shared.log.open(cx.queue()).await?;
    if let Some(topic) = cx.params.get("letters") {
        return letters::show(cx, log, topic).await;
    }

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
        @for topic in topics.iter().filter(|topic| topic.dead > 0) {
            h2 { "Dead letters in " (topic.topic) ": " span.bad { (count(topic.dead)) } }
            (letters::list(cx, &topic.topic, topic.dead, &topic.dead_letters, 0))
        }
        @if let Some(next) = &next { p { a href=(cx.params.with(&[("after", Some(next))])) { "Next page" } } }
    }))
}

async fn read(log: &Log, info: &TopicInfo) -> Result<Topic> {
    let topic = &info.topic;
    let mut groups = Vec::new();
    for (group, lag) in log.admin().groups(topic).await? {
        groups.push(Group {
            group: group.to_string(),
            lag: lag.lag,
            partitions: lag.partitions,
            oldest_ms: millis(lag.age),
            subscribers: subscribers(log, topic, &group).await?,
        });
    }

    let (dead, dead_letters) = if has_dead_letters(log, topic).await? {
        letters::read(log, topic, 0).await?
    } else {
        Default::default()
    };

    Ok(Topic {
        topic: topic.to_string(),
        partitions: info.partitions,
        groups,
        dead,
        dead_letters,
    })
}

fn groups(topics: &[Topic]) -> Markup {
    html! { div.scroll { table.stack {
        tr {
            th { "Topic" } th.number { "Partitions" } th { "Group" } th.number { "Subscribers" } th.number { "Lag" }
            th.number { "Partitions behind" } th.number { "Oldest" }
        }
        @for topic in topics {
            @let own = html! {
                td.text.name { (topic.topic) }
                td.number data-label="Partitions" { (count(topic.partitions)) }
            };
            @for group in &topic.groups { tr data-row {
                (own)
                td.text data-label="Group" { (group.group) }
                td.number data-label="Subscribers" {
                    span class=[(group.subscribers == 0 && group.lag > 0).then_some("bad")] { (count(group.subscribers)) }
                }
                td.number data-label="Lag" { (count(group.lag)) }
                td.number data-label="Partitions behind" { (count(group.partitions)) }
                td.number data-label="Oldest" { @if group.lag > 0 { (age(group.oldest_ms)) } @else { "–" } }
            } }
            @if topic.groups.is_empty() { tr data-row { (own) td colspan="5" {
                @if topic.dead > 0 { a href=(link(&[("view", "log"), ("letters", &topic.topic)])) { "Show its dead letters" } }
                @else { span.faint { "No group reads it." } }
            } } }
        }
    } } }
}
