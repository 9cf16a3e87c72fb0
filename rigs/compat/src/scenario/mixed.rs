//! A worker that shares a queue with one of another version, and has a queue of its own. Both write
//! their runs to one ledger.

use std::{
    fs::{self, OpenOptions},
    future::{pending, ready},
    io::{self, Write},
    path::{Path, PathBuf},
    time::Duration,
};

use goqueue::{
    JobId, StopReason, driver::InspectCapability, limit::Limit, prelude::*, workflow::Input,
};
use serde::{Deserialize, Serialize};
use tokio::{
    task::spawn_blocking,
    time::{Instant, sleep, timeout},
};

use super::{
    Output, PATIENCE, Result, config,
    mixed_packed::{self, PACKED, enqueue_packed, unpack_for_other},
    mixed_repairs::enqueue_doomed,
    suspended::work,
};

/// The queue of both workers.
pub(crate) const QUEUE: &str = "mixed";
/// The concurrency of each worker.
pub(crate) const SLOTS: usize = 4;
/// A job whose kind begins with this ends once both workers have started one of that kind.
pub(crate) const MEETING: &str = "meeting";
/// One worker runs the steps of a job of this kind, and the other one ends it.
pub(crate) const STEPS: &str = "steps";
/// A job of this kind starts afresh as one of [`STEPS`].
const RESTART: &str = "restart";
/// The kinds of a job that waits, and of the jobs on the other worker that end its waits. Each
/// worker runs one of each.
pub(crate) const WAITS: [&str; 4] = [PARENT, CHILD, CALLED, SENDER];
const PARENT: &str = "parent";
const CHILD: &str = "child";
/// The member of a packed batch that is a child.
const CALLED: &str = "called";
const SENDER: &str = "sender";
/// The kinds of a job that hangs, and of the job on the other worker that stops its run. Each
/// worker runs one of each.
pub(crate) const STOPS: [&str; 2] = [HANGING, STOPPER];
const HANGING: &str = "hanging";
const STOPPER: &str = "stopper";
/// A job of this kind is unique until started, and enqueues the next one with its key while it
/// runs.
pub(crate) const SUCCESSOR: &str = "ordered by a unique key";
/// The units that each job of a [`MEETING`] spends.
pub(crate) const UNITS: u64 = 7;
/// The limit with a budget. The jobs of a [`MEETING`] that have a group also spend from it.
pub(crate) const BUDGET: &str = "budget";
/// The number of jobs in a batch or workflow.
pub(crate) const LENGTH: usize = 6;

/// Returns the name of a worker, and of its own queue.
pub(crate) fn side(is_old_worker: bool) -> &'static str {
    if is_old_worker { "old" } else { "new" }
}

pub(crate) fn job(kind: &str, number: usize) -> Mixed {
    let kind = kind.into();
    Mixed { kind, number }
}

/// A job that records its start and its end.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Job)]
#[job(name = "compat.mixed", queue = "mixed", output = usize)]
pub(crate) struct Mixed {
    pub(crate) kind: String,
    pub(crate) number: usize,
}

/// A line of the ledger.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Entry {
    pub(crate) job: Mixed,
    id: JobId,
    pub(crate) queue: String,
    pub(crate) attempt: u32,
    pub(crate) is_start: bool,
    pub(crate) is_old_worker: bool,
}

/// The ledger, as one of the workers writes it.
#[derive(Clone, Debug)]
pub(crate) struct Ledger {
    pub(crate) path: PathBuf,
    pub(crate) is_old_worker: bool,
}

impl Ledger {
    fn append(&self, job: &Mixed, cx: &JobContext, is_start: bool) -> io::Result<()> {
        let mut line = serde_json::to_vec(&Entry {
            job: job.clone(),
            id: cx.id(),
            queue: cx.queue().into(),
            attempt: cx.attempt(),
            is_start,
            is_old_worker: self.is_old_worker,
        })?;
        line.push(b'\n');
        let mut file = OpenOptions::new().append(true).open(&self.path)?;
        file.write_all(&line)
    }

