//! Reserved jobs, their leases, and the tokens that tell deliveries apart.

use std::{
    any::Any,
    fmt,
    hash::{Hash, Hasher},
    sync::Arc,
};

use bytes::Bytes;

use crate::job::{JobId, QueueName};

/// A reserved job.
#[derive(Clone, Debug)]
pub struct Reserved {
    /// The bytes that were pushed.
    pub body: Bytes,
    /// The number of this delivery, starting at 1.
    pub attempt: u32,
    /// How many earlier deliveries ended because their lease expired. They are included in
    /// `attempt`. 0 if the backend cannot distinguish them
    /// ([`lost_deliveries`](super::Capabilities::lost_deliveries)).
    pub lost: u32,
    /// The lease of this delivery.
    pub lease: Lease,
}

/// The right to run a job until the lease expires. Needed to extend it and to settle the job.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Lease {
    /// The queue it was reserved from.
    pub queue: QueueName,
    /// The id of the job.
    pub id: JobId,
    /// Distinguishes this delivery from all others of the same job.
    pub token: LeaseToken,
}

/// A fencing token. Only the driver that created it can interpret it.
#[derive(Clone)]
pub struct LeaseToken {
    value: Token,
    /// Not part of the identity of a delivery, so comparisons and hashes ignore it. It is here
    /// because drivers construct `Lease` and destructure `Verdict::Release` field by field.
    place: Option<Place>,
}

/// What a worker asks for when it releases a job.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Place {
    Kept,
    GivenUp,
}

impl PartialEq for LeaseToken {
    fn eq(&self, other: &Self) -> bool {
        self.value == other.value
    }
}

impl Eq for LeaseToken {}

impl Hash for LeaseToken {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.value.hash(state);
    }
}

impl Lease {
    /// Returns an equal lease whose job needs no place when it is released: neither in its group,
    /// nor in its queue. So a driver without
    /// [`release_without_attempt`](super::Capabilities::release_without_attempt) may give the
    /// attempt back by storing the job again.
    #[must_use]
    pub fn without_place(mut self) -> Self {
        self.token.place = Some(Place::GivenUp);
        self
    }

    /// Returns whether the lease comes from [`without_place`](Self::without_place).
    #[must_use]
    pub fn is_without_place(&self) -> bool {
        self.token.place == Some(Place::GivenUp)
    }

    /// Returns an equal lease, under which a job that is released with a delay keeps its place in
    /// its group. Workers use it for jobs that wait for the rate or the hold of their group.
    #[must_use]
    pub fn with_place(mut self) -> Self {
        self.token.place = Some(Place::Kept);
        self
    }

    /// Returns whether the lease comes from [`with_place`](Self::with_place).
    #[must_use]
    pub fn is_with_place(&self) -> bool {
        self.token.place == Some(Place::Kept)
    }
}

#[derive(Clone)]
enum Token {
    Number(u64),
    Text(Arc<str>),
    Shared(Arc<dyn Any + Send + Sync>),
}

/// Stands for the lease of a job that a worker runs without reserving it.
struct InPlace;

impl LeaseToken {
    fn new(value: Token) -> Self {
        Self { value, place: None }
    }

    pub(crate) fn in_place() -> Self {
        Self::shared(Arc::new(InPlace))
    }

    pub(crate) fn is_in_place(&self) -> bool {
        matches!(&self.value, Token::Shared(value) if value.is::<InPlace>())
    }

    /// Creates a token from a driver-specific value, for data about a delivery that the backend
    /// does not store. It is equal to its clones and to no other token.
    #[must_use]
    pub fn shared<T: Any + Send + Sync>(value: Arc<T>) -> Self {
        Self::new(Token::Shared(value))
    }

    /// Returns the value the token was created from, if it has this type.
    #[must_use]
    pub fn as_shared<T: Any + Send + Sync>(&self) -> Option<Arc<T>> {
        match &self.value {
            Token::Shared(value) => Arc::clone(value).downcast().ok(),
            Token::Number(_) | Token::Text(_) => None,
        }
    }

    /// Returns the number the token was created from, if any.
    #[must_use]
    pub fn as_number(&self) -> Option<u64> {
        match self.value {
            Token::Number(number) => Some(number),
            Token::Text(_) | Token::Shared(_) => None,
        }
    }

    /// Returns the text the token was created from, if any.
    #[must_use]
    pub fn as_text(&self) -> Option<&str> {
        match &self.value {
            Token::Text(text) => Some(text),
            Token::Number(_) | Token::Shared(_) => None,
        }
    }
}

/// Returns the address of a shared value. It is unique while a token holds the value.
fn address(value: &Arc<dyn Any + Send + Sync>) -> usize {
    Arc::as_ptr(value).cast::<()>() as usize
}

impl PartialEq for Token {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Number(one), Self::Number(two)) => one == two,
            (Self::Text(one), Self::Text(two)) => one == two,
            (Self::Shared(one), Self::Shared(two)) => address(one) == address(two),
            _ => false,
        }
    }
}

impl Eq for Token {}

impl Hash for Token {
    fn hash<H: Hasher>(&self, state: &mut H) {
        match self {
            Self::Number(number) => number.hash(state),
            Self::Text(text) => text.hash(state),
            Self::Shared(value) => address(value).hash(state),
        }
    }
}

impl From<u64> for LeaseToken {
    fn from(number: u64) -> Self {
        Self::new(Token::Number(number))
    }
}

impl From<&str> for LeaseToken {
    fn from(text: &str) -> Self {
        Self::new(Token::Text(text.into()))
    }
}

impl From<String> for LeaseToken {
    fn from(text: String) -> Self {
        Self::new(Token::Text(text.into()))
    }
}

impl fmt::Debug for LeaseToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.value {
            Token::Number(number) => number.fmt(f),
            Token::Text(text) => f.write_str(text),
            Token::Shared(value) => write!(f, "{:#x}", address(value)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shared_token_equals_its_clones_only_and_gives_its_value_back() {
        let value = Arc::new(String::from("receipt"));
        let token = LeaseToken::shared(Arc::clone(&value));

        assert_eq!(token, token.clone());
        assert_ne!(token, LeaseToken::shared(Arc::new((*value).clone())));
        assert_ne!(token, LeaseToken::from("receipt"));

        assert_eq!(token.as_shared::<String>(), Some(value));
        assert!(token.as_shared::<u64>().is_none() && token.as_text().is_none());
        assert!(!format!("{token:?}").contains("receipt"));
    }
}
