//! The *intention*: a record that names jobs before they are removed, so that a worker can finish
//! the work of a caller that is lost. See `mod.rs`.

use std::{mem, time::Duration};

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};

use super::{Cause, Ends, Ties};
use crate::{
    driver::{Export, MAX_RECORD, RecordKey, Removal},
    error::Result,
    job::JobId,
    queue::Queue,
    store::{Labels, OnMove, Owner, RecordKind, Write},
    system::random_number,
};

/// The kind of an intention's record. It stays behind in a move, and a worker of the source backend
/// completes it.
pub(crate) const KIND: RecordKind = RecordKind {
    name: "ending",
    owner: Owner::None,
    on_move: OnMove::Stays,
    labels: Labels::Nowhere,
};

/// When a worker takes over from the caller.
pub(super) const TAKE_OVER: Duration = Duration::from_secs(20);
/// The number of jobs that are removed or looked up at the same time.
const AT_ONCE: usize = 16;

/// The id of a record begins with that of its first job, so that a repeated call finds it.
pub(super) fn key(first: JobId, rest: impl std::fmt::Display) -> RecordKey {
    KIND.key(format!("{first}/{rest}"))
}

pub(super) fn write(key: RecordKey, ends: &Ends, pause: Duration) -> Write {
    Write::set(key, ends).listed().wakes_in(pause)
}

/// Jobs that are about to end. If this is dropped, a worker tells the listeners about the jobs that
/// are gone.
pub(crate) struct Intention {
    pub(super) queue: Queue,
    pub(super) ends: Ends,
    pub(super) keys: Vec<RecordKey>,
    /// Further jobs, which the backend may have removed without saying so.
    unconfirmed: Vec<Ties>,
}

impl Intention {
    pub(super) fn unstored(queue: &Queue, ends: Ends) -> Self {
        Self {
            queue: queue.clone(),
            ends,
            keys: Vec::new(),
            unconfirmed: Vec::new(),
        }
    }

    /// Stores the intention, in several records if it is large. Makes no call if no listener wants
    /// any of the jobs.
    pub(crate) async fn store(queue: &Queue, ends: Ends) -> Result<Self> {
        let Some(store) = queue.optional_store() else {
            return Ok(Self::unstored(queue, ends));
        };

        let mut parts = Vec::<Ends>::new();
        let mut room = 0;
        let mut is_needed = false;
        for job in &ends.jobs {
            let mut is_wanted = ends.cause == Cause::Replaced;
            for listener in queue.end_listeners().filter(|one| one.wants(queue, job)) {
                (is_wanted, is_needed) = (true, is_needed || !listener.is_optional());
            }
            if !is_wanted {
                continue;
            }

            let size = serde_json::to_vec(job).map_or(0, |json| json.len() + 1);
            if size > room {
                parts.push(Ends::new(&ends.queue, ends.cause, Vec::new()));
                room = MAX_RECORD / 2;
            }
            room = room.saturating_sub(size);
            if let Some(part) = parts.last_mut() {
                part.jobs.push(job.clone());
            }
        }

        let keys = Vec::from_iter(
            parts
                .iter()
                .map(|part| key(part.jobs[0].id, random_number())),
        );
        let writes = keys
            .iter()
            .zip(&parts)
            .map(|(key, part)| write(key.clone(), part, TAKE_OVER));
        match store.write(Vec::from_iter(writes)).await {
            Err(error) if is_needed => return Err(error),
            Err(error) => tracing::debug!(%error, "failed to note jobs before their removal"),
            Ok(_) => {}
        }

        Ok(Self {
            keys,
            ..Self::unstored(queue, ends)
        })
    }