    /// Returns the entries, in the order in which they were written.
    pub(crate) fn read(&self) -> io::Result<Vec<Entry>> {
        let text = fs::read_to_string(&self.path)?;
        // The last line may still be incomplete.
        let lines = text
            .split_inclusive('\n')
            .filter(|line| line.ends_with('\n'));
        lines.map(|line| Ok(serde_json::from_str(line)?)).collect()
    }

    /// Waits until the entries meet a condition.
    pub(crate) async fn until(&self, is_met: impl Fn(&[Entry]) -> bool) -> io::Result<()> {
        let since = Instant::now();
        while !is_met(&self.read()?) {
            if since.elapsed() > PATIENCE * 2 {
                let path = self.path.display();
                return Err(io::Error::other(format!("runs are missing in {path}")));
            }
            sleep(Duration::from_millis(20)).await;
        }
        Ok(())
    }
}

impl Mixed {
    /// Sleeps, calls a child and a packed batch on the other worker, and waits for a signal and a
    /// message from there.
    async fn wait(&self, cx: &JobContext, ledger: &Ledger) -> JobResult {
        let second = Duration::from_secs(1);
        let other = |kind| {
            let job = cx.queue_handle().enqueue(job(kind, self.number));
            // By then, this job is back in its queue and has to be woken.
            job.queue(side(!ledger.is_old_worker)).delay(second)
        };
        cx.step("start", || async { ledger.append(self, cx, true) })
            .await?;
        cx.sleep("sleep", second).await?;
        let output: usize = cx.call("call", other(CHILD)).await?;
        let batch = cx.queue_handle().batch(CALLED).into_job([other(CALLED)])?;
        cx.call::<()>("call batch", batch).await?;
        cx.step("ask", || async { other(SENDER).await.map(drop) })
            .await?;
        let value = cx.wait_for(&self.number.to_string(), PATIENCE * 30).await?;
        let message = cx
            .receive(&format!("inbox {}", self.number), PATIENCE * 30)
            .await?;
        if [Some(output), value, message] != [Some(self.number); 3] {
            return Err(JobError::permanent("wrong result of a wait"));
        }
        Ok(ledger.append(self, cx, false)?)
    }

    /// Has the other worker stop this run, and then succeeds.
    async fn hang(&self, cx: &JobContext, ledger: &Ledger) -> JobResult {
        // A worker cannot tell a run that began just before the request from its retry, and lets it
        // go on. The margin is the time that the worker takes to read the store's clock.
        sleep(Duration::from_secs(3)).await;

        let stopper = cx.queue_handle().enqueue(job(STOPPER, self.number));
        stopper.queue(side(!ledger.is_old_worker)).await?;

        match cx.stopping().await {
            StopReason::Stopped => Ok(ledger.append(self, cx, false)?),
            other => Err(JobError::permanent(format!("stopped by {other:?}"))),
        }
    }

    /// Stops the run of the job that has enqueued this one.
    async fn stop(&self, cx: &JobContext, ledger: &Ledger) -> JobResult {
        let hanging = job(HANGING, self.number);
        let start = ledger.read()?.into_iter().find(|one| one.job == hanging);
        let start = start.ok_or("the job that hangs is not in the ledger")?;

        let hanging = cx.queue_handle().job(start.queue, start.id);
        hanging.stop_run().await?;
        Ok(())
    }

