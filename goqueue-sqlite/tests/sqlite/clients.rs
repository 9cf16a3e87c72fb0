//! Enqueueing in a transaction of any client.

use std::{
    pin::pin,
    sync::{Arc, mpsc},
    task::{Context, Poll, Waker},
    time::Duration,
};

use goqueue_conformance::{
    databases::{cancellations, copies, receipts::two_deliveries},
    receipts,
    transactions::{check, enqueue},
};
use goqueue_core::{
    BoxError, Enqueued, Job, JobContext, JobError, JobId, JobResult, Worker, async_trait,
    transaction::{SqlClient, Statement},
};
use goqueue_sqlite::rusqlite::{Connection, params_from_iter};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::support::{Folder, HANG};

type Result<T = (), E = BoxError> = std::result::Result<T, E>;

pub(crate) struct Client(pub(crate) Connection);

pub(crate) fn begin(folder: &Folder) -> Result<Client> {
    let connection = Connection::open(folder.file())?;
    connection.busy_timeout(HANG)?;
    connection.execute_batch("BEGIN")?;
    Ok(Client(connection))
}

#[async_trait]
impl SqlClient for Client {
    async fn run(&mut self, statement: Statement) -> Result<Vec<String>> {
        let mut query = self.0.prepare_cached(&statement.sql)?;
        assert_eq!(statement.returns_rows, query.column_count() == 1);
        let rows = query.query_map(params_from_iter(statement.values), |row| row.get("value"))?;
        Ok(rows.collect::<Result<_, _>>()?)
    }
}

#[derive(Serialize, Deserialize)]
struct Ping;

impl Job for Ping {
    const NAME: &'static str = "ping";
}

#[tokio::test]
async fn a_rollback_leaves_no_job_and_a_commit_leaves_each() -> Result {
    let folder = Folder::new();
    let queue = folder.queue().await;
    check(&queue, async |commit| {
        let mut tx = begin(&folder)?;
        enqueue(&queue, &mut tx).await?;
        Ok(tx
            .0
            .execute_batch(if commit { "COMMIT" } else { "ROLLBACK" })?)
    })
    .await
}

#[tokio::test]
async fn any_number_of_jobs_is_stored_in_order() -> Result {
    let folder = Folder::new();
    let queue = folder.queue().await;
    let mut tx = begin(&folder)?;
    for count in [0, queue.capabilities().batch.jobs + 1] {
        let results = queue
            .enqueue_all((0..count).map(|_| Ping))
            .store_in(&mut tx)
            .await?;
        let mut rows =
            tx.0.prepare("SELECT id FROM goqueue_jobs ORDER BY visible_after, seq")?;
        let stored = |id| Enqueued::Stored(JobId::from(Uuid::from_bytes(id)));
        let rows = rows.query_map([], |row| row.get(0).map(stored))?;
        assert_eq!(results.len(), count);
        assert_eq!(results, rows.collect::<Result<Vec<_>, _>>()?);
    }
    Ok(())
}

#[tokio::test]
async fn a_transaction_on_the_file_of_another_queue_is_refused() -> Result {
    let (folder, other) = (Folder::new(), Folder::new());
    let (queue, _tables) = (folder.queue().await, other.queue().await);
    let error = queue
        .enqueue_in(&mut begin(&other)?, Ping)
        .await
        .unwrap_err()
        .to_string();
    assert!(
        error.contains("but the jobs of this queue are in"),
        "{error}"
    );
    Ok(())
}

#[tokio::test]
async fn the_settings_of_a_shared_file_and_of_the_program_do_not_matter() -> Result {
    let folder = Folder::new();
    Connection::open(folder.file())?.execute_batch(
        "PRAGMA encoding = 'UTF-16le'; PRAGMA page_size = 512; PRAGMA auto_vacuum = full;
         PRAGMA journal_mode = truncate; CREATE TABLE orders (id)",
    )?;
    let queue = folder.queue().await;
    check(&queue, async |commit| {
        let mut client = begin(&folder)?;
        client.0.execute_batch(
            "PRAGMA recursive_triggers = on; PRAGMA reverse_unordered_selects = on;
             PRAGMA trusted_schema = off; PRAGMA case_sensitive_like = on",
        )?;
        enqueue(&queue, &mut client).await?;
        Ok(client
            .0
            .execute_batch(if commit { "COMMIT" } else { "ROLLBACK" })?)
    })
    .await?;
    let findings = goqueue_core::driver::diagnose(&folder.config()).await?;
    let shared = findings.iter().find(|one| one.check == "shared file");
    assert!(format!("{shared:?}").contains("3.37"), "{findings:?}");
    Ok(())
}

async fn debit(folder: &Folder, cx: &JobContext, commit: bool) -> Result<bool> {
    let mut tx = begin(folder)?;
    let is_due = receipts::claim(cx, &mut tx).await?;
    tx.0.execute_batch(if commit { "COMMIT" } else { "ROLLBACK" })?;
    Ok(is_due)
}

#[tokio::test]
async fn an_effect_is_due_until_its_receipt_is_committed() -> Result {
    let folder = Folder::new();
    let queue = folder.queue().await;
    receipts::check(&queue, async |cx, commit| debit(&folder, cx, commit).await).await
}

