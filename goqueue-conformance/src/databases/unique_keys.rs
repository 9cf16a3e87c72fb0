//! Unique keys whose holder is the job itself.

use std::time::Duration;

use goqueue_core::driver::{Driver, PushOutcome, Verdict};

use super::{Database, shorthands::*};

pub async fn a_job_that_is_pushed_twice_is_its_own_duplicate<D: Database>() {
    let database = D::create().await;
    let driver = D::driver(&database.config()).await;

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
        settle(&driver, &jobs, Verdict::Ack).await;
        assert_eq!(duplicates(1).await, [!hold.is_zero()]);
        take(&driver, 9).await;
    }

    database.remove().await;
}
