//! One queue: stores, claims and settles its jobs.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use bytes::Bytes;
use goqueue_core::{
    JobId, Priority, QueueName,
    dead_letter::DeadReason,
    driver::{Attempts, Claim, Lease, LeaseOutcome, NewJob, Reserved, UniqueKey, Verdict},
    job::GroupId,
};

use crate::{groups::Group, jobs::Jobs};

/// The sort key of a job: a time, and a number that is unique within the queue.
///
/// The time is when the job is due or its lease ends, in nanoseconds since the Unix epoch. Maps
/// with a `Duration` in their keys take twice as long.
pub(crate) type Rank = (u64, u64);

/// The jobs and dead letters of one queue. Times count from the Unix epoch.
#[derive(Debug)]
pub struct Queue {
    pub(crate) name: QueueName,
    pub(crate) now: Duration,
    /// Jobs that can be claimed when they are due.
    pub(crate) waiting: Jobs,
    /// Jobs behind an earlier one with the same ordering key, or without a place in their group.
    pub(crate) blocked: Jobs,
    /// Claimed jobs, by lease. They can be claimed again when their lease ends.
    pub(crate) running: Jobs,
    /// The end of each lease, by its token. `(end, token)` is the job's rank in `running`.
    pub(crate) leases: BTreeMap<u64, u64>,
    /// The ordering keys of all jobs, each with its blocked jobs in the order of their pushes.
    pub(crate) ordering_keys: BTreeMap<String, VecDeque<Rank>>,
    pub(crate) unique_keys: BTreeMap<String, Holder>,
    pub(crate) groups: BTreeMap<GroupId, Group>,
    pub(crate) dead: BTreeMap<JobId, Dead>,
    last_number: u64,
}

/// A stored job. The maps box it, since it moves between them.
#[derive(Debug)]
pub(crate) struct Job {
    pub(crate) id: JobId,
    pub(crate) body: Bytes,
    pub(crate) attempts: u32,
    /// How many of the attempts ended because their lease expired.
    pub(crate) lost: u32,
    /// Its rank when it was claimed, to which a released job returns.
    pub(crate) claimed_at: Rank,
    pub(crate) ordering_key: Option<String>,
    pub(crate) unique_key: Option<String>,
    pub(crate) last_error: Option<String>,
    /// Whether it has a place in its group.
    pub(crate) has_place: bool,
}

/// The job that has a unique key.
#[derive(Debug)]
pub(crate) struct Holder {
    pub(crate) id: JobId,
    pub(crate) is_live: bool,
    /// The key stays taken until then, even if the job ends earlier.
    pub(crate) until: Duration,
}

#[derive(Debug)]
pub(crate) struct Dead {
    pub(crate) job: Box<Job>,
    pub(crate) reason: DeadReason,
    pub(crate) error: String,
    pub(crate) died_at: Duration,
}

impl Job {
    pub(crate) fn new(id: JobId, body: Bytes) -> Self {
        Self {
            id,
            body,
            attempts: 0,
            lost: 0,
            claimed_at: Rank::default(),
            ordering_key: None,
            unique_key: None,
            last_error: None,
            has_place: false,
        }
    }
}

