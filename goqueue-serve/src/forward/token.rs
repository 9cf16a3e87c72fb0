//! The token in the URL of a callback: the id of one request, and a MAC of it.
//!
//! A callback may arrive before the 202, when nothing is stored about its request yet. So the token has to prove itself. Its key
//! is in the state store, so that every process accepts it, also after a restart and without the endpoint's settings.

use std::time::Duration;

use base64::{Engine, prelude::BASE64_URL_SAFE_NO_PAD};
use goqueue_core::{
    Error, Queue, Result,
    driver::{Record, RecordKey, RecordWrite, StateStore, WriteCondition},
};
use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;
use tokio::{
    sync::Mutex,
    time::{Instant, timeout},
};

use super::client::provider;

/// How long a process uses the key before it reads it again. So all agree again after the store has lost its data.
const TRUSTED_FOR: Duration = Duration::from_secs(60);

type Key = Hmac<Sha256>;

#[derive(Default)]
pub(super) struct Tokens(Mutex<Option<(Instant, Key)>>);

impl Tokens {
    pub(super) async fn issue(&self, queue: &Queue, request: &str) -> Result<String> {
        let mac = self.key(queue).await?.chain_update(request).finalize();
        let mac = BASE64_URL_SAFE_NO_PAD.encode(mac.into_bytes());
        Ok(format!("{request}_{mac}"))
    }

    /// Returns the id of the request if the token is genuine.
    pub(super) async fn verify<'a>(
        &self,
        queue: &Queue,
        token: &'a str,
    ) -> Result<Option<&'a str>> {
        let Some((request, mac)) = token.split_once('_') else {
            return Ok(None);
        };
        let Ok(mac) = BASE64_URL_SAFE_NO_PAD.decode(mac) else {
            return Ok(None);
        };
        let expected = self.key(queue).await?.chain_update(request);
        Ok(expected.verify_slice(&mac).is_ok().then_some(request))
    }

    async fn key(&self, queue: &Queue) -> Result<Key> {
        let (driver, after) = (queue.capabilities().driver, queue.config().enqueue_timeout);
        let capability = "signals";
        let store = queue
            .state_store()
            .ok_or(Error::Unsupported { driver, capability })?;
        let key = async {
            let mut known = self.0.lock().await;
            match &*known {
                Some((read_at, key)) if read_at.elapsed() < TRUSTED_FOR => Ok(key.clone()),
                _ => {
                    let key = read_or_create(store).await?;
                    *known = Some((Instant::now(), key.clone()));
                    Ok(key)
                }
            }
        };
        let operation = "read state";
        let key = timeout(after, key).await;
        key.unwrap_or(Err(Error::Timeout {
            driver,
            operation,
            after,
        }))
    }
}

async fn read_or_create(store: &dyn StateStore) -> Result<Key> {
    let unusable = |given: &str| Error::InvalidSetting {
        setting: "key of callbacks",
        given: given.into(),
        allowed: "random bytes",
    };
    let name = RecordKey::new("callbacks", "key");
    loop {
        if let Some(Some(record)) = store.read(vec![name.clone()]).await?.pop() {
            return Key::new_from_slice(&record.value).map_err(|_| unusable("a wrong length"));
        }
        let mut key = [0; 32];
        let filled = provider().secure_random.fill(&mut key);
        filled.map_err(|_| unusable("none from the system"))?;
        // A JSON string, since records are JSON.
        let record = Record::new(format!("\"{}\"", BASE64_URL_SAFE_NO_PAD.encode(key)));
        let write = RecordWrite::new(name.clone(), WriteCondition::Absent, Some(record));
        store.write(vec![write]).await?;
    }
}
