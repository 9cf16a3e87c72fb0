//! However a waiting job is ended, every feature learns of it.
//!
//! The table has a row for each cause. Each row is run on a member of a batch and on a child, in a
//! queue that is idle, has a backlog or is paused. The table of operations in `rigs/table`
//! has the ends of whole batches, workflows and parents.

mod erasing;
mod jobs;
mod paths;

use std::{sync::Arc, time::Duration};

use goqueue_core::{
    Batch, EndCause, Error, Job, JobId, JobStatus, Queue, Result,
    driver::{Feature, InspectCapability, Selection},
    finished::FinishedOutcome,
};

use self::jobs::{OTHER, Relative, Subject, subject, until_waiting, worker};
pub(crate) use self::{
    erasing::erasing_leaves_no_data_of_jobs_however_they_ended,
    paths::every_way_to_end_a_job_has_one_result_for_every_kind,
};
use super::{c26_waits::parts, finished_store::keeper};
use crate::{
    check::{not_applicable, promise},
    harness::Harness,
    tools::{
        FAR, QUEUE, TestWorker,
        parts::{Part, Parts},
        queue_name,
    },
    wrap::FaultyDriver,
};

#[derive(Clone, Copy, Debug, PartialEq)]
enum Tie {
    Member,
    Child,
}

/// The requirements of a cause, and the cause of the next row. A cause that ends all jobs of a name
/// or a queue comes after the others.
struct Row {
    ties: &'static [Tie],
    needs_lookups: bool,
    next: Option<EndCause>,
}

fn row(cause: EndCause) -> Row {
    use {EndCause::*, Tie::*};
    let (ties, needs_lookups, next): (&[Tie], _, _) = match cause {
        Cancelled => (&[Member, Child], false, Some(BatchCancelled)),
        BatchCancelled => (&[Member], false, Some(Replaced)),
        Replaced => (&[Member, Child], true, Some(Duplicate)),
        // Only a move has this cause, and needs a second backend.
        Duplicate => (&[], true, Some(Deleted)),
        Deleted => (&[Member, Child], true, Some(ByName)),
        ByName => (&[Member, Child], false, Some(Purged)),
        Purged => (&[Member, Child], true, None),
    };

    Row {
        ties,
        needs_lookups,
        next,
    }
}

/// Returns the cells of the table that apply to a backend.
fn cells(p: &Parts<'_>) -> Vec<(EndCause, Tie)> {
    let can_replace =
        p.b.driver
            .routing()
            .is_some_and(|routing| routing.supports(Feature::Replace));

    let causes = std::iter::successors(Some(EndCause::Cancelled), |cause| row(*cause).next);
    let causes = causes.filter(|cause| {
        (can_look_up(p) || !row(*cause).needs_lookups)
            && (can_replace || *cause != EndCause::Replaced)
    });
    Vec::from_iter(causes.flat_map(|cause| row(cause).ties.iter().map(move |tie| (cause, *tie))))
}

fn can_look_up(p: &Parts<'_>) -> bool {
    p.b.can().inspect == InspectCapability::Full
}

