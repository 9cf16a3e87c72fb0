//! Each end of a job is kept, found and erased.

use std::time::{Duration, UNIX_EPOCH};

use goqueue_core::{
    Error, JobId, JobStatus, Queue, RetryPolicy,
    dead_letter::DeadReason,
    driver::{InspectCapability, Selection},
    finished::{FinishedJob, FinishedOutcome::*, FinishedQuery},
};

use super::finished_store::keeper;
use crate::{
    check::{not_applicable, promise},
    harness::Harness,
    tools::{
        Act, FAR, Probe, QUEUE, TestWorker,
        parts::{Part, Parts},
        queue_name,
    },
};

/// A bench whose queue keeps finished jobs.
struct Kept<'h> {
    p: Parts<'h>,
    queue: Queue,
}

impl<'h> Kept<'h> {
    async fn new(harness: &'h dyn Harness, max_jobs: Option<u64>) -> Self {
        let p = Parts::new(harness).await;
        let mut config = p.queue.config().clone();
        (config.finished.keep, config.finished.max_jobs) = (Some(FAR), max_jobs);
        let queue = p
            .queue
            .with_config(config)
            .with_finished(keeper(&p.b).await);
        Self { p, queue }
    }

    fn worker(&self) -> TestWorker {
        TestWorker::start(&self.queue, &self.p.b.records, self.p.b.timing, |worker| {
            let retry = RetryPolicy::constant(Duration::from_millis(10));
            worker
                .register::<Part>()
                .state(self.p.notes.clone())
                .retry(retry)
        })
    }

    /// Runs a worker until it has settled this many runs.
    async fn work(&self, runs: usize) {
        let worker = self.worker();
        let within = self.p.b.patience();
        worker.reported(runs, within).await;
        worker.stop(within).await;
    }

    fn can_look_up(&self) -> bool {
        self.p.b.can().inspect == InspectCapability::Full
    }

    async fn enqueue(&self, tag: &str, acts: impl Into<Vec<Act>>) -> JobId {
        let job = self
            .queue
            .enqueue(Probe::new(tag, acts))
            .tag(tag)
            .tag("all");
        job.await.expect("a job can be enqueued").id()
    }

    async fn job(&self, id: JobId) -> FinishedJob {
        let job = self
            .queue
            .finished_job(id)
            .await
            .expect("finished jobs can be read");
        job.unwrap_or_else(|| panic!("expected: job {id} is finished\nhappened: it is not found"))
    }
}

/// Returns the ids of all pages.
async fn ids(query: FinishedQuery) -> Vec<JobId> {
    let mut all = Vec::new();
    let mut next = Some(query.clone());
    while let Some(this) = next {
        let page = this.await.expect("finished jobs can be listed");
        all.extend(page.items.iter().map(|job| job.id));
        next = page.next.map(|cursor| query.clone().after(cursor));
    }
    all
}

fn outcomes(job: &FinishedJob) -> Vec<&str> {
    job.attempts
        .iter()
        .map(|attempt| attempt.outcome.as_str())
        .collect()
}

