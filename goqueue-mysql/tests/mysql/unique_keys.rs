//! Unique keys whose holder is the job itself.

use std::time::Duration;

use crate::support::*;
use goqueue_core::driver::{Driver, PushOutcome, Selection};

#[tokio::test]
async fn a_job_that_is_pushed_twice_is_its_own_duplicate() {
    let database = Database::new().await;
    let driver = database.driver().await;
    for (key, hold) in [("free", Duration::ZERO), ("held", LEASE)] {
        let job = unique(key, hold);
        let is_duplicate =
            |outcome: &PushOutcome| matches!(outcome, PushOutcome::Duplicate(of) if *of == job.id);
        let duplicates = async |times| {
            let outcomes = driver.push(vec![job.clone(); times]).await.unwrap();
            outcomes.iter().map(is_duplicate).collect::<Vec<_>>()
        };
        assert_eq!(duplicates(2).await, [false, true]);
        assert_eq!(duplicates(2).await, [true, true]);
        assert_eq!(duplicates(1).await, [true]);
        let jobs = take(&driver, 9).await;
        assert_eq!(jobs.len(), 1);
        ack(&driver, &jobs[0]).await;
        assert_eq!(duplicates(1).await, [!hold.is_zero()]);
        take(&driver, 9).await;
    }
    database.drop().await;
}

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
