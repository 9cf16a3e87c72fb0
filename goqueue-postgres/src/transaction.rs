//! Stores and removes jobs, and stores records, in the caller's own transaction.
//!
//! `holders.rs` explains the terms *holder*, *pin* and *extra job*.

use std::slice;

use goqueue_core::{
    JobId, QueueName, Result,
    driver::{AttemptsById, Lifetime, NewJob, PushOutcome, Record, RecordKey, Removal},
    transaction::{Connection, Statement, StoreIn, Transaction, check_removable},
};
use sqlx::Row;

use crate::{
    PostgresDriver,
    driver::NAME,
    holders, push,
    runner::{Array, Runner},
    sql,
};

impl Transaction<PostgresDriver> for sqlx::Transaction<'_, sqlx::Postgres> {
    fn connection(&mut self) -> Connection<'_> {
        Connection::Native(&mut **self)
    }
}

/// Marks the implementation of `StoreIn` for a bare connection of sqlx.
#[derive(Debug)]
pub enum Bare {}

impl StoreIn<Bare> for sqlx::PgConnection {
    fn connection_to_store_in(&mut self) -> Connection<'_> {
        Connection::Native(self)
    }
}

const LEVEL: &str = "SELECT current_setting('transaction_isolation') AS value";
const SAVEPOINT: &str = "SAVEPOINT goqueue";
const ROLL_BACK: &str = "ROLLBACK TO SAVEPOINT goqueue";
const RELEASE: &str = "RELEASE SAVEPOINT goqueue";

impl PostgresDriver {
    pub(crate) async fn store_in(
        &self,
        connection: &mut Connection<'_>,
        jobs: &[NewJob],
    ) -> Result<Vec<PushOutcome>> {
        let mut runner = self.runner_on(connection)?;
        let outcomes = store_with_extras(&mut runner, jobs).await?;
        holders::raise_predecessors(&mut runner, jobs).await;
        Ok(outcomes)
    }

    pub(crate) async fn remove_job_in(
        &self,
        connection: &mut Connection<'_>,
        queue: &QueueName,
        id: JobId,
    ) -> Result<Removal> {
        let mut runner = self.runner_on(connection)?;
        let job = [
            Array::Texts(vec![Some(queue.as_str())]),
            Array::Ids(vec![id.to_string()]),
        ];

        let rows = runner.values(sql!("job_to_remove"), &job).await?;
        let unexpected = || Statement::unexpected(NAME, "a job", &[]);
        let (state, key, body) = match Vec::from_iter(rows.iter().flat_map(|row| row.split(' ')))[..]
        {
            [] => return Ok(Removal::Missing),
            [state, key, body] => (state, key, hex::decode(body).map_err(|_| unexpected())?),
            _ => return Err(unexpected()),
        };

        check_removable(NAME, &body, key == "ordered")?;
        if state == "running" {
            return Ok(Removal::Running);
        }

        // If a worker claims the job just now, the statement does not delete the row, but keeps it
        // locked. The lock would block the acknowledgement. A connection without a transaction has
        // no savepoints.
        let has_savepoint = runner.values(SAVEPOINT, &[]).await.is_ok();
        let is_taken = runner.values(sql::REMOVE_JOB_IN, &job).await? == ["0"];
        if has_savepoint {
            if is_taken {
                runner.values(ROLL_BACK, &[]).await?;
            }
            runner.values(RELEASE, &[]).await?;
        }

        Ok(if is_taken {
            Removal::Running
        } else {
            Removal::Removed(body.into())
        })
    }