pub(crate) async fn each_kind_of_end_is_found_by_id_tag_name_and_time(harness: &dyn Harness) {
    let k = Kept::new(harness, None).await;
    let queue = &k.queue;
    let within = k.p.b.patience();

    let plain = k.enqueue("plain", [Act::Succeed]).await;
    let retried = k
        .enqueue("retried", [Act::Fail("once\0".into()), Act::Report(1)])
        .await;
    let discarded = k
        .enqueue("discarded", [Act::Discard("unwanted".into())])
        .await;
    let dead = k.enqueue("dead", [Act::Permanent("broken".into())]).await;
    let stopped = k.enqueue("stopped", [Act::UntilCancelled]).await;

    let mut ends = vec![
        (plain, "plain", Succeeded, &["succeeded"][..]),
        (retried, "retried", Succeeded, &["retried", "succeeded"]),
        (discarded, "discarded", Discarded, &["discarded"]),
        (dead, "dead", Dead, &["dead"]),
        (stopped, "stopped", Cancelled, &["cancelled"]),
    ];

    if k.can_look_up() {
        for tag in ["removed", "purged"] {
            let job = queue
                .enqueue(Probe::succeeding(tag))
                .queue("idle")
                .tag(tag)
                .tag("all");
            ends.push((
                job.await.expect("a job can be enqueued").id(),
                tag,
                Cancelled,
                &[],
            ));
        }

        queue
            .job("idle", ends[5].0)
            .cancel()
            .await
            .expect("a job can be cancelled");
        let inspect = queue.inspect().expect("the backend has inspection");
        inspect
            .purge(&queue_name("idle"))
            .await
            .expect("a queue can be purged");
    }

    let worker = k.worker();
    k.p.b.records.started("stopped", 1, within).await;
    queue
        .job(QUEUE, stopped)
        .cancel()
        .await
        .expect("a job can be cancelled");
    worker.reported(6, within).await;

    for (id, tag, outcome, attempts) in &ends {
        let job = k.job(*id).await;
        promise!(
            job.outcome == *outcome && outcomes(&job) == *attempts && job.tags == ["all", tag]
                && job.payload.as_ref().is_some_and(|payload| payload.contains(tag)),
            "`{tag}` is {outcome} after {attempts:?}, with its tags and its payload"; "{job:?}"
        );

        let time = |offset| UNIX_EPOCH + Duration::from_millis(job.ended_at + offset);
        for (query, is_found) in [
            (queue.finished().tag(tag), true),
            (queue.finished().name(&job.name).limit(2), true),
            (
                queue.finished().queue(job.queue.as_str()).outcome(*outcome),
                true,
            ),
            (queue.finished().since(time(0)).until(time(1)), true),
            (queue.finished().since(time(1)), false),
            (queue.finished().tag("all").until(time(0)), false),
            (queue.finished().id(*id).tag("other"), false),
            (queue.finished().tag(tag).name("other"), false),
        ] {
            let found = ids(query).await;
            promise!(found.contains(id) == is_found, "whether `{tag}` is found is {is_found}"; "{found:?}");
        }
    }

    let all = ids(queue.finished().tag("all").limit(2)).await;
    promise!(all.len() == ends.len(), "the pages have each job once"; "{all:?}");

    let retried = k.job(retried).await;
    let dead = k.job(dead).await;
    promise!(
        retried.attempts[0].error.as_deref() == Some("once\u{fffd}") && retried.output.as_ref().is_some_and(|json| json.get() == "1"),
        "the error of an earlier attempt and the output are kept"; "{retried:?}"
    );
    promise!(
        (dead.reason, dead.error.as_deref()) == (Some(DeadReason::Permanent), Some("broken")),
        "a dead job has its reason"; "{dead:?}"
    );

    let again = queue
        .enqueue_again(&k.job(plain).await)
        .expect("the payload is whole");
    let again = again.await.expect("a job can be enqueued").id();
    worker.reported(7, within).await;
    let both = ids(queue.finished().tag("plain")).await;
    promise!(both == [again, plain], "a job that is run again is a new one with the same tags"; "{both:?}");

    worker.stop(within).await;
}

pub(crate) async fn a_job_that_has_ended_twice_is_listed_once(harness: &dyn Harness) {
    let k = Kept::new(harness, None).await;
    if k.queue.inspect().is_err() {
        return not_applicable("the backend cannot list dead letters");
    }

    let id = k
        .enqueue("twice", [Act::Permanent("broken".into()), Act::Succeed])
        .await;
    k.work(1).await;

    let inspect = k.queue.inspect().expect("the backend has inspection");
    let name = queue_name(QUEUE);
    inspect
        .requeue_dead(&name, Selection::All)
        .await
        .expect("a dead letter can be requeued");
    k.work(1).await;

    let job = k.job(id).await;
    promise!(job.outcome == Succeeded && outcomes(&job) == ["dead", "succeeded"], "the later end counts"; "{job:?}");
    let all = ids(k.queue.finished().limit(1)).await;
    let dead = ids(k.queue.finished().outcome(Dead)).await;
    promise!(all == [id] && dead.is_empty(), "the job is listed once, and not as dead"; "{all:?} and {dead:?}");
}

