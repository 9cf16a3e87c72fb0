//! A *hold* pauses one group of a queue. Each queue has one record with its holds, which workers
//! read with their regular poll.
//!
//! A worker *parks* a job of a held group: it releases the job with a delay, and the job keeps its
//! place. So the backlog behind it stays blocked, and no claim has to know of holds. A resume makes
//! the parked jobs due. If that call fails, the jobs come back by themselves after
//! [`LONGEST_PARKING`].

mod worker;

use std::{collections::BTreeMap, time::Duration};

use serde::{Deserialize, Serialize};
use tokio::time::Instant;

pub(crate) use worker::HeldGroups;

use crate::{
    driver::{Blocking, Feature, MAX_RECORD, RecordKey},
    error::{Error, Result},
    job::{GroupId, QueueName, check_key, rate::LONGEST},
    queue::Queue,
    store::{
        Entry, Labels, OnMove, Owner, RecordKind, Setting, Store, Write, decode, encode, millis,
    },
};

pub(crate) const GROUP_HOLDS: RecordKind = RecordKind {
    name: "grouphold",
    owner: Owner::None,
    on_move: OnMove::Setting(Setting::GroupHolds),
    labels: Labels::Nowhere,
};

/// A parked job is delivered again after at most this time.
const LONGEST_PARKING: Duration = Duration::from_secs(60);

/// The hold of a group. Times are in milliseconds since the Unix epoch, by the clock of the state
/// store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct GroupHold {
    /// When it began.
    pub since: u64,
    /// When it ends. `None` if it lasts until the group is resumed.
    pub until: Option<u64>,
}

impl GroupHold {
    fn end(&self) -> u64 {
        self.until.unwrap_or(u64::MAX)
    }
}

/// The holds of a queue, by the key of the group. Some may have ended.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Holds {
    groups: BTreeMap<String, GroupHold>,
}

impl Holds {
    fn expire(&mut self, now: u64) {
        self.groups.retain(|_, hold| hold.end() > now);
    }
}

fn holds_key(queue: &QueueName) -> RecordKey {
    GROUP_HOLDS.key(queue.as_str())
}

/// Returns the write that keeps a record for as long as its holds last.
fn write(entry: &Entry<Holds>, now: u64) -> Write {
    match entry.value.groups.values().map(GroupHold::end).max() {
        Some(u64::MAX) => entry.write().listed(),
        Some(end) => entry.write().expires_in(Duration::from_millis(end - now)),
        None => (entry.deletion()).unwrap_or_else(|| entry.write().expires_in(LONGEST_PARKING)),
    }
}

impl Queue {
    /// Keeps all workers from starting the jobs of a group for this long, at most 366 days, or with
    /// `None` until [`resume_group`](Queue::resume_group). Workers apply the hold within two
    /// seconds. Running jobs and other groups continue, and no job spends an attempt. A longer hold
    /// is not shortened.
    ///
    /// A hold costs the same for any backlog, and no call while no group is held. It does not stop
    /// a job that a bulk handler has gathered, or that waits in a layer. While the state store is
    /// unavailable, a hold does not end.
    ///
    /// # Errors
    /// [`Error::Invalid`] for a name or key, and if the holds of the queue would take more than 60
    /// KiB, which are about 900 with short keys, and 200 with the longest. [`Error::Unsupported`]
    /// on SQS. Otherwise the error of the backend.
    pub async fn hold_group(
        &self,
        queue: &str,
        key: &str,
        duration: impl Into<Option<Duration>>,
    ) -> Result<()> {
        let queue = QueueName::new(queue)?;
        let duration = duration.into();
        self.store_hold(&queue, key, duration).await.map(drop)
    }

    /// Ends the hold of a group, and returns whether it had one. Workers start its jobs within a
    /// few seconds, or within a minute if they were moved from another backend.
    ///
    /// # Errors
    /// As for [`hold_group`](Queue::hold_group). The hold may have ended nevertheless, and its jobs
    /// then start within a minute.
    pub async fn resume_group(&self, queue: &str, key: &str) -> Result<bool> {
        let queue = QueueName::new(queue)?;
        let store = self.store_of_holds(key)?;

        let resume = async {
            let now = store.now().await?;
            let end = |mut entry: Entry<Holds>| async move {
                entry.value.expire(now);
                let was_held = entry.value.groups.remove(key).is_some();
                Ok((was_held.then(|| write(&entry, now)), was_held))
            };
            store.update(holds_key(&queue), end).await
        };
        let was_held = self.within_deadline("resume a group", Box::pin(resume));
        let was_held = was_held.await?;

        // Wake the group even if it had no hold, so that a call that has failed can be repeated.
        self.wake_group(&queue, key).await?;
        Ok(was_held)
    }

