//! Each change of a job type, with an old job in each place, beside an old worker, and in a
//! rollback.
//!
//! In each cell the job runs once with the right values. Or the operator is told why it does not,
//! and it runs once after the step that the guide names.

use std::panic::AssertUnwindSafe;

use futures_util::{FutureExt, future::join_all};
use goqueue::{
    QueueName, Schedule,
    backlog::Reason,
    dead_letter::DeadReason,
    driver::{JobState, PageRequest, QueueStats, Selection},
    prelude::*,
    queue::Enqueue,
};

use super::{Backend, Running, SECOND, stats, until, versions::*};

/// What happens to a job of one build if only workers of the other one run.
#[derive(Clone, Copy, Debug)]
enum Then {
    /// It runs, and its handler sees this.
    Runs(&'static str),
    /// It says that no worker serves its queue.
    HasNoWorker,
    /// It waits for `worker.unknown_job_timeout`, and then dies with this reason and error.
    Dies(DeadReason, &'static str),
}

use Then::{Dies, HasNoWorker, Runs as RunsWith};

const ORDER: Then = RunsWith(r#"{"order":7}"#);
const NO_ORDER: Then = Dies(DeadReason::Undecodable, "missing field `order`");
const NO_HANDLER: Then = Dies(DeadReason::UnknownJob, "no handler for job");

#[derive(Clone, Copy)]
struct Change {
    old: Build,
    new: Build,
    in_deploy: Then,
    in_rollback: Then,
}

macro_rules! table {
    ($($row:ident: $old:ident => $new:ident, $deploy:expr, $rollback:expr, on $($server:ident)*;)*) => {
        $(mod $row {
            use super::*;

            fn change() -> Change {
                Change {
                    old: Build::of::<$old>(),
                    new: Build::of::<$new>(),
                    in_deploy: $deploy,
                    in_rollback: $rollback,
                }
            }

            #[tokio::test(start_paused = true)]
            async fn memory() {
                check(change(), Backend::Memory, &Column::ALL).await;
            }

            #[tokio::test]
            async fn sqlite() {
                check(change(), Backend::Sqlite, &Column::ALL).await;
            }

            $(table!(@server $server);)*
        })*
    };
    (@server redis) => { table!(@test redis Redis); };
    (@server sqs) => { table!(@test sqs Sqs); };
    (@test $name:ident $backend:ident) => {
        #[tokio::test]
        #[ignore = "needs a server: `cargo xtask test`"]
        async fn $name() {
            let columns = [Column::BesideOldWorker, Column::Rollback];
            check(change(), Backend::$backend, &columns).await;
        }
    };
}

// A standard queue of SQS has no keys, groups or schedules.
table! {
    add_a_field: Plain => AddedField, RunsWith(r#"{"order":7,"copies":0}"#), ORDER, on redis sqs;
    add_the_first_field: NoFields => FirstField, RunsWith(r#"{"copies":0}"#), RunsWith("null"), on redis sqs;
    remove_a_field: TwoFields => Plain, ORDER, Dies(DeadReason::Undecodable, "missing field `shop`"), on redis sqs;
    rename_a_field: Plain => RenamedField, RunsWith(r#"{"purchase":7}"#), NO_ORDER, on redis sqs;
    add_a_variant: OneVariant => TwoVariants, RunsWith(r#""Mail""#), Dies(DeadReason::Undecodable, "unknown variant"), on redis sqs;
    rename_the_type: Plain => Renamed, ORDER, NO_HANDLER, on redis sqs;
    change_the_queue: Plain => OtherQueue, HasNoWorker, HasNoWorker, on redis sqs;
    change_the_timeout: ShortTimeout => LongTimeout, RunsWith(r#"{"order":7} within 20m"#), RunsWith(r#"{"order":7} within 10m"#), on redis sqs;
    change_the_retries: ManyAttempts => FewAttempts, RunsWith(r#"{"order":7} in 5 attempts"#), RunsWith(r#"{"order":7} in 9 attempts"#), on redis sqs;
    change_the_key: OneKey => OtherKey, ORDER, ORDER, on redis;
    change_the_limit: WideLimit => NarrowLimit, ORDER, ORDER, on redis;
    change_the_schedule: EarlySchedule => LateSchedule, ORDER, ORDER, on redis;
    remove_the_type: Plain => OtherType, NO_HANDLER, NO_HANDLER, on redis sqs;
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Column {
    Waiting,
    Retrying,
    Dead,
    Asleep,
    InWorkflow,
    InSchedule,
    BesideOldWorker,
    Rollback,
}

impl Column {
    const ALL: [Self; 8] = [
        Self::Waiting,
        Self::Retrying,
        Self::Dead,
        Self::Asleep,
        Self::InWorkflow,
        Self::InSchedule,
        Self::BesideOldWorker,
        Self::Rollback,
    ];
}

/// Checks the cells of a row, and names all that fail.
async fn check(change: Change, backend: Backend, columns: &[Column]) {
    let cells = columns.iter().map(|&column| {
        let cell = Box::pin(check_cell(change, backend, column));
        AssertUnwindSafe(cell).catch_unwind()
    });
    let results = join_all(cells).await;

    let failed = columns
        .iter()
        .zip(results)
        .filter(|(_, cell)| cell.is_err());
    let failed = Vec::from_iter(failed.map(|(column, _)| column));
    assert!(failed.is_empty(), "failing cells: {failed:?}");
}

async fn check_cell(change: Change, backend: Backend, column: Column) {
    let mut queue = backend.connect().await;
    if backend == Backend::Sqs && column == Column::BesideOldWorker {
        // Workers that cannot see each other double their pauses, and chance decides which of them
        // gets a job. So no time limit would hold.
        queue = queue.with_state(std::sync::Arc::new(goqueue::memory::MemoryDriver::new()));
    }

    let cell = Cell {
        queue,
        backend,
        runs: Runs::default(),
        act: if column == Column::Asleep {
            Act::Wait
        } else {
            Act::Succeed
        },
    };

    match column {
        Column::BesideOldWorker => cell.run_beside_old_worker(change).await,
        Column::Rollback => {
            cell.store_job(change.new, Column::Waiting).await;
            cell.deploy(change.new, change.old, change.in_rollback)
                .await;
        }
        _ => {
            cell.store_job(change.old, column).await;
            cell.deploy(change.old, change.new, change.in_deploy).await;
        }
    }
    cell.queue.close().await.unwrap();
}

struct Cell {
    queue: Queue,
    backend: Backend,
    runs: Runs,
    /// What the handlers do after the deploy.
    act: Act,
}

impl Cell {
    fn job(&self, build: Build, label: impl Into<String>) -> Enqueue {
        (build.job)(&self.queue).header("label", label)
    }

    fn worker(&self, build: Build) -> goqueue::WorkerBuilder {
        build.worker(&self.queue, &self.runs, self.act)
    }

    /// Puts a job into its place, and makes it go on with the next worker.
    async fn store_job(&self, build: Build, column: Column) {
        let queue = &self.queue;
        let job = self.job(build, "job");
        match column {
            Column::Retrying => {
                let id = self.run_once(build, job, Act::Fail).await;
                queue.job(build.queue, id).run_now().await.unwrap();
            }
            Column::Dead => {
                self.run_once(build, job, Act::Die).await;
                self.retry_dead_letter(build).await;
            }
            Column::Asleep => {
                self.run_once(build, job, Act::Wait).await;
                queue.signal("go", true).await.unwrap();
            }
            Column::InWorkflow => {
                let mut workflow = queue.workflow("order");
                let gate = workflow.add("gate", Gate).id();
                workflow.add("receipt", job).after(gate);
                workflow.enqueue().await.unwrap();
            }
            Column::InSchedule => {
                let yearly = Schedule::cron("0 0 1 1 *");
                queue.set_schedule("yearly", yearly, job).await.unwrap();
                queue.run_schedule("yearly").await.unwrap();
            }
            _ => drop(job.await.unwrap()),
        }
    }

    async fn run_once(&self, build: Build, job: Enqueue, act: Act) -> goqueue::JobId {
        let id = job.await.unwrap().id();
        let worker = Running::start(build.worker(&self.queue, &self.runs, act));
        until("the first run", async || {
            let stats = stats(&self.queue, build.queue).await;
            stats.scheduled + stats.dead == 1
        })
        .await;
        worker.stop().await;
        id
    }

    async fn retry_dead_letter(&self, build: Build) {
        let name = QueueName::new(build.queue).unwrap();
        let inspect = self.queue.inspect().unwrap();
        assert_eq!(
            inspect.requeue_dead(&name, Selection::All).await.unwrap(),
            1
        );
    }

    /// Replaces the build that has stored the job.
    async fn deploy(&self, from: Build, to: Build, then: Then) {
        let worker = self.worker(to).unknown_job_timeout(SECOND);
        let mut worker = Running::start(worker.handle(async |_: Gate, _| JobResult::Ok(())));

        match then {
            RunsWith(_) => {}
            HasNoWorker => {
                self.is_told_of_no_worker(from).await;
                worker.stop().await;
                worker = Running::start(self.worker(to).queue(from.queue, 1));
            }
            Dies(reason, error) => {
                self.is_told_of_death(from, reason, error).await;
                worker.stop().await;
                self.retry_dead_letter(from).await;
                worker = Running::start(self.worker(from));
            }
        }

        let runs = self.runs_at_the_end(1, &[from.queue], vec![worker]).await;
        if let RunsWith(values) = then {
            assert_eq!(runs[0].1, values);
        }
    }

    async fn is_told_of_no_worker(&self, build: Build) {
        let is_ready = async || stats(&self.queue, build.queue).await.ready == 1;
        until("the job in its former queue", is_ready).await;
        if self.backend == Backend::Sqs {
            return;
        }

        let name = QueueName::new(build.queue).unwrap();
        let inspect = self.queue.inspect().unwrap();
        let ready = inspect.peek(&name, JobState::Ready, PageRequest::first(1));
        let id = ready.await.unwrap().items[0].id;
        let reasons = self.queue.why_waiting(build.queue, id).await.unwrap();
        assert_eq!(reasons, Some(vec![Reason::NoWorker]));
    }

    async fn is_told_of_death(&self, build: Build, reason: DeadReason, error: &str) {
        let is_dead = async || stats(&self.queue, build.queue).await.dead == 1;
        until("the dead letter", is_dead).await;

        let name = QueueName::new(build.queue).unwrap();
        let inspect = self.queue.inspect().unwrap();
        let letters = inspect.dead_letters(&name, PageRequest::first(1)).await;
        let letter = &letters.unwrap().items[0];
        assert!(
            letter.reason == reason && letter.error.contains(error),
            "{letter:?}"
        );
    }

    /// The old worker meets each new job before a new worker starts.
    async fn run_beside_old_worker(&self, change: Change) {
        let Change { old, new, .. } = change;
        for number in 0..3 {
            self.job(new, format!("new {number}")).await.unwrap();
        }
        let old_worker = Running::start(self.worker(old));
        until("the old worker", async || {
            let stats = old_worker.handle.stats();
            old.queue != new.queue || stats.finished() + stats.released >= 3
        })
        .await;

        let new_worker = Running::start(self.worker(new));
        for number in 0..3 {
            self.job(old, format!("old {number}")).await.unwrap();
        }

        let workers = vec![old_worker, new_worker];
        let runs = self
            .runs_at_the_end(6, &[old.queue, new.queue], workers)
            .await;
        if let RunsWith(values) = change.in_rollback {
            let mut of_new_jobs = runs.iter().filter(|(label, _)| label.starts_with("new"));
            assert!(of_new_jobs.all(|(_, seen)| seen == values), "{runs:?}");
        }
    }

    /// Waits until the jobs have ended, and checks that each has run once.
    async fn runs_at_the_end(
        &self,
        jobs: usize,
        queues: &[&str],
        workers: Vec<Running>,
    ) -> Vec<(String, String)> {
        for queue in queues {
            until("the end of the jobs", async || {
                let has_run = self.runs.lock().unwrap().len() >= jobs;
                let stats = stats(&self.queue, queue).await;
                assert_eq!(stats.dead, 0);
                has_run && stats == QueueStats::default()
            })
            .await;
        }
        join_all(workers.into_iter().map(Running::stop)).await;

        let mut runs = self.runs.lock().unwrap().clone();
        assert_eq!(runs.len(), jobs, "{runs:?}");
        runs.sort();
        assert!(
            runs.windows(2).all(|pair| pair[0].0 != pair[1].0),
            "{runs:?}"
        );
        runs
    }
}
