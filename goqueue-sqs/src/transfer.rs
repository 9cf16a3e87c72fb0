//! Reads and removes jobs that move to another backend.

use std::sync::Arc;

use async_trait::async_trait;
use goqueue_core::{
    BoxError, DeadLetter, DeadLetters, Envelope, JobId, QueueName, Result,
    driver::{AttemptsById, Export, ExportedJob, NewJob, PushOutcome, Transfer, UniqueKey},
};
use tokio_util::sync::CancellationToken;

use crate::{
    SqsDriver,
    driver::Inner,
    inspect::INSPECT,
    message::Message,
    names::Kind,
    scan::{Scan, Until},
};

/// A pass ends after it has removed this many jobs, since its scan remembers each of them.
const MAX_REMOVED: usize = 20_000;

#[async_trait]
impl Transfer for SqsDriver {
    async fn export(&self, queue: &QueueName) -> Result<Option<Box<dyn Export>>> {
        let _pass = self.0.gate.enter()?;
        let Some(queue) = self.0.existing(queue, Kind::Jobs).await? else {
            return Ok(None);
        };

        let inner = Arc::clone(&self.0);
        let scan = Scan::start(
            Arc::clone(&inner),
            queue,
            Kind::Jobs,
            CancellationToken::new(),
        )
        .await?;

        Ok(Some(Box::new(Pass {
            inner,
            scan,
            page: Vec::new(),
            removed: 0,
        })))
    }

    async fn import(&self, jobs: &[NewJob], attempts: &AttemptsById) -> Result<Vec<PushOutcome>> {
        let _pass = self.0.gate.enter()?;
        self.0.push_with(jobs, attempts).await
    }

    fn sink(&self) -> Box<dyn DeadLetters> {
        Box::new(Sink(self.clone()))
    }
}

struct Sink(SqsDriver);

#[async_trait]
impl DeadLetters for Sink {
    async fn store(&self, dead: DeadLetter) -> Result<(), BoxError> {
        // Never deduplicated: the same dead letter may have left this queue a minute ago.
        self.0.store_dead(&dead, &JobId::new().to_string()).await
    }
}

/// One pass of an export over a queue.
struct Pass {
    inner: Arc<Inner>,
    scan: Scan,
    /// `None` for messages that were deleted.
    page: Vec<Option<Arc<Message>>>,
    removed: usize,
}

#[async_trait]
impl Export for Pass {
    async fn next(&mut self) -> Result<Vec<ExportedJob>> {
        self.keep_rest();
        if self.removed >= MAX_REMOVED {
            return Ok(Vec::new());
        }

        let _pass = self.inner.gate.enter()?;
        let mut messages = self.scan.next(Until::Empty).await?;
        messages.sort_by_key(|message| message.sequence);

        let jobs = messages.iter().map(|one| self.exported(one)).collect();
        self.page = messages.into_iter().map(Some).collect();
        Ok(jobs)
    }

    async fn remove(&mut self, positions: &[usize]) -> Result<usize> {
        let _pass = self.inner.gate.enter()?;
        let messages = positions
            .iter()
            .filter_map(|at| self.page[*at].clone())
            .collect();

        let results = self.inner.delete(messages, INSPECT).await;
        for (at, result) in positions.iter().zip(results) {
            result?;
            self.page[*at] = None;
        }

        self.removed += positions.len();
        Ok(positions.len())
    }

    async fn end(mut self: Box<Self>) {
        self.keep_rest();
        self.scan.end().await;
    }
}

impl Pass {
    fn keep_rest(&mut self) {
        for message in self.page.drain(..).flatten() {
            self.scan.keep(message);
        }
    }

    fn exported(&self, message: &Message) -> ExportedJob {
        // Read the keys from the body, since SQS only has the hashes of long keys.
        let keys = Envelope::decode(&message.body).map(|job| (job.ordering_key, job.unique_key));
        let (ordering_key, unique_key) = keys.unwrap_or_default();

        let job = NewJob {
            id: message.id,
            queue: message.queue.name.clone(),
            body: message.body.clone(),
            delay: self.inner.due_in(message),
            ordering_key,
            unique: unique_key.map(UniqueKey::new),
        };

        let mut exported = ExportedJob::new(job, message.sent);
        exported.set_attempts(message.attempt.saturating_sub(1), 0, None);
        exported.must_stay = message.is_too_new();
        exported
    }
}
