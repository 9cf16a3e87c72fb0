//! Applies the holds of groups in a worker.
//!
//! A worker *parks* a job of a held group by releasing it with a delay. A resume ends the hold, and
//! then makes the parked jobs due. It misses a job that a worker is parking at that moment. So
//! after parking a job, the worker checks the hold again with its next poll.

use std::{
    collections::{BTreeMap, BTreeSet},
    iter, mem,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::{sync::Notify, time::Instant};

use super::{GroupHold, Holds, LONGEST_PARKING, holds_key};
use crate::{
    context::{Attachment, JobContext},
    driver::{Feature, Record, RecordKey},
    error::{Error, Result},
    job::QueueName,
    store::{Clock, Versioned},
    worker::{
        Mode, Run, Shared, check_in_turn,
        hooks::{Admission, AtEnd, Background, BeforeRun, Check, Refusal, Watch},
    },
};

/// How long a reading of the store's clock is used.
const CLOCK_AGE: Duration = Duration::from_secs(60);

/// The held groups of a worker's queues.
#[derive(Debug, Default)]
pub(crate) struct HeldGroups {
    state: Mutex<State>,
    /// Whether a group may be held. Usually not, which saves the lock.
    is_active: AtomicBool,
    /// Locked during a reading, so that jobs share it.
    clock: tokio::sync::Mutex<Clock>,
    has_parked: Notify,
}

#[derive(Debug, Default)]
struct State {
    /// The records as they were last read, with their versions.
    read: BTreeMap<QueueName, (u64, Holds)>,
    /// The holds that jobs of this worker have stored, and when. An earlier read does not have
    /// them.
    own: BTreeMap<(QueueName, String), (GroupHold, Instant)>,
    /// The holds for which jobs were parked since the last check.
    parked: BTreeSet<Parked>,
}

/// The hold for which a job is parked.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Parked {
    queue: QueueName,
    key: String,
    since: u64,
}

impl Attachment for Parked {}

impl State {
    fn stored(&self, queue: &QueueName, key: &str) -> Option<GroupHold> {
        self.read.get(queue)?.1.groups.get(key).copied()
    }

    fn hold(&self, queue: &QueueName, key: &str) -> Option<GroupHold> {
        let own = self.own.iter();
        let own = own.filter(|((name, group), _)| name == queue && group == key);
        let own = own.map(|(_, (hold, _))| *hold);
        own.chain(self.stored(queue, key))
            .max_by_key(GroupHold::end)
    }

    /// Forgets holds that are over. The stored record still has them while another group is held.
    fn expire(&mut self, queue: &QueueName, now: u64) {
        self.own.retain(|_, (hold, _)| hold.end() > now);
        if let Some((_, holds)) = self.read.get_mut(queue) {
            holds.expire(now);
        }
    }
}

impl HeldGroups {
    /// Returns the group of a job and its last known hold, which may be over.
    fn hold_of<'a>(&self, job: &'a JobContext) -> Option<(&'a str, GroupHold)> {
        let key = &job.envelope().group.as_ref()?.key;
        if !self.is_active.load(Ordering::Acquire) {
            return None;
        }

        let hold = self.state.lock().hold(&job.running().lease().queue, key)?;
        Some((key, hold))
    }

    async fn admit(
        &self,
        shared: &Shared,
        job: &JobContext,
        key: &str,
        hold: GroupHold,
    ) -> Result<Admission> {
        let queue = &job.running().lease().queue;
        let mut left = LONGEST_PARKING;
        if let Some(until) = hold.until {
            let store = shared.queue.store("groups")?;
            let clock = self.clock.lock().await;
            let now = clock.read(store, CLOCK_AGE).await?.earliest();
            if now >= until {
                self.state.lock().expire(queue, now);
                return Ok(Ok(()));
            }
            left = left.min(Duration::from_millis(until - now));
        }

        job.running().attachments.add(Box::new(Parked {
            queue: queue.clone(),
            key: key.into(),
            since: hold.since,
        }));
        Ok(Err(Refusal::InTurn(left)))
    }

    /// Makes the jobs due whose holds were gone at the last read. After a transient error, the
    /// remaining groups stay in `parked`.
    async fn wake_resumed(&self, shared: &Shared, parked: &mut BTreeSet<Parked>) {
        for one in parked.clone() {
            let hold = self.state.lock().stored(&one.queue, &one.key);
            if hold.is_none_or(|hold| hold.since != one.since)
                && let Err(error) = shared.patient.wake_group(&one.queue, &one.key).await
            {
                tracing::debug!(%error, queue = %one.queue, "failed to make the jobs of a resumed group due");
                if error.is_transient() {
                    return;
                }
            }

            parked.remove(&one);
        }
    }
}

