//! Workers are woken by other processes, also after their connection was cut.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::{sync::Arc, time::Duration};

use crate::{commits::committing, support::*};
use async_trait::async_trait;
use goqueue_conformance::wrap::{Around, Wrapped};
use goqueue_core::{
    Result,
    driver::{Claim, ClaimRequest, Driver, QueueShare, ReserveRequest},
};
use goqueue_postgres::{PostgresDriver, sqlx::Executor};
use tokio::{sync::Notify, time::timeout};

/// A driver that is only asked again when it is woken.
#[derive(Debug)]
struct NeverPolled {
    inner: Arc<dyn Driver>,
    claimed: Notify,
}

#[async_trait]
impl Around for NeverPolled {
    fn inner(&self) -> &Arc<dyn Driver> {
        &self.inner
    }

    async fn claim(&self, request: ClaimRequest) -> Result<Vec<Claim>> {
        let mut claims = self.inner.claim(request).await?;
        claims[0].next = None;
        self.claimed.notify_waiters();
        Ok(claims)
    }
}

#[tokio::test]
async fn a_cut_listener_recovers() {
    let database = Database::new().await;
    let producer = database.driver().await;
    let name = database.schema.as_ref().unwrap();
    let config = database.config_with(&format!(
        "listen_url = '{}?application_name={name}'",
        database.url()
    ));
    let consumer = Wrapped(NeverPolled {
        inner: Arc::new(PostgresDriver::connect(&config).await.unwrap()),
        claimed: Notify::new(),
    });
    let cut = format!(
        "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = '{name}'"
    );
    for n in 1..=9 {
        let mut request = ReserveRequest::new(vec![QueueShare::new(queue("q"), 1)], 1, LEASE);
        request.wait = Duration::from_secs(3_600);
        let claimed = consumer.0.claimed.notified();
        let (jobs, ()) = tokio::join!(
            timeout(HANG, <dyn Driver>::reserve(&consumer, request)),
            async {
                claimed.await;
                push(&producer, vec![job("work")]).await;
            }
        );
        assert_eq!(jobs.unwrap().unwrap().len(), 1);
        // Reconnecting wakes once, so the two jobs after that need notifications.
        if n % 3 == 0 {
            until("the listener is cut", async || {
                !database.run(&cut).await.is_empty()
            })
            .await;
        }
    }
    database.drop().await;
}

#[tokio::test]
async fn the_commit_of_any_client_wakes_a_worker() {
    let database = Database::new().await;
    let consumer = Wrapped(NeverPolled {
        inner: Arc::new(database.driver().await),
        claimed: Notify::new(),
    });
    // Starting to listen wakes once. The last commit happens beside another one.
    for is_alone in [true, true, false] {
        let _other = if is_alone {
            None
        } else {
            Some(committing(&database, "other").await)
        };
        let mut tx = database.connection().await;
        let insert = "BEGIN; INSERT INTO goqueue_jobs (queue, body) VALUES ('q', 'x')";
        tx.execute(insert).await.unwrap();
        let mut request = ReserveRequest::new(vec![QueueShare::new(queue("q"), 1)], 1, LEASE);
        request.wait = Duration::from_secs(3_600);
        let claimed = consumer.0.claimed.notified();
        let reserve = timeout(HANG, <dyn Driver>::reserve(&consumer, request));
        let (jobs, ()) = tokio::join!(reserve, async {
            claimed.await;
            tx.execute("COMMIT").await.unwrap();
        });
        assert_eq!(jobs.unwrap().unwrap().len(), 1);
    }
    database.drop().await;
}
