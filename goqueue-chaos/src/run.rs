//! A single run.

use std::{
    collections::BTreeSet,
    fmt, fs, io,
    path::{Path, PathBuf},
    time::Duration,
};

use goqueue::{
    BoxError, Config, Queue, QueueName,
    driver::{Inspect, PageRequest},
};
use tokio::{
    task::JoinSet,
    time::{Instant, interval, sleep, sleep_until},
};
use tokio_util::sync::CancellationToken;

use crate::{
    actor::{self, Part, Planted, Role},
    backend, batches,
    check::{Claims, Violation, check},
    faults::{Cast, Fault, Moment, Store, faults},
    ledger::{self, Answer, Event, Ledger, Letter, Line},
    limits,
    scenario::{self, Outcome, Scenario},
    stage::Stage,
    task::{HEADER, LONGEST_HOLD, QUEUES, SCHEDULE, Task},
};

/// How long a run waits for what only a slow machine delays.
pub(crate) const GUARD: Duration = Duration::from_secs(180);

/// The settings of a run.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The backend, one of [`backend::NAMES`].
    pub driver: String,
    /// The seed of the faults and jobs.
    pub seed: u64,
    /// The kind of faults.
    pub scenario: Scenario,
    /// How long work may take to resume on a slow backend or a new primary.
    pub recovery: Duration,
    /// The minimum duration, during which mixed faults are injected.
    pub length: Duration,
    /// After that, the processes continue until the ledgers meet this condition.
    pub is_enough: Option<fn(&[Line]) -> bool>,
    /// The factor for the pauses between faults, compared to a short run.
    pub pace: u32,
    /// The factor for the pauses between jobs.
    pub job_pace: u32,
    /// How long the queues may take to run empty after the last fault.
    pub patience: Duration,
    /// The numbers of producers and workers.
    pub cast: Cast,
    /// A fault of the driver that the checker must detect.
    pub planted: Option<Planted>,
    /// The path of the program `goqueue-chaos`, which the actors run.
    pub program: PathBuf,
    /// The folder for the ledgers of this run. It is emptied first.
    pub folder: PathBuf,
}

/// The result of a run.
#[derive(Debug)]
pub struct Verdict {
    /// The violations of the contract.
    pub violations: Vec<Violation>,
    /// The faults.
    pub faults: Vec<Moment>,
    /// The numbers of jobs, runs and faults.
    pub figures: Figures,
    /// How long all processes took to work on a slow backend or a new primary.
    pub resumed: Option<Duration>,
}

/// The numbers of jobs, runs and faults of a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Figures {
    /// Jobs that were reported as stored.
    pub stored: usize,
    /// Jobs that were reported as duplicates.
    pub duplicates: usize,
    /// Jobs whose `enqueue` call failed.
    pub unknown: usize,
    /// Runs of handlers.
    pub runs: usize,
    /// Runs that lost their lease.
    pub late: usize,
    /// Dead letters.
    pub dead: usize,
    /// Calls to cancel a job.
    pub cancelled: usize,
    /// Pauses of queues.
    pub pauses: usize,
    /// Runs of the schedule.
    pub scheduled: usize,
    /// Batches and workflows.
    pub batches: usize,
    /// Runs under the limit.
    pub limited: usize,
    /// Faults.
    pub faults: usize,
}

impl fmt::Display for Figures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} faults; {} stored, {} duplicates, {} unknown; {} runs, {} leases lost; {} dead; {} cancelled, \
             {} scheduled, {} pauses, {} batches and workflows, {} limited runs",
            self.faults,
            self.stored,
            self.duplicates,
            self.unknown,
            self.runs,
            self.late,
            self.dead,
            self.cancelled,
            self.scheduled,
            self.pauses,
            self.batches,
            self.limited
        )
    }
}

