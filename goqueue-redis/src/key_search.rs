//! Finds the jobs of an ordering key that were enqueued with a certain unique key.
//!
//! The blocked jobs of an ordering key are stored together (see `lua/keys.lua`), but no index leads
//! to its first job. So the search reads the running, scheduled and ready jobs in turn, until it
//! has met that job. A long list delays it only if the job is far down in it.

use std::collections::{HashSet, VecDeque};

use bytes::Bytes;
use goqueue_core::{
    Envelope, JobId, Result,
    driver::{Inspect, JobInfo, JobState, KeySearch, PageRequest},
};
use redis::{Cmd, FromRedisValue, cmd};

use crate::{RedisDriver, record::Record, scripts::key};

/// The most items per call.
const PAGE: usize = 500;
/// A member of `blocked` has this many bytes before its record.
const NUMBER: usize = 6;
/// The second pass finds a job that has moved to another list during the first.
const PASSES: usize = 2;

struct Run<'a> {
    driver: &'a RedisDriver,
    search: &'a KeySearch<'a>,
    /// The blocked jobs of the ordering key.
    blocked: HashSet<JobId>,
    found: Vec<JobId>,
}

pub(crate) async fn run(driver: &RedisDriver, search: &KeySearch<'_>) -> Result<Vec<JobId>> {
    let mut run = Run {
        driver,
        search,
        blocked: HashSet::new(),
        found: Vec::new(),
    };

    let Some(number) = run.number_of_key().await? else {
        return Ok(Vec::new());
    };
    run.read_blocked(number).await?;

    // A known job that is not blocked is the first of its key.
    if search.known.is_none_or(|id| run.blocked.contains(&id))
        && let Some(first) = run.first_job().await?
        && search.matches(&first.body)
    {
        run.found.push(first.id);
    }

    Ok(run.found)
}

impl Run<'_> {
    fn command(&self, name: &str, of: &str) -> Cmd {
        let mut command = cmd(name);
        command.arg(key(&self.driver.0.prefix, self.search.queue, of));
        command
    }

    async fn send<T: FromRedisValue>(&self, command: &Cmd) -> Result<T> {
        let connection = &self.driver.0.connection;
        connection.send("read a unique key", command).await
    }

    /// Returns the score of the blocked jobs of the ordering key, or `None` if that key has no job.
    async fn number_of_key(&self) -> Result<Option<u64>> {
        let mut read = self.command("HGET", "ordering");
        self.send(read.arg(self.search.ordering_key)).await
    }

    async fn read_blocked(&mut self, number: u64) -> Result<()> {
        let mut range = self.command("ZRANGEBYSCORE", "blocked");
        range.arg(number).arg(number).arg("LIMIT").arg(0).arg(PAGE);
        let members: Vec<Bytes> = self.send(&range).await?;

        // More than one page needs `ZSCAN`, since paging by offset would skip jobs when earlier
        // jobs leave.
        if members.len() < PAGE {
            self.add_blocked(members);
            return Ok(());
        }

        let mut cursor = 0;
        loop {
            let mut scan = self.command("ZSCAN", "blocked");
            scan.arg(cursor).arg("COUNT").arg(PAGE);
            let (next, members): (u64, Vec<(Bytes, Bytes)>) = self.send(&scan).await?;
            self.add_blocked(members.into_iter().map(|(member, _)| member));

            if next == 0 {
                return Ok(());
            }
            cursor = next;
        }
    }

    fn add_blocked(&mut self, members: impl IntoIterator<Item = Bytes>) {
        for member in members {
            if let Some(job) = Record::decode(member.slice(member.len().min(NUMBER)..))
                && job.ordering_key == self.search.ordering_key
                && self.blocked.insert(job.id)
                && self.search.matches(&job.body)
            {
                self.found.push(job.id);
            }
        }
    }

    /// Returns the job of the ordering key that is not blocked.
    async fn first_job(&self) -> Result<Option<JobInfo>> {
        let has_key = |job: &JobInfo| {
            let key = Envelope::decode(&job.body)
                .ok()
                .and_then(|job| job.ordering_key);
            key.is_some_and(|key| key == self.search.ordering_key)
        };

        for _ in 0..PASSES {
            let states = [JobState::Running, JobState::Scheduled, JobState::Ready];
            let mut lists = VecDeque::from(states.map(|state| (state, None)));
            while let Some((state, after)) = lists.pop_front() {
                let request = PageRequest { limit: PAGE, after };
                let page = self.driver.peek(self.search.queue, state, request).await?;

                // A job that was blocked is the first of its key by now if it runs.
                let is_first = |job: &JobInfo| {
                    (state == JobState::Running || !self.blocked.contains(&job.id)) && has_key(job)
                };
                let first = page.items.into_iter().find(is_first);

                // Also stop if the ordering key has no jobs left, since the search would never find
                // the job.
                if first.is_some() || self.number_of_key().await?.is_none() {
                    return Ok(first);
                }

                if page.next.is_some() {
                    lists.push_back((state, page.next));
                }
            }
        }

        Ok(None)
    }
}
