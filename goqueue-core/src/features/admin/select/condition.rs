//! The conditions that a job has to meet.

use std::{borrow::Cow, collections::BTreeMap, fmt, str::FromStr, sync::Arc, time::Duration};

use serde_json::value::RawValue;

use super::{JobSelection, SelectedJob, words::mentions};
use crate::{
    codec::is_unreadable,
    dead_letter::DeadReason,
    error::{Error, Result},
    job::{JobId, Priority, QueueName},
    store::millis,
};

#[derive(Clone, Debug)]
pub(super) enum Condition {
    /// Sorted, like the keys.
    Ids(Arc<[JobId]>),
    UniqueKeys(Arc<[String]>),
    OrderingKey(String),
    Name(String),
    Tag(String),
    Group(String),
    OlderThan(Duration),
    NewerThan(Duration),
    RunningFor(Duration),
    Error(String),
    Payload(PayloadValue),
    Reason(DeadReason),
    /// Leaves out the jobs that a move would not change.
    NotInQueue(QueueName),
    NotWithPriority(Priority),
}

/// Hides secrets from conditions. A condition on a hidden value would confirm a guess of it.
#[derive(Clone, Copy, Debug)]
pub struct Redaction {
    /// Returns an error as it is shown.
    pub error: fn(&str) -> Cow<'_, str>,
    /// Returns a payload as it is shown, or `None` if it is not.
    pub payload: fn(&str) -> Option<String>,
}

impl JobSelection {
    /// Returns whether a job meets the conditions at the time `now`, or `None` if that depends on a
    /// payload or an error that cannot be decoded.
    #[doc(hidden)]
    #[must_use]
    pub fn matches(&self, job: &SelectedJob, now: u64) -> Option<bool> {
        let mut is_match = self.states.has(job.state());

        // Conditions that need a key come last, so that only jobs which meet the others count as
        // unreadable.
        for needs_key in [false, true] {
            for condition in &self.conditions {
                let is_on_text = matches!(condition, Condition::Payload(_) | Condition::Error(_));
                if is_match && is_on_text == needs_key {
                    is_match = self.meets(job, condition, now)?;
                }
            }
        }

        Some(is_match)
    }

    fn meets(&self, job: &SelectedJob, condition: &Condition, now: u64) -> Option<bool> {
        let age = || job.since().map(|since| now.saturating_sub(since));
        let stored = job.envelope();

        Some(match condition {
            Condition::Ids(ids) => ids.binary_search(&job.id()).is_ok(),
            Condition::UniqueKeys(keys) => stored
                .and_then(|job| job.unique_key.as_ref())
                .is_some_and(|key| keys.binary_search(key).is_ok()),
            Condition::OrderingKey(key) => {
                stored.is_some_and(|job| job.ordering_key.as_ref() == Some(key))
            }
            Condition::Name(name) => job.name() == Some(name),
            Condition::Tag(tag) => job.tags().contains(tag),
            Condition::Group(key) => job.group() == Some(key),
            Condition::OlderThan(least) => age().is_some_and(|age| age >= millis(*least)),
            Condition::NewerThan(most) => age().is_some_and(|age| age <= millis(*most)),
            Condition::RunningFor(least) => {
                job.run().is_some_and(|run| run.running_for() >= *least)
            }
            Condition::Error(_) if job.error().is_some_and(is_unreadable) => return None,
            Condition::Error(text) => job.error().is_some_and(|error| {
                let shown = self
                    .redaction
                    .map_or(error.into(), |hide| (hide.error)(error));
                mentions(&shown, text, &job.labels())
            }),
            Condition::Payload(value) => {
                let payload = self.backend.payload_of(stored?).ok()?;
                match self.redaction {
                    Some(hide) => {
                        (hide.payload)(payload.get()).is_some_and(|shown| value.is_in(&shown))
                    }
                    None => value.is_in(payload.get()),
                }
            }
            Condition::Reason(reason) => job.dead().is_some_and(|letter| letter.reason == *reason),
            Condition::NotInQueue(queue) => job.queue() != queue,
            Condition::NotWithPriority(priority) => {
                stored.is_some_and(|job| job.priority != *priority)
            }
        })
    }

    /// Refuses an empty text, which is most likely a mistake and would select all failed jobs.
    pub(super) fn check(&self) -> Result<()> {
        let is_empty = |one: &Condition| matches!(one, Condition::Error(text) if text.is_empty());
        if self.conditions.iter().any(is_empty) {
            Err(Error::Invalid {
                what: "text of an error",
                given: String::new(),
                allowed: "at least one character",
            })
        } else {
            Ok(())
        }
    }
}

/// A value at one place of a payload, written as `user.id=42`. Numbers in the path are positions in
/// arrays.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PayloadValue {
    path: String,
    value: String,
}

impl PayloadValue {
    pub(super) fn new(path: String, value: String) -> Self {
        Self { path, value }
    }

    /// Returns whether the payload has this value at the path. A string is compared without its
    /// quotes, and any other value as it is written, so that long numbers stay apart.
    #[must_use]
    pub fn is_in(&self, payload: &str) -> bool {
        fn inside<'a>(json: &'a str, step: &str) -> Option<&'a str> {
            let found = if json.trim_start().starts_with('[') {
                *serde_json::from_str::<Vec<&RawValue>>(json)
                    .ok()?
                    .get(step.parse::<usize>().ok()?)?
            } else {
                *serde_json::from_str::<BTreeMap<String, &RawValue>>(json)
                    .ok()?
                    .get(step)?
            };
            Some(found.get())
        }

        let mut steps = self.path.split('.').filter(|step| !step.is_empty());
        steps.try_fold(payload, inside).is_some_and(|found| {
            found == self.value
                || serde_json::from_str::<String>(found).is_ok_and(|text| text == self.value)
        })
    }
}

impl FromStr for PayloadValue {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let expected = "a field and its value, such as `user.id=42`";
        let parts = text
            .split_once('=')
            .filter(|(path, _)| !path.trim().is_empty());
        let (path, value) = parts.ok_or_else(|| Error::Invalid {
            what: "payload value",
            given: text.into(),
            allowed: expected,
        })?;

        Ok(Self {
            path: path.trim().into(),
            value: value.trim().into(),
        })
    }
}

impl fmt::Display for PayloadValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}={}", self.path, self.value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_payload_value_is_compared_in_full() {
        let payload = r#"{"user": {"id": 71, "a/b": "x=y"}, "ids": [123456789012345678901, "7"]}"#;
        for (condition, expected) in [
            ("user.id=71", true),
            ("user.id=7", false),
            ("id=71", false),
            ("user.a/b=x=y", true),
            ("ids.0=123456789012345678901", true),
            ("ids.0=123456789012345678902", false),
            ("ids.1=7", true),
            ("ids.1=\"7\"", true),
            ("ids.2=", false),
        ] {
            let value: PayloadValue = condition.parse().unwrap();
            assert_eq!(value.is_in(payload), expected, "{condition}");
        }

        assert!(".=7".parse::<PayloadValue>().unwrap().is_in("7"));
        assert!("7".parse::<PayloadValue>().is_err());
    }
}