    /// Removes the jobs that are waiting, and forgets the others. If there are several, the bodies
    /// in the result may be empty.
    pub(crate) async fn remove(&mut self) -> Result<Vec<Removal>> {
        let Self { queue, ends, .. } = &*self;
        let ids = Vec::from_iter(ends.jobs.iter().map(|job| job.id));

        let stopping = self.stop_work().await?;
        let waiting = Vec::from_iter(ids.iter().copied().filter(|id| !stopping.contains(id)));

        // Single removals take a request each, and those of one ordering key or group would compete
        // for its lock. They remain for the jobs that this call leaves, and say why each stays.
        let mut removed = queue.remove_many(&ends.queue, &waiting).await?;
        let remove = |id: &JobId| {
            let is_stopping = stopping.contains(id);
            let is_removed = removed.remove(id);
            let id = *id;
            async move {
                if is_stopping {
                    return Ok(Removal::Running);
                }
                if is_removed {
                    return Ok(Removal::Removed(Bytes::new()));
                }
                queue.remove_copy(&ends.queue, id).await
            }
        };
        let removals = Vec::from_iter(ids.iter().map(remove));
        let removals = stream::iter(removals)
            .buffered(AT_ONCE)
            .try_collect::<Vec<_>>()
            .await?;

        let mut each = removals.iter();
        self.ends
            .jobs
            .retain(|_| matches!(each.next(), Some(Removal::Removed(_))));
        Ok(removals)
    }

    /// Returns the packed jobs that have to stay until their work has [stopped](super::OnEnd::stops).
    async fn stop_work(&self) -> Result<Vec<JobId>> {
        let mut stopping = Vec::new();
        for job in self.ends.jobs.iter().filter(|job| job.packed.is_some()) {
            for listener in self.queue.end_listeners() {
                if let Some(stop) = listener.stops(&self.queue, &self.ends, job)
                    && stop.await?
                {
                    stopping.push(job.id);
                }
            }
        }
        Ok(stopping)
    }

    /// Like [`remove`](Self::remove), with one call. The jobs are at these positions of the last
    /// page. Returns the number removed.
    pub(super) async fn remove_from(
        &mut self,
        export: &mut dyn Export,
        positions: &[usize],
    ) -> Result<usize> {
        let removed = export.remove(positions).await?;
        if removed == positions.len() {
            return Ok(removed);
        }

        let queue = &self.queue;
        let mut each = positions.iter();
        let stays = |_: &mut Ties| !each.next().is_some_and(|at| export.has_removed(*at));
        self.unconfirmed = Vec::from_iter(self.ends.jobs.extract_if(.., stays));
        if self.ends.jobs.len() == removed {
            // Most likely workers have taken the others. But a driver that has repeated its call
            // may have removed some of them without reporting it, so those that a listener wants
            // are looked up.
            let is_wanted = |job: &Ties| queue.end_listeners().any(|one| one.wants(queue, job));
            self.unconfirmed.retain(is_wanted);
        }

        Ok(removed)
    }

    /// Tells the listeners, and deletes the record. After an error it stays.
    pub(crate) async fn tell(mut self) -> Result<()> {
        if !self.unconfirmed.is_empty() {
            self.ends.tell(&self.queue).await?;
            (self.ends.jobs, self.ends.is_certain) = (mem::take(&mut self.unconfirmed), false);
        }

        if !self.ends.is_certain && self.queue.can_look_up() {
            let queue = &self.queue;
            let name = &self.ends.queue;
            let if_gone = async |job: Ties| {
                let exists = queue.within_deadline("look up a job", queue.has_job(name, job.id));
                Result::<_>::Ok((!exists.await?).then_some(job))
            };
            let jobs = Vec::from_iter(mem::take(&mut self.ends.jobs).into_iter().map(if_gone));
            let gone = stream::iter(jobs)
                .buffered(AT_ONCE)
                .try_collect::<Vec<_>>()
                .await?;
            self.ends.jobs = Vec::from_iter(gone.into_iter().flatten());
        }

        self.ends.tell(&self.queue).await?;
        self.withdraw().await;
        Ok(())
    }

    /// Deletes the record without telling anyone.
    pub(crate) async fn withdraw(self) {
        if let Some(store) = self.queue.optional_store()
            && let Err(error) = store.forget(&self.keys).await
        {
            tracing::debug!(%error, "failed to delete the note of a removal; a worker does it");
        }
    }
}
