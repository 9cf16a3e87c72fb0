//! Each two options of a job together, through a retry, a snooze, a dead letter and the retry of
//! that.

use goqueue::{
    Error, JobId, JobStatus, Priority, QueueName, RetryPolicy, Schedule,
    driver::{JobState, PageRequest, Selection},
    finished::FinishedOutcome,
    middleware::{ExpireExt, default_stack},
    queue::Enqueue,
    testing::TestQueue,
};

use super::*;

type Set = fn(Enqueue) -> Enqueue;

const OPTIONS: [(&str, Set); 11] = [
    ("delay", |job| job.delay(HOUR)),
    ("deadline", |job| job.expires_in(DAY)),
    ("timeout", |job| job.timeout(HOUR)),
    ("retry", |job| job.retry(RetryPolicy::constant(HOUR))),
    ("unique", |job| job.unique_by(7)),
    ("unique_for", |job| job.unique_by(7).unique_for(DAY)),
    ("until_started", |job| {
        job.unique_by(7).unique_until_started()
    }),
    ("replace", |job| job.unique_by(7).replace()),
    ("ordering_key", |job| job.ordering_key("account")),
    ("priority", |job| job.priority(Priority::High)),
    ("schedule", |job| job),
];

/// The pairs that contradict each other.
const REFUSED: [[&str; 2]; 5] = [
    ["deadline", "schedule"],
    ["unique_for", "until_started"],
    ["unique_for", "replace"],
    ["until_started", "replace"],
    ["replace", "schedule"],
];

/// One job in a queue of its own.
struct Trial<'a> {
    queue: &'a Queue,
    name: QueueName,
    attempts: Notes<u32>,
}

impl Trial<'_> {
    async fn enqueue(&self, job: Enqueue, is_scheduled: bool) -> goqueue::Result<JobId> {
        let name = self.name.as_str();
        let job = job.queue(name).max_attempts(2);
        if !is_scheduled {
            return Ok(job.await?.id());
        }
        self.queue
            .set_schedule(name, Schedule::cron("0 0 29 2 *"), job)
            .await?;
        self.queue.run_schedule(name).await?;
        loop {
            // This worker only fires the schedule, unless one of another test is first.
            worker(self.queue, &Notes::new(), note_time)
                .queue("unused", 1)
                .build()?
                .drain()
                .await?;
            for state in [JobState::Ready, JobState::Scheduled] {
                if let Some(job) = self
                    .queue
                    .inspect()?
                    .peek(&self.name, state, PageRequest::first(1))
                    .await?
                    .items
                    .pop()
                {
                    self.queue.delete_schedule(name).await?;
                    return Ok(job.id);
                }
            }
        }
    }

    /// Runs the job until it has left its queue, without waiting for its delays.
    async fn run(&self, id: JobId) -> JobStatus {
        let job = self.queue.job(self.name.as_str(), id);
        for _ in 0..3 {
            self.queue
                .inspect()
                .unwrap()
                .run_now(&self.name, &[id])
                .await
                .unwrap();
            let worker = worker(
                self.queue,
                &self.attempts,
                async |cx, attempts| match attempts.add(cx.attempt()) {
                    1 | 3 => Err("a bug".into()),
                    2 => Err(JobError::snooze(HOUR)),
                    _ => Ok(()),
                },
            );
            default_stack(worker.queue(self.name.as_str(), 1))
                .build()
                .unwrap()
                .drain()
                .await
                .unwrap();
            let status = job.status().await.unwrap();
            if status.has_ended() {
                return status;
            }
        }
        JobStatus::Waiting
    }
}

/// With `clock`, two days pass before the dead letter is retried.
async fn try_all_pairs(driver: &str, queue: &Queue, clock: Option<&TestQueue>) {
    let mut config = queue.config().clone();
    config.finished.keep = Some(DAY);
    let queue = &queue.with_config(config);
    for (at, (first, set_first)) in OPTIONS.into_iter().enumerate() {
        for (second, set_second) in OPTIONS.into_iter().skip(at + 1) {
            let pair = [first, second];
            let case = format!("{pair:?} on {driver}");
            let trial = Trial {
                queue,
                name: QueueName::new(crate::support::unique()).unwrap(),
                attempts: Notes::new(),
            };
            let enqueue = trial.enqueue(
                set_second(set_first(queue.enqueue(Plain))),
                second == "schedule",
            );
            let enqueued = tokio::time::timeout(5 * MINUTE, enqueue).await.unwrap();
            assert_eq!(
                enqueued.is_err(),
                REFUSED.contains(&pair),
                "{case}: {enqueued:?}"
            );
            let Ok(id) = enqueued else { continue };
            assert_eq!(trial.run(id).await.to_string(), "dead: a bug", "{case}");
            clock.inspect(|test| test.advance(2 * DAY));
            let retried = queue
                .inspect()
                .unwrap()
                .requeue_dead(&trial.name, Selection::All)
                .await;
            let status = trial.run(id).await;
            if clock.is_some() && pair.contains(&"deadline") {
                assert!(matches!(retried, Err(Error::Expired(_))), "{case}");
                assert_eq!(status.to_string(), "dead: a bug", "{case}");
                continue;
            }
            assert_eq!(
                (retried.unwrap(), trial.attempts.all()),
                (1, vec![1, 2, 2, 1]),
                "{case}"
            );
            let done = queue
                .finished()
                .id(id)
                .outcome(FinishedOutcome::Succeeded)
                .await
                .unwrap();
            assert_eq!(done.items.len(), 1, "{case}");
        }
    }
}

#[tokio::test]
async fn no_job_disappears_if_its_dead_letter_is_retried_days_later() {
    let test = TestQueue::new();
    try_all_pairs("memory", test.queue(), Some(&test)).await;
}

/// SQS refuses half of the options, and cannot run a job early.
#[tokio::test]
#[ignore = "needs a server: `cargo xtask test`"]
async fn no_job_disappears_on_any_backend() {
    let drivers = crate::retry_trace::drivers().await;
    let drivers = drivers
        .iter()
        .filter(|(driver, _)| !driver.starts_with("sqs"));
    futures_util::future::join_all(
        drivers.map(|(driver, queue)| try_all_pairs(driver, queue, None)),
    )
    .await;
}
