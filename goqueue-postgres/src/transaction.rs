//! Enqueues jobs in the caller's own transaction.

use goqueue_core::{
    Result,
    driver::{NewJob, PushOutcome},
    transaction::Connection,
};

use crate::{PostgresDriver, driver::NAME, push, runner::Runner};

goqueue_sql::enqueue_in!(PostgresDriver, sqlx::Postgres);

impl PostgresDriver {
    pub(crate) async fn store_in(
        &self,
        connection: &mut Connection<'_>,
        jobs: &[NewJob],
    ) -> Result<Vec<PushOutcome>> {
        let schema = self.settings().schema.as_deref();
        let mut runner = match connection {
            Connection::Client(client) => Runner::Client(*client, schema),
            other => Runner::Given(other.native(NAME)?, schema),
        };
        let queues = || jobs.iter().map(|job| &job.queue);
        self.remember(queues()).await?;
        push::push(&mut runner, jobs).await
    }
}
