//! The calls of operators.

use std::{sync::Arc, time::Duration};

use goqueue::{
    Error, JobRef, JobStatus, Mover, QueueName, Result,
    driver::{PageRequest, Selection},
};
use tokio::time::{Instant, sleep, timeout_at};

use super::{
    Client, LIMIT, Process, Site, World,
    handlers::{NAMES, group_key},
};
use crate::{
    history::{Call, Event, Key, Reply},
    program::{Action, Label, QUEUES},
};

/// How often a move is repeated until no job stays, and the pause between.
const MOVES: (u32, Duration) = (40, Duration::from_secs(2));

impl Process {
    pub(super) async fn ask(&self, call: Call, answer: impl Future<Output = Result<Reply>>) {
        self.note(Event::Asked(call));
        let reply = match answer.await {
            Ok(reply) => reply,
            Err(
                Error::Unsupported { .. }
                | Error::InvalidSetting { .. }
                | Error::Invalid { .. }
                | Error::UnknownBatch { .. }
                | Error::CancelledBatch { .. }
                | Error::Expired(_),
            ) => Reply::Nothing,
            Err(error) => Reply::Failed(error.to_string()),
        };
        self.note(Event::Answered(reply));
    }

    /// Returns a process of its own in the history, since several handlers of a worker may ask at
    /// once.
    fn asker(&self) -> Self {
        Self {
            pid: self.world.process(Client::Producers, None).pid,
            ..self.clone()
        }
    }

    pub(super) async fn hold(&self, asked: Call, call: impl Future<Output = Result<()>>) {
        self.asker()
            .ask(asked, async { call.await.map(done) })
            .await;
    }

    /// Records that a worker requeues a dead child, whose parent was retried.
    pub(super) async fn note_requeued_child(
        &self,
        which: &Selection,
        requeue: impl Future<Output = Result<u64>>,
    ) -> Result<u64> {
        let child = match (self.client, which) {
            (Client::Worker(_), Selection::Ids(ids)) => ids
                .first()
                .and_then(|id| self.world.known.lock().keys.get(id).copied()),
            _ => None,
        };
        let Some(child) = child else {
            return requeue.await;
        };
        let asker = self.asker();
        asker.note(Event::Asked(Call::RetryChild(child)));
        let requeued = requeue.await;
        asker.note(Event::Answered(match &requeued {
            Ok(count) => done_if(*count > 0),
            Err(error) => Reply::Failed(error.to_string()),
        }));
        requeued
    }

    /// Returns the latest job with this label whose id is known.
    pub(super) fn find(&self, label: Label) -> Option<(Key, JobRef)> {
        let all = Key { label, round: 0 }..=Key {
            label,
            round: u64::MAX,
        };
        let (key, id) = self
            .world
            .known
            .lock()
            .jobs
            .range(all)
            .next_back()
            .map(|(key, id)| (*key, *id))?;
        Some((key, self.queue().job(self.world.queue_of(key), id)))
    }

