//! Timers end batches at their deadline, repeat pushes that have failed, and delete old records.
//!
//! The key of a timer begins with its time. So workers read only the first few, however many
//! batches wait.

use std::time::Duration;

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};

use super::{
    find::{LONG_SEARCH, SHORT_SEARCH, Search},
    phase::{DAY, Next, Phase, Situation},
    removal::Removing,
};
use crate::{
    batch::{
        BatchId, BatchState,
        creation::create::{TAKE_OVER, TOO_LATE},
        records::{
            head::{CANCEL_WAIT, Head, Kind},
            kinds::TIMER,
            ledger::Ledger,
        },
        running::{
            advance::{NO_REPAIR, REPAIR},
            member::{AT_ONCE, Batches},
            retry::Retrying,
        },
    },
    driver::RecordKey,
    error::Result,
    store::{Clock, Pages, Write, millis},
    system::random_number,
    worker::Shared,
};

/// How often a worker reads the timers although the alarm has not changed.
const LONGEST_PAUSE: Duration = Duration::from_secs(600);
/// How long a due timer belongs to one worker.
const HOLD: Duration = Duration::from_secs(15);

#[derive(Serialize, Deserialize)]
struct Timer {
    batch: BatchId,
    /// Set in the timer that recurs until it deletes the batch. The others only repair it once.
    owns: Option<Owned>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    removing: Option<Removing>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    from: Option<Resume>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    retrying: Option<Retrying>,
}

/// The position at which a [`Search`] goes on, if the batch still has this state.
pub(crate) type Resume = (BatchState, u64);

/// What it takes to delete a batch without its head.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Owned {
    kind: Kind,
    dependents: usize,
    created_at: u64,
}

/// Runs until aborted.
pub(crate) async fn run(shared: &Shared, batches: &Batches) {
    let what = "the deadlines of batches";
    let fire = || fire_due(batches);
    let timers = shared.fire_timers(what, Some(Duration::ZERO), LONGEST_PAUSE, fire);
    timers.await;
}

/// Fires the timers that are due, and that no other worker has. Returns the time until the next one
/// is due.
pub(crate) async fn fire_due(batches: &Batches) -> Result<Option<Duration>> {
    let Some(store) = batches.queue.optional_store() else {
        return Ok(None);
    };

    let mut pages = Pages::of(AT_ONCE);
    while let Some(due) = store.next_due::<Timer>(TIMER, &mut pages, HOLD).await? {
        let clock = Clock::starting_with(due.clock);
        let mut fires = Vec::new();
        for (key, timer) in due.timers {
            let ledger = batches.new_ledger(timer.value.batch, &clock);
            fires.push(async move {
                if let Err(error) = ledger.fire(&key, timer.value).await {
                    tracing::warn!(%error, batch = %ledger.id, "failed to check a batch; retrying");
                }
            });
        }
        join_all(fires).await;

        // Keys begin with their time, so no timer on a later page is due.
        if pages.position() > Some(&format!("{:015}~", due.clock.time)) {
            break;
        }
    }

    Ok(pages.until_due())
}

impl Ledger {
    /// Returns the write of the timer that stays until the batch is deleted.
    pub(crate) async fn first_timer(&self, head: &Head) -> Result<Write> {
        let owned = Owned {
            kind: head.kind,
            dependents: head.dependents.0.len(),
            created_at: head.created_at,
        };

        // `check_times` first looks for pauses halfway to the deadline.
        let time = head.created_at + head.patience().div_ceil(2).min(head.keep);
        Ok(self.timer(time, Some(owned), None).await?.1)
    }

    /// Lets a worker repair the batch at this time.
    pub(crate) async fn check_at(&self, time: u64) -> Result<RecordKey> {
        self.set_timer(time, None, None).await
    }

    async fn set_timer(
        &self,
        time: u64,
        owns: Option<Owned>,
        from: Option<Resume>,
    ) -> Result<RecordKey> {
        let (key, write) = self.timer(time, owns, from).await?;
        self.store()?.write_one(write).await.map(|_| key)
    }

    /// Returns the key and the write of a timer.
    pub(crate) async fn timer(
        &self,
        time: u64,
        owns: Option<Owned>,
        from: Option<Resume>,
    ) -> Result<(RecordKey, Write)> {
        let timer = Timer {
            batch: self.id,
            owns,
            removing: None,
            from,
            retrying: None,
        };
        self.write_of(time, &timer).await
    }

    /// Lets a worker finish a retry unless the caller deletes the returned timer.
    pub(crate) async fn finish_retry_soon(&self, jobs: &Retrying) -> Result<RecordKey> {
        let timer = Timer {
            batch: self.id,
            owns: None,
            removing: None,
            from: None,
            retrying: Some(jobs.clone()),
        };
        let (key, write) = self.write_of(self.now().await? + TAKE_OVER, &timer).await?;
        self.store()?.write_one(write).await.map(|_| key)
    }

