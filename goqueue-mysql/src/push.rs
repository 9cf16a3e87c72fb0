//! Stores jobs.
//!
//! Jobs are inserted with prepared statements, one for each number of rows, because the server
//! takes longer to parse a long text than to store its rows.
//!
//! A job for a worker that waits in this process is stored under that worker's lease. That takes
//! one statement and one commit, where a push and a claim take two. Such a job must not overtake
//! other jobs, so any other push through this driver withdraws the worker's offer. Queues with jobs
//! from `enqueue_in` have no such pushes, since the driver does not see those commits.

use std::{
    collections::{BTreeSet, HashSet},
    mem,
    sync::Arc,
    time::Duration,
};

use goqueue_core::{
    Error, QueueName,
    driver::{AttemptsById, Lease, NewJob, PushOutcome, Reserved, UniqueKey},
    job::MAX_KEY,
};
use goqueue_sql::{KeysHeld, RowKey};
use sqlx::{AssertSqlSafe, MySqlConnection};

use crate::{
    claim::Delivery,
    clock::{self, NOW},
    driver::{NAME, Shared},
    error::Fault,
    holders::Urgent,
    ordering, routing,
    session::send,
    settle::shortened,
    sql::{BEGIN, COMMIT, Hex, Message, chunks, sql},
    transaction::key_of,
    unique::{self, Holders},
};

/// How long a push retries connecting. Nothing has been sent yet, so no job can be stored twice.
pub(crate) const PATIENCE: Duration = Duration::from_secs(5);

/// The most jobs per statement. Each connection prepares a statement for every number of jobs that
/// it has stored at once, and keeps 100 of them.
const MOST_ROWS: usize = 100;

impl Shared {
    pub(crate) async fn push(&self, jobs: &[NewJob]) -> Result<Vec<PushOutcome>, Fault> {
        self.push_with(jobs, &AttemptsById::new()).await
    }

    /// Stores jobs with their earlier deliveries.
    pub(crate) async fn push_with(
        &self,
        jobs: &[NewJob],
        attempts: &AttemptsById,
    ) -> Result<Vec<PushOutcome>, Fault> {
        let refusals: Vec<Option<Error>> = jobs.iter().map(|job| self.refusal(job)).collect();
        let accepted = jobs
            .iter()
            .zip(&refusals)
            .filter(|(_, refusal)| refusal.is_none());
        let accepted: Vec<&NewJob> = accepted.map(|(job, _)| job).collect();

        let mut outcomes = Vec::new();
        if !accepted.is_empty() {
            let keys = self.acquire_keys(unique_keys(&accepted)).await?;
            outcomes = self
                .transact(|| self.store(&accepted, attempts, &keys))
                .await?;

            for job in &accepted {
                self.note_priority(&job.queue, &job.body).await;
            }
            self.join_pushed(&accepted).await;

            let mut urgent = Urgent::default();
            for (job, outcome) in accepted.iter().zip(&outcomes) {
                urgent.add(job, outcome);
            }
            self.raise(&urgent, false).await;
        }

        let is_ready = |(job, outcome): &(&&NewJob, &PushOutcome)| {
            job.delay.is_zero() && matches!(outcome, PushOutcome::Stored)
        };
        let ready = accepted.iter().zip(&outcomes).filter(is_ready);
        self.dispatcher.wake(ready.map(|(job, _)| &job.queue));

        let mut outcomes = outcomes.into_iter();
        let outcome = |refusal: Option<Error>| match refusal {
            Some(error) => Some(PushOutcome::Refused(error)),
            None => outcomes.next(),
        };
        Ok(refusals.into_iter().filter_map(outcome).collect())
    }

