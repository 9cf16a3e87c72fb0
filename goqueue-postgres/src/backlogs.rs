//! Splits large claims from a backlog in two, since the server uses one processor per statement.

use std::collections::HashSet;

use goqueue_core::{QueueName, Result, driver::QueueShare};
use parking_lot::Mutex;
use sqlx::postgres::PgRow;

use crate::connections::{Connections, Query, column};

/// The number of jobs from which a claim is large.
const LARGE: usize = 400;

/// The queues whose last large claim was full.
#[derive(Debug, Default)]
pub(crate) struct Backlogs(Mutex<HashSet<QueueName>>);

impl Backlogs {
    /// Runs the statement that `claim` creates for a number of jobs, and returns the rows in the order of the queue.
    pub(crate) async fn claim(
        &self,
        connections: &Connections,
        from: &QueueShare,
        claim: impl Fn(usize) -> Query,
    ) -> Result<Vec<PgRow>> {
        let claim = &claim;
        let run = |share| connections.rows("claim", move || claim(share));
        if from.share < LARGE {
            return run(from.share).await;
        }
        let has_backlog = self.0.lock().remove(&from.queue);
        let rows = if has_backlog {
            merge(tokio::join!(
                run(from.share / 2),
                run(from.share.div_ceil(2))
            ))?
        } else {
            run(from.share).await?
        };
        if rows.len() == from.share {
            self.0.lock().insert(from.queue.clone());
        }
        Ok(rows)
    }
}

fn merge(halves: (Result<Vec<PgRow>>, Result<Vec<PgRow>>)) -> Result<Vec<PgRow>> {
    match halves {
        (Ok(mut rows), Ok(more)) => {
            rows.extend(more);
            rows.sort_by_cached_key(|row| {
                let micros = column::<f64>(row, "due").map(|due| (due * 1e6).round() as i64);
                (micros.ok(), column::<i64>(row, "seq").ok())
            });
            Ok(rows)
        }
        // These jobs have to be delivered.
        (Ok(rows), Err(_)) | (Err(_), Ok(rows)) if !rows.is_empty() => Ok(rows),
        (Err(error), _) | (_, Err(error)) => Err(error),
    }
}
