//! Pages of jobs that change meanwhile.

use goqueue_core::driver::{Driver, Inspect, JobState, NewJob, PageRequest};

use crate::support::*;

#[tokio::test]
async fn no_scheduled_job_is_left_out_when_earlier_ones_become_due() {
    let server = Server::start().await;
    let (driver, queue) = (connect(&server.url()).await, queue("q"));
    let jobs = [1, 2, 2, 2, 2, 3].map(|hours| NewJob {
        delay: HOUR * hours,
        ..job("q", "x")
    });
    driver.push(jobs.to_vec()).await.unwrap();
    let (mut request, mut found) = (PageRequest::first(2), Vec::new());
    for _ in 0..3 {
        let page = driver
            .peek(&queue, JobState::Scheduled, request.clone())
            .await
            .unwrap();
        found.extend(page.items.iter().map(|job| job.id));
        request.after = page.next;
        driver.run_now(&queue, &found[..1]).await.unwrap();
    }
    assert_eq!(found, jobs.map(|job| job.id));
    assert_eq!(request.after, None);
}

#[tokio::test]
async fn no_ready_job_is_left_out_while_workers_take_the_first_ones() {
    let server = Server::start().await;
    let (driver, queue) = (connect(&server.url()).await, queue("q"));
    let jobs: Vec<_> = (0..6_000).map(|_| job("q", "x")).collect();
    for jobs in jobs.chunks(500) {
        driver.push(jobs.to_vec()).await.unwrap();
    }
    let (mut request, mut found, mut taken) = (PageRequest::first(100), Vec::new(), 0);
    loop {
        let page = driver
            .peek(&queue, JobState::Ready, request.clone())
            .await
            .unwrap();
        found.extend(page.items.iter().map(|job| job.id));
        request.after = page.next;
        if request.after.is_none() {
            break;
        }
        // Once, more leave than one call searches.
        let leaving = if found.len() == 4_000 { 3_000 } else { 10 };
        let until = taken + leaving;
        while taken < until {
            taken += take(&driver, "q", (until - taken).min(500)).await.len();
        }
    }
    assert!(found.iter().eq(jobs.iter().map(|job| &job.id)));
}
