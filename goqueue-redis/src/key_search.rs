//! Finds the jobs of some ordering keys that were enqueued with certain unique keys.
//!
//! The blocked jobs of an ordering key are stored together (see `lua/keys.lua`), but no index leads to its first job. So the search
//! reads the running, scheduled and ready jobs in turn, until it has met the first job of each key. A long list delays it only if one
//! of those jobs is far down in it.

use std::collections::{HashMap, HashSet, VecDeque};

use bytes::Bytes;
use goqueue_core::{
    Envelope, JobId, Result,
    driver::{Inspect, JobState, KeySearch, PageRequest},
};
use redis::{Cmd, FromRedisValue, cmd};

use crate::{RedisDriver, record::Record, scripts::key};

/// The most items per call.
const PAGE: usize = 500;
/// A member of `blocked` has this many bytes before its record.
const NUMBER: usize = 6;
/// The second pass finds the jobs that have moved to another list during the first.
const PASSES: usize = 2;

struct Run<'a> {
    driver: &'a RedisDriver,
    search: &'a KeySearch<'a>,
    /// The ordering keys whose first job is still to be met, with their numbers.
    keys: HashMap<String, u64>,
    /// The blocked jobs of those keys.
    blocked: HashSet<JobId>,
    found: Vec<JobId>,
}

pub(crate) async fn run(driver: &RedisDriver, search: &KeySearch<'_>) -> Result<Vec<JobId>> {
    let mut run = Run {
        driver,
        search,
        keys: HashMap::new(),
        blocked: HashSet::new(),
        found: Vec::new(),
    };
    run.read_keys().await?;
    if run.keys.is_empty() {
        return Ok(Vec::new());
    }
    run.read_blocked().await?;
    // A known job that is not blocked is the first of its key.
    if search.known.is_none_or(|id| run.blocked.contains(&id)) {
        for _ in 0..PASSES {
            run.read_lists().await?;
        }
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

    /// Keeps those of some ordering keys that have jobs.
    async fn keep_used(&mut self, keys: Vec<String>) -> Result<()> {
        let mut read = self.command("HMGET", "ordering");
        let numbers: Vec<Option<u64>> = self.send(read.arg(&keys)).await?;
        let all = keys.into_iter().zip(numbers);
        self.keys = all
            .filter_map(|(key, number)| Some((key, number?)))
            .collect();
        Ok(())
    }

    async fn read_keys(&mut self) -> Result<()> {
        if let Some(key) = self.search.ordering_key {
            return self.keep_used(vec![key.into()]).await;
        }
        let mut cursor = 0;
        loop {
            let mut scan = self.command("HSCAN", "ordering");
            scan.arg(cursor).arg("COUNT").arg(PAGE);
            let (next, fields): (u64, Vec<(Bytes, Bytes)>) = self.send(&scan).await?;
            for (field, number) in fields {
                // The other fields are the counter and those of groups.
                if let Ok(key) = str::from_utf8(&field)
                    && !(key.is_empty() || key.starts_with('\u{1}'))
                    && self.search.covers(key)
                    && let Ok(number) = String::from_utf8_lossy(&number).parse()
                {
                    self.keys.insert(key.into(), number);
                }
            }
            if next == 0 {
                return Ok(());
            }
            cursor = next;
        }
    }

    async fn read_blocked(&mut self) -> Result<()> {
        if let Some(number) = self.search.ordering_key.and_then(|key| self.keys.get(key)) {
            let mut range = self.command("ZRANGEBYSCORE", "blocked");
            range.arg(number).arg(number).arg("LIMIT").arg(0).arg(PAGE);
            let members: Vec<Bytes> = self.send(&range).await?;
            // Further pages of a range would skip jobs when earlier ones leave.
            if members.len() < PAGE {
                self.add_blocked(members);
                return Ok(());
            }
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
                && self.keys.contains_key(&job.ordering_key)
                && self.blocked.insert(job.id)
                && self.search.matches(&job.body)
            {
                self.found.push(job.id);
            }
        }
    }

    async fn read_lists(&mut self) -> Result<()> {
        let states = [JobState::Running, JobState::Scheduled, JobState::Ready];
        let mut lists = VecDeque::from(states.map(|state| (state, None)));
        while !self.keys.is_empty()
            && let Some((state, after)) = lists.pop_front()
        {
            let request = PageRequest { limit: PAGE, after };
            let page = self.driver.peek(self.search.queue, state, request).await?;
            for job in page.items {
                // A job that was blocked is the first of its key by now if it runs.
                if (state == JobState::Running || !self.blocked.contains(&job.id))
                    && let Ok(envelope) = Envelope::decode(&job.body)
                    && let Some(key) = envelope.ordering_key
                    && self.keys.remove(&key).is_some()
                    && self.search.matches(&job.body)
                {
                    self.found.push(job.id);
                }
            }
            if page.next.is_some() {
                lists.push_back((state, page.next));
            }
            // A job that has ended meanwhile would never be met.
            if (1..=PAGE).contains(&self.keys.len()) {
                self.keep_used(self.keys.keys().cloned().collect()).await?;
            }
        }
        Ok(())
    }
}