    /// Does nothing, and returns `None`, if what the action refers to does not exist yet.
    pub(super) async fn operate(&self, action: Action) -> Option<()> {
        let (world, queue) = (&self.world, self.queue());
        match action {
            Action::Status(label) => {
                let (key, job) = self.find(label)?;
                self.ask(Call::Status(key), async {
                    job.status().await.map(Reply::Status)
                })
                .await;
            }
            Action::Result(label, wait) => {
                let (key, job) = self.find(label)?;
                let result = async {
                    // A packed job has no output.
                    let reply = match world.specs.batches.contains_key(&label) {
                        true => (job.result(wait.0).await).map(|()| Reply::Status(JobStatus::Done)),
                        false => job.result(wait.0).await.map(Reply::Output),
                    };
                    match reply {
                        Err(Error::NoResult { status, .. }) => Ok(Reply::Status(*status)),
                        reply => reply,
                    }
                };
                self.ask(Call::Result(key, wait.0), result).await;
            }
            Action::Watch(label, time) => {
                let (key, job) = self.find(label)?;
                self.watch(key, &job, time.0).await;
            }
            Action::Cancel(label) => {
                let (key, job) = self.find(label)?;
                self.ask(Call::Cancel(key), async {
                    job.cancel().await.map(Reply::Cancelled)
                })
                .await;
            }
            Action::CancelIn {
                job,
                open_for,
                rolls_back,
                exits,
            } => {
                self.cancel_in(job, open_for.0, rolls_back, exits).await?;
            }
            Action::RunNow(label) => {
                let (key, job) = self.find(label)?;
                self.ask(Call::RunNow(key), async {
                    job.run_now().await.map(done_if)
                })
                .await;
            }
            Action::StopRun => {
                // The job that has run longest, since most others have ended by the time that a
                // worker learns of it.
                let (key, id) = {
                    let known = world.known.lock();
                    let ((_, id, _), _) = known.running.iter().min_by_key(|(_, start)| **start)?;
                    (*known.keys.get(id)?, *id)
                };
                let job = queue.job(QUEUES[world.spec(key).queue], id);
                self.ask(Call::StopRun(key), async {
                    job.stop_run().await.map(done_if)
                })
                .await;
            }
            Action::CancelNamed(number, kind) => {
                let cancel = queue.cancel_named(QUEUES[number], NAMES[kind as usize]);
                self.ask(Call::CancelNamed(number, kind), async {
                    cancel.await.map(done)
                })
                .await;
            }
            Action::CancelBatch(label) => {
                let all = Key { label, round: 0 }..=Key {
                    label,
                    round: u64::MAX,
                };
                let (key, id) = world
                    .known
                    .lock()
                    .batches
                    .range(all)
                    .next_back()
                    .map(|(key, id)| (*key, *id))?;
                let cancel = async {
                    match world.specs.batches[&label].is_workflow {
                        true => queue.workflow_by_id(id).cancel().await.map(done_if),
                        false => queue.batch_by_id(id).cancel().await.map(done_if),
                    }
                };
                self.ask(Call::CancelBatch(key), cancel).await;
            }
            Action::CancelTagged(label) => self.cancel_tagged(label).await?,
            Action::MovePacked(label) => self.move_packed(label).await?,
            Action::Pause(number, time) => {
                let pause = queue.pause(QUEUES[number]).resume_after(time.0);
                self.ask(Call::Pause(number, time.0), async { pause.await.map(done) })
                    .await;
            }
            Action::Resume(number) => {
                self.ask(Call::Resume(number), async {
                    queue.resume(QUEUES[number]).await.map(done)
                })
                .await;
            }
            Action::Purge(number) => {
                let purge = async {
                    queue
                        .inspect()?
                        .purge(&QueueName::new(QUEUES[number])?)
                        .await
                        .map(done)
                };
                self.ask(Call::Purge(number), purge).await;
            }
            Action::Select(selected) => {
                let change = async { selected.run(&queue).await.map(done) };
                self.ask(Call::Select(selected), change).await;
            }
            Action::RetryDead(number) => self.treat_dead(number, Call::RetryDead).await?,
            Action::DeleteDead(number) => self.treat_dead(number, Call::DeleteDead).await?,
            Action::Schedule(number, change) => self.change_schedule(number, change).await,
            Action::SetConcurrency(jobs) => {
                let limit = world
                    .program
                    .setup
                    .limit()?
                    .concurrency
                    .and(world.limit(Some(jobs)))?;
                self.ask(Call::SetConcurrency(jobs), async {
                    queue.set_limit(LIMIT, limit).await.map(done)
                })
                .await;
            }
            Action::HoldLimit(time) => {
                world.program.setup.limit()?;
                self.ask(Call::HoldLimit(time.0), async {
                    queue.hold_limit(LIMIT, time.0).await.map(done)
                })
                .await;
            }
            Action::HoldGroup(number, group, time) => {
                let key = group_key(group);
                let hold = queue.hold_group(QUEUES[number], &key, time.0);
                let call = Call::HoldGroup(number, group, time.0);
                self.ask(call, async { hold.await.map(done) }).await;
            }
            Action::ResumeGroup(number, group) => {
                let key = group_key(group);
                let resume = async { queue.resume_group(QUEUES[number], &key).await.map(done) };
                self.ask(Call::ResumeGroup(number, group), resume).await;
            }
            Action::Backlog(number) => {
                let count =
                    async { Ok(Reply::Backlog(queue.backlog(QUEUES[number]).await?.into())) };
                self.ask(Call::Backlog(number), count).await;
            }
            Action::Why(label) => {
                let (key, job) = self.find(label)?;
                let why = queue.why_waiting(QUEUES[world.spec(key).queue], job.id());
                self.ask(Call::Why(key), async { why.await.map(Reply::Reasons) })
                    .await;
            }
            _ => return None,
        }
        Some(())
    }

