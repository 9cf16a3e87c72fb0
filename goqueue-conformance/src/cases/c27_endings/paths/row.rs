//! The set-up of one row: a queue without a worker, with a job of each kind.

use goqueue_core::{
    BatchId, Error, JobId, JobOutcome, JobRef, Result,
    driver::{Feature, Lease, UniqueCapability},
};

use super::{
    super::can_look_up,
    Way,
    kinds::{Added, Adder, Kind, Note, Subject},
};
use crate::{
    check::promise,
    tools::{Client, FAR, TestWorker, parts::Parts},
};

pub(super) struct Row<'a> {
    pub(super) p: &'a Parts<'a>,
    pub(super) way: Way,
    pub(super) queue: String,
    pub(super) tag: String,
    pub(super) cells: Vec<Cell>,
    added: Added,
}

pub(super) struct Cell {
    pub(super) subject: Subject,
    /// The reference that the producer has. For a moved job, it names the former queue.
    pub(super) job: JobRef,
    /// The job's batch or workflow, in the rows that cancel batches or workflows.
    pub(super) owner: Option<BatchId>,
    pub(super) lease: Option<Lease>,
}

impl<'a> Row<'a> {
    pub(super) async fn new(p: &'a Parts<'a>, way: Way) -> Self {
        let mut row = Self {
            p,
            way,
            queue: format!("{way:?}").to_lowercase(),
            // The tag is unique, since the stores of a harness may share their records.
            tag: format!("campaign:{}", JobId::new()),
            cells: Vec::new(),
            added: Added::default(),
        };

        let _adding = row.worker(&row.side_queue());
        for kind in Kind::RESERVED {
            row.add(kind).await;
        }
        // Without lookups, a purge cannot reach a job that is not due.
        if p.b.can().release_without_attempt && (can_look_up(p) || way != Way::Purge) {
            row.add_suspended().await;
        }
        for kind in Kind::NEW {
            row.add(kind).await;
        }

        for cell in &row.cells {
            if cell.subject.kind == Kind::Replaced {
                let successor = cell.subject.successor(&p.queue).await;
                successor.expect("the job is stored");
            }
        }

        row
    }

    /// Returns the queue of the jobs that add subjects.
    fn side_queue(&self) -> String {
        format!("{}-side", self.queue)
    }

    pub(super) fn client(&self) -> Client {
        self.p.b.client().on(&self.queue)
    }

    pub(super) fn worker(&self, queue: &str) -> TestWorker {
        let p = self.p;
        TestWorker::start(&p.queue, &p.b.records, p.b.timing, |worker| {
            let worker = worker.handle(Subject::run).handle(Note::run);
            let worker = worker.handle(Adder::run).queue(queue, 1);
            worker.state(p.notes.clone()).state(self.added.clone())
        })
    }

    /// Returns whether the backend lacks some feature, and `error` is `Unsupported` with the name
    /// of its driver.
    pub(super) fn is_refusal(&self, error: &Error) -> bool {
        let driver = &self.p.b.driver;
        let can = self.p.b.can();
        let has = |feature| driver.routing_for(feature).is_some();
        let has_all = can_look_up(self.p) && has(Feature::Replace) && has(Feature::GroupLimits);
        !has_all && matches!(error, Error::Unsupported { driver, .. } if *driver == can.driver)
    }

    /// Returns whether a unique key is free as soon as its job has gone.
    pub(super) fn has_exact_keys(&self) -> bool {
        self.p.b.can().unique == UniqueCapability::Exact
    }

    async fn add_suspended(&mut self) {
        let first = self.cells.len();
        for kind in Kind::SUSPENDED {
            self.add(kind).await;
        }

        let worker = self.worker(&self.queue);
        let is_suspended = |cell: &Cell| {
            let mut runs = worker.metrics().into_iter();
            runs.any(|run| run.id == cell.job.id() && matches!(run.outcome, JobOutcome::Snoozed(_)))
        };
        let all_wait = async || self.cells[first..].iter().all(is_suspended);
        self.p.b.until("the jobs wait for a signal", all_wait).await;
        worker.stop(self.p.b.patience()).await;
    }