async fn keeping_finished(mut p: Parts<'_>) -> Parts<'_> {
    let mut config = p.queue.config().clone();
    config.finished.keep = Some(FAR);
    p.queue = p
        .queue
        .with_config(config)
        .with_finished(keeper(&p.b).await);
    p
}

/// A job that waits to be ended.
struct Cell {
    cause: EndCause,
    key: String,
    id: JobId,
    child: JobId,
    /// `None` if the job has a parent instead.
    batch: Option<Batch>,
}

impl Cell {
    async fn new(p: &Parts<'_>, worker: &TestWorker, (cause, tie): (EndCause, Tie)) -> Self {
        let key = format!("{cause:?} {tie:?}");
        let is_named = cause == EndCause::ByName;
        let has_key = cause == EndCause::Replaced;

        let create = async |queue: &Queue| {
            let end = queue
                .enqueue(Part::Note(format!("{key}: ended")))
                .queue(OTHER);
            queue
                .batch(&key)
                .on_end(end)
                .enqueue_all([subject(queue, &key, is_named, has_key)])
                .await
        };

        let batch = match tie {
            Tie::Child => {
                let parent = Relative::Parent {
                    key: key.clone(),
                    is_named,
                    has_key,
                };
                p.queue.enqueue(parent).await.expect("the job is stored");
                None
            }
            Tie::Member => Some(create(&p.queue).await.expect("the batch is stored")),
        };

        let (id, child) = until_waiting(p, worker, &key).await;
        if cause == EndCause::Deleted {
            p.queue.signal(&key, ()).await.expect("the signal is sent");
            let inspect = p.queue.inspect().expect("it has lookups");
            let name = queue_name(QUEUE);
            p.b.until("the job is dead", async || {
                matches!(inspect.dead_letter(&name, id).await, Ok(Some(_)))
            })
            .await;
        }

        Self {
            cause,
            key,
            id,
            child,
            batch,
        }
    }

    async fn end(&self, queue: &Queue) -> Result<()> {
        let name = queue_name(QUEUE);
        let rival = || {
            queue
                .enqueue(Part::Discard)
                .unique_key(&self.key)
                .delay(FAR)
        };

        match self.cause {
            EndCause::Cancelled => queue.job(QUEUE, self.id).cancel().await.map(drop),
            EndCause::ByName => queue.cancel_named(QUEUE, Subject::<true>::NAME).await,
            EndCause::BatchCancelled => {
                let batch = self.batch.as_ref().expect("it is a member");
                queue.batch_by_id(batch.id()).cancel().await.map(drop)
            }
            EndCause::Purged => queue.inspect()?.purge(&name).await.map(drop),
            EndCause::Replaced => rival().replace().await.map(drop),
            EndCause::Duplicate => unreachable!("this cause has no cell"),
            EndCause::Deleted => queue
                .inspect()?
                .delete_dead(&name, Selection::Ids(vec![self.id]))
                .await
                .map(drop),
        }
    }

    /// Waits until each listener knows of the end.
    async fn check(&self, p: &Parts<'_>) {
        let key = &self.key;
        let job = p.queue.job(QUEUE, self.id);
        let is_dead = self.cause == EndCause::Deleted;
        let is_right = |status: &JobStatus| match status {
            JobStatus::Dead { .. } => is_dead,
            status => !is_dead && *status == JobStatus::Cancelled,
        };

        let result = job.result::<()>(p.b.patience()).await;
        promise!(matches!(&result, Err(Error::NoResult { status, .. }) if is_right(status)), "`result` has the end ({key})"; "{result:?}");
        let status = job.status().await;
        promise!(status.as_ref().is_ok_and(is_right), "`status` has the end ({key})"; "{status:?}");

        let outcome = if is_dead {
            FinishedOutcome::Dead
        } else {
            FinishedOutcome::Cancelled
        };
        let is_listed = async || matches!(p.queue.finished_job(self.id).await, Ok(Some(job)) if job.outcome == outcome);
        p.b.until(&format!("the job is listed as finished ({key})"), is_listed)
            .await;

        match &self.batch {
            Some(_) => p.until_noted(&format!("{key}: ended")).await,
            None if is_dead => {
                p.until_noted(&format!("{key}: is dead: {}", jobs::SECRET))
                    .await;
            }
            None => p.until_noted(&format!("{key}: was cancelled")).await,
        }

        let has_stopped = async || {
            p.queue.job(OTHER, self.child).status().await.ok() == Some(JobStatus::Cancelled)
        };
        p.b.until(
            &format!("the child of the job is cancelled ({key})"),
            has_stopped,
        )
        .await;
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Load {
    Idle,
    Backlog,
    Paused,
}

async fn table(p: Parts<'_>, load: Load) {
    let p = keeping_finished(p).await;
    let own = worker(&p, QUEUE, 1);
    let _other = worker(&p, OTHER, 4);

    let mut all = Vec::new();
    for cell in cells(&p) {
        all.push(Cell::new(&p, &own, cell).await);
    }

    match load {
        Load::Idle => {}
        Load::Paused => p.queue.pause(QUEUE).await.expect("the queue is paused"),
        Load::Backlog => {
            let hanging = p
                .queue
                .enqueue(Part::Hang)
                .await
                .expect("the job is stored");
            p.until_noted(&format!("hangs {}", hanging.id())).await;
            p.queue
                .enqueue_all((0..150).map(|_| Part::Hang))
                .await
                .expect("the jobs are stored");

            // A job that was woken shows no sign of its earlier run.
            let ids = Vec::from_iter(all.iter().map(|cell| cell.id));
            let inspect = p.queue.inspect().expect("it has lookups");
            inspect
                .run_now(&queue_name(QUEUE), &ids)
                .await
                .expect("the jobs are due");
        }
    }

    for cell in &all {
        cell.end(&p.queue).await.expect("the call succeeds");
        cell.check(&p).await;

        let has_no_steps = async || {
            p.queue
                .steps(cell.id)
                .await
                .is_ok_and(|steps| steps.is_empty())
        };
        p.b.until(
            &format!("the steps of the job are deleted ({})", cell.key),
            has_no_steps,
        )
        .await;
    }
}

pub(crate) async fn every_cause_reaches_every_listener(h: &dyn Harness) {
    let Some(p) = parts(h).await else { return };

    // Without lookups, only a worker with a free slot can end a job.
    if !can_look_up(&p) {
        return table(p, Load::Idle).await;
    }

    // A backlog asks the most of a driver: it has to find and remove each job behind others. The
    // other loads differ only in what the core does, so they need no server.
    let is_virtual = p.b.timing.is_virtual;
    table(p, Load::Backlog).await;
    if is_virtual {
        for load in [Load::Idle, Load::Paused] {
            table(Parts::new(h).await, load).await;
        }
    }
}

pub(crate) async fn every_cause_reaches_every_listener_if_the_caller_is_lost_at_any_call(
    h: &dyn Harness,
) {
    /// The time in which workers take over from a lost caller. The second value is for a deleted
    /// dead letter, whose remaining records are only found by a periodic review.
    const TAKE_OVER: [Duration; 2] = [Duration::from_secs(40), Duration::from_secs(700)];

    let Some(p) = parts(h).await else { return };
    // `size` returns its first argument only for the memory driver.
    if p.size(1, 0) == 0 || !p.b.timing.is_virtual {
        return not_applicable(
            "this does not depend on the backend, and takes hours on a real clock",
        );
    }

    for cell in cells(&p) {
        for calls in 1.. {
            let p = keeping_finished(Parts::new(h).await).await;
            let own = worker(&p, QUEUE, 1);
            let _other = worker(&p, OTHER, 4);
            let cell = Cell::new(&p, &own, cell).await;

            let driver = FaultyDriver::new(Arc::clone(&p.b.driver));
            let faults = driver.faults();
            faults.cut_after(calls);
            let caller = Queue::new(driver).with_config(p.queue.config().clone());
            let ended = cell
                .end(&caller.with_finished(Arc::clone(&p.b.driver)))
                .await;

            if faults.is_cut() {
                p.b.elapse(TAKE_OVER[usize::from(cell.cause == EndCause::Deleted)])
                    .await;
            }
            if ended.is_err() && matches!(p.queue.job(QUEUE, cell.id).info().await, Ok(Some(_))) {
                cell.end(&p.queue).await.expect("the call is repeated");
            }

            cell.check(&p).await;
            if !faults.is_cut() {
                break;
            }
        }
    }
}