    pub(crate) async fn insert_record_in(
        &self,
        connection: &mut Connection<'_>,
        key: &RecordKey,
        record: &Record,
        lifetime: Lifetime,
    ) -> Result<bool> {
        let [expires_in, wakes_in] = lifetime
            .times()
            .map(|time| Array::Seconds(vec![time.map(push::secs)]));
        let row = [
            Array::Texts(vec![Some(key.kind)]),
            Array::Texts(vec![Some(&key.id)]),
            Array::Counts(vec![record.version.cast_signed()]),
            Array::Bytes(vec![&record.value]),
            expires_in,
            wakes_in,
        ];

        let mut runner = self.runner_on(connection)?;
        match &runner.values(sql!("insert_record"), &row).await?[..] {
            [inserted] => Ok(inserted == "1"),
            rows => Err(Statement::unexpected(NAME, "one row", rows)),
        }
    }

    pub(crate) async fn read_record_in(
        &self,
        connection: &mut Connection<'_>,
        key: &RecordKey,
    ) -> Result<Option<Record>> {
        let key = [
            Array::Texts(vec![Some(key.kind)]),
            Array::Texts(vec![Some(&key.id)]),
        ];
        let mut runner = self.runner_on(connection)?;
        let rows = runner.values(sql!("read_record_in"), &key).await?;

        let parse = |row: &String| {
            let (version, value) = row.split_once(' ')?;
            Some(Record {
                version: version.parse::<i64>().ok()?.cast_unsigned(),
                value: hex::decode(value).ok()?.into(),
            })
        };
        let unexpected = || Statement::unexpected(NAME, "a record", &[]);
        rows.first()
            .map(|row| parse(row).ok_or_else(unexpected))
            .transpose()
    }

    pub(crate) async fn find_keys_in(
        &self,
        connection: &mut Connection<'_>,
        keys: &[(QueueName, String)],
    ) -> Result<Vec<bool>> {
        let must_pin = 0;
        let arrays = [
            Array::Texts(keys.iter().map(|(queue, _)| Some(queue.as_str())).collect()),
            Array::Texts(keys.iter().map(|(_, key)| Some(key.as_str())).collect()),
            Array::Counts(vec![must_pin; keys.len()]),
        ];

        let mut runner = self.runner_on(connection)?;
        let rows = runner.values(sql::KEY_HOLDERS, &arrays).await?;
        if rows.len() != keys.len() {
            return Err(Statement::unexpected(NAME, "one row per unique key", &rows));
        }
        let mut taken = Vec::from_iter(rows.iter().map(|row| holders::id_in(row).is_some()));

        // An old snapshot lacks the holders that have come since. A job that then takes such a key
        // makes the server fail the transaction, as a key under the present name does.
        if taken.contains(&false)
            && runner.values(LEVEL, &[]).await? != ["read committed"]
            && let Some(rows) =
                holders::ask_outside(self.connections(), sql::KEY_HOLDERS, &arrays).await
        {
            for (is_taken, row) in taken.iter_mut().zip(rows) {
                *is_taken |= row.try_get("value").ok().and_then(holders::id_in).is_some();
            }
        }
        Ok(taken)
    }

    fn runner_on<'a>(&'a self, connection: &'a mut Connection<'_>) -> Result<Runner<'a>> {
        let own = self.connections();
        Ok(match connection {
            Connection::Client(client) => Runner::Client(*client, own),
            other => Runner::Given(other.native(NAME)?, own),
        })
    }
}

