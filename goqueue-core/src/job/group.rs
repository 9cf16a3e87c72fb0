//! The group of a job, and its limits.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{JobOptions, check_key, rate::Rate};
use crate::error::{Error, Result};

/// The concurrency of a group that sets none.
pub const DEFAULT_GROUP_CONCURRENCY: u32 = 100;
/// The highest concurrency of a group.
pub const MAX_GROUP_CONCURRENCY: u32 = 1_000;
/// The longest window of the rate of a group.
const LONGEST_GROUP_WINDOW: Duration = Duration::from_secs(7 * 86_400);

/// The group of a job, such as its tenant. The groups of a queue take turns.
///
/// A key has up to 256 bytes, and is shared by all job types of the queue. Give all jobs of a group
/// the same limits.
///
/// A job that is delayed, snoozed or waits for a retry does not count towards the concurrency. One
/// whose worker was lost does, and so does one that waits for the rate or a hold.
///
/// The window of a rate is 1 ms to 7 days, and retries count. A job that is too early for the rate
/// is scheduled, and spends no attempt. Its time is at most ten minutes away, or one window if that
/// is longer, and stays even if jobs before it are cancelled. The worker checks the rate before the
/// middleware, with three calls to the state store. If the job then does not reach its handler,
/// three more calls undo that.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Group {
    /// Identifies the group within its queue.
    pub key: String,
    /// The maximum number of its jobs that are ready or running. `None` means
    /// [`DEFAULT_GROUP_CONCURRENCY`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub concurrency: Option<u32>,
    /// The maximum number of starts in a time, such as `10/s`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rate: Option<String>,
}

impl Group {
    /// Takes the group out of the options of a job, and validates it.
    pub(crate) fn take(options: &mut JobOptions) -> Result<Option<Box<Self>>> {
        let invalid = |setting, given: &str, allowed| {
            Err(Error::InvalidSetting {
                setting,
                given: given.into(),
                allowed,
            })
        };

        let concurrency = options.group_concurrency;
        let rate = options.group_rate.take();
        let Some(key) = options.group.take() else {
            return match (concurrency, rate) {
                (Some(_), _) => invalid("group_concurrency", "none", "a `group` as well"),
                (_, Some(_)) => invalid("group_rate", "none", "a `group` as well"),
                (None, None) => Ok(None),
            };
        };

        check_key("group", &key)?;
        if options.ordering_key.is_some() {
            return invalid("group", "both", "either `group` or `ordering_key`");
        }
        if let Some(given) = concurrency.filter(|n| !(1..=MAX_GROUP_CONCURRENCY).contains(n)) {
            return invalid("group_concurrency", &given.to_string(), "1 to 1000");
        }
        rate.as_deref().map(parse_group_rate).transpose()?;

        Ok(Some(Box::new(Self {
            key,
            concurrency,
            rate,
        })))
    }
}

/// Parses the rate of a group. The derive macro has the same rules.
pub(crate) fn parse_group_rate(text: &str) -> Result<Rate> {
    let rate = text.parse::<Rate>().ok();
    let rate = rate.filter(|rate| rate.window() <= LONGEST_GROUP_WINDOW);
    rate.ok_or_else(|| Error::InvalidSetting {
        setting: "group_rate",
        given: format!("`{text}`"),
        allowed: "at least 1 start in 1ms to 7 days, such as `10/s` or `90/10m`",
    })
}

/// Hashes a unique or ordering key together with its queue, since keys apply within one queue.
pub(crate) fn hash_key_in(queue: &super::QueueName, key: &str) -> u128 {
    hash_key(&format!("{queue} {key}"))
}

/// Returns the 128-bit FNV-1a hash of a key. It is stored, and must never change.
pub(crate) fn hash_key(key: &str) -> u128 {
    const START: u128 = 0x6c62_272e_07bb_0142_62b8_2175_6295_c58d;
    const PRIME: u128 = (1 << 88) + 0x13b;

    key.bytes().fold(START, |hash, byte| {
        (hash ^ u128::from(byte)).wrapping_mul(PRIME)
    })
}
