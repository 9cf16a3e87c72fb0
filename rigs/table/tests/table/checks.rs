//! The moments and the ends of work, for the expectations of all columns.

use goqueue::{BatchState, BatchStatus, Error, JobOutcome, JobStatus};

use super::{
    cell::Cell,
    jobs::{Conduct, Stage},
    log::Run,
    rows::Kind,
    table::{Check, Miss},
    work::{Plan, Work},
};

/// How often a status may be wrong although no job is left, which takes at least six seconds.
/// Unlike a time, a count survives any stall.
const MAX_IDLE_POLLS: u32 = 30;

/// When an operation is tried.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Moment {
    /// No worker has run yet.
    NotStarted,
    /// The middle job waits in its queue for a signal.
    HalfDone,
}

/// What the status of a job and that of a batch have in common.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum State {
    Unknown,
    Open,
    Succeeded,
    Failed,
    Cancelled,
}

impl From<&JobStatus> for State {
    fn from(status: &JobStatus) -> Self {
        match status {
            JobStatus::Done => Self::Succeeded,
            JobStatus::Dead { .. } => Self::Failed,
            JobStatus::Cancelled | JobStatus::Discarded(_) => Self::Cancelled,
            JobStatus::Gone => Self::Unknown,
            _ => Self::Open,
        }
    }
}

impl From<BatchState> for State {
    fn from(state: BatchState) -> Self {
        match state {
            BatchState::Running => Self::Open,
            BatchState::Succeeded => Self::Succeeded,
            BatchState::Cancelled => Self::Cancelled,
            _ => Self::Failed,
        }
    }
}

impl Cell {
    /// Enqueues work, and brings it to a moment. It goes on after [`release`](Self::release).
    pub(super) async fn prepare(&mut self, plan: Plan, moment: Moment) -> Check<Work> {
        let work = self.enqueue(&plan.conduct(Conduct::Waits)).await?;
        if moment == Moment::HalfDone {
            self.run_half(&work).await?;
        }

        Ok(work)
    }

    /// Runs work until its middle job waits, and nothing else of it can run.
    pub(super) async fn run_half(&mut self, work: &Work) -> Check {
        let middle = self.run_to_middle(work).await?;

        let is_snoozed = |outcome: &JobOutcome| matches!(outcome, JobOutcome::Snoozed(_));
        let waits = async || Ok(self.log.outcomes(middle.id).iter().any(is_snoozed));
        self.until("the middle job waits", waits).await?;

        // A parent is ready for a moment after the end of its other child.
        let mut previous = None;
        let is_idle = async || {
            let stats = self.stats().await?;
            let now = (self.log.metrics().len(), stats.ready, stats.running);
            Ok(previous.replace(now) == Some(now) && stats.running == 0)
        };
        if self.backend.can_look_up() {
            self.until("no job runs", is_idle).await?;
        }
        self.deploy_if_hourly().await
    }

    /// Runs work until its middle job has started, and the jobs beside it are settled.
    pub(super) async fn run_to_middle(&mut self, work: &Work) -> Check<Run> {
        self.start()?;

        let middle = || self.log.runs(&work.label, &[Stage::Middle]).pop();
        let is_settled = |stage: &Stage| {
            let runs = self.log.runs(&work.label, &[*stage]);
            let succeeded = |run: &Run| self.log.outcomes(run.id).contains(&JobOutcome::Succeeded);
            runs.iter().any(succeeded)
        };
        let is_reached =
            async || Ok(middle().is_some() && work.kind.early_tasks().iter().all(is_settled));
        self.until("the middle job starts", is_reached).await?;

        Ok(middle().unwrap())
    }

    /// Lets work go on, and expects it to succeed.
    pub(super) async fn finish(&mut self, work: &Work) -> Check {
        self.release().await?;
        self.succeeds(work).await
    }

    /// Runs work, and expects one success of each job, and a status that says so.
    pub(super) async fn succeeds(&mut self, work: &Work) -> Check {
        self.start()?;

        for stage in [work.kind.tasks(), work.kind.callbacks()].concat() {
            self.succeeds_once(work, stage).await?;
        }
        self.reaches(work, State::Succeeded).await
    }

    pub(super) async fn succeeds_once(&self, work: &Work, stage: Stage) -> Check {
        let (label, successes) = (&work.label, || self.log.successes(&work.label, stage));

        let event = format!("{stage:?} of `{label}` succeeds");
        self.until(&event, async || Ok(successes() > 0)).await?;

        ensure!(successes() == 1, "{stage:?} of `{label}` runs twice");
        Ok(())
    }