/// Stores jobs in order. A job with `unique_until_started` becomes an extra job if taking its key
/// might wait.
async fn store_with_extras(runner: &mut Runner<'_>, jobs: &[NewJob]) -> Result<Vec<PushOutcome>> {
    let kinds = Vec::from_iter(jobs.iter().map(NewJob::is_unique_until_started));
    let until_started = jobs
        .iter()
        .zip(&kinds)
        .filter_map(|(job, is)| is.then_some(job));
    let until_started = Vec::from_iter(until_started);
    if until_started.is_empty() {
        return store(runner, jobs).await;
    }

    if let [job] = jobs {
        let mut arrays = push::arrays(&[job]);
        arrays.push(Array::Texts(vec![push::unique_key(job)]));
        if !runner.values(sql::PUSH_IF_FREE, &arrays).await?.is_empty() {
            return Ok(vec![PushOutcome::Stored]);
        }
    }

    let rows = runner
        .values(sql::TRY_KEYS, &holders::keys(&until_started))
        .await?;
    let pinned = holders::read_and_raise(runner, &until_started, &rows).await?;

    let mut tried = pinned.into_iter().zip(rows);
    let mut duplicates = Vec::new();
    let mut left = Vec::new();
    for (job, is_tried) in jobs.iter().zip(kinds) {
        let (holder, row) = is_tried.then(|| tried.next()).flatten().unwrap_or_default();
        duplicates.push(holder.map(PushOutcome::Duplicate));
        if row == "busy" {
            left.push(job.to_extra());
        } else if holder.is_none() {
            left.push(job.clone());
        }
    }

    let mut stored = store(runner, &left).await?.into_iter();
    Ok(duplicates
        .into_iter()
        .filter_map(|outcome| outcome.or_else(|| stored.next()))
        .collect())
}

/// Stores jobs in order.
///
/// Above READ COMMITTED, the server fails a statement that meets a job which a worker has changed
/// since the snapshot. So the jobs are stored under a savepoint, and a batch that fails is halved
/// until the failing duplicate is alone. This happens after any error, because a `SqlClient` does
/// not report error codes.
///
/// The snapshot may also show a job as waiting that is running by now. A pin on that job would
/// block the call that acknowledges it, with all other jobs of that call, so the pin is rolled back
/// too. The check follows the pin: a worker that claims the job later notices the pin.
async fn store(runner: &mut Runner<'_>, jobs: &[NewJob]) -> Result<Vec<PushOutcome>> {
    if jobs.is_empty() {
        return Ok(Vec::new());
    }

    let keys = jobs.iter().filter(|job| job.unique.is_some()).count();
    let is_read_committed = keys > 0 && runner.values(LEVEL, &[]).await? == ["read committed"];
    if keys == 0
        || (keys == 1 && is_read_committed)
        // A connection without a transaction has no savepoints, and no old snapshot.
        || runner.values(SAVEPOINT, &[]).await.is_err()
    {
        return push::push(runner, jobs).await;
    }

    if is_read_committed {
        return store_all_or_none(runner, jobs).await;
    }

    let mut outcomes = Vec::new();
    let mut parts = vec![jobs];
    while let Some(part) = parts.pop() {
        let pushed = push::push(runner, part).await;
        let pushed =
            pushed.and_then(|all| all.into_iter().map(checked).collect::<Result<Vec<_>>>());

        let duplicates = plain_duplicates(part, pushed.as_deref().unwrap_or_default());
        let pins_running = holders::is_any_running(runner.outside(), &duplicates).await;

        match pushed {
            Ok(stored) if !pins_running => outcomes.extend(stored),
            pushed => match (runner.values(ROLL_BACK, &[]).await, pushed, part) {
                (Err(_), Err(error), _) | (Err(error), Ok(_), _) => return Err(error),
                (_, Ok(duplicate), [_]) => outcomes.extend(duplicate),
                (_, _, [job]) if job.is_unique_until_started() => {
                    outcomes.extend(push::push(runner, &[job.to_extra()]).await?);
                }
                (_, Err(error), [job]) => {
                    let outcome = store_after_conflict(runner, job).await?;
                    outcomes.push(checked(outcome.ok_or(error)?)?);
                }
                _ => parts.extend(part.chunks(part.len().div_ceil(2)).rev()),
            },
        }

        runner.values(RELEASE, &[]).await?;
        if !parts.is_empty() {
            runner.values(SAVEPOINT, &[]).await?;
        }
    }

    Ok(outcomes)
}

