//! `publish_in` fails only because of a transaction with the same partition, and holds up only that partition.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use futures_util::future::join_all;
use goqueue_conformance::databases::open_transactions::at_each_level;
use goqueue_log::{Log, NewMessage, Published};
use goqueue_mysql::{
    log::{MysqlLog, PublishIn},
    sqlx::Connection,
};

use crate::support::Database;

fn message(id: &str, partition: &str) -> NewMessage {
    NewMessage::new(id, "{}", partition)
}

#[tokio::test]
async fn a_transaction_that_has_read_publishes_to_new_and_changed_partitions() {
    at_each_level::<Database>(async |app| {
        let log = Log::new(MysqlLog::connect(&app.database.config()).await.unwrap());
        let mut connection = app.database.connect().await;
        let mut tx = connection.begin_with(app.begin).await.unwrap();
        log.publish("orders", [message("1", "changed")])
            .await
            .unwrap();
        for (partition, offset) in [("new", 1), ("changed", 2)] {
            let published = log.publish_in(&mut tx, "orders", [message("2", partition)]);
            assert_eq!(published.await.unwrap(), [Published::Stored { offset }]);
        }
        tx.commit().await.unwrap();
    })
    .await;
}

#[tokio::test]
async fn a_repeated_id_in_an_open_transaction_holds_up_no_other_partition() {
    at_each_level::<Database>(async |app| {
        let log = Log::new(MysqlLog::connect(&app.database.config()).await.unwrap());
        log.publish("orders", [message("2", "busy")]).await.unwrap();
        let mut connection = app.database.connect().await;
        let mut tx = connection.begin_with(app.begin).await.unwrap();
        // The second call repeats an id of the transaction itself.
        for (ids, offset) in [(["2", "4"], 1), (["4", "6"], 2)] {
            let published = log.publish_in(&mut tx, "orders", ids.map(|id| message(id, "busy")));
            let expected = [
                Published::Duplicate { offset },
                Published::Stored { offset: offset + 1 },
            ];
            assert_eq!(published.await.unwrap(), expected);
        }
        // A `reject` publishes to a topic that follows in the index.
        for (topic, partition) in [("orders", "a"), ("orders", "z"), ("orders.dead", "busy")] {
            let messages = ["1", "3", "5", "7"].map(|id| message(id, partition));
            log.publish(topic, messages).await.unwrap();
        }
        tx.commit().await.unwrap();
    })
    .await;
}

#[tokio::test]
async fn publishers_that_wait_for_partitions_leave_connections_to_others() {
    at_each_level::<Database>(async |app| {
        let log = Log::new(MysqlLog::connect(&app.database.config()).await.unwrap());
        let mut connection = app.database.connect().await;
        let mut tx = connection.begin_with(app.begin).await.unwrap();
        let messages = |id| (0..40).map(move |partition| message(id, &partition.to_string()));
        log.publish_in(&mut tx, "orders", messages("1"))
            .await
            .unwrap();
        let publish = async |message: NewMessage| {
            while let Err(error) = log.publish("orders", [message.clone()]).await {
                assert!(error.is_transient(), "{error}");
            }
        };
        let others = async {
            for id in ["1", "2", "3"] {
                log.publish("orders", [message(id, "free")]).await.unwrap();
            }
            tx.commit().await.unwrap();
        };
        tokio::join!(join_all(messages("2").map(publish)), others);
    })
    .await;
}
