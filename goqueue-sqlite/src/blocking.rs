//! Shows which jobs are blocked, and wakes the jobs of a group.

use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use goqueue_core::{
    JobId, QueueName, Result,
    driver::{Blocking, GroupCounts, QuickStats, ReadyCounts, Standing},
    job::GroupId,
};
use rusqlite::{Connection, OptionalExtension, Row, params};

use crate::{SqliteDriver, push::job_id, time, writer::Tx};

const LIMIT: i64 = QuickStats::LIMIT.cast_signed();

/// Returns the `group_key` of each group, with the suffix `end`. `+` marks the jobs that have a
/// place in the group (see `groups.rs`), and `-` the blocked jobs.
fn keys(queue: &QueueName, groups: &[GroupId], end: &str) -> Vec<String> {
    Vec::from_iter(groups.iter().map(|id| format!("{queue} {id}{end}")))
}

fn number(row: &Row<'_>, at: usize) -> rusqlite::Result<u64> {
    row.get(at).map(i64::unsigned_abs)
}

fn ready_counts(
    connection: &Connection,
    queue: &QueueName,
    held: &[GroupId],
) -> rusqlite::Result<ReadyCounts> {
    // The `Debug` output is a valid JSON array, since names and ids have no character that JSON
    // escapes.
    let held = format!("{:?}", keys(queue, held, "+"));
    let mut count = connection.prepare_cached(sql!("ready_counts"))?;
    count.query_row(params![queue.as_str(), time::now(), LIMIT, held], |row| {
        let [free, held, by_key, by_group] = [0, 1, 2, 3].map(|at| number(row, at));
        Ok(ReadyCounts::limited([free?, held?, by_key?, by_group?]))
    })
}

fn standing(row: &Row<'_>) -> rusqlite::Result<Standing> {
    Ok(match (row.get(0)?, row.get(1)?) {
        (Some(true), _) => Standing::Placed,
        (Some(false), _) => Standing::BehindGroup,
        (None, Some(id)) => Standing::BehindKey(Some(job_id(id))),
        (None, None) => Standing::Free,
    })
}

fn group_ids(
    connection: &Connection,
    queue: &str,
    most: usize,
) -> rusqlite::Result<(Vec<GroupId>, bool)> {
    let mut next = connection.prepare(sql!("next_group"))?;
    let mut after = String::new();
    let mut ids = Vec::new();

    for _ in 0..most {
        let id = next.query_row([queue, after.as_str()], |row| row.get(0));
        match id.optional()? {
            Some(id) => after = id,
            None => return Ok((ids, true)),
        }
        ids.extend(GroupId::parse(&after));
    }

    let mut blocked = connection.prepare(sql!("blocked_groups"))?;
    let params = params![queue, LIMIT, most as i64];
    for id in blocked.query_map(params, |row| row.get::<_, String>(0))? {
        ids.extend(GroupId::parse(&id?));
    }

    Ok((ids, false))
}

#[async_trait]
impl Blocking for SqliteDriver {
    async fn ready_counts(&self, queue: &QueueName, held: &[GroupId]) -> Result<ReadyCounts> {
        let queue = queue.clone();
        let held = held.to_vec();
        let count = move |connection: &_| ready_counts(connection, &queue, &held);
        self.read("count jobs", count).await
    }

    async fn standing(&self, queue: &QueueName, id: JobId) -> Result<Option<Standing>> {
        let queue = queue.clone();
        let find = move |connection: &Connection| {
            let params = params![queue.as_str(), id.as_uuid().into_bytes()];
            let found = connection.query_row(sql!("standing"), params, standing);
            found.optional()
        };

        self.read("look up a job", find).await
    }

    async fn group_ids(&self, queue: &QueueName, most: usize) -> Result<(Vec<GroupId>, bool)> {
        let queue = queue.clone();
        let list = move |connection: &_| group_ids(connection, queue.as_str(), most);
        self.read("list groups", list).await
    }

    async fn group_counts(
        &self,
        queue: &QueueName,
        groups: &[GroupId],
        most: u64,
    ) -> Result<Vec<GroupCounts>> {
        let keys = keys(queue, groups, "");
        let limit = i64::try_from(most).unwrap_or(i64::MAX);

        let count_all = move |connection: &Connection| {
            let mut statement = connection.prepare(sql!("count_group"))?;
            let mut count =
                |key: String| statement.query_row(params![key, limit], |row| number(row, 0));
            let counts = |key: &String| {
                let places = count(format!("{key}+"))?;
                let blocked = count(format!("{key}-"))?;
                Ok(GroupCounts::new(places, blocked, most))
            };
            keys.iter().map(counts).collect()
        };

        self.read("list groups", count_all).await
    }

    async fn group_jobs(
        &self,
        queue: &QueueName,
        groups: &[GroupId],
    ) -> Result<Vec<Option<Bytes>>> {
        let keys = keys(queue, groups, "");
        let find_all = move |connection: &Connection| {
            let mut find = connection.prepare(sql!("group_job"))?;
            let body = |key: &String| {
                let body: Option<Vec<u8>> = find.query_row([key], |row| row.get(0))?;
                Ok(body.map(Bytes::from))
            };
            keys.iter().map(body).collect()
        };

        self.read("list groups", find_all).await
    }

    async fn wake_group(&self, queue: &QueueName, group: GroupId, _: Duration) -> Result<()> {
        let queue = queue.clone();
        let wake = move |tx: &mut Tx<'_>| {
            let key = format!("{queue} {group}");
            if tx.execute(sql!("wake_group"), params![key, tx.now])? > 0 {
                tx.wake(&queue);
            }
            Ok(())
        };

        self.writer().run("resume a group", wake).await
    }
}
