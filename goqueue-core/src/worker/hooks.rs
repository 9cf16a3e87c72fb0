//! Where features meet the worker. `wiring.rs` lists who uses each hook, and in which order.
//!
//! | hook | called |
//! | --- | --- |
//! | [`BeforeClaim`] | for each reservation |
//! | [`BeforeRun`] | for each job that is not plain, before its handler |
//! | [`AtEnd`] | when a job has failed or ended, and after jobs were settled |
//! | [`Recorder`] | for the results that have to be stored before their jobs are settled |
//! | [`Watch`] | with the records that the worker reads every second |
//! | [`Background`] | once, as a task |
//!
//! The read for all watches is the worker's one *poll* (`poll.rs`). It also brings the *alarm*, a
//! record that changes when a timer is set. A feature asks for its timers only then, or when a
//! known timer is due (`alarm.rs`).
//!
//! A feature keeps what it holds for a job as an [`Attachment`]. A job is *plain* if it has none,
//! has lost no worker, and its envelope asks for no feature. If it then succeeds at once, no hook
//! is called for it alone. A feature that has to see plain jobs for a while holds an [`Attention`].
//!
//! The hooks return a `BoxFuture` and do not use `async_trait`. That macro adds lifetime bounds to
//! each method, and the compiler keeps its proofs of `Send` apart for each set of bounds. It would
//! then check all futures below a hook again for each hook, which makes this crate compile
//! noticeably slower.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use futures_util::future::BoxFuture;
use tokio::{
    sync::mpsc,
    time::{Instant, sleep},
};

use super::{Counted, Decision, Mode, Run, Shared, settle::Onward};
use crate::{
    context::{Attachment, JobContext, RunningJob},
    dispatch::{ClaimOptions, Weights},
    driver::{Record, RecordKey, ReserveRequest, Reserved},
    error::Result,
    job::QueueName,
    telemetry::JobOutcome,
};

/// The features of a worker. Each list is called in its order.
pub(crate) struct Hooks {
    pub(crate) before_claim: Vec<Arc<dyn BeforeClaim>>,
    /// Asked before the worker looks for a handler.
    pub(crate) before_any_run: Vec<Arc<dyn BeforeRun>>,
    /// Asked if the worker has a handler for the job.
    pub(crate) before_own_run: Vec<Arc<dyn BeforeRun>>,
    pub(crate) at_end: Vec<Arc<dyn AtEnd>>,
    pub(crate) recorders: Vec<Arc<dyn Recorder>>,
    pub(crate) watches: Vec<Arc<dyn Watch>>,
    pub(crate) background: Vec<Arc<dyn Background>>,
}

/// Has a say in which jobs are reserved.
pub(crate) trait BeforeClaim: Send + Sync {
    /// Returns whether jobs of a queue may start now. After a change, call
    /// [`Shared::interrupt_claim`].
    fn serves(&self, _queue: &QueueName) -> bool {
        true
    }

    /// Returns who makes the next reservation in place of the driver.
    fn rationing(&self) -> Option<&dyn Rationing> {
        None
    }
}

/// The attachments for the reserved jobs of each queue, such as the permits of a limit.
pub(crate) type Grants = Vec<(QueueName, Vec<Box<dyn Attachment>>)>;

/// Reserves only as many jobs as may run. The worker then prefetches none, since other workers
/// could use their grants.
pub(crate) trait Rationing: Send + Sync {
    /// Reserves jobs as the driver does. May end without a job before the wait is over.
    fn reserve<'a>(
        &'a self,
        shared: &'a Arc<Shared>,
        request: ReserveRequest,
        weights: &'a mut Weights,
        options: ClaimOptions,
        grants: &'a mut Grants,
    ) -> BoxFuture<'a, Result<Vec<Reserved>>>;

    /// Returns whether the jobs of this queue need a grant.
    fn applies_to(&self, queue: &QueueName) -> bool;

    /// Makes the next reservation claim from all queues, also those that were just empty.
    fn expect_jobs(&self);

    /// Called when a drain has reserved no job. If rationing may have withheld jobs, waits a while
    /// for room and returns true.
    fn withholds_jobs<'a>(
        &'a self,
        shared: &'a Shared,
        is_idle: bool,
    ) -> BoxFuture<'a, Result<bool>>;
}

/// Why a job does not run now.
pub(crate) enum Refusal {
    /// The job is released for this long.
    Later(Duration),
    /// Like `Later`, but the job keeps its place in its group, since the next job would have to
    /// wait too.
    InTurn(Duration),
    /// The job ends, or waits, as if its handler had decided so.
    Decided(Decision),
    /// Like `Decided`, but no recorder learns of it: this is a surplus copy of a job that does run.
    Surplus(Decision),
    /// Like `Decided`, for a job without a handler that stands for other jobs. `Counted` says how
    /// statistics and metrics show it, since they already count the failures of those jobs.
    OnBehalf(Decision, Counted),
    /// Another worker of this process has taken the job over, together with its lease.
    Passed,
}

impl Refusal {
    /// Puts off a job that has `waited` for another job to end, which may need its slot. A drain
    /// would end during a `pause`, so the first tries have none.
    pub(crate) async fn for_other_job(waited: Duration, pause: Duration) -> Self {
        if waited >= Duration::from_secs(3) {
            return Self::Later(pause);
        }

        // It would spin while it has the place in its group that the other job needs.
        sleep(waited / 4 + Duration::from_millis(1)).await;
        Self::Later(Duration::ZERO)
    }
}