/// Stores jobs with several unique keys at READ COMMITTED, under a savepoint that is set already.
///
/// The holder of a key may end between the insert and the search for it. Taking that key afterwards
/// could deadlock, since the transaction has later keys by then. So it gives up all keys and starts
/// over. The holders that remain are pinned before the next savepoint, so that they cannot cause
/// another round.
async fn store_all_or_none(runner: &mut Runner<'_>, jobs: &[NewJob]) -> Result<Vec<PushOutcome>> {
    let mut outcomes: Vec<Option<PushOutcome>> = jobs.iter().map(|_| None).collect();
    loop {
        let mut left = Vec::from_iter((0..jobs.len()).filter(|at| outcomes[*at].is_none()));
        let some = Vec::from_iter(left.iter().map(|at| &jobs[*at]));
        let tried = push::push_or_find(runner, some, &AttemptsById::new()).await?;

        if tried.iter().all(Option::is_some) {
            for (at, outcome) in left.into_iter().zip(tried) {
                outcomes[at] = outcome.map(checked).transpose()?;
            }
            runner.values(RELEASE, &[]).await?;
            return Ok(outcomes.into_iter().flatten().collect());
        }

        runner.values(ROLL_BACK, &[]).await?;
        runner.values(RELEASE, &[]).await?;

        left.retain(|at| jobs[*at].unique.is_some());
        let keyed = Vec::from_iter(left.iter().map(|at| &jobs[*at]));
        for (at, holder) in left.into_iter().zip(holders::find(runner, &keyed).await?) {
            outcomes[at] = holder.map(PushOutcome::Duplicate);
        }

        runner.values(SAVEPOINT, &[]).await?;
    }
}

fn checked(outcome: PushOutcome) -> Result<PushOutcome> {
    match outcome {
        PushOutcome::Refused(error) => Err(error),
        outcome => Ok(outcome),
    }
}

/// Returns the duplicates whose holders keep their keys while they run. A pin of any other holder
/// fails once it has started.
fn plain_duplicates<'a>(jobs: &'a [NewJob], outcomes: &[PushOutcome]) -> Vec<&'a NewJob> {
    let mut duplicates = Vec::new();
    for (job, outcome) in jobs.iter().zip(outcomes) {
        if matches!(outcome, PushOutcome::Duplicate(_)) && !job.is_unique_until_started() {
            duplicates.push(job);
        }
    }

    duplicates
}

/// Handles a job whose key has a holder that has changed since the snapshot. Returns `None` if the
/// snapshot lacks that holder.
async fn store_after_conflict(
    runner: &mut Runner<'_>,
    job: &NewJob,
) -> Result<Option<PushOutcome>> {
    if let Ok(holder) = live_holder(runner, job).await {
        if holders::is_any_running(runner.outside(), &[job]).await {
            runner.values(ROLL_BACK, &[]).await?;
        }
        return Ok(holder.map(PushOutcome::Duplicate));
    }

    // The holder has ended, so the key is free unless it is held. A push would try to pin the
    // holder of a held key, and fail again.
    runner.values(ROLL_BACK, &[]).await?;
    let held = runner
        .values(sql!("lock_hold"), &holders::keys(&[job]))
        .await?;
    runner.values(ROLL_BACK, &[]).await?;

    match held.first() {
        Some(holder) => Ok(Some(PushOutcome::Duplicate(holder.parse()?))),
        None => Ok(push::push(runner, slice::from_ref(job)).await?.pop()),
    }
}

/// Returns the job that has the key in the snapshot. Fails if that job has ended since.
async fn live_holder(runner: &mut Runner<'_>, job: &NewJob) -> Result<Option<JobId>> {
    let mut arrays = holders::keys(&[job]);
    // Sets `must_pin`, which pins the holder even if it is running.
    arrays.push(Array::Counts(vec![1]));
    runner.values(sql::PIN_HOLDERS, &arrays).await?;

    // The pin only checked that the holder still exists. Keeping the lock would delay the end of a
    // job that is known to be running.
    runner.values(ROLL_BACK, &[]).await?;
    Ok(holders::find(runner, &[job]).await?.pop().flatten())
}
