//! Stores jobs and records in the caller's own transaction.

use goqueue_core::{
    Result,
    driver::{Lifetime, NewJob, PushOutcome, Record, RecordKey},
    transaction::{Connection, Statement},
};

use crate::{
    PostgresDriver,
    driver::NAME,
    push,
    runner::{Array, Runner},
};

goqueue_sql::enqueue_in!(PostgresDriver, sqlx::Postgres, sqlx::PgConnection);

impl PostgresDriver {
    pub(crate) async fn store_in(
        &self,
        connection: &mut Connection<'_>,
        jobs: &[NewJob],
    ) -> Result<Vec<PushOutcome>> {
        let mut runner = self.runner_on(connection)?;
        let queues = || jobs.iter().map(|job| &job.queue);
        self.remember(queues()).await?;
        let kinds = Vec::from_iter(jobs.iter().map(NewJob::is_unique_until_started));
        let mut outcomes = Vec::with_capacity(jobs.len());
        for alike in kinds.chunk_by(|one, other| one == other) {
            let jobs = &jobs[outcomes.len()..][..alike.len()];
            outcomes.extend(match alike[0] {
                true => push::push_until_started(&mut runner, jobs).await?,
                false => push::push(&mut runner, jobs).await?,
            });
        }
        Ok(outcomes)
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

    fn runner_on<'a>(&'a self, connection: &'a mut Connection<'_>) -> Result<Runner<'a>> {
        let schema = self.settings().schema.as_deref();
        Ok(match connection {
            Connection::Client(client) => Runner::Client(*client, schema),
            other => Runner::Given(other.native(NAME)?, schema),
        })
    }
}
