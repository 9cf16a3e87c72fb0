//! The SQS driver: its capabilities, its shared state and its implementation of `Driver`.

use std::{fmt, sync::Arc, time::Duration};

use async_trait::async_trait;
use bytes::Bytes;
use goqueue_core::{
    Config, QueueName, Result,
    driver::{
        BatchLimits, Capabilities, Claim, ClaimRequest, Clock, DelayLimits, Dispatcher, Driver,
        Gate, Inspect, InspectCapability, Lease, LeaseOutcome, LongPoll, Maintenance, NewJob,
        PushOutcome, ReserveRequest, Reserved, Routing, Settlement, Transfer, UniqueCapability,
    },
    queue::keep_config,
};
use tokio_util::task::TaskTracker;

use crate::{
    claim::Refusals,
    clock::ServerClock,
    config::Settings,
    connection::{self, Clients},
    dead_letters::SqsDeadLetters,
    inspect::INSPECT,
    limits::{DEDUPLICATION, MAX_BATCH, MAX_MESSAGE, RESERVED},
    long_poll::Polls,
    message::Message,
    names::Kind,
    notes::Notes,
    queues::{Queues, RedrivePolicy},
    scan::Scans,
};

pub(crate) const NAME: &str = "sqs";

/// The most jobs in one push, sent in calls of ten.
const PUSH: usize = 100;

/// The capabilities of the driver on standard queues.
pub static STANDARD: Capabilities = Capabilities {
    driver: NAME,
    durable: true,
    clock: Clock::Server,
    delay: DelayLimits {
        max: None,
        granularity: Duration::from_secs(1),
    },
    batch: BatchLimits {
        jobs: PUSH,
        bytes: PUSH / MAX_BATCH * MAX_MESSAGE,
        full_call: MAX_BATCH,
        single_pushes: 1,
    },
    max_payload: MAX_MESSAGE - RESERVED,
    ordering: false,
    unique: UniqueCapability::None,
    transactional_enqueue: false,
    direct_dispatch: false,
    release_without_attempt: true,
    lost_deliveries: false,
    stale_settle: false,
    inspect: InspectCapability::CountsAndDeadLetters,
};

/// The capabilities of the driver on FIFO queues. A job that is not due yet blocks its ordering
/// key.
pub static FIFO: Capabilities = Capabilities {
    ordering: true,
    unique: UniqueCapability::Window(DEDUPLICATION),
    // Without a state store, other processes count the release of a job with an ordering key as an
    // attempt.
    release_without_attempt: false,
    ..STANDARD
};

/// The driver for Amazon SQS.
///
/// Clones share one driver; [`close`](Driver::close) closes it for all of them. Each tokio runtime
/// that uses it has its own connections.
#[derive(Clone)]
pub struct SqsDriver(pub(crate) Arc<Inner>);

pub(crate) struct Inner {
    pub(crate) clients: Clients,
    pub(crate) settings: Settings,
    pub(crate) region: String,
    pub(crate) queues: Queues,
    pub(crate) clock: ServerClock,
    pub(crate) gate: Gate,
    dispatcher: Dispatcher,
    pub(crate) polls: Polls,
    /// Tasks that continue when their caller is cancelled. The tracker is closed from the start, so
    /// that it can be awaited.
    pub(crate) tasks: TaskTracker,
    pub(crate) refusals: Refusals,
    pub(crate) scans: Scans,
    pub(crate) notes: Notes,
}

impl SqsDriver {
    /// Connects to the service in the region that `config.driver` names.
    ///
    /// The form of the URL is `sqs://[REGION]/[PREFIX][?OPTION=VALUE&…]`. Reads the table `[sqs]`
    /// ([`SqsConfig`](crate::SqsConfig)) and `dead_letter.retention`.
    ///
    /// # Errors
    /// Returns [`Error::Config`](goqueue_core::Error::Config), which names the key, for an invalid
    /// URL or setting, and an error when the service cannot be reached or rejects the credentials.
    pub async fn connect(config: &Config) -> Result<Self> {
        let settings = Settings::of(config)?;
        let (client, region) = connection::client(&settings).await?;
        connection::ping(&client, "connect", true).await?;

        let tasks = TaskTracker::new();
        tasks.close();
        let driver = Self(Arc::new(Inner {
            clients: Clients::new(client),
            settings,
            region,
            queues: Queues::default(),
            clock: ServerClock::default(),
            gate: Gate::new(NAME),
            dispatcher: Dispatcher::new(),
            polls: Polls::default(),
            tasks,
            refusals: Refusals::default(),
            scans: Scans::default(),
            notes: Notes::default(),
        }));

        keep_config(&driver, config).await?;
        Ok(driver)
    }

