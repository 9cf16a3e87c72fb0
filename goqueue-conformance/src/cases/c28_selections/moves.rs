//! Moves to another queue or priority.

use std::time::Duration;

use goqueue_core::{
    BatchState, Enqueued, Error, JobStatus, Priority,
    select::{SelectedJob, State},
    state::Cancelled,
};

use super::scene::{IDLE, NEAR, OWN, Scene, Waits, in_parts, ok, retrying, snoozing};
use crate::{
    check::promise,
    harness::Harness,
    tools::{FAR, Probe, QUEUE},
};

/// Returns a scene in which jobs can move. Checks the refusal of a driver that can list them, but
/// not move them.
async fn scene(h: &dyn Harness) -> Option<Scene<'_>> {
    let s = Scene::new(h).await?;
    match s.own().move_to_queue(IDLE).await {
        Err(Error::Unsupported { capability, .. }) => {
            promise!(capability.starts_with("moving jobs"), "the refusal names the move"; "{capability}");
            s.end().await;
            None
        }
        moved => Some(ok(moved)).map(|_| s),
    }
}

async fn job(s: &Scene<'_>, id: goqueue_core::JobId) -> SelectedJob {
    let found = s.queue.jobs().ids([id]).list().next().await;
    ok(found.unwrap_or_else(|| panic!("job {id} is lost")))
}

/// Returns the tags of the runs that begin with `prefix`, in order.
fn runs(s: &Scene<'_>, prefix: &str) -> Vec<String> {
    let mut tags = s.b.records.tags();
    tags.retain(|tag| tag.starts_with(prefix));
    tags
}

pub(crate) async fn a_moved_job_keeps_its_attempts_and_keys(h: &dyn Harness) {
    let Some(s) = scene(h).await else { return };
    let near = s.add_near_matches().await;
    let enqueue = |probe| s.queue.enqueue(probe);
    let later = |tag: &str| enqueue(Probe::succeeding(tag)).delay(FAR);

    let failed = enqueue(retrying("failed"))
        .unique_key("held")
        .unique_for(FAR)
        .priority(Priority::High);
    let failed = s.job_in(State::Retrying, failed, OWN).await;

    let first = s
        .job_in(
            State::Scheduled,
            enqueue(snoozing("whole 0")).ordering_key("whole"),
            OWN,
        )
        .await;
    let behind = (1..=300).map(|n| {
        enqueue(Probe::succeeding(format!("whole {n}")))
            .ordering_key("whole")
            .tag(OWN)
    });
    ok(s.queue.enqueue_each(behind.collect()).await);

    // The following jobs must not move.
    s.job_in(
        State::Scheduled,
        enqueue(snoozing("part")).ordering_key("part"),
        OWN,
    )
    .await;
    ok(enqueue(Probe::succeeding("blocked"))
        .ordering_key("part")
        .tag(NEAR)
        .await);

    s.job_in(
        State::Running,
        enqueue(Probe::gated("busy")).ordering_key("busy"),
        NEAR,
    )
    .await;
    ok(enqueue(Probe::succeeding("behind busy"))
        .ordering_key("busy")
        .tag(OWN)
        .await);

    ok(later("rival").unique_key("taken").queue(IDLE).await);
    ok(later("taken").unique_key("taken").tag(OWN).await);

    let changed = ok(s.own().move_to_queue(IDLE).await);
    promise!((changed.done, changed.unchanged) == (302, 3), "302 jobs move, and 3 stay"; "{changed:?}");

    let moved = job(&s, failed).await;
    let stored = moved.envelope().expect("it can be decoded");
    let live = moved.live().expect("it is live");
    promise!(
        [moved.queue(), &stored.queue].map(|queue| queue.as_str()) == [IDLE; 2]
            && (moved.state(), live.attempts, stored.priority) == (State::Retrying, 1, Priority::High)
            && live.due_in > FAR / 2,
        "a moved job keeps its attempts, its error, its priority and its due time"; "{moved:?}"
    );

    let in_source = ok(later("source").unique_key("held").await);
    promise!(matches!(in_source, Enqueued::Stored(_)), "its unique key is free in the former queue"; "{in_source:?}");

    let worker = s.serve_idle();
    for tag in ["blocked", "behind busy", "whole 1"] {
        s.has_not_run(tag).await;
    }
    s.are_unchanged(&near[1..]).await;

    ok(s.queue.run_now(IDLE, &[failed, first]).await);
    s.b.records
        .started("whole 300", 1, s.b.patience() * 4)
        .await;
    let expected = Vec::from_iter([0].into_iter().chain(0..=300).map(|n| format!("whole {n}")));
    promise!(runs(&s, "whole") == expected, "the jobs of a key keep their order"; "{:?}", runs(&s, "whole"));

    s.b.until("the failed job has ended", async || {
        s.state_of(failed).await.is_none()
    })
    .await;
    let attempts = s.b.records.attempts("failed");
    promise!(attempts == [1, 2], "the moved job runs with its next attempt"; "{attempts:?}");

    let in_target = ok(later("target").unique_key("held").queue(IDLE).await);
    promise!(in_target == Enqueued::Duplicate(failed), "the hold of its unique key has moved with it"; "{in_target:?}");

    worker.stop(s.b.patience()).await;
    s.end().await;
}

