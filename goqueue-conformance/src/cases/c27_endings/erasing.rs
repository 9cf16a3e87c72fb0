//! `erase` leaves nothing of the jobs with a tag, however they have ended.

use goqueue_core::{
    Erased, JobId, JobOutcome, JobStatus, Queue, RetryPolicy,
    driver::{JobState, PageRequest},
};

use super::{
    can_look_up,
    jobs::{OTHER, Relative, SECRET, subject, until_waiting, worker},
    keeping_finished,
};
use crate::{
    cases::c26_waits::parts,
    check::{not_applicable, promise},
    harness::Harness,
    tools::{FAR, QUEUE, parts::Parts, queue_name},
};

/// Returns all records, jobs and dead letters that the backend can list, as text.
async fn dump(p: &Parts<'_>) -> Vec<String> {
    let all = || PageRequest::first(1_000);
    let queue = &p.queue;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();

    let store = queue.state_store().expect("there is a store");
    let mut page = Some(all());
    let mut found = Vec::new();
    while let Some(request) = page.take() {
        let records = store.scan(request).await.expect("the records can be read");
        page = records.next.map(|after| PageRequest {
            after: Some(after),
            ..all()
        });

        for write in records.items {
            found.extend(
                write
                    .record
                    .map(|record| format!("{:?} {}", write.key, text(&record.value))),
            );
        }
    }

    let inspect = queue.inspect().expect("the backend can be inspected");
    for name in [QUEUE, OTHER].map(queue_name) {
        let letters = inspect
            .dead_letters(&name, all())
            .await
            .expect("the dead letters can be read");
        found.extend(
            letters
                .items
                .iter()
                .map(|letter| format!("{} {}", letter.error, text(&letter.body))),
        );

        for state in [JobState::Scheduled, JobState::Ready, JobState::Running]
            .into_iter()
            .filter(|_| can_look_up(p))
        {
            let jobs = inspect
                .peek(&name, state, all())
                .await
                .expect("the jobs can be read");
            found.extend(
                jobs.items
                    .iter()
                    .map(|job| format!("{:?} {}", job.last_error, text(&job.body))),
            );
        }
    }

    if queue.config().finished.keep.is_some() {
        let jobs = queue
            .finished()
            .await
            .expect("the finished jobs can be read");
        found.extend(jobs.items.iter().map(|job| format!("{job:?}")));
    }

    found
}

async fn until_status(p: &Parts<'_>, queue: &str, id: JobId, is_it: fn(&JobStatus) -> bool) {
    let job = p.queue.job(queue, id);
    p.b.until("a job has its end", async || {
        job.status().await.as_ref().is_ok_and(is_it)
    })
    .await;
}

async fn erase(queue: &Queue, tag: &str) -> Erased {
    queue.erase(tag).await.expect("the tag is erased")
}

async fn erase_all_kinds(p: Parts<'_>) {
    // The tag is unique, since the stores of a harness may share their records.
    let tag = &format!("customer:{}", JobId::new());
    let own = worker(&p, QUEUE, 4);
    let other = worker(&p, OTHER, 4);
    let queue = &p.queue;

    let stored = |enqueued: goqueue_core::Result<goqueue_core::Enqueued>| {
        enqueued.expect("the job is stored").id()
    };
    let is_cancelled = |status: &JobStatus| *status == JobStatus::Cancelled;

    // A job succeeds after it has called a child and failed once.
    let caller = stored(
        queue
            .enqueue(Relative::Caller(SECRET.into()))
            .tag(tag)
            .tracked(FAR)
            .await,
    );
    until_status(&p, OTHER, caller, |status| *status == JobStatus::Done).await;

    // Two jobs are cancelled while they wait: one by its id, and one with its workflow.
    stored(subject(queue, "by id", false, false).tag(tag).await);
    let mut flow = queue.workflow("cancelled").tag(tag);
    let first = flow
        .add("first", subject(queue, "in a workflow", false, false))
        .id();
    flow.add("second", Relative::Echo(SECRET.into()))
        .after(first);
    let flow = flow.enqueue().await.expect("the workflow is stored");
    let by_id = until_waiting(&p, &own, "by id").await;
    let in_flow = until_waiting(&p, &own, "in a workflow").await;

    let left = erase(queue, tag).await;
    let is_reported =
        left.live_jobs.iter().any(|(_, id)| *id == by_id.0) && left.live_workflows == [flow.id()];
    promise!(is_reported, "what has not ended is reported"; "{left:?}");

    queue
        .job(QUEUE, by_id.0)
        .cancel()
        .await
        .expect("the job is cancelled");
    flow.cancel().await.expect("the workflow is cancelled");
    for (job, child) in [by_id, in_flow] {
        until_status(&p, QUEUE, job, is_cancelled).await;
        until_status(&p, OTHER, child, is_cancelled).await;
    }

    // Only the job has the tag, and its workflow stays.
    let mut flow = queue.workflow("untagged");
    flow.add(
        "only",
        queue.enqueue(Relative::Echo(SECRET.into())).tag(tag),
    );
    let flow = flow.enqueue().await.expect("the workflow is stored");
    flow.wait(p.b.patience()).await.expect("the workflow ends");

    if can_look_up(&p) {
        // A job is dead, and its child still waits.
        stored(subject(queue, "dead", false, false).tag(tag).await);
        let (dead, _) = until_waiting(&p, &own, "dead").await;
        queue.signal("dead", ()).await.expect("the signal is sent");
        until_status(&p, QUEUE, dead, |status| {
            matches!(status, JobStatus::Dead { .. })
        })
        .await;

        // A job is purged while it waits for a retry.
        let failing = queue
            .enqueue(Relative::Failing(SECRET.into()))
            .queue(QUEUE)
            .tag(tag);
        let failing = stored(failing.tracked(FAR).retry(RetryPolicy::constant(FAR)).await);
        let has_failed = async || {
            own.metrics()
                .iter()
                .any(|run| run.id == failing && matches!(run.outcome, JobOutcome::Retried(_)))
        };
        p.b.until("a job has failed", has_failed).await;

        queue
            .inspect()
            .expect("it has lookups")
            .purge(&queue_name(QUEUE))
            .await
            .expect("the queue is purged");

        // A child that is running when its parent is erased would be reported.
        let are_asleep = async || {
            queue
                .inspect()
                .expect("it has lookups")
                .stats(&queue_name(OTHER))
                .await
                .is_ok_and(|n| n.ready + n.running == 0)
        };
        p.b.until("the children sleep", are_asleep).await;
    }

    for worker in [own, other] {
        worker.stop(p.b.patience()).await;
    }

    let has_secret = |found: &String| found.contains(SECRET);
    promise!(dump(&p).await.iter().any(has_secret), "the dump shows data of jobs"; "it has none");

    let erased = erase(queue, tag).await;
    promise!(!erased.has_live(), "nothing is reported as live"; "{erased:?}");
    let left = Vec::from_iter(dump(&p).await.into_iter().filter(has_secret));
    promise!(left.is_empty(), "no data of the jobs is left"; "{left:#?}");
}

pub(crate) async fn erasing_leaves_no_data_of_jobs_however_they_ended(h: &dyn Harness) {
    for keeps_finished in [false, true] {
        let Some(p) = parts(h).await else { return };
        if p.queue.inspect().is_err() {
            return not_applicable("no inspection");
        }

        erase_all_kinds(if keeps_finished {
            keeping_finished(p).await
        } else {
            p
        })
        .await;
    }
}
