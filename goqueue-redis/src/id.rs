//! Reads the id of a job from a reply.

use goqueue_core::JobId;
use redis::{FromRedisValue, ParsingError, Value};
use uuid::Uuid;

/// The 16 bytes of a job's id.
///
/// redis can read a `Uuid` with its feature `uuid`, but that needs a newer version of uuid than
/// goqueue does.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct StoredId([u8; 16]);

impl FromRedisValue for StoredId {
    fn from_redis_value(value: Value) -> Result<Self, ParsingError> {
        FromRedisValue::from_redis_value(value).map(Self)
    }
}

impl From<StoredId> for JobId {
    fn from(id: StoredId) -> Self {
        Uuid::from_bytes(id.0).into()
    }
}