#[tokio::test]
async fn a_worker_that_is_lost_after_the_commit_does_not_repeat_the_effect() -> Result {
    let folder = Folder::new();
    let first = async |cx: &JobContext| assert!(debit(&folder, cx, true).await.unwrap());
    let [_, second] = two_deliveries(&folder.queue().await, first).await;
    assert!(!debit(&folder, &second, true).await?);
    Ok(())
}

#[tokio::test]
async fn of_two_live_deliveries_one_has_the_effect() -> Result {
    let folder = Folder::new();
    let [first, second] = two_deliveries(&folder.queue().await, async |_| {}).await;
    let (mut one, mut two) = (begin(&folder)?, begin(&folder)?);
    assert!(first.once_in(&mut one, "debit").await?);
    // Blocks its thread until the first transaction has ended.
    let runtime = tokio::runtime::Handle::current();
    let waiting = move || runtime.block_on(second.once_in(&mut two, "debit"));
    let waiting = tokio::task::spawn_blocking(waiting);
    one.0.execute_batch("COMMIT")?;
    assert!(!waiting.await??);
    Ok(())
}

#[tokio::test]
async fn one_name_in_a_loop_fails_for_good_in_each_delivery() -> Result {
    let folder = Folder::new();
    let deliveries = two_deliveries(&folder.queue().await, async |_| {}).await;
    let mut tx = begin(&folder)?;
    for (cx, is_first) in deliveries.iter().zip([true, false]) {
        assert_eq!(cx.once_in(&mut tx, "debit").await?, is_first);
        let error = goqueue_core::JobError::from(cx.once_in(&mut tx, "debit").await.unwrap_err());
        assert_eq!(error.kind(), goqueue_core::JobErrorKind::Permanent);
        assert!(error.message().contains("`debit`: give each"), "{error}");
    }
    Ok(())
}

#[derive(Serialize, Deserialize)]
struct Credit;

impl Job for Credit {
    const NAME: &'static str = "clients.credit";
}

/// Another job may block the thread in `BEGIN IMMEDIATE`, so the holder of the lock must not yield.
#[tokio::test]
async fn a_found_receipt_is_read_without_waiting() -> Result {
    let folder = Arc::new(Folder::new());
    let queue = folder.queue().await;
    queue.enqueue(Credit).await?;

    let (sender, answers) = mpsc::channel();
    let file = folder.clone();
    let credit = move |_: Credit, cx: JobContext| {
        let (file, sender) = (file.clone(), sender.clone());
        async move {
            cx.step("first", async || JobResult::Ok(())).await?;
            let mut tx = begin(&file).unwrap();
            let answer =
                pin!(cx.once_in(&mut tx, "credit")).poll(&mut Context::from_waker(Waker::noop()));
            sender.send(answer.map(Result::unwrap))?;
            tx.0.execute_batch("COMMIT")?;
            match cx.attempt() {
                1 => Err(JobError::retry_in(Duration::ZERO, "once more")),
                _ => JobResult::Ok(()),
            }
        }
    };
    let worker = Worker::builder(&queue).only_registered().handle(credit);
    worker.build()?.drain().await?;
    assert_eq!(
        Vec::from_iter(answers.try_iter()),
        [true, false].map(Poll::Ready)
    );
    Ok(())
}

/// Never blocks the thread, which all writers share: one that finds the file locked tries again.
impl copies::Session for Client {
    async fn run(&mut self, sql: String) -> Result<Vec<i64>> {
        tokio::task::yield_now().await;
        let mut query = self.0.prepare(&sql)?;
        Ok(query
            .query_map([], |row| row.get(0))?
            .collect::<Result<_, _>>()?)
    }

    async fn enqueue(
        &mut self,
        job: goqueue_core::queue::Enqueue,
    ) -> goqueue_core::Result<Enqueued> {
        job.store_in(self).await
    }
}

#[tokio::test]
async fn copies_of_rows_are_current() -> Result {
    let folder = Folder::new();
    let connect = async || {
        let connection = Connection::open(folder.file()).expect("the file opens");
        connection
            .busy_timeout(std::time::Duration::ZERO)
            .expect("it is open");
        Client(connection)
    };
    copies::check(
        &folder.queue().await,
        async || folder.queue().await,
        connect,
        "BEGIN",
    )
    .await;
    Ok(())
}

#[tokio::test]
async fn the_printed_statements_create_the_current_tables() -> Result {
    let folder = Folder::new();
    let sql = goqueue_core::driver::migration_sql(&folder.config(), 0)?;
    Connection::open(folder.file())?.execute_batch(&sql)?;
    let change = goqueue_core::driver::migrate(&folder.config()).await?;
    assert_eq!(change.from, change.to);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn only_committed_cancellations_keep_due_jobs_from_running() {
    let folder = Folder::new();
    let cancel = async |job: goqueue_core::JobRef, end| {
        let mut tx = begin(&folder).unwrap();
        let is_removed = job.cancel_in(&mut tx).await.unwrap();
        tx.0.execute_batch(end).unwrap();
        is_removed
    };
    cancellations::race(&folder.queue().await, &folder.queue().await, vec![cancel]).await;
}
