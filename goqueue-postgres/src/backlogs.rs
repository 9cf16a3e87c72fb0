//! Splits large claims from a backlog in two, since the server uses one processor per statement.

use std::collections::HashSet;

use goqueue_core::{QueueName, Result, driver::QueueShare};
use parking_lot::Mutex;
use sqlx::postgres::PgRow;

use crate::{
    claimed::Claimed,
    connections::{Connections, Query},
};

/// The number of jobs from which a claim is large.
const LARGE: usize = 400;

/// The queues whose last large claim was full.
#[derive(Debug, Default)]
pub(crate) struct Backlogs(Mutex<HashSet<QueueName>>);

impl Backlogs {
    /// Runs the statement that `claim` creates for a number of jobs and of bytes, and returns the
    /// jobs in the order of the queue.
    pub(crate) async fn claim(
        &self,
        connections: &Connections,
        from: &QueueShare,
        bytes: usize,
        claim: impl Fn(usize, usize) -> Query,
    ) -> Result<Vec<Claimed>> {
        let claim = &claim;
        let run = |jobs, bytes| connections.rows("claim", move || claim(jobs, bytes));

        let is_large = from.share >= LARGE;
        let rows = if is_large && self.0.lock().remove(&from.queue) {
            merge(tokio::join!(
                run(from.share / 2, bytes.div_ceil(2)),
                run(from.share.div_ceil(2), bytes.div_ceil(2))
            ))?
        } else {
            run(from.share, bytes).await?
        };

        if is_large && rows.len() == from.share {
            self.0.lock().insert(from.queue.clone());
        }

        let jobs: Result<Vec<_>> = rows.into_iter().map(|row| Claimed::of(&row)).collect();
        let mut jobs = jobs?;
        jobs.sort_by(|a, b| a.due.total_cmp(&b.due).then(a.seq.cmp(&b.seq)));
        Ok(jobs)
    }
}

fn merge(halves: (Result<Vec<PgRow>>, Result<Vec<PgRow>>)) -> Result<Vec<PgRow>> {
    match halves {
        (Ok(mut rows), Ok(more)) => {
            rows.extend(more);
            Ok(rows)
        }
        // The successful half has leased its jobs, so they have to be delivered despite the error.
        (Ok(rows), Err(_)) | (Err(_), Ok(rows)) if !rows.is_empty() => Ok(rows),
        (Err(error), _) | (_, Err(error)) => Err(error),
    }
}