pub(crate) async fn a_moved_job_keeps_its_batch_and_its_waits(h: &dyn Harness) {
    let Some(s) = scene(h).await else { return };
    let member = |tag| s.queue.enqueue(Probe::succeeding(tag)).delay(FAR).tag(OWN);
    let kept = s
        .queue
        .batch("kept")
        .on_success(Probe::succeeding("callback"));
    let kept = ok(kept.enqueue_all([member("member")]).await);
    let dropped = ok(s
        .queue
        .batch("dropped")
        .enqueue_all([member("dropped")])
        .await);

    let single = ok(member("dropped").await).id();
    let waiter = s
        .job_in(
            State::Scheduled,
            s.queue.enqueue(Waits::ForSignal("approval".into())),
            OWN,
        )
        .await;

    let parent = s
        .queue
        .enqueue(Waits::ForChild(snoozing("child"), QUEUE.into(), None));
    s.job_in(State::Scheduled, parent, OWN).await;
    let child = s.own().payload("tag", "child").state(State::Scheduled);
    s.b.until("the child waits", async || ok(child.count().await) == 1)
        .await;

    // This cancellation in the target queue is newer than the jobs, but must not apply to them
    // after the move.
    ok(s.queue
        .cancel_named(IDLE, <Probe as goqueue_core::Job>::NAME)
        .await);

    let done = ok(s.own().move_to_queue(IDLE).await).done;
    promise!(done == 6, "six jobs move"; "{done} do");

    promise!(!ok(kept.is_stalled().await), "a batch finds its moved member"; "it is stalled");
    let status = ok(s.queue.job(QUEUE, waiter).status().await);
    promise!(status == JobStatus::Waiting, "a reference with the former queue has the status"; "{status:?}");
    let cancelled = ok(s.queue.job(QUEUE, single).cancel().await);
    promise!(cancelled == Cancelled::Cancelled, "such a reference cancels the job"; "{cancelled:?}");

    ok(dropped.cancel().await);
    let left = s.own().payload("tag", "dropped");
    s.b.until("a cancelled batch removes its moved member", async || {
        ok(left.count().await) == 0
    })
    .await;

    let worker = s.serve_idle();
    ok(s.queue.signal("approval", ()).await);
    ok(s.own()
        .name(<Probe as goqueue_core::Job>::NAME)
        .run_now()
        .await);

    for tag in ["approval", "parent", "callback"] {
        s.b.records
            .started(tag, 1, s.b.patience() + Duration::from_secs(20))
            .await;
    }

    let state = ok(kept.status().await).state;
    promise!(state == BatchState::Succeeded, "the moved member counts in its batch"; "it is {state}");
    s.has_not_run("dropped").await;

    worker.stop(s.b.patience()).await;
    s.end().await;
}

