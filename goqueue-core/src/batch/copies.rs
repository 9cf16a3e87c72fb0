//! Chooses one of the copies of a job. A push is repeated if it is unknown whether it took effect, and backends store both.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{
    head::Head,
    ledger::{Ledger, insert},
    timers::KEEP_PENDING,
};
use crate::{
    driver::{InspectCapability, RecordKey, RecordWrite, WriteOutcome},
    error::Result,
    job::{Envelope, JobId, QueueName, membership::JobCopy},
};

/// The copy that runs.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Chosen {
    pub(super) token: u64,
    pub(super) job: JobId,
}

impl Ledger {
    fn copy_key(&self, key: &str) -> RecordKey {
        self.key("batchcopy", key)
    }

    /// Returns the copies that were chosen for these keys.
    pub(super) async fn chosen(&self, keys: &[String]) -> Result<Vec<Option<Chosen>>> {
        let keys: Vec<_> = keys.iter().map(|key| self.copy_key(key)).collect();
        let found = self.read_all(&keys).await?;
        Ok(found.into_iter().map(|found| Some(found?.value)).collect())
    }

    /// Returns the copy of `key` that an interrupted attempt has pushed, if that is the holder of a unique key.
    pub(super) async fn earlier_copy(
        &self,
        key: String,
        queue: &QueueName,
        holder: JobId,
    ) -> Result<Option<JobCopy>> {
        let live = match self.queue.capabilities().inspect {
            InspectCapability::Full => self.queue.inspect()?.job(queue, holder).await?,
            _ => None,
        };
        let Some(live) = live else {
            // It has ended, so it was chosen when it started.
            let chosen = self.chosen(std::slice::from_ref(&key)).await?[0];
            return Ok(chosen.map(|Chosen { token, .. }| JobCopy { key, token }));
        };
        let of = Envelope::decode(&live.body).ok().and_then(|job| job.batch);
        let copy = of.filter(|of| of.id == self.id).and_then(|of| of.copy);
        Ok(copy.filter(|copy| copy.key == key))
    }

    /// Proposes copies that are known to be stored. Returns for each key the first one that was proposed.
    pub(super) async fn choose(
        &self,
        head: &Head,
        copies: &[(JobCopy, JobId)],
    ) -> Result<Vec<Chosen>> {
        let (mut chosen, mut writes) = (Vec::new(), Vec::new());
        for (copy, job) in copies {
            let own = Chosen {
                token: copy.token,
                job: *job,
            };
            chosen.push(own);
            writes.push(RecordWrite {
                expires_in: Some(Duration::from_millis(
                    head.deadline + head.keep.max(KEEP_PENDING),
                )),
                ..insert(self.copy_key(&copy.key), &own)
            });
        }
        let outcomes = self.write(&writes).await?;
        let (taken, keys): (Vec<_>, Vec<_>) = (0..outcomes.len())
            .filter(|at| outcomes[*at] == WriteOutcome::Conflict)
            .map(|at| (at, copies[at].0.key.clone()))
            .unzip();
        for (at, first) in taken.into_iter().zip(self.chosen(&keys).await?) {
            chosen[at] = first.unwrap_or(chosen[at]);
        }
        Ok(chosen)
    }
}
