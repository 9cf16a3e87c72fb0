//! The service after it has grown: it has a job that holds a connection of the pool.

use goqueue::postgres::{PostgresDriver as Driver, sqlx, sqlx::PgPool as Pool};
const INSERT_USER: &str = "INSERT INTO users (email) VALUES ($1)";

#[derive(serde::Serialize, serde::Deserialize, Job)]
#[job(name = "orders.report")]
struct Report;

impl Handler for Report {
    async fn handle(self, cx: JobContext) -> JobResult {
        let count = sqlx::query("SELECT count(*) FROM orders");
        count.execute(cx.state::<Pool>()?).await?;
        Ok(())
    }
}

include!("../../src/service.rs");
