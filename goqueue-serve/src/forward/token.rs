//! Issues and verifies the end of a callback URL. The path has the id of one request and a MAC. The
//! query has the request's ticket and a second MAC. An old URL has no query, and stays valid.
//!
//! A callback may arrive before the 202, when nothing is stored about its request yet. So the token
//! has to prove itself. Its key is in the state store, so that every process accepts it, also after
//! a restart and without the endpoint's settings.

use std::time::Duration;

use base64::{Engine, prelude::BASE64_URL_SAFE_NO_PAD};
use goqueue_core::{
    Error, JobId, Queue, Result,
    driver::{Record, RecordKey, RecordWrite, StateStore, WriteCondition},
    remote::Ticket,
};
use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;
use tokio::{
    sync::Mutex,
    time::{Instant, timeout},
};

use super::client::provider;

/// How long a process uses the key before it reads it again. So all processes agree on a key again
/// after the store has lost its data.
const TRUSTED_FOR: Duration = Duration::from_secs(60);

/// Begins the query.
const TICKET: &str = "ticket=";

type Key = Hmac<Sha256>;

/// The key that signs, and that of a backend whose jobs were moved here.
type Keys = (Key, Option<Key>);

#[derive(Default)]
pub(super) struct Tokens(Mutex<Option<(Instant, Keys)>>);

impl Tokens {
    pub(super) async fn issue(
        &self,
        queue: &Queue,
        request: JobId,
        ticket: &Ticket,
    ) -> Result<String> {
        let key = self.keys(queue).await?.0;
        let request = request.to_string();
        let ticket = BASE64_URL_SAFE_NO_PAD.encode(serde_json::to_vec(ticket).unwrap_or_default());
        let [of_request, of_ticket] = macs(key, &request, &ticket)
            .map(|mac| BASE64_URL_SAFE_NO_PAD.encode(mac.finalize().into_bytes()));

        Ok(format!(
            "{request}_{of_request}?{TICKET}{ticket}.{of_ticket}"
        ))
    }

    /// Returns the id of the request and its ticket, if the token and the query are genuine.
    pub(super) async fn verify(
        &self,
        queue: &Queue,
        token: &str,
        query: &str,
    ) -> Result<Option<(JobId, Option<Ticket>)>> {
        let decode = |text| BASE64_URL_SAFE_NO_PAD.decode(text).unwrap_or_default();
        let Some((request, mac)) = token.split_once('_') else {
            return Ok(None);
        };
        let given = query.split('&').find_map(|pair| pair.strip_prefix(TICKET));
        let (ticket, ticket_mac) = given
            .and_then(|text| text.split_once('.'))
            .unwrap_or_default();

        let has_signed = |key| {
            let [of_request, of_ticket] = macs(key, request, ticket);
            of_request.verify_slice(&decode(mac)).is_ok()
                && (given.is_none() || of_ticket.verify_slice(&decode(ticket_mac)).is_ok())
        };
        let (own, moved) = self.keys(queue).await?;
        let is_genuine = has_signed(own) || moved.is_some_and(has_signed);

        let ticket = serde_json::from_slice::<Ticket>(&decode(ticket)).ok();
        let request = request.parse().ok().filter(|_| is_genuine);
        Ok(request.map(|request| (request, ticket.map(|ticket| ticket.of(request)))))
    }

    async fn keys(&self, queue: &Queue) -> Result<Keys> {
        let driver = queue.capabilities().driver;
        let after = queue.config().enqueue_timeout;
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

fn macs(key: Key, request: &str, ticket: &str) -> [Key; 2] {
    let of_request = key.chain_update(request);
    [
        of_request.clone(),
        of_request.chain_update("?").chain_update(ticket),
    ]
}

async fn read_or_create(store: &dyn StateStore) -> Result<Keys> {
    let unusable = |given: &str| Error::InvalidSetting {
        setting: "key of callbacks",
        given: given.into(),
        allowed: "random bytes",
    };
    let names = ["key", "moved key"].map(|id| RecordKey::new("callbacks", id));
    let key_in = |record: &Record| {
        Key::new_from_slice(&record.value).map_err(|_| unusable("a wrong length"))
    };

    loop {
        if let [Some(own), moved] = &store.read(names.to_vec()).await?[..] {
            return Ok((key_in(own)?, moved.as_ref().map(key_in).transpose()?));
        }

        let mut key = [0; 32];
        let filled = provider().secure_random.fill(&mut key);
        filled.map_err(|_| unusable("none from the system"))?;
        // A JSON string, since records are JSON.
        let record = Record::new(format!("\"{}\"", BASE64_URL_SAFE_NO_PAD.encode(key)));
        let write = RecordWrite::new(names[0].clone(), WriteCondition::Absent, Some(record));
        store.write(vec![write]).await?;
    }
}
