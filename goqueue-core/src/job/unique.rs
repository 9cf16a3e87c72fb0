//! Unique keys of one job type, and those that all types of a queue share.

use std::collections::BTreeMap;

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use parking_lot::Mutex;
use sha2::{Digest, Sha256};

use super::{Job, MAX_JOB_NAME, MAX_KEY};

/// Returns the unique key for `unique_by`. No job name contains `#`, so the keys of two types differ.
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
    let json = match serde_json::to_value(job) {
        Ok(mut value) => {
            value.sort_all_objects();
            value.to_string()
        }
        // A `Value` cannot hold integers of 128 bits. With any other error, enqueueing fails anyway.
        Err(_) => serde_json::to_string(job).unwrap_or_default(),
    };
    key_of_type(job.name_of_variant(), &hashed(&json))
}

/// Replaces the end of a unique key that is too long for the backends with a hash of the whole key.
pub(crate) fn shorten_key(key: &mut String) {
    if key.len() > MAX_KEY {
        let hash = hashed(key);
        key.truncate(key.floor_char_boundary(MAX_JOB_NAME + 1));
        key.push_str(&hash);
    }
}

/// Returns the hash in a key. It is stored, and must never change. Values may come from outside, and a collision would drop a
/// job, so the hash is a cryptographic one.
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
