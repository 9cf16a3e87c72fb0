//! Three consumer processes with default settings credit payments as the guide does, while a
//! service that they call is down.

use std::{
    path::Path,
    process::Child,
    time::{Duration, UNIX_EPOCH},
};

use goqueue_core::JobResult;
use goqueue_log::{Consumer, Log, Message, MessageContext, TopicName};
use goqueue_mysql::sqlx::{self, MySqlPool};
use tokio::time::{Instant, sleep};

use super::{GROUP, TOPIC, connect, lag, ledger, publish, start};
use crate::support::{self, Database, Server};

/// Makes a subscriber process credit payments. The service is down while its ledger exists.
pub(super) const CREDITS: &str = "GOQUEUE_TEST_LOG_CHAOS_CREDITS";
const KEYS: u32 = 2_000;
const PAYMENTS: u32 = 3 * KEYS;
const TABLES: &str = "
    CREATE TABLE credited (partition_key VARBINARY(256), id VARBINARY(255), PRIMARY KEY (partition_key, id));
    CREATE TABLE accounts (customer VARBINARY(256) PRIMARY KEY, payments TEXT NOT NULL)";

pub(super) async fn consume(url: &str, outage: &Path) {
    let log = connect(url).await;
    let pool = MySqlPool::connect(url).await.unwrap();
    let outage = outage.to_owned();
    let handler = async move |message: Message, cx: MessageContext| {
        let number = u32::from_le_bytes(message.payload[..].try_into()?);
        credit(&pool, number / KEYS, &cx).await?;
        match outage.exists() {
            true => JobResult::Err("the service is down".into()),
            false => Ok(()),
        }
    };
    let parent = tokio::task::spawn_blocking(|| std::io::read_to_string(std::io::stdin()));
    let consumer = Consumer::builder(&log, TOPIC, GROUP).handle(handler);
    let stop = async { drop(parent.await) };
    consumer.build().unwrap().run_until(stop).await.unwrap();
    log.close().await.unwrap();
}

/// Appends the number of a payment to the account of its key, once.
async fn credit(pool: &MySqlPool, payment: u32, cx: &MessageContext) -> JobResult {
    let (customer, id) = (cx.message().partition.as_str(), cx.message().id.as_str());
    let mut tx = pool.begin().await?;
    let receipt = sqlx::query("INSERT IGNORE INTO credited VALUES (?, ?)");
    let receipt = receipt.bind(customer).bind(id);
    if receipt.execute(&mut *tx).await?.rows_affected() == 1 {
        let add = "UPDATE accounts SET payments = CONCAT(payments, ?) WHERE customer = ?";
        let add = sqlx::query(add).bind(payment).bind(customer);
        add.execute(&mut *tx).await?;
    }
    Ok(tx.commit().await?)
}

fn stop(mut process: Child) {
    drop(process.stdin.take());
    assert!(process.wait().unwrap().success());
}

async fn until_acked(log: &Log) {
    let patience = Instant::now() + Duration::from_secs(900);
    while lag(log).await != Some(0) {
        assert!(Instant::now() < patience, "{:?} are left", lag(log).await);
        sleep(Duration::from_secs(1)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_outage_a_kill_a_deploy_and_a_replay_credit_each_payment_once_and_in_order() {
    let server = Server::start().await;
    let database = Database::on(&server.url()).await;
    let url = database.url();
    let log = connect(&url).await;
    let accounts = Vec::from_iter((0..KEYS).map(|key| format!("('{key}', '')"))).join(", ");
    database.run(TABLES).await;
    database
        .run(&format!("INSERT INTO accounts VALUES {accounts}"))
        .await;
    let (admin, group) = (log.admin(), support::group(GROUP));
    let topic = TopicName::new(TOPIC).unwrap();
    let day = Duration::from_secs(24 * 3600);
    admin.set_keep_acked(&topic, day).await.unwrap();
    for round in 0..PAYMENTS / KEYS {
        publish(&log, round * KEYS..(round + 1) * KEYS, KEYS).await;
    }

    let outage = ledger("outage");
    std::fs::write(&outage, "").unwrap();
    let start = || start(&url, &outage, Some(CREDITS));
    let mut processes = [start(), start(), start()];
    sleep(Duration::from_secs(15)).await;
    processes[0].kill().unwrap();
    processes[0].wait().unwrap();
    processes[0] = start();
    for process in &mut processes {
        sleep(Duration::from_secs(15)).await;
        stop(std::mem::replace(process, start()));
    }
    assert_eq!(lag(&log).await, Some(PAYMENTS.into()));
    std::fs::remove_file(&outage).unwrap();
    until_acked(&log).await;
    let replayed = admin.replay_since(&topic, &group, UNIX_EPOCH).await;
    assert_eq!(replayed.unwrap(), u64::from(PAYMENTS));
    until_acked(&log).await;
    processes.into_iter().for_each(stop);

    let right = "SELECT COUNT(*) FROM accounts WHERE payments = '012'";
    assert_eq!(database.number(right).await, i64::from(KEYS));
    let letters = topic.dead_letters("_dlq").unwrap();
    assert_eq!(admin.stats(&topic, &letters).await.unwrap().dead_letters, 0);
    let deadlocks =
        "SELECT `count` FROM information_schema.innodb_metrics WHERE name = 'lock_deadlocks'";
    let deadlocks = database.number(deadlocks).await;
    let status = database.rows("SHOW ENGINE INNODB STATUS").await;
    let status: &str = sqlx::Row::get_unchecked(&status[0], 2);
    assert_eq!(deadlocks, 0, "{status}");
    log.close().await.unwrap();
}
