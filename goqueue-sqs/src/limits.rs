//! The limits of the service. Source: the page "Amazon SQS message quotas" of its developer guide,
//! and the API reference of `SendMessage` and `ChangeMessageVisibility`.

use std::time::Duration;

use aws_sdk_sqs::types::MessageAttributeValue;

/// The most messages in one batch call or one receive.
pub const MAX_BATCH: usize = 10;
/// The most bytes of one message, and of all messages in one batch call: bodies and attributes.
pub const MAX_MESSAGE: usize = 1024 * 1024;
/// The most attributes of one message.
pub const MAX_ATTRIBUTES: usize = 10;
/// The bytes reserved for the attributes of a dead letter.
pub const RESERVED: usize = 8 * 1024;
/// The longest `DelaySeconds`.
pub(crate) const MAX_DELAY: Duration = Duration::from_secs(15 * 60);
/// The longest time for which a message is hidden after its receive.
pub(crate) const MAX_VISIBILITY: Duration = Duration::from_secs(12 * 3600);
/// The lowest value for `max_visibility`.
pub(crate) const MIN_VISIBILITY: Duration = Duration::from_secs(2);
/// The longest `WaitTimeSeconds`.
pub(crate) const MAX_WAIT: Duration = Duration::from_secs(20);
/// The shortest long poll. Unlike a short poll, it asks all servers of the service.
pub(crate) const MIN_WAIT: Duration = Duration::from_secs(1);
/// The deduplication interval.
pub(crate) const DEDUPLICATION: Duration = Duration::from_secs(5 * 60);
/// The range of a queue's retention.
pub(crate) const RETENTION: std::ops::RangeInclusive<Duration> =
    Duration::from_secs(60)..=Duration::from_secs(14 * 24 * 3600);

/// Returns whole seconds, rounded up: SQS has no shorter unit, and a job must not be early.
pub(crate) fn seconds(duration: Duration) -> i32 {
    let part = u64::from(duration.subsec_nanos() > 0);
    let whole = duration.as_secs().saturating_add(part);
    i32::try_from(whole).unwrap_or(i32::MAX)
}

/// Returns the longest time for which a message can be hidden, given the limit `most`: one second
/// less, to allow for latency.
pub(crate) fn longest_hide(most: Duration) -> Duration {
    most.saturating_sub(Duration::from_secs(1))
}

/// Returns whole milliseconds, rounded up and capped.
pub(crate) fn millis(duration: Duration) -> u64 {
    let whole =
        duration.as_millis() + u128::from(!duration.subsec_nanos().is_multiple_of(1_000_000));
    // Capped so that a time can be added without overflow.
    u64::try_from(whole).unwrap_or(u64::MAX).min(u64::MAX / 4)
}

/// Returns the size of an attribute, which counts towards the size of its message.
pub(crate) fn attribute_size(name: &str, value: &MessageAttributeValue) -> usize {
    let text = value.string_value().map_or(0, str::len);
    let bytes = value.binary_value().map_or(0, |blob| blob.as_ref().len());
    name.len() + value.data_type().len() + text + bytes
}

/// Whether SQS accepts this character in a body or an attribute (the characters of XML 1.0).
pub(crate) fn is_allowed(character: char) -> bool {
    matches!(
        character,
        '\t' | '\n' | '\r' | ' '..='\u{d7ff}' | '\u{e000}'..='\u{fffd}' | '\u{10000}'..
    )
}

#[cfg(test)]
mod tests {
    use aws_sdk_sqs::primitives::Blob;

    use super::*;

    #[test]
    fn times_are_rounded_up_and_never_overflow() {
        let ms = Duration::from_millis;
        assert_eq!(
            [0, 1, 999, 1_000, 1_001].map(|n| seconds(ms(n))),
            [0, 1, 1, 1, 2]
        );
        assert_eq!(seconds(Duration::MAX), i32::MAX);

        assert_eq!(millis(Duration::from_nanos(1)), 1);
        assert!(
            millis(Duration::MAX)
                .checked_add(millis(Duration::MAX))
                .is_some()
        );
    }

    #[test]
    fn an_attribute_counts_its_name_type_and_value() {
        let value = MessageAttributeValue::builder();
        let text = value.clone().data_type("String").string_value("abc");
        assert_eq!(attribute_size("one", &text.build().unwrap()), 3 + 6 + 3);

        let bytes = value.data_type("Binary").binary_value(Blob::new([0; 4]));
        assert_eq!(attribute_size("four", &bytes.build().unwrap()), 4 + 6 + 4);
    }

    #[test]
    fn the_characters_are_those_of_the_service() {
        assert!(
            ['\t', '\n', '\r', ' ', 'é', '\u{fffd}', '🦀']
                .into_iter()
                .all(is_allowed)
        );
        assert!(
            !['\0', '\u{b}', '\u{1f}', '\u{fffe}', '\u{ffff}']
                .into_iter()
                .any(is_allowed)
        );
    }
}
