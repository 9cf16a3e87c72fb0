//! Lists the jobs of one state, from the ranges of the index that have them.

use goqueue_core::{
    QueueName, Result,
    driver::{JobInfo, JobState, Page, PageRequest},
};
use rusqlite::{Connection, OptionalExtension, params};

use crate::{
    SqliteDriver,
    inspect::{job, not_a_page, page},
    time,
};

/// Added to `visible_after` while a job is blocked.
const BLOCKED: i64 = 4_000_000_000_000_000_000;

impl SqliteDriver {
    /// Returns a page of jobs. A page of running jobs ends once the scan has skipped about `window`
    /// scheduled jobs.
    pub(crate) async fn jobs_page(
        &self,
        queue: &QueueName,
        state: JobState,
        page: &PageRequest,
        window: Option<i64>,
    ) -> Result<Page<JobInfo>> {
        let after = match &page.after {
            None => (i64::MIN, 0),
            Some(after) => {
                let parts = after.split_once('.');
                let parts = parts.and_then(|(at, seq)| Some((at.parse().ok()?, seq.parse().ok()?)));
                parts.ok_or_else(|| not_a_page(after))?
            }
        };

        let queue = queue.clone();
        let limit = page.limit;
        let peek =
            move |connection: &_| peek(connection, queue.as_str(), state, after, limit, window);
        self.read("list jobs", peek).await
    }
}

pub(crate) fn peek(
    connection: &Connection,
    queue: &str,
    state: JobState,
    after: (i64, i64),
    limit: usize,
    window: Option<i64>,
) -> rusqlite::Result<Page<JobInfo>> {
    let now = time::now();
    let mut end = None;
    if state == JobState::Running && window.is_some() {
        let params = params![queue, now.max(after.0), BLOCKED - 1, window];
        end = connection
            .query_row(sql!("peek_window"), params, |row| row.get(0))
            .optional()?;
    }

    let ranges = match state {
        JobState::Ready => vec![(i64::MIN, now), (BLOCKED, BLOCKED + now)],
        JobState::Scheduled => vec![(now, BLOCKED - 1), (BLOCKED + now, i64::MAX)],
        JobState::Running => vec![(now, end.unwrap_or(BLOCKED - 1))],
    };

    let mut peek = connection.prepare_cached(sql!("peek"))?;
    let mut jobs = Vec::new();
    for (first, last) in ranges {
        let (at, seq) = after.max((first, 0));
        let missing = (limit - jobs.len()) as i64;
        let mut rows = peek.query(params![
            queue,
            now,
            state.to_string(),
            at,
            seq,
            missing,
            last
        ])?;

        while let Some(row) = rows.next()? {
            let at: i64 = row.get("visible_after")?;
            let seq: i64 = row.get("seq")?;
            jobs.push((job(row, state, now)?, format!("{at}.{seq}")));
        }
    }

    let mut page = page(jobs, limit);
    // If the window has ended the page, the next page starts after the window.
    page.next = page.next.or(end.map(|end| format!("{end}.{}", i64::MAX)));
    Ok(page)
}