pub(crate) async fn erasing_a_tag_deletes_what_has_ended_and_reports_the_rest(
    harness: &dyn Harness,
) {
    let k = Kept::new(harness, None).await;
    if k.queue.inspect().is_err() {
        return not_applicable("the backend cannot list dead letters");
    }

    let queue = &k.queue;
    let mut made = Vec::new();
    for tag in ["customer:7", "customer:77"] {
        let tracked = queue
            .enqueue(Probe::new(tag, [Act::Report(1)]))
            .tag(tag)
            .tracked(FAR)
            .await;
        queue
            .enqueue(Part::Broken)
            .tag(tag)
            .await
            .expect("a job can be enqueued");

        // The only member of this batch adds three more members.
        let batch = queue
            .batch("batch")
            .tag(tag)
            .on_end(Part::Discard)
            .enqueue_all([Part::Tree(1)])
            .await;

        let mut flow = queue.workflow("flow").tag(tag);
        let first = flow.add("first", Part::Broken).id();
        flow.add("second", Part::Discard).after(first);
        let flow = flow.enqueue().await.expect("a workflow can be enqueued");

        made.push((
            tracked.expect("a job can be enqueued").id(),
            batch.expect("a batch can be enqueued"),
            flow,
        ));
    }
    k.work(16).await;

    let later = queue.enqueue(Part::Discard).delay(FAR);
    let live = queue
        .batch("live")
        .tag("customer:7")
        .enqueue_all([later])
        .await;
    let live = live.expect("a batch can be enqueued").id();

    for expected in [[2, 8, 1, 1], [0; 4]] {
        let e = queue
            .erase("customer:7")
            .await
            .expect("a tag can be erased");
        promise!(
            [e.dead_letters, e.finished_jobs, e.batches, e.workflows] == expected
                && e.live_batches == [live] && e.live_workflows.is_empty()
                && (e.has_searched_queues, e.live_jobs.len()) == (k.can_look_up(), usize::from(k.can_look_up())),
            "{expected:?} dead letters, finished jobs, batches and workflows are erased, and one batch is live"; "{e:?}"
        );
    }

    for ((tracked, batch, flow), is_kept) in made.iter().zip([false, true]) {
        let status = queue.job(QUEUE, *tracked).status().await;
        let batches = [batch.status().await, flow.status().await];
        let is_known = |status: &Result<_, _>| !matches!(status, Err(Error::UnknownBatch { .. }));
        promise!(
            matches!(status, Ok(JobStatus::Done)) == is_kept && batches.iter().all(|status| is_known(status) == is_kept),
            "whether the result, the batch and the workflow are kept is {is_kept}"; "{status:?}, {batches:?}"
        );
    }

    let all = ids(queue.finished()).await;
    let other = ids(queue.finished().tag("customer:77")).await;
    promise!(all.len() == 8 && all == other, "only the jobs with the other tag are left"; "{all:?} and {other:?}");

    let other = queue.erase("customer:77").await;
    promise!(matches!(&other, Ok(e) if e.dead_letters == 2 && !e.has_live()), "their dead letters were left as well"; "{other:?}");
}

pub(crate) async fn workers_delete_the_finished_jobs_beyond_their_number(harness: &dyn Harness) {
    let k = Kept::new(harness, Some(5)).await;
    let jobs = k
        .queue
        .enqueue_all((0..20).map(|n| Probe::succeeding(n.to_string())));
    jobs.tag("many").await.expect("jobs can be enqueued");

    let worker = k.worker();
    let within = k.p.b.patience();
    worker.reported(20, within).await;

    let are_left = async || ids(k.queue.finished().tag("many")).await.len() == 5;
    k.p.b
        .until("5 of 20 finished jobs are left", are_left)
        .await;
    worker.stop(within).await;
}