    async fn add(&mut self, kind: Kind) {
        if !self.way.applies_to(kind) {
            return;
        }

        let is_unique = match kind {
            _ if matches!(self.way, Way::Keys | Way::Replace) => true,
            Kind::Plain | Kind::InStep | Kind::Ordered | Kind::Grouped | Kind::FanOut => false,
            Kind::ReservedAhead | Kind::Moved => self.has_exact_keys(),
            _ => true,
        };
        let subject = Subject {
            kind,
            queue: self.queue.clone(),
            tag: self.tag.clone(),
            key: format!("{}/{kind:?}", self.tag),
            is_unique,
        };

        let mut cell = match self.store(subject).await {
            Ok(Some(cell)) => cell,
            Ok(None) => return,
            Err(error) => {
                let option = kind
                    .option_outside_batches()
                    .filter(|_| self.way.is_of_batch());
                let is_named = option.is_some_and(|name| error.to_string().contains(name));
                promise!(is_named || self.is_refusal(&error), "{kind:?} is stored, or refused by name ({:?})", self.way; "{error}");
                return;
            }
        };

        if Kind::RESERVED.contains(&kind) {
            cell.lease = Some(self.client().take_one().await.lease);
        }
        self.cells.push(cell);
    }

    /// Returns `None` if the backend cannot move jobs.
    async fn store(&self, subject: Subject) -> Result<Option<Cell>> {
        let queue = &self.p.queue;
        let mut first = subject.clone();
        if subject.kind == Kind::Moved {
            first.queue = format!("{}-former", self.queue);
        }

        let (id, owner) = match subject.kind {
            kind if kind == Kind::FanOut || self.way.is_of_batch() => {
                let (id, owner) = self.store_in_batch(&first).await?;
                (id, Some(owner))
            }
            Kind::Extra => {
                let extra = first.enqueue(queue).into_new_job()?.to_extra();
                (self.client().store(extra).await, None)
            }
            Kind::Moved if self.way == Way::Reference => {
                (first.enqueue(queue).delay(FAR).await?.id(), None)
            }
            _ => (first.enqueue(queue).await?.id(), None),
        };

        let job = queue.job(&first.queue, id);
        if subject.kind == Kind::Moved {
            let selected = queue.jobs().queue(&first.queue).ids([id]);
            match selected.move_to_queue(&self.queue).await {
                // `is_refusal` would not accept this error from a Redis cluster, which has all
                // other features.
                Err(Error::Unsupported { .. }) => return job.cancel().await.map(|_| None),
                moved => {
                    promise!(matches!(moved, Ok(moved) if moved.done == 1), "the job moves"; "{moved:?}");
                }
            }
        }

        Ok(Some(Cell {
            subject,
            job,
            owner,
            lease: None,
        }))
    }

    /// Returns the ids of the job and its owner. The owner is the job's workflow for
    /// `Way::Workflow`, and its batch otherwise.
    async fn store_in_batch(&self, subject: &Subject) -> Result<(JobId, BatchId)> {
        let queue = &self.p.queue;
        let adder = queue.enqueue(Adder(subject.clone()));
        let adder = adder.queue(self.side_queue());

        let mut workflow = None;
        if subject.kind == Kind::FanOut {
            let mut flow = queue.workflow("fans out");
            flow.add("adder", adder);
            workflow = Some(flow.enqueue().await?.id());
        } else if self.way == Way::Workflow {
            let mut flow = queue.workflow("one job");
            flow.add("subject", subject.enqueue(queue));
            let flow = flow.enqueue().await?;
            return Ok((flow.jobs().await?[0].id, flow.id()));
        } else {
            queue.batch("grows").enqueue_all([adder]).await?;
        }

        let mut added = None;
        let is_added = async || {
            added = self.added.lock().remove(&subject.kind);
            added.is_some()
        };
        self.p.b.until("the job is added", is_added).await;

        let (id, batch) = added.expect("it was added")?;
        let workflow = workflow.filter(|_| self.way == Way::Workflow);
        Ok((id, workflow.unwrap_or(batch)))
    }
}
