//! Each incident has its cause on the first page, and its cure within three clicks. The screen has
//! 390 pixels.

#![expect(
    clippy::unwrap_used,
    reason = "all of this is test code, the helpers as well"
)]

use std::time::Duration;

use axum::Router;
use goqueue_core::Queue;
use goqueue_log::{Log, MemoryLog};
use goqueue_memory::MemoryDriver;
use goqueue_web::{Access, Dashboard};
use tokio::{net::TcpListener, time};

use crate::{
    browser::{
        journeys::{Visit, phone},
        load,
    },
    outages::{Mail, Server, enqueue, hang_tenant, pass, publish, reject_messages},
};

/// Lets an incident go on for 13 minutes of virtual time, and opens the first page on real time.
async fn visit_later(queue: Queue, log: &Log) -> Visit {
    pass(780).await;
    time::resume();
    let dashboard = Dashboard::new(&queue, Access::unguarded()).with_log(log);
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/jobs", listener.local_addr().unwrap());
    tokio::spawn(
        axum::serve(listener, Router::new().nest_service("/jobs", dashboard)).into_future(),
    );
    let client = phone().await;
    load(&client, &url).await;
    let visit = Visit { queue, client };
    let fits = "document.scrollingElement.scrollWidth <= innerWidth";
    assert_eq!(visit.value(fits).await, true);
    visit
}

async fn has_sent(server: &Server, mails: u64) {
    let wait = async {
        while server.sent() < mails {
            time::sleep(Duration::from_millis(100)).await;
        }
    };
    time::timeout(Duration::from_secs(120), wait).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn chromium_runs_the_jobs_of_an_outage_with_one_click() {
    let queue = Queue::new(MemoryDriver::new());
    let server = Server::start(&queue, |worker| worker);
    enqueue(&queue, Mail::Refused, 214).await;
    let visit = visit_later(queue, &Log::new(MemoryLog::new())).await;
    visit
        .see("Most runs of mail.welcome in queue mail fail")
        .await;
    visit.see("connection refused").await;
    server.fix();
    visit.click("Run them now", "made due now").await;
    has_sent(&server, 214).await;
    visit.client.close().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn chromium_stops_and_retries_jobs_that_hang_with_one_click() {
    let queue = Queue::new(MemoryDriver::new());
    let server = Server::start(&queue, |worker| worker.unknown_job_timeout(Duration::ZERO));
    hang_tenant(&queue).await;
    let visit = visit_later(queue, &Log::new(MemoryLog::new())).await;
    visit.see("mail.welcome has been running for 1").await;
    server.fix();
    visit
        .click("Stop and retry 4 jobs", "4 runs told to stop")
        .await;
    has_sent(&server, 10).await;
    visit.click("Queues", "No problems found").await;

    // A page that stays open does not stay green.
    let lost = visit
        .queue
        .enqueue_raw("mail.welcome", "null")
        .queue("mail");
    lost.await.unwrap();
    visit.see("1 job died in the last hour").await;
    visit.client.close().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn chromium_requeues_and_deletes_dead_messages_within_three_clicks() {
    let queue = Queue::new(MemoryDriver::new());
    queue.enqueue(Mail::Sleeping).await.unwrap();
    let log = Log::new(MemoryLog::new());
    for key in ["order-1", "order-2"] {
        publish(&log, key).await;
    }
    reject_messages(&log, "card declined").await;
    publish(&log, "order-3").await;
    let visit = visit_later(queue, &log).await;
    visit.see("No worker serves queue mail").await;
    visit
        .see("Group billing of topic orders has no subscriber")
        .await;
    visit.see("card declined").await;
    visit
        .click("Topic orders has 2 dead messages", "1 to 2 of 2")
        .await;
    visit.holds("the dead letters", 0).await;
    visit.click("Delete", "cannot be undone").await;
    visit.click("Delete", "1 to 1 of 1").await;
    visit.click("Requeue all", "1 dead letter requeued").await;
    visit.client.close().await.unwrap();
}
