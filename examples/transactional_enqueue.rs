//! Writes an order and enqueues its shipping job in one transaction, so that both exist or neither.
//!
//! ```text
//! cargo run -p goqueue-examples --features mysql --example transactional_enqueue -- \
//!     mysql://root@127.0.0.1:3306/shop
//! ```
//!
//! Needs an empty database on MySQL or MariaDB. Its URL may also be in `GOQUEUE_DRIVER`.
//! `cargo xtask with mariadb -- COMMAND` starts a temporary server.

use std::error::Error;

use goqueue::{
    mysql::{
        MysqlDriver,
        sqlx::{self, MySqlPool},
    },
    prelude::*,
};
use serde::{Deserialize, Serialize};

/// Ships an order.
#[derive(Debug, Serialize, Deserialize, Job)]
#[job(name = "order.ship", queue = "orders")]
struct Ship {
    order: u64,
}

impl Handler for Ship {
    async fn handle(self, cx: JobContext) -> JobResult {
        let pool = cx.state::<MySqlPool>()?;
        let shipped = sqlx::query("UPDATE example_orders SET shipped = 1 WHERE id = ?")
            .bind(self.order)
            .execute(pool)
            .await?;

        // A job is only stored with its order, so a missing order was deleted later.
        if shipped.rows_affected() == 0 {
            return Err(JobError::discard(format!("order {} is gone", self.order)));
        }

        println!("order {}: shipped", self.order);
        Ok(())
    }
}

/// Takes an order. If anything fails or the process dies, neither the row nor the job is stored.
async fn take(
    pool: &MySqlPool,
    queue: &Queue,
    order: u64,
    stock: u64,
) -> Result<(), Box<dyn Error>> {
    let mut tx = pool.begin().await?;
    sqlx::query("INSERT INTO example_orders (id) VALUES (?)")
        .bind(order)
        .execute(&mut *tx)
        .await?;
    queue
        .enqueue_in(&mut tx, Ship { order })
        .unique_by(order)
        .await?;

    if order > stock {
        // Dropping the transaction rolls back both the row and the job.
        return Err(format!("order {order}: nothing left to sell").into());
    }

    tx.commit().await?;
    Ok(())
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let url = std::env::args()
        .nth(1)
        .or(std::env::var("GOQUEUE_DRIVER").ok());
    let url = url.ok_or("expected a database URL, such as mysql://user:password@host:3306/shop")?;

    let pool = MySqlPool::connect(&url).await?;
    sqlx::raw_sql(
        "CREATE TABLE IF NOT EXISTS example_orders \
         (id BIGINT UNSIGNED PRIMARY KEY, shipped BOOL NOT NULL DEFAULT 0) ENGINE=InnoDB; \
         DELETE FROM example_orders",
    )
    .execute(&pool)
    .await?;

    // The driver connects to the same database.
    let driver = MysqlDriver::with_pool(pool.clone(), &Config::load()?).await?;
    let queue = Queue::new(driver);

    for order in 1..=4 {
        match take(&pool, &queue, order, 3).await {
            Ok(()) => println!("order {order}: taken"),
            Err(error) => println!("{error}"),
        }
    }

    // Fewer slots than the pool's 10 connections, so that a backlog leaves some for new orders.
    let worker = Worker::builder(&queue).concurrency(8);
    let worker = worker.state(pool.clone()).build()?;
    let report = worker.drain().await?;

    let orders: Vec<(u64, bool)> =
        sqlx::query_as("SELECT id, shipped FROM example_orders ORDER BY id")
            .fetch_all(&pool)
            .await?;
    println!(
        "{} jobs, {} orders, all shipped: {}",
        report.finished,
        orders.len(),
        orders.iter().all(|its| its.1)
    );
    Ok(())
}
