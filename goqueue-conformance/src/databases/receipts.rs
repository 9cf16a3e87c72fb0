//! `once_in` with several deliveries of one job.

use std::{pin::pin, sync::Arc, time::Duration};

use goqueue_core::{BoxError, JobContext, Queue};

use super::Database;
use crate::{
    receipts::{DAY, Debit, Deliveries, Delivery, claim},
    wrap::{FaultyDriver, Op},
};

/// Returns two deliveries of a new job: the first to a worker that then stops responding, and the
/// second to the worker that takes over.
pub async fn two_deliveries(
    queue: &Queue,
    before_the_loss: impl AsyncFnOnce(&JobContext),
) -> [JobContext; 2] {
    let (first, (second, _), worker) = take_over(queue, before_the_loss).await.unwrap();
    drop(worker);
    [first, second]
}

async fn take_over(
    queue: &Queue,
    before_the_loss: impl AsyncFnOnce(&JobContext),
) -> Result<(JobContext, Delivery, Deliveries), BoxError> {
    let line = FaultyDriver::new(Arc::clone(queue.driver()));
    let faults = line.faults();
    let on_line = Queue::new(line).with_config(queue.config().clone());

    queue.enqueue(Debit).await?;
    let mut lost = Deliveries::start(&on_line, Duration::from_secs(4))?;
    let (first, _answer) = lost.next().await?;
    before_the_loss(&first).await;

    for op in [
        Op::Claim,
        Op::Extend,
        Op::Settle,
        Op::Maintain,
        Op::State,
        Op::StateWrite,
    ] {
        faults.slow(op, Duration::MAX);
    }

    let mut worker = Deliveries::start(queue, DAY / 24)?;
    let second = worker.next().await?;
    assert_eq!(first.id(), second.0.id());
    Ok((first, second, worker))
}

async fn begin<D: Database>(connection: &mut D::Connection, level: &str) {
    D::execute(connection, D::begin_at(level).leak()).await;
    // Takes the snapshot.
    D::execute(connection, "SELECT * FROM accounts").await;
}

async fn set_up<D: Database>() -> (D, Queue, [D::Connection; 2]) {
    let database = D::create().await;
    let queue = Queue::new(D::driver(&database.config()).await).with_config(database.config());
    let mut connections = [database.connection().await, database.connection().await];
    D::execute(&mut connections[0], "CREATE TABLE accounts (id int)").await;
    (database, queue, connections)
}

pub async fn a_worker_that_is_lost_after_the_commit_does_not_repeat_the_effect<D: Database>() {
    let (database, queue, [mut connection, other]) = set_up::<D>().await;
    let mut debit = async |cx: &JobContext| {
        D::execute(&mut connection, "BEGIN").await;
        let is_due = claim(cx, &mut D::client(&mut connection)).await.unwrap();
        D::execute(&mut connection, "COMMIT").await;
        is_due
    };

    let [_, second] = two_deliveries(&queue, async |cx| assert!(debit(cx).await)).await;
    assert!(!debit(&second).await);

    drop((connection, other));
    database.remove().await;
}

pub async fn of_two_live_deliveries_one_has_the_effect_at_each_isolation_level<D: Database>() {
    let (database, queue, [mut one, mut two]) = set_up::<D>().await;
    let (first, (second, _answer), mut worker) = take_over(&queue, async |_| {}).await.unwrap();

    for level in [
        "READ UNCOMMITTED",
        "READ COMMITTED",
        "REPEATABLE READ",
        "SERIALIZABLE",
    ] {
        for end in ["COMMIT", "ROLLBACK"] {
            let name = format!("{level} {end}");
            begin::<D>(&mut one, level).await;
            begin::<D>(&mut two, level).await;
            assert!(
                first
                    .once_in(&mut D::client(&mut one), &name)
                    .await
                    .unwrap()
            );

            let mut answer = {
                let mut client = D::client(&mut two);
                let mut call = pin!(second.once_in(&mut client, &name));
                // Workers need no lock that the transactions hold.
                let other_work = async {
                    queue.enqueue(Debit).tracked(DAY).await.unwrap();
                    let (cx, _) = worker.next().await.unwrap();
                    let job = queue.job(cx.queue(), cx.id());
                    job.result::<()>(Duration::from_secs(120)).await.unwrap();
                    queue.driver().maintain(&[]).await.unwrap();
                };

                tokio::select! {
                    biased;
                    early = &mut call => panic!("{name}: {early:?} while the first one is open"),
                    () = other_work => {}
                }

                D::execute(&mut one, end).await;
                call.await
            };

            // Above READ COMMITTED, the second transaction may fail because its snapshot lacks the
            // receipt, so it is retried.
            if answer.is_err() && end == "COMMIT" && !level.starts_with("READ") {
                D::execute(&mut two, "ROLLBACK").await;
                begin::<D>(&mut two, level).await;
                answer = second.once_in(&mut D::client(&mut two), &name).await;
            }

            assert_eq!(answer.unwrap(), end == "ROLLBACK", "{name}");
            D::execute(&mut two, "COMMIT").await;
        }
    }

    drop((one, two));
    database.remove().await;
}
