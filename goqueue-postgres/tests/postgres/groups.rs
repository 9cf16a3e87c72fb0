//! The jobs of a group keep their order, whatever the order of their rows in the table.

use std::time::Duration;

use goqueue_core::{
    Job, Queue,
    driver::{Reserved, Settlement, Verdict},
};

use crate::support::*;

/// Rewrites the rows from the last job to the first, so that the table stores them in that order.
const REVERSE: &str = "DO $$ DECLARE one bigint; BEGIN
    FOR one IN SELECT seq FROM goqueue_jobs ORDER BY seq DESC LOOP
        UPDATE goqueue_jobs SET attempt = attempt WHERE seq = one;
    END LOOP;
END $$";

#[tokio::test]
async fn jobs_that_get_places_or_are_woken_together_keep_their_order() {
    let database = Database::new().await;
    let driver = database.driver().await;
    let queue = Queue::new(database.driver().await);
    let jobs = queue.enqueue_all((0..12).map(Numbered));
    let jobs = jobs
        .queue("q")
        .group("g")
        .group_concurrency(4)
        .await
        .unwrap();
    let mut order = Vec::new();
    for round in 0..3 {
        let mut taken = take(&driver, 4).await;
        if round == 2 {
            let park = |job: &Reserved| Settlement {
                lease: job.lease.clone().with_place(),
                verdict: Verdict::Release {
                    delay: Duration::from_secs(59),
                },
            };
            let parked = taken.iter().map(park).collect();
            queue.driver().settle(parked).await.unwrap();
            database.run(REVERSE).await;
            queue.resume_group("q", "g").await.unwrap();
            taken = take(&driver, 4).await;
        }
        order.extend(taken.iter().map(|job| job.lease.id));
        database.run(REVERSE).await;
        settle(&driver, &taken, Verdict::Ack).await;
    }
    assert_eq!(order, Vec::from_iter(jobs.iter().map(|job| job.id())));
    database.drop().await;
}

#[derive(serde::Serialize, serde::Deserialize)]
struct Numbered(u32);

impl Job for Numbered {
    const NAME: &'static str = "numbered";
}
