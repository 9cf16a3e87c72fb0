//! Unique keys whose holder is the job itself.

use std::time::Duration;

use crate::support::*;
use goqueue_core::driver::{Driver, Selection};

#[tokio::test]
async fn a_dead_letter_is_not_requeued_while_the_same_job_is_live() {
    let database = Database::new().await;
    let driver = database.driver().await;
    let job = unique("k", Duration::ZERO);
    push(&driver, vec![job.clone()]).await;
    end(&driver, &take(&driver, 1).await[0], dead()).await;
    push(&driver, vec![job]).await;
    let inspect = driver.inspect().unwrap();
    assert_eq!(
        inspect
            .requeue_dead(&queue("q"), Selection::All)
            .await
            .unwrap(),
        0
    );
    ack(&driver, &take(&driver, 1).await[0]).await;
    assert_eq!(
        inspect
            .requeue_dead(&queue("q"), Selection::All)
            .await
            .unwrap(),
        1
    );
    database.drop().await;
}