    async fn write_of(&self, time: u64, timer: &Timer) -> Result<(RecordKey, Write)> {
        let key = TIMER.key(format!("{time:015}-{:x}", random_number()));
        let wait = time.saturating_sub(self.now().await?);
        let write = Write::insert(key.clone(), timer);
        Ok((key, write.listed().wakes_in(Duration::from_millis(wait))))
    }

    /// Repairs the batch, and does what its phase requires. The timer is deleted last, after the
    /// next one is stored, so it fires again after a crash.
    async fn fire(&self, key: &RecordKey, timer: Timer) -> Result<()> {
        let now = self.now().await?;
        let owns = timer.owns;
        if let Some(removing) = &timer.removing {
            self.record_removal(removing).await?;
        }
        if let Some(retrying) = &timer.retrying {
            Box::pin(self.finish_retry(retrying)).await?;
        }

        if let Some(head) = self.head().await? {
            if !head.is_sealed && head.key.is_some() && self.key_removal(&head).await?.is_none() {
                return self.drop_unclaimed(key, owns, &head, now).await;
            }
            // A head without `patience` is in an old format. It has other timers only if its
            // creator was told that the workflow will start.
            if owns.is_some() || head.patience.is_some() {
                self.abandon_if_late(&head, now).await?;
            }
        }

        let head = self.advance(REPAIR, |_| {}).await?;
        let state = head.as_ref().map(|head| head.state);
        let from = timer.from.filter(|(before, _)| Some(*before) == state);
        let mut search = Search::from(from.map_or(0, |(_, position)| position), LONG_SEARCH);

        if let Some(head) = &head {
            self.cancel_fans(head).await?;
            match (head.phase(), owns) {
                (Phase::Cancelled, None) => {
                    let removed = self.end_jobs(head, &mut search, usize::MAX).await?;
                    if search.rest().is_some() || (search.is_cut && removed > 0) {
                        self.set_timer(now, None, state.zip(search.rest())).await?;
                    }
                }
                // For jobs that have come back into their queues, or were never removed.
                (Phase::Cancelled, Some(_)) if from.is_none() => {
                    self.end_jobs(head, &mut Search::from(0, SHORT_SEARCH), usize::MAX)
                        .await?;
                }
                _ => {}
            }
        }

        let next = match (head.as_ref().map(|head| (head, head.phase())), owns) {
            (Some((_, Phase::Cancelling(at))), _) => Some(at + CANCEL_WAIT),
            (Some((head, _)), Some(_)) => self.check_times(head, now, &mut search).await?,
            // Its creator may still be writing. The pauses double.
            (None, Some(Owned { created_at, .. })) if now < created_at + DAY => {
                Some(now + now.saturating_sub(created_at) + 1)
            }
            _ => None,
        };

        match (next, owns) {
            (Some(_), _) if search.rest().is_some() => {
                drop(self.set_timer(now, owns, state.zip(search.rest())).await?);
            }
            (Some(next), _) => drop(self.set_timer(next, owns, None).await?),
            (None, Some(owned)) => self.delete_definition(owned.kind, owned.dependents).await?,
            (None, None) => {}
        }

        self.store()?.forget(std::slice::from_ref(key)).await
    }

    /// Deletes a batch whose creator was lost before it had claimed its key. Nothing of it has run,
    /// and no client knows it.
    async fn drop_unclaimed(
        &self,
        key: &RecordKey,
        owns: Option<Owned>,
        head: &Head,
        now: u64,
    ) -> Result<()> {
        match owns {
            Some(_) if now <= head.created_at + TOO_LATE => {
                self.set_timer(now + TOO_LATE, owns, None).await?;
            }
            Some(owned) => {
                self.store()?.forget(&[self.head_key()]).await?;
                self.delete_definition(owned.kind, owned.dependents).await?;
            }
            None => {}
        }

        self.store()?.forget(std::slice::from_ref(key)).await
    }

    /// Ends or deletes the batch if its time has come. Returns when to check again, unless it is
    /// deleted.
    async fn check_times(&self, head: &Head, now: u64, search: &mut Search) -> Result<Option<u64>> {
        let (counts, progress) = match head.phase() {
            Phase::Deleting => Default::default(),
            _ => self.count(head).await?,
        };
        let situation = Situation {
            head,
            counts,
            progress,
            now,
            is_erased: false,
            retention: millis(self.queue.config().dead_letter.retention),
        };

        match self.fate(&situation, search).await? {
            Next::CheckAt(next) => Ok(Some(next)),
            Next::Expire(next) => {
                self.advance(NO_REPAIR, |current| current.expire(head, now))
                    .await?;
                Ok(Some(next))
            }
            Next::Delete => {
                let is_gone = self.begin_deletion(head).await? && self.delete_head(head).await?;
                Ok((!is_gone).then_some(now))
            }
        }
    }
}
