//! An outbox beside transactions of the program that stay open, or end during a pass.

use std::time::Duration;

use goqueue::driver::{Export, ExportedJob, Reserved, Settlement, Verdict};
use goqueue_mysql::sqlx::MySql;
use goqueue_postgres::sqlx::{Connection, Database, Postgres, Transaction};

use super::{End, HOUR, pair, workers::Label};
use crate::support::url;

async fn export(end: &End) -> Box<dyn Export> {
    let export = end.queue.driver().transfer().unwrap().export(&end.name);
    export.await.unwrap().unwrap()
}

fn labels(page: &[ExportedJob]) -> impl Iterator<Item = String> {
    page.iter().map(|exported| {
        let envelope = goqueue::Envelope::decode(&exported.job.body).unwrap();
        serde_json::from_str(envelope.payload.get()).unwrap()
    })
}

/// Numbers of jobs at which a server would rather scan a new table than use its index.
const SMALL_TABLES: [u64; 4] = [1, 3, 30, 600];

async fn fill_mixed(end: &End, count: u64) {
    let job = |n| match n % 3 {
        0 => end
            .job("k")
            .ordering_key(format!("k{n}"))
            .unique_key(format!("u{n}")),
        1 => end.job("p"),
        _ => end.job("g").group("g").group_concurrency(1_000),
    };
    end.fill((0..count).map(job)).await;
}

async fn settle_in_every_way(end: &End, count: u64) {
    let (delay, error) = (Duration::ZERO, "no".into());
    for verdict in [
        Verdict::Release { delay },
        Verdict::Retry { delay, error },
        Verdict::Ack,
    ] {
        let mut jobs = Vec::new();
        while (jobs.len() as u64) < count {
            jobs.extend(end.reserve(600, HOUR).await);
        }
        let settle = |job: Reserved| Settlement {
            lease: job.lease,
            verdict: verdict.clone(),
        };
        end.queue
            .driver()
            .settle(jobs.into_iter().map(settle).collect())
            .await
            .unwrap();
    }
}

macro_rules! on_databases {
    ($($backend:ident $database:ident),+) => {$(
        mod $backend {
            use super::*;

            async fn start() -> (End, End, <$database as Database>::Connection) {
                let (source, target) = pair(stringify!($backend), "memory").await;
                let variable = format!("GOQUEUE_TEST_{}_URL", stringify!($backend).to_uppercase());
                let connection = <$database as Database>::Connection::connect(&url(&variable)).await;
                (source, target, connection.unwrap())
            }

            async fn enqueue(source: &End, tx: &mut Transaction<'_, $database>, label: &str) {
                let job = source.queue.enqueue_in(tx, Label(label.into()));
                let job = job.queue(source.name.as_str()).ordering_key("a");
                job.unique_key(label).await.unwrap();
            }

            #[tokio::test]
            #[ignore = "needs a server: `cargo xtask test`"]
            async fn a_pass_has_all_jobs_of_a_transaction_or_none() {
                let (source, _, mut connection) = start().await;
                let mut tx = connection.begin().await.unwrap();
                source.job("p").await.unwrap();
                enqueue(&source, &mut tx, "a1").await;
                source.fill((0..600).map(|_| source.job("p"))).await;
                enqueue(&source, &mut tx, "a2").await;
                source.job("p").await.unwrap();

                let mut pass = export(&source).await;
                let mut found: Vec<_> = labels(&pass.next().await.unwrap()).collect();
                tx.commit().await.unwrap();
                found.extend(labels(&pass.next().await.unwrap()));
                assert!(pass.next().await.unwrap().is_empty());
                assert_eq!(found, ["p"; 602]);
            }

            #[tokio::test]
            #[ignore = "needs a server: `cargo xtask test`"]
            async fn a_late_job_waits_for_the_running_one_of_its_key() {
                let (source, target, mut connection) = start().await;
                let mut tx = connection.begin().await.unwrap();
                enqueue(&source, &mut tx, "a1").await;
                source.ordered("a2").await.unwrap();
                let running = source.next().await;
                tx.commit().await.unwrap();
                assert_eq!(source.move_to(&target).await.jobs, 0);
                source.settle(running, Verdict::Ack).await;
                assert_eq!(source.move_to(&target).await.jobs, 1);
            }

            #[tokio::test]
            #[ignore = "needs a server: `cargo xtask test`"]
            async fn an_open_transaction_does_not_hold_up_a_mover() {
                let (source, target, mut connection) = start().await;
                let mut tx = connection.begin().await.unwrap();
                enqueue(&source, &mut tx, "a1").await;
                for count in SMALL_TABLES {
                    fill_mixed(&source, count).await;
                    assert_eq!(source.move_to(&target).await.jobs, count);
                    target.work_all().await;
                }
                tx.commit().await.unwrap();
                source.move_to(&target).await;
                assert_eq!(target.work_all().await, ["a1"]);
            }

            #[tokio::test]
            #[ignore = "needs a server: `cargo xtask test`"]
            async fn an_open_transaction_does_not_hold_up_a_worker() {
                let (source, _, mut connection) = start().await;
                let mut tx = connection.begin().await.unwrap();
                enqueue(&source, &mut tx, "a1").await;
                for count in SMALL_TABLES {
                    fill_mixed(&source, count).await;
                    settle_in_every_way(&source, count).await;
                    assert_eq!(source.live().await, 0);
                }
            }
        }
    )+};
}

on_databases!(postgres Postgres, mysql MySql);
