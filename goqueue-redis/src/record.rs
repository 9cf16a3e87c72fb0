//! The record of a job. `lua/record.lua` describes the format.

use std::time::Duration;

use bytes::{Buf, BufMut, Bytes};
use goqueue_core::{JobId, dead_letter::DeadReason, driver::NewJob};
use redis::{FromRedisValue, ParsingError, RedisWrite, ToRedisArgs, Value};
use uuid::Uuid;

const FORMAT: u8 = 1;
/// The length of a record without keys, error and body.
const HEADER: usize = 35;
/// Longer errors are truncated to this many bytes.
const MAX_ERROR: usize = 64 * 1024;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Record {
    /// When the job is or was due, or died, in milliseconds since the Unix epoch.
    pub(crate) due: u64,
    pub(crate) id: JobId,
    /// Deliveries that ended because their lease expired.
    pub(crate) lost: u8,
    /// All deliveries that have ended.
    pub(crate) attempts: u32,
    pub(crate) ordering_key: String,
    pub(crate) unique_key: String,
    pub(crate) error: String,
    pub(crate) body: Bytes,
}

impl Record {
    /// Creates the record of a new job.
    pub(crate) fn new(job: &NewJob, due: u64) -> Self {
        let unique = job.unique.as_ref();
        Self {
            due,
            id: job.id,
            lost: 0,
            attempts: 0,
            ordering_key: job.ordering_key.clone().unwrap_or_default(),
            unique_key: unique.map(|unique| unique.key.clone()).unwrap_or_default(),
            error: String::new(),
            body: job.body.clone(),
        }
    }

    /// Returns whether the job has a key, which must be freed when it ends.
    pub(crate) fn has_keys(&self) -> bool {
        !self.ordering_key.is_empty() || !self.unique_key.is_empty()
    }

    pub(crate) fn decode(mut record: Bytes) -> Option<Self> {
        let text = |record: &mut Bytes, length: usize| {
            if length == 0 {
                return Some(String::new());
            }
            let text = (length <= record.len()).then(|| record.split_to(length))?;
            Some(String::from_utf8_lossy(&text).into_owned())
        };

        if record.len() < HEADER || record.get_u8() != FORMAT {
            return None;
        }

        let due = record.get_uint(6);
        let id = Uuid::from_u128(record.get_u128()).into();
        let lost = record.get_u8();
        let attempts = u32::try_from(record.get_uint(3)).ok()?;

        let length = record.try_get_u16().ok()?.into();
        let ordering_key = text(&mut record, length)?;
        let length = record.try_get_u16().ok()?.into();
        let unique_key = text(&mut record, length)?;
        let length = record.try_get_u32().ok()? as usize;
        let error = text(&mut record, length)?;

        Some(Self {
            due,
            id,
            lost,
            attempts,
            ordering_key,
            unique_key,
            error,
            body: record,
        })
    }
}

impl FromRedisValue for Record {
    fn from_redis_value(value: Value) -> Result<Self, ParsingError> {
        Self::decode(Bytes::from_redis_value(value)?).ok_or_else(|| "invalid record".into())
    }
}

impl ToRedisArgs for Record {
    fn write_redis_args<W: ?Sized + RedisWrite>(&self, out: &mut W) {
        let Self {
            ordering_key,
            unique_key,
            error,
            body,
            ..
        } = self;
        let size = HEADER + ordering_key.len() + unique_key.len() + error.len() + body.len();
        let mut record = out.bufmut_for_next_arg(size);

        record.put_u8(FORMAT);
        record.put_uint(self.due, 6);
        record.put_u128(self.id.as_uuid().as_u128());
        record.put_u8(self.lost);
        record.put_uint(self.attempts.into(), 3);

        // A queue rejects keys of more than 256 bytes.
        record.put_uint(ordering_key.len() as u64, 2);
        record.put_slice(ordering_key.as_bytes());
        record.put_uint(unique_key.len() as u64, 2);
        record.put_slice(unique_key.as_bytes());
        record.put_uint(error.len() as u64, 4);
        record.put_slice(error.as_bytes());
        record.put_slice(body);
    }
}

/// Truncates the error of a job to the size that is stored.
pub(crate) fn truncated(error: &str) -> &str {
    &error[..error.floor_char_boundary(MAX_ERROR)]
}

/// Returns the error of a dead letter's record: the reason and the last error.
pub(crate) fn dead_error(reason: DeadReason, error: &str) -> String {
    format!("{reason}\n{}", truncated(error))
}

/// Returns whole milliseconds, rounded up, and at most 4,000 years: times have six bytes.
pub(crate) fn millis(duration: Duration) -> u64 {
    let millis = duration.as_nanos().div_ceil(1_000_000);
    u64::try_from(millis).unwrap_or(u64::MAX).min(1 << 47)
}