impl Queue {
    pub(crate) fn new(name: QueueName) -> Self {
        Self {
            name,
            now: Duration::ZERO,
            waiting: Jobs::default(),
            blocked: Jobs::default(),
            running: Jobs::default(),
            leases: BTreeMap::new(),
            ordering_keys: BTreeMap::new(),
            unique_keys: BTreeMap::new(),
            groups: BTreeMap::new(),
            dead: BTreeMap::new(),
            last_number: 0,
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.waiting.len() + self.blocked.len() + self.running.len() + self.dead.len()
    }

    pub(crate) fn is_used(&self) -> bool {
        self.last_number > 0 || !self.dead.is_empty()
    }

    /// Returns the job that has a unique key.
    pub(crate) fn holder(&self, key: &str) -> Option<JobId> {
        let holder = self.unique_keys.get(key)?;
        (holder.is_live || self.now < holder.until).then_some(holder.id)
    }

    /// Stores a job whose unique key is free.
    pub(crate) fn push(&mut self, new: NewJob, attempts: Option<&Attempts>) {
        let (unique_key, hold) = match new.unique {
            Some(UniqueKey { key, hold }) => (Some(key), hold),
            None => (None, Duration::ZERO),
        };
        let job = Job {
            ordering_key: new.ordering_key,
            unique_key,
            attempts: attempts.map_or(0, |attempts| attempts.count),
            lost: attempts.map_or(0, |attempts| attempts.lost),
            last_error: attempts.and_then(|attempts| attempts.last_error.clone()),
            ..Job::new(new.id, new.body)
        };

        self.add(Box::new(job), new.delay, self.after(hold));
    }

    /// Adds a job behind the others with its ordering key. No live job may have its unique key,
    /// which stays taken at least until `held_until`.
    pub(crate) fn add(&mut self, job: Box<Job>, delay: Duration, held_until: Duration) {
        if let Some(key) = &job.unique_key {
            let before = self.unique_keys.get(key).map(|holder| holder.until);
            let holder = Holder {
                id: job.id,
                is_live: true,
                until: before.unwrap_or_default().max(held_until),
            };
            self.unique_keys.insert(key.clone(), holder);
        }

        let rank = self.rank(delay);
        if let Some(key) = &job.ordering_key {
            if let Some(blocked) = self.ordering_keys.get_mut(key) {
                blocked.push_back(rank);
                self.blocked.insert(rank, job);
                return;
            }
            self.ordering_keys.insert(key.clone(), VecDeque::new());
        }

        if !delay.is_zero() {
            self.waiting.insert(rank, job);
        } else if let Some(job) = self.join_group(rank, job) {
            self.waiting.insert(rank, job);
        }
    }

    /// Returns the first jobs that can be claimed.
    fn first_ready(&self, limit: usize) -> Vec<(Rank, JobId)> {
        let mut ready = Vec::new();
        for priority in Priority::ALL {
            ready.append(&mut self.first_with(*priority, limit - ready.len()));
        }
        ready
    }

    /// Returns the jobs that can be claimed now, in order.
    #[must_use]
    pub fn ready(&self) -> Vec<JobId> {
        let ready = self.first_ready(usize::MAX).into_iter();
        ready.map(|(_, id)| id).collect()
    }

    /// Claims the first ready jobs.
    pub fn claim(&mut self, max: usize, lease: Duration) -> Claim {
        self.claim_any(max, usize::MAX, lease)
    }

    /// Claims the first ready jobs, until their bodies have `bytes`.
    pub(crate) fn claim_any(&mut self, max: usize, bytes: usize, lease: Duration) -> Claim {
        let jobs = self.claim_each(self.first_ready(max), bytes, lease);

        let first =
            |jobs: &BTreeMap<Rank, Box<Job>>| jobs.first_key_value().map(|((at, _), _)| *at);
        let next = [first(&self.waiting), first(&self.running)];
        let next = next.into_iter().flatten().min();
        let next = next.map(|at| self.until(at));

        Claim {
            jobs,
            has_more: next == Some(Duration::ZERO),
            next,
        }
    }

    /// Like [`claim_any`](Self::claim_any), for the jobs of one priority.
    pub(crate) fn claim_with(
        &mut self,
        priority: Priority,
        max: usize,
        bytes: usize,
        lease: Duration,
    ) -> Claim {
        Claim {
            jobs: self.claim_each(self.first_with(priority, max), bytes, lease),
            has_more: !self.first_with(priority, 1).is_empty(),
            next: None,
        }
    }

    fn claim_each(
        &mut self,
        ready: Vec<(Rank, JobId)>,
        mut bytes: usize,
        lease: Duration,
    ) -> Vec<Reserved> {
        let mut jobs = Vec::with_capacity(ready.len());
        for (rank, _) in ready {
            if bytes > 0
                && let Some(job) = self.claim_at(rank, lease)
            {
                bytes = bytes.saturating_sub(job.body.len());
                jobs.push(job);
            }
        }

        jobs
    }

    /// Claims one job, if it is ready.
    pub fn claim_job(&mut self, id: JobId, lease: Duration) -> Option<Reserved> {
        let mut ready = self.first_ready(usize::MAX).into_iter();
        let (rank, _) = ready.find(|(_, ready)| *ready == id)?;
        self.claim_at(rank, lease)
    }

    fn claim_at(&mut self, rank: Rank, lease: Duration) -> Option<Reserved> {
        let mut job = match self.waiting.remove(&rank) {
            Some(job) => self.join_group(rank, job)?,
            None => {
                // The job's previous lease has expired.
                self.leases.remove(&rank.1);
                let mut job = self.running.remove(&rank)?;
                job.lost += 1;
                job
            }
        };

        job.attempts = job.attempts.saturating_add(1);
        job.claimed_at = rank;

        let (until, token) = self.rank(lease);
        let reserved = Reserved {
            body: job.body.clone(),
            attempt: job.attempts,
            lost: job.lost,
            lease: Lease {
                queue: self.name.clone(),
                id: job.id,
                token: token.into(),
            },
        };

        self.leases.insert(token, until);
        self.running.insert((until, token), job);
        Some(reserved)
    }

    /// Returns whether a lease is valid. An expired lease stays valid until its job is claimed
    /// again.
    #[must_use]
    pub fn is_valid(&self, lease: &Lease) -> bool {
        self.leased(lease).is_some()
    }

    fn leased(&self, lease: &Lease) -> Option<Rank> {
        let token = lease.token.as_number()?;
        let rank = (*self.leases.get(&token)?, token);
        (self.running.get(&rank)?.id == lease.id).then_some(rank)
    }

    /// Extends a lease to `by` from now.
    pub fn extend(&mut self, lease: &Lease, by: Duration) -> LeaseOutcome {
        let rank = self.leased(lease);
        let Some(((_, token), job)) = rank.and_then(|rank| self.running.remove_entry(&rank)) else {
            return LeaseOutcome::Lost;
        };

        let until = nanos(self.after(by));
        self.leases.insert(token, until);
        self.running.insert((until, token), job);
        LeaseOutcome::Done
    }

    /// Gives a leased job another body, and counts this delivery as its first.
    pub fn restart(&mut self, lease: &Lease, body: Bytes) -> LeaseOutcome {
        let rank = self.leased(lease);
        let Some((rank, mut job)) = rank.and_then(|rank| self.running.remove_entry(&rank)) else {
            return LeaseOutcome::Lost;
        };

        job.body = body;
        job.attempts = 1;
        job.lost = 0;
        job.last_error = None;

        self.running.insert(rank, job);
        LeaseOutcome::Done
    }

    /// Ends a lease.
    pub fn settle(&mut self, lease: &Lease, verdict: Verdict) -> LeaseOutcome {
        let rank = self.leased(lease);
        let Some(((_, token), mut job)) = rank.and_then(|rank| self.running.remove_entry(&rank))
        else {
            return LeaseOutcome::Lost;
        };

        self.leases.remove(&token);
        if job.has_place
            && !job
                .group()
                .is_some_and(|group| group.keeps_place_under(lease, &verdict))
        {
            self.leave_group(&mut job);
        }

        match verdict {
            Verdict::Ack => self.free_keys(&job),
            Verdict::Retry { delay, error } => {
                job.last_error = Some(error);
                let rank = self.rank(delay);
                self.waiting.insert(rank, job);
            }
            Verdict::Release { delay } => {
                job.attempts -= 1;
                let rank = if delay.is_zero() {
                    job.claimed_at
                } else {
                    job.last_error = None;
                    self.rank(delay)
                };
                self.waiting.insert(rank, job);
            }
            Verdict::Dead { reason, error } => {
                self.free_keys(&job);
                let died_at = self.now;
                self.dead.insert(
                    job.id,
                    Dead {
                        job,
                        reason,
                        error,
                        died_at,
                    },
                );
            }
        }

        LeaseOutcome::Done
    }

    /// Frees the keys of a job that has ended, and unblocks the next job of its ordering key.
    pub(crate) fn free_keys(&mut self, job: &Job) {
        if let Some(key) = &job.unique_key
            && let Some(holder) = self.unique_keys.get_mut(key)
        {
            holder.is_live = false;
            if holder.until <= self.now {
                self.unique_keys.remove(key);
            }
        }

        if let Some(key) = &job.ordering_key
            && let Some(blocked) = self.ordering_keys.get_mut(key)
        {
            let next = blocked.pop_front();
            match next.and_then(|rank| self.blocked.remove_entry(&rank)) {
                Some((rank, job)) => self.waiting.insert(rank, job),
                None => drop(self.ordering_keys.remove(key)),
            }
        }
    }

    /// Removes expired dead letters and expired holds of unique keys. Returns how many dead
    /// letters.
    pub(crate) fn clean_up(&mut self, retention: Duration) -> u64 {
        let now = self.now;
        let before = self.dead.len();

        self.unique_keys
            .retain(|_, holder| holder.is_live || now < holder.until);
        self.dead
            .retain(|_, dead| now < dead.died_at.saturating_add(retention));

        (before - self.dead.len()) as u64
    }

    /// Returns the rank after all others of the same time.
    pub(crate) fn rank(&mut self, delay: Duration) -> Rank {
        self.last_number += 1;
        (nanos(self.after(delay)), self.last_number)
    }

    /// Returns the highest rank that is due now.
    pub(crate) fn last_due(&self) -> Rank {
        (nanos(self.now), u64::MAX)
    }

    /// Returns how long it is until the time of a rank, or zero.
    pub(crate) fn until(&self, at: u64) -> Duration {
        Duration::from_nanos(at).saturating_sub(self.now)
    }

    fn after(&self, delay: Duration) -> Duration {
        self.now.saturating_add(delay)
    }
}

fn nanos(time: Duration) -> u64 {
    time.as_nanos().try_into().unwrap_or(u64::MAX)
}
