//! A billing run whose right results are known in advance, after all other jobs have ended.
//!
//! | rule | demands |
//! | --- | --- |
//! | wrong total | A total that is made from outputs is the true one. The workflow only fails if its job adds other parts in a retry, outside a step. |
//! | effect twice | An effect behind `once_in` or the job's id happens once, also through reruns. |
//! | early success | `on_success` follows only when all its work is done, whoever held its keys. |
//! | key disagrees | The key, the status and the result of a workflow agree. |
//!
//! Its jobs have a queue and a worker of their own, so the checker does not see them. The records
//! that they leave are audited like all others.

mod jobs;

use std::{
    collections::BTreeSet,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use fastrand::Rng;
use goqueue::{
    BatchState, Error, Queue, QueueName, Result, RetryPolicy, Worker, Workflow,
    driver::{Selection, UniqueCapability},
    limit::{Limit, Rate},
};
use parking_lot::Mutex;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use self::jobs::{Books, Shop, Stage};
use super::{Client, World};

pub(super) const QUEUE: &str = "results";
/// The name of the workflow, its tag and its keys.
const NAME: &str = "billing";
const SECOND: Duration = Duration::from_secs(1);
const PATIENCE: Duration = Duration::from_secs(300);
/// The factor after its correction.
const FACTOR: u64 = 5;

#[derive(Clone, Copy, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "each is drawn by itself")]
struct Conditions {
    rows: u64,
    /// How many parts the first attempt of the fan-out adds before it fails.
    fails_after: Option<u64>,
    links_vary: bool,
    adds_in_step: bool,
    /// Whether unrelated jobs hold the unique keys of a part, a job and a member.
    shares_keys: bool,
    is_packed: bool,
    has_rate: bool,
    is_busy: bool,
    /// The job from which the workflow is rerun. Without one, its dead letters are retried.
    rerun_from: Option<&'static str>,
    /// After how many calls the first caller of the rerun is killed.
    killed_after: u32,
    /// Whether the rerun is a repair of all workflows with its name.
    is_selected: bool,
}

impl Conditions {
    fn draw(random: &mut Rng, queue: &Queue) -> Self {
        let has_keys = queue.capabilities().unique == UniqueCapability::Exact;
        let rows = random.u64(2..6);
        let jobs = [None, Some("split"), Some("factor"), Some("total")];
        Self {
            rows,
            fails_after: random.bool().then(|| random.u64(1..=rows)),
            links_vary: random.bool(),
            adds_in_step: random.bool(),
            shares_keys: has_keys && random.bool(),
            is_packed: has_keys && random.bool(),
            has_rate: random.u8(..4) == 0,
            is_busy: random.u8(..3) == 0,
            rerun_from: jobs[random.usize(..jobs.len())],
            killed_after: random.u32(..60),
            is_selected: random.bool(),
        }
    }

    /// Returns whether no one can tell which parts a retry has added again.
    fn is_ambiguous(self) -> bool {
        self.fails_after.is_some() && self.links_vary && !self.adds_in_step
    }
}

impl World {
    pub(super) async fn check_results(self: &Arc<Self>) {
        if self.program.setup.results && !self.network.is_spent() {
            self.network.is_instant.store(true, Relaxed);
            self.observer().expect(Box::pin(self.run_shop()).await);
            self.network.is_instant.store(false, Relaxed);
        }
    }

    async fn run_shop(self: &Arc<Self>) -> Result<()> {
        let queue = self.observer().queue();
        let mut random = Rng::with_seed(self.program.seed);
        let shop = Arc::new(Shop {
            conditions: Conditions::draw(&mut random, &queue),
            books: Mutex::new(Books {
                factor: random.u64(..3),
                is_bank_down: random.u8(..3) == 0,
                ..Books::default()
            }),
            process: self.observer(),
            free_slot: CancellationToken::new(),
        });

        let limit = Limit::new([QUEUE]).rate(Rate::new(2, SECOND)?);
        if shop.conditions.has_rate {
            queue.set_limit(NAME, limit).await?;
        }

        let handler = Arc::clone(&shop);
        let worker = Worker::builder(&queue).only_registered().queue(QUEUE, 1);
        let worker = worker
            .concurrency(1)
            .handle_with_output(move |job, cx| Box::pin(handler.run(job, cx)));

        let mut checked = Ok(());
        let check = async {
            checked = Box::pin(shop.check(&queue)).await;
            shop.free_slot.cancel();
        };
        Box::pin(worker.build()?.run_until(check)).await?;

        let name = QueueName::new(QUEUE)?;
        queue.inspect()?.delete_dead(&name, Selection::All).await?;
        if shop.conditions.has_rate {
            queue.reset_limit(NAME).await?;
        }
        checked
    }
}

impl Shop {
    fn demand(&self, holds: bool, rule: &'static str, text: &str) {
        if !holds {
            let text = format!("{text}, with {:?}", self.conditions);
            self.process.report(rule, text);
        }
    }

    async fn check(&self, queue: &Queue) -> Result<()> {
        Box::pin(self.import(queue)).await?;
        let flow = Box::pin(self.enqueue(queue)).await?;
        Box::pin(self.check_end(queue, &flow)).await?;

        // The cause of each failure is removed. A retry cannot change a total that was right.
        let has_succeeded = flow.status().await?.state == BatchState::Succeeded;
        {
            let mut books = self.books.lock();
            books.is_bank_down = false;
            if books.factor == 0
                || self
                    .conditions
                    .rerun_from
                    .is_some_and(|job| job == "factor")
            {
                books.factor = FACTOR;
            }
        }

        let again = match self.conditions.rerun_from {
            Some(job) => Box::pin(self.rerun(&flow, job)).await?,
            None if has_succeeded => flow,
            None => {
                let name = QueueName::new(QUEUE)?;
                self.settle(queue).await?;
                queue.inspect()?.requeue_dead(&name, Selection::All).await?;
                flow
            }
        };
        Box::pin(self.check_end(queue, &again)).await?;

        self.free_slot.cancel();
        self.settle(queue).await?;
        self.check_books();
        Ok(())
    }

    /// Lets an unrelated job hold a unique key for some seconds.
    async fn occupy(&self, queue: &Queue, key: &str) -> Result<()> {
        if self.conditions.shares_keys {
            let job = queue.enqueue(Stage::Stranger).unique_key(key);
            job.delay(3 * SECOND).await?;
        }
        Ok(())
    }

    async fn import(&self, queue: &Queue) -> Result<()> {
        self.occupy(queue, "import 1").await?;
        let members = (1..=self.conditions.rows).map(|row| {
            let member = queue.enqueue(Stage::Import { row });
            if self.conditions.shares_keys {
                member.unique_key(format!("import {row}"))
            } else {
                member
            }
        });

        let batch = queue
            .batch("import")
            .on_success(Stage::Publish { is_import: true });
        batch.enqueue_all(members).await?.wait(PATIENCE).await?;
        Ok(())
    }

    async fn enqueue(&self, queue: &Queue) -> Result<Workflow> {
        self.occupy(queue, "row 2").await?;
        self.occupy(queue, "factor").await?;

        let flow = queue.workflow(NAME).key(NAME);
        let mut flow = flow.on_success(Stage::Publish { is_import: false });
        let split = flow.wire("split", |w| {
            w.options()
                .retry(RetryPolicy::constant(SECOND))
                .max_attempts(3);
            Stage::Split
        });
        let factor = flow.wire("factor", |_| Stage::Factor {
            is_unique: self.conditions.shares_keys,
        });
        let total = flow.wire("total", |w| {
            Stage::Total(w.outputs(&split), w.output(&factor))
        });
        flow.wire("charge", |w| Stage::Charge(w.output(&total)));

        if !self.conditions.is_packed {
            return flow.enqueue().await;
        }
        let packed = flow.into_job()?;
        let id = packed.id();
        queue.enqueue(packed).unique_key(NAME).await?;
        Ok(queue.workflow_by_id(id))
    }

    /// Asks for a rerun, and once more since the first caller may be killed.
    async fn rerun(&self, flow: &Workflow, job: &str) -> Result<Workflow> {
        let fuse = Some(self.conditions.killed_after);
        let caller = self.process.world.process(Client::Producers, fuse);
        let own = caller.queue().workflow_by_id(flow.id());

        // A busy slot would hold up the rerun too.
        self.free_slot.cancel();
        if self.conditions.is_selected {
            let repair = |queue: Queue| {
                let selected = queue.select_workflows().name(NAME);
                selected.rerun_from(job).key(NAME).into_future()
            };
            caller.live(repair(caller.queue())).await.transpose()?;
            flow.wait(PATIENCE).await?;
            repair(self.process.queue()).await?;

            let reruns = flow.status().await?.reruns;
            self.demand(reruns == 1, "effect twice", &format!("{reruns} reruns"));
            return Ok(flow.clone());
        }

        match caller.live(own.rerun_from(job)).await {
            Some(again) => Ok(self.process.queue().workflow_by_id(again?.id())),
            None => flow.rerun_from(job).await,
        }
    }

    async fn check_end(&self, queue: &Queue, flow: &Workflow) -> Result<()> {
        let Conditions { rows, .. } = self.conditions;
        let result = flow.result::<u64>("charge", PATIENCE).await;
        let (factor, is_bank_down) = {
            let books = self.books.lock();
            (books.factor, books.is_bank_down)
        };

        let may_fail = factor == 0 || is_bank_down || self.conditions.is_ambiguous();
        let is_right = match &result {
            Ok(total) => *total == factor * rows * (rows + 1) / 2,
            Err(Error::WorkflowFailed(_)) => may_fail,
            Err(_) => false,
        };
        self.demand(
            is_right,
            "wrong total",
            &format!("the result is {result:?}"),
        );

        let by_key = match queue.workflow_by_key(NAME).await? {
            Some(found) => found.result::<u64>("charge", Duration::ZERO).await.ok(),
            None => None,
        };
        let has_succeeded = flow.status().await?.state == BatchState::Succeeded;
        let agrees = by_key.as_ref() == result.as_ref().ok() && has_succeeded == result.is_ok();
        let text = format!("the key finds {by_key:?}, and the result is {result:?}");
        self.demand(agrees, "key disagrees", &text);

        if self.conditions.is_packed {
            let next = queue.enqueue(Stage::Stranger).unique_key(NAME);
            let next = next.delay(PATIENCE).await?;
            let text = "the unique key of a workflow that has ended is taken";
            self.demand(!next.is_duplicate(), "key disagrees", text);
            if !next.is_duplicate() {
                queue.job(QUEUE, next.id()).cancel().await?;
            }
        }
        Ok(())
    }

    /// Waits until the queue is empty.
    async fn settle(&self, queue: &Queue) -> Result<()> {
        let name = QueueName::new(QUEUE)?;
        for _ in 0..PATIENCE.as_secs() {
            let stats = queue.inspect()?.stats(&name).await?;
            if stats.ready + stats.scheduled + stats.running == 0 {
                break;
            }
            sleep(SECOND).await;
        }
        Ok(())
    }

    fn check_books(&self) {
        let books = self.books.lock();

        // A part with another payload is another job.
        let has_one_key = |(row, keys): (&u64, &BTreeSet<_>)| {
            keys.len() == 1 || (*row > 0 && self.conditions.links_vary)
        };
        let is_once = books.receipts <= 1 && books.keys.iter().all(has_one_key);
        let text = format!("{} receipts, and the keys {:?}", books.receipts, books.keys);
        self.demand(is_once, "effect twice", &text);

        let is_whole = books
            .published
            .iter()
            .all(|done| *done == self.conditions.rows);
        let text = format!("published after {:?} rows", books.published);
        self.demand(is_whole, "early success", &text);
    }
}
