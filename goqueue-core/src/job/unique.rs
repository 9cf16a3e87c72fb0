//! Unique keys of one job type, and those that all types of a queue share.

use std::collections::BTreeMap;

use parking_lot::Mutex;

/// Returns the unique key for `unique_by`. No job name contains `#`, so the keys of two types differ.
#[doc(hidden)]
#[must_use]
pub fn key_of_type(name: &str, value: &str) -> String {
    format!("{name}#{value}")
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
