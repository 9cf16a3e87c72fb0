//! Leases ready jobs with `lua/claim.lua`.

use std::time::Duration;

use futures_util::future::join_all;
use goqueue_core::{
    Priority, QueueName, Result,
    driver::{Claim, ClaimRequest, Lease, LeaseToken, QueueShare, Reserved},
    job::Route,
};
use tokio::time::Instant;
use uuid::Uuid;

use crate::{
    driver::{BATCH, Inner},
    record::{Record, millis},
    scripts::CLAIM,
};

/// The minimum time between two warnings about jobs of a later format.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);
/// One call takes no further job once its records have this size.
const MOST_BYTES: usize = 4 << 20;

impl Inner {
    /// Claims jobs with one call per queue.
    pub(crate) async fn claim(&self, request: &ClaimRequest) -> Result<Vec<Claim>> {
        // Check first that the driver is open, since `hears` would restart the listener of a closed
        // driver.
        let _call = self.connection.gate.enter()?;

        let claims = request
            .queues
            .iter()
            .map(|QueueShare { queue, share }| self.claim_from(queue, *share, request));
        Claim::all(join_all(claims).await)
    }

    async fn claim_from(
        &self,
        queue: &QueueName,
        most: usize,
        request: &ClaimRequest,
    ) -> Result<Claim> {
        // Check the subscription before claiming. A job that is pushed after the claim then causes
        // a notification, or is found by an early poll.
        let is_notified = !request.wait.is_zero() && self.hears(queue);

        let token = new_token();
        let mut command = CLAIM.command(&self.prefix, queue);
        command
            .arg(most.min(BATCH.jobs))
            .arg(millis(request.lease))
            .arg(&token.to_be_bytes()[..6])
            .arg(millis(self.notified_for()))
            .arg(request.max_bytes.unwrap_or(MOST_BYTES).min(MOST_BYTES))
            .arg(request.priority.map(Priority::as_str));
        let (next_due, has_more, records, newer): (Option<u64>, bool, Vec<Record>, u64) =
            self.connection.run("claim", &CLAIM, &command).await?;

        if newer > 0 {
            self.warn_of_newer(queue);
        }
        if !has_more && request.priority.is_none() {
            self.renewals.note(queue);
        }

        let poll_interval = self.poll_pause(is_notified);
        let next_due = next_due.map_or(Duration::MAX, Duration::from_millis);

        // As in `claim.lua`, each token ends in twice the job's position. The lowest bit is left
        // for `has_keys`.
        let tokens = (token + 2..).step_by(2);
        let mut jobs = Vec::with_capacity(records.len());
        let mut without_place = Vec::new();
        for (record, token) in records.into_iter().zip(tokens) {
            if record.ordering_key.is_empty() && Route::of(&record.body).group.is_some() {
                without_place.push(reserved(queue, record, token).lease);
            } else {
                jobs.push(reserved(queue, record, token));
            }
        }

        let has_joined = !without_place.is_empty() && self.join_groups(queue, &without_place).await;
        Ok(Claim {
            jobs,
            has_more: has_more || has_joined,
            next: Some(next_due.min(poll_interval)),
        })
    }

    fn warn_of_newer(&self, queue: &QueueName) {
        let mut warned = self.warned_of_newer.lock();
        if warned.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL) {
            *warned = Some(Instant::now());
            tracing::warn!(
                %queue,
                "jobs stored by a newer goqueue are left for a worker that can read them; upgrade this one"
            );
        }
    }
}

fn reserved(queue: &QueueName, record: Record, token: u64) -> Reserved {
    Reserved {
        attempt: record.attempts + 1,
        lost: record.lost.into(),
        lease: Lease {
            queue: queue.clone(),
            id: record.id,
            token: LeaseToken::from(token | u64::from(record.has_keys())),
        },
        body: record.body,
    }
}

/// Returns a token for one call. Its last two bytes are zero; `claim.lua` describes what they are
/// for.
pub(crate) fn new_token() -> u64 {
    // The end of a UUID is random.
    Uuid::now_v7().as_u64_pair().1 << 16
}
