//! `once_in` where the jobs or the state are not in the application's database.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use goqueue::prelude::*;
use goqueue_postgres::sqlx::{Connection, PgConnection};
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;

use crate::support::{patient, sqs, unique, url};

type Answers = mpsc::UnboundedSender<Result<bool, String>>;

/// Asks in three transactions, and rolls the first one back.
#[derive(Serialize, Deserialize, Job)]
#[job(name = "once.debit", register = false)]
struct Debit;

impl Handler for Debit {
    async fn handle(self, cx: JobContext) -> JobResult {
        let mut db = PgConnection::connect(&url("GOQUEUE_TEST_POSTGRES_URL")).await?;
        for commits in [false, true, true] {
            let mut tx = db.begin().await?;
            let answer = cx.once_in(&mut tx, "debit").await;
            cx.state::<Answers>()?
                .send(answer.map_err(|error| error.to_string()))?;
            if commits {
                tx.commit().await?;
            }
        }
        Ok(())
    }
}

async fn answers(jobs: &str, state: Option<&str>) -> Vec<Result<bool, String>> {
    let setting = state.map(|state| format!("state.url = '{state}'"));
    let config = patient(jobs, &setting.unwrap_or_default());
    let (queue, name) = (Queue::connect(&config).await.unwrap(), unique());
    queue.enqueue(Debit).queue(&name).await.unwrap();
    let (sender, mut answers) = mpsc::unbounded_channel();
    let worker = Worker::builder(&queue)
        .only_registered()
        .register::<Debit>();
    let worker = worker.queue(&name, 1).state::<Answers>(sender).build();
    worker.unwrap().drain().await.unwrap();
    std::iter::from_fn(|| answers.try_recv().ok()).collect()
}

#[tokio::test]
#[ignore = "needs a server: `cargo xtask test`"]
async fn the_database_is_that_of_the_jobs_or_of_the_state() {
    let (postgres, redis) = (
        url("GOQUEUE_TEST_POSTGRES_URL"),
        url("GOQUEUE_TEST_REDIS_URL"),
    );
    let sqs = sqs(&unique()[8..], false);
    for (jobs, state) in [(&redis, &postgres), (&sqs, &postgres), (&postgres, &redis)] {
        let repeated = "`once_in` was called twice with the name `debit`";
        assert_eq!(
            answers(jobs, Some(state)).await,
            [Ok(true), Ok(true), Err(repeated.into())]
        );
    }
}

#[tokio::test]
#[ignore = "needs a server: `cargo xtask test`"]
async fn any_other_queue_refuses_by_name() {
    let (redis, mysql) = (url("GOQUEUE_TEST_REDIS_URL"), url("GOQUEUE_TEST_MYSQL_URL"));
    let sqs = sqs(&unique()[8..], false);
    for (jobs, state) in [(&*redis, None), (&*sqs, None), ("memory://", Some(&*mysql))] {
        let error = answers(jobs, state).await.remove(0).unwrap_err();
        assert!(
            error.contains("does not support once_in with this transaction"),
            "{error}"
        );
    }
}

/// Asks in two tries of a step, in each of its three lives.
#[derive(Serialize, Deserialize, Job)]
#[job(name = "once.monthly", register = false)]
struct Monthly(u32);

impl Handler for Monthly {
    async fn handle(self, cx: JobContext) -> JobResult {
        let mut db = PgConnection::connect(&url("GOQUEUE_TEST_POSTGRES_URL")).await?;
        let mut debit = async || {
            let mut tx = db.begin().await?;
            let is_first = cx.once_in(&mut tx, "debit").await?;
            cx.state::<Answers>()?.send(Ok(is_first))?;
            tx.commit().await?;
            if is_first {
                Err("it fails after the commit".into())
            } else {
                JobResult::Ok(())
            }
        };
        let _ = cx.step("debit", || debit()).await;
        cx.step("debit", || debit()).await?;

        match self.0 {
            3 => Ok(()),
            month => cx.restart_with(Self(month + 1)),
        }
    }
}

#[tokio::test]
#[ignore = "needs a server: `cargo xtask test`"]
async fn a_job_that_starts_afresh_has_its_effect_once_more() {
    let config = patient(&url("GOQUEUE_TEST_POSTGRES_URL"), "");
    let (queue, name) = (Queue::connect(&config).await.unwrap(), unique());
    queue.enqueue(Monthly(1)).queue(&name).await.unwrap();
    let (sender, mut answers) = mpsc::unbounded_channel();
    let worker = Worker::builder(&queue).only_registered();
    let worker = worker.register::<Monthly>().queue(&name, 1);
    let worker = worker.state::<Answers>(sender).build().unwrap();
    worker.drain().await.unwrap();
    let answers = Vec::from_iter(std::iter::from_fn(|| answers.try_recv().ok()).flatten());
    assert_eq!(answers, [true, false].repeat(3));
}

/// Credits in two steps with one name, and a later run skips the first. With `true`, it only has the
/// second step, as after a deploy that has renamed the first.
#[derive(Serialize, Deserialize, Job)]
#[job(name = "once.credits", register = false)]
struct Credits(bool);

impl Handler for Credits {
    async fn handle(self, cx: JobContext) -> JobResult {
        let credit = || async {
            let mut db = PgConnection::connect(&url("GOQUEUE_TEST_POSTGRES_URL")).await?;
            let mut tx = db.begin().await?;
            let answer = cx.once_in(&mut tx, "credit").await;
            let answer = answer.map_err(|error| error.to_string());
            cx.state::<Answers>()?.send(answer)?;
            JobResult::Ok(tx.commit().await?)
        };

        if cx.attempt() == 1 || !self.0 {
            cx.step("january", credit).await?;
        }
        if cx.attempt() == 1 {
            return Err(JobError::retry_in(std::time::Duration::ZERO, "once more"));
        }
        cx.step("february", credit).await
    }
}

#[tokio::test]
#[ignore = "needs a server: `cargo xtask test`"]
async fn a_later_step_cannot_use_the_name_again_but_a_renamed_one_finds_its_receipt() {
    let repeated = "`once_in` was called twice with the name `credit`";
    for (is_renamed, second) in [(false, Err(repeated.into())), (true, Ok(false))] {
        let config = patient(&url("GOQUEUE_TEST_POSTGRES_URL"), "");
        let (queue, name) = (Queue::connect(&config).await.unwrap(), unique());
        queue
            .enqueue(Credits(is_renamed))
            .queue(&name)
            .await
            .unwrap();

        let (sender, mut answers) = mpsc::unbounded_channel();
        let worker = Worker::builder(&queue).only_registered();
        let worker = worker.register::<Credits>().queue(&name, 1);
        let worker = worker.state::<Answers>(sender).build().unwrap();
        let check = async {
            assert_eq!(answers.recv().await, Some(Ok(true)));
            assert_eq!(answers.recv().await, Some(second));
        };
        worker.run_until(check).await.unwrap();
    }
}
