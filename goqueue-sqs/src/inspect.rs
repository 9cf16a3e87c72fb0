//! Administration, as far as SQS allows it: counts, purges and dead letters.

use std::{collections::BTreeSet, sync::Arc};

use async_trait::async_trait;
use aws_sdk_sqs::types::QueueAttributeName as Attribute;
use goqueue_core::{
    Error, JobId, QueueName, Result,
    driver::{
        DeadLetterInfo, Inspect, JobInfo, JobState, Page, PageRequest, QueueStats, Removal,
        Selection,
    },
};

use crate::{
    SqsDriver,
    driver::{Inner, NAME},
    error::{Fault, Operation},
    names::Kind,
    queues::SqsQueue,
    sweep::Sweep,
};

pub(crate) const INSPECT: Operation = "inspect";

/// The approximate counts of SQS.
pub(crate) struct Counts {
    pub(crate) visible: u64,
    delayed: u64,
    pub(crate) hidden: u64,
}

#[async_trait]
impl Inspect for SqsDriver {
    async fn queues(&self) -> Result<Vec<QueueName>> {
        let _pass = self.0.gate.enter()?;
        let names = &self.0.settings.names;
        let mut call = self.0.clients.current().list_queues().max_results(1_000);
        if !names.prefix.is_empty() {
            call = call.queue_name_prefix(&names.prefix);
        }

        let mut pages = call.into_paginator().send();
        let mut found = BTreeSet::new();
        while let Some(page) = pages.next().await {
            let page = page.map_err(|error| Fault::of(INSPECT, &error))?;
            let urls = page.queue_urls.unwrap_or_default();
            let on_sqs = urls.iter().filter_map(|url| url.rsplit('/').next());
            found.extend(on_sqs.filter_map(|on_sqs| names.queue_of(on_sqs)));
        }

        Ok(found.into_iter().collect())
    }

    async fn stats(&self, queue: &QueueName) -> Result<QueueStats> {
        let _pass = self.0.gate.enter()?;
        let mut stats = QueueStats::default();

        if let Some(jobs) = self.0.existing(queue, Kind::Jobs).await? {
            let counts = self.0.counts(&jobs).await?;
            stats.ready = counts.visible;
            stats.scheduled = counts.delayed;
            stats.running = counts.hidden;
        }

        if let Some(dead) = self.0.existing(queue, Kind::DeadLetters).await? {
            let counts = self.0.counts(&dead).await?;
            stats.dead = counts.visible + counts.delayed + counts.hidden;
        }

        Ok(stats)
    }

    /// Not supported: SQS shows a message only to its receiver, and a receive counts as a delivery
    /// of the job.
    async fn peek(&self, _: &QueueName, _: JobState, _: PageRequest) -> Result<Page<JobInfo>> {
        Err(Error::Unsupported {
            driver: NAME,
            capability: "listing jobs: SQS shows a message only to its receiver, and each receive \
                         counts as an attempt; `stats` returns the number of jobs",
        })
    }

    async fn job(&self, _: &QueueName, _: JobId) -> Result<Option<JobInfo>> {
        Err(Error::Unsupported {
            driver: NAME,
            capability: "looking up a job",
        })
    }

    async fn run_now(&self, _: &QueueName, _: &[JobId]) -> Result<u64> {
        Err(Error::Unsupported {
            driver: NAME,
            capability: "running a job now: SQS lets only the receiver of a message change its time",
        })
    }

    async fn remove(&self, _: &QueueName, _: JobId) -> Result<Removal> {
        Err(Error::Unsupported {
            driver: NAME,
            capability: "removing a job",
        })
    }

    async fn dead_letters(
        &self,
        queue: &QueueName,
        page: PageRequest,
    ) -> Result<Page<DeadLetterInfo>> {
        self.dead_page(queue, &page, false).await
    }

    async fn newest_dead_letters(
        &self,
        queue: &QueueName,
        page: PageRequest,
    ) -> Result<Page<DeadLetterInfo>> {
        self.dead_page(queue, &page, true).await
    }

    async fn dead_letter(&self, queue: &QueueName, id: JobId) -> Result<Option<DeadLetterInfo>> {
        let _pass = self.0.gate.enter()?;
        let Some(dead) = self.0.existing(queue, Kind::DeadLetters).await? else {
            return Ok(None);
        };

        let mut listed = self
            .0
            .sweep(dead, Kind::DeadLetters, move |sweep| sweep.list(Some(id)))
            .await?;
        Ok(listed.remove(&id))
    }

