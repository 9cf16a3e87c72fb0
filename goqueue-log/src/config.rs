//! Settings of a subscription.

use std::{fmt, time::Duration};

use super::names::{GroupName, SubscriberName, TopicName};
use goqueue_core::{
    RetryPolicy,
    error::{Error, Result},
};

/// Default suffix of dead-letter topics.
pub const DEFAULT_SUFFIX: &str = "_dlq";
/// Largest batch size.
pub const MAX_BATCH: usize = 10_000;
/// Longest duration that any setting accepts.
pub const LONGEST: Duration = Duration::from_secs(365 * 24 * 3600);

/// The default number of attempts in a stream.
const STREAM_ATTEMPTS: u32 = 3;
/// The default retry policy of a stream.
const STREAM_RETRY: RetryPolicy = RetryPolicy::exponential(Duration::from_secs(1))
    .max_delay(Duration::from_secs(30))
    .max_attempts(STREAM_ATTEMPTS);

/// Settings of a subscription. Create them with [`new`](SubscriptionConfig::new) and change fields
/// as needed; [`subscribe`](super::Log::subscribe) validates them.
///
/// ```
/// # use std::time::Duration;
/// # use goqueue_log::SubscriptionConfig;
/// let mut config = SubscriptionConfig::new("worker-1", "billing");
/// config.batch_size = 100;
/// config.retry = config.retry.max_attempts(5);
/// config.dead_letters.topic_suffix = ".dead".into();
/// assert!(config.check("orders").is_ok());
/// config.lease_renewal_interval = Duration::from_secs(40);
/// assert_eq!(
///     config.check("orders").unwrap_err().to_string(),
///     "invalid setting `lease_renewal_interval`: expected 10ms to half of \
///      `lease_duration`, got 40s",
/// );
/// ```
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct SubscriptionConfig {
    /// The subscriber's name in logs and listings. Need not be unique.
    pub subscriber: String,
    /// The consumer group. Its subscribers share the partitions.
    pub group: String,
    /// How often partitions are polled for messages. Default: 100 ms.
    pub poll_interval: Duration,
    /// How often partitions are discovered and rebalanced. Default: 1 s.
    pub partition_discovery_interval: Duration,
    /// How many messages of a partition are fetched at once. Default: 10. With 1, no message
    /// overtakes another.
    pub batch_size: usize,
    /// The most partitions that the subscriber leases at once. If more have messages, they take
    /// turns. Default: 1,000.
    pub max_partitions: usize,
    /// About how many bytes of messages are fetched ahead of the program. Larger messages are still
    /// delivered. Default: 16 MiB.
    pub max_buffered_bytes: usize,
    /// How long a delivered message that is not settled stays invisible. A program that makes no
    /// progress for this long loses its partitions to other subscribers. Default: 60 s.
    pub visibility_timeout: Duration,
    /// How often leases are renewed. Default: 10 s.
    pub lease_renewal_interval: Duration,
    /// How long the partitions of a crashed subscriber stay leased. Default: 30 s.
    pub lease_duration: Duration,
    /// When and how often a failed message is redelivered. The default of a stream is 3 attempts,
    /// with delays that double from 1 s up to 30 s. A [`Consumer`](crate::Consumer) retries like a
    /// job. A policy that sets no number of attempts keeps the default number.
    pub retry: RetryPolicy,
    /// What happens to messages that are out of attempts or rejected.
    pub dead_letters: DeadLetterTopicConfig,
    /// Where a new group starts reading. Default: at the beginning.
    pub start_from: StartFrom,
    /// How long unread messages are kept: older ones are removed, with a warning in the log.
    /// `None`, the default, keeps them until every group has acked them.
    pub retention: Option<Duration>,
    /// How long the offsets of a partition key without messages are kept after its last ack. If the
    /// key is used again later, its offsets start at 1. `None`, the default, keeps them for good.
    pub key_retention: Option<Duration>,
    /// The number of attempts if `retry` sets none. It is kept apart, so that a program that only
    /// replaces the delays for a dead-letter topic does not start to drop its letters.
    pub(crate) default_attempts: u32,
}

/// What happens to messages that are out of attempts or rejected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadLetterTopicConfig {
    /// Whether they become dead letters. If not, they count as acked, with an error in the log.
    pub enabled: bool,
    /// Appended to the topic's name to form that of the dead-letter topic. Default: `_dlq`.
    pub topic_suffix: String,
}

/// Where a group starts that subscribes to a topic for the first time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum StartFrom {
    /// At the oldest message in the log.
    #[default]
    Beginning,
    /// After the newest message.
    End,
}

