//! The job types. Their handlers follow the script of the program.

use std::{ops::Not, panic::resume_unwind, time::Duration};

use goqueue::{
    BulkHandler, Handler, Job, JobContext, JobError, JobId, JobOptions, JobResult, Jobs, Priority,
    RetryPolicy, StopReason, bulk,
    middleware::{JobRequest, Next},
};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::{
    LIMIT, Process, World,
    callers::Awaiting,
    deploys::{Changed, refuse},
};
use crate::{
    history::{Call, Ending, Event, Key, Time},
    program::{Answer, Form, JobSpec, Kind, QUEUES, Route},
};

/// The text of all errors that a script asks for.
pub(crate) const SCRIPTED: &str = "as scripted";

/// The names of the job types, in the order of [`Kind`].
pub(super) const NAMES: [&str; 4] = ["sim.plain", "sim.bulk", "sim.unknown", "sim.forwarded"];

/// The most jobs of a bulk call, and how long they are gathered.
const BULK: (usize, Duration) = (200, Duration::from_millis(300));

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Task<const KIND: usize> {
    pub(super) job: Key,
    #[serde(default)]
    pub(super) restarts: u8,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) changed: Option<Changed>,
    #[serde(default, skip_serializing_if = "Not::not", deserialize_with = "refuse")]
    is_new: bool,
    #[serde(skip)]
    pub(super) options: JobOptions,
}

pub(super) type Plain = Task<{ Kind::Plain as usize }>;
pub(super) type Bulk = Task<{ Kind::Bulk as usize }>;
pub(super) type Unknown = Task<{ Kind::Unknown as usize }>;
pub(super) type Forwarded = Task<{ Kind::Forwarded as usize }>;

impl<const KIND: usize> Job for Task<KIND> {
    const NAME: &'static str = NAMES[KIND];
    const QUEUE: &'static str = QUEUES[0];

    fn options(&self) -> JobOptions {
        Changed::apply(self.changed, |[old, _]| old, &self.options)
    }
}

/// Returns the key of the job whose payload a text begins with.
pub(super) fn key_in(text: &str) -> Option<Key> {
    #[derive(Deserialize)]
    struct AnyForm {
        job: Key,
    }

    let mut tasks = serde_json::Deserializer::from_str(text).into_iter::<AnyForm>();
    Some(tasks.next()?.ok()?.job)
}

impl World {
    pub(super) fn task<const KIND: usize>(&self, job: Key) -> Task<KIND> {
        let (spec, setup) = (&self.declared.jobs[&job.label], &self.program.setup);
        let mut options = JobOptions::default();
        let packed = self.declared.packed_with(job.label);
        let inherits = packed.is_some_and(|(_, batch)| batch.packed.retries.is_some());
        options.max_attempts = (!inherits).then_some(spec.retries + 1);
        options.retry = Some(RetryPolicy::constant(spec.retry_delay.0));
        options.timeout = spec.timeout.map(|span| span.0);
        options.ordering_key = spec.order.map(ordering_key);
        options.unique_key = spec.unique.map(unique_key);
        options.unique_for = spec.unique.and(spec.unique_for).map(|span| span.0);
        options.unique_until_started = spec.until_started;
        options.tracked_for = spec.tracked.map(|span| span.0);
        options.tags.extend(self.tag(job).map(Into::into));
        options.priority = priority(spec.priority);
        if let Some(group) = spec.group {
            options.group = Some(group_key(group));
            options.group_concurrency = setup.group_concurrency;
            options.group_rate = setup.group_rate.map(|rate| rate.to_string());
        }
        Task {
            job,
            restarts: 0,
            changed: Changed::of(spec),
            is_new: spec.form == Form::NewPayload,
            options,
        }
    }

    /// Returns a job with the options that it gets from a packed job.
    pub(super) fn spec(&self, job: Key) -> &JobSpec {
        match self.moves.lock().followed.contains(&job.label) {
            true => &self.moved.jobs[&job.label],
            false => &self.specs.jobs[&job.label],
        }
    }
}

