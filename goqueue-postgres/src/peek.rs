//! Lists the jobs of one state.

use goqueue_core::{
    QueueName, Result,
    driver::{FilteredPage, JobInfo, JobState, Page, PageRequest},
};
use sqlx::postgres::PgRow;

use crate::{
    PostgresDriver,
    connections::{column, rare},
    inspect::{job, limit, not_a_page, paged},
    sql,
};

/// How many jobs a call compares at first, for each job that fits into its page.
const COMPARED_PER_JOB: i64 = 16;
/// How many times as many jobs it compares next, if those do not fill the page.
const GROWTH: i64 = 8;

impl PostgresDriver {
    /// Returns a page of jobs. A page of running jobs ends once the scan has skipped about `window`
    /// scheduled jobs.
    pub(crate) async fn jobs_page(
        &self,
        queue: &QueueName,
        state: JobState,
        page: &PageRequest,
        window: Option<i64>,
    ) -> Result<Page<JobInfo>> {
        let (seq, visible_after) = start_of(page)?;

        let mut end: Option<String> = None;
        if state == JobState::Running && window.is_some() {
            let find = || {
                rare(sql!("peek_window"))
                    .bind(queue.as_str())
                    .bind(visible_after)
                    .bind(window)
            };
            let rows = self.connections().rows("list jobs", find).await?;
            end = rows.first().map(|row| column(row, "until")).transpose()?;
        }

        let list = || {
            rare(sql::PEEK)
                .bind(queue.as_str())
                .bind(state.to_string())
                .bind(visible_after)
                .bind(seq)
                .bind(limit(page))
                .bind(end.as_deref().unwrap_or("infinity"))
        };
        let rows = self.connections().rows("list jobs", list).await?;
        let mut page = paged(page, &rows, |row| Ok((job(row, state)?, cursor(row)?)))?;

        // If the window has ended the page, the next page starts after the window.
        page.next = page.next.or(end.as_deref().map(cursor_after_time));
        Ok(page)
    }

    /// Returns a page of the jobs that may have a tag. Returns `None` without the index, or if more than
    /// `most` jobs may have it: each page sorts all of them, so a scan is then faster.
    pub(crate) async fn tagged_page(
        &self,
        queue: &QueueName,
        state: JobState,
        tag: &str,
        page: &PageRequest,
        most: i64,
    ) -> Result<Option<Page<JobInfo>>> {
        let (seq, visible_after) = start_of(page)?;

        let find = || {
            rare(sql!("tagged"))
                .bind(queue.as_str())
                .bind(tag.as_bytes())
                .bind(most)
        };
        let rows = self.connections().rows("list jobs", find).await?;
        let Some(tagged) = column::<Option<Vec<i64>>>(&rows[0], "jobs")? else {
            return Ok(None);
        };
        if tagged.is_empty() {
            let items = Vec::new();
            return Ok(Some(Page { items, next: None }));
        }

        let list = || {
            rare(sql::PEEK_AMONG)
                .bind(queue.as_str())
                .bind(state.to_string())
                .bind(visible_after)
                .bind(seq)
                .bind(limit(page))
                .bind(&tagged)
        };
        let rows = self.connections().rows("list jobs", list).await?;
        paged(page, &rows, |row| Ok((job(row, state)?, cursor(row)?))).map(Some)
    }

    /// Compares up to `window` jobs, and returns those that may contain a text.
    pub(crate) async fn filtered_page(
        &self,
        queue: &QueueName,
        state: JobState,
        text: &str,
        page: &PageRequest,
        window: i64,
    ) -> Result<FilteredPage> {
        let (seq, visible_after) = start_of(page)?;
        let compare = |statement, window: i64| {
            rare(statement)
                .bind(queue.as_str())
                .bind(state.to_string())
                .bind(visible_after)
                .bind(seq)
                .bind(window)
                .bind("infinity")
                .bind(text.as_bytes())
                .bind(i64::from(FilteredPage::MAX_COMPARED))
        };

        let list = |window| compare(sql::PEEK_CONTAINING, window).bind(limit(page));

        // A statement compares its whole window, even if the first jobs fill a small page. Only a
        // full page is taken from a smaller window, so that the limit never changes which jobs come
        // first.
        let mut small = limit(page).saturating_mul(COMPARED_PER_JOB);
        while small < window {
            let rows = self.connections().rows("list jobs", || list(small)).await?;
            if rows.len() > page.limit {
                return filtered(page, state, &rows, small);
            }
            small *= GROWTH;
        }

        let skip = || compare(sql::SKIP_WINDOW, window);
        if let Some(row) = self.connections().rows("list jobs", skip).await?.first() {
            let page = Page {
                items: Vec::new(),
                next: Some(cursor_after_time(column(row, "until")?)),
            };
            let skipped: i64 = column(row, "jobs")?;
            return Ok(FilteredPage::new(page, skipped.unsigned_abs()));
        }

        let rows = self
            .connections()
            .rows("list jobs", || list(window))
            .await?;
        filtered(page, state, &rows, window)
    }
}

/// Makes a page of the rows of `peek_containing.sql`.
fn filtered(
    page: &PageRequest,
    state: JobState,
    rows: &[PgRow],
    window: i64,
) -> Result<FilteredPage> {
    let mut page = paged(page, rows, |row| Ok((job(row, state)?, cursor(row)?)))?;
    let Some(last) = rows[..page.items.len()].last() else {
        return Ok(FilteredPage::new(page, 0));
    };

    let compared: i64 = column(last, "place")?;
    if compared == window {
        page.next = Some(cursor(last)?);
    }

    let skipped = compared.unsigned_abs() - page.items.len() as u64;
    Ok(FilteredPage::new(page, skipped))
}

/// Returns the cursor after a job: its `seq` and its `visible_after`.
fn cursor(row: &PgRow) -> Result<String> {
    let seq: i64 = column(row, "seq")?;
    let visible_after: &str = column(row, "visible_after")?;
    Ok(format!("{seq}/{visible_after}"))
}

/// Returns the cursor after all jobs with this `visible_after`.
fn cursor_after_time(visible_after: &str) -> String {
    format!("{}/{visible_after}", i64::MAX)
}

/// Returns the parts of the [`cursor`] after which a page begins.
fn start_of(page: &PageRequest) -> Result<(i64, &str)> {
    let Some(after) = &page.after else {
        return Ok((0, "-infinity"));
    };

    let parts = after.split_once('/');
    let parts = parts.and_then(|(seq, at)| Some((seq.parse().ok()?, at)));
    parts.ok_or_else(|| not_a_page(after))
}