impl SubscriptionConfig {
    /// Creates the default settings for a subscriber of a consumer group.
    pub fn new(subscriber: impl Into<String>, group: impl Into<String>) -> Self {
        Self {
            subscriber: subscriber.into(),
            group: group.into(),
            poll_interval: Duration::from_millis(100),
            partition_discovery_interval: Duration::from_secs(1),
            batch_size: 10,
            max_partitions: 1_000,
            max_buffered_bytes: 16 * 1024 * 1024,
            visibility_timeout: Duration::from_secs(60),
            lease_renewal_interval: Duration::from_secs(10),
            lease_duration: Duration::from_secs(30),
            retry: STREAM_RETRY,
            dead_letters: DeadLetterTopicConfig::default(),
            start_from: StartFrom::default(),
            retention: None,
            key_retention: None,
            default_attempts: STREAM_ATTEMPTS,
        }
    }

    /// Turns these into settings for a dead-letter topic: failed messages are retried without limit
    /// instead of becoming dead letters again.
    #[must_use]
    pub fn for_dead_letters(mut self) -> Self {
        self.dead_letters.enabled = false;
        self.retry = self.retry.max_attempts(u32::MAX);
        self.default_attempts = u32::MAX;
        self
    }

    /// Validates every setting for a topic. [`subscribe`](super::Log::subscribe) does so too.
    ///
    /// # Errors
    /// [`Error::Invalid`] and [`Error::InvalidSetting`] name the field, the expected values and the
    /// one given.
    pub fn check(&self, topic: impl AsRef<str>) -> Result<()> {
        Checked::new(topic.as_ref(), self.clone()).map(|_| ())
    }

    fn check_times(&self) -> Result<()> {
        // The third value is the minimum in milliseconds.
        let times = [
            ("poll_interval", self.poll_interval, 1, "1ms to 365 days"),
            (
                "partition_discovery_interval",
                self.partition_discovery_interval,
                10,
                "10ms to 365 days",
            ),
            (
                "visibility_timeout",
                self.visibility_timeout,
                10,
                "10ms to 365 days",
            ),
            (
                "lease_duration",
                self.lease_duration,
                20,
                "20ms to 365 days",
            ),
        ];
        for (setting, given, least, allowed) in times {
            let is_allowed = (Duration::from_millis(least)..=LONGEST).contains(&given);
            require(is_allowed, setting, given, allowed)?;
        }

        let renewal = self.lease_renewal_interval;
        let is_allowed = (Duration::from_millis(10)..=self.lease_duration / 2).contains(&renewal);
        let allowed = "10ms to half of `lease_duration`";
        require(is_allowed, "lease_renewal_interval", renewal, allowed)?;

        let retentions = [
            ("retention", self.retention),
            ("key_retention", self.key_retention),
        ];
        for (setting, given) in retentions {
            let Some(given) = given else { continue };
            let is_allowed = (Duration::from_secs(1)..=LONGEST * 100).contains(&given);
            require(is_allowed, setting, given, "1s to 36500 days, or none")?;
        }

        Ok(())
    }
}

impl Default for DeadLetterTopicConfig {
    fn default() -> Self {
        Self {
            enabled: true,
            topic_suffix: DEFAULT_SUFFIX.into(),
        }
    }
}

/// When the next message of a partition is delivered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Order {
    /// As soon as the program asks for it.
    Stream,
    /// When the settlement of the previous one is stored.
    AfterSettling,
    /// When the previous one is acked or dead.
    AfterEnding,
}

/// Validated settings for one topic.
#[derive(Clone, Debug)]
pub(crate) struct Checked {
    pub(crate) topic: TopicName,
    pub(crate) group: GroupName,
    pub(crate) subscriber: SubscriberName,
    /// The dead-letter topic, if enabled.
    pub(crate) dead_letters: Option<TopicName>,
    pub(crate) config: SubscriptionConfig,
    pub(crate) order: Order,
    /// The most deliveries of a message.
    pub(crate) max_attempts: u32,
    /// How often a consumer may vanish while it has a message, for example in a crash. The message
    /// then becomes a dead letter, even if it has attempts left.
    pub(crate) max_losses: u32,
}

impl Checked {
    pub(crate) fn new(topic: &str, config: SubscriptionConfig) -> Result<Self> {
        let topic = TopicName::new(topic)?;
        config.check_times()?;
        config.retry.check()?;

        require(
            (1..=MAX_BATCH).contains(&config.batch_size),
            "batch_size",
            config.batch_size,
            "1 to 10000",
        )?;
        require(
            (1..=100_000).contains(&config.max_partitions),
            "max_partitions",
            config.max_partitions,
            "1 to 100000",
        )?;
        require(
            config.max_buffered_bytes >= 1024,
            "max_buffered_bytes",
            config.max_buffered_bytes,
            "at least 1024",
        )?;

        let dead_letters = match &config.dead_letters {
            DeadLetterTopicConfig { enabled: false, .. } => None,
            DeadLetterTopicConfig { topic_suffix, .. } => Some(topic.dead_letters(topic_suffix)?),
        };
        Ok(Self {
            group: GroupName::new(&config.group)?,
            subscriber: SubscriberName::new(&config.subscriber)?,
            topic,
            dead_letters,
            max_attempts: config.retry.attempts().unwrap_or(config.default_attempts),
            config,
            order: Order::Stream,
            max_losses: u32::MAX,
        })
    }

