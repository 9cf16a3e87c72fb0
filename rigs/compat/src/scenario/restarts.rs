//! A job that has started afresh, steps that have failed or were given up, and a step between two
//! of its attempts. It also stores moved and extra jobs, and the state of a consumer of the log.
//!
//! As in [`suspended`](super::suspended), the jobs are stored both as they are and encrypted.

use std::{
    future::{pending, ready},
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use futures_util::FutureExt;
use goqueue::{JobErrorKind, JobId, QueueName, prelude::*, wait::StepState};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::{
    Output, Result, config, consumed_log,
    journals::can_look_up,
    moved_and_extra,
    suspended::{Side, WEEKS, work},
    until,
};

const MOMENT: Duration = Duration::from_millis(10);
const SECOND: Duration = Duration::from_secs(1);

/// Stores them in an empty backend.
///
/// # Errors
/// If a call fails.
///
/// # Panics
/// If the jobs do not reach these states.
pub async fn write(settings: &str) -> Result {
    let [plain, encrypted] = Side::connect(settings, "writer").await?;
    let write = async |side: &Side| {
        tokio::try_join!(
            Box::pin(write_rounds(side)),
            Box::pin(write_payment(side)),
            Box::pin(write_retry(side)),
            Box::pin(moved_and_extra::write(side))
        )
    };
    tokio::try_join!(write(&plain), write(&encrypted))?;
    if plain.queue.capabilities().driver == "mysql" {
        consumed_log::write(&config(settings)?).await?;
    }
    Ok(plain.queue.close().await?)
}

/// Finishes what [`write()`] has stored, up to five days later.
///
/// # Errors
/// If a call fails.
///
/// # Panics
/// If anything is missing, runs twice, or has another result than in the writer's run.
pub async fn read(settings: &str) -> Result {
    let [plain, encrypted] = Side::connect(settings, "reader").await?;
    let read = async |side: &Side| {
        tokio::try_join!(
            Box::pin(read_rounds(side)),
            Box::pin(read_payment(side)),
            Box::pin(read_retry(side)),
            Box::pin(moved_and_extra::read(side))
        )
    };
    tokio::try_join!(read(&plain), read(&encrypted))?;
    if plain.queue.capabilities().driver == "mysql" {
        consumed_log::read(&config(settings)?).await?;
    }
    Ok(plain.queue.close().await?)
}

/// The effects of the handlers of one worker or consumer, in their order.
#[derive(Clone, Default)]
pub(super) struct Effects(Arc<Mutex<Vec<String>>>);

impl Effects {
    pub(super) fn add(&self, effect: &str) {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.push(effect.into());
    }

    pub(super) fn has(&self, effect: &str) -> bool {
        self.all().iter().any(|one| one == effect)
    }

    pub(super) fn all(&self) -> Vec<String> {
        let all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.clone()
    }
}

/// Enqueues a job, and runs it until it has had these effects and is in a wait whose name begins
/// with `wait`.
pub(super) async fn start(
    side: &Side,
    name: &str,
    job: impl Job,
    expected: &[&str],
    wait: &str,
) -> Result<JobId> {
    let (name, effects) = (side.name(name), Effects::default());
    let id = side.queue.enqueue(job).queue(&name).tag(&name).await?.id();
    let is_waiting = || async {
        let has_effects = effects.all().len() >= expected.len();
        let mut steps = side.queue.steps(id).await?;
        steps.retain(|step| matches!(step.state, StepState::Waiting));
        if !has_effects || !steps.iter().any(|step| step.name.starts_with(wait)) {
            return Ok(false);
        }

        // The wait is stored before the job is released, which a worker that stops may give up.
        let stats = side.queue.inspect()?.stats(&QueueName::new(&name)?).await?;
        Ok(stats.running == 0 || !can_look_up(side))
    };
    let worker = side.worker(&name).state(effects.clone());
    work(worker, until(&format!("a wait in `{name}`"), is_waiting)).await?;
    assert_eq!(effects.all(), expected, "{name}");
    Ok(id)
}

/// Runs the job that [`start`] has left. Checks its further effects, and its last payload and
/// output.
async fn finish(side: &Side, name: &str, expected: &[&str], result: (&str, &str)) -> Result {
    let (name, effects) = (side.name(name), Effects::default());
    let worker = side.worker(&name).state(effects.clone());
    side.finish(worker, &name, 1).await?;
    let results = Vec::from_iter(side.results(&name).await?);
    assert_eq!(results, [(result.0.into(), result.1.into())], "{name}");
    assert_eq!(effects.all(), expected, "{name}");
    Ok(())
}

/// Receives one message in each of three rounds, and starts afresh between them. Its payload has
/// the earlier messages.
#[derive(Serialize, Deserialize, Job)]
#[job(name = "compat.rounds", output = String)]
struct Rounds(String);

impl OutputHandler for Rounds {
    async fn run(self, cx: JobContext) -> Output<String> {
        let (side, effects) = (cx.state::<Side>()?, cx.state::<Effects>()?);
        let round = self.0.len();
        let bill = || async {
            effects.add(&format!("bill {round}"));
            Err::<(), _>(JobError::permanent("declined"))
        };
        // The failure gives each round a history of its own.
        let _ = cx.step_with("bill").run(bill).await;
        let remind = || async {
            effects.add(&format!("remind {round}"));
            JobResult::Ok(())
        };
        cx.step("remind", remind).await?;
        let letter = cx.receive::<String>(&side.name("letters"), WEEKS).await?;
        let letters = self.0 + &letter.unwrap_or_default();
        match round {
            0 | 1 => cx.restart(Self(letters)),
            _ => Ok(letters),
        }
    }
}

async fn write_rounds(side: &Side) -> Result {
    side.queue.send(side.name("letters"), "a").await?;
    let effects = ["bill 0", "remind 0", "bill 1", "remind 1"];
    start(side, "rounds", Rounds(String::new()), &effects, "message:").await?;
    Ok(())
}

async fn read_rounds(side: &Side) -> Result {
    for letter in ["b", "c"] {
        side.queue.send(side.name("letters"), letter).await?;
    }
    finish(side, "rounds", &["bill 2", "remind 2"], ("ab", "abc")).await
}

/// Tries five banks, and waits for a signal. Only the last bank works for the writer, and all would
/// work for the reader.
#[derive(Serialize, Deserialize, Job)]
#[job(name = "compat.payment", output = String)]
struct Payment(String);

impl OutputHandler for Payment {
    async fn run(self, cx: JobContext) -> Output<String> {
        let (side, effects) = (cx.state::<Side>()?, cx.state::<Effects>()?);
        let charge = |bank: &'static str| {
            effects.add(bank);
            async move {
                match (side.role, bank) {
                    ("writer", "failing") => Err(JobError::from("declined")),
                    ("writer", "slow" | "dropped" | "outrun") => pending().await,
                    (role, _) => Ok(role.to_owned()),
                }
            }
        };
        let failing = cx.step_with("failing").attempts(2);
        let failing = failing.retry(RetryPolicy::constant(MOMENT));
        let failing = failing.run(|| charge("failing")).await;
        let slow = cx.step_with("slow").timeout(MOMENT);
        let slow = slow.run(|| charge("slow")).await;
        // However slow the writer is, it only gives up a step that is running.
        let running = |bank: &'static str| async move {
            while side.role == "writer" && !effects.has(bank) {
                sleep(MOMENT).await;
            }
        };
        let dropped = tokio::select! {
            biased;
            result = cx.step("dropped", || charge("dropped")) => result?,
            () = running("dropped").then(|()| sleep(SECOND)) => "given up".into(),
        };
        let outrun = tokio::select! {
            biased;
            result = cx.step("outrun", || charge("outrun")) => result?,
            result = running("outrun").then(|()| cx.sleep("limit", SECOND)) => result.map(|()| "given up".into())?,
        };
        let working = cx.step("working", || charge("working")).await?;
        cx.wait_for::<()>(&side.name("paid"), WEEKS).await?;
        let [failing, slow] =
            [failing, slow].map(|result| result.unwrap_or_else(|error| error.to_string()));
        Ok([failing, slow, dropped, outrun, working].join(", "))
    }
}