impl BeforeRun for HeldGroups {
    fn check<'a>(&'a self, shared: &'a Shared, job: &'a JobContext) -> Option<Check<'a>> {
        let (key, hold) = self.hold_of(job)?;
        Some(check_in_turn(
            shared,
            job,
            self.admit(shared, job, key, hold),
        ))
    }

    fn holds_back(&self, job: &JobContext) -> bool {
        self.hold_of(job).is_some()
    }
}

impl Watch for HeldGroups {
    fn keys(&self, shared: &Shared) -> Vec<RecordKey> {
        if shared.driver().routing_for(Feature::GroupLimits).is_none() {
            return Vec::new();
        }

        let queues = shared.settings.queues.iter();
        queues.map(|(queue, _)| holds_key(queue)).collect()
    }

    fn update(&self, shared: &Shared, _: &[RecordKey], records: &[Option<Record>], asked: Instant) {
        let mut state = self.state.lock();
        for ((queue, _), record) in iter::zip(&shared.settings.queues, records) {
            let Some(record) = record else {
                state.read.remove(queue);
                continue;
            };

            if state.read.get(queue).map(|(version, _)| *version) != Some(record.version) {
                let holds = Versioned::<Holds>::decode_or_warn(&holds_key(queue), record);
                let holds = holds.map(|found| found.value).unwrap_or_default();
                state.read.insert(queue.clone(), (record.version, holds));
            }
        }

        state.own.retain(|_, (_, stored)| *stored >= asked);
        let is_active = !state.read.is_empty() || !state.own.is_empty();
        self.is_active.store(is_active, Ordering::Release);
    }
}

impl AtEnd for HeldGroups {
    fn settled(&self, _: &Shared, runs: &[Run]) {
        for run in runs {
            if let Some(parked) = run.running.attachments.get::<Parked>() {
                self.state.lock().parked.insert(parked.clone());
                self.has_parked.notify_one();
            }
        }
    }
}

impl Background for HeldGroups {
    fn run<'a>(&'a self, shared: &'a Shared, _: Mode) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let take = || mem::take(&mut self.state.lock().parked);
            let mut parked = BTreeSet::new();

            let regular = async {
                loop {
                    parked.extend(take());
                    if parked.is_empty() {
                        self.has_parked.notified().await;
                    } else if shared.next_read().await {
                        self.wake_resumed(shared, &mut parked).await;
                    }
                }
            };
            shared.until_settled(regular).await;

            parked.extend(take());
            let last = async {
                if !parked.is_empty() && shared.read_watched().await.is_ok() {
                    self.wake_resumed(shared, &mut parked).await;
                }
            };
            shared.unless_aborted(last).await;
        })
    }
}

impl JobContext {
    /// Keeps all workers from starting the jobs of this job's group for this long, for example
    /// after a response with status 429 for its tenant. This worker starts no further one; the
    /// others follow within two seconds.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the job has no group. Otherwise as for
    /// [`Queue::hold_group`](crate::Queue::hold_group).
    pub async fn hold_group(&self, duration: Duration) -> Result<()> {
        let Some(group) = &self.envelope().group else {
            return Err(Error::Invalid {
                what: "job for `hold_group`",
                given: self.name().into(),
                allowed: "a job with a `group`",
            });
        };

        let queue = &self.running().lease().queue;
        let key = &group.key;
        let hold = self.queue_handle().store_hold(queue, key, Some(duration));
        let hold = (hold.await?, Instant::now());

        if let Ok(held) = self.state::<Arc<HeldGroups>>() {
            let mut state = held.state.lock();
            state.own.insert((queue.clone(), key.clone()), hold);
            held.is_active.store(true, Ordering::Release);
        }

        Ok(())
    }
}
