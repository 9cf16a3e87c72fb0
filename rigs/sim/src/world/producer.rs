//! Enqueues jobs, batches and workflows.

use std::{collections::BTreeMap, time::Duration};

use goqueue::{
    BatchId, Enqueued, Error, JobContext, Queue, Result,
    batch::{BatchBuilder, BatchStart},
    driver::PushOutcome,
    middleware::ExpireExt,
    queue::{Enqueue, EnqueueAll},
    workflow::WorkflowBuilder,
};
use tokio::time::sleep;

use super::{
    Client, Process, World,
    deploys::Renamed,
    handlers::{Bulk, Forwarded, Plain, Unknown},
    told,
};
use crate::{
    history::{Call, Event, Key, Reply, Told},
    program::{BatchSpec, Form, JobSpec, Kind, Labelled, QUEUES, Route},
};

/// How long after the first call to create a batch it is repeated. Later, the batch may no longer
/// be kept.
const REPEATED_FOR: Duration = Duration::from_secs(600);
const REPEAT_AFTER: Duration = Duration::from_secs(2);

/// Sets what batches and workflows have in common.
macro_rules! with_options {
    ($builder:expr, $world:expr, $queue:expr, $key:expr, $spec:expr) => {{
        let (mut builder, spec) = ($builder, $spec);
        let callback = |job: &Labelled<JobSpec>| $world.request($queue, $key.with(job.label));
        if let Some(job) = &spec.on_success {
            builder = builder.on_success(callback(job));
        }
        if let Some(job) = &spec.on_end {
            builder = builder.on_end(callback(job));
        }
        if let Some(job) = &spec.on_first_failure {
            builder = builder.on_first_failure(callback(job));
        }
        if spec.has_key {
            builder = builder.key(format!("{:?}", $key));
        }
        if let Some(tag) = $world.tag($key) {
            builder = builder.tag(tag);
        }
        if let Some(deadline) = spec.deadline {
            builder = builder.deadline(deadline.0);
        }
        if let Some(keep) = spec.keep {
            builder = builder.keep(keep.0);
        }
        builder
    }};
}

impl World {
    /// Returns the call that enqueues a job.
    pub(super) fn request(&self, queue: &Queue, job: Key) -> Enqueue {
        let spec = &self.declared.jobs[&job.label];
        let request = match spec.kind {
            Kind::Plain if spec.form == Form::NewName => {
                queue.enqueue(Renamed::from(self.task(job)))
            }
            Kind::Plain => queue.enqueue::<Plain>(self.task(job)),
            Kind::Bulk => queue.enqueue::<Bulk>(self.task(job)),
            Kind::Unknown => queue.enqueue::<Unknown>(self.task(job)),
            Kind::Forwarded => queue.enqueue::<Forwarded>(self.task(job)),
        };
        let mut request = request.queue(QUEUES[spec.queue]).delay(spec.delay.0);
        if let Some(time) = spec.expires {
            request = request.expires_in(spec.delay.0 + time.0);
        }
        if spec.replace {
            request.replace()
        } else {
            request
        }
    }

    /// Returns one call for several jobs, if the route asks for that or they have the same options.
    fn request_all(&self, queue: &Queue, jobs: &[Key], route: &Route) -> Option<EnqueueAll> {
        if route.in_one_call {
            return Some(queue.enqueue_all(jobs.iter().map(|job| self.request(queue, *job))));
        }

        let call = |job: &Key| {
            let spec = self.spec(*job);
            (
                spec.kind,
                spec.queue,
                spec.delay,
                spec.expires.is_some() || spec.replace || spec.form == Form::NewName,
            )
        };
        let first @ (kind, number, delay, false) = call(jobs.get(1)?) else {
            return None;
        };
        let request = match kind {
            _ if jobs.iter().any(|job| call(job) != first) => return None,
            Kind::Plain => queue.enqueue_all::<Plain>(jobs.iter().map(|job| self.task(*job))),
            Kind::Bulk => queue.enqueue_all::<Bulk>(jobs.iter().map(|job| self.task(*job))),
            Kind::Unknown | Kind::Forwarded => return None,
        };
        Some(request.queue(QUEUES[number]).delay(delay.0))
    }

    fn members(&self, queue: &Queue, key: Key, jobs: &[Labelled<JobSpec>]) -> Vec<Enqueue> {
        jobs.iter()
            .map(|job| self.request(queue, key.with(job.label)))
            .collect()
    }

    fn batch(&self, queue: &Queue, key: Key, spec: &BatchSpec) -> BatchBuilder {
        with_options!(queue.batch(format!("{key:?}")), self, queue, key, spec)
    }

