//! The locks that allow only one mover per queue, and keep movers from passing jobs around in a
//! circle.
//!
//! The records are in the backends themselves and not in that of `state.url`, which both may share.
//! SQS has no records, and needs no lock: it hides the messages that one mover has read.

use std::{iter::once, sync::atomic::Ordering::Relaxed, time::Duration};

use tokio::time::{Instant, sleep, timeout_at};

use super::Mover;
use crate::{
    config::ConfigError,
    driver::{Record, RecordKey, WriteCondition},
    error::{Error, Result},
    job::JobId,
    store::{Labels, OnMove, Owner, RecordKind, Store, Write},
};

/// The lock of a mover on one queue.
pub(crate) const LOCK: RecordKind = RecordKind {
    name: "mover",
    owner: Owner::None,
    on_move: OnMove::Stays,
    labels: Labels::Nowhere,
};

/// Shows whether two stores are the same.
pub(crate) const PROBE: RecordKind = RecordKind {
    name: "moveprobe",
    owner: Owner::None,
    on_move: OnMove::Stays,
    labels: Labels::Nowhere,
};

/// A record that this process owns until it expires.
struct Lock<'a> {
    store: Store<'a>,
    key: RecordKey,
    lease: Duration,
    /// The condition of the next write: no record at first, and then the version that `take` has
    /// stored.
    condition: WriteCondition,
    /// Until when the last confirmed write holds the lock.
    until: Instant,
    /// A write whose reply has not come, and until when it holds the lock if it was done.
    unanswered: Option<(Record, Instant)>,
}

impl<'a> Lock<'a> {
    fn new(store: Store<'a>, key: RecordKey, lease: Duration) -> Self {
        let condition = WriteCondition::Absent;
        let until = Instant::now();

        Self {
            store,
            key,
            lease,
            condition,
            until,
            unanswered: None,
        }
    }

    /// Takes or renews the lock. Returns false if another mover has it.
    async fn take(&mut self) -> Result<bool> {
        let new = || (Record::new("{}"), Instant::now() + self.lease);
        // The store recognizes a write that is repeated.
        let (record, until) = self.unanswered.get_or_insert_with(new).clone();
        let version = record.version;
        let write = Write::raw(self.key.clone(), self.condition, Some(record));
        let is_ours = self.store.write_one(write.expires_in(self.lease)).await?;

        self.unanswered = None;
        if is_ours {
            (self.condition, self.until) = (WriteCondition::Version(version), until);
        }
        Ok(is_ours)
    }

    /// Renews the lock until it is lost.
    async fn keep(&mut self) {
        while Instant::now() < self.until {
            let until = self.until;
            let renew = async {
                sleep(self.lease / 4).await;
                // After an error, the next try may still be in time.
                self.take().await.unwrap_or(true)
            };
            if timeout_at(until, renew).await != Ok(true) {
                return;
            }
        }
    }

    async fn release(self) {
        // In this order, a renewal that is still on its way either fails or is deleted.
        let renewed = self
            .unanswered
            .map(|(record, _)| WriteCondition::Version(record.version));

        for condition in once(self.condition).chain(renewed) {
            let delete = Write::raw(self.key.clone(), condition, None);
            // If the deletion fails, the lock expires.
            let _ = timeout_at(self.until, self.store.write_one(delete)).await;
        }
    }
}

async fn has(store: Option<Store<'_>>, key: &RecordKey) -> Result<bool> {
    let Some(store) = store else { return Ok(false) };
    Ok(store.read_one(key).await?.is_some())
}

/// Returns whether a record that is written to one store appears in the other.
async fn is_same(store: Store<'_>, other: Store<'_>) -> Result<bool> {
    let key = PROBE.key(JobId::new().to_string());
    let mut probe = Lock::new(store, key, Duration::from_secs(86_400));
    probe.take().await?;

    let is_same = has(Some(other), &probe.key).await;
    probe.release().await;
    is_same
}

fn invalid_target(problem: &str) -> Error {
    ConfigError::new("", problem).into()
}

impl Mover {
    /// Refuses a target that is the source, and sets `shares_state`.
    pub(super) async fn compare_backends(&self) -> Result<()> {
        self.check_distinct().await?;

        if let (Some(store), Some(other)) =
            (self.source.optional_store(), self.target.optional_store())
        {
            self.shares_state
                .store(is_same(store, other).await?, Relaxed);
        }
        Ok(())
    }

    /// Checks that the target is another backend, whatever the URLs are. Otherwise a job with a
    /// unique key would be found in the target, and deleted.
    async fn check_distinct(&self) -> Result<()> {
        let source = &self.source;
        let target = &self.target;
        let (Some(store), Some(other)) = (source.backend_store(), target.backend_store()) else {
            if source.capabilities() == target.capabilities() {
                return Err(invalid_target(
                    "cannot verify that source and target differ: move the jobs through another \
                     backend, such as a SQLite file",
                ));
            }
            return Ok(());
        };

        if is_same(store, other).await? {
            return Err(invalid_target("source and target are the same backend"));
        }
        Ok(())
    }

    /// Runs `work` while no other mover takes jobs from this queue, in the source or in the target.
    /// Starts over if the lock is lost.
    pub(super) async fn locked<F: Future<Output = Result<()>>>(
        &self,
        queue: &str,
        work: impl Fn() -> F,
    ) -> Result<()> {
        let key = LOCK.key(queue);

        // Two movers in opposite directions could each delete the job that the other has found.
        let unless_opposed = || async {
            if has(self.target.backend_store(), &key).await? {
                return Ok(Some("another mover takes its jobs from the target"));
            }
            work().await.map(|()| None)
        };

        let mut logged = None;
        while !self.stop.is_cancelled() {
            let reason = match self.source.backend_store() {
                Some(store) => {
                    with(Lock::new(store, key.clone(), self.lease), unless_opposed()).await?
                }
                None => unless_opposed().await?,
            };
            let Some(reason) = reason else { break };

            if logged.replace(reason) != Some(reason) {
                tracing::info!(%queue, reason, "waiting for the queue");
            }
            self.sleep((self.lease / 10).min(Duration::from_secs(1)))
                .await;
        }

        Ok(())
    }
}

/// Runs `work` under a lock. Both return the reason to try again, if there is one.
async fn with(
    mut lock: Lock<'_>,
    work: impl Future<Output = Result<Option<&'static str>>>,
) -> Result<Option<&'static str>> {
    if !lock.take().await? {
        return Ok(Some("another mover has it, or was killed a moment ago"));
    }

    let done = tokio::select! {
        // The lock is checked first, so that a process that was suspended takes no further step.
        biased;
        () = lock.keep() => {
            tracing::warn!(queue = lock.key.id, "lease of the mover expired; starting over");
            Ok(Some("the lease has expired"))
        }
        done = work => done,
    };

    lock.release().await;
    done
}
