//! Stores jobs.
//!
//! A unique key may stay taken for a time after its job has ended. Such holds are checked after the
//! new job is stored, and in a function, because a statement cannot see a hold that began after its
//! snapshot.

use std::{
    collections::{BTreeSet, HashSet},
    sync::Arc,
    time::Duration,
};

use goqueue_core::{
    Error, JobId, Result,
    driver::{AttemptsById, Lease, NewJob, PushOutcome, Reserved, random_token},
};
use goqueue_sql::RowKey;
use sqlx::postgres::PgRow;

use crate::{
    PostgresDriver,
    claim::Delivery,
    connections::column,
    holders,
    position::ScanPosition,
    routing::visible_in,
    runner::{Array, Runner},
    sql,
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
    push_with(runner, jobs, &AttemptsById::new()).await
}

/// Stores jobs in order, with their earlier deliveries.
pub(crate) async fn push_with(
    runner: &mut Runner<'_>,
    jobs: &[NewJob],
    attempts: &AttemptsById,
) -> Result<Vec<PushOutcome>> {
    if attempts.is_empty() && jobs.iter().all(|job| job.unique.is_none()) {
        let statement = match jobs {
            [_] => sql!("push_one"),
            _ => sql!("push"),
        };

        let jobs: Vec<_> = jobs.iter().collect();
        runner.values(statement, &arrays(&jobs)).await?;
        return Ok(jobs.iter().map(|_| PushOutcome::Stored).collect());
    }

    let mut outcomes: Vec<Option<PushOutcome>> = jobs.iter().map(|_| None).collect();
    loop {
        let missing = |at: &usize| outcomes[*at].is_none();
        let left: Vec<usize> = (0..jobs.len()).filter(missing).collect();
        if left.is_empty() {
            if let Runner::Own(_) = runner {
                holders::raise_predecessors(runner, jobs).await;
            }
            return Ok(outcomes.into_iter().flatten().collect());
        }

        let found =
            push_or_find(runner, left.iter().map(|at| &jobs[*at]).collect(), attempts).await;
        let found = match found {
            Err(error) if left.len() < jobs.len() => refused(&left, error),
            found => found?,
        };

        for (at, outcome) in left.into_iter().zip(found) {
            outcomes[at] = outcome;
        }
    }
}

/// Stores jobs whose unique key is free, and finds the jobs that have the other keys. There is no
/// outcome for a job whose key was freed in the meantime.
pub(crate) async fn push_or_find(
    runner: &mut Runner<'_>,
    jobs: Vec<&NewJob>,
    attempts: &AttemptsById,
) -> Result<Vec<Option<PushOutcome>>> {
    let mut stored = push_unique(runner, &jobs, attempts).await?;

    // A job that appears twice in a batch is its own duplicate.
    let is_stored = |job: &&NewJob| job.unique.is_none() || stored.remove(&job.id);
    let is_stored: Vec<bool> = jobs.iter().map(is_stored).collect();
    let each = jobs.iter().zip(&is_stored);
    let duplicates: Vec<_> = each
        .filter_map(|(job, is_stored)| (!is_stored).then_some(*job))
        .collect();

    // An error must not hide that the other jobs are stored.
    let found = match holders::find(runner, &duplicates).await {
        Ok(found) => Vec::from_iter(found.into_iter().map(|id| id.map(PushOutcome::Duplicate))),
        Err(error) => refused(&duplicates, error),
    };

    let mut found = found.into_iter();
    let outcome = |is_stored| {
        if is_stored {
            Some(PushOutcome::Stored)
        } else {
            found.next().flatten()
        }
    };
    Ok(is_stored.into_iter().map(outcome).collect())
}

fn refused<T>(jobs: &[T], error: Error) -> Vec<Option<PushOutcome>> {
    let error = Arc::new(error);
    let refused = |_| Some(PushOutcome::Refused(Error::Batch(Arc::clone(&error))));
    jobs.iter().map(refused).collect()
}