/// The answer to whether a job may run.
pub(crate) type Admission = Result<(), Refusal>;

/// A check that has to wait for the backend.
pub(crate) type Check<'a> = BoxFuture<'a, Admission>;

/// Decides whether a job runs, and attaches what the feature holds for it.
pub(crate) trait BeforeRun: Send + Sync {
    /// Returns `None` if the job may go on at once, which needs no allocation.
    fn check<'a>(&'a self, shared: &'a Shared, job: &'a JobContext) -> Option<Check<'a>>;

    /// Checks a suspect after it has waited to run alone. For checks that must come just before the
    /// start, such as a rate.
    fn check_suspect<'a>(&'a self, _shared: &'a Shared, _job: &'a JobContext) -> Option<Check<'a>> {
        None
    }

    /// Returns whether a job that was admitted, and then put off, must no longer start.
    fn holds_back(&self, _job: &JobContext) -> bool {
        false
    }

    /// In a drain, waits a while for the next job that this hook has put off for a rate. Returns
    /// `None` if there is none.
    fn next_turn(&self) -> Option<BoxFuture<'_, ()>> {
        None
    }

    /// Returns whether the worker is to treat no job as plain, from its start.
    fn sees_plain_jobs(&self) -> bool {
        false
    }
}

/// Follows a job from the end of its handler until it is settled.
pub(crate) trait AtEnd: Send + Sync {
    /// Called when a handler has returned an error, before the decision. It may still stop the job.
    fn failed<'a>(&'a self, _shared: &'a Shared, _job: &'a RunningJob) -> BoxFuture<'a, ()> {
        Box::pin(async {})
    }

    /// Called with the decision to run a job again later, which it may change.
    fn revise<'a>(
        &'a self,
        _shared: &'a Shared,
        _job: &'a JobContext,
        _decision: &'a mut Decision,
    ) -> BoxFuture<'a, ()> {
        Box::pin(async {})
    }

    /// Called when a run has left its job for later, or as a dead letter. Once that is settled,
    /// anyone may remove the job.
    fn stays<'a>(
        &'a self,
        _shared: &'a Shared,
        _job: &'a RunningJob,
        _outcome: JobOutcome,
    ) -> BoxFuture<'a, ()> {
        Box::pin(async {})
    }

    /// Called when the decision stands, before recorders and settler. Not called for jobs that were
    /// only released.
    fn ended(&self, _run: &Run) {}

    /// Called with the runs that were settled together, plain ones included, and with those that
    /// lost their lease.
    fn settled(&self, _shared: &Shared, _runs: &[Run]) {}
}

/// Stores results before their jobs are settled. If the worker is lost in between, the next one
/// finds them.
pub(crate) trait Recorder: Send + Sync {
    /// Returns whether this result has to be stored.
    fn wants(&self, job: &RunningJob, decision: &Decision) -> bool;

    /// Stores the results from `runs` and passes them on, until the channel is closed. After an
    /// error, [`Tries`](super::Tries) decides how it goes on.
    fn record<'a>(
        &'a self,
        shared: &'a Shared,
        runs: mpsc::Receiver<Run>,
        onward: Onward<'a>,
    ) -> BoxFuture<'a, ()>;
}

/// Follows records of the state store. One call reads those of all features.
pub(crate) trait Watch: Send + Sync {
    /// Returns the records to read now.
    fn keys(&self, shared: &Shared) -> Vec<RecordKey>;

    /// Takes the records with these keys, from a call that began at `asked`.
    fn update(
        &self,
        shared: &Shared,
        keys: &[RecordKey],
        records: &[Option<Record>],
        asked: Instant,
    );

    /// Called after a regular read, for work that needs further calls. The read counts as done only
    /// afterwards.
    fn follow_up<'a>(&'a self, _shared: &'a Shared) -> BoxFuture<'a, Result<()>> {
        Box::pin(async { Ok(()) })
    }
}

/// Work beside the jobs. A task with timers waits for them with [`Shared::alarm`].
pub(crate) trait Background: Send + Sync {
    /// Runs as a task from the start of the worker. It returns at the latest when
    /// [`Shared::settled`] does, or after the last writes that follow. A stopping worker aborts all
    /// slower tasks at one deadline, so the records that they leave behind have to expire.
    fn run<'a>(&'a self, shared: &'a Shared, mode: Mode) -> BoxFuture<'a, ()>;

    /// Called before a drain asks for jobs, to enqueue those that are due.
    fn before_drain<'a>(&'a self, _shared: &'a Shared) -> BoxFuture<'a, Result<()>> {
        Box::pin(async { Ok(()) })
    }

    /// Called when a drain has found no job at all. A program that only drains never runs long
    /// enough for rare work.
    fn after_empty_drain<'a>(&'a self, _shared: &'a Shared) -> BoxFuture<'a, ()> {
        Box::pin(async {})
    }
}

/// A guard. While any `Attention` exists, the worker treats no job as plain.
#[derive(Debug)]
pub(crate) struct Attention(Arc<AtomicUsize>);

impl Attention {
    pub(crate) fn new(shared: &Shared) -> Self {
        shared.attention.fetch_add(1, Ordering::AcqRel);
        Self(Arc::clone(&shared.attention))
    }
}

impl Drop for Attention {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::AcqRel);
    }
}