async fn write_payment(side: &Side) -> Result {
    let effects = ["failing", "failing", "slow", "dropped", "outrun", "working"];
    start(
        side,
        "payment",
        Payment("order".into()),
        &effects,
        "signal:",
    )
    .await?;
    Ok(())
}

async fn read_payment(side: &Side) -> Result {
    side.queue.signal(side.name("paid"), ()).await?;
    let output = "declined, step `slow` timed out after 10ms, given up, given up, writer";
    finish(side, "payment", &[], ("order", output)).await
}

/// Has a step that fails twice: once for the writer, and once for the reader.
#[derive(Serialize, Deserialize, Job)]
#[job(name = "compat.retry", output = String)]
struct Retry(String);

impl OutputHandler for Retry {
    async fn run(self, cx: JobContext) -> Output<String> {
        let (side, effects) = (cx.state::<Side>()?, cx.state::<Effects>()?);
        let call = || {
            effects.add("call");
            // The writer stops during this pause.
            ready(JobResult::Err(JobError::retry_in(SECOND * 15, side.role)))
        };
        let result = cx.step_with("call").attempts(2).run(call).await;
        match result {
            Err(error) if error.kind() == JobErrorKind::Permanent => Ok(error.to_string()),
            other => other.map(|()| "succeeded".into()),
        }
    }
}

async fn write_retry(side: &Side) -> Result {
    start(side, "retry", Retry("order".into()), &["call"], "retry:").await?;
    Ok(())
}

async fn read_retry(side: &Side) -> Result {
    finish(side, "retry", &["call"], ("order", "reader")).await
}
