//! Validated names of the log. Cheap to clone.

use std::{fmt, sync::Arc};

use goqueue_core::error::{Error, Result};

/// Longest topic name in bytes, including the suffix of its dead-letter topic.
pub const MAX_TOPIC: usize = 128;
/// Longest name of a consumer group or subscriber, in bytes.
pub const MAX_GROUP: usize = 64;
/// Longest partition key, in bytes.
pub const MAX_PARTITION_KEY: usize = 256;
/// Longest message id, in bytes.
pub const MAX_MESSAGE_ID: usize = 128;
/// Longest stored id: the ids of dead letters and requeued messages include the group.
pub const MAX_STORED_ID: usize = 255;

macro_rules! name {
    ($(#[$doc:meta])* $name:ident, $what:literal, $allowed:literal, $check:expr) => {
        $(#[$doc])*
        #[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
        pub struct $name(Arc<str>);

        impl $name {
            #[doc = concat!("Validates a ", $what, ": ", $allowed, ".")]
            ///
            /// # Errors
            /// [`Error::Invalid`] names the value and the rule.
            pub fn new(text: impl AsRef<str>) -> Result<Self> {
                let (text, check) = (text.as_ref(), $check);
                if check(text) {
                    Ok(Self(text.into()))
                } else {
                    Err(Error::Invalid { what: $what, given: text.into(), allowed: $allowed })
                }
            }

            /// Wraps a stored value without validating it again. For drivers.
            #[must_use]
            pub fn from_stored(text: impl Into<Arc<str>>) -> Self {
                Self(text.into())
            }

            /// Returns the text.
            #[must_use]
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Debug::fmt(&*self.0, f)
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.pad(&self.0)
            }
        }

        impl AsRef<str> for $name {
            fn as_ref(&self) -> &str {
                &self.0
            }
        }

        impl std::borrow::Borrow<str> for $name {
            fn borrow(&self) -> &str {
                &self.0
            }
        }
    };
}

name!(
    /// A topic: one log with any number of partitions.
    TopicName,
    "topic",
    "1 to 128 ASCII letters, digits, `_`, `-` or `.`",
    |text: &str| is_name(text, MAX_TOPIC)
);

name!(
    /// A consumer group, whose subscribers share the partitions of a topic.
    GroupName,
    "consumer group",
    "1 to 64 ASCII letters, digits, `_`, `-` or `.`",
    |text: &str| is_name(text, MAX_GROUP)
);

name!(
    /// The name of a subscriber in logs and listings.
    SubscriberName,
    "subscriber name",
    "1 to 64 ASCII letters, digits, `_`, `-` or `.`",
    |text: &str| is_name(text, MAX_GROUP)
);

name!(
    /// The key that assigns a message to a partition of its topic. Messages with the same key stay
    /// in order.
    PartitionKey,
    "partition key",
    "1 to 256 bytes without control characters",
    |text: &str| is_plain(text, MAX_PARTITION_KEY)
);

name!(
    /// A message's identity within its topic and partition.
    MessageId,
    "message id",
    "1 to 128 bytes without control characters",
    |text: &str| is_plain(text, MAX_MESSAGE_ID)
);

fn is_name(text: &str, longest: usize) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_-.".contains(&byte);
    (1..=longest).contains(&text.len()) && text.bytes().all(is_allowed)
}

fn is_plain(text: &str, longest: usize) -> bool {
    (1..=longest).contains(&text.len()) && !text.chars().any(char::is_control)
}

impl TopicName {
    /// Returns how long this topic keeps acked messages until a time is
    /// [set](crate::LogAdmin::set_keep_acked): 7 days, or 14 if its name ends in `_dlq`.
    #[must_use]
    pub fn default_keep_acked(&self) -> std::time::Duration {
        let has_letters = self.as_str().ends_with(crate::config::DEFAULT_SUFFIX);
        std::time::Duration::from_hours(24 * if has_letters { 14 } else { 7 })
    }

    /// Returns the name of this topic's dead-letter topic.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the suffix is empty or the resulting name is not a valid topic.
    pub fn dead_letters(&self, suffix: &str) -> Result<Self> {
        if suffix.is_empty() {
            return Err(Error::Invalid {
                what: "dead-letter topic suffix",
                given: String::new(),
                allowed: "1 or more ASCII letters, digits, `_`, `-` or `.`",
            });
        }

        Self::new(format!("{self}{suffix}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_say_what_is_allowed() {
        assert!(TopicName::new("orders.eu-1").is_ok());
        assert_eq!(
            GroupName::new("a b").unwrap_err().to_string(),
            "invalid consumer group `a b`: expected 1 to 64 ASCII letters, digits, `_`, `-` or `.`"
        );
        assert!(PartitionKey::new("straße 7").is_ok());
        assert!(PartitionKey::new("").is_err() && PartitionKey::new("a\n").is_err());
        assert!(MessageId::new("x".repeat(128)).is_ok());
        assert!(MessageId::new("x".repeat(129)).is_err());
    }

    #[test]
    fn a_dead_letter_topic_must_be_a_topic() {
        let topic = TopicName::new("orders").unwrap();
        assert_eq!(topic.dead_letters("_dlq").unwrap().as_str(), "orders_dlq");
        assert!(topic.dead_letters("").is_err());
        assert!(topic.dead_letters("/x").is_err());
        let longest = TopicName::new("x".repeat(128)).unwrap();
        assert!(longest.dead_letters("_").is_err());
    }
}
