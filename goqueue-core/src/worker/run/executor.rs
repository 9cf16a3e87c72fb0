//! The way of one job from its slot to the settler: decode it, admit it, call its handler, and pass
//! the result on.

use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use tokio::time::Instant;

use super::{
    Ready,
    admission::{admit, undecodable},
    handler, leaving, siblings,
    suspects::{is_suspect, run_in_turn},
};
use crate::{
    context::{JobContext, Plan, RunningJob, Timeout},
    job::Envelope,
    worker::{
        Decision, Run, Shared,
        hooks::Refusal,
        settle::{measure, release_all, submit},
    },
};

/// Runs one job and passes its result on. Its slot is freed afterwards.
pub(super) async fn run(shared: Arc<Shared>, job: Ready) {
    let Ready {
        running,
        slot,
        task: _task,
    } = job;
    debug_assert!(shared.running.has(&running), "worker rule 1");
    debug_assert!(!running.is_settling.load(Relaxed), "worker rule 2");

    running.occupy(slot);
    let _cleanup = Cleanup {
        shared: &shared,
        running: Arc::clone(&running),
    };

    let started = Instant::now();
    let mut context = None;
    let ended = execute(&shared, &running, &mut context).await;

    // A job may have taken a start from the rate of its group, and then not have reached its
    // handler. It gives that start back before it is settled, or its next delivery would find the
    // rate used up. While the store is away, that call would only hold the slot.
    if let Some(refunds) = running.attachments.refunds()
        && !shared.is_store_away()
    {
        Box::pin(shared.abort.run_until_cancelled(refunds)).await;
    }

    match conclude(&shared, running, ended) {
        Next::Submit(mut run) => {
            measure(&shared, &mut run, context.as_ref(), started);
            submit(&shared, run).await;
        }
        Next::Postpone(run) => shared.settle.send(run).await,
        Next::ReleaseInOrder(job) => Box::pin(release_all(&shared, vec![job])).await,
        Next::Nothing => {}
    }
}

/// What is left to do after a run or a refusal.
enum Next {
    /// The result goes through the recorders to the settler.
    Submit(Run),
    /// The job has not run, and the settler releases it.
    Postpone(Run),
    /// The job has not run, and is released while it still holds the worker's only slot. Otherwise
    /// the worker could claim and start the next job before this one is back in the queue.
    /// Test: `a_worker_with_one_slot_keeps_the_order_when_it_releases_a_job`.
    ReleaseInOrder(Arc<RunningJob>),
    /// The worker settles nothing: it has passed the job to another worker of this process
    /// (`siblings.rs`), or the job has run without a lease and has not ended (`in_place.rs`).
    Nothing,
}

fn conclude(shared: &Shared, job: Arc<RunningJob>, ended: Result<Decision, Refusal>) -> Next {
    let is_final = matches!(&ended, Ok(end) | Err(Refusal::Decided(end) | Refusal::OnBehalf(end, _)) if end.outcome.is_final());

    // A job that runs in place has never left its queue, so there is nothing to release or retry.
    if job.is_in_place() && !is_final {
        shared.running.remove(&job);
        return Next::Nothing;
    }

    match ended {
        Ok(decision) | Err(Refusal::Decided(decision)) => Next::Submit(Run::new(job, decision)),
        Err(Refusal::Surplus(decision)) => Next::Submit(Run::new(job, decision).unrecorded()),
        Err(Refusal::OnBehalf(decision, counted)) => {
            Next::Submit(Run::new(job, decision).counted_as(counted))
        }
        Err(Refusal::Passed) => Next::Nothing,
        Err(Refusal::Later(Duration::ZERO)) if shared.slots.size() == 1 => {
            job.end_attachments();
            Next::ReleaseInOrder(job)
        }
        Err(Refusal::Later(delay)) => Next::Postpone(Run::released(job, delay)),
        Err(Refusal::InTurn(delay)) => Next::Postpone(Run::released(job, delay).keeping_place()),
    }
}

/// Decodes a job, admits it, and calls its handler. Leaves the context of the run in `decoded`.
async fn execute(
    shared: &Arc<Shared>,
    running: &Arc<RunningJob>,
    decoded: &mut Option<JobContext>,
) -> Result<Decision, Refusal> {
    // A shutdown may have begun while the job waited for a runner.
    if shared.stop.is_cancelled() {
        return Err(Refusal::Later(Duration::ZERO));
    }

    let envelope = running
        .envelope()
        .map_err(|error| undecodable(shared, running, &error))?;

    // A suspect is a job that may have killed its workers. Its type is not yet asked for its
    // options; `run_suspect` says why.
    let is_suspect = is_suspect(shared, running);
    let context = decoded.insert(plan(shared, running, envelope, !is_suspect));

    // A suspect is not passed on, since only a worker's own claim can give it the turn to run
    // alone. Other jobs are passed on before `admit`, whose hooks attach values that cannot move.
    if context.plan().handler.is_none() && !is_suspect {
        Box::pin(siblings::pass_on(shared, context)).await?;
    }
    admit(shared, context).await?;

    if is_suspect {
        // Boxed, so that it does not enlarge the future of every job.
        return Box::pin(run_in_turn(
            shared,
            running,
            context,
            run_suspect(shared, running, context),
        ))
        .await;
    }

    Ok(handler::run(shared, context).await)
}

/// Runs a suspect in its turn. Its type is asked for its options only now, because that
/// deserializes the payload, which may be the cause of the crashes. A crash before the turn would
/// leave no mark, so the job would never become a dead letter.
async fn run_suspect(shared: &Shared, running: &Arc<RunningJob>, context: &JobContext) -> Decision {
    let envelope = Arc::clone(context.envelope());
    let asks_type = true;
    handler::run(shared, &plan(shared, running, envelope, asks_type)).await
}

/// Creates the context of a run. The options of the job's type only apply if `asks_type` is set.
fn plan(
    shared: &Shared,
    running: &Arc<RunningJob>,
    job: Arc<Envelope>,
    asks_type: bool,
) -> JobContext {
    let stage = &shared.run;
    let settings = &shared.settings;

    let decoded = shared.queue.codecs().open(&job);
    let json = decoded.as_ref().ok().and_then(Option::as_deref);
    let of_type = if asks_type {
        stage.registry.options(&job, json)
    } else {
        None
    };
    let options = job.options_of_runs(of_type);
    let (retry, max_attempts) = settings.retry_of(options.retry, options.max_attempts);

    let plan = Plan {
        handler: stage.handler_of(&job.name, &running.lease().queue),
        max_attempts,
        retry,
        timeout: Timeout::of(options.timeout.or(settings.timeout)),
        decoded,
        may_leave_unreadable: leaving::may_leave_unreadable(shared),
    };
    JobContext::new(
        job,
        plan,
        Arc::clone(running),
        Arc::clone(&stage.state),
        shared.for_jobs.clone(),
    )
}

/// Ends what features hold for a run, and frees its slot.
///
/// A panic in the `Drop` of a handler's value unwinds through `run`, so the job is never settled.
/// This guard then removes it from the running jobs. Otherwise the worker would renew its lease for
/// ever. The job runs again when the lease has expired.
struct Cleanup<'a> {
    shared: &'a Shared,
    running: Arc<RunningJob>,
}

impl Drop for Cleanup<'_> {
    fn drop(&mut self) {
        self.running.end_attachments();
        if std::thread::panicking() {
            self.shared.running.remove(&self.running);
        }
        self.running.free_slot();
    }
}