/// Records the end of a run, also if it is dropped.
struct Run {
    process: Process,
    id: JobId,
    turn: usize,
    ending: Ending,
}

impl Drop for Run {
    fn drop(&mut self) {
        let Self {
            process,
            id,
            turn,
            ending,
        } = self;
        process
            .world
            .known
            .lock()
            .running
            .remove(&(process.pid, *id, *turn));
        process.note(Event::Ended {
            id: *id,
            ending: ending.clone(),
        });
    }
}

/// The innermost layer, which records each run.
pub(super) async fn watch(process: Process, request: JobRequest, next: Next) -> JobResult {
    // The worker refuses an expired job after the last layer, so this is not a run.
    let is_expired = request.context().refusal_if_expired(false).is_some();
    if is_expired || request.context().name() == Awaiting::NAME {
        return next.run(request).await;
    }

    let id = request.id();
    let job = key_in(request.context().payload().get()).ok_or("unknown payload")?;
    if process.cannot_read(job) {
        process.note(Event::Unread(id));
        return next.run(request).await;
    }

    let Some(start) = process.note(Event::Started { job, id }) else {
        return std::future::pending().await;
    };
    let turn = {
        let mut known = process.world.known.lock();
        let turn = known.turns.get(&job).copied().unwrap_or(0);
        known.turns.insert(job, turn + 1);
        known.running.insert((process.pid, id, turn), start);
        turn
    };
    let mut run = Run {
        process,
        id,
        turn,
        ending: Ending::Dropped,
    };
    let result = next.run(request).await;
    run.ending = match &result {
        Ok(()) => Ending::Succeeded,
        Err(error) => Ending::Failed(error.kind(), error.message().into()),
    };
    result
}

impl Handler for Plain {
    async fn handle(self, cx: JobContext) -> JobResult {
        let process = cx.state::<Process>()?;
        process.use_journal(self.job, self.restarts, &cx).await?;
        let (spec, answer) = process.prepare(self.job, &cx).await?;
        tokio::select! {
            biased;
            () = cx.cancelled(), if spec.listens => return Err(SCRIPTED.into()),
            () = sleep(spec.work.0), if !spec.work.0.is_zero() => {}
            () = async {}, if spec.work.0.is_zero() => {}
        }
        process.answer(spec, answer, &cx).await
    }
}

impl Handler for Bulk {
    async fn handle(self, cx: JobContext) -> JobResult {
        bulk::handle::<Self>(cx, BULK.0, BULK.1).await
    }
}

impl BulkHandler for Bulk {
    /// Fails the whole call if one job has a plain error.
    async fn handle_all(jobs: Jobs<Self>) -> JobResult {
        let process = jobs.state::<Process>()?;
        let (mut answers, mut work) = (Vec::new(), Duration::ZERO);
        for (index, task) in jobs.iter().enumerate() {
            match process.prepare(task.job, jobs.context(index)).await {
                Ok((spec, answer)) => {
                    work = work.max(spec.work.0.min(BULK.1));
                    answers.push((index, spec, answer));
                }
                Err(error) => jobs.fail(index, error),
            }
        }
        sleep(work).await;
        let fails = |answer| matches!(answer, Some(Answer::Fail | Answer::Panic | Answer::Hang));
        let has_failed = answers.iter().any(|(.., answer)| fails(*answer));
        process.note(Event::BulkCall { has_failed });
        if has_failed {
            return Err(SCRIPTED.into());
        }
        for (index, spec, answer) in answers {
            if let Err(error) = process.answer(spec, answer, jobs.context(index)).await {
                jobs.fail(index, error);
            }
        }
        Ok(())
    }
}

