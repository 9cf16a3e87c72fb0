//! Positions in the order of a queue, and the conditions that select the jobs around one.

use std::fmt::Display;

use sqlx::mysql::MySqlRow;

use crate::{error::Fault, row};

/// The entry of a job in the index `ready`, within its queue.
#[derive(Clone, Copy, Debug, PartialEq, PartialOrd)]
pub(crate) struct Position {
    pub(crate) visible_after: i64,
    pub(crate) seq: u64,
}

impl Position {
    /// Returns the position before all jobs with this `visible_after`.
    pub(crate) fn before(visible_after: i64) -> Self {
        Self {
            visible_after,
            seq: 0,
        }
    }

    pub(crate) fn of(row: &MySqlRow) -> Result<Self, Fault> {
        Ok(Self {
            visible_after: row::get(row, "visible_after")?,
            seq: row::get(row, "seq")?,
        })
    }
}

/// Returns the further condition for the jobs behind a position; nothing for `None`.
pub(crate) fn after(start: Option<Position>) -> String {
    start.map_or_else(String::new, |at| after_values(at.visible_after, at.seq))
}

/// Like [`after`], for a position that is given as two SQL expressions.
pub(crate) fn after_values(time: impl Display, seq: impl Display) -> String {
    format!("AND ((visible_after = {time} AND seq > {seq}) OR visible_after > {time})")
}

/// Returns the further condition for the jobs up to and including a position; nothing for `None`.
pub(crate) fn up_to(end: Option<Position>) -> String {
    end.map_or_else(String::new, |at| {
        let time = at.visible_after;
        let seq = at.seq;
        format!(" AND (visible_after < {time} OR (visible_after = {time} AND seq <= {seq}))")
    })
}
