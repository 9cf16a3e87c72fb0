//! Finds the jobs that wait for a key.

use serde::Serialize;

use super::{
    inbox,
    record::{WAITER, Waiter, Waiters, waiter_prefix},
    signal::check_key,
};
use crate::{
    error::{Result, capability},
    job::{JobId, QueueName},
    queue::Queue,
    step,
};

/// A job that waits for a signal or a message.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct WaitingJob {
    /// Its id.
    pub id: JobId,
    /// Its queue.
    pub queue: QueueName,
    /// The name of its type.
    pub name: String,
    /// When its wait times out, in milliseconds since the Unix epoch.
    pub until: Option<u64>,
}

impl Queue {
    /// Returns up to `most` jobs that wait for the signal with this key, or with `for_message` for
    /// a message.
    #[doc(hidden)]
    pub async fn waiting_for(
        &self,
        key: &str,
        for_message: bool,
        most: usize,
    ) -> Result<Vec<WaitingJob>> {
        check_key("signal key", key)?;
        let key = if for_message {
            inbox::signal_of(key)
        } else {
            key.into()
        };

        let store = self.store(capability::SIGNALS)?;
        let mut jobs = Vec::<WaitingJob>::new();
        let mut waiters = Waiters::<Waiter>::new(WAITER, waiter_prefix(&key));
        let now = store.now().await?;

        while jobs.len() < most
            && let Some(mut page) = waiters.next(store).await?
        {
            page.retain(|one| {
                one.signal.as_ref() == Some(&key) && one.until.is_none_or(|until| now <= until)
            });

            // A waiter stays until its job has read the ending.
            let endings = Vec::from_iter(page.iter().map(|one| step::key(one.job, &one.step)));
            let all = page.into_iter().zip(store.read(&endings).await?);
            jobs.extend(
                all.filter(|(_, ending)| ending.is_none())
                    .map(|(one, _)| WaitingJob {
                        id: one.job,
                        queue: one.queue,
                        name: one.name,
                        until: one.until,
                    }),
            );
            jobs.dedup_by_key(|job| job.id);
        }

        jobs.truncate(most);
        Ok(jobs)
    }
}
