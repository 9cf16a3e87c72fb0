//! The way of one job from its slot to the settler.

use std::{sync::Arc, time::Duration};

use tokio::time::Instant;

use super::{
    Ready,
    admission::{admit, undecodable},
    handler, siblings,
    suspects::{is_suspect, run_alone},
};
use crate::{
    context::{JobContext, Plan, RunningJob},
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
    running.occupy(slot);
    let _cleanup = Cleanup {
        shared: &shared,
        running: Arc::clone(&running),
    };
    let (started, mut context) = (Instant::now(), None);
    let ended = execute(&shared, &running, &mut context).await;
    if let Some(refunds) = running.attachments.refunds()
        && !shared.is_store_away()
    {
        Box::pin(shared.abort.run_until_cancelled(refunds)).await;
    }
    let ends = |decision: &Decision| decision.outcome.is_final();
    if running.is_in_place() && !matches!(&ended, Ok(end) | Err(Refusal::Decided(end)) if ends(end))
    {
        return shared.running.remove(&running);
    }
    let mut run = match ended {
        Ok(decision) | Err(Refusal::Decided(decision)) => Run::new(running, decision),
        Err(Refusal::Surplus(decision)) => Run::new(running, decision).unrecorded(),
        Err(Refusal::Passed) => return,
        Err(Refusal::Later(Duration::ZERO)) if shared.slots.size() == 1 => {
            running.end_attachments();
            Box::pin(after_later_jobs(&shared, &running)).await;
            // Not through the settler: while the job keeps its slot, the worker claims no later job.
            return Box::pin(release_all(&shared, vec![running])).await;
        }
        Err(Refusal::Later(delay)) => {
            return shared.settle.send(Run::released(running, delay)).await;
        }
        Err(Refusal::InTurn(delay)) => {
            return shared
                .settle
                .send(Run::released(running, delay).keeping_place())
                .await;
        }
    };
    measure(&shared, &mut run, context.as_ref(), started);
    if shared.stop.is_cancelled() && run.decision.verdict == Decision::released().verdict {
        Box::pin(after_later_jobs(&shared, &run.running)).await;
    }
    submit(&shared, run).await;
}

/// Waits until the prefetched jobs are released, unless the worker has or gets several slots. On some backends each release goes
/// to the front of the queue, so the job that came before them has to be released last. In a shutdown, it also waits for the kept
/// jobs of its queue.
async fn after_later_jobs(shared: &Shared, job: &RunningJob) {
    let released = async {
        shared.unstarted.wait().await;
        if shared.stop.is_cancelled() {
            shared.settle.kept.ended_in(&job.lease().queue).await;
        }
    };
    tokio::select! {
        biased;
        () = shared.slots.several() => {}
        () = released => {}
    }
}

/// Decodes a job, admits it, and calls its handler. Leaves the context of the run in `decoded`.
async fn execute(
    shared: &Shared,
    running: &Arc<RunningJob>,
    decoded: &mut Option<JobContext>,
) -> Result<Decision, Refusal> {
    if shared.stop.is_cancelled() {
        return Err(Refusal::Later(Duration::ZERO));
    }
    let envelope = running
        .envelope()
        .map_err(|error| undecodable(shared, running, &error))?;
    let is_suspect = is_suspect(shared, running);
    let context = decoded.insert(plan(shared, running, envelope, !is_suspect));
    if context.plan().handler.is_none() && !is_suspect {
        Box::pin(siblings::pass_on(shared, context)).await?;
    }
    admit(shared, context).await?;
    if is_suspect {
        // Boxed, so that it does not enlarge the future of every job.
        return Box::pin(run_alone(
            shared,
            context,
            run_suspect(shared, running, context),
        ))
        .await;
    }
    Ok(handler::run(shared, context).await)
}

/// Asks the type for its options only now: that may deserialize the payload, which may be what crashes workers.
async fn run_suspect(shared: &Shared, running: &Arc<RunningJob>, context: &JobContext) -> Decision {
    let envelope = Arc::clone(context.envelope());
    handler::run(shared, &plan(shared, running, envelope, true)).await
}

/// Creates the context of a run.
fn plan(
    shared: &Shared,
    running: &Arc<RunningJob>,
    job: Arc<Envelope>,
    asks_type: bool,
) -> JobContext {
    let (stage, settings) = (&shared.run, &shared.settings);
    let decoded = shared.queue.codecs().open(&job);
    let json = decoded.as_ref().ok().and_then(Option::as_deref);
    let of_type = asks_type
        .then(|| stage.registry.options(&job, json))
        .flatten();
    let options = job.options_of_runs(of_type);
    let (retry, max_attempts) = settings.retry_of(options.retry, options.max_attempts);
    let plan = Plan {
        handler: stage.handler_of(&job.name, &running.lease().queue),
        max_attempts,
        retry,
        timeout: options.timeout.or(settings.timeout),
        decoded,
    };
    JobContext::new(
        job,
        plan,
        Arc::clone(running),
        Arc::clone(&stage.state),
        shared.queue.clone(),
    )
}

/// Ends what features hold for a run, and frees its slot.
///
/// Also removes the job if dropping its handler panics, which is not caught like other panics. The job
/// is then never settled and runs again after its lease has expired.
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
