//! What the dashboard tells an operator about jobs that hang, fail or were discarded.

use std::{future::pending, time::Duration};

use goqueue_core::{
    Job, JobContext, JobError, JobResult, Queue, Worker,
    schedule::{Overlap, Schedule},
};
use goqueue_memory::MemoryDriver;
use goqueue_web::Access;
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use crate::browser::{
    journeys::{Visit, phone},
    load,
};

const HOUR: Duration = Duration::from_secs(3_600);
const HANG: Duration = Duration::from_secs(120);

#[derive(Serialize, Deserialize)]
enum Report {
    Hangs,
    Fails,
    IsDiscarded,
    Sleeps,
}

impl Job for Report {
    const NAME: &'static str = "report";
}

async fn run(job: Report, cx: JobContext) -> JobResult {
    match job {
        Report::Hangs => pending().await,
        Report::Fails => Err(JobError::retry_in(HOUR, "the bank is closed")),
        Report::IsDiscarded => Err(JobError::discard("no such account")),
        Report::Sleeps => cx.sleep("rest", HOUR).await,
    }
}

#[tokio::test]
async fn chromium_shows_hanging_failing_and_discarded_jobs() {
    let queue = Queue::new(MemoryDriver::default());
    let hung = queue.enqueue(Report::Hangs).await.unwrap().id();
    let sleeping = queue.enqueue(Report::Sleeps).await.unwrap().id();
    let batch = queue.batch("accounts").enqueue_all([Report::IsDiscarded]);
    let batch = batch.await.unwrap().id();
    let often = Schedule::every(Duration::from_secs(1)).overlap(Overlap::Skip);
    let worker = Worker::builder(&queue).only_registered().handle(run);
    let worker = worker
        .concurrency(4)
        .schedule("often", often, |_| Report::Fails);
    let worker = tokio::spawn(worker.build().unwrap().run());
    let is_settled = async {
        let reported = queue.jobs().ids([hung]).running_for(Duration::from_secs(1));
        while reported.count().await.unwrap() == 0
            || queue.late_schedules().await.unwrap().held_up.is_empty()
        {
            sleep(Duration::from_millis(100)).await;
        }
    };
    timeout(HANG, is_settled).await.unwrap();

    let visit = Visit {
        queue,
        client: phone().await,
    };
    let url = visit.open(Access::unguarded()).await;
    visit.see("Schedule often is held up").await;
    visit.click("Schedule often", "the bank is closed").await;
    let process = format!("(process {})", std::process::id());
    for (page, text) in [
        ("", "Schedule often is held up"),
        ("?queue=default&state=running&running_for=1s", &*process),
        (&format!("?queue=default&job={hung}"), &process),
        (&format!("?queue=default&job={sleeping}"), "in a wait"),
        ("?view=retries", "the bank is closed"),
        (&format!("?view=batches&id={batch}"), "count as cancelled"),
    ] {
        load(&visit.client, &format!("{url}{page}")).await;
        visit.see(text).await;
        let fits = "document.scrollingElement.scrollWidth <= innerWidth";
        assert_eq!(visit.value(fits).await, true, "{page}");
    }
    load(&visit.client, &format!("{url}?view=retries")).await;
    visit.click("Cancel all", "Cancel 1 job?").await;
    visit.client.close().await.unwrap();
    worker.abort();
}
