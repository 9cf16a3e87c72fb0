//! The future of a step or wait (a *leaf*). `mod.rs` defines the terms.

use std::{
    fmt::Display,
    future::poll_fn,
    panic::Location,
    pin::pin,
    task::{Context, Poll},
    time::Duration,
};

use futures_util::FutureExt;
use tokio::time::sleep;

use super::{
    Journal,
    attempts::has_timeout,
    phase::{Goal, Leaf, Origin, Phase},
    state::State,
    work,
};
use crate::{
    codec::StoredValue,
    context::{JobContext, Polled},
    error::{Error, Result, capability},
    job::JobError,
    step::{MAX_STEPS, is_name, shown, stored_name},
    system::hash,
    wait::{call::NewChild, record::Ending},
};

/// After this time, a poll of the handler counts as blocked.
const BLOCKED_AFTER: Duration = Duration::from_millis(100);

tokio::task_local! {
    /// The steps whose code is being polled, the outermost first.
    static WITHIN: Vec<String>;
}

/// Returns the stored name of the innermost step whose code is being polled.
pub(crate) fn current_step() -> Option<String> {
    WITHIN.try_with(|within| within.last().cloned()).ok()?
}

/// What a leaf may do now.
pub(super) enum Turn {
    /// Run the code of its step, or prepare its child.
    Begin,
    Ended(Box<Ending>),
}

/// A leaf that has begun. If it fails or is dropped, its name is free, so that the handler can try
/// it again.
pub(super) struct Open<'a> {
    cx: &'a JobContext,
    journal: &'a Journal,
    name: String,
    /// Distinguishes this leaf from other leaves that have had the same name.
    number: u32,
}

pub(super) fn cannot_wait(name: &str, why: &dyn Display) -> JobError {
    JobError::permanent(format!("cannot wait in step `{}`: {why}", shown(name)))
}

/// Returns an error if the job cannot be suspended.
pub(super) fn check_waits(cx: &JobContext, name: &str) -> Result<(), JobError> {
    // Only a bulk handler applies the timeout itself.
    if cx.running().has_own_timeout() {
        let why = "a bulk handler shares its call with other jobs";
        return Err(cannot_wait(name, &why));
    }

    if has_timeout() {
        let why = "the step around it has a timeout, which no worker can store; use the timeout of the wait";
        return Err(cannot_wait(name, &why));
    }

    let queue = cx.queue_handle();
    if queue.capabilities().release_without_attempt {
        Ok(())
    } else {
        Err(cannot_wait(
            name,
            &queue.unsupported("waits on FIFO queues"),
        ))
    }
}

fn invalid(name: &str, expected: &str) -> JobError {
    JobError::permanent(format!("invalid step `{name}`: expected {expected}"))
}

impl<'a> Open<'a> {
    /// Begins a leaf with a name that the handler has chosen.
    pub(super) fn named(cx: &'a JobContext, name: &str, goal: Goal) -> Result<Self, JobError> {
        if !is_name(name) {
            return Err(invalid(
                name,
                "a name of 1 to 128 bytes without control characters",
            ));
        }

        Self::internal(cx, name, goal)
    }

    /// Begins a leaf with a name that may be longer than those of handlers.
    pub(super) fn internal(cx: &'a JobContext, name: &str, goal: Goal) -> Result<Self, JobError> {
        Self::begin(cx, name, goal, None)
    }

    /// Begins the next wait for a key. Waits inside a step are numbered separately, since a later
    /// run skips them.
    pub(super) fn numbered(
        cx: &'a JobContext,
        kind: &str,
        key: &str,
        goal: Goal,
        site: &Location<'_>,
    ) -> Result<Self, JobError> {
        let step =
            WITHIN.try_with(|within| Some(hash(within.last()?.bytes().map(u64::from)) as u32));
        let step = step.ok().flatten().map(|step| format!("@{step:08x}"));
        let base = format!("{kind}:{key}{}", step.unwrap_or_default());

        let position = [site.line(), site.column()].map(u64::from);
        let origin = Origin {
            base: stored_name(cx.envelope().restarts, &base),
            site: hash(site.file().bytes().map(u64::from).chain(position)) as u32,
        };

        Self::begin(cx, key, goal, Some(origin))
    }

    /// `given` is the name of the leaf, or the key of a wait that has an `origin`.
    fn begin(
        cx: &'a JobContext,
        given: &str,
        goal: Goal,
        origin: Option<Origin>,
    ) -> Result<Self, JobError> {
        let job = cx.running();
        let queue = cx.queue_handle();
        let journal = Journal::of(cx);
        let mut state = journal.lock();

        if state.leaves.count_used() >= MAX_STEPS {
            return Err(invalid(
                given,
                "at most 1000 steps per job; go on with `cx.restart_with`, or make the items the jobs of a batch",
            ));
        }

        let name = match &origin {
            Some(origin) => state.name_wait(origin, &goal),
            None => stored_name(cx.envelope().restarts, given),
        };
        if state.leaves.is_used(&name) {
            return Err(invalid(given, "each name once per job"));
        }

        if goal.is_wait() {
            check_waits(cx, &name)?;
        }
        queue.store(if goal.is_wait() {
            capability::WAITS
        } else {
            capability::STEPS
        })?;

        let within = WITHIN.try_with(Clone::clone).unwrap_or_default();
        let number = state.begin(&name, (goal, origin), within, job.is_in_handler());
        Ok(Self {
            cx,
            journal,
            name,
            number,
        })
    }

