//! A driver wrapper that records calls.

use std::{sync::Arc, time::Duration};

use async_trait::async_trait;
use goqueue_core::{
    QueueName, Result,
    driver::{
        Claim, ClaimRequest, Driver, Lease, LeaseOutcome, Maintenance, NewJob, PushOutcome,
        Reserved, Settlement, Verdict,
    },
};
use parking_lot::Mutex;

use super::{Around, Op, Wrapped};

/// A driver that records every call.
#[derive(Debug)]
pub struct Spy {
    inner: Arc<dyn Driver>,
    calls: Mutex<Vec<Call>>,
}

/// A recorded call.
#[derive(Clone, Debug)]
pub enum Call {
    /// `ping`
    Ping,
    /// `push`, with the size of each body in bytes.
    Push(Vec<usize>),
    /// `claim`
    Claim(ClaimRequest),
    /// `extend`
    Extend(Vec<Lease>),
    /// `settle`
    Settle(Vec<Settlement>),
    /// `maintain`
    Maintain,
}

impl Call {
    /// Returns the method of the call.
    #[must_use]
    pub fn op(&self) -> Op {
        match self {
            Self::Ping => Op::Ping,
            Self::Push(_) => Op::Push,
            Self::Claim(_) => Op::Claim,
            Self::Extend(_) => Op::Extend,
            Self::Settle(_) => Op::Settle,
            Self::Maintain => Op::Maintain,
        }
    }
}

impl Spy {
    /// Wraps a driver.
    #[must_use]
    pub fn on(inner: Arc<dyn Driver>) -> Arc<Wrapped<Self>> {
        Arc::new(Wrapped(Self {
            inner,
            calls: Mutex::default(),
        }))
    }

    /// Returns all calls so far.
    #[must_use]
    pub fn calls(&self) -> Vec<Call> {
        self.calls.lock().clone()
    }

    /// Returns the number of calls of one kind.
    #[must_use]
    pub fn count(&self, op: Op) -> usize {
        self.calls
            .lock()
            .iter()
            .filter(|call| call.op() == op)
            .count()
    }

    /// Returns the number of acks.
    #[must_use]
    pub fn acks(&self) -> usize {
        let is_ack = |settlement: &&Settlement| settlement.verdict == Verdict::Ack;
        self.calls
            .lock()
            .iter()
            .map(|call| match call {
                Call::Settle(settlements) => settlements.iter().filter(is_ack).count(),
                _ => 0,
            })
            .sum()
    }

    fn note(&self, call: Call) {
        self.calls.lock().push(call);
    }
}

#[async_trait]
impl Around for Spy {
    fn inner(&self) -> &Arc<dyn Driver> {
        &self.inner
    }

    async fn ping(&self) -> Result<()> {
        self.note(Call::Ping);
        self.inner.ping().await
    }

    async fn push(&self, jobs: Vec<NewJob>) -> Result<Vec<PushOutcome>> {
        self.note(Call::Push(jobs.iter().map(|job| job.body.len()).collect()));
        self.inner.push(jobs).await
    }

    async fn push_leased(&self, job: NewJob, lease: Duration) -> Result<Option<Reserved>> {
        self.note(Call::Push(vec![job.body.len()]));
        self.inner.push_leased(job, lease).await
    }

    async fn claim(&self, request: ClaimRequest) -> Result<Vec<Claim>> {
        self.note(Call::Claim(request.clone()));
        self.inner.claim(request).await
    }

    async fn extend(&self, leases: Vec<Lease>, by: Duration) -> Result<Vec<LeaseOutcome>> {
        self.note(Call::Extend(leases.clone()));
        self.inner.extend(leases, by).await
    }

    async fn settle(&self, settlements: Vec<Settlement>) -> Result<Vec<LeaseOutcome>> {
        self.note(Call::Settle(settlements.clone()));
        self.inner.settle(settlements).await
    }

    async fn maintain(&self, queues: &[QueueName]) -> Result<Maintenance> {
        self.note(Call::Maintain);
        self.inner.maintain(queues).await
    }
}