    /// Returns the redrive policy that a queue had when this driver first used it. The driver never
    /// changes it.
    ///
    /// # Errors
    /// If the service cannot be reached, or has no such queue.
    pub async fn redrive_policy(&self, queue: &QueueName) -> Result<Option<RedrivePolicy>> {
        let _pass = self.0.gate.enter()?;
        let queue = self.0.queue(queue, Kind::Jobs, INSPECT).await?;
        Ok(queue.redrive_policy.clone())
    }

    /// Returns a dead-letter sink on this account and region, for a worker on another driver.
    #[must_use]
    pub fn dead_letter_sink(&self) -> SqsDeadLetters {
        SqsDeadLetters::on(self.clone())
    }
}

impl fmt::Debug for SqsDriver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SqsDriver")
            .field("region", &self.0.region)
            .field("prefix", &self.0.settings.names.prefix)
            .field("fifo", &self.0.settings.names.is_fifo)
            .field("closed", &self.0.gate.closed().is_cancelled())
            .finish_non_exhaustive()
    }
}

#[async_trait]
impl Driver for SqsDriver {
    fn capabilities(&self) -> &Capabilities {
        if self.0.settings.names.is_fifo {
            &FIFO
        } else {
            &STANDARD
        }
    }

    fn dispatcher(&self) -> &Dispatcher {
        &self.0.dispatcher
    }

    async fn ping(&self) -> Result<()> {
        let _pass = self.0.gate.enter()?;
        Ok(connection::ping(&self.0.clients.current(), "ping", true).await?)
    }

    async fn push(&self, jobs: Vec<NewJob>) -> Result<Vec<PushOutcome>> {
        let _pass = self.0.gate.enter()?;
        self.0.push(jobs).await
    }

    async fn claim(&self, request: ClaimRequest) -> Result<Vec<Claim>> {
        let _pass = self.0.gate.enter()?;
        self.0.claim(&request).await
    }

    async fn extend(&self, leases: Vec<Lease>, by: Duration) -> Result<Vec<LeaseOutcome>> {
        let _pass = self.0.gate.enter()?;
        self.0.extend(&leases, by).await
    }

    async fn restart(&self, lease: &Lease, body: Bytes) -> Result<LeaseOutcome> {
        let _pass = self.0.gate.enter()?;
        Ok(Message::of(lease).map_or(LeaseOutcome::Lost, |message| {
            message.restart(body);
            LeaseOutcome::Done
        }))
    }

    async fn settle(&self, settlements: Vec<Settlement>) -> Result<Vec<LeaseOutcome>> {
        let _pass = self.0.gate.enter()?;
        self.0.settle(settlements).await
    }

    /// SQS does its own maintenance, so there is nothing to do.
    async fn maintain(&self, _: &[QueueName]) -> Result<Maintenance> {
        let _pass = self.0.gate.enter()?;
        Ok(Maintenance {
            next: Duration::from_secs(60),
            ..Maintenance::default()
        })
    }

    fn routing(&self) -> Option<&dyn Routing> {
        Some(self)
    }

    fn transfer(&self) -> Option<&dyn Transfer> {
        Some(self)
    }

    fn inspect(&self) -> Option<&dyn Inspect> {
        Some(self)
    }

    fn share_state_through(&self, backend: Arc<dyn Driver>) {
        self.0.notes.share_through(backend);
    }

    fn long_poll(&self) -> Option<&dyn LongPoll> {
        Some(self)
    }

    async fn close(&self) -> Result<()> {
        self.0.gate.close().await;
        self.0.end_polls().await;
        self.0.tasks.wait().await;
        Ok(())
    }
}

#[async_trait]
impl LongPoll for SqsDriver {
    async fn wait_for_jobs(&self, request: ReserveRequest) -> Result<Vec<Reserved>> {
        let _pass = self.0.gate.enter()?;
        self.0.wait_for_jobs(request).await
    }

    fn room(&self, request: &ReserveRequest) -> usize {
        self.0.room(request)
    }

    async fn end(&self) {
        self.0.end_polls().await;
    }
}