    async fn store(
        &self,
        jobs: &[&NewJob],
        attempts: &AttemptsById,
        keys: &Arc<KeysHeld>,
    ) -> Result<Vec<PushOutcome>, Fault> {
        let mut session = self.pool.patient_session(PATIENCE).await?;
        let try_lock = || {
            let keys = Vec::from_iter(jobs.iter().copied().filter_map(key_of));
            self.known_keys(&Vec::from_iter(&keys), "FOR UPDATE NOWAIT")
        };
        session.keep_keys(keys, try_lock).await?;

        let connection = session.connection()?;
        let prefix = &*self.settings.prefix;
        let has_keys = |job: &&NewJob| job.unique.is_some() || job.ordering_key.is_some();
        let is_one_statement = attempts.is_empty()
            && !jobs.iter().any(has_keys)
            && chunks(jobs, MOST_ROWS, size).count() == 1;

        let stored = if is_one_statement {
            let stored = insert(connection, prefix, jobs, &mut HashSet::new()).await;
            stored.map(|()| jobs.iter().map(|_| PushOutcome::Stored).collect())
        } else {
            store_all(connection, prefix, jobs, attempts).await
        };
        session.end(stored).await
    }

    /// Stores a job under a lease, with a single statement. The job is due now and has no keys.
    ///
    /// Stores it without a lease if it might overtake jobs of the program's own transactions, or if
    /// its queue may be missing in the table of queues, which a claim adds it to.
    pub(crate) async fn push_leased(
        &self,
        job: NewJob,
        lease: Duration,
    ) -> Result<Option<Reserved>, Fault> {
        let is_known = self.known_queues.lock().contains(&job.queue);
        let may_overtake = self.transaction_queues.lock().contains(&job.queue);
        if !is_known || may_overtake || self.refusal(&job).is_some() {
            return match self.push(&[job]).await?.pop() {
                Some(PushOutcome::Refused(error)) => Err(error.into()),
                _ => Ok(None),
            };
        }

        let seq = self.transact(|| self.insert_leased(&job, lease)).await?;
        let delivery = Delivery::first(seq, &job);
        Ok(Some(Reserved {
            attempt: delivery.number,
            lost: 0,
            body: job.body,
            lease: Lease {
                queue: job.queue,
                id: job.id,
                token: delivery.into(),
            },
        }))
    }

    /// Inserts a leased job and returns its row number.
    async fn insert_leased(&self, job: &NewJob, lease: Duration) -> Result<u64, Fault> {
        let mut session = self.pool.patient_session(PATIENCE).await?;
        let text = sql!("insert_leased", self.settings.prefix);
        let stored = sqlx::query(AssertSqlSafe(text))
            .bind(job.queue.as_str())
            .bind(&job.id.as_uuid().as_bytes()[..])
            .bind(&job.body[..])
            .bind(clock::millis(lease))
            .execute(session.connection()?)
            .await;

        let stored = session.end(stored.map_err(Fault::from)).await?;
        Ok(stored.last_insert_id())
    }

    /// Returns why a job can never be stored, if so.
    pub(crate) fn refusal(&self, job: &NewJob) -> Option<Error> {
        let limit = self.capabilities.max_payload;
        if job.body.len() > limit {
            return Some(Error::PayloadTooLarge {
                name: job.id.to_string(),
                driver: NAME,
                size: job.body.len(),
                limit,
            });
        }

        let unique = job.unique.as_ref().map(|UniqueKey { key, .. }| key);
        for (what, key) in [
            ("ordering key", job.ordering_key.as_ref()),
            ("unique key", unique),
        ] {
            if let Some(key) = key.filter(|key| !(1..=MAX_KEY).contains(&key.len())) {
                return Some(Error::Invalid {
                    what,
                    given: key.clone(),
                    allowed: "1 to 256 bytes",
                });
            }
        }

        None
    }
}

fn unique_keys(jobs: &[&NewJob]) -> BTreeSet<RowKey> {
    let key = |job: &&NewJob| {
        let key = job.unique.as_ref()?.key.clone().into_bytes();
        Some(("unique_keys", job.queue.as_str().to_owned(), key))
    };
    jobs.iter().filter_map(key).collect()
}

/// Returns the size of a job in a statement, without its keys.
fn size(job: &&NewJob) -> usize {
    64 + job.queue.as_str().len() + job.body.len()
}

/// Stores jobs with keys, or more than fit into a statement, in a transaction.
async fn store_all(
    connection: &mut MySqlConnection,
    prefix: &str,
    jobs: &[&NewJob],
    attempts: &AttemptsById,
) -> Result<Vec<PushOutcome>, Fault> {
    let (outcomes, mut message) =
        store_in(connection, prefix, jobs, attempts, Message::of(BEGIN)).await?;
    message.add(COMMIT);
    send(connection, message).await?;
    Ok(outcomes)
}

