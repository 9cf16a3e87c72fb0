//! The start of a job that has a unique key.
//!
//! A transaction that drops its job as a duplicate relies on the holder of the key to see its changes. So the driver *pins* the holder
//! until that transaction ends, and a worker asks for pins before the start. With `unique_until_started`, the same call frees the key.

use std::time::Duration;

use tokio::{
    sync::Semaphore,
    time::{Instant, sleep},
};

use crate::{
    context::JobContext,
    driver::{Feature, KeyHolder, Routing},
    error::Result,
    job::membership::Role,
    store::Combiner,
    worker::{
        Settings, Shared,
        hooks::{BeforeRun, Check, Refusal},
    },
};

/// For how long a pinned job keeps its slot, and for how long it is released after that.
const PATIENCE: Duration = Duration::from_secs(1);
/// The most pinned jobs that keep their slots. Each may occupy a connection.
const MOST_WAITING: usize = 4;

pub(crate) struct KeyStarts {
    first_calls: Combiner<KeyHolder, bool, 2>,
    waiting: Semaphore,
}

impl KeyStarts {
    pub(crate) fn new(settings: &Settings) -> Self {
        Self {
            first_calls: Combiner::gathering(),
            waiting: Semaphore::new(settings.concurrency.div_ceil(2).min(MOST_WAITING)),
        }
    }

    /// Returns for how long to release the job, unless it may start.
    async fn start(&self, routing: &dyn Routing, job: KeyHolder) -> Result<Option<Duration>> {
        let serve = |jobs: Vec<KeyHolder>| async move { routing.start_holders(&jobs, false).await };
        if self.first_calls.submit(job.clone(), serve).await? {
            return Ok(None);
        }
        let Ok(_place) = self.waiting.try_acquire() else {
            return Ok(Some(PATIENCE / 4));
        };
        // A job that is released may be pinned again, and with overlapping transactions it would never start.
        let (job, began) = ([job], Instant::now());
        while began.elapsed() < PATIENCE {
            sleep(began.elapsed() / 2).await;
            if routing.start_holders(&job, true).await? == [true] {
                return Ok(None);
            }
        }
        Ok(Some(PATIENCE))
    }
}

impl BeforeRun for KeyStarts {
    fn check<'a>(&'a self, shared: &'a Shared, context: &'a JobContext) -> Option<Check<'a>> {
        let (job, queue) = (context.envelope(), &shared.queue);
        let (key, frees_key) = (job.unique_key.as_ref()?, job.is_unique_until_started());
        let is_packed = job.batch.as_ref().is_some_and(|of| of.role == Role::Start);
        if context.plan().handler.is_none() && !is_packed {
            return None;
        }
        let routing = queue.driver().routing_for(match frees_key {
            true => Feature::Replace,
            false => Feature::Pins,
        })?;
        let holder = KeyHolder {
            queue: context.running().lease().queue.clone(),
            id: job.id,
            key: key.clone(),
            frees_key,
        };
        Some(Box::pin(async move {
            let start = queue.within_deadline("check a job", self.start(routing, holder));
            let delay = start.await.unwrap_or_else(|error| {
                if shared.may_warn_of_store() {
                    tracing::warn!(%error, job = %job.id, "failed to check the unique key of a job; postponing it");
                }
                Some(PATIENCE)
            });
            delay.map(Refusal::InTurn).map_or(Ok(()), Err)
        }))
    }
}
