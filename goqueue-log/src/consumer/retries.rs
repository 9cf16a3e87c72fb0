//! Chooses between the retries of a job and those that the program has set.
//!
//! `ConsumerBuilder::configure` changes plain fields, so only a changed value shows that the
//! program has set one. A program that sets three attempts has to get three, although that is the
//! default of a stream. So the fields begin with values that no program sets.

use std::time::Duration;

use goqueue_core::{RetryPolicy, error::Result, retry::DEFAULT_MAX_ATTEMPTS};

use crate::{RetryConfig, SubscriptionConfig, config::Checked};

/// The fields before the program has changed them. The two durations are valid together.
pub(super) const UNSET: RetryConfig = RetryConfig {
    max_attempts: 1_000_003,
    initial_backoff: Duration::new(1, 1),
    max_backoff: Duration::new(29, 999_999_999),
    multiplier: 2.0,
};
/// The limit for consumers that vanish while they have a message: three, the default for jobs. With
/// only the attempt limit of a job, a message that crashes its process would do so 25 times.
const MAX_LOSSES: u32 = 3;

/// Validates the settings of a consumer. It retries with `of_jobs` if the program has set no field
/// of `retry`. Otherwise the other fields have the defaults of a stream.
pub(super) fn check(
    topic: &str,
    mut config: SubscriptionConfig,
    of_jobs: RetryPolicy,
) -> Result<Checked> {
    let set = std::mem::take(&mut config.retry);
    let retry = &mut config.retry;
    if set == UNSET {
        retry.max_attempts = of_jobs.attempts().unwrap_or(DEFAULT_MAX_ATTEMPTS);
        return Ok(Checked {
            backoff: of_jobs,
            max_losses: MAX_LOSSES,
            ..Checked::new(topic, config)?
        });
    }

    if set.max_attempts != UNSET.max_attempts {
        retry.max_attempts = set.max_attempts;
    }
    if set.initial_backoff != UNSET.initial_backoff {
        retry.initial_backoff = set.initial_backoff;
    }
    if set.max_backoff != UNSET.max_backoff {
        retry.max_backoff = set.max_backoff;
    }
    retry.multiplier = set.multiplier;

    Checked::new(topic, config)
}
