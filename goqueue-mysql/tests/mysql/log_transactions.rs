//! `publish_in` fails only because of a transaction with the same partition, and holds up only that
//! partition.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use futures_util::{StreamExt, future::join_all};
use goqueue_conformance::databases::open_transactions::at_each_level;
use goqueue_log::{
    Log, LogBackend, NewMessage, Published, SubscriptionConfig, TopicName, store::CollectRequest,
};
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

#[tokio::test]
async fn a_collection_does_not_wait_for_a_transaction_with_the_next_key() {
    at_each_level::<Database>(async |app| {
        let backend = MysqlLog::connect(&app.database.config()).await.unwrap();
        let log = Log::new(backend.clone());
        let (admin, topic) = (log.admin(), TopicName::new("orders").unwrap());
        admin
            .set_keep_acked(&topic, std::time::Duration::ZERO)
            .await
            .unwrap();
        let messages = [("1", "a"), ("2", "a"), ("3", "c")].map(|(id, key)| message(id, key));
        log.publish("orders", messages).await.unwrap();
        let config = SubscriptionConfig::new("s", "g");
        let mut subscription = log.subscribe("orders", config).await.unwrap();
        let deliveries: Vec<_> = subscription.by_ref().take(3).collect().await;
        subscription.close().await;
        for delivery in deliveries {
            delivery.ack().await.unwrap();
        }
        let mut connection = app.database.connect().await;
        let mut tx = connection.begin_with(app.begin).await.unwrap();
        let open = [message("4", "b"), message("5", "d")];
        log.publish_in(&mut tx, "orders", open).await.unwrap();
        let request = CollectRequest {
            topic,
            retention: None,
            max: 100,
        };
        let collected = backend.transactions().collect(&request).await.unwrap();
        assert_eq!(collected.acked, 3);
        tx.commit().await.unwrap();
    })
    .await;
}

#[tokio::test]
async fn a_publisher_that_has_waited_for_a_key_stores_a_later_time() {
    at_each_level::<Database>(async |app| {
        let log = Log::new(MysqlLog::connect(&app.database.config()).await.unwrap());
        let (mut first, mut second) = (app.database.connect().await, app.database.connect().await);
        let mut tx = first.begin_with(app.begin).await.unwrap();
        log.publish_in(&mut tx, "orders", [message("1", "p")])
            .await
            .unwrap();
        let waiting = async {
            let mut tx = second.begin().await.unwrap();
            log.publish_in(&mut tx, "orders", [message("3", "p")])
                .await
                .unwrap();
            tx.commit().await.unwrap();
        };
        let holding = async {
            // The result is the same if the other publisher has not begun to wait by then.
            tokio::time::sleep(std::time::Duration::from_millis(200)).await;
            log.publish_in(&mut tx, "orders", [message("2", "p")])
                .await
                .unwrap();
            tx.commit().await.unwrap();
        };
        tokio::join!(waiting, holding);
        let topic = TopicName::new("orders").unwrap();
        let all = log
            .admin()
            .tail(&topic, Some(std::time::UNIX_EPOCH))
            .await
            .unwrap();
        let times: Vec<_> = all
            .take(3)
            .map(|next| next.unwrap().published_at)
            .collect()
            .await;
        assert!(times.is_sorted(), "{times:?}");
    })
    .await;
}