    /// Returns whether these are the settings
    /// [for a dead-letter topic](SubscriptionConfig::for_dead_letters), where giving up a message
    /// would delete its last copy.
    pub(crate) fn never_gives_up(&self) -> bool {
        self.dead_letters.is_none() && self.max_attempts == u32::MAX
    }

    /// Returns whether the backend has to keep messages from overtaking a delivered one.
    pub(crate) fn is_serial(&self) -> bool {
        self.config.batch_size == 1 || self.order == Order::AfterEnding
    }
}

pub(crate) fn require(
    is_allowed: bool,
    setting: &'static str,
    given: impl fmt::Debug,
    allowed: &'static str,
) -> Result<()> {
    if is_allowed {
        return Ok(());
    }

    Err(Error::InvalidSetting {
        setting,
        given: format!("{given:?}"),
        allowed,
    })
}

#[cfg(test)]
mod tests {
    use goqueue_core::JobId;

    use super::*;

    fn refused(change: impl FnOnce(&mut SubscriptionConfig)) -> String {
        let mut config = SubscriptionConfig::new("worker-1", "billing");
        change(&mut config);
        config.check("orders").unwrap_err().to_string()
    }

    #[test]
    fn the_defaults_are_those_that_are_documented() {
        let config = SubscriptionConfig::new("worker-1", "billing");
        config.check("orders").unwrap();

        let seconds = Duration::from_secs;
        assert_eq!(config.poll_interval, Duration::from_millis(100));
        assert_eq!(config.partition_discovery_interval, seconds(1));
        assert_eq!(config.batch_size, 10);
        assert_eq!(config.max_partitions, 1_000);
        assert_eq!(config.max_buffered_bytes, 16 << 20);
        assert_eq!(config.visibility_timeout, seconds(60));
        assert_eq!(config.lease_renewal_interval, seconds(10));
        assert_eq!(config.lease_duration, seconds(30));
        assert_eq!(config.dead_letters.topic_suffix, "_dlq");
        assert!(config.dead_letters.enabled);
        assert_eq!(config.start_from, StartFrom::Beginning);
        assert_eq!(config.retention, None);

        let delays = (1..=7).map(|n| config.retry.delay_after(n, JobId::new()).as_secs());
        assert_eq!(Vec::from_iter(delays), [1, 2, 4, 8, 16, 30, 30]);
        assert_eq!(config.retry.attempts(), Some(3));
    }

    #[test]
    fn every_field_is_checked_by_its_name() {
        let zero = Duration::ZERO;
        for (field, message) in [
            ("poll_interval", refused(|c| c.poll_interval = zero)),
            (
                "partition_discovery_interval",
                refused(|c| c.partition_discovery_interval = zero),
            ),
            ("max_partitions", refused(|c| c.max_partitions = 0)),
            ("max_partitions", refused(|c| c.max_partitions = 100_001)),
            ("max_buffered_bytes", refused(|c| c.max_buffered_bytes = 16)),
            ("batch_size", refused(|c| c.batch_size = 0)),
            ("batch_size", refused(|c| c.batch_size = 10_001)),
            (
                "visibility_timeout",
                refused(|c| c.visibility_timeout = zero),
            ),
            ("lease_duration", refused(|c| c.lease_duration = zero)),
            (
                "lease_renewal_interval",
                refused(|c| c.lease_duration = c.lease_renewal_interval),
            ),
            ("retention", refused(|c| c.retention = Some(zero))),
            ("key_retention", refused(|c| c.key_retention = Some(zero))),
            (
                "retry multiplier",
                refused(|c| c.retry = c.retry.multiplier(0.5)),
            ),
            (
                "retry multiplier",
                refused(|c| c.retry = c.retry.multiplier(f64::NAN)),
            ),
        ] {
            assert!(
                message.contains(&format!("`{field}`")),
                "{field}: {message}"
            );
            assert!(
                message.contains("expected ") && message.contains("got "),
                "{message}"
            );
        }

        assert!(refused(|c| c.group = "a b".into()).contains("consumer group `a b`"));
        assert!(refused(|c| c.subscriber = String::new()).contains("subscriber name"));
        assert!(refused(|c| c.dead_letters.topic_suffix = "/".into()).contains("topic `orders/`"));
        let config = SubscriptionConfig::new("worker-1", "billing");
        assert!(config.check("no topic").is_err());
    }

    #[test]
    fn dead_letters_have_no_dead_letters() {
        let config = SubscriptionConfig::new("worker-1", "billing").for_dead_letters();
        let checked = Checked::new("orders_dlq", config).unwrap();
        assert_eq!(checked.dead_letters, None);
        assert!(checked.never_gives_up());

        let mut config = checked.config;
        config.retry = RetryPolicy::constant(Duration::from_secs(5));
        assert!(Checked::new("orders_dlq", config).unwrap().never_gives_up());
    }
}
