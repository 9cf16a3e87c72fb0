//! A change affects the selected jobs and no others, and no job runs because of it.

mod moves;
mod scene;

use std::collections::BTreeSet;

use goqueue_core::{
    Job, JobId,
    driver::PageRequest,
    select::{JobSelection, SelectedJob, State},
};

pub(crate) use self::moves::{
    a_job_gets_another_priority_and_keeps_its_turn, a_moved_job_keeps_its_attempts_and_keys,
    a_moved_job_keeps_its_batch_and_its_waits, jobs_that_move_beside_workers_run_once_and_in_order,
};
use self::scene::{IDLE, NEAR, OWN, Scene, Waits, dying, in_parts, ok, retrying, snoozing};
use crate::{
    check::promise,
    harness::Harness,
    tools::{Act, Bench, FAR, Probe, QUEUE, queue_name},
};

async fn ids(jobs: JobSelection) -> Vec<JobId> {
    let mut list = jobs.list();
    let mut ids = Vec::new();
    while let Some(job) = list.next().await {
        ids.push(ok(job).id());
    }
    ids.sort_unstable();
    ids
}

pub(crate) async fn a_selection_has_exactly_its_jobs(h: &dyn Harness) {
    let Some(s) = Scene::new(h).await else { return };
    s.add_near_matches().await;

    let enqueue = |probe| s.queue.enqueue(probe);
    let long_key = "k".repeat(300);
    let waiting = enqueue(Probe::succeeding("ready"))
        .queue(IDLE)
        .unique_key(&*long_key);
    let ready = s.job_in(State::Ready, waiting, OWN).await;
    let snoozed = s
        .job_in(
            State::Scheduled,
            enqueue(snoozing("snoozed")).ordering_key("account"),
            OWN,
        )
        .await;
    let failed = s
        .job_in(
            State::Retrying,
            enqueue(retrying("failed")).group("acme"),
            OWN,
        )
        .await;
    let running = s
        .job_in(
            State::Running,
            enqueue(Probe::gated("running")).unique_key("key"),
            OWN,
        )
        .await;
    let dead = s
        .job_in(State::Dead, enqueue(dying("dead")).unique_key("last"), OWN)
        .await;

    let all = [ready, snoozed, failed, running, dead];
    let jobs = || s.queue.jobs();
    for (what, selection, expected) in [
        ("a tag", s.own(), &all[..]),
        ("two tags", s.own().tag(NEAR), &[]),
        ("a queue", s.own().queue(IDLE), &[ready]),
        ("two queues", s.own().queue(IDLE).queue(QUEUE), &[]),
        (
            "`scheduled`",
            s.own().state(State::Scheduled),
            &[snoozed, failed],
        ),
        ("`retrying`", s.own().state(State::Retrying), &[failed]),
        ("live jobs", s.own().states(State::LIVE), &all[..4]),
        (
            "ids",
            jobs().ids([dead, JobId::new(), running]),
            &[running, dead],
        ),
        (
            "ids and a state",
            jobs().ids(all).state(State::Running),
            &[running],
        ),
        ("no ids", jobs().ids([]), &[]),
        (
            "unique keys",
            jobs().unique_keys([&*long_key, "key", "last", "ke"]),
            &[ready, running, dead],
        ),
        (
            "an ordering key",
            jobs().ordering_key("account"),
            &[snoozed],
        ),
        ("a group", jobs().group("acme"), &[failed]),
        ("a name", s.own().name(Waits::NAME), &[]),
        ("an error", s.own().error("BANK"), &[failed]),
        ("a payload", jobs().payload("tag", "snoozed"), &[snoozed]),
        ("an age", s.own().older_than(FAR), &[]),
    ] {
        let count = ok(selection.count().await);
        let found = ids(selection).await;
        promise!(found == expected && count == found.len() as u64, "{what} selects {expected:?}"; "{found:?}, and a count of {count}");
    }

    let mut request = Some(PageRequest::first(2));
    let mut tags = Vec::new();
    while let Some(next) = request {
        let page = ok(s.own().page(next).await);
        for job in &page.items {
            promise!(ok(job.payload::<Waits>()).is_none(), "a job has no payload of another type"; "it has one");
            tags.extend(ok(job.payload::<Probe>()).map(|probe| probe.tag));
        }

        request = page.next.map(|after| PageRequest {
            limit: 2,
            after: Some(after),
        });
    }
    promise!(tags == ["ready", "snoozed", "failed", "running", "dead"], "the pages have each job once"; "{tags:?}");

    s.end().await;
}

