//! The priority of a job within its queue.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};

use crate::error::Error;

/// The priority of a job within its queue. While all three have ready jobs, they are served 16 : 4
/// : 1.
///
/// A job keeps its priority when it is delayed, retried, recovered, requeued or moved.
///
/// During a backlog, workers ask up to ten times a second which priorities have jobs. Until they
/// notice a new one, they may take low jobs before normal ones on an SQL backend.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Priority {
    /// Served four times as often as `Normal`.
    High,
    /// The default.
    #[default]
    Normal,
    /// Served a quarter as often as `Normal`.
    Low,
}

impl Priority {
    /// All priorities, highest first.
    pub const ALL: &[Self] = &[Self::High, Self::Normal, Self::Low];

    /// Returns `high`, `normal` or `low`.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::High => "high",
            Self::Normal => "normal",
            Self::Low => "low",
        }
    }

    /// Returns whether this is the default.
    #[must_use]
    pub fn is_normal(&self) -> bool {
        *self == Self::Normal
    }

    /// Returns whether this priority is higher than `other`.
    #[must_use]
    pub fn is_above(self, other: Self) -> bool {
        matches!(
            (self, other),
            (Self::High, Self::Normal | Self::Low) | (Self::Normal, Self::Low)
        )
    }

    /// Returns 0 for normal, 1 for low and 2 for high. Drivers that sort jobs by time move ready
    /// ones this many steps into the past, which gives each priority a range of its own.
    #[must_use]
    pub fn steps(self) -> u8 {
        match self {
            Self::High => 2,
            Self::Normal => 0,
            Self::Low => 1,
        }
    }
}

impl fmt::Display for Priority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

impl FromStr for Priority {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let found = Self::ALL.iter().find(|one| one.as_str() == text);
        found.copied().ok_or_else(|| Error::Invalid {
            what: "priority",
            given: text.into(),
            allowed: "`high`, `normal` or `low`",
        })
    }
}
