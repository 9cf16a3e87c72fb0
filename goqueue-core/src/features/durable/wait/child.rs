//! The child's side of a call, in which a parent waits for a child job.
//!
//! The worker stores the child's result (its *ending*) and wakes the parent before the child leaves
//! its queue. If the worker is lost in between, the child is delivered again, finds the ending and
//! does not run.

use std::collections::BTreeMap;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::mpsc;

use super::{
    copies::{forget_choices, is_chosen},
    record::{Ending, Failure, On, Stamp, Start, caller_key, second_chance_name, start_key},
    wake::{Sleeper, wake},
};
use crate::{
    codec::{Codecs, StoredValue},
    context::{Attachment, JobContext, RunningJob},
    error::{Result, capability},
    job::parent::Parent,
    queue::Queue,
    step::{self, KEEP},
    store::{Clock, Store, Write, decode},
    telemetry::JobOutcome,
    worker::{
        Decision, Onward, Run, Shared, Tries, add_simultaneous, ask_store,
        hooks::{BeforeRun, Check, Recorder, Refusal},
    },
};

/// The maximum number of endings to store with one call.
const MAX_GROUP: usize = 200;

/// A running job that has a parent.
#[derive(Debug)]
struct Called {
    parent: Parent,
    output: Mutex<Option<StoredValue>>,
}

impl Attachment for Called {
    fn passes_output(&self) -> bool {
        true
    }

    fn set_output(&self, output: Option<&StoredValue>) {
        *self.output.lock() = output.cloned();
    }
}

/// Passes each end of a child on to its parent.
pub(crate) struct Children(pub(crate) Clock);

impl BeforeRun for Children {
    fn check<'a>(&'a self, _: &'a Shared, job: &'a JobContext) -> Option<Check<'a>> {
        let parent = job.envelope().parent.as_deref()?.clone();
        let output = Mutex::default();
        job.running()
            .attachments
            .add(Box::new(Called { parent, output }));

        None
    }
}

/// Keeps a child from running if it has ended before, or if another copy of it runs.
pub(crate) struct StoredEndings;

impl BeforeRun for StoredEndings {
    fn check<'a>(&'a self, shared: &'a Shared, job: &'a JobContext) -> Option<Check<'a>> {
        let parent = job.envelope().parent.as_deref()?;
        let admit = move || async move {
            let store = shared.patient.store(capability::WAITS)?;
            if let Some(copy) = parent.copy
                && !is_chosen(store, job.envelope(), copy).await?
            {
                let reason = "another copy of this job has started";
                return Ok(Err(Refusal::Surplus(Decision::discarded(reason))));
            }

            let key = step::key(parent.id, &parent.step);
            let ending = store.get::<Ending>(&key).await?;
            let ending = ending.filter(|ending| ending.child == Some(job.id()));
            let decision = match ending.map(|ending| shared.queue.codecs().reveal(ending.failure)) {
                Some(None) => Decision::succeeded(),
                Some(Some(Failure::Cancelled)) => Decision::cancelled(),
                Some(Some(Failure::Discarded { reason })) => Decision::discarded(&reason),
                // A dead child runs, since its dead letter may have been requeued.
                _ => return Ok(Ok(())),
            };
            Ok(Err(Refusal::Decided(decision)))
        };

        (job.attempt() > 1 || parent.is_repeated || parent.copy.is_some())
            .then(|| Box::pin(ask_store(shared, job.running(), admit)) as _)
    }
}

impl Recorder for Children {
    fn wants(&self, job: &RunningJob, decision: &Decision) -> bool {
        decision.outcome.is_final() && job.attachments.get::<Called>().is_some()
    }

    fn record<'a>(
        &'a self,
        shared: &'a Shared,
        mut runs: mpsc::Receiver<Run>,
        onward: Onward<'a>,
    ) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let mut group = Vec::new();
            while runs.recv_many(&mut group, MAX_GROUP).await > 0 {
                add_simultaneous(&mut runs, &mut group, MAX_GROUP).await;

                let mut tries = Tries::new(shared, "pass the end of jobs on to their parents");
                while let Err(error) = record(&shared.patient, &self.0, &group).await
                    && let Some(pause) = tries.after(&error, &mut group)
                {
                    pause.await;
                }
                drop(tries);

                for run in group.drain(..) {
                    onward.send(run).await;
                }
            }
        })
    }
}

