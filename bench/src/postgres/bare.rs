//! The baseline of the server: a loop with the minimum of statements.

use sqlx::{AssertSqlSafe, PgPool, Postgres, Row, Transaction, postgres::PgPoolOptions};

use crate::{
    backend::Baseline,
    measures::{BULK, CONCURRENCY, batches, by_callers},
    sample::{Failure, Meter, Sample},
};

/// The bytes added to each payload, about the size of goqueue's envelope.
const AROUND: usize = 160;

/// A table with the minimum for a queue with leases.
#[derive(Clone)]
pub(crate) struct Bare(PgPool);

impl Bare {
    pub(crate) async fn connect(url: &str) -> Result<Self, Failure> {
        let pool = PgPoolOptions::new()
            .max_connections(64)
            .test_before_acquire(false)
            .connect(url)
            .await?;
        sqlx::raw_sql(include_str!("table.sql"))
            .execute(&pool)
            .await?;
        Ok(Self(pool))
    }

    /// Returns the number of transactions that the server has run in this database. Each statement of an idle
    /// worker is one.
    pub(crate) async fn transactions(&self) -> Result<f64, Failure> {
        let transactions = sqlx::query_scalar(include_str!("transactions.sql"));
        Ok(transactions.fetch_one(&self.0).await?)
    }

    /// Returns the size of a table and its indexes on disk, in bytes.
    pub(crate) async fn bytes_of(&self, table: &str) -> Result<f64, Failure> {
        let bytes = sqlx::query_scalar("SELECT pg_total_relation_size($1::regclass)::float8");
        Ok(bytes.bind(table).fetch_one(&self.0).await?)
    }

    /// Opens a transaction that sees the rows of now until it ends.
    pub(crate) async fn snapshot(&self) -> Result<Transaction<'static, Postgres>, Failure> {
        let begin = "BEGIN ISOLATION LEVEL REPEATABLE READ";
        let mut transaction = self.0.begin_with(begin).await?;
        sqlx::raw_sql("SELECT count(*) FROM bare_jobs")
            .execute(&mut *transaction)
            .await?;
        Ok(transaction)
    }
}

impl Baseline for Bare {
    async fn empty(&self) -> Result<(), Failure> {
        let tables: Vec<String> = sqlx::query_scalar(include_str!("tables.sql"))
            .fetch_all(&self.0)
            .await?;
        let truncate = format!("TRUNCATE TABLE {} CASCADE", tables.join(", "));
        sqlx::raw_sql(AssertSqlSafe(truncate))
            .execute(&self.0)
            .await?;
        Ok(())
    }

    async fn enqueue(
        &self,
        callers: usize,
        jobs: usize,
        payload: usize,
    ) -> Result<Sample, Failure> {
        by_callers(callers, jobs, |each| {
            let bare = self.clone();
            async move {
                let record = [vec![b'x'; payload + AROUND]];
                // The pool pings a connection whenever it is returned.
                let mut connection = bare.0.acquire().await?;
                for _ in 0..each {
                    sqlx::query(include_str!("push.sql"))
                        .bind(&record[..])
                        .execute(&mut *connection)
                        .await?;
                }
                Ok(())
            }
        })
        .await
    }

    async fn bulk(&self, jobs: usize, payload: usize) -> Result<Sample, Failure> {
        let records = vec![vec![b'x'; payload + AROUND]; BULK];
        let meter = Meter::start();
        for some in batches(jobs, BULK) {
            sqlx::query(include_str!("push.sql"))
                .bind(&records[..some])
                .execute(&self.0)
                .await?;
        }
        Ok(meter.stop(jobs))
    }

    async fn drain(&self) -> Result<Sample, Failure> {
        let meter = Meter::start();
        let mut done = 0;
        loop {
            let rows = sqlx::query(include_str!("claim.sql"))
                .bind(i64::try_from(CONCURRENCY)?)
                .fetch_all(&self.0)
                .await?;
            if rows.is_empty() {
                return Ok(meter.stop(done));
            }
            let jobs: Result<Vec<i64>, _> = rows.iter().map(|row| row.try_get("seq")).collect();
            sqlx::query("DELETE FROM bare_jobs WHERE seq = ANY ($1)")
                .bind(jobs?)
                .execute(&self.0)
                .await?;
            done += rows.len();
        }
    }
}