impl Plan {
    /// Reads the ledgers until `find` finds something in them, at most for `limit`.
    pub(crate) async fn wait_for<T>(
        &self,
        limit: Duration,
        find: impl Fn(&[Line]) -> Option<T>,
    ) -> Option<T> {
        let began = Instant::now();
        loop {
            let is_last = began.elapsed() > limit;
            // Reading fails when the last line is incomplete.
            let found = ledger::read(&self.folder)
                .ok()
                .and_then(|lines| find(&lines));
            if found.is_some() || is_last {
                return found;
            }
            sleep(Duration::from_secs(2)).await;
        }
    }

    async fn until_enough(&self) -> Result<(), BoxError> {
        let Some(is_enough) = self.is_enough else {
            return Ok(());
        };
        let enough = self.wait_for(GUARD, |lines| is_enough(lines).then_some(()));
        Ok(enough
            .await
            .ok_or("timed out waiting for the events that the run needs")?)
    }

    /// Returns the configuration of a process. `life` counts its restarts.
    pub(crate) fn part(&self, number: usize, life: u32, config: String) -> Part {
        let (role, name) = if number < self.cast.producers {
            (Role::Producer, "producer")
        } else {
            (Role::Worker, "worker")
        };
        Part {
            role,
            name: format!("{name}-{number}-{life}"),
            config,
            folder: self.folder.clone(),
            seed: self.seed ^ (u64::from(life) << 32) ^ ((number as u64) << 48),
            pace: self.job_pace,
            scenario: self.scenario,
            planted: self.planted,
        }
    }
}

/// Runs the plan.
///
/// # Errors
/// When a server or a process did not start, or when a process failed.
pub async fn run(plan: &Plan) -> Result<Verdict, BoxError> {
    if !plan.scenario.supports(&plan.driver) {
        return Err(format!("driver `{}` does not support this scenario", plan.driver).into());
    }
    let _ = fs::remove_dir_all(&plan.folder);
    fs::create_dir_all(&plan.folder)?;
    let ledger = Ledger::open(&plan.folder, "stage")?;
    let (queue, faults, outcome, _stage) = tokio::select! {
        played = play(plan, &ledger) => played?,
        () = tell(plan) => unreachable!("it never returns"),
    };

    if queue.state_store().is_some() {
        for name in QUEUES {
            patiently(|| queue.resume(name)).await?;
        }
    }
    // One worker runs all jobs that the others left.
    let inspect = queue.inspect()?;
    let worker =
        actor::with_batches(actor::steady(&queue, &ledger, &QUEUES), &queue, true).build()?;
    let handle = worker.handle();
    let worker = tokio::spawn(worker.run());
    run_empty(inspect, plan.patience).await?;
    sleep(LONGEST_HOLD).await;
    use_keys_again(&queue, &ledger, &ledger::read(&plan.folder)?).await?;
    for (queue, live) in run_empty(inspect, plan.patience).await? {
        let queue = queue.to_string();
        ledger.note(Event::Left { queue, live });
    }
    let of_batches = batches::finish(&queue, plan.patience, || ledger::read(&plan.folder)).await?;
    let of_limits = limits::finish(&queue, plan.patience.max(GUARD)).await?;
    handle.shutdown();
    worker.await??;
    for letter in letters(inspect).await? {
        ledger.note(Event::Dead(letter));
    }

    let lines = ledger::read(&plan.folder)?;
    let can = queue.capabilities();
    let claims = Claims {
        stale_settle: can.stale_settle,
        lost_deliveries: can.lost_deliveries,
    };
    Ok(Verdict {
        violations: [
            outcome.violations,
            of_batches,
            of_limits,
            check(&lines, claims),
        ]
        .concat(),
        resumed: outcome.resumed,
        figures: figures(&lines),
        faults,
    })
}