/// Stores jobs in the transaction that is open after `message`. Also returns the statements that
/// are left to send.
pub(crate) async fn store_in(
    connection: &mut MySqlConnection,
    prefix: &str,
    jobs: &[&NewJob],
    attempts: &AttemptsById,
    mut message: Message,
) -> Result<(Vec<PushOutcome>, Message), Fault> {
    let holders = match unique::take(&mut message, prefix, jobs) {
        Some(place) => {
            let answers = send(connection, mem::take(&mut message)).await?;
            unique::holders(&answers[place].rows, prefix, &mut message)?
        }
        None => Holders::new(),
    };

    let mut taken = HashSet::new();
    let outcomes: Vec<_> = jobs
        .iter()
        .map(|job| outcome(job, &holders, &mut taken))
        .collect();
    let stored = jobs.iter().zip(&outcomes);
    let stored = stored.filter(|(_, outcome)| matches!(outcome, PushOutcome::Stored));
    let stored: Vec<&NewJob> = stored.map(|(job, _)| *job).collect();

    let mut ordering_keys = HashSet::new();
    for some in chunks(&stored, MOST_ROWS, size) {
        if !message.is_empty() {
            send(connection, mem::take(&mut message)).await?;
        }
        insert(connection, prefix, some, &mut ordering_keys).await?;
        ordering::join(&mut message, prefix, some);

        for (n, job) in some.iter().enumerate() {
            if let Some(earlier) = attempts.get(&job.id) {
                let error = earlier.last_error.as_deref().map(shortened);
                let error = error.map_or("NULL".into(), |error| Hex(error.as_bytes()).to_string());
                message.add(sql!(
                    "import",
                    prefix,
                    n = n,
                    count = earlier.count,
                    lost = earlier.lost,
                    error = error
                ));
            }
        }
    }

    Ok((outcomes, message))
}

/// Returns whether a job is stored or is a duplicate. `taken` contains the keys of earlier jobs in
/// the batch.
fn outcome<'a>(
    job: &'a NewJob,
    holders: &Holders,
    taken: &mut HashSet<(&'a QueueName, &'a str)>,
) -> PushOutcome {
    let Some(UniqueKey { key, .. }) = &job.unique else {
        return PushOutcome::Stored;
    };

    match holders.get(&(job.queue.clone(), key.clone().into_bytes())) {
        Some(holder) if !holder.is_new(job.id) => PushOutcome::Duplicate(holder.id),
        // A job that appears twice in a batch is its own duplicate.
        _ if !taken.insert((&job.queue, key)) => PushOutcome::Duplicate(job.id),
        _ => PushOutcome::Stored,
    }
}

/// Inserts jobs with one statement. `ordering_keys` has the keys of earlier jobs in the
/// transaction; a job with such a key is stored as blocked.
async fn insert<'a>(
    connection: &mut MySqlConnection,
    prefix: &str,
    jobs: &[&'a NewJob],
    ordering_keys: &mut HashSet<(&'a QueueName, &'a str)>,
) -> Result<(), Fault> {
    let row = format!("(?, ?, ?, ?, ?, {NOW} + ?)");
    let rows = vec![row; jobs.len()].join(", ");
    let mut query = sqlx::query(AssertSqlSafe(sql!("insert_jobs", prefix, rows = rows)));

    for job in jobs {
        let key = job.ordering_key.as_deref();
        let is_blocked = key.is_some_and(|key| !ordering_keys.insert((&job.queue, key)));
        query = query
            .bind(job.queue.as_str())
            .bind(&job.id.as_uuid().as_bytes()[..])
            .bind(job.ordering_key.as_deref().map(str::as_bytes))
            .bind(job.unique.as_ref().map(|unique| unique.key.as_bytes()))
            .bind(&job.body[..])
            .bind(routing::visible_in(job) + if is_blocked { clock::HELD } else { 0 });
    }

    query.execute(connection).await?;
    Ok(())
}
