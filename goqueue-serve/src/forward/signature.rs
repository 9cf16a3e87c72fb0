//! The symmetric signatures of Standard Webhooks.

use base64::{Engine, prelude::BASE64_STANDARD};
use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;

use super::endpoint::Invalid;

/// The shortest key that the specification allows, in bytes.
const SHORTEST: usize = 24;

pub(super) struct Secret(Hmac<Sha256>);

impl Secret {
    pub(super) fn parse(text: &str) -> Result<Self, Invalid> {
        let invalid = |given: &str| Invalid::new("secret", "at least 24 bytes in base64", given);
        let text = String::from_iter(text.split_whitespace());
        let key = BASE64_STANDARD.decode(text.strip_prefix("whsec_").unwrap_or(&text));
        let key = key.map_err(|_| invalid("text that is not base64"))?;

        let mac = Hmac::new_from_slice(&key)
            .ok()
            .filter(|_| key.len() >= SHORTEST);
        mac.map(Self)
            .ok_or_else(|| invalid(&format!("{} bytes", key.len())))
    }
}

/// Returns the value of the header `webhook-signature`.
pub(super) fn sign(secrets: &[Secret], id: &str, timestamp: &str, body: &[u8]) -> String {
    let signatures = secrets.iter().map(|Secret(mac)| {
        let mut mac = mac.clone();
        for part in [id.as_bytes(), b".", timestamp.as_bytes(), b".", body] {
            mac.update(part);
        }
        format!("v1,{}", BASE64_STANDARD.encode(mac.finalize().into_bytes()))
    });
    Vec::from_iter(signatures).join(" ")
}