    pub(super) async fn batch_status(&self, work: &Work) -> goqueue::Result<BatchStatus> {
        let id = work.batch.unwrap();
        match work.kind {
            Kind::Batch => self.queue.batch_by_id(id).status().await,
            _ => self.queue.workflow_by_id(id).status().await,
        }
    }

    /// Returns the state of the batch or workflow, and that of a tracked job of the call.
    pub(super) async fn states(&self, work: &Work) -> Check<Vec<(&'static str, State)>> {
        let mut states = Vec::new();

        if work.batch.is_some() {
            let state = match self.batch_status(work).await {
                Err(Error::UnknownBatch { .. }) => State::Unknown,
                status => status?.state.into(),
            };
            states.push(("batch", state));
        }
        if let Some(job) = work.job.as_ref().filter(|_| work.is_tracked) {
            states.push(("job", State::from(&job.status().await?)));
        }

        Ok(states)
    }

    /// Waits until each status of the work has a state. Another end fails the cell at once, unless
    /// a retry can still change it.
    pub(super) async fn reaches(&self, work: &Work, expected: State) -> Check {
        let mut idle_polls = 0;
        let is_reached = async || {
            let mut states = self.states(work).await?;
            states.retain(|(_, state)| *state != expected);

            for (source, state) in &states {
                let may_change = matches!(state, State::Unknown | State::Open)
                    || (*state, expected) == (State::Failed, State::Succeeded);
                ensure!(
                    may_change && idle_polls < MAX_IDLE_POLLS,
                    "expected the {source} to be {expected:?}, got {state:?}"
                );
            }

            if !states.is_empty() && self.live_jobs(&self.queue).await? == 0 {
                idle_polls += 1;
            }
            Ok(states.is_empty())
        };

        let event = format!("`{}` is {expected:?}", work.label);
        self.until(&event, is_reached).await
    }

    pub(super) async fn is_open(&self, work: &Work) -> Check {
        for (source, state) in self.states(work).await? {
            ensure!(
                state == State::Open,
                "expected the {source} to be Open, got {state:?}"
            );
        }

        Ok(())
    }

    /// Runs the worker until no job is left, so that nothing more can start.
    pub(super) async fn run_all(&mut self) -> Check {
        self.start()?;

        let is_empty = async || Ok(self.live_jobs(&self.queue).await? == 0);
        match self.until("the queues are empty", is_empty).await {
            Err(Miss::Failed(problem)) => Err(Miss::Failed(format!(
                "{problem}: {:?}",
                self.stats().await?
            ))),
            ended => ended,
        }
    }

    /// Runs a job in the second queue. By then, the worker could have started what is due.
    pub(super) async fn run_probe(&mut self) -> Check {
        let other = self.other.clone();
        let plan = self.plain(&format!("probe {}", self.log.position()));
        let plan = plan.options(move |job| job.queue(&other));

        let probe = self.enqueue(&plan).await?;
        self.succeeds(&probe).await
    }

    pub(super) fn never_started(&self, work: &Work, stages: &[Stage]) -> Check {
        let (label, runs) = (&work.label, self.log.runs(&work.label, stages));
        ensure!(runs.is_empty(), "{:?} of `{label}` starts", runs[0].stage);
        Ok(())
    }

    /// Expects a property of each run of these jobs. Each of them must have run.
    pub(super) fn each_run(
        &self,
        work: &Work,
        stages: &[Stage],
        property: &str,
        holds: impl Fn(&Run) -> bool,
    ) -> Check {
        let lacks_it = |stage: &&Stage| {
            let runs = self.log.runs(&work.label, &[**stage]);
            runs.is_empty() || !runs.iter().all(&holds)
        };

        let lacking = Vec::from_iter(stages.iter().filter(lacks_it));
        ensure!(lacking.is_empty(), "{lacking:?} without {property}");
        Ok(())
    }

    /// Expects all tasks of one piece of work to end before any of another starts.
    pub(super) fn ran_in_order(&self, earlier: &Work, later: &Work) -> Check {
        let runs = |work: &Work| self.log.runs(&work.label, work.kind.tasks()).into_iter();
        let end = runs(earlier).map(|run| run.end).max();
        let start = runs(later).map(|run| run.start).min();

        ensure!(
            end < start,
            "later work starts before the earlier has ended"
        );
        Ok(())
    }

    /// Expects that no two runs of these jobs overlap in the first queue, whatever their work.
    pub(super) fn ran_one_at_a_time(&self, stages: &[Stage]) -> Check {
        let mut runs = self.log.all_runs();
        runs.retain(|run| run.queue == self.name && stages.contains(&run.stage));

        let are_apart = runs.windows(2).all(|pair| pair[0].end < pair[1].start);
        ensure!(are_apart, "two jobs run at once");
        Ok(())
    }
}