    /// Lets one step fail and gives up another on the first worker. Both would succeed if the
    /// second worker ran them again.
    async fn fail_and_give_up(&self, cx: &JobContext, ledger: &Ledger) -> JobResult {
        let is_first = self.number == usize::from(ledger.is_old_worker);
        let fail = || match is_first {
            true => ready(Err(JobError::permanent("as planned"))),
            false => ready(Ok(())),
        };
        let hang = || async {
            if is_first {
                pending::<()>().await;
            }
            JobResult::Ok(())
        };
        let failed = cx.step_with("fail").run(fail).await;
        let given_up = timeout(Duration::from_secs(1), cx.step("hang", hang)).await;
        // After a wait, a step stays given up whatever the handler returns.
        cx.sleep("sleep", Duration::from_millis(10)).await?;
        if failed.is_ok() || given_up.is_ok() {
            return Err(JobError::permanent("a failed or given-up step ran again"));
        }
        Ok(())
    }
}

/// A job of a wired workflow. Its input is the output of the previous job.
#[derive(Serialize, Deserialize, Job)]
#[job(name = "compat.link", output = usize)]
struct Link(Mixed, Input<usize>);

impl OutputHandler for Link {
    async fn run(self, cx: JobContext) -> Output<usize> {
        let Self(job, previous) = self;
        if previous.get(&cx).await? != job.number.saturating_sub(1) {
            return Err(JobError::permanent("wrong output of the previous job"));
        }
        job.run(cx).await
    }
}

impl OutputHandler for Mixed {
    async fn run(self, cx: JobContext) -> Output<usize> {
        let (ledger, mut output) = (cx.state::<Ledger>()?, self.number);
        if self.kind == PARENT {
            self.wait(&cx, ledger).await?;
            return Ok(output);
        }
        if self.kind == RESTART {
            // The step of this name has to run again after the restart.
            cx.step("start", || ready(JobResult::Ok(()))).await?;
            return cx.restart(job(STEPS, self.number));
        }
        if self.kind == STEPS {
            if cx.queue_handle().capabilities().release_without_attempt {
                self.fail_and_give_up(&cx, ledger).await?;
            }
            let start = || async {
                ledger
                    .append(&self, &cx, true)
                    .map(|()| ledger.is_old_worker)
            };
            if cx.step("start", start).await? == ledger.is_old_worker {
                return Err(JobError::snooze(Duration::from_secs(1)));
            }
            ledger.append(&self, &cx, false)?;
            return Ok(output);
        }
        ledger.append(&self, &cx, true)?;
        if self.kind == HANGING {
            self.hang(&cx, ledger).await?;
            return Ok(output);
        }
        let mut pause = Duration::from_millis(10);
        if self.kind.starts_with(MEETING) {
            let of_other = |entry: &Entry| {
                entry.job.kind == self.kind && entry.is_old_worker != ledger.is_old_worker
            };
            ledger.until(|all| all.iter().any(of_other)).await?;
            cx.spend(QUEUE, UNITS).await?;
            if self.kind.ends_with("group") {
                cx.spend(BUDGET, UNITS).await?;
            }
            pause *= 30;
        } else if let Some(creator) = self.kind.strip_prefix("member of ") {
            cx.batch()?
                .enqueue(job(&format!("added to {creator}"), self.number))
                .await?;
        } else if self.kind.starts_with(PACKED) {
            output = mixed_packed::run(&self, &cx).await?;
        } else if self.kind == STOPPER {
            self.stop(&cx, ledger).await?;
        } else if self.kind == SENDER {
            cx.queue_handle()
                .signal(self.number.to_string(), self.number)
                .await?;
            cx.queue_handle()
                .send(format!("inbox {}", self.number), self.number)
                .await?;
        } else if self.kind == SUCCESSOR && self.number + 1 < LENGTH {
            let next = cx.queue_handle().enqueue(job(SUCCESSOR, self.number + 1));
            next.unique_by(SUCCESSOR).unique_until_started().await?;
        }
        // Gives a job that should have waited the time to start beside this one.
        sleep(pause).await;
        ledger.append(&self, &cx, false)?;
        Ok(output)
    }
}

pub(crate) fn worker(queue: &Queue, ledger: Ledger) -> goqueue::Result<Worker> {
    let worker = Worker::builder(queue)
        .queue(QUEUE, 1)
        .queue(side(ledger.is_old_worker), 1);
    worker.concurrency(SLOTS).state(ledger).build()
}

