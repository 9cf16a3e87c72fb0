//! The packed batches and workflows that the workers of [`mixed`](super::mixed) finish together.

use futures_util::TryStreamExt;
use goqueue::{BatchState, prelude::*};

use super::{
    Output, Result,
    mixed::{Entry, Ledger, Mixed, QUEUE, job, side},
    suspended::work,
    task::find,
    until,
};

/// The kinds of all jobs here begin with this.
pub(crate) const PACKED: &str = "packed ";
/// The number of jobs that a job adds. They go to the two workers in turn.
pub(crate) const PARTS: usize = 4;

/// The queue of a packed job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Route {
    /// That of its creator.
    Own,
    /// That of the other worker.
    Other,
    /// That of the other worker, but its creator unpacks it. The other worker has to end it.
    UnpackedForOther,
}

/// A packed batch or workflow, whose first job fans out.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Packed {
    is_of_old_worker: bool,
    route: Route,
    pub(crate) is_workflow: bool,
    pub(crate) has_key: bool,
}

impl Packed {
    /// Returns all that both workers create.
    pub(crate) fn all() -> Vec<Self> {
        let mut all = Vec::new();
        for is_of_old_worker in [true, false] {
            for route in [Route::Own, Route::Other, Route::UnpackedForOther] {
                for is_workflow in [true, false] {
                    all.extend([true, false].map(|has_key| Self {
                        is_of_old_worker,
                        route,
                        is_workflow,
                        has_key,
                    }));
                }
            }
        }
        all
    }

    pub(crate) fn name(self) -> String {
        let kind = if self.is_workflow {
            "workflow"
        } else {
            "batch"
        };
        let key = if self.has_key { "key" } else { "no key" };
        let creator = side(self.is_of_old_worker);
        format!("{kind} of {creator}, {:?}, {key}", self.route)
    }

    /// Returns its jobs in groups. Each group has to end before the next one starts.
    pub(crate) fn stages(self) -> Vec<Vec<Mixed>> {
        let name = self.name();
        let mut first = vec![stage("split", &name, 0)];
        first.extend((0..PARTS).map(|n| stage("part", &name, n)));

        let mut stages = vec![first];
        if self.is_workflow {
            stages.push(vec![stage("sum", &name, 0)]);
        }
        stages.push(vec![stage("end", &name, 0)]);
        stages
    }

    /// Returns whether the packed job is in the queue of the old worker.
    fn goes_to_old_worker(self) -> bool {
        self.is_of_old_worker == (self.route == Route::Own)
    }

    /// Packs it, and enqueues it in the queue `to`.
    pub(crate) async fn enqueue(self, queue: &Queue, to: &str) -> Result {
        let name = self.name();
        let job = |kind, to| queue.enqueue(stage(kind, &name, 0)).queue(to);

        let split = match self.route {
            Route::UnpackedForOther => job("split", QUEUE),
            _ => job("split", side(!self.goes_to_old_worker())),
        };
        let end = job("end", side(self.has_key));

        let packed = if self.is_workflow {
            let mut flow = queue.workflow(&name).on_end(end);
            if self.has_key {
                flow = flow.key(&name);
            }
            let split = flow.add("split", split).id();
            let sum = job("sum", side(!self.has_key));
            flow.add("sum", sum).after(split);
            flow.into_job()?
        } else {
            let mut batch = queue.batch(&name).on_end(end);
            if self.has_key {
                batch = batch.key(&name);
            }
            batch.into_job([split])?
        };

        queue.enqueue(packed).queue(to).await?;
        Ok(())
    }
}

fn stage(kind: &str, name: &str, number: usize) -> Mixed {
    job(&format!("{PACKED}{kind}: {name}"), number)
}

/// Enqueues the packed jobs of one creator that have one of these routes, and returns them.
async fn enqueue(queue: &Queue, ledger: &Ledger, routes: &[Route]) -> Result<Vec<Packed>> {
    let mut own = Packed::all();
    own.retain(|one| one.is_of_old_worker == ledger.is_old_worker && routes.contains(&one.route));

    for one in &own {
        one.enqueue(queue, side(one.goes_to_old_worker())).await?;
    }
    Ok(own)
}

/// Gives both workers packed jobs to unpack.
pub(crate) async fn enqueue_packed(queue: &Queue, ledger: &Ledger) -> Result {
    enqueue(queue, ledger, &[Route::Own, Route::Other]).await?;
    Ok(())
}

/// Enqueues packed jobs for the other worker, and unpacks them. That worker must not have started
/// yet, and its queue must be empty.
pub(crate) async fn unpack_for_other(queue: &Queue, ledger: &Ledger) -> Result {
    let own = enqueue(queue, ledger, &[Route::UnpackedForOther]).await?;

    let worker = Worker::builder(queue).queue(side(!ledger.is_old_worker), 1);
    work(worker.state(ledger.clone()), async {
        for name in own.into_iter().map(Packed::name) {
            let is_unpacked = || async { Ok(find(queue, &name).await?.is_some()) };
            until(&format!("the unpacking of `{name}`"), is_unpacked).await?;

            // The packed job passes its queue on to the first job. The worker has to finish all
            // that it gets that way, since putting a job back spends an attempt on SQS.
            let own = (0..PARTS).filter(|n| n.is_multiple_of(2) != ledger.is_old_worker);
            let parts = own.map(|n| stage("part", &name, n));
            for job in parts.chain([stage("split", &name, 0)]) {
                let is_end = |entry: &Entry| !entry.is_start && entry.job == job;
                ledger.until(|all| all.iter().any(is_end)).await?;
            }
        }
        Ok(())
    })
    .await
}

/// Does the work of a job whose kind begins with [`PACKED`], and returns its output.
pub(super) async fn run(job: &Mixed, cx: &JobContext) -> Output<usize> {
    let kind = job.kind.trim_start_matches(PACKED);
    let (kind, name) = kind.split_once(": ").ok_or("the job has no batch")?;

    match kind {
        "split" => {
            let part = |n: usize| {
                let part = cx.queue_handle().enqueue(stage("part", name, n));
                part.queue(side(n.is_multiple_of(2)))
            };
            cx.batch()?.enqueue_all((0..PARTS).map(part)).await?;
            Ok(0)
        }
        "part" => Ok(job.number),
        "sum" => {
            let parts: Vec<_> = cx.outputs_of::<usize>("split").try_collect().await?;
            if parts != Vec::from_iter(0..PARTS) {
                return Err(JobError::permanent(format!("wrong outputs: {parts:?}")));
            }
            Ok(parts.iter().sum())
        }
        _ if name.starts_with("workflow") => match cx.output_of::<usize>("sum").await? {
            sum if sum == (0..PARTS).sum::<usize>() => Ok(0),
            sum => Err(JobError::permanent(format!("wrong sum: {sum}"))),
        },
        _ => match cx.batch()?.status().await?.state {
            BatchState::Succeeded => Ok(0),
            state => Err(JobError::permanent(format!("wrong state: {state:?}"))),
        },
    }
}
