//! Extends and ends leases.

use std::time::Duration;

use goqueue_core::{
    QueueName, Result,
    driver::{Lease, LeaseOutcome, Settlement, Verdict},
};

use crate::{
    driver::Inner,
    record::{dead_error, millis, truncated},
    scripts::{ACK, EXTEND, RESTART, SETTLE, call_per_group},
};

impl Inner {
    /// Extends leases with one call per queue.
    pub(crate) async fn extend(&self, leases: &[Lease], by: Duration) -> Result<Vec<LeaseOutcome>> {
        call_per_group(
            leases,
            |lease| &lease.queue,
            |queue, leases| self.extend_in(queue, leases, by),
        )
        .await
    }

    async fn extend_in(
        &self,
        queue: &QueueName,
        leases: Vec<&Lease>,
        by: Duration,
    ) -> Result<Vec<LeaseOutcome>> {
        let mut command = EXTEND.command(&self.prefix, queue);
        command.arg(millis(by));
        for lease in &leases {
            command.arg(&stored(lease));
        }

        let lost = self.connection.run("extend", &EXTEND, &command).await?;
        Ok(outcomes(leases.len(), lost))
    }

    pub(crate) async fn restart(&self, lease: &Lease, body: &[u8]) -> Result<LeaseOutcome> {
        let mut command = RESTART.command(&self.prefix, &lease.queue);
        command.arg(&stored(lease)).arg(body);

        let is_done: bool = self.connection.run("restart", &RESTART, &command).await?;
        Ok(if is_done {
            LeaseOutcome::Done
        } else {
            LeaseOutcome::Lost
        })
    }

    /// Ends leases, with one call per queue for finished jobs without keys and one for all others.
    pub(crate) async fn settle(&self, settlements: &[Settlement]) -> Result<Vec<LeaseOutcome>> {
        let is_plain =
            |ended: &Settlement| ended.verdict == Verdict::Ack && !has_keys(&ended.lease);
        call_per_group(
            settlements,
            |settlement| (&settlement.lease.queue, is_plain(settlement)),
            |(queue, is_plain), settlements| self.settle_in(queue, is_plain, settlements),
        )
        .await
    }

    async fn settle_in(
        &self,
        queue: &QueueName,
        is_plain: bool,
        settlements: Vec<&Settlement>,
    ) -> Result<Vec<LeaseOutcome>> {
        let script = if is_plain { &ACK } else { &SETTLE };
        let mut command = script.command(&self.prefix, queue);
        for Settlement { lease, verdict } in &settlements {
            command.arg(&stored(lease));
            if !is_plain {
                let (name, delay, error) = verdict_args(lease, verdict);
                command.arg(name).arg(millis(delay)).arg(error);
            }
        }

        let lost = self.connection.run("settle", script, &command).await?;
        Ok(outcomes(settlements.len(), lost))
    }
}

/// Returns the name of a verdict in `settle.lua`, with its delay and error.
fn verdict_args(lease: &Lease, verdict: &Verdict) -> (&'static str, Duration, String) {
    match verdict {
        Verdict::Ack => ("ack", Duration::ZERO, String::new()),
        Verdict::Retry { delay, error } => ("retry", *delay, truncated(error).into()),
        Verdict::Release { delay } if lease.is_with_place() && !delay.is_zero() => {
            ("wait", *delay, String::new())
        }
        Verdict::Release { delay } => ("release", *delay, String::new()),
        Verdict::Dead { reason, error } => ("dead", Duration::ZERO, dead_error(*reason, error)),
    }
}

/// Returns a lease as it is stored: the id of the job and the token. A lease of another driver has
/// no numeric token, so its result matches no stored lease.
pub(crate) fn stored(lease: &Lease) -> [u8; 24] {
    let token = lease.token.as_number().unwrap_or_default();
    let mut stored = [0; 24];
    stored[..16].copy_from_slice(lease.id.as_uuid().as_bytes());
    stored[16..].copy_from_slice(&token.to_be_bytes());
    stored
}

/// Returns whether the job has an ordering key or a unique key. See `claim.lua`.
fn has_keys(lease: &Lease) -> bool {
    lease.token.as_number().is_some_and(|token| token & 1 == 1)
}

/// Returns the outcomes of `number` leases, given the 1-based positions of the lost leases.
fn outcomes(number: usize, lost: Vec<usize>) -> Vec<LeaseOutcome> {
    let mut outcomes = vec![LeaseOutcome::Done; number];
    for position in lost {
        outcomes[position - 1] = LeaseOutcome::Lost;
    }
    outcomes
}
