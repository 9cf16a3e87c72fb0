//! Runs a generated handler as a job, and gives it the events of its script. `mod.rs` defines the
//! terms.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use goqueue_core::{
    Handler, Job, JobContext, JobError, JobId, JobMetrics, JobOutcome, JobResult, Queue,
    RetryPolicy,
};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::{
    sync::watch,
    time::{Instant, sleep, sleep_until, timeout},
};

use super::{
    effects::Effects,
    handler::{Leaf, Outcome},
    reference::{Event, Script},
    run::Run,
};
use crate::tools::QUEUE;

/// The time between two events on a virtual clock. A job can lose its worker and repeat its timers
/// in between.
pub(super) const GAP: Duration = Duration::from_secs(120);
/// The minimum time between two events on a real clock. The time at which a child ends is accurate
/// to half of this interval.
const APART: Duration = Duration::from_millis(100);
pub(super) const SHORT: Duration = Duration::from_millis(30);
pub(super) const NEVER: Duration = Duration::from_secs(24 * 3600);
/// A part of the error of a run that cannot follow its history.
const STOP: &str = "cannot repeat";

/// Tells the workers of a test apart.
#[derive(Clone, Copy)]
pub(super) struct WorkerNumber(pub(super) usize);

/// How a script has ended without a fault.
#[derive(PartialEq)]
pub(super) enum End {
    Agreed,
    /// The job is a dead letter, and has had no effect that the reference lacks.
    Stopped,
}

#[derive(Serialize, Deserialize)]
pub(super) enum Generated {
    Parent(u64),
    Child {
        seed: u64,
        path: String,
        fails: bool,
    },
}

impl Job for Generated {
    const NAME: &'static str = "conformance.generated";
    const QUEUE: &'static str = QUEUE;
}

#[derive(Clone)]
pub(super) struct Stages(pub(super) Arc<BTreeMap<u64, Stage>>);

/// One script, and the state of its execution on goqueue.
pub(super) struct Stage {
    pub(super) seed: u64,
    pub(super) script: Script,
    /// When the script begins, if the clock is virtual.
    start: Option<Instant>,
    /// Whether workers snooze the job instead of running it, so that several events arrive between
    /// two runs. Such a period is an *absence*.
    is_away: AtomicBool,
    facts: watch::Sender<BTreeSet<String>>,
    pub(super) effects: Mutex<Effects>,
    id: OnceLock<JobId>,
    is_reversed: AtomicBool,
    children: Mutex<BTreeMap<JobId, String>>,
    outcomes: Mutex<Vec<Outcome>>,
}

impl Stages {
    /// Returns for how long to put a job back, if no worker is to take it now.
    pub(super) fn absence(&self, cx: &JobContext) -> Option<Duration> {
        let Ok(Generated::Parent(seed)) = serde_json::from_str(cx.payload().get()) else {
            return None;
        };
        let stage = Some(&self.0[&seed]).filter(|stage| stage.is_away.load(Relaxed))?;
        let Some(start) = stage.start else {
            return Some(Duration::from_secs(1));
        };

        // An absence ends just after an event, so the job need not wake between events.
        let since_end = (start.elapsed() + GAP - APART * 2).as_millis() % GAP.as_millis();
        Some(GAP - Duration::from_millis(since_end as u64))
    }

    pub(super) fn note_end_of_worker(&self, worker: usize) {
        for stage in self.0.values() {
            stage.effects.lock().note_end_of_worker(worker);
        }
    }

    pub(super) fn note_end(&self, run: &JobMetrics, worker: usize) {
        for stage in self.0.values() {
            let is_parent = stage.id.get() == Some(&run.id);
            let is_stop = run.error.as_ref().is_some_and(|text| text.contains(STOP));

            match run.outcome {
                JobOutcome::Snoozed(time) if is_parent && !time.is_zero() => {
                    stage.effects.lock().note_suspension(worker);
                }
                JobOutcome::Dead(_) if is_parent && is_stop => stage.note("stopped".into()),
                JobOutcome::Succeeded | JobOutcome::Dead(_) => {
                    if let Some(path) = stage.children.lock().get(&run.id) {
                        stage.note(format!("settled {path}"));
                    }
                }
                _ => {}
            }
        }
    }
}

impl Handler for Generated {
    async fn handle(self, cx: JobContext) -> JobResult {
        let stages = &cx.state::<Stages>()?.0;
        let worker = cx.state::<WorkerNumber>()?.0;

        match self {
            Self::Parent(seed) => {
                let stage = &stages[&seed];
                stage.id.get_or_init(|| cx.id());

                let run = Run {
                    stage,
                    cx: &cx,
                    worker,
                    is_reversed: stage.is_reversed.fetch_not(Relaxed),
                    order: Mutex::default(),
                };
                let outcome = stage.script.handler.run(&run, String::new()).await;

                let overtaken = run.order.into_inner().overtaken;
                stage.outcomes.lock().push(overtaken.map_or(outcome, Err));
                stage.note("returned".into());
                Ok(())
            }
            Self::Child { seed, path, fails } => {
                let stage = &stages[&seed];
                stage.children.lock().insert(cx.id(), path.clone());
                stage.note(format!("began {path}"));

                cx.wait_for::<String>(stage.key(&path), stage.until_deadline(&path))
                    .await?;

                stage.effects.lock().note_child(&path, worker);
                cx.output(
                    &Leaf::Child { fails }
                        .outcome(&path)
                        .map_err(JobError::permanent)?,
                )
            }
        }
    }
}