    fn workflow(&self, queue: &Queue, key: Key, spec: &BatchSpec) -> WorkflowBuilder {
        let mut flow = with_options!(queue.workflow(format!("{key:?}")), self, queue, key, spec);
        let mut nodes = BTreeMap::new();
        for job in &spec.jobs {
            let mut node = flow.add(
                job.label.to_string(),
                self.request(queue, key.with(job.label)),
            );
            for other in job.spec.after.iter().filter_map(|label| nodes.get(label)) {
                node = node.after(*other);
            }
            for other in job
                .spec
                .after_end
                .iter()
                .filter_map(|label| nodes.get(label))
            {
                node = node.after_end(*other);
            }
            nodes.insert(job.label, node.id());
        }
        flow
    }

    /// Packs a batch or workflow into one job.
    pub(super) fn pack(&self, queue: &Queue, key: Key) -> Result<BatchStart> {
        let spec = &self.specs.batches[&key.label];
        let start = match spec.is_workflow {
            true => self.workflow(queue, key, spec).into_job()?,
            false => self
                .batch(queue, key, spec)
                .into_job(self.members(queue, key, &spec.jobs))?,
        };
        self.known.lock().batches.insert(key, start.id());
        Ok(start)
    }

    /// Returns whether a call to create this batch is the first one, or soon after it.
    pub(super) fn may_repeat(&self, batch: Key) -> bool {
        let now = self.now();
        now - *self.known.lock().offered.entry(batch).or_insert(now) < REPEATED_FOR
    }
}

impl Process {
    fn queue_for(&self, route: &Route) -> Queue {
        let layout = *self.world.layout.lock();
        match self.uses_outbox(route) {
            true => self.queue_at(layout.outbox, layout.store, &self.world.producers),
            false => self.queue(),
        }
    }

    fn uses_outbox(&self, route: &Route) -> bool {
        route.outbox && self.world.program.setup.outbox
    }

    fn tell(&self, job: Key, answer: Result<Enqueued, &Error>) {
        if let Ok(Enqueued::Stored(id)) = answer {
            self.world.known.lock().jobs.insert(job, id);
        }
        self.note(Event::Told {
            job,
            told: told(answer),
        });
    }

    /// Enqueues jobs one after the other, with one call, or in one transaction.
    pub(super) async fn enqueue(&self, jobs: &[Labelled<JobSpec>], round: u64, route: &Route) {
        let (world, queue) = (&self.world, self.queue_for(route));
        let keys: Vec<_> = jobs
            .iter()
            .map(|job| Key {
                label: job.label,
                round,
            })
            .collect();
        let (outbox, transaction) = (self.uses_outbox(route), route.transaction.is_some());
        let offer = |job: &Key| {
            self.note(Event::Offered {
                job: *job,
                outbox,
                transaction,
            });
        };
        if transaction {
            keys.iter().for_each(offer);
            let answers = self
                .transact(
                    &queue,
                    world.members(&queue, Key { label: 0, round }, jobs),
                    route,
                )
                .await;
            for (at, job) in keys.into_iter().enumerate() {
                match &answers {
                    Ok(_) if route.rolls_back => {
                        self.note(Event::Told {
                            job,
                            told: Told::RolledBack,
                        });
                    }
                    answers => self.tell(job, answers.as_ref().map(|all| all[at])),
                }
            }
        } else if let Some(request) = world.request_all(&queue, &keys, route) {
            keys.iter().for_each(offer);
            let answers = request.await;
            for (at, job) in keys.into_iter().enumerate() {
                match &answers {
                    Err(Error::PartialBatch(some)) => {
                        self.tell(job, some.outcomes()[at].as_ref().copied());
                    }
                    answers => self.tell(job, answers.as_ref().map(|all| all[at])),
                }
            }
        } else {
            for job in keys {
                offer(&job);
                self.tell(job, world.request(&queue, job).await.as_ref().copied());
            }
        }
    }

    /// Where the backend has no transactions, one push stands in for the commit.
    async fn transact(
        &self,
        queue: &Queue,
        jobs: Vec<Enqueue>,
        route: &Route,
    ) -> Result<Vec<Enqueued>> {
        let open_for = route.transaction.unwrap_or_default().0;
        if queue.capabilities().transactional_enqueue && self.world.host.has_transactions() {
            let answers = self
                .world
                .host
                .transaction(jobs, open_for, !route.rolls_back)
                .await;
            // Such as a deadlock between two transactions.
            return answers.inspect_err(|_| self.hit());
        }
        let jobs = jobs
            .into_iter()
            .map(Enqueue::into_new_job)
            .collect::<Result<Vec<_>>>()?;
        sleep(open_for).await;
        let mut answers = Vec::new();
        for chunk in jobs
            .chunks(queue.capabilities().batch.jobs)
            .filter(|_| !route.rolls_back)
        {
            for (job, outcome) in chunk.iter().zip(queue.driver().push(chunk.to_vec()).await?) {
                answers.push(match outcome {
                    PushOutcome::Stored => Enqueued::Stored(job.id),
                    PushOutcome::Duplicate(holder) => Enqueued::Duplicate(holder),
                    PushOutcome::Refused(error) => return Err(error),
                });
            }
        }
        Ok(answers)
    }

