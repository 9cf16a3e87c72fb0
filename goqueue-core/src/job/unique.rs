//! Unique keys of one job type, and those that all types of a queue share.

use std::collections::BTreeMap;

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use parking_lot::Mutex;
use serde_json::{Value, value::RawValue};
use sha2::{Digest, Sha256};

use super::{Job, MAX_JOB_NAME, MAX_KEY, sets::SortedSets};

/// Returns the unique key for `unique_by`. No job name contains `#`, so the keys of two types
/// differ.
#[doc(hidden)]
#[must_use]
pub fn key_of_type(name: &str, value: &str) -> String {
    if value.contains(char::is_control) {
        return format!("{name}#{}", hashed(value));
    }
    format!("{name}#{value}")
}

/// Returns the unique key for `#[job(unique)]`. The order of the entries of maps does not count.
#[doc(hidden)]
#[must_use]
pub fn key_of_payload(job: &impl Job) -> String {
    // If the job cannot be serialized, enqueueing it fails anyway.
    let json = serde_json::to_string(&SortedSets(job)).unwrap_or_default();
    key_of_type(job.name_of_variant(), &hashed(&with_sorted_keys(&json)))
}

/// Sorts the keys of all objects in a JSON text. Unlike a `Value`, this keeps integers of 128 bits
/// exact.
pub(crate) fn with_sorted_keys(json: &str) -> String {
    if json.starts_with('{')
        && let Ok(object) = serde_json::from_str::<BTreeMap<String, &RawValue>>(json)
    {
        let entry = |(key, value): (String, &RawValue)| {
            format!("{}:{}", Value::from(key), with_sorted_keys(value.get()))
        };
        format!(
            "{{{}}}",
            Vec::from_iter(object.into_iter().map(entry)).join(",")
        )
    } else if json.starts_with('[')
        && let Ok(list) = serde_json::from_str::<Vec<&RawValue>>(json)
    {
        let items = list.into_iter().map(|item| with_sorted_keys(item.get()));
        format!("[{}]", Vec::from_iter(items).join(","))
    } else {
        json.into()
    }
}

/// Replaces the end of a unique key that is too long for the backends with a hash of the whole key.
pub(crate) fn shorten_key(key: &mut String) {
    if key.len() > MAX_KEY {
        let hash = hashed(key);
        key.truncate(key.floor_char_boundary(MAX_JOB_NAME + 1));
        key.push_str(&hash);
    }
}

/// Returns the hash in a key. It is stored, and must never change. Values may come from outside,
/// and a collision would drop a job, so the hash is a cryptographic one.
fn hashed(text: &str) -> String {
    format!("~{}", URL_SAFE_NO_PAD.encode(Sha256::digest(text)))
}

/// Returns the key for a tuple. Other values give another key, whatever commas they contain.
#[doc(hidden)]
#[must_use]
pub fn key_of_tuple(values: &[String]) -> String {
    let escaped = values
        .iter()
        .map(|value| value.replace('\\', r"\\").replace(',', r"\,"));
    Vec::from_iter(escaped).join(",")
}

/// Notes that a job type derives `unique_key`. Warns once per queue if another type does so too.
pub(crate) fn note_shared_key(queue: &'static str, name: &'static str) {
    if let Some(other) = other_type(queue, name) {
        tracing::warn!(
            queue, jobs = ?[other, name],
            "two job types of one queue have a `unique_key`, so a job can be dropped as a duplicate of the other \
             type; use `unique_by` for a key per type"
        );
    }
}

fn other_type(queue: &'static str, name: &'static str) -> Option<&'static str> {
    /// The first type of each queue; `None` after it was returned.
    static FIRST: Mutex<BTreeMap<&str, Option<&str>>> = Mutex::new(BTreeMap::new());

    let mut first = FIRST.lock();
    first
        .entry(queue)
        .or_insert(Some(name))
        .take_if(|first| *first != name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_second_type_of_a_queue_is_reported_once() {
        let uses = [("q", "a"), ("q", "a"), ("r", "b"), ("q", "b"), ("q", "b")];
        let reported = uses.map(|(queue, name)| other_type(queue, name));
        assert_eq!(reported, [None, None, None, Some("a"), None]);
    }
}
