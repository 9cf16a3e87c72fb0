use std::{collections::HashSet, sync::Arc, time::Duration};

use goqueue_core::{
    Error, JobId, Result,
    driver::{Lease, NewJob, PushOutcome, Reserved},
};
use sqlx::postgres::PgRow;

use crate::{
    PostgresDriver,
    claim::{Delivery, FRONT},
    connections::{Query, Runner, column},
};

/// The longest time that is stored: 1,000 years.
const MAX_TIME: Duration = Duration::from_secs(1_000 * 365 * 86_400);

/// Returns a duration as the statements expect it.
pub(crate) fn secs(duration: Duration) -> f64 {
    duration.min(MAX_TIME).as_secs_f64()
}

/// Returns the column `id`.
pub(crate) fn job_id(row: &PgRow) -> Result<JobId> {
    column::<String>(row, "id")?.parse()
}

/// Stores jobs in order.
pub(crate) async fn push(runner: &mut Runner<'_>, jobs: &[NewJob]) -> Result<Vec<PushOutcome>> {
    if jobs.iter().all(|job| job.unique.is_none()) {
        let jobs: Vec<_> = jobs.iter().collect();
        runner
            .rows("push", sql!("push"), |query| with_jobs(query, &jobs))
            .await?;
        return Ok(jobs.iter().map(|_| PushOutcome::Stored).collect());
    }
    let mut outcomes: Vec<Option<PushOutcome>> = jobs.iter().map(|_| None).collect();
    loop {
        let missing = |at: &usize| outcomes[*at].is_none();
        let left: Vec<usize> = (0..jobs.len()).filter(missing).collect();
        if left.is_empty() {
            return Ok(outcomes.into_iter().flatten().collect());
        }
        let found = push_or_find(runner, left.iter().map(|at| &jobs[*at]).collect()).await;
        let found = match found {
            Err(error) if left.len() < jobs.len() => refused(&left, error),
            found => found?,
        };
        for (at, outcome) in left.into_iter().zip(found) {
            outcomes[at] = outcome;
        }
    }
}

/// Stores jobs whose unique key is free, and finds the jobs that have the other keys. There is no outcome for a job whose
/// key was freed in the meantime.
async fn push_or_find(
    runner: &mut Runner<'_>,
    jobs: Vec<&NewJob>,
) -> Result<Vec<Option<PushOutcome>>> {
    let mut stored = push_unique(runner, &jobs).await?;
    // A job that appears twice in a batch is its own duplicate.
    let is_stored = |job: &&NewJob| job.unique.is_none() || stored.remove(&job.id);
    let is_stored: Vec<bool> = jobs.iter().map(is_stored).collect();
    let each = jobs.iter().zip(&is_stored);
    let duplicates: Vec<_> = each
        .filter_map(|(job, is_stored)| (!is_stored).then_some(job))
        .collect();
    // An error must not hide that the other jobs are stored.
    let found = match holders(runner, &duplicates).await {
        Ok(found) => found,
        Err(error) => refused(&duplicates, error),
    };
    let mut found = found.into_iter();
    let outcome = |is_stored| match is_stored {
        true => Some(PushOutcome::Stored),
        false => found.next().flatten(),
    };
    Ok(is_stored.into_iter().map(outcome).collect())
}

fn refused<T>(jobs: &[T], error: Error) -> Vec<Option<PushOutcome>> {
    let error = Arc::new(error);
    let refused = |_| Some(PushOutcome::Refused(Error::Batch(Arc::clone(&error))));
    jobs.iter().map(refused).collect()
}

/// Stores jobs whose unique key is free, and returns their ids.
async fn push_unique(runner: &mut Runner<'_>, jobs: &[&NewJob]) -> Result<HashSet<JobId>> {
    let insert = |query| {
        let unique = || jobs.iter().map(|job| job.unique.as_ref());
        let keys: Vec<_> = unique().map(|unique| Some(unique?.key.clone())).collect();
        let holds: Vec<_> = unique().map(|unique| Some(secs(unique?.hold))).collect();
        with_jobs(query, jobs).bind(keys).bind(holds)
    };
    let rows = runner.rows("push", sql!("push_unique"), insert).await?;
    rows.iter().map(job_id).collect()
}

/// Returns for each job the one that has its unique key.
async fn holders(runner: &mut Runner<'_>, jobs: &[&&NewJob]) -> Result<Vec<Option<PushOutcome>>> {
    if jobs.is_empty() {
        return Ok(Vec::new());
    }
    let find = |query: Query| {
        let queues: Vec<_> = jobs.iter().map(|job| job.queue.as_str()).collect();
        let key = |job: &&&NewJob| Some(job.unique.as_ref()?.key.clone());
        let keys: Vec<_> = jobs.iter().map(key).collect();
        query.bind(queues).bind(keys)
    };
    let holder = |row| match column::<Option<String>>(row, "id")? {
        Some(id) => Ok(Some(PushOutcome::Duplicate(id.parse()?))),
        None => Ok(None),
    };
    let rows = runner.rows("push", sql!("key_holders"), find).await?;
    rows.iter().map(holder).collect()
}

fn with_jobs(query: Query, jobs: &[&NewJob]) -> Query {
    let queues: Vec<_> = jobs.iter().map(|job| job.queue.as_str()).collect();
    let ids: Vec<_> = jobs.iter().map(|job| job.id.to_string()).collect();
    let delays: Vec<_> = jobs.iter().map(|job| secs(job.delay)).collect();
    let keys: Vec<_> = jobs.iter().map(|job| job.ordering_key.as_deref()).collect();
    let bodies: Vec<_> = jobs.iter().map(|job| &job.body[..]).collect();
    query
        .bind(queues)
        .bind(ids)
        .bind(delays)
        .bind(keys)
        .bind(bodies)
}

impl PostgresDriver {
    /// Stores a job that is due now and has no keys under a lease, unless other jobs of its queue
    /// are ready.
    pub(crate) async fn store_leased(
        &self,
        job: NewJob,
        lease: Duration,
    ) -> Result<Option<Reserved>> {
        let scan = self.scan_starts().begin(&job.queue);
        let token = Delivery::new_token();
        let insert = || {
            sqlx::query(sql!("push_leased"))
                .bind(job.queue.as_str())
                .bind(job.id.to_string())
                .bind(&job.body[..])
                .bind(secs(lease))
                .bind(token)
                .bind(scan.start().unwrap_or(FRONT))
        };
        let rows = self.connections().rows("push", insert).await?;
        let leased = rows.iter().find_map(|row| {
            column::<Option<i64>>(row, "token").ok()??;
            column::<i64>(row, "seq").ok()
        });
        let Some(seq) = leased else {
            // This statement may have found a job before the start of the next search.
            self.scan_starts().reset([&job.queue]);
            self.wake([&job.queue]);
            return Ok(None);
        };
        let delivery = Delivery {
            id: job.id,
            seq,
            token,
            is_ordered: false,
        };
        Ok(Some(Reserved {
            body: job.body,
            attempt: 1,
            lost: 0,
            lease: Lease {
                queue: job.queue,
                id: job.id,
                token: delivery.into(),
            },
        }))
    }
}