    pub(super) fn turn(&self) -> impl Future<Output = Result<Turn, JobError>> {
        poll_fn(|task| self.poll_turn(task))
    }

    fn poll_turn(&self, task: &Context<'_>) -> Poll<Result<Turn, JobError>> {
        let mut state = self.journal.lock();
        let new_name = state.leaves.new_name(self.number);
        let name = new_name.as_ref().unwrap_or(&self.name);
        let polled = match self.cx.running().polled(task.waker()) {
            Polled::InSet if state.is_blocked => Polled::Outside,
            polled => polled,
        };

        let is_new = state
            .leaves
            .get(name)
            .is_some_and(|leaf| leaf.polled_in == 0);
        if polled == Polled::InSet && is_new && state.watchdog.is_none() {
            state.watchdog = Some(tokio::spawn(watch(self.cx.clone()).boxed()).abort_handle());
        }

        state.note_return_to(name, self.number);
        state.leaves.note_poll(name, polled, task.waker());
        state.twins.note_poll(self.number);

        let is_wait = state
            .leaves
            .get(name)
            .is_some_and(|leaf| leaf.goal.is_wait());
        let mut turn = state.take_turn(self.cx, name);
        if turn.is_pending() && state.has_ended && is_wait {
            // Only a task that has outlived the handler gets here, and nothing would end its wait.
            // Test: `a_task_that_outlives_its_handler_runs_steps_but_cannot_wait`.
            turn = Poll::Ready(Err(JobError::snooze(
                state
                    .suspension
                    .as_ref()
                    .map_or(Duration::ZERO, |one| one.time),
            )));
        }

        drop(state);
        if polled == Polled::Outside {
            self.notify();
        }

        turn
    }

    /// Waits for the result of a leaf that has nothing to begin.
    pub(super) async fn ending(&self) -> Result<Box<Ending>, JobError> {
        loop {
            if let Turn::Ended(ending) = self.turn().await? {
                return Ok(ending);
            }
        }
    }

    /// Runs the code of a step.
    pub(super) async fn run<F: Future>(&self, code: F) -> F::Output {
        let outer = |state: &State| Some(state.leaves.get(&self.name)?.within.clone());
        let mut within = outer(&self.journal.lock()).unwrap_or_default();
        within.push(self.name.clone());

        let mut code = pin!(WITHIN.scope(within, code));
        poll_fn(|task| {
            let polled = self.cx.running().polled(task.waker());
            let mut state = self.journal.lock();
            state.leaves.note_poll(&self.name, polled, task.waker());
            drop(state);

            code.as_mut().poll(task)
        })
        .await
    }

    /// Passes on what the code of a step has returned.
    pub(super) fn store(&self, value: Result<StoredValue, JobError>) {
        let mut state = self.journal.lock();
        match value {
            Ok(value) => state.store_value(&self.name, value),
            Err(error) => state.fail(&self.name, error),
        }
    }

    /// Passes on the child of a call. If it is `None`, the child from the last turn is pushed.
    pub(super) fn push(&self, child: Option<Result<NewChild>>) {
        let mut state = self.journal.lock();
        match child.transpose() {
            Ok(child) => {
                if let Some(leaf) = state.leaves.get_mut(&self.name) {
                    leaf.child = child.map(Box::new).or(leaf.child.take());
                    leaf.phase = Phase::Pushing;
                }
            }
            // Another worker may have the keys that this one lacks.
            Err(error @ Error::Codec { .. }) => state.fail(&self.name, error.into()),
            Err(error) => state.fail(&self.name, cannot_wait(&self.name, &error)),
        }
    }

    /// Does for a leaf outside the handler what the conductor does after each poll.
    fn notify(&self) {
        work::wake(self.journal, self.cx);
        self.cx.running().wake_handler();
        self.journal.wakes.wake_conductor();
    }
}

/// Lets the leaves of a handler that calls `block_on` go on without turns. Such leaves look as if
/// they were in a set like `FuturesUnordered`. Leaves in a real set are not affected, since they
/// are not polled again before the conductor has regained control.
///
/// Test: `a_step_may_be_awaited_with_block_on`.
async fn watch(cx: JobContext) {
    sleep(BLOCKED_AFTER).await;

    let mut state = Journal::of(&cx).lock();
    state.is_blocked = state.watchdog.is_some();
    state.leaves.all().for_each(Leaf::wake);
}

impl Drop for Open<'_> {
    fn drop(&mut self) {
        let mut state = self.journal.lock();
        let new_name = state.leaves.new_name(self.number);
        let name = new_name.as_ref().unwrap_or(&self.name);
        let was_open = state.drop_leaf(self.cx, name, self.number);
        drop(state);

        if was_open && !self.cx.running().is_in_handler() {
            self.journal.wakes.wake_conductor();
        }
    }
}
