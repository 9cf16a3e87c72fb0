//! Keeps the unique keys of a job type in force after it is renamed.
//!
//! Such a key begins with the name of its type. While a stored job holds the key under another name
//! of the type, a new job asks for that former key. So the new job becomes a duplicate, or replaces
//! the stored job, as usual.

use std::time::Duration;

use futures_util::{StreamExt, future::BoxFuture, stream};
use tokio::time::timeout;

use super::Queue;
use crate::{
    driver::{Feature, NewJob, Routing, transaction::Connection},
    error::Result,
    job::{Envelope, aliases, reserved::ordering_key_of, shorten_key},
};

/// How many jobs are checked at the same time.
const AT_ONCE: usize = 16;

impl Queue {
    /// Gives each job the key that is taken under another name of its type, if there is one. Makes
    /// no call for types without aliases.
    pub(crate) fn adopt_former_keys<'a>(&'a self, jobs: &'a mut [NewJob]) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let Some(routing) = self.driver().routing_for(Feature::Replace) else {
                return;
            };

            // Leaves time for the push: a second copy of a job is better than none.
            let patience = self.config().enqueue_timeout / 4;

            let mut checks = Vec::new();
            for job in jobs {
                let keys = job.former_keys();
                if !keys.is_empty() {
                    checks.push(adopt(routing, job, keys, patience));
                }
            }

            stream::iter(checks)
                .buffer_unordered(AT_ONCE)
                .collect::<()>()
                .await;
        })
    }

    /// Like [`adopt_former_keys`](Self::adopt_former_keys), but on the connection of the program's
    /// transaction if the driver can. Behind a pooler, no other connection may be free.
    pub(crate) async fn adopt_former_keys_in(
        &self,
        connection: &mut Connection<'_>,
        jobs: &mut [NewJob],
    ) -> Result<()> {
        let mut owners = Vec::new();
        let mut keys = Vec::new();
        for (at, job) in jobs.iter().enumerate() {
            for key in job.former_keys() {
                owners.push(at);
                keys.push((job.queue.clone(), key));
            }
        }
        let routing = self.driver().routing_for(Feature::Replace);
        let Some(routing) = routing.filter(|_| !keys.is_empty()) else {
            return Ok(());
        };

        let Some(taken) = routing.keys_taken_in(connection, &keys).await? else {
            self.adopt_former_keys(jobs).await;
            return Ok(());
        };

        // In reverse, so that the first of a job's keys wins, as it does outside a transaction.
        for ((at, (_, key)), is_taken) in owners.into_iter().zip(keys).zip(taken).rev() {
            if is_taken {
                jobs[at].adopt_key(key);
            }
        }
        Ok(())
    }
}

async fn adopt(routing: &dyn Routing, job: &mut NewJob, keys: Vec<String>, patience: Duration) {
    for key in keys {
        let holder = timeout(patience, routing.key_holder(&job.queue, &key)).await;
        match holder {
            Ok(Ok(None)) => {}
            Ok(Ok(Some(_))) => return job.adopt_key(key),
            Ok(Err(_)) | Err(_) => {
                tracing::warn!(job = %job.id, "failed to check the unique key under a former name");
                return;
            }
        }
    }
}

/// Returns the forms of a unique key under the other names of its type.
pub(crate) fn former_keys(key: &str) -> Vec<String> {
    let Some((name, value)) = key.split_once('#') else {
        return Vec::new();
    };

    let key_of = |other| {
        let mut key = format!("{other}#{value}");
        shorten_key(&mut key);
        key
    };
    aliases::others(name).into_iter().map(key_of).collect()
}

impl NewJob {
    /// Returns the unique keys that this job would have under the
    /// [other names](crate::Job::ALIASES) of its type.
    ///
    /// The queue checks them before it calls the driver.
    #[must_use]
    pub fn former_keys(&self) -> Vec<String> {
        let unique = self.unique.as_ref();
        unique.map_or_else(Vec::new, |unique| former_keys(&unique.key))
    }

    /// Replaces its unique key with one of its [former keys](Self::former_keys) that is taken.
    pub fn adopt_key(&mut self, key: String) {
        let (Some(unique), Ok(mut envelope)) = (&mut self.unique, Envelope::decode(&self.body))
        else {
            return;
        };

        // `replace` and `unique_until_started` derive an ordering key from the unique one.
        if self.ordering_key == Some(ordering_key_of(&unique.key)) {
            self.ordering_key = Some(ordering_key_of(&key));
            envelope.ordering_key.clone_from(&self.ordering_key);
        }

        envelope.unique_key = Some(key.clone());
        unique.key = key;
        self.body = envelope.encode();
    }
}
