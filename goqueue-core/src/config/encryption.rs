//! The table `[encryption]`.
//!
//! No error message quotes a value of this table: a key may have been given in place of its name or
//! its file.

use std::{collections::BTreeMap, path::PathBuf};

use serde::Deserialize;

use super::ConfigError;
use crate::{
    codec::{Codecs, PayloadCodec},
    error::BoxError,
};

/// The value of `write` that stores new values as they are.
const NONE: &str = "none";

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RawEncryption {
    /// The names of the keys and their files, such as `{ "2026-12" = "/run/secrets/key" }`. Each
    /// file has 32 bytes in base64. All keys decrypt. There is one variable for each key:
    /// `GOQUEUE_ENCRYPTION__KEYS__NAME`. Default: none.
    #[serde(default)]
    keys: BTreeMap<String, PathBuf>,
    /// The name of the key that encrypts new values, or `"none"` to store them as they are.
    /// `"none"` needs no key, and also lets a program enqueue where others encrypt. Required with
    /// keys.
    write: Option<String>,
}

/// The keys, read from their files.
#[derive(Clone, Debug, Default)]
pub(crate) struct Encryption {
    pub(crate) codecs: Codecs,
    /// The keys and values to list among the settings.
    pub(super) settings: Vec<(String, String)>,
}

/// Stands for `write = "none"` without keys. It encodes nothing, but counts as the program's choice
/// about encryption.
struct NoKeys;

impl PayloadCodec for NoKeys {
    fn encode(&self, _: &str, _: &mut Vec<u8>) -> Result<Option<&str>, BoxError> {
        Ok(None)
    }

    fn knows(&self, _: &str) -> bool {
        false
    }

    fn decode(&self, _: &str, _: &str, _: &mut Vec<u8>) -> Result<(), BoxError> {
        Err("no keys".into())
    }

    fn encrypts(&self) -> bool {
        true
    }
}

impl RawEncryption {
    pub(super) fn read(self) -> Result<Encryption, ConfigError> {
        if !self.keys.is_empty() || self.write.as_deref() != Some(NONE) {
            return self.read_keys();
        }

        Ok(Encryption {
            codecs: Codecs::of(NoKeys),
            settings: vec![("encryption.write".into(), NONE.into())],
        })
    }

    #[cfg(not(feature = "encryption"))]
    fn read_keys(self) -> Result<Encryption, ConfigError> {
        let problem =
            "encryption is not compiled in: enable the Cargo feature `encryption` of `goqueue`";
        Err(ConfigError::new("encryption", problem))
    }

    #[cfg(feature = "encryption")]
    fn read_keys(self) -> Result<Encryption, ConfigError> {
        use crate::codec::{KEY_NAME, Keys, is_key_name};

        let mut keys = Vec::new();
        let mut settings = Vec::new();
        for (name, path) in &self.keys {
            if !is_key_name(name) || name == NONE {
                let problem = format!("expected {KEY_NAME}, other than `{NONE}`");
                return Err(ConfigError::new("encryption.keys", problem));
            }

            let setting = format!("encryption.keys.{name}");
            let key = Keys::read(path).map_err(|error| {
                let hint = match super::unexpanded(path) {
                    Some(_) => " (`~` and variables are not expanded)",
                    None => "",
                };
                let problem = format!("failed to read the file of the key: {error}{hint}");
                ConfigError::new(&setting, problem)
            })?;

            keys.push((name, key));
            settings.push((setting, "***".into()));
        }

        let write = self.write.unwrap_or_default();
        // The key named by `write` goes first, since the first key encrypts.
        keys.sort_by_key(|(name, _)| **name != write);
        let Some(((first, key), others)) = keys.split_first() else {
            let problem =
                "expected at least one key, such as `{ \"2026-12\" = \"/run/secrets/key\" }`";
            return Err(ConfigError::new("encryption.keys", problem));
        };

        let add = |all: Keys, (name, key): &(&String, [u8; 32])| all.also(name, *key);
        let mut all = others.iter().fold(Keys::new(first, *key), add);
        if write == NONE {
            all = all.read_only();
        } else if **first != write {
            let names = Vec::from_iter(self.keys.keys().map(String::as_str)).join("`, `");
            let problem = format!("expected the name of a key (`{names}`), or `{NONE}`");
            return Err(ConfigError::new("encryption.write", problem));
        }

        settings.insert(0, ("encryption.write".into(), write));
        let codecs = Codecs::of(all);
        Ok(Encryption { codecs, settings })
    }
}