    /// Adds the jobs of a member to its batch.
    pub(super) async fn add(
        &self,
        parent: Key,
        spec: &JobSpec,
        cx: &JobContext,
    ) -> goqueue::JobResult {
        let keys = spec.adds.iter().map(|job| parent.with(job.label));
        for job in keys.clone() {
            self.note(Event::Offered {
                job,
                outbox: false,
                transaction: false,
            });
        }
        let jobs = self.world.members(cx.queue_handle(), parent, &spec.adds);
        let added = cx.batch()?.enqueue_all(jobs).await;
        let told = added.as_ref().map_or_else(Told::from, |_| Told::Stored);
        for job in keys {
            self.note(Event::Told {
                job,
                told: told.clone(),
            });
        }
        Ok(added.map(drop)?)
    }

    /// Creates a batch or workflow. If it `repeats`, another process tries again after an error or
    /// a kill.
    pub(super) async fn create_until_told(
        self,
        batch: &Labelled<BatchSpec>,
        route: &Route,
        repeats: bool,
    ) {
        let (mut process, mut key) = (
            self,
            Key {
                label: batch.label,
                round: 0,
            },
        );
        let first = key;
        while process.world.may_repeat(first) {
            match process
                .live(process.create(&process.queue_for(route), key, route))
                .await
            {
                Some(Err(error)) if error.is_transient() && repeats => {}
                None if repeats => {}
                _ => return,
            }
            sleep(REPEAT_AFTER).await;
            process = process.world.process(Client::Producers, None);
            key.round += u64::from(!batch.spec.has_key);
        }
    }

    pub(super) async fn create(&self, queue: &Queue, batch: Key, route: &Route) -> Result<()> {
        let spec = &self.world.specs.batches[&batch.label];
        let route = if spec.into_job {
            route.clone()
        } else {
            Route::default()
        };
        self.note(Event::BatchOffered { batch });
        let replaces = spec.into_job && spec.packed.replace;
        if replaces {
            self.note(Event::Asked(Call::ReplacePacked(batch)));
        }
        let created = self.store_batch(queue, batch, spec, &route).await;
        if replaces {
            self.note(Event::Answered(
                match created.as_ref().map_err(Told::from) {
                    Ok(_) => Reply::Done,
                    Err(Told::Failed(error)) => Reply::Failed(error),
                    Err(_) => Reply::Nothing,
                },
            ));
        }
        let told = match &created {
            Ok(_) if route.transaction.is_some() && route.rolls_back => Told::RolledBack,
            Ok((_, Some(Enqueued::Duplicate(holder)))) => Told::Duplicate(*holder),
            Ok((id, packed)) => {
                let mut known = self.world.known.lock();
                known.batches.insert(batch, *id);
                known.jobs.extend(packed.map(|job| (batch, job.id())));
                Told::Stored
            }
            Err(error) => error.into(),
        };
        self.note(Event::BatchTold { batch, told });
        created.map(drop)
    }

    /// Returns its id, and the answer for its packed job.
    async fn store_batch(
        &self,
        queue: &Queue,
        key: Key,
        spec: &BatchSpec,
        route: &Route,
    ) -> Result<(BatchId, Option<Enqueued>)> {
        let world = &self.world;
        if spec.into_job {
            let start = world.pack(queue, key)?;
            let id = start.id();
            if let Some(caller) = spec.packed.caller {
                world.enqueue_caller(queue, caller, key, start).await?;
                return Ok((id, None));
            }
            let request = world.packed_request(queue, key, start);
            let answer = match route.transaction {
                Some(_) => self.transact(queue, vec![request], route).await?.pop(),
                None => Some(request.await?),
            };
            return Ok((id, answer));
        }
        let queue = &if self.client == Client::Producers {
            self.queue()
        } else {
            queue.clone()
        };
        if spec.is_workflow {
            let id = world.workflow(queue, key, spec).enqueue().await?.id();
            // Lets operators refer to jobs that are not enqueued yet.
            let nodes = world
                .observer()
                .queue()
                .workflow_by_id(id)
                .jobs()
                .await
                .unwrap_or_default();
            let ids = nodes
                .iter()
                .filter_map(|node| Some((key.with(node.name.parse().ok()?), node.id)));
            world.known.lock().jobs.extend(ids);
            return Ok((id, None));
        }
        let members = world.members(queue, key, &spec.jobs);
        let batch = world.batch(queue, key, spec).enqueue_all(members).await?;
        Ok((batch.id(), None))
    }
}