pub(crate) async fn jobs_that_move_beside_workers_run_once_and_in_order(h: &dyn Harness) {
    let Some(s) = scene(h).await else { return };
    let worker = s.serve_idle();

    let job = |n: usize| {
        let job = s
            .queue
            .enqueue(Probe::working(
                format!("job {} {n:03}", n % 40),
                Duration::from_millis(20),
            ))
            .tag(OWN);
        match n % 40 {
            key @ ..20 => job.ordering_key(key.to_string()),
            20..25 => job.group("acme").group_concurrency(2),
            25..30 => job.unique_key(n.to_string()),
            _ => job,
        }
    };
    ok(s.queue.enqueue_each((0..400).map(job).collect()).await);

    for (to, most) in [(IDLE, usize::MAX), (QUEUE, 50), (IDLE, usize::MAX)] {
        in_parts(|| s.own().move_to_queue(to), most).await;
    }

    let has_all = |runs: &[crate::tools::Run]| {
        runs.iter().filter(|run| run.tag.starts_with("job")).count() >= 400
    };
    s.b.records
        .until("all jobs have run", s.b.patience() * 4, has_all)
        .await;
    s.b.until("no job is left", async || ok(s.own().count().await) == 0)
        .await;

    for key in 0..40 {
        let mut tags = runs(&s, &format!("job {key} "));
        if key >= 20 {
            tags.sort_unstable();
        }
        let expected = Vec::from_iter((key..400).step_by(40).map(|n| format!("job {key} {n:03}")));
        promise!(tags == expected, "each job runs once, and those of a key in order"; "{tags:?}");
    }

    worker.stop(s.b.patience()).await;
    s.end().await;
}

pub(crate) async fn a_job_gets_another_priority_and_keeps_its_turn(h: &dyn Harness) {
    let Some(s) = Scene::new(h).await else { return };
    let near = s.add_near_matches().await;
    let enqueue = |tag: &str| s.queue.enqueue(Probe::succeeding(tag));
    let waiting = |tag: &str| enqueue(tag).queue(IDLE);

    ok(waiting("rank 3")
        .priority(Priority::High)
        .tag("demoted")
        .await);
    ok(waiting("rank 2").await);
    ok(waiting("rank 1")
        .priority(Priority::Low)
        .group("acme")
        .tag(OWN)
        .await);

    s.job_in(
        State::Scheduled,
        s.queue.enqueue(snoozing("first")).ordering_key("account"),
        NEAR,
    )
    .await;
    ok(enqueue("blocked").ordering_key("account").tag(OWN).await);
    let failed = s
        .job_in(State::Retrying, s.queue.enqueue(retrying("failed")), OWN)
        .await;

    let parent = Waits::ForChild(snoozing("child"), QUEUE.into(), None);
    s.job_in(State::Scheduled, s.queue.enqueue(parent), OWN)
        .await;
    let child = s.own().payload("tag", "child").state(State::Scheduled);
    s.b.until("the child waits", async || ok(child.count().await) == 1)
        .await;

    let promoted = match s.own().move_to_priority(Priority::High).await {
        Err(Error::Unsupported { capability, .. }) if capability.contains("priority") => {
            return s.end().await;
        }
        promoted => ok(promoted).done,
    };

    let demoted = ok(s
        .queue
        .jobs()
        .tag("demoted")
        .move_to_priority(Priority::Low)
        .await)
    .done;
    let again = ok(s.own().move_to_priority(Priority::High).await).done;
    promise!([promoted, demoted, again] == [5, 1, 0], "five jobs are promoted once, and one is demoted"; "{promoted}, {demoted} and {again}");

    let changed = job(&s, failed).await;
    let priority = changed.envelope().map(|job| job.priority);
    promise!((changed.state(), priority) == (State::Retrying, Some(Priority::High)), "a job keeps its due time"; "{changed:?}");
    s.has_not_run("blocked").await;
    s.are_unchanged(&near).await;

    let worker =
        s.b.worker(|w| w.queue(IDLE, 1).concurrency(1).strict_priorities());
    s.b.records.started("rank 3", 1, s.b.patience()).await;
    promise!(runs(&s, "rank") == ["rank 1", "rank 2", "rank 3"], "jobs run by their new priorities"; "{:?}", runs(&s, "rank"));

    worker.stop(s.b.patience()).await;
    s.end().await;
}
