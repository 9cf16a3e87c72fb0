//! Lists the jobs of one state, from the ranges of the index that have them.

use goqueue_core::{
    QueueName, Result,
    driver::{FilteredPage, JobInfo, JobState, Page, PageRequest},
};
use rusqlite::{Connection, OptionalExtension, Row, params};

use crate::{
    SqliteDriver,
    inspect::{job, not_a_page, page},
    time,
};

/// Added to `visible_after` while a job is blocked.
const BLOCKED: i64 = 4_000_000_000_000_000_000;
/// The position of `body` in `peek.sql`. A lookup by name would take longer than the comparison.
const BODY: usize = 6;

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
        let after = start_of(page)?;
        let queue = queue.clone();
        let limit = page.limit;

        let peek =
            move |connection: &_| peek(connection, queue.as_str(), state, after, limit, window);
        self.read("list jobs", peek).await
    }

    /// Returns those of the next `window` jobs that may contain a text.
    pub(crate) async fn filtered_page(
        &self,
        queue: &QueueName,
        state: JobState,
        text: &str,
        page: &PageRequest,
        window: i64,
    ) -> Result<FilteredPage> {
        let after = start_of(page)?;
        let queue = queue.clone();
        let text = text.to_owned();
        let limit = page.limit;

        let peek = move |connection: &_| {
            let scan = Scan::of(queue.as_str(), state, after);
            peek_containing(connection, &scan, &text, limit, window)
        };
        self.read("list jobs", peek).await
    }
}

/// The jobs of one state after a position.
pub(crate) struct Scan<'a> {
    queue: &'a str,
    state: JobState,
    /// The `visible_after` and the `seq` of a job.
    after: (i64, i64),
    now: i64,
    /// The last `visible_after` of running jobs.
    until: i64,
}

impl<'a> Scan<'a> {
    pub(crate) fn of(queue: &'a str, state: JobState, after: (i64, i64)) -> Self {
        Self {
            queue,
            state,
            after,
            now: time::now(),
            until: BLOCKED - 1,
        }
    }

    /// Passes up to `most` jobs to `visit`, in order, until that returns false.
    fn run(
        &self,
        connection: &Connection,
        mut most: i64,
        mut visit: impl FnMut(&Row<'_>) -> rusqlite::Result<bool>,
    ) -> rusqlite::Result<()> {
        let now = self.now;
        let ranges = match self.state {
            JobState::Ready => vec![(i64::MIN, now), (BLOCKED, BLOCKED + now)],
            JobState::Scheduled => vec![(now, BLOCKED - 1), (BLOCKED + now, i64::MAX)],
            JobState::Running => vec![(now, self.until)],
        };

        let mut peek = connection.prepare_cached(sql!("peek"))?;
        for (first, last) in ranges {
            let (at, seq) = self.after.max((first, 0));
            let state = self.state.to_string();
            let mut rows = peek.query(params![self.queue, now, state, at, seq, most, last])?;

            while let Some(row) = rows.next()? {
                most -= 1;
                if !visit(row)? {
                    return Ok(());
                }
            }
        }

        Ok(())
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
    let mut scan = Scan::of(queue, state, after);
    let mut end = None;
    if state == JobState::Running && window.is_some() {
        let params = params![queue, scan.now.max(after.0), BLOCKED - 1, window];
        end = connection
            .query_row(sql!("peek_window"), params, |row| row.get(0))
            .optional()?;
        scan.until = end.unwrap_or(scan.until);
    }

    let mut jobs = Vec::new();
    scan.run(connection, limit as i64, |row| {
        jobs.push((job(row, state, scan.now)?, cursor(row)?));
        Ok(true)
    })?;

    let mut page = page(jobs, limit);
    // If the window has ended the page, the next page starts after the window.
    page.next = page.next.or(end.map(|end| format!("{end}.{}", i64::MAX)));
    Ok(page)
}

pub(crate) fn peek_containing(
    connection: &Connection,
    scan: &Scan<'_>,
    text: &str,
    limit: usize,
    window: i64,
) -> rusqlite::Result<FilteredPage> {
    let mut items = Vec::new();
    let mut compared = 0;
    let mut next = None;

    scan.run(connection, window, |row| {
        compared += 1;
        let body = row.get_ref(BODY)?.as_bytes().unwrap_or_default();
        let is_large = body.len() > FilteredPage::MAX_COMPARED as usize;
        if is_large || str::from_utf8(body).map_or(true, |body| body.contains(text)) {
            items.push(job(row, scan.state, scan.now)?);
        }

        if items.len() >= limit || compared == window {
            next = Some(cursor(row)?);
        }
        Ok(next.is_none())
    })?;

    let skipped = compared.unsigned_abs() - items.len() as u64;
    Ok(FilteredPage::new(Page { items, next }, skipped))
}

/// Returns the cursor after a job: its `visible_after` and its `seq`.
fn cursor(row: &Row<'_>) -> rusqlite::Result<String> {
    let at: i64 = row.get("visible_after")?;
    let seq: i64 = row.get("seq")?;
    Ok(format!("{at}.{seq}"))
}

/// Returns the parts of the [`cursor`] after which a page begins.
fn start_of(page: &PageRequest) -> Result<(i64, i64)> {
    let Some(after) = &page.after else {
        return Ok((i64::MIN, 0));
    };

    let parts = after.split_once('.');
    let parts = parts.and_then(|(at, seq)| Some((at.parse().ok()?, seq.parse().ok()?)));
    parts.ok_or_else(|| not_a_page(after))
}