/// Runs all actors until the time is over. Returns a queue that no fault affects, the faults, what a scenario
/// has seen, and the stage, which keeps the server running.
async fn play(
    plan: &Plan,
    ledger: &Ledger,
) -> Result<(Queue, Vec<Moment>, Outcome, Option<Stage>), BoxError> {
    if plan.driver == backend::MEMORY {
        return Ok((
            play_in_this_process(plan).await?,
            Vec::new(),
            Outcome::default(),
            None,
        ));
    }
    let backend = match plan.scenario {
        Scenario::Failover => backend::start_replicated(&plan.driver, plan.seed).await?,
        _ => backend::start(&plan.driver).await?,
    };
    let store = if backend.outlives_kill() {
        Store::OnDisk
    } else {
        Store::InMemory
    };
    let mut stage = Stage::open(plan.clone(), backend, ledger.clone()).await?;
    let until = Instant::now() + plan.length;
    let (faults, outcome) = if plan.scenario == Scenario::Mixed {
        let faults = faults(plan.seed, plan.length, plan.pace, plan.cast, store);
        act(&mut stage, &faults).await?;
        (faults, Outcome::default())
    } else {
        (Vec::new(), scenario::play(plan, &mut stage).await?)
    };
    sleep_until(until).await;
    plan.until_enough().await?;
    stage.dismiss(Role::Producer).await?;
    stage.dismiss(Role::Worker).await?;
    let config = Config::from_toml(&stage.config())?;
    let queue = patiently(|| Queue::connect(&config)).await?;
    Ok((queue, faults, outcome, Some(stage)))
}

/// Runs all actors as tasks of this process, without faults, because the memory driver cannot be shared
/// between processes.
async fn play_in_this_process(plan: &Plan) -> Result<Queue, BoxError> {
    let config = format!("driver = \"memory://chaos-{}\"", plan.seed);
    let queue = Queue::connect(&Config::from_toml(&config)?).await?;
    let (stop, mut actors) = (CancellationToken::new(), JoinSet::new());
    for number in 0..plan.cast.len() {
        actors.spawn(actor::play(
            plan.part(number, 1, config.clone()),
            stop.clone(),
        ));
    }
    sleep(plan.length).await;
    let enough = plan.until_enough().await;
    stop.cancel();
    while let Some(played) = actors.join_next().await {
        played??;
    }
    enough.map(|()| queue)
}

/// Prints a status line every minute.
async fn tell(plan: &Plan) {
    let mut minutes = interval(Duration::from_secs(60));
    for minute in 0u32.. {
        minutes.tick().await;
        // Reading fails when the last line is incomplete, so ignore errors.
        if let (1.., Ok(lines)) = (minute, ledger::read(&plan.folder)) {
            println!(
                "{} seed {}, minute {minute}: {}",
                plan.driver,
                plan.seed,
                figures(&lines)
            );
        }
    }
}

/// Stores one more job for every key that was used. The queues are empty, so every key must be free.
async fn use_keys_again(queue: &Queue, ledger: &Ledger, lines: &[Line]) -> Result<(), BoxError> {
    let keys: BTreeSet<_> = lines
        .iter()
        .filter_map(|line| match &line.event {
            Event::Intent(task) => Some((&task.queue, &task.order, &task.unique)),
            _ => None,
        })
        .collect();
    for (number, (name, order, unique)) in keys.into_iter().enumerate() {
        let task = Task {
            label: format!("last-{number}"),
            queue: name.clone(),
            max_attempts: 1,
            order: order.clone(),
            unique: unique.clone(),
            ..Task::default()
        };
        ledger.note(Event::Intent(task.clone()));
        let label = task.label.clone();
        let enqueued = queue.enqueue(task).queue(name).header(HEADER, name).await?;
        let answer = Answer::Stored(enqueued.id().to_string());
        match unique {
            Some(key) if enqueued.is_duplicate() => ledger.note(Event::Taken {
                queue: name.clone(),
                key: key.clone(),
            }),
            _ => ledger.note(Event::Answer { label, answer }),
        }
    }
    Ok(())
}

/// The start or the end of a fault.
#[derive(Clone, Copy, Debug)]
enum Step {
    Break(Fault),
    Restore(Fault),
}