async fn record(queue: &Queue, clock: &Clock, runs: &[Run]) -> Result<()> {
    let store = queue.store(capability::WAITS)?;

    let has_failed = |run: &&Run| {
        let called = run.running.attachments.get::<Called>();
        run.decision.outcome != JobOutcome::Succeeded
            && called.is_some_and(|called| called.parent.copy.is_some())
    };
    let failed = runs.iter().filter(has_failed);
    forget_choices(store, failed.map(|run| run.running.lease().id).collect()).await?;

    let now = clock.estimate(store).await?;
    end_calls(
        queue,
        &Vec::from_iter(
            runs.iter()
                .filter_map(|run| end_of(run, now, queue.codecs())),
        ),
    )
    .await
}

fn end_of(run: &Run, now: u64, codecs: &Codecs) -> Option<(Parent, Ending)> {
    let called = run.running.attachments.get::<Called>()?;
    let error = run.decision.error.clone().unwrap_or_default();
    let failure = match run.decision.outcome {
        JobOutcome::Succeeded => None,
        JobOutcome::Dead(reason) => Some(Failure::Dead { reason, error }),
        JobOutcome::Discarded => Some(Failure::Discarded { reason: error }),
        _ => Some(Failure::Cancelled),
    };

    let ending = match codecs.conceal(failure) {
        Some(failure) => Ending::failed(failure),
        None => Ending::of(called.output.lock().clone().unwrap_or_default()),
    };
    let mut ending = ending.of_child(run.running.lease().id).at(Stamp::new(now));
    ending.tags = run
        .running
        .envelope()
        .map(|job| job.tags.clone())
        .unwrap_or_default();

    Some((called.parent.clone(), ending))
}

/// Stores the endings of children, and wakes their parents.
pub(super) async fn end_calls(queue: &Queue, ends: &[(Parent, Ending)]) -> Result<()> {
    let store = queue.store(capability::WAITS)?;

    // A parent that is retried from a call has cancelled the former child. That end is not the
    // result of the new call.
    let failed = ends.iter().filter(|(_, ending)| ending.failure.is_some());
    let mut keys = Vec::from_iter(failed.map(|(parent, _)| start_key(parent.id, &parent.step)));
    keys.sort_unstable();
    keys.dedup();
    let starts = store.get_all::<Start>(&keys).await?;
    let starts = BTreeMap::from_iter(keys.into_iter().zip(starts));

    let mut current = BTreeMap::new();
    let mut parents = Vec::new();
    for (parent, ending) in ends {
        let key = start_key(parent.id, &parent.step);
        let is_current =
            |start: &Start| matches!(&start.on, On::Child(child) if ending.child == Some(child.id));
        if ending.failure.is_none() || starts[&key].as_ref().is_some_and(is_current) {
            current.entry(key).or_insert((parent, ending));
            parents.push(Sleeper {
                job: parent.id,
                queue: parent.queue.clone(),
                waiter: caller_key(parent.id, &parent.step),
            });
        }
    }

    let write = |(parent, ending): &(&Parent, &Ending)| ending.write(parent.id, &parent.step);
    let done = store
        .write(Vec::from_iter(current.values().map(write)))
        .await?;

    for ((parent, ending), is_done) in current.into_values().zip(done) {
        if !is_done {
            note_second_end(store, parent, ending).await?;
        }
    }

    wake(queue, &parents).await
}

/// Notes that a child which was dead has ended again, for a
/// [retry of its parent](super::call::take_up). The first ending stays, since the parent may have gone
/// on with it. Another death is added to that ending, and so is deleted with it. Any other end leaves
/// no dead letter that the parent could requeue, so it gets a record of its own.
async fn note_second_end(store: Store<'_>, parent: &Parent, second: &Ending) -> Result<()> {
    let key = step::key(parent.id, &parent.step);
    let stored = store.read_one(&key).await?;

    if let Some(mut first) = decode::<Ending>(&key, stored.as_ref())?
        && let Some(stored) = &stored
    {
        if !first.is_dead() || first.child != second.child {
            return Ok(());
        }

        let note = if second.is_dead() {
            first.later_failure.clone_from(&second.failure);
            Write::replace(key, Some(stored), &first)
        } else {
            let key = step::key(parent.id, &second_chance_name(&parent.step));
            Write::set(key, second).tagged(&second.tags)
        };
        store.write_one(note.expires_in(KEEP)).await?;
    }

    // The parent may have deleted the first ending just now.
    store
        .write_one(second.write(parent.id, &parent.step))
        .await
        .map(drop)
}
