use goqueue::{Config, Queue, postgres::PostgresDriver};

pub async fn queue_of(pool: &sqlx::PgPool) -> goqueue::Result<Queue> {
    let driver = PostgresDriver::with_pool(pool.clone(), &Config::load()?).await?;
    Ok(Queue::new(driver))
}
