//! The calls for priorities and unique keys.

use async_trait::async_trait;
use goqueue::{
    JobId, QueueName, Result,
    driver::{Feature, KeyHolder, KeySearch, ReadyPriorities, Routing},
};

use super::Line;
use crate::program::Imitation;

#[async_trait]
impl Routing for Line {
    fn supports(&self, feature: Feature) -> bool {
        match self.imitates {
            Some(imitation) => imitation == Imitation::Sqs && feature == Feature::Groups,
            None => self.inner.routing_for(feature).is_some(),
        }
    }

    async fn ready_priorities(&self, queue: &QueueName) -> Result<ReadyPriorities> {
        self.process
            .call(false, self.routes()?.ready_priorities(queue))
            .await
    }

    async fn key_holder(&self, queue: &QueueName, key: &str) -> Result<Option<JobId>> {
        self.process
            .call(false, self.routes()?.key_holder(queue, key))
            .await
    }

    async fn search_keys(&self, search: &KeySearch<'_>) -> Result<Vec<JobId>> {
        self.process
            .call(false, self.routes()?.search_keys(search))
            .await
    }

    async fn start_holders(&self, jobs: &[KeyHolder], waits: bool) -> Result<Vec<bool>> {
        let start = self.routes()?.start_holders(jobs, waits);
        self.process.change(false, &["free_key"], start).await
    }

    async fn free_key(&self, queue: &QueueName, key: &str, holder: JobId) -> Result<()> {
        self.process
            .change(
                false,
                &["free_key"],
                self.routes()?.free_key(queue, key, holder),
            )
            .await
    }
}
