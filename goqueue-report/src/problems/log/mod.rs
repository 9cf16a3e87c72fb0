//! Finds the dead letters of the message log, and the problems of its consumer groups.

mod groups;

use goqueue_core::{Error, Queue, Result, driver::PageRequest};
use goqueue_log::{DeadLetterFacts, GroupName, Log, Message, TopicName, store::TopicInfo};
use tokio::sync::OnceCell;

use self::groups::Group;
use super::{Cure, Problem, Problems};
use crate::{human::counted, secrets::hide_text, select::quoted};

/// The message log to report on. By default that is the log on the queue's backend, which is opened
/// when it is first needed.
#[derive(Clone, Debug, Default)]
pub struct LogSource {
    log: OnceCell<Log>,
    is_given: bool,
}

impl LogSource {
    /// Reports on this log instead.
    pub fn given(log: &Log) -> Self {
        Self {
            log: log.clone().into(),
            is_given: true,
        }
    }

    /// Returns whether there is a log to report on.
    pub fn exists(&self, queue: &Queue) -> bool {
        self.is_given || queue.capabilities().driver == "mysql"
    }

    /// Returns the log, and connects to it the first time.
    pub async fn open(&self, queue: &Queue) -> Result<&Log> {
        if !self.exists(queue) {
            return Err(Error::Unsupported {
                driver: queue.capabilities().driver,
                capability: "the message log",
            });
        }

        self.log.get_or_try_init(|| Log::of_queue(queue)).await
    }

    /// Returns the problems of the log, if there is one.
    pub async fn problems(&self, queue: &Queue) -> Problems {
        let mut found = Problems::default();
        if self.exists(queue) {
            let checked =
                async { check_topics(queue, self.open(queue).await?, &mut found).await }.await;
            found.unless_failed("read the message log", checked);
        }
        found
    }

    /// Returns the id under which the gauge shares its result. That for a given log is of no use to
    /// other processes.
    pub(super) fn shared_id(&self) -> Option<&'static str> {
        (!self.is_given).then_some("problems")
    }
}

async fn check_topics(queue: &Queue, log: &Log, found: &mut Problems) -> Result<()> {
    let topics = log.admin().topics().await?;

    // The span of a topic without messages is 0.
    for info in topics.iter().filter(|info| info.span > 0) {
        let topic = &info.topic;

        // The name of a dead-letter topic is that of another topic with a suffix.
        let is_start = |other: &TopicInfo| {
            other.topic != *topic && topic.as_str().starts_with(other.topic.as_str())
        };
        if topics.iter().any(is_start) {
            found.problems.extend(dead_messages(log, topic).await?);
        }

        if info.groups > 0 {
            for (name, lag) in log.admin().groups(topic).await? {
                let group = Group {
                    log,
                    topic,
                    name,
                    lag,
                };
                group.check(queue, found).await?;
            }
        }
    }

    Ok(())
}

/// Returns whether a topic has dead letters. Each subscriber sets its own suffix for dead-letter
/// topics, so this checks a message instead of the topic's name.
pub async fn has_dead_letters(log: &Log, topic: &TopicName) -> Result<bool> {
    let first = log
        .admin()
        .messages(topic, None, PageRequest::first(1))
        .await?;
    Ok(first
        .items
        .iter()
        .any(|message| message.dead_letter().is_some()))
}

pub async fn subscribers(log: &Log, topic: &TopicName, group: &GroupName) -> Result<u64> {
    let heartbeats = log.backend().heartbeats().list(topic, group).await?;
    Ok(heartbeats.iter().filter(|beat| beat.is_alive).count() as u64)
}

/// Returns the command that requeues all dead letters in `letters`, which are from the topic
/// `original`.
pub fn requeue_command(letters: &str, original: &str) -> String {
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

    let describe = |last: DeadLetterFacts| {
        let original = last.original_topic.as_str();
        Problem::new(
            "dead_messages",
            format!("topic `{original}` has {}", counted(dead, "dead message")),
            format!(
                "the last one failed in group {} with the error \"{}\"",
                last.group,
                end_of(&last.last_error)
            ),
            format!(
                "fix the cause, then run `{}`",
                requeue_command(topic.as_str(), original)
            ),
            Cure::DeadMessages(topic.to_string()),
        )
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