impl Process {
    /// Does all that comes before the work of a run, and returns how the run has to end.
    async fn prepare(
        &self,
        job: Key,
        cx: &JobContext,
    ) -> Result<(&JobSpec, Option<Answer>), JobError> {
        let (id, spec) = (cx.id(), self.world.spec(job));
        let run = self
            .world
            .known
            .lock()
            .running
            .range((self.pid, id, 0)..=(self.pid, id, usize::MAX))
            .next_back()
            .map(|((.., turn), start)| (*start, *turn));
        let (start, turn) = run.ok_or("the run has ended")?;
        // The dead letter of a workflow that is no longer kept runs as an ordinary job.
        let is_member = cx.batch().is_ok();
        for of in spec
            .after
            .iter()
            .chain(&spec.after_end)
            .filter(|_| is_member)
        {
            if self.world.specs.jobs.contains_key(of) {
                let output: Option<Time> = cx.output_of(&of.to_string()).await?;
                self.note(Event::Read {
                    of: job.with(*of),
                    output,
                });
            }
        }
        if let Some((estimate, real)) = spec.spends
            && self.world.program.setup.units().is_some()
        {
            let spent = match cx.spend(LIMIT, estimate.into()).await {
                Err(_) if cx.stop_reason() == Some(StopReason::Stopped) => Err(SCRIPTED.into()),
                Err(_) if cx.stop_reason() == Some(StopReason::Cancelled) => Err(SCRIPTED.into()),
                spent => spent,
            }?;
            self.note(Event::Spent { estimate, real });
            spent.correct(real.into()).await;
        }
        for step in 0..spec.steps {
            let run = async || Ok::<_, JobError>(self.note(Event::StepRan { id, step }));
            cx.step(step.to_string(), run).await?;
            self.note(Event::StepReturned { id, step });
        }
        self.wait(job, spec, cx).await?;
        if spec.once {
            self.have_effect(cx, turn).await?;
        }
        if is_member && !spec.adds.is_empty() {
            self.add(job, spec, cx).await?;
        }
        if let Some(batch) = spec
            .creates
            .as_ref()
            .filter(|batch| self.world.may_repeat(job.with(batch.label)))
        {
            self.create(cx.queue_handle(), job.with(batch.label), &Route::default())
                .await?;
        }
        cx.progress(1, 2, "half");
        cx.output(&start)?;
        Ok((spec, spec.script.get(turn).copied()))
    }

    async fn answer(&self, spec: &JobSpec, answer: Option<Answer>, cx: &JobContext) -> JobResult {
        let Some(answer) = answer else { return Ok(()) };
        Err(match answer {
            Answer::Fail => SCRIPTED.into(),
            Answer::RetryIn(delay) => JobError::retry_in(delay.0, SCRIPTED),
            Answer::Permanent => JobError::permanent(SCRIPTED),
            Answer::Snooze(delay) => JobError::snooze(delay.0),
            Answer::Discard => JobError::discard(SCRIPTED),
            // Without the message that `panic!` prints.
            Answer::Panic => resume_unwind(Box::new(SCRIPTED)),
            Answer::Crash => {
                self.note(Event::Crashes);
                self.kill();
                std::future::pending().await
            }
            Answer::Hang => {
                sleep(spec.timeout.unwrap_or_default().0 * 2).await;
                SCRIPTED.into()
            }
            Answer::HoldGroup(time) => {
                if let Some(group) = spec.group {
                    let call = Call::HoldGroup(spec.queue, group, time.0);
                    self.hold(call, cx.hold_group(time.0)).await;
                }
                JobError::snooze(time.0)
            }
            Answer::HoldLimit(time) => {
                if self.world.program.setup.limit().is_some() {
                    self.hold(Call::HoldLimit(time.0), cx.hold_limit(LIMIT, time.0))
                        .await;
                }
                JobError::snooze(time.0)
            }
        })
    }
}

pub(super) fn priority(level: i8) -> Option<Priority> {
    match level {
        0 => None,
        1.. => Some(Priority::High),
        _ => Some(Priority::Low),
    }
}

pub(super) fn unique_key(key: u8) -> String {
    format!("unique-{key}")
}

pub(super) fn ordering_key(key: u8) -> String {
    format!("order-{key}")
}

pub(super) fn group_key(group: u8) -> String {
    format!("group-{group}")
}
