//! Runs with one long fault of the whole backend, during which work must continue.
//!
//! Their processes keep one worker and its connections throughout, with the default timeouts. A process that
//! started again would hide that the former one was stuck.

use std::{
    collections::{HashMap, HashSet},
    time::Duration,
};

use clap::ValueEnum;
use goqueue::{BoxError, Config, Queue};
use serde::{Deserialize, Serialize};

use crate::{
    check::Violation,
    faults::Fault,
    ledger::{Answer, Event, Line, micros, now},
    run::{GUARD, Plan, patiently},
    stage::Stage,
    task::QUEUES,
};

/// The delay of each reply of a slow backend, in milliseconds: longer than the interval at which workers
/// read pauses.
const SLOW: u64 = 1_100;
/// How long no job must start for a pause to count as noticed.
const QUIET: Duration = Duration::from_secs(6);

/// The kind of faults of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ValueEnum)]
pub enum Scenario {
    /// Many short faults of processes, connections and the server
    Mixed,
    /// Every reply takes 1.1 s; jobs must run, and a pause must stop them
    Slow,
    /// The primary goes silent and a replica takes over: Redis Cluster, or PostgreSQL with a standby
    Failover,
}

impl Scenario {
    /// Returns whether it can run on a backend.
    #[must_use]
    pub fn supports(self, driver: &str) -> bool {
        match self {
            Self::Mixed => true,
            Self::Slow => !["memory", "sqlite"].contains(&driver),
            Self::Failover => ["redis", "postgres"].contains(&driver),
        }
    }
}

/// What a scenario has seen.
#[derive(Debug, Default)]
pub(crate) struct Outcome {
    pub(crate) resumed: Option<Duration>,
    pub(crate) violations: Vec<Violation>,
}

/// Injects the fault of a slow backend or a failover, and waits until all processes work again.
pub(crate) async fn play(plan: &Plan, stage: &mut Stage) -> Result<Outcome, BoxError> {
    let working = plan.wait_for(GUARD, |lines| all_worked(lines, 0, plan));
    working
        .await
        .ok_or("the processes do not work, before any fault")?;
    let moment = fastrand::Rng::with_seed(plan.seed).u64(0..3_000);
    tokio::time::sleep(Duration::from_millis(moment)).await;
    if plan.scenario == Scenario::Failover {
        stage.fail_over().await?;
        return Ok(resumes(plan).await);
    }

    let faults = (0..plan.cast.len()).map(|who| Fault::Slow(who, SLOW));
    for fault in faults.clone() {
        stage.breaks(fault).await?;
    }
    let mut outcome = resumes(plan).await;
    outcome.violations.extend(pauses(plan, stage).await?);
    for fault in faults {
        stage.restores(fault).await?;
    }
    Ok(outcome)
}

async fn resumes(plan: &Plan) -> Outcome {
    let (since, limit) = (now(), plan.recovery);
    let worked = plan.wait_for(limit, |lines| all_worked(lines, since, plan));
    let resumed = worked.await.map(|at| Duration::from_micros(at - since));
    let late = resumed
        .is_none_or(|resumed| resumed > limit)
        .then(|| Violation {
            clause: "C14",
            text: format!("not all processes and queues worked within {limit:?}"),
        });
    Outcome {
        resumed,
        violations: late.into_iter().collect(),
    }
}

/// Checks that workers notice a pause of all queues, however late.
async fn pauses(plan: &Plan, stage: &mut Stage) -> Result<Option<Violation>, BoxError> {
    let config = Config::from_toml(&stage.config())?;
    let queue = patiently(|| Queue::connect(&config)).await?;
    if queue.state_store().is_none() {
        return Ok(None);
    }
    for name in QUEUES {
        patiently(|| queue.pause(name).into_future()).await?;
    }
    let (since, limit) = (now(), plan.recovery);
    let is_quiet = |lines: &[Line]| {
        let start = lines
            .iter()
            .rfind(|line| matches!(line.event, Event::Start { .. }))?;
        (lines.last()?.at > start.at.max(since) + micros(QUIET)).then_some(())
    };
    let noticed = plan.wait_for(limit + QUIET, is_quiet).await;
    for name in QUEUES {
        patiently(|| queue.resume(name)).await?;
    }
    Ok(noticed.is_none().then(|| Violation {
        clause: "C18",
        text: format!("jobs still start {limit:?} after their queue was paused"),
    }))
}

/// Returns the time by which each producer had stored a job in each queue, and each worker had finished
/// one of each queue. Only calls and runs that began after `since` count.
fn all_worked(lines: &[Line], since: u64, plan: &Plan) -> Option<u64> {
    let (mut jobs, mut runs, mut worked) = (HashMap::new(), HashMap::new(), HashSet::new());
    for Line { at, who, event } in lines {
        match event {
            Event::Intent(task) => {
                jobs.insert(&task.label, (*at, &task.queue));
            }
            Event::Answer {
                label,
                answer: Answer::Stored(_),
            } => {
                let job = jobs.get(label).filter(|(asked, _)| *asked > since);
                worked.extend(job.map(|(_, queue)| (who, *queue)));
            }
            Event::Start { label, id, .. } if *at > since => {
                runs.extend(jobs.get(label).map(|(_, queue)| ((who, id), *queue)));
            }
            Event::Settled { id, outcome, .. } if outcome != "lease_lost" => {
                worked.extend(runs.get(&(who, id)).map(|queue| (who, *queue)));
            }
            _ => {}
        }
        if worked.len() == plan.cast.len() * QUEUES.len() {
            return Some(*at);
        }
    }
    None
}
