//! A server that has reached `maxmemory`: it refuses new work, and has to let accepted work end.
//!
//! A script bypasses the limit if its first write needs no memory. All writes of records use this.
//! So do pushes of the successors of running jobs, and of *promised* jobs, which were accepted
//! earlier and have waited in a record. New batches and workflows would therefore never be refused,
//! so they call `check_room` first.

use std::{slice, sync::Arc};

use futures_util::future::join_all;
use goqueue_core::{
    Error, QueueName, Result,
    driver::{AttemptsById, Finding, NewJob, Position, PushOutcome, random_token},
};
use redis::cmd;

use crate::{driver::Inner, error::fix_for_refusal, info::Info, scripts::key};

/// How many slots are tried to learn whether all shards take writes.
const PROBES: u8 = 64;

impl Inner {
    /// Fails if the node of one of the queues is full, or takes no writes. Also checks a random node,
    /// since records go to all nodes.
    pub(crate) async fn check_room(&self, queues: &[QueueName]) -> Result<()> {
        let mut tags = vec![random_token().to_string()];
        if self.is_sharded() {
            tags.extend(queues.iter().map(ToString::to_string));
        }
        self.probe(&tags).await
    }

    /// Fails if the node of one of these hash tags is full, or takes no writes.
    async fn probe(&self, tags: &[String]) -> Result<()> {
        let calls = tags.iter().map(async |tag| {
            // This command writes nothing, but a full server refuses it.
            let mut write = cmd("SETRANGE");
            write.arg(key(&self.prefix, tag, "probe")).arg(0).arg("");
            self.connection.send::<()>("push", &write).await
        });

        // Other errors are left to the calls that follow.
        let mut errors = join_all(calls).await.into_iter().filter_map(Result::err);
        let refusal =
            errors.find(|error| error.is_backend_full() || fix_for_refusal(error).is_some());
        refusal.map_or(Ok(()), Err)
    }

    /// Returns why the server takes no writes at all. A full one does take some.
    pub(crate) async fn check_writes(&self) -> Option<Finding> {
        // A dashboard may read a replica on purpose, and its refusal says nothing about the primary.
        if self.connection.is_to_replica() && self.follows_primary().await {
            let found = "a replica does not show whether its primary takes new jobs";
            return Some(Finding::warning("writes", found, "connect to the primary"));
        }

        // The same tags each time, so that a single shard that refuses is always reported.
        let count = if self.is_sharded() { PROBES } else { 1 };
        let tags = Vec::from_iter((0..count).map(|tag| tag.to_string()));
        let error = self.probe(&tags).await.err()?;
        let fix = fix_for_refusal(&error)?;
        Some(Finding::problem("writes", error.to_string(), fix))
    }

    /// Returns whether the server is still a replica, and is connected to its primary. Returns true if
    /// `INFO` fails, since the user may not be allowed to call it.
    async fn follows_primary(&self) -> bool {
        let infos = Info::of(&self.connection).await.unwrap_or_default();
        infos
            .iter()
            .all(|info| info.field("master_link_status") == Some("up"))
    }

    /// Stores the promised jobs that a full server has refused, bypassing its limit.
    pub(crate) async fn push_promised(
        &self,
        jobs: &[NewJob],
        pushed: Result<Vec<PushOutcome>>,
    ) -> Result<Vec<PushOutcome>> {
        let mut outcomes = match pushed {
            Err(error) if error.is_backend_full() && jobs.iter().any(NewJob::is_promised) => {
                let error = Arc::new(error);
                let refused = |_| PushOutcome::Refused(Error::Batch(Arc::clone(&error)));
                jobs.iter().map(refused).collect()
            }
            pushed => pushed?,
        };

        let is_left = |(job, outcome): &(&NewJob, &mut PushOutcome)| {
            matches!(outcome, PushOutcome::Refused(error) if error.is_backend_full())
                && job.is_promised()
        };
        let mut left: Vec<_> = jobs.iter().zip(&mut outcomes).filter(is_left).collect();

        for left in left.chunk_by_mut(same_queue) {
            let queue = &left[0].0.queue;
            let none = AttemptsById::new();
            let jobs = left.iter().map(|(job, _)| *job).collect();

            // After an error these jobs stay refused, and the outcomes of the other jobs still
            // count.
            if let Ok(stored) = self
                .push_any(queue, jobs, &none, Some(Position::Back))
                .await
            {
                for ((_, outcome), new) in left.iter_mut().zip(stored) {
                    **outcome = new;
                }
            }
        }

        Ok(outcomes)
    }

    /// As [`push_promised`](Self::push_promised), for the error of one job without keys.
    pub(crate) async fn push_one_promised(&self, job: &NewJob, error: Error) -> Result<()> {
        let outcomes = self.push_promised(slice::from_ref(job), Err(error)).await;
        match outcomes?.pop() {
            Some(PushOutcome::Refused(error)) => Err(error),
            _ => Ok(()),
        }
    }
}

fn same_queue<T>(a: &(&NewJob, T), b: &(&NewJob, T)) -> bool {
    a.0.queue == b.0.queue
}