/// Stores jobs whose unique key is free, and returns their ids.
async fn push_unique(
    runner: &mut Runner<'_>,
    jobs: &[&NewJob],
    attempts: &AttemptsById,
) -> Result<HashSet<JobId>> {
    let hold = |job: &&NewJob| Some(secs(job.unique.as_ref()?.hold));
    let mut arrays = arrays(jobs);
    arrays.push(Array::Texts(
        jobs.iter().map(|job| unique_key(job)).collect(),
    ));
    arrays.push(Array::Seconds(jobs.iter().map(hold).collect()));

    let earlier = || jobs.iter().map(|job| attempts.get(&job.id));
    arrays.extend([
        Array::Counts(
            earlier()
                .map(|one| one.map_or(0, |one| one.count.into()))
                .collect(),
        ),
        Array::Counts(
            earlier()
                .map(|one| one.map_or(0, |one| one.lost.into()))
                .collect(),
        ),
        // Another backend may have stored a NUL, which no text can hold.
        Array::Texts(
            earlier()
                .map(|one| one?.last_error.as_deref()?.split('\0').next())
                .collect(),
        ),
    ]);

    // Two calls that insert the same keys in different orders could deadlock.
    let is_sorted = jobs
        .iter()
        .filter_map(|job| Some((job.queue.as_str(), unique_key(job)?)))
        .is_sorted();
    let statement = if !is_sorted && runner.values(sql::MAY_NUMBER, &[]).await? == ["true"] {
        sql::PUSH_BY_KEY
    } else {
        sql::PUSH_UNIQUE
    };

    let keys = BTreeSet::from_iter(jobs.iter().copied().filter_map(row_key));
    let ids = runner.values_taking_keys(statement, keys, arrays).await?;
    ids.iter().map(|id| id.parse()).collect()
}

pub(crate) fn unique_key(job: &NewJob) -> Option<&str> {
    Some(&job.unique.as_ref()?.key)
}

fn row_key(job: &NewJob) -> Option<RowKey> {
    Some(("jobs", job.queue.as_str().into(), unique_key(job)?.into()))
}

/// Returns the parameters of `push.sql`.
pub(crate) fn arrays<'a>(jobs: &[&'a NewJob]) -> Vec<Array<'a>> {
    vec![
        Array::Texts(jobs.iter().map(|job| Some(job.queue.as_str())).collect()),
        Array::Ids(jobs.iter().map(|job| job.id.to_string()).collect()),
        Array::Seconds(jobs.iter().map(|job| Some(visible_in(job))).collect()),
        Array::Texts(jobs.iter().map(|job| job.ordering_key.as_deref()).collect()),
        Array::Bytes(jobs.iter().map(|job| &job.body[..]).collect()),
    ]
}

impl PostgresDriver {
    /// Stores a job that is due now and has no keys. Also leases the job, unless other jobs of its
    /// queue are ready.
    pub(crate) async fn store_leased(
        &self,
        job: NewJob,
        lease: Duration,
    ) -> Result<Option<Reserved>> {
        let place = self
            .scan_starts()
            .bypass(&job.queue)
            .unwrap_or(ScanPosition::FRONT);
        let token = random_token();

        let insert = || {
            sqlx::query(sql!("push_leased"))
                .bind(job.queue.as_str())
                .bind(job.id.to_string())
                .bind(&job.body[..])
                .bind(secs(lease))
                .bind(token)
                .bind(place.as_secs())
        };
        let rows = self.connections().rows("push", insert).await?;

        let leased = rows.iter().find_map(|row| {
            column::<Option<i64>>(row, "token").ok()??;
            column::<i64>(row, "seq").ok()
        });
        let Some(seq) = leased else {
            // This statement may have found a job before the start of the next scan.
            self.scan_starts().rewind(&job.queue, place);
            self.wake([&job.queue]).await;
            return Ok(None);
        };

        let delivery = Delivery {
            id: job.id,
            group: None,
            seq,
            token,
            is_ordered: false,
            place,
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
