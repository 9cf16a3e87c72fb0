//! Groups, priorities, and the calls for debouncing. `lua/keys.lua` and `lua/priority.lua` describe
//! the storage.
//!
//! A group has as many *places* as its concurrency, and only a job with a place may run. A job
//! joins its group when it is due: at its push, or when a claim finds it without a place. So any
//! code may make a job ready, and the limit of the group still holds.

use async_trait::async_trait;
use goqueue_core::{
    JobId, QueueName, Result,
    driver::{Feature, KeySearch, Lease, ReadyPriorities, Routing},
};

use crate::{
    RedisDriver,
    driver::Inner,
    id::StoredId,
    scripts::{JOIN, READY_PRIORITIES, UNIQUE_KEY},
    settle::stored,
};

impl Inner {
    /// Takes back claimed jobs that have no place in their groups. Returns whether that succeeded:
    /// the other jobs of the claim have to be delivered in any case.
    pub(crate) async fn join_groups(&self, queue: &QueueName, leases: &[Lease]) -> bool {
        let mut command = JOIN.command(&self.prefix, queue);
        for lease in leases {
            command.arg(&stored(lease));
        }

        let joined: Result<()> = self.connection.run("claim", &JOIN, &command).await;
        if let Err(error) = &joined {
            tracing::warn!(%error, "failed to add jobs to their groups; they run when their leases expire");
        }
        joined.is_ok()
    }
}

#[async_trait]
impl Routing for RedisDriver {
    fn supports(&self, feature: Feature) -> bool {
        matches!(
            feature,
            Feature::Groups | Feature::GroupLimits | Feature::Priorities | Feature::Replace
        )
    }

    async fn ready_priorities(&self, queue: &QueueName) -> Result<ReadyPriorities> {
        let command = READY_PRIORITIES.command(&self.0.prefix, queue);
        let reply = self.0.connection.run("claim", &READY_PRIORITIES, &command);
        let (high, normal, low, has_unsorted) = reply.await?;
        Ok(ReadyPriorities::new([high, normal, low], has_unsorted))
    }

    async fn key_holder(&self, queue: &QueueName, key: &str) -> Result<Option<JobId>> {
        let mut command = UNIQUE_KEY.command(&self.0.prefix, queue);
        command.arg(key);

        let holder: Option<StoredId> = self
            .0
            .connection
            .run("read a unique key", &UNIQUE_KEY, &command)
            .await?;
        Ok(holder.map(JobId::from))
    }

    async fn search_keys(&self, search: &KeySearch<'_>) -> Result<Vec<JobId>> {
        crate::key_search::run(self, search).await
    }

    async fn free_key(&self, queue: &QueueName, key: &str, holder: JobId) -> Result<()> {
        let mut command = UNIQUE_KEY.command(&self.0.prefix, queue);
        command.arg(key).arg(holder.as_uuid().as_bytes());
        self.0.connection.run("push", &UNIQUE_KEY, &command).await
    }
}
