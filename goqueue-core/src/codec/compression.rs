//! The codec that compresses.

use miniz_oxide::{
    deflate::compress_to_vec_zlib,
    inflate::{TINFLStatus, decompress_to_vec_zlib_with_limit},
};

use super::PayloadCodec;
use crate::error::BoxError;

const LABEL: &str = "zlib";
const LEVEL: u8 = 6;

pub(super) static DEFAULT: Compression = Compression::new();

/// A [codec](super) that compresses large values with zlib. It skips values that would not get
/// smaller. Needs the Cargo feature `compression`.
///
/// Every program with the feature `compression` reads such values, also without this codec.
///
/// ```
/// # use goqueue_core::{Queue, codec::Compression};
/// # fn example(queue: Queue) -> Queue {
/// queue.with_codec(Compression::new().min_size(4096))
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Compression {
    min_size: usize,
    max_size: usize,
}

impl Compression {
    /// Creates a codec for values of 1 KiB to 16 MiB.
    #[must_use]
    pub const fn new() -> Self {
        Self {
            min_size: 1024,
            max_size: 16 << 20,
        }
    }

    /// Sets the size in bytes below which a value is not compressed.
    #[must_use]
    pub const fn min_size(mut self, bytes: usize) -> Self {
        self.min_size = bytes;
        self
    }

    /// Sets the size in bytes to which a value may inflate. A job that exceeds it becomes a dead
    /// letter, so raise it on workers first. Larger values are not compressed.
    #[must_use]
    pub const fn max_size(mut self, bytes: usize) -> Self {
        self.max_size = bytes;
        self
    }
}

impl Default for Compression {
    fn default() -> Self {
        Self::new()
    }
}

impl PayloadCodec for Compression {
    fn encode(&self, _: &str, data: &mut Vec<u8>) -> Result<Option<&str>, BoxError> {
        if !(self.min_size..=self.max_size).contains(&data.len()) {
            return Ok(None);
        }

        let small = compress_to_vec_zlib(data, LEVEL);
        // Base64 adds a third, and the label and its mark some bytes.
        if small.len() * 4 / 3 + 32 >= data.len() {
            return Ok(None);
        }

        *data = small;
        Ok(Some(LABEL))
    }

    fn knows(&self, label: &str) -> bool {
        label == LABEL
    }

    fn decode(&self, _: &str, _: &str, data: &mut Vec<u8>) -> Result<(), BoxError> {
        let limit = self.max_size;
        *data =
            decompress_to_vec_zlib_with_limit(data, limit).map_err(|error| match error.status {
                TINFLStatus::HasMoreOutput => {
                    format!("expected at most {limit} bytes once inflated")
                }
                _ => "the data is damaged".into(),
            })?;
        Ok(())
    }
}
