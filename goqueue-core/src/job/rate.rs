//! Rates such as `90/10s`, and their text form.

use std::{fmt, str::FromStr, time::Duration};

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use super::duration;
use crate::error::{Error, Result};

/// The longest window of a rate, and the longest hold.
pub(crate) const LONGEST: Duration = Duration::from_secs(366 * 24 * 3600);

const FORM: &str = r#"a count of 1 to 4294967295 per window of 1ms to 366 days, such as "10/s", "90/10s" or "1000/1h""#;

/// How many jobs may start, or how many units may be spent, in any window of a given length. Parses
/// from text such as `10/s`, `90/10s` or `1000/1h`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rate {
    count: u32,
    window: Duration,
}

impl Rate {
    /// Creates a rate of `count` starts per `window`.
    ///
    /// # Errors
    /// If `count` is zero, or `window` is not 1 ms to 366 days.
    pub fn new(count: u32, window: Duration) -> Result<Self> {
        let rate = Self { count, window };
        if count == 0 || !(Duration::from_millis(1)..=LONGEST).contains(&window) {
            return Err(invalid(&rate.to_string(), FORM));
        }
        Ok(rate)
    }

    /// Returns the number of starts.
    #[must_use]
    pub fn count(&self) -> u32 {
        self.count
    }

    /// Returns the length of the window.
    #[must_use]
    pub fn window(&self) -> Duration {
        self.window
    }
}

fn invalid(given: &str, allowed: &'static str) -> Error {
    Error::Invalid {
        what: "rate",
        given: given.into(),
        allowed,
    }
}

impl FromStr for Rate {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let (count, window) = text.split_once('/').ok_or_else(|| invalid(text, FORM))?;
        let window = match window.trim() {
            unit if unit.starts_with(char::is_alphabetic) => format!("1{unit}"),
            window => window.into(),
        };
        if duration::advice(&window).is_some() {
            return Err(invalid(text, "`m` for minutes or `month`, not `M`"));
        }

        let rate = || Self::new(count.trim().parse().ok()?, duration::parse(&window)?).ok();
        rate().ok_or_else(|| invalid(text, FORM))
    }
}

impl fmt::Display for Rate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let window = humantime::format_duration(self.window);
        write!(f, "{}/{window}", self.count)
    }
}

impl Serialize for Rate {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Rate {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        struct Text;

        impl de::Visitor<'_> for Text {
            type Value = Rate;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(FORM)
            }

            fn visit_str<E: de::Error>(self, text: &str) -> Result<Rate, E> {
                text.parse().map_err(E::custom)
            }
        }

        from.deserialize_str(Text)
    }
}