    async fn store_hold(
        &self,
        queue: &QueueName,
        key: &str,
        duration: Option<Duration>,
    ) -> Result<GroupHold> {
        let store = self.store_of_holds(key)?;
        let called = Instant::now();

        let hold = async {
            let clock = store.read_clock().await?;
            let now = clock.time;

            // Rounded up, so that many jobs that fail together need few writes.
            let end = |time: Duration| clock.latest(called).max(now) + millis(time.min(LONGEST));
            let until = duration.map(|time| (end(time) + 1).next_multiple_of(100));

            let hold = |mut entry: Entry<Holds>| async move {
                entry.value.expire(now);
                let before = entry.value.groups.get(key).copied();
                let since = before.map_or(now, |before| before.since);
                let hold = GroupHold { since, until };
                if let Some(longer) = before.filter(|before| before.end() >= hold.end()) {
                    return Ok((None, longer));
                }

                entry.value.groups.insert(key.into(), hold);
                // The last 4 KiB are reserved for the fields of later releases.
                if encode(&entry.value).value.len() > MAX_RECORD - 4_096 {
                    return Err(Error::Invalid {
                        what: "number of held groups",
                        given: entry.value.groups.len().to_string(),
                        allowed: "as many as fit into 60 KiB with their keys; pause the queue instead",
                    });
                }

                Ok((Some(write(&entry, now)), hold))
            };
            store.update(holds_key(queue), hold).await
        };

        self.within_deadline("hold a group", Box::pin(hold)).await
    }

    fn store_of_holds(&self, key: &str) -> Result<Store<'_>> {
        check_key("group", key)?;
        self.with_groups("holding a group")?;
        self.store("holding a group")
    }

    async fn wake_group(&self, queue: &QueueName, key: &str) -> Result<()> {
        let driver = self.with_groups("holding a group")?;
        let wake = driver.wake_group(queue, GroupId::of(key), LONGEST_PARKING);
        self.within_deadline("resume a group", wake).await
    }

    /// Returns the driver's operations on blocked jobs if it supports group limits. Otherwise
    /// returns an error that names `feature`.
    pub(crate) fn with_groups(&self, feature: &'static str) -> Result<&dyn Blocking> {
        let has_places = self.driver().routing_for(Feature::GroupLimits).is_some();
        let blocking = self.driver().inspect().and_then(|all| all.blocking());
        blocking
            .filter(|_| has_places)
            .ok_or_else(|| self.unsupported(feature))
    }

    /// Returns the held groups of a queue by their keys.
    pub(crate) async fn group_holds(
        &self,
        queue: &QueueName,
    ) -> Result<BTreeMap<String, GroupHold>> {
        let all = self.holds_of(std::slice::from_ref(queue)).await;
        Ok(all?.remove(0))
    }

    /// Returns the held groups of several queues, with one read.
    pub(crate) async fn holds_of(
        &self,
        queues: &[QueueName],
    ) -> Result<Vec<BTreeMap<String, GroupHold>>> {
        let (Some(store), Ok(_)) = (self.optional_store(), self.with_groups("groups")) else {
            return Ok(vec![BTreeMap::new(); queues.len()]);
        };

        let keys = Vec::from_iter(queues.iter().map(holds_key));
        let mut all = Vec::new();
        for (key, record) in keys.iter().zip(store.read_repeated(&keys).await?) {
            all.push(decode::<Holds>(key, record.as_ref())?.unwrap_or_default());
        }

        if (all.iter().flat_map(|holds| holds.groups.values())).any(|hold| hold.until.is_some()) {
            let now = store.now().await?;
            all.iter_mut().for_each(|holds| holds.expire(now));
        }

        Ok(all.into_iter().map(|holds| holds.groups).collect())
    }
}