    async fn requeue_dead(&self, queue: &QueueName, which: Selection) -> Result<u64> {
        let _pass = self.0.gate.enter()?;
        let Some(dead) = self.0.existing(queue, Kind::DeadLetters).await? else {
            return Ok(0);
        };

        let jobs = self.0.queue(queue, Kind::Jobs, INSPECT).await?;
        let requeue = |sweep: Sweep| sweep.remove(which, Some(jobs));
        self.0.sweep(dead, Kind::DeadLetters, requeue).await
    }

    async fn delete_dead(&self, queue: &QueueName, which: Selection) -> Result<u64> {
        let _pass = self.0.gate.enter()?;
        let Some(dead) = self.0.existing(queue, Kind::DeadLetters).await? else {
            return Ok(0);
        };

        self.0
            .sweep(dead, Kind::DeadLetters, |sweep| sweep.remove(which, None))
            .await
    }

    /// Removes the ready jobs. Fails, with nothing removed, while there are delayed jobs: they
    /// cannot be received, and the service's own `PurgeQueue`, which removes them, also removes
    /// running jobs. Waiting retries are hidden like running jobs, and stay.
    async fn purge(&self, queue: &QueueName) -> Result<u64> {
        let _pass = self.0.gate.enter()?;
        let Some(jobs) = self.0.existing(queue, Kind::Jobs).await? else {
            return Ok(0);
        };

        let counts = self.0.counts(&jobs).await?;
        if counts.delayed > 0 {
            return Err(Error::Unsupported {
                driver: NAME,
                capability: "purging a queue with delayed jobs, which cannot be received: the \
                             service's `PurgeQueue` removes them, but also running jobs",
            });
        }

        self.0
            .sweep(jobs, Kind::Jobs, |sweep| sweep.remove(Selection::All, None))
            .await
    }
}

impl SqsDriver {
    async fn dead_page(
        &self,
        queue: &QueueName,
        page: &PageRequest,
        is_newest_first: bool,
    ) -> Result<Page<DeadLetterInfo>> {
        let _pass = self.0.gate.enter()?;

        if page.limit == 0 {
            return Err(Error::InvalidSetting {
                setting: "limit",
                given: "0".into(),
                allowed: "at least 1",
            });
        }

        let after: Option<JobId> = match &page.after {
            Some(after) => Some(after.parse().map_err(|_| Error::Invalid {
                what: "page cursor",
                given: after.clone(),
                allowed: "the `next` value of the previous page",
            })?),
            None => None,
        };

        let Some(dead) = self.0.existing(queue, Kind::DeadLetters).await? else {
            return Ok(Page {
                items: Vec::new(),
                next: None,
            });
        };

        let listed = self
            .0
            .sweep(dead, Kind::DeadLetters, |sweep| sweep.list(None))
            .await?;
        let listed = listed.into_values();

        let mut items: Vec<_> = if is_newest_first {
            let is_next = |dead: &DeadLetterInfo| after.is_none_or(|after| dead.id < after);
            listed.rev().filter(is_next).collect()
        } else {
            listed.filter(|dead| Some(dead.id) > after).collect()
        };

        let has_more = items.len() > page.limit;
        items.truncate(page.limit);
        let next = items
            .last()
            .filter(|_| has_more)
            .map(|last| last.id.to_string());
        Ok(Page { items, next })
    }
}

impl Inner {
    pub(crate) async fn existing(
        &self,
        queue: &QueueName,
        kind: Kind,
    ) -> Result<Option<Arc<SqsQueue>>> {
        self.find(queue, kind, false, INSPECT).await
    }

    pub(crate) async fn counts(&self, queue: &SqsQueue) -> Result<Counts, Fault> {
        let wanted = [
            Attribute::ApproximateNumberOfMessages,
            Attribute::ApproximateNumberOfMessagesDelayed,
            Attribute::ApproximateNumberOfMessagesNotVisible,
        ];

        let call = self
            .clients
            .current()
            .get_queue_attributes()
            .queue_url(&queue.url);
        let answer = call.set_attribute_names(Some(wanted.to_vec())).send().await;
        let answer =
            answer.map_err(|error| self.fault_on(queue, Fault::of(INSPECT, &error), INSPECT))?;

        let attributes = answer.attributes.unwrap_or_default();
        let [visible, delayed, hidden] = wanted.map(|name| {
            attributes
                .get(&name)
                .and_then(|text| text.parse().ok())
                .unwrap_or(0)
        });

        Ok(Counts {
            visible,
            delayed,
            hidden,
        })
    }
}
