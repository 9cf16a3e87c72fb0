//! Jobs in every state, with both kinds of keys.

use std::time::Duration;

use goqueue::{
    QueueName, WorkerBuilder,
    dead_letter::DeadReason,
    driver::{PageRequest, QueueShare, ReserveRequest, Reserved, Selection, Settlement, Verdict},
    prelude::*,
    select::State,
};
use serde::{Deserialize, Serialize};
use tokio::{
    sync::mpsc,
    time::{Instant, sleep},
};

use super::{DECADES, PATIENCE, Result};

const QUEUE: &str = "mail";
const SECOND: Duration = Duration::from_secs(1);

#[derive(Serialize, Deserialize, Job)]
#[job(name = "compat.step", queue = "mail")]
pub(super) struct Step {
    name: String,
}

pub(super) fn step(name: &str) -> Step {
    Step { name: name.into() }
}

/// The name of a job that ran, and its attempt.
type Run = (String, u32);

impl Handler for Step {
    async fn handle(self, cx: JobContext) -> JobResult {
        cx.state::<mpsc::UnboundedSender<Run>>()?
            .send((self.name, cx.attempt()))?;
        Ok(())
    }
}

pub(super) fn worker(queue: &Queue, name: &str) -> WorkerBuilder {
    Worker::builder(queue).queue(name, 1).concurrency(1)
}

/// Drains a queue until at least `count` jobs have run.
pub(super) async fn run(queue: &Queue, name: &str, count: usize) -> Result<Vec<Run>> {
    let (sender, mut receiver) = mpsc::unbounded_channel::<Run>();
    let (mut runs, since) = (Vec::new(), Instant::now());
    loop {
        worker(queue, name)
            .state(sender.clone())
            .build()?
            .drain()
            .await?;
        runs.extend(std::iter::from_fn(|| receiver.try_recv().ok()));
        if runs.len() >= count {
            return Ok(runs);
        }
        assert!(
            since.elapsed() < PATIENCE,
            "expected {count} runs, got {runs:?}"
        );
        sleep(SECOND / 4).await;
    }
}

async fn reserve(queue: &Queue, lease: Duration) -> Result<Reserved> {
    reserve_from(queue, QUEUE, lease).await
}

/// Takes a job as a worker would.
pub(super) async fn reserve_from(queue: &Queue, name: &str, lease: Duration) -> Result<Reserved> {
    let queues = vec![QueueShare {
        queue: QueueName::new(name)?,
        share: 1,
    }];
    let request = ReserveRequest {
        wait: PATIENCE,
        ..ReserveRequest::new(queues, 1, lease)
    };
    Ok(queue
        .driver()
        .reserve(request)
        .await?
        .pop()
        .ok_or("no job to reserve")?)
}

async fn settle(queue: &Queue, job: Reserved, verdict: Verdict) -> Result {
    let lease = job.lease;
    queue
        .driver()
        .settle(vec![Settlement { lease, verdict }])
        .await?;
    Ok(())
}

/// On SQS, attempts and unique keys are state of the service, and not in a fixture.
pub(super) fn is_sqs(queue: &Queue) -> bool {
    queue.capabilities().driver == "sqs"
}

pub(super) async fn write(queue: &Queue) -> Result {
    let ordered = |name: &str, key: &str| {
        let job = queue.enqueue(step(name));
        if queue.capabilities().ordering {
            job.ordering_key(key)
        } else {
            job
        }
    };
    queue.enqueue(step("dead")).await?;
    let dead = Verdict::Dead {
        reason: DeadReason::Permanent,
        error: "no such user".into(),
    };
    settle(queue, reserve(queue, PATIENCE).await?, dead).await?;
    if !is_sqs(queue) {
        queue
            .enqueue(step("done"))
            .unique_key("held")
            .unique_for(DECADES)
            .await?;
        settle(queue, reserve(queue, PATIENCE).await?, Verdict::Ack).await?;
    }
    ordered("retrying 1", "a").await?;
    let retrying = reserve(queue, PATIENCE).await?;
    ordered("running 1", "b").await?;
    reserve(queue, SECOND * 2).await?;
    let retry = Verdict::Retry {
        delay: SECOND,
        error: "timed out".into(),
    };
    settle(queue, retrying, retry).await?;
    queue.enqueue(step("ready 1")).await?;
    for n in 2..=3 {
        queue.enqueue(step(&format!("ready {n}"))).await?;
        ordered(&format!("retrying {n}"), "a").await?;
        ordered(&format!("running {n}"), "b").await?;
    }
    queue.enqueue(step("delayed 1")).delay(SECOND).await?;
    let later = queue.enqueue(step("later")).delay(DECADES);
    if is_sqs(queue) {
        later
    } else {
        later.unique_key("live")
    }
    .await?;
    Ok(())
}

pub(super) async fn read(queue: &Queue) -> Result {
    let (name, inspect) = (QueueName::new(QUEUE)?, queue.inspect()?);
    if !is_sqs(queue) {
        for key in ["held", "live"] {
            let again = queue.enqueue(step("duplicate")).unique_key(key).await?;
            assert!(again.is_duplicate(), "the unique key `{key}` is free");
        }
        let stats = inspect.stats(&name).await?;
        let live = stats.ready + stats.scheduled + stats.running;
        assert_eq!((live, stats.dead), (11, 1), "live jobs and dead letters");
    }
    assert!(inspect.queues().await?.contains(&name));

    let runs = run(queue, QUEUE, 10).await?;
    assert_eq!(runs.len(), 10, "{runs:?}");
    for (kind, count, has_key) in [
        ("ready", 3, false),
        ("delayed", 1, false),
        ("retrying", 3, true),
        ("running", 3, true),
    ] {
        let names = runs.iter().map(|run| run.0.clone());
        let mut names: Vec<_> = names.filter(|name| name.starts_with(kind)).collect();
        if is_sqs(queue) && !(has_key && queue.capabilities().ordering) {
            names.sort();
        }
        assert_eq!(
            names,
            Vec::from_iter((1..=count).map(|n| format!("{kind} {n}")))
        );
    }
    if !is_sqs(queue) {
        for (name, attempt) in &runs {
            let has_run = name == "retrying 1" || name == "running 1";
            assert_eq!(*attempt, 1 + u32::from(has_run), "the attempt of `{name}`");
        }
        let later = queue.jobs().queue(QUEUE).state(State::Scheduled);
        let later = later.page(PageRequest::first(9)).await?.items;
        let later = Vec::from_iter(later.iter().filter_map(|job| job.live()));
        assert!(
            matches!(&later[..], [job] if job.due_in > PATIENCE),
            "{later:?}"
        );
    }

    let dead = inspect
        .dead_letters(&name, PageRequest::first(9))
        .await?
        .items;
    let dead: Vec<_> = dead
        .iter()
        .map(|dead| (dead.reason, &*dead.error, dead.attempts))
        .collect();
    assert_eq!(dead, [(DeadReason::Permanent, "no such user", 1)]);
    assert_eq!(inspect.requeue_dead(&name, Selection::All).await?, 1);
    assert_eq!(run(queue, QUEUE, 1).await?, [("dead".into(), 1)]);
    let stats = inspect.stats(&name).await?;
    assert_eq!(
        stats.ready + stats.scheduled + stats.running,
        1,
        "only `later` is left"
    );
    Ok(())
}
