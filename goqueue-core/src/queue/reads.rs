//! Reads of single records that share their calls, so that callers who poll cannot use up the connections.

use std::{collections::BTreeMap, mem};

use parking_lot::Mutex;
use tokio::sync::{Semaphore, oneshot};

use super::Queue;
use crate::{
    driver::{Record, RecordKey, StateStore},
    error::Result,
};

/// The most calls at a time.
const CALLS: usize = 2;

type Reply = oneshot::Sender<Option<Record>>;

#[derive(Debug)]
pub(super) struct Reads {
    waiting: Mutex<BTreeMap<RecordKey, Vec<Reply>>>,
    calls: Semaphore,
}

impl Default for Reads {
    fn default() -> Self {
        Self {
            waiting: Mutex::default(),
            calls: Semaphore::new(CALLS),
        }
    }
}

impl Queue {
    /// Reads a record with a call that begins after this one. `None` also without a state store.
    pub(crate) async fn read_shared(&self, key: &RecordKey) -> Result<Option<Record>> {
        match self.state_store() {
            Some(store) => self.0.reads.read(store, key).await,
            None => Ok(None),
        }
    }
}

impl Reads {
    async fn read(&self, store: &dyn StateStore, key: &RecordKey) -> Result<Option<Record>> {
        // Starts over if the caller who took the request has failed or is gone.
        loop {
            let (reply, mut answer) = oneshot::channel();
            self.waiting
                .lock()
                .entry(key.clone())
                .or_default()
                .push(reply);
            let permit = tokio::select! {
                biased;
                answer = &mut answer => match answer {
                    Ok(record) => return Ok(record),
                    Err(_) => continue,
                },
                permit = self.calls.acquire() => permit,
            };
            match self.answer_all(store).await {
                // The cause may be the record of another caller.
                Err(error) if !error.is_transient() => {
                    return Ok(store.read(vec![key.clone()]).await?.pop().flatten());
                }
                result => result?,
            }
            drop(permit);
            if let Ok(record) = answer.await {
                return Ok(record);
            }
        }
    }

    async fn answer_all(&self, store: &dyn StateStore) -> Result<()> {
        let waiting = mem::take(&mut *self.waiting.lock());
        if waiting.is_empty() {
            return Ok(());
        }
        let (keys, replies): (Vec<RecordKey>, Vec<Vec<Reply>>) = waiting.into_iter().unzip();
        for (record, replies) in store.read(keys).await?.into_iter().zip(replies) {
            for reply in replies {
                let _ = reply.send(record.clone());
            }
        }
        Ok(())
    }
}