async fn act(stage: &mut Stage, faults: &[Moment]) -> io::Result<()> {
    let mut steps: Vec<_> = faults
        .iter()
        .flat_map(|moment| {
            let (broken, restored) = (Step::Break(moment.fault), Step::Restore(moment.fault));
            [(moment.from, broken), (moment.to, restored)]
        })
        .collect();
    steps.sort_by_key(|(at, _)| *at);
    let start = Instant::now();
    for (at, step) in steps {
        sleep_until(start + at).await;
        match step {
            Step::Break(fault) => stage.breaks(fault).await?,
            Step::Restore(fault) => stage.restores(fault).await?,
        }
    }
    Ok(())
}

/// Retries a call after transient errors, which may still occur on a busy machine.
pub(crate) async fn patiently<T, F>(ask: impl Fn() -> F) -> goqueue::Result<T>
where
    F: Future<Output = goqueue::Result<T>>,
{
    const TRIES: u32 = 120;
    for _ in 1..TRIES {
        match ask().await {
            Err(error) if error.is_transient() => sleep(Duration::from_millis(500)).await,
            answer => return answer,
        }
    }
    ask().await
}

/// Waits until all queues are empty, at most for `patience`, and returns the number of jobs left.
async fn run_empty(
    inspect: &dyn Inspect,
    patience: Duration,
) -> goqueue::Result<Vec<(QueueName, u64)>> {
    let since = Instant::now();
    loop {
        let mut left = Vec::new();
        for name in QUEUES {
            let name = QueueName::new(name)?;
            let stats = patiently(|| inspect.stats(&name)).await?;
            left.push((name, stats.ready + stats.scheduled + stats.running));
        }
        let is_empty = left.iter().all(|(_, live)| *live == 0);
        if is_empty || since.elapsed() > patience {
            return Ok(left);
        }
        sleep(Duration::from_millis(100)).await;
    }
}

async fn letters(inspect: &dyn Inspect) -> goqueue::Result<Vec<Letter>> {
    let mut letters = Vec::new();
    for name in QUEUES {
        let name = QueueName::new(name)?;
        let mut page = PageRequest::first(100);
        loop {
            let found = patiently(|| inspect.dead_letters(&name, page.clone())).await?;
            letters.extend(found.items.into_iter().map(|letter| Letter {
                id: letter.id.to_string(),
                queue: letter.queue.to_string(),
                reason: letter.reason.to_string(),
                error: letter.error,
                attempts: letter.attempts,
                body: String::from_utf8_lossy(&letter.body).into_owned(),
            }));
            let Some(next) = found.next else { break };
            page = PageRequest {
                after: Some(next),
                ..PageRequest::first(100)
            };
        }
    }
    Ok(letters)
}

/// Counts the events of a run.
#[must_use]
pub fn figures(lines: &[Line]) -> Figures {
    let mut figures = Figures::default();
    for line in lines {
        match &line.event {
            Event::Answer { answer, .. } => match answer {
                Answer::Stored(_) => figures.stored += 1,
                Answer::Duplicate(_) => figures.duplicates += 1,
                Answer::Failed(_) => figures.unknown += 1,
                Answer::RolledBack => {}
            },
            Event::Start { label, .. } => {
                figures.runs += 1;
                figures.scheduled += usize::from(label.starts_with(SCHEDULE));
            }
            Event::Cancelling { .. } => figures.cancelled += 1,
            Event::Batch { .. } => figures.batches += 1,
            Event::LimitedStart => figures.limited += 1,
            Event::Paused { .. } => figures.pauses += 1,
            Event::Settled { outcome, .. } if outcome == "lease_lost" => figures.late += 1,
            Event::Dead(_) => figures.dead += 1,
            Event::Broken { .. } => figures.faults += 1,
            _ => {}
        }
    }
    figures
}

/// Returns the folder for the ledgers of one run, below `root`.
#[must_use]
pub fn folder(root: &Path, driver: &str, seed: u64) -> PathBuf {
    root.join(format!("{driver}-{seed}"))
}