    /// Follows a job for some time. The answer is `Done` when the stream ends, and `Nothing` when
    /// the time is over.
    async fn watch(&self, key: Key, job: &JobRef, time: Duration) {
        let (mut updates, until, mut goes_on) = (job.watch(), Instant::now() + time, true);
        while std::mem::take(&mut goes_on) {
            let next = async {
                match timeout_at(until, updates.next()).await {
                    Ok(Some(status)) => {
                        goes_on = status.is_ok();
                        status.map(Reply::Status)
                    }
                    Ok(None) => Ok(Reply::Done),
                    Err(_) => Ok(Reply::Nothing),
                }
            };
            self.ask(Call::Watch(key), next).await;
        }
    }

    /// Requeues or deletes each dead letter of a queue by its id.
    async fn treat_dead(&self, number: usize, call: fn(Key) -> Call) -> Option<()> {
        let name = QueueName::new(QUEUES[number]).ok()?;
        // One operator at a time, so that the history shows which call has requeued a letter.
        let _turn = self.world.fleet.requeueing.lock().await;
        let (observer, queue) = (self.world.observer().queue(), self.queue());
        let letters = observer
            .inspect()
            .ok()?
            .dead_letters(&name, PageRequest::first(10))
            .await
            .ok()?;
        // All are noted now, since the retry of a parent also requeues its dead child. A later note
        // would look like another death of that child.
        for letter in &letters.items {
            self.world.see_letter(letter);
        }

        for letter in letters.items {
            let Some(key) = self.world.known.lock().keys.get(&letter.id).copied() else {
                continue;
            };
            let change = async {
                let (inspect, which) = (queue.inspect()?, Selection::Ids(vec![letter.id]));
                let count = match call(key) {
                    Call::DeleteDead(_) => inspect.delete_dead(&name, which).await?,
                    _ => inspect.requeue_dead(&name, which).await?,
                };
                Ok(done_if(count > 0))
            };
            self.ask(call(key), change).await;
        }
        Some(())
    }
}

fn done<T>(_: T) -> Reply {
    Reply::Done
}

fn done_if(has_changed: bool) -> Reply {
    if has_changed {
        Reply::Done
    } else {
        Reply::Nothing
    }
}

impl World {
    /// Changes backends as the guide says: stops producers and workers, moves the backlog, and
    /// starts the workers.
    pub(super) async fn move_jobs(
        self: &Arc<Self>,
        keeps_store: bool,
        mut dies_after: Option<u32>,
    ) {
        let from = *self.layout.lock();
        if from.jobs == Site::Target {
            return;
        }
        self.wait_for_steps().await;
        self.remote_work.close();
        self.remote_work.wait().await;
        let keeps_store = keeps_store || from.store != from.jobs || !self.specs.batches.is_empty();
        let store = if keeps_store {
            from.store
        } else {
            Site::Target
        };
        let moving = async {
            self.stop_fleet().await;
            for _ in 0..MOVES.0 {
                let process = self.process(Client::Producers, dies_after.take());
                let target = process.queue_at(Site::Target, store, &self.producers);
                let queues = QUEUES.into_iter().chain(self.queue_of_ticks());
                let mover = Mover::new(&process.queue(), &target).queues(queues);
                let moved = process.live(mover.run()).await;
                // SQS hides delayed jobs from a move, and its counts are approximate.
                if matches!(moved, Some(Ok(report)) if report.left.is_empty())
                    && self.live_jobs(from.jobs).await == 0
                {
                    return Ok(Reply::Done);
                }
                sleep(MOVES.1).await;
            }
            Ok(Reply::Failed("jobs stay in the source".into()))
        };
        self.process(Client::Producers, None)
            .ask(Call::Move, moving)
            .await;
        *self.layout.lock() = super::Layout {
            jobs: Site::Target,
            store,
            ..from
        };
        self.start_fleet(self.program.workers());
    }
}
