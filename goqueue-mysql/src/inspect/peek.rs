//! Lists the jobs of one state.

use goqueue_core::{
    Error, QueueName,
    driver::{FilteredPage, JobInfo, JobState, Page, PageRequest},
};

use super::{MAX_PAGE, jobs::job_info};
use crate::{
    clock::{HELD, HELD_FROM, NOW},
    driver::Shared,
    error::Fault,
    position::{self, Position, up_to},
    row,
    sql::{Hex, Message, Name, sql},
};

impl Shared {
    /// Returns a page of jobs. A page of running jobs ends early once the query has skipped about
    /// `window` scheduled jobs.
    pub(super) async fn peek(
        &self,
        queue: &QueueName,
        state: JobState,
        page: &PageRequest,
        window: Option<i64>,
    ) -> Result<Page<JobInfo>, Fault> {
        let mut end = None;
        if let (JobState::Running, Some(window)) = (state, window) {
            let not_due = format!("visible_after > {NOW} AND visible_after < {HELD_FROM}");
            end = self.window_end(queue, &not_due, page, window).await?;
        }

        let which = in_state(state) + &up_to(end);
        let (items, last) = self.read_page(queue, state, &which, page).await?;
        Ok(page_of(items, last.or(end)))
    }

    /// Returns those of the next `window` jobs that may contain a text.
    pub(super) async fn peek_containing(
        &self,
        queue: &QueueName,
        state: JobState,
        text: &str,
        page: &PageRequest,
        window: i64,
    ) -> Result<FilteredPage, Fault> {
        let in_state = in_state(state);
        let end = self.window_end(queue, &in_state, page, window).await?;

        let which = format!(
            "{in_state}{} AND (LENGTH(body) > {} OR INSTR(body, {}))",
            up_to(end),
            FilteredPage::MAX_COMPARED,
            Hex(text.as_bytes())
        );
        let (items, last) = self.read_page(queue, state, &which, page).await?;

        let compared = if end.is_some() && last.is_none() {
            window
        } else {
            let count = sql!(
                "peek_count",
                self.settings.prefix,
                queue = Name(queue),
                state = in_state + &up_to(last),
                after = after(page)?
            );
            let answers = self.ask(|| Message::of(&count)).await?;
            row::get(&answers[0].rows[0], "jobs")?
        };

        let skipped = compared.unsigned_abs().saturating_sub(items.len() as u64);
        Ok(FilteredPage::new(page_of(items, last.or(end)), skipped))
    }

    /// Returns the last of the next `window` jobs that meet a condition; `None` if there are fewer.
    async fn window_end(
        &self,
        queue: &QueueName,
        which: &str,
        page: &PageRequest,
        window: i64,
    ) -> Result<Option<Position>, Fault> {
        let find = sql!(
            "peek_window",
            self.settings.prefix,
            queue = Name(queue),
            state = which,
            after = after(page)?,
            others = window - 1
        );

        let answers = self.ask(|| Message::of(&find)).await?;
        answers[0].rows.first().map(Position::of).transpose()
    }

    /// Returns the next jobs that meet a condition, and the position of the last one if they fill
    /// the page.
    async fn read_page(
        &self,
        queue: &QueueName,
        state: JobState,
        which: &str,
        page: &PageRequest,
    ) -> Result<(Vec<JobInfo>, Option<Position>), Fault> {
        let limit = page.limit.clamp(1, MAX_PAGE);
        let list = sql!(
            "peek",
            self.settings.prefix,
            queue = Name(queue),
            state = which,
            after = after(page)?,
            limit = limit,
            held = HELD,
            held_from = HELD_FROM
        );
        let answers = self.ask(|| Message::of(&list)).await?;

        let rows = &answers[0].rows;
        let jobs: Result<_, _> = rows.iter().map(|row| job_info(row, state)).collect();
        Ok((jobs?, rows.get(limit - 1).map(Position::of).transpose()?))
    }
}

/// Returns the condition for the jobs in a state.
fn in_state(state: JobState) -> String {
    match state {
        JobState::Ready => format!(
            "(visible_after <= {NOW} OR visible_after BETWEEN {HELD_FROM} AND {HELD} + {NOW})"
        ),
        JobState::Scheduled => format!(
            "visible_after > {NOW} AND leased = 0 \
             AND (visible_after < {HELD_FROM} OR visible_after > {HELD} + {NOW})"
        ),
        JobState::Running => {
            format!("visible_after > {NOW} AND visible_after < {HELD_FROM} AND leased = 1")
        }
    }
}

/// Returns the further condition for the jobs after the cursor of a page.
fn after(page: &PageRequest) -> Result<String, Error> {
    let start = page.after.as_deref().map(cursor).transpose()?;
    Ok(position::after(start))
}

fn page_of(items: Vec<JobInfo>, end: Option<Position>) -> Page<JobInfo> {
    let next = end.map(|Position { visible_after, seq }| format!("{visible_after}.{seq}"));
    Page { items, next }
}

/// Parses the start of a page of jobs.
fn cursor(text: &str) -> Result<Position, Error> {
    let position = text.split_once('.').and_then(|(visible_after, seq)| {
        Some(Position {
            visible_after: visible_after.parse().ok()?,
            seq: seq.parse().ok()?,
        })
    });

    position.ok_or_else(|| Error::Invalid {
        what: "page",
        given: text.into(),
        allowed: "the `next` of the previous page",
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cursor_is_read_back_and_nothing_else_is() {
        let Position { visible_after, seq } = cursor("-5.7").unwrap();
        assert_eq!((visible_after, seq), (-5, 7));

        for other in ["", "5", "5.x", "a.1", "1.2; DROP"] {
            assert!(cursor(other).is_err(), "{other}");
        }
    }
}