pub(crate) async fn a_tag_is_found_however_its_job_is_encoded(h: &dyn Harness) {
    let Some(s) = Scene::new(h).await else { return };
    let client = s.b.client().on(IDLE);

    // As the encoders of Rust, PHP, Python and Go write it, and then in a payload.
    let tag = "shop/müller<7";
    let mut expected = Vec::new();
    for (tags, payload) in [
        (r#"["shop/müller<7"]"#, "1"),
        (r#"["shop\/m\u00fcller<7"]"#, "1"),
        (r#"[ "other", "shop/m\u00fcller<7" ]"#, "1"),
        (r#"["shop/müller\u003c7"]"#, "1"),
        ("[]", r#""shop/müller<7""#),
    ] {
        let mut job = client.job("");
        let id = job.id;
        job.body = format!(
            r#"{{"v":1,"id":"{id}","name":"n","queue":"{IDLE}","payload":{payload},"enqueued_at":1,"with_tags":{tags}}}"#
        )
        .into();

        client.store(job).await;
        expected.extend((tags != "[]").then_some(id));
    }

    expected.sort_unstable();
    let found = ids(s.queue.jobs().tag(tag)).await;
    promise!(found == expected, "the jobs with the tag are {expected:?}"; "{found:?}");
}

pub(crate) async fn pages_skip_no_job_that_becomes_due(h: &dyn Harness) {
    let Some(s) = Scene::new(h).await else { return };
    let job = |_| s.queue.enqueue(Probe::succeeding("later")).queue(IDLE);
    let jobs = (0..10).map(|at| job(at).tag(OWN).delay(FAR));
    ok(s.queue.enqueue_each(jobs.collect()).await);

    let mut page = ok(s.own().page(PageRequest::first(4)).await);
    ok(s.own().run_now().await);

    let mut listed = BTreeSet::from_iter(page.items.iter().map(SelectedJob::id));
    while let Some(after) = page.next.take() {
        let after = Some(after);
        page = ok(s.own().page(PageRequest { limit: 4, after }).await);
        listed.extend(page.items.iter().map(SelectedJob::id));
    }

    promise!(listed.len() == 10, "the pages have all 10 jobs"; "they have {}", listed.len());
    s.end().await;
}

pub(crate) async fn only_a_job_whose_last_run_has_failed_is_retrying(h: &dyn Harness) {
    let Some(s) = Scene::new(h).await else { return };

    let once = Act::FailFor {
        millis: 0,
        error: "once".into(),
    };
    let snoozes = s
        .queue
        .enqueue(Probe::new("snoozes", [once, Act::snooze(FAR)]));
    let snoozes = ok(snoozes.tag(OWN).await).id();

    let waits = ok(s
        .queue
        .enqueue(Waits::AfterFailure("approval".into()))
        .tag(OWN)
        .await)
    .id();

    s.b.records.started("snoozes", 2, s.b.patience()).await;
    s.b.until("the job waits", async || {
        !ok(s.queue.steps(waits).await).is_empty()
    })
    .await;
    for id in [snoozes, waits] {
        s.until_in(State::Scheduled, id).await;
    }

    s.job_in(State::Retrying, s.queue.enqueue(retrying("failed")), OWN)
        .await;

    let cancelled = ok(s.own().state(State::Retrying).cancel().await).done;
    let left = ids(s.own()).await;
    promise!(cancelled == 1 && left == [snoozes, waits], "only the failed job is cancelled"; "{cancelled} are, and {left:?} are left");

    s.end().await;
}

/// Enqueues jobs that would run or die if they were removed in the wrong order, and returns their
/// number without the children.
async fn fragile_jobs(s: &Scene<'_>, blocked: usize, children: &str) -> u64 {
    let in_group = |job: goqueue_core::queue::Enqueue| job.group("acme").group_concurrency(1);
    s.job_in(
        State::Scheduled,
        s.queue.enqueue(snoozing("first")).ordering_key("account"),
        OWN,
    )
    .await;
    s.job_in(
        State::Running,
        in_group(s.queue.enqueue(Probe::new("placed", [Act::UntilCancelled]))),
        OWN,
    )
    .await;

    let job = || s.queue.enqueue(Probe::succeeding("blocked")).tag(OWN);
    let by_key = (0..blocked).map(|_| job().ordering_key("account"));
    ok(s.queue
        .enqueue_each(by_key.chain((0..20).map(|_| in_group(job()))).collect())
        .await);

    let parent =
        |child, queue: &str, key| s.queue.enqueue(Waits::ForChild(child, queue.into(), key));
    s.job_in(
        State::Scheduled,
        parent(retrying("first child"), QUEUE, Some("family".into())),
        OWN,
    )
    .await;
    s.b.records.started("first child", 1, s.b.patience()).await;

    for _ in 0..10 {
        s.job_in(
            State::Scheduled,
            parent(Probe::succeeding("blocked"), QUEUE, Some("family".into())),
            OWN,
        )
        .await;
        s.job_in(
            State::Scheduled,
            parent(snoozing("child"), children, None),
            OWN,
        )
        .await;
    }

    // Besides the jobs that the ordering key blocks: the first job of the key, 21 jobs of the group
    // and 21 parents.
    blocked as u64 + 43
}

pub(crate) async fn a_cancellation_starts_and_fails_no_job(h: &dyn Harness) {
    for most in [usize::MAX, 5] {
        let Some(s) = Scene::new(h).await else { return };
        let near = s.add_near_matches().await;
        let jobs = fragile_jobs(&s, 450, IDLE).await;

        let changed = in_parts(|| s.own().cancel(), most).await;
        s.b.until("no job is left, also no dead letter", async || {
            ok(s.own().count().await) == 0
        })
        .await;
        s.has_not_run("blocked").await;

        // A worker occasionally reserves a waiting job of the group for a moment, and that job then
        // counts as stopping. A later part of the change may count a stopping job again.
        let counted = changed.done + changed.stopping;
        let is_complete = counted == jobs || (counted > jobs && most < usize::MAX);
        promise!(is_complete && changed.done < jobs, "all {jobs} jobs are cancelled, one of them while it runs"; "{changed:?}");

        s.are_unchanged(&near).await;
        s.end().await;
    }
}

pub(crate) async fn a_cancelled_grandchild_does_not_fail_its_parent(h: &dyn Harness) {
    let Some(s) = Scene::new(h).await else { return };
    let job = Waits::ForGrandchild(Probe::succeeding("grandchild"));
    let root = s.job_in(State::Scheduled, s.queue.enqueue(job), OWN).await;
    let waiting = s.own().state(State::Scheduled);
    s.b.until("the child waits", async || ok(waiting.count().await) == 2)
        .await;

    let mut descendants = ids(s.own()).await;
    descendants.retain(|id| *id != root);

    let mut change = s.queue.jobs().ids(descendants.clone()).cancel();
    while change.changed().done == 0 && ok(change.step().await) {}

    let child = s.state_of(descendants[0]).await;
    promise!(descendants.len() == 2 && child.is_none(), "the child is removed before the grandchild"; "it is {child:?}");
    s.end().await;
}

pub(crate) async fn a_purge_starts_and_fails_no_job(h: &dyn Harness) {
    let Some(s) = Scene::new(h).await else { return };
    fragile_jobs(&s, 1_600, QUEUE).await;

    let children = s
        .own()
        .name(Probe::NAME)
        .payload("tag", "child")
        .state(State::Scheduled);
    s.b.until("the children wait", async || {
        ok(children.count().await) == 10
    })
    .await;

    ok(ok(s.queue.inspect()).purge(&queue_name(QUEUE)).await);
    s.has_not_run("blocked").await;
    let left = ok(s.own().count().await);
    promise!(left == 1, "only the running job is left, and no dead letter"; "{left} are left");

    ok(s.own().cancel().await);
    s.end().await;
}

pub(crate) async fn only_the_selected_jobs_run_now(h: &dyn Harness) {
    let Some(s) = Scene::new(h).await else { return };
    let near = s.add_near_matches().await;
    let enqueue = |probe| s.queue.enqueue(probe);

    let millis = u64::try_from(FAR.as_millis()).expect("short");
    let again = Probe::new(
        "fails again",
        [Act::FailFor {
            millis,
            error: "no".into(),
        }],
    );
    let again = s.job_in(State::Retrying, enqueue(again), OWN).await;
    s.job_in(State::Retrying, enqueue(retrying("failed")), OWN)
        .await;

    s.job_in(
        State::Scheduled,
        enqueue(snoozing("first")).ordering_key("account"),
        NEAR,
    )
    .await;
    ok(enqueue(Probe::succeeding("blocked"))
        .ordering_key("account")
        .delay(FAR)
        .tag(OWN)
        .await);

    let parent = Waits::ForChild(Probe::succeeding("child"), IDLE.into(), None);
    let parent = s
        .job_in(State::Scheduled, s.queue.enqueue(parent), OWN)
        .await;

    let done = ok(s.own().run_now().await).done;
    promise!(done == 4, "four jobs become due"; "{done} do");

    for tag in ["failed", "fails again"] {
        s.b.records.started(tag, 2, s.b.patience()).await;
    }
    s.until_in(State::Retrying, again).await;
    s.until_in(State::Scheduled, parent).await;

    for tag in ["blocked", "parent"] {
        s.has_not_run(tag).await;
    }
    let attempts = s.b.records.attempts("fails again");
    promise!(attempts == [1, 2], "a job that fails again runs only once"; "{attempts:?}");

    s.are_unchanged(&near).await;
    s.end().await;
}

pub(crate) async fn only_the_selected_dead_letters_are_retried(h: &dyn Harness) {
    let b = Bench::new(h).await;
    let queue = b.queue();
    if b.client().dead_letters().await.is_none() {
        let refused = queue.jobs().queue(QUEUE).retry().await;
        promise!(matches!(refused, Err(goqueue_core::Error::Unsupported { .. })), "a retry returns `Unsupported`"; "{refused:?}");
        return;
    }

    let worker = b.worker(|w| w);
    for (name, tag) in [("own", OWN), ("near", NEAR)] {
        ok(queue.enqueue(dying(name)).tag(tag).await);
    }
    let dead = queue.jobs().queue(QUEUE).state(State::Dead);
    b.until("both jobs are dead letters", async || {
        ok(dead.count().await) == 2
    })
    .await;

    let done = ok(dead.clone().tag(OWN).retry().await).done;
    promise!(done == 1, "one dead letter is retried"; "{done} are");

    b.records.started("own", 2, b.patience()).await;
    let left = ok(dead.tag(NEAR).count().await);
    promise!(left == 1 && b.records.of("near").len() == 1, "the other one stays"; "{}", b.records.summary());

    worker.stop(b.patience()).await;
}