/// Enqueues a job for the other worker, and runs its steps. That worker must not have started yet.
///
/// Where the backend supports it, the job first starts afresh, and is then moved to the queue of
/// that worker.
pub(crate) async fn run_steps(queue: &Queue, ledger: &Ledger) -> Result {
    let (can, number) = (queue.capabilities(), ledger.is_old_worker.into());
    let kind = if can.release_without_attempt {
        RESTART
    } else {
        STEPS
    };
    let target = side(!ledger.is_old_worker);
    let source = match can.inspect {
        InspectCapability::Full => format!("before-{target}"),
        _ => target.into(),
    };
    queue.enqueue(job(kind, number)).queue(&source).await?;
    let worker = Worker::builder(queue).queue(&source, 1);
    let started = ledger.until(|all| all.iter().any(|entry| entry.job == job(STEPS, number)));
    work(worker.state(ledger.clone()), async { Ok(started.await?) }).await?;
    if source != target {
        let moved = queue.jobs().queue(source).move_to_queue(target).await?;
        assert_eq!(moved.done, 1);
    }
    Ok(())
}

/// Creates a batch and a wired workflow whose jobs go to the two workers in turn.
pub(crate) async fn create(queue: &Queue, creator: &str) -> Result {
    let job = |kind: &str, number: usize| {
        let job = queue.enqueue(job(&format!("{kind} of {creator}"), number));
        job.queue(side(number.is_multiple_of(2)))
    };
    let batch = queue.batch(creator).on_success(job("callback", 0));
    batch
        .enqueue_all((0..LENGTH).map(|n| job("member", n)))
        .await?;
    let mut flow = queue.workflow(creator).on_success(job("callback", 1));
    let mut last = None;
    for n in 0..LENGTH {
        let link = flow.wire(n.to_string(), |w| {
            w.options().queue(side(n.is_multiple_of(2)));
            let previous = last.as_ref().map_or(Input::ready(0), |last| w.output(last));
            Link(self::job(&format!("chain of {creator}"), n), previous)
        });
        last = Some(link);
    }
    flow.enqueue().await?;
    Ok(())
}

/// Gives each of the two workers a job that waits.
pub(crate) async fn enqueue_parents(queue: &Queue) -> Result {
    for is_old_worker in [true, false] {
        let parent = queue.enqueue(job(PARENT, is_old_worker.into()));
        parent.queue(side(is_old_worker)).await?;
    }
    Ok(())
}

/// Gives each of the two workers a job that hangs.
pub(crate) async fn enqueue_hanging(queue: &Queue) -> Result {
    for is_old_worker in [true, false] {
        let hanging = queue.enqueue(job(HANGING, is_old_worker.into()));
        hanging.queue(side(is_old_worker)).await?;
    }
    Ok(())
}

/// Waits until standard input is closed.
pub async fn input_closed() {
    let _ = spawn_blocking(|| io::read_to_string(io::stdin())).await;
}

/// Runs the worker of the release until standard input is closed.
///
/// # Errors
/// If a call fails.
pub async fn serve(settings: &str, ledger: &Path) -> Result {
    let queue = Queue::connect(&config(settings)?).await?;
    let ledger = Ledger {
        path: ledger.into(),
        is_old_worker: true,
    };
    unpack_for_other(&queue, &ledger).await?;
    run_steps(&queue, &ledger).await?;
    let limit = Limit::new(["unused"]).concurrency(1);
    let limit = limit.units("9/1m".parse()?);
    queue.set_limit("of-the-release", limit).await?;
    create(&queue, side(true)).await?;
    enqueue_doomed(&queue, side(true)).await?;
    enqueue_packed(&queue, &ledger).await?;
    worker(&queue, ledger)?.run_until(input_closed()).await?;
    Ok(queue.close().await?)
}
