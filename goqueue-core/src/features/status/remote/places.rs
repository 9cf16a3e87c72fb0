//! Limits the number of jobs that an endpoint works on, over all workers. Each of them holds a
//! *place*, which is a record that expires.

use std::time::Duration;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::kinds::PLACE;
use crate::{
    driver::RecordKey,
    error::Result,
    job::JobId,
    queue::Queue,
    store::{Entry, Write},
    system::random_number,
};

const FEATURE: &str = "max_accepted";

#[derive(Default, Serialize, Deserialize)]
struct Holder {
    request: Option<JobId>,
}

/// The places of one endpoint.
#[derive(Debug)]
pub struct Places {
    endpoint: String,
    count: u32,
    /// The numbers of the places that were free when they were last seen.
    free: Mutex<Vec<u32>>,
    reading: tokio::sync::Mutex<()>,
}

/// A place that a request has taken.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Place(String, u32);

/// Returns what is announced when a place of an endpoint is freed.
fn freed_key(endpoint: &str) -> RecordKey {
    PLACE.key(endpoint)
}

impl Places {
    /// Creates the places of the endpoint with this name.
    #[must_use]
    pub fn new(endpoint: &str, count: u32) -> Self {
        Self {
            endpoint: endpoint.into(),
            count,
            free: Mutex::default(),
            reading: tokio::sync::Mutex::default(),
        }
    }

    fn place(&self, number: u32) -> Place {
        Place(self.endpoint.clone(), number)
    }

    /// Takes a place for this long, unless all are taken.
    ///
    /// # Errors
    /// The error of the state store.
    pub async fn take(
        &self,
        queue: &Queue,
        request: JobId,
        time: Duration,
    ) -> Result<Option<Place>> {
        let store = queue.store(FEATURE)?;
        let request = Some(request);

        while self.has_free(queue).await? {
            let Some(place) = self.free.lock().pop().map(|number| self.place(number)) else {
                continue;
            };

            let write = Write::insert(place.key(), &Holder { request }).expires_in(time);
            if store.write_one(write).await? {
                return Ok(Some(place));
            }
        }

        Ok(None)
    }

    async fn has_free(&self, queue: &Queue) -> Result<bool> {
        let _one_reader = self.reading.lock().await;
        if !self.free.lock().is_empty() {
            return Ok(true);
        }

        let keys = Vec::from_iter((0..self.count).map(|number| self.place(number).key()));
        let records = queue.store(FEATURE)?.read(&keys).await?;
        let free = (0..).zip(records).filter(|(_, record)| record.is_none());
        let mut free = Vec::from_iter(free.map(|(number, _)| number));

        // Start at a random place, so that workers do not all compete for the same places.
        let first = random_number().checked_rem(free.len() as u64);
        free.rotate_left(first.unwrap_or_default() as usize);
        *self.free.lock() = free;
        Ok(first.is_some())
    }

    /// Waits until a place may be free.
    pub async fn wait(&self, queue: &Queue) {
        let mut polling = queue.polling(&freed_key(&self.endpoint));
        while !self.has_free(queue).await.unwrap_or(false) {
            polling.pause(Duration::MAX).await;
        }
    }
}

impl Place {
    fn key(&self) -> RecordKey {
        PLACE.key(format!("{}/{}", self.0, self.1))
    }

    /// Keeps the place for this long from now, if the request still has it.
    ///
    /// # Errors
    /// The error of the state store.
    pub async fn keep(&self, queue: &Queue, request: JobId, time: Duration) -> Result<()> {
        let renew = |entry: Entry<Holder>| async move {
            let is_own = entry.value.request == Some(request);
            Ok((is_own.then(|| entry.write().expires_in(time)), ()))
        };
        queue.store(FEATURE)?.update(self.key(), renew).await
    }

    /// Frees the place, if the request still has it. After an error, it expires.
    pub async fn free(&self, queue: &Queue, request: JobId) {
        let delete = |entry: Entry<Holder>| async move {
            let is_own = entry.value.request == Some(request);
            Ok((entry.deletion().filter(|_| is_own), ()))
        };

        match async { queue.store(FEATURE)?.update(self.key(), delete).await }.await {
            Ok(()) => queue.announce(&freed_key(&self.0)),
            Err(error) => tracing::debug!(%error, "failed to free the place of a job; it expires"),
        }
    }
}
