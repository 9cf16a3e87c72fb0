//! Finds dead letters of the message log, and groups that have a backlog but no subscriber.

use goqueue_core::{Result, driver::PageRequest};
use goqueue_log::{DeadLetterFacts, GroupName, Log, Message, TopicName, store::TopicInfo};

use super::{Cure, PATIENCE, Problem, Problems};
use crate::{
    report::{
        human::{age, counted},
        json::millis,
    },
    secrets::hide_text,
    select::quoted,
};

/// Checks the log, if it could be opened.
pub(crate) async fn check(log: Result<&Log>) -> Problems {
    let mut found = Problems::default();
    let checked = async {
        let log = log?;
        let topics = log.admin().topics().await?;
        // The span of a topic without messages is 0.
        for info in topics.iter().filter(|info| info.span > 0) {
            // The name of a dead-letter topic is that of another topic with a suffix.
            let is_start = |other: &TopicInfo| {
                other.topic != info.topic && info.topic.as_str().starts_with(other.topic.as_str())
            };
            if topics.iter().any(is_start) {
                found
                    .problems
                    .extend(dead_messages(log, &info.topic).await?);
            }
            found.problems.extend(unread(log, info).await?);
        }
        Result::<()>::Ok(())
    };
    if let Err(error) = checked.await {
        found
            .unchecked
            .push(format!("failed to read the message log: {error}"));
    }
    found
}

/// Returns whether a topic has dead letters. Their suffix is a setting of each subscriber, so only the messages show that.
pub(crate) async fn has_dead_letters(log: &Log, topic: &TopicName) -> Result<bool> {
    let first = log
        .admin()
        .messages(topic, None, PageRequest::first(1))
        .await?;
    Ok(first
        .items
        .iter()
        .any(|message| message.dead_letter().is_some()))
}

pub(crate) async fn subscribers(log: &Log, topic: &TopicName, group: &GroupName) -> Result<u64> {
    let heartbeats = log.backend().heartbeats().list(topic, group).await?;
    Ok(heartbeats.iter().filter(|beat| beat.is_alive).count() as u64)
}

/// Returns the command that requeues all dead letters in `letters`, which are from the topic `original`.
pub(crate) fn requeue_command(letters: &str, original: &str) -> String {
    let suffix = letters
        .strip_prefix(original)
        .filter(|suffix| *suffix != "_dlq");
    let suffix = suffix.map(|suffix| format!(" --suffix={}", quoted(suffix)));
    format!(
        "goqueue log dead requeue {} --all{}",
        quoted(original),
        suffix.unwrap_or_default()
    )
}

async fn dead_messages(log: &Log, topic: &TopicName) -> Result<Option<Problem>> {
    if !has_dead_letters(log, topic).await? {
        return Ok(None);
    }
    let messages = log.backend().messages();
    let newest = messages.newest(topic, 0, 1).await?;
    let dead = messages.size(topic).await?.messages;
    let describe = |last: DeadLetterFacts| Problem {
        kind: "dead_messages",
        queue: None,
        title: format!(
            "topic `{}` has {}",
            last.original_topic,
            counted(dead, "dead message")
        ),
        cause: format!(
            "the last one failed in group {} with the error \"{}\"",
            last.group,
            end_of(&last.last_error)
        ),
        fix: format!(
            "fix the cause, then run `{}`",
            requeue_command(topic.as_str(), last.original_topic.as_str())
        ),
        runs: Vec::new(),
        cure: Cure::DeadMessages(topic.to_string()),
    };
    Ok(newest.first().and_then(Message::dead_letter).map(describe))
}

/// Returns the end of an error, which has its cause.
fn end_of(error: &str) -> String {
    const BYTES: usize = 300;
    let error = hide_text(error.trim());
    match error.floor_char_boundary(error.len().saturating_sub(BYTES)) {
        0 => error.into_owned(),
        start => format!("…{}", &error[start..]),
    }
}

async fn unread(log: &Log, info: &TopicInfo) -> Result<Vec<Problem>> {
    let topic = &info.topic;
    let mut problems = Vec::new();
    if info.groups == 0 {
        return Ok(problems);
    }
    let mut absent = Vec::new();
    for group in log.backend().offsets().groups(topic).await? {
        if subscribers(log, topic, &group).await? == 0 {
            absent.push(group);
        }
    }
    // The lag is the most expensive to read.
    if absent.is_empty() {
        return Ok(problems);
    }
    for (group, lag) in log.admin().groups(topic).await? {
        if millis(lag.age) < PATIENCE || !absent.contains(&group) {
            continue;
        }
        problems.push(Problem {
            kind: "no_subscriber",
            queue: None,
            title: format!("group `{group}` of topic `{topic}` has no subscriber"),
            cause: format!(
                "it is {} behind, and the oldest has waited for {}",
                counted(lag.lag, "message"),
                age(lag.age)
            ),
            fix: format!(
                "start its consumer, or remove the group with `goqueue log groups delete {} {}`",
                quoted(topic.as_str()),
                quoted(group.as_str())
            ),
            runs: Vec::new(),
            cure: Cure::Log,
        });
    }
    Ok(problems)
}
