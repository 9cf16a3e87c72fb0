//! Hands batches and workflows over to the target.
//!
//! A batch can only live in one store, so its records are deleted from the source when the target
//! has all of them. Its jobs move afterwards: a job stays as long as the source has the head of its
//! batch.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::atomic::Ordering::Relaxed,
};

use bytes::Bytes;

use super::{
    Mode, Mover,
    prepare::Needs,
    records::{PAGE, Scope},
};
use crate::{
    batch::records::kinds::HEAD,
    driver::{Export, RecordKey, RecordWrite, WriteCondition},
    error::{Result, capability},
    store::{Store, Write},
};

const BATCHES: &str = capability::BATCHES;

/// Why a job of a batch stays.
pub(super) const BATCH_STAYS: &str = "its batch or workflow stays in the source";

/// The records of batches that a move has found so far.
#[derive(Default)]
pub(super) struct Batches {
    /// Decided at the first record.
    can_move: Option<bool>,
    /// The versions that `copy` has seen. `hand_over` deletes only records that still have them.
    versions: BTreeMap<RecordKey, u64>,
    /// The records that never expire. A store may also keep their keys in a list.
    lasting: BTreeSet<RecordKey>,
    /// These are copied last, so that no worker of the target checks half a batch.
    timers: BTreeMap<RecordKey, RecordWrite>,
}

impl Batches {
    pub(super) async fn copy(
        &mut self,
        mover: &Mover,
        scope: &Scope,
        writes: Vec<RecordWrite>,
    ) -> Result<()> {
        if self.can_move.is_none() && !writes.is_empty() {
            self.can_move = Some(mover.can_move_batches(scope).await?);
        }
        if self.can_move != Some(true) {
            return Ok(());
        }

        let mut others = Vec::new();
        for mut write in writes {
            // An interrupted move may have left a copy that is outdated by now.
            write.condition = WriteCondition::Always;

            let version = write.record.as_ref().map(|record| record.version);
            self.versions
                .extend(version.map(|version| (write.key.clone(), version)));
            if write.expires_in.is_none() {
                self.lasting.insert(write.key.clone());
            }

            if write.wakes_in.is_some() {
                self.timers.insert(write.key.clone(), write);
            } else {
                others.push(write);
            }
        }

        mover.copy(others).await.map(drop)
    }

    /// Copies the timers, and deletes the records from the source.
    pub(super) async fn hand_over(mut self, mover: &Mover, source: Store<'_>) -> Result<()> {
        mover.copy(self.timers.into_values().collect()).await?;

        let versions = Vec::from_iter(self.versions);
        for chunk in versions.chunks(PAGE) {
            let deletions = Vec::from_iter(
                chunk
                    .iter()
                    .map(|(key, version)| Write::delete_if(key.clone(), *version)),
            );
            let done = source.write(deletions).await?;

            let deleted = chunk.iter().zip(&done).filter(|(_, is_done)| **is_done);
            let listed = Vec::from_iter(deleted.filter_map(|((key, _), _)| self.lasting.take(key)));
            source.forget(&listed).await?;

            if done.contains(&false) {
                mover.not_carried(format!(
                    "changes of {BATCHES} during the move: stop the workers and producers of the source, and repeat it"
                ));
            }
        }

        Ok(())
    }
}

impl Mover {
    /// Returns whether all jobs of batches can follow their records. Reports the reason if not.
    async fn can_move_batches(&self, scope: &Scope) -> Result<bool> {
        if self.target_store(BATCHES).is_none() {
            return Ok(false);
        }
        let Some(reason) = self.obstacle(scope).await? else {
            return Ok(true);
        };

        self.not_carried(format!("{BATCHES}: {reason}"));
        Ok(false)
    }

    /// Returns why the batches cannot move, or `None` if they can.
    async fn obstacle(&self, scope: &Scope) -> Result<Option<String>> {
        if !scope.is_whole {
            return Ok(Some("they only move together with all queues".into()));
        }

        for queue in &scope.queues {
            if self.source.inspect()?.stats(queue).await?.running > 0 {
                return Ok(Some(format!(
                    "queue `{queue}` has a running job; repeat the move when it has ended"
                )));
            }

            // On a backend without lookups, reading a job costs it an attempt.
            if self.source.can_look_up()
                && let Some(mut export) = self.transfer()?.export(queue).await?
            {
                let reason = self.member_that_stays(&mut *export).await;
                export.end().await;
                if let Some(reason) = reason? {
                    return Ok(Some(format!(
                        "one of their jobs in queue `{queue}` cannot move: {reason}"
                    )));
                }
            }
        }

        Ok(None)
    }

    /// Returns the reason of the first job of a batch that cannot move, if there is one.
    async fn member_that_stays(&self, export: &mut dyn Export) -> Result<Option<String>> {
        let mut blocked = BTreeSet::new();
        loop {
            let page = export.next().await?;
            if page.is_empty() {
                return Ok(None);
            }

            for exported in page {
                let key = exported.job.ordering_key.clone();
                let reason = match self.prepare(&exported, Mode::Backlog) {
                    Err(reason) => reason,
                    Ok(_) if exported.must_stay => "running, or in a newer format".into(),
                    Ok(_) if key.as_ref().is_some_and(|key| blocked.contains(key)) => {
                        "behind a job that stays".into()
                    }
                    Ok(_) => continue,
                };

                if Needs::of(&exported.job.body).batch().is_some() {
                    return Ok(Some(reason));
                }
                blocked.extend(key);
            }
        }
    }

    /// Returns the positions of those jobs whose batch only the source has.
    pub(super) async fn bound_to_source(&self, bodies: Vec<&Bytes>) -> Result<BTreeSet<usize>> {
        let store = self.source.optional_store();
        let Some(store) = store.filter(|_| !self.shares_state.load(Relaxed)) else {
            return Ok(BTreeSet::new());
        };

        let mut members = BTreeMap::<_, Vec<_>>::new();
        for (at, body) in bodies.into_iter().enumerate() {
            if let Some(id) = Needs::of(body).batch() {
                members.entry(HEAD.key(id)).or_default().push(at);
            }
        }

        let heads = store.read(&Vec::from_iter(members.keys().cloned())).await?;
        let found = members
            .into_values()
            .zip(heads)
            .filter(|(_, head)| head.is_some());
        Ok(found.flat_map(|(positions, _)| positions).collect())
    }
}
