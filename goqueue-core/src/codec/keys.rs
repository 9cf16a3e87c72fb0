//! The codec that encrypts.
//!
//! A value is stored as its ciphertext, the tag of 16 bytes and the nonce of 24, so that it is
//! encrypted and decrypted in place.

use std::{fmt, fs::File, io, io::Read, path::Path};

use base64::{Engine, prelude::BASE64_STANDARD};
use chacha20poly1305::{AeadInOut, KeyInit, XChaCha20Poly1305, XNonce};

use super::{PayloadCodec, encoded::is_label};
use crate::{error::BoxError, system::random_uuid};

const TAG: usize = 16;
const NONCE: usize = 24;

/// What [`is_key_name`] expects.
pub(crate) const KEY_NAME: &str = "a key name of 1 to 64 ASCII letters, digits, `.`, `-` and `_`";

pub(crate) fn is_key_name(name: &str) -> bool {
    name.len() <= 64 && is_label(name)
}

/// A [codec](super) that encrypts with XChaCha20-Poly1305. It writes with one key, and reads with
/// all. Needs the Cargo feature `encryption`.
///
/// A payload only decrypts for a job with the name that it was enqueued with.
///
/// ```
/// # use goqueue_core::{Queue, codec::Keys};
/// # fn example(queue: Queue) -> std::io::Result<Queue> {
/// let (new, old) = (Keys::read("/run/secrets/new")?, Keys::read("/run/secrets/old")?);
/// Ok(queue.with_codec(Keys::new("2026-12", new).also("2026-06", old)))
/// # }
/// ```
#[derive(Clone)]
pub struct Keys {
    /// The first one encrypts.
    keys: Vec<Key>,
    is_read_only: bool,
    has_invalid_name: bool,
}

#[derive(Clone)]
struct Key {
    label: String,
    cipher: XChaCha20Poly1305,
}

impl Keys {
    /// Creates a codec that encrypts with this key, which has to be random. Its name is stored with
    /// each value, and has 1 to 64 ASCII letters, digits, `.`, `-` and `_`. With any other name,
    /// each call that stores a value fails.
    #[must_use]
    pub fn new(name: impl AsRef<str>, key: [u8; 32]) -> Self {
        let none = Self {
            keys: Vec::new(),
            is_read_only: false,
            has_invalid_name: false,
        };
        none.also(name, key)
    }

    /// Adds a key that only decrypts: a former one, or the next one.
    #[must_use]
    pub fn also(mut self, name: impl AsRef<str>, key: [u8; 32]) -> Self {
        let name = name.as_ref();
        let cipher = XChaCha20Poly1305::new(&key.into());
        self.has_invalid_name |= !is_key_name(name);

        // The label contains a check value of the key. So a worker that has a different key under
        // this name leaves the jobs to others, instead of treating them as damaged.
        let check = derive(&cipher, b"goqueue key test", 0) >> 32;
        let label = format!("key.{name}.{check:08x}");
        self.keys.push(Key { label, cipher });
        self
    }

    /// Stops encrypting new values. All keys still decrypt.
    #[must_use]
    pub fn read_only(mut self) -> Self {
        self.is_read_only = true;
        self
    }

    /// Reads a key from a file with 32 bytes in base64, as `openssl rand -base64 32` writes it.
    ///
    /// # Errors
    /// If the file cannot be read or has no such key. The message has neither the content nor the
    /// path, which may be a key that was given by mistake.
    pub fn read(path: impl AsRef<Path>) -> io::Result<[u8; 32]> {
        let mut text = Vec::new();
        File::open(path)?.take(1024).read_to_end(&mut text)?;

        let invalid = |given: &str| {
            let message = format!("expected 32 bytes in base64, got {given}");
            io::Error::new(io::ErrorKind::InvalidData, message)
        };
        let bytes = BASE64_STANDARD.decode(text.trim_ascii());
        let bytes = bytes.map_err(|_| invalid("other text"))?;
        let key = <[u8; 32]>::try_from(&*bytes);
        key.map_err(|_| invalid(&format!("{} bytes", bytes.len())))
    }

    fn find(&self, label: &str) -> Option<&XChaCha20Poly1305> {
        let key = self.keys.iter().find(|key| key.label == label);
        key.map(|key| &key.cipher)
    }
}

/// Returns a number that only the holders of the key can compute: the tag of an empty message, with
/// the input as its nonce. Nothing else is ever encrypted with such a nonce.
fn derive(cipher: &XChaCha20Poly1305, purpose: &[u8; 16], input: u64) -> u64 {
    let mut nonce = XNonce::default();
    nonce[..16].copy_from_slice(purpose);
    nonce[16..].copy_from_slice(&input.to_le_bytes());

    // Only a message of 256 GiB fails.
    let tag = cipher.encrypt_inout_detached(&nonce, &[], (&mut [][..]).into());
    (u128::from_be_bytes(tag.unwrap_or_default().into()) >> 64) as u64
}

/// Returns a nonce with 184 random bits.
fn random_nonce() -> XNonce {
    let mut nonce = XNonce::default();
    nonce[..16].copy_from_slice(random_uuid().as_bytes());
    nonce[16..].copy_from_slice(&random_uuid().as_bytes()[8..]);
    nonce
}

impl PayloadCodec for Keys {
    fn encode(&self, name: &str, data: &mut Vec<u8>) -> Result<Option<&str>, BoxError> {
        if self.has_invalid_name {
            return Err(format!("expected {KEY_NAME}").into());
        }
        let Some(key) = self.keys.first().filter(|_| !self.is_read_only) else {
            return Ok(None);
        };

        let nonce = random_nonce();
        data.reserve_exact(TAG + NONCE);
        key.cipher
            .encrypt_in_place(&nonce, name.as_bytes(), data)
            .map_err(|_| "the value is too large to encrypt")?;
        data.extend_from_slice(&nonce);

        Ok(Some(&key.label))
    }

    fn knows(&self, label: &str) -> bool {
        self.find(label).is_some()
    }

    fn decode(&self, label: &str, name: &str, data: &mut Vec<u8>) -> Result<(), BoxError> {
        const FAILED: &str = "authentication failed: the data or the name of its job was changed";

        let cipher = self.find(label).ok_or("unknown key")?;
        let nonce = XNonce::from(*data.last_chunk::<NONCE>().ok_or(FAILED)?);
        data.truncate(data.len() - NONCE);

        let opened = cipher.decrypt_in_place(&nonce, name.as_bytes(), data);
        opened.map_err(|_| FAILED.into())
    }

    fn encrypts(&self) -> bool {
        true
    }

    fn keyed_hash(&self, label: &str, hash: u64) -> u64 {
        let cipher = self.find(label);
        cipher.map_or(hash, |cipher| derive(cipher, b"goqueue job hash", hash))
    }
}

impl fmt::Debug for Keys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let labels = Vec::from_iter(self.keys.iter().map(|key| &key.label));
        f.debug_struct("Keys")
            .field("labels", &labels)
            .field("is_read_only", &self.is_read_only)
            .finish_non_exhaustive()
    }
}