impl Stage {
    pub(super) fn new(seed: u64, script: Script, has_clock: bool) -> Self {
        Self {
            seed,
            script,
            start: has_clock.then(Instant::now),
            is_away: AtomicBool::new(false),
            facts: watch::Sender::default(),
            effects: Mutex::default(),
            id: OnceLock::new(),
            is_reversed: AtomicBool::new(seed.is_multiple_of(2)),
            children: Mutex::default(),
            outcomes: Mutex::default(),
        }
    }

    pub(super) fn has_clock(&self) -> bool {
        self.start.is_some()
    }

    pub(super) fn key(&self, path: &str) -> String {
        format!("{}:{path}", self.seed)
    }

    pub(super) fn note(&self, fact: String) {
        self.facts.send_if_modified(|facts| facts.insert(fact));
    }

    pub(super) async fn until(&self, fact: &str) {
        let _ = self
            .facts
            .subscribe()
            .wait_for(|facts| facts.contains(fact))
            .await;
    }

    /// Returns the time of an event, if the clock is virtual.
    fn time_of(&self, is_it: impl Fn(&Event) -> bool) -> Option<Instant> {
        let mut events = self.script.rounds.iter().flat_map(|round| &round.events);
        Some(self.start? + GAP * (events.position(is_it)? as u32 + 1))
    }

    pub(super) fn until_deadline(&self, path: &str) -> Duration {
        let time = self.time_of(|event| event.is_deadline && event.path == path);
        time.map_or(NEVER, |time| time - Instant::now())
    }

    /// Plays the script. The error describes how the job has deviated from it.
    pub(super) async fn play(&self, queue: &Queue, patience: Duration) -> Result<End, String> {
        let end = tokio::select! {
            biased;
            () = self.until("stopped") => self.check_stop(),
            end = self.follow_script(queue, patience) => end.map(|()| End::Agreed),
        };

        end.map_err(|fault| {
            let events = Vec::from_iter(self.script.rounds.iter().map(|round| &round.events));
            format!(
                "seed {}: {fault}\n{:?}\n{events:?}",
                self.seed, self.script.handler
            )
        })
    }

    fn check_stop(&self) -> Result<End, String> {
        let effects = self.effects.lock().sorted();
        let is_expected = |path: &String| self.script.effects.contains(path);
        if effects.iter().all(is_expected) && effects.is_sorted_by(|a, b| a < b) {
            Ok(End::Stopped)
        } else {
            Err(format!("stopped only after {effects:?}"))
        }
    }

    async fn follow_script(&self, queue: &Queue, patience: Duration) -> Result<(), String> {
        let expect = async |fact: &str| {
            let seen = timeout(patience, self.until(fact)).await;
            seen.map_err(|_| format!("never `{fact}`, after {:?}", *self.facts.borrow()))
        };

        // A step that fails beside a wait is not retried before the end of the script, and must not
        // delay the script.
        let job = queue.enqueue(Generated::Parent(self.seed)).max_attempts(2);
        let job = job.retry(RetryPolicy::constant(NEVER));
        job.await.expect("the job is stored");

        for round in &self.script.rounds {
            for (
                at,
                Event {
                    path,
                    leaf,
                    is_deadline,
                },
            ) in round.events.iter().enumerate()
            {
                if let Some(time) = self.time_of(|event| event.path == *path) {
                    sleep_until(time - SHORT).await;
                    self.is_away.store(round.events.len() > 1, Relaxed);
                    sleep_until(time).await;
                } else if at == 0 {
                    self.is_away.store(round.events.len() > 1, Relaxed);
                } else {
                    sleep(APART).await;
                }

                match leaf {
                    _ if *is_deadline => {}
                    Leaf::SlowStep { .. } => self.note(format!("released {path}")),
                    _ => drop(
                        queue
                            .signal(self.key(path), path)
                            .await
                            .expect("the signal is sent"),
                    ),
                }

                // A worker that is killed reports nothing.
                if matches!(leaf, Leaf::Child { .. }) && !self.has_clock() {
                    expect(&format!("settled {path}")).await?;
                }
            }

            if self.is_away.load(Relaxed) {
                // A deadline passes a little later by the clock of the store.
                sleep(APART).await;
                self.is_away.store(false, Relaxed);
            }

            for fact in &round.facts {
                expect(fact).await?;
            }
        }

        expect("returned").await?;
        let effects = self.effects.lock().sorted();
        let outcomes = self.outcomes.lock();

        let Script {
            outcome,
            effects: expected,
            ..
        } = &self.script;
        if effects == *expected && outcomes.iter().all(|one| one == outcome) {
            Ok(())
        } else {
            Err(format!(
                "expected {outcome:?} after {expected:?}, got {outcomes:?} after {effects:?}"
            ))
        }
    }
}
