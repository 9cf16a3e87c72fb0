//! The part of a stored job that drivers read.

use std::fmt;

use super::{DEFAULT_GROUP_CONCURRENCY, Group, MAX_GROUP_CONCURRENCY, Priority, hash_key};

const START: &str = r#"{"route":""#;

/// The priority and the group of a job, as a driver needs them.
///
/// The body of a job with either begins with the field `route`. Its parts have fixed positions, so
/// that scripts and SQL need no JSON parser, and it stays with the job wherever the body goes.
///
/// | bytes | content |
/// | --- | --- |
/// | 1 to 10 | `{"route":"` |
/// | 11 | the priority: `h`, `n` or `l`. Without a group, `"` follows |
/// | 12 | `r` if the group has a rate, otherwise `c` |
/// | 13 to 16 | the concurrency, in decimal digits |
/// | 17 to 48 | the 128-bit FNV-1a hash of the key, in lower-case hexadecimal digits |
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Route {
    /// The priority.
    pub priority: Priority,
    /// The group.
    pub group: Option<GroupRoute>,
}

/// The group in a [`Route`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct GroupRoute {
    /// Identifies the group within its queue.
    pub id: GroupId,
    /// The job gets a place while fewer jobs of the group have one. At least 1.
    pub concurrency: u32,
}

/// The hash of a group's key. Displayed as in a [`Route`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct GroupId(u128);

impl GroupId {
    /// Returns the id of the group with this key.
    #[must_use]
    pub fn of(key: &str) -> Self {
        Self(hash_key(key))
    }

    /// Reads an id as it is displayed.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let id = u128::from_str_radix(text, 16).ok();
        id.filter(|_| text.len() == 32).map(Self)
    }
}

impl fmt::Display for GroupId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl Route {
    /// Reads the route from the beginning of a body. Any other bytes have normal priority and no
    /// group.
    #[must_use]
    #[inline]
    pub fn of(body: &[u8]) -> Self {
        let route = body.strip_prefix(START.as_bytes()).and_then(Self::parse);
        route.unwrap_or_default()
    }

    /// Returns whether the job has normal priority and no group.
    #[must_use]
    pub fn is_plain(&self) -> bool {
        *self == Self::default()
    }

    /// Returns the body with a higher priority in its route, which takes precedence over the
    /// priority in the rest of the envelope. Returns `None` if the priority is not higher, or the
    /// body is not a JSON object.
    #[must_use]
    pub fn raised(body: &[u8], to: Priority) -> Option<Vec<u8>> {
        Self::with_priority(body, to).filter(|_| to.is_above(Self::of(body).priority))
    }

    /// Returns the body with another priority in its route. Returns `None` if it has that priority
    /// already, or is not a JSON object.
    #[must_use]
    pub fn with_priority(body: &[u8], to: Priority) -> Option<Vec<u8>> {
        if to == Self::of(body).priority || !body.starts_with(b"{\"") {
            return None;
        }

        let route = Self::encode(to, None).into_bytes();
        Some(match body.strip_prefix(START.as_bytes()) {
            Some(rest) => [&route[..=START.len()], rest.get(1..)?].concat(),
            None => [&route[..], &body[1..]].concat(),
        })
    }

    /// Returns the priority of a body that has a route.
    pub(super) fn priority_in(body: &[u8]) -> Option<Priority> {
        Some(Self::parse(body.strip_prefix(START.as_bytes())?.get(..1)?)?.priority)
    }

    fn parse(text: &[u8]) -> Option<Self> {
        let priority = match text.first()? {
            b'h' => Priority::High,
            b'n' => Priority::Normal,
            b'l' => Priority::Low,
            _ => return None,
        };

        let group = text.get(1..38).and_then(GroupRoute::parse);
        Some(Self { priority, group })
    }

    /// Returns the beginning of a body, up to the comma after the route.
    pub(super) fn encode(priority: Priority, group: Option<&Group>) -> String {
        let group = group.map(|group| {
            let kind = if group.rate.is_some() { 'r' } else { 'c' };
            let concurrency = group.concurrency.unwrap_or(DEFAULT_GROUP_CONCURRENCY);
            let concurrency = concurrency.min(MAX_GROUP_CONCURRENCY);
            format!("{kind}{concurrency:04}{}", GroupId::of(&group.key))
        });

        format!("{START}{priority:.1}{}\",", group.unwrap_or_default())
    }
}

impl GroupRoute {
    fn parse(text: &[u8]) -> Option<Self> {
        let is_digit = |byte: &u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
        if !matches!(text[0], b'c' | b'r') || !text[1..].iter().all(is_digit) {
            return None;
        }

        let text = str::from_utf8(text).ok()?;
        Some(Self {
            id: GroupId(u128::from_str_radix(&text[5..], 16).ok()?),
            concurrency: text[1..5].parse::<u32>().ok()?.max(1),
        })
    }
}
