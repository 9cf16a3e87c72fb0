//! Schedules that are set at run time: their calls, their faults, and what is refused.
#![allow(clippy::unwrap_used, reason = "a test may panic")]

use std::{
    sync::Arc,
    time::{Duration, UNIX_EPOCH},
};

use futures_util::future::join_all;
use goqueue_core::{
    Envelope, Priority, Queue, QueueName, Schedule,
    driver::{Driver, JobState, PageRequest, RecordKey},
    mover::Mover,
    queue::hook_fn,
    schedule::{CatchUp, Overlap},
};
use goqueue_memory::MemoryDriver;

use crate::{
    rig::{Rig, Task, every, pass},
    wrap::Op,
};

const HOUR: Duration = Duration::from_secs(3600);

fn task(tag: &str) -> Task {
    Task(tag.into(), 0)
}

fn hourly() -> Schedule {
    Schedule::every(HOUR)
}

async fn set_many(queue: &Queue, count: usize) {
    let set = |number| queue.set_schedule(format!("s:{number}"), hourly(), task("tick"));
    for result in join_all((0..count).map(set)).await {
        result.unwrap();
    }
}

async fn timers(queue: &Queue) -> usize {
    let store = queue.state_store().unwrap();
    let page = store.list("scheduletimer", PageRequest::first(10_000));
    page.await.unwrap().items.len()
}

fn calls(rig: &Rig) -> usize {
    rig.faults.calls(Op::State) + rig.faults.calls(Op::StateWrite)
}

#[tokio::test(start_paused = true)]
async fn the_calls_of_an_idle_worker_do_not_grow_with_the_schedules() {
    let mut counts = Vec::new();
    for schedules in [100, 3_000] {
        let rig = Rig::new().at_full_hour().await;
        set_many(&rig.queue, schedules).await;
        let worker = rig.start(|worker| worker);
        pass(60).await;
        let before = calls(&rig);
        for _ in 0..10 {
            // Each change has the worker read the timers.
            let (queue, name) = (&rig.queue, format!("new:{}", calls(&rig)));
            queue
                .set_schedule(name, hourly(), task("tick"))
                .await
                .unwrap();
            pass(50).await;
        }
        counts.push(calls(&rig) - before);
        worker.shutdown();
    }
    assert_eq!(counts[0], counts[1]);
}

#[tokio::test(start_paused = true)]
async fn schedules_that_are_due_together_share_their_calls() {
    let rig = Rig::slow(10).at_full_hour().await;
    set_many(&rig.queue, 1_000).await;
    assert!(calls(&rig) < 50, "{}", calls(&rig));
    pass(3_590).await;
    for _ in 0..2 {
        // No handler, so that only the schedules make calls.
        rig.start(|worker| worker.queue("other", 1));
    }
    pass(5).await;
    let before = calls(&rig);
    pass(10).await;
    let stats = rig.queue.inspect().unwrap();
    let stats = stats.stats(&QueueName::new("default").unwrap()).await;
    assert_eq!(stats.unwrap().ready, 1_000);
    assert!(calls(&rig) - before < 200, "{}", calls(&rig) - before);
    assert_eq!(timers(&rig.queue).await, 1_000);
}

#[tokio::test(start_paused = true)]
async fn setting_the_same_again_writes_nothing() {
    let rig = Rig::new().at_full_hour().await;
    set_many(&rig.queue, 1).await;
    rig.queue.pause_schedule("s:0").await.unwrap();
    let before = rig.faults.calls(Op::StateWrite);
    pass(7_200).await;
    set_many(&rig.queue, 1).await;
    assert_eq!(rig.faults.calls(Op::StateWrite), before);
    rig.start(|worker| worker);
    pass(3_700).await;
    assert_eq!((rig.runs("tick"), timers(&rig.queue).await), (0, 0));
    rig.queue.resume_schedule("s:0").await.unwrap();
    pass(3_600).await;
    assert_eq!(rig.runs("tick"), 1);
}

#[tokio::test(start_paused = true)]
async fn a_caller_that_is_lost_at_any_call_leaves_the_old_schedule_or_the_new_one() {
    let mut outcomes = Vec::new();
    for lost_after in (5..100).step_by(10) {
        let rig = Rig::slow(10).at_full_hour().await;
        set_many(&rig.queue, 1).await;
        let often = Schedule::every(HOUR / 4);
        let set = rig.queue.set_schedule("s:0", often, task("new"));
        let _ = tokio::time::timeout(Duration::from_millis(lost_after), set).await;
        let worker = rig.start(|worker| worker);
        pass(3_630).await;
        outcomes.push((rig.runs("tick"), rig.runs("new")));
        pass(30).await;
        assert_eq!(timers(&rig.queue).await, 1, "after {lost_after} ms");
        worker.shutdown();
    }
    outcomes.dedup();
    assert_eq!(outcomes, [(1, 0), (0, 4)]);
}

#[tokio::test(start_paused = true)]
async fn a_worker_that_fails_after_the_push_does_not_double_the_job() {
    let rig = Rig::new().at_full_hour().await;
    let faults = rig.faults.clone();
    let first = std::sync::Once::new();
    let mut rig = rig;
    rig.queue = rig.queue.with_hook(hook_fn(move |_| {
        first.call_once(|| faults.fail(Op::StateWrite, 1));
        Ok(())
    }));
    let schedule = hourly().overlap(Overlap::Allow);
    let job = rig.queue.enqueue(task("tick")).queue("other");
    rig.queue.set_schedule("s", schedule, job).await.unwrap();
    rig.start(|worker| worker);
    pass(3_605).await;
    assert_eq!(rig.queue.schedules().await.unwrap()[0].last_job, None);
    pass(20).await;
    assert!(rig.queue.schedules().await.unwrap()[0].last_job.is_some());
    assert_eq!(rig.faults.calls(Op::Push), 1);
}

/// Takes each timer as soon as it is due and never fires it, like a worker that is too old to read
/// the schedule.
async fn take_timers_in_vain(backend: Arc<dyn Driver>) {
    let (store, second) = (backend.state().unwrap(), Duration::from_secs(1));
    loop {
        let listed = store.list("scheduletimer", PageRequest::first(99)).await;
        let listed = listed.unwrap().items.into_iter();
        let keys = listed.map(|(id, _)| RecordKey::new("scheduletimer", id));

        let due = store.due(keys.collect(), second * 10).await.unwrap();
        tokio::time::sleep(due.next.map_or(second, |next| next.min(second))).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_faster_worker_that_cannot_read_a_schedule_costs_it_no_run() {
    let backend: Arc<dyn Driver> = Arc::new(MemoryDriver::new());
    let rig = Rig::on(Arc::clone(&backend)).at_full_hour().await;
    rig.faults.slow(Op::State, Duration::from_millis(10));
    let minutely = Schedule::every(HOUR / 60).catch_up(CatchUp::None);
    let set = rig.queue.set_schedule("s", minutely, task("tick"));
    set.await.unwrap();

    tokio::spawn(take_timers_in_vain(backend));
    for _ in 0..3 {
        rig.process().start(|worker| worker);
    }
    pass(65).await;
    assert_eq!(rig.runs("tick"), 0, "the other worker has the timer");

    pass(29 * 60 + 40).await;
    let skipped = rig.queue.schedules().await.unwrap()[0].skipped;
    assert_eq!((rig.runs("tick"), skipped), (30, 0));
}

#[tokio::test(start_paused = true)]
async fn missed_times_overlap_and_jitter_follow_the_settings() {
    let rig = Rig::new().at_full_hour().await;
    let all = hourly().catch_up(CatchUp::All(9)).overlap(Overlap::Queue);
    for (name, schedule, works) in [
        ("all", all, 0),
        ("latest", hourly(), 0),
        ("none", hourly().catch_up(CatchUp::None), 0),
        ("slow", hourly(), 4_000),
    ] {
        let job = rig
            .queue
            .enqueue(Task(name.into(), works))
            .timeout(HOUR * 2);
        rig.queue.set_schedule(name, schedule, job).await.unwrap();
    }
    pass(3 * 3_600 + 1_800).await;
    let late = hourly().jitter(HOUR / 2);
    rig.queue
        .set_schedule("late", late, task("late"))
        .await
        .unwrap();
    let due = rig
        .queue
        .schedule("late")
        .await
        .unwrap()
        .unwrap()
        .next
        .unwrap();
    rig.start(|worker| worker.concurrency(4));
    let runs = || ["all", "latest", "none", "slow"].map(|name| rig.runs(name));
    pass(10).await;
    assert_eq!(runs(), [3, 1, 0, 1]);
    pass(1_789 + due % 3_600_000 / 1_000).await;
    let before = rig.runs("late") - rig.runs("latest");
    pass(4).await;
    assert_eq!((before, rig.runs("late") - rig.runs("latest")), (0, 1));
    assert_eq!(runs(), [4, 2, 1, 1]);
}

#[tokio::test(start_paused = true)]
async fn jobs_have_their_options_and_pass_the_hooks_of_the_worker() {
    let mut rig = Rig::new().at_full_hour().await;
    let with_header = |queue: &Queue, name: &'static str| {
        queue.with_hook(hook_fn(move |job| {
            job.headers_mut().insert(name.into(), String::new());
            Ok(())
        }))
    };
    let caller = with_header(&rig.queue, "caller");
    let job = caller
        .enqueue(task("tick"))
        .queue("other")
        .header("own", "");
    let job = job.priority(Priority::High).group("g").max_attempts(7);
    caller.set_schedule("s", hourly(), job).await.unwrap();
    rig.queue = with_header(&rig.queue, "worker");
    rig.start(|worker| worker);
    pass(3_610).await;
    let (inspect, other) = (
        rig.queue.inspect().unwrap(),
        QueueName::new("other").unwrap(),
    );
    let jobs = inspect.peek(&other, JobState::Ready, PageRequest::first(9));
    let job = Envelope::decode(&jobs.await.unwrap().items[0].body).unwrap();
    assert_eq!(
        Vec::from_iter(job.headers.keys()),
        ["goqueue-scheduled-for", "own", "worker"]
    );
    assert_eq!((job.priority, job.max_attempts), (Priority::High, Some(7)));
    assert_eq!(job.group.unwrap().key, "g");
}

#[tokio::test(start_paused = true)]
async fn a_declared_schedule_keeps_its_name_and_takes_that_of_a_set_one() {
    let rig = Rig::new().at_full_hour().await;
    set_many(&rig.queue, 2).await;
    rig.start(|worker| every(3_600, "s:0", worker));
    pass(1).await;
    let refused = rig.queue.set_schedule("s:0", hourly(), task("tick")).await;
    let refused = refused.unwrap_err().to_string();
    assert!(refused.contains("`s:0`: expected a name that no worker declares"));
    let listed = rig.queue.schedules().await.unwrap();
    assert_eq!(
        Vec::from_iter(listed.iter().map(|one| one.job.is_some())),
        [false, true]
    );
    pass(3_610).await;
    assert_eq!((rig.runs("s:0"), rig.runs("tick")), (1, 1));
    assert_eq!(timers(&rig.queue).await, 1);
}

#[tokio::test(start_paused = true)]
async fn what_cannot_work_is_refused_by_name() {
    let queue = Queue::new(MemoryDriver::new());
    let job = || queue.enqueue(task("tick"));
    let long = "x".repeat(129);
    let mars = Schedule::cron("0 8 * * *").timezone("Mars/Olympus");
    for (name, schedule, job, problem) in [
        ("", hourly(), job(), "invalid schedule name ``"),
        (&long, hourly(), job(), &*long),
        ("s", mars, job(), "`Mars/Olympus` for `s`"),
        ("s", Schedule::every(Duration::ZERO), job(), "at least 1s"),
        ("s", hourly(), job().queue("a b"), "`a b`"),
        (
            "s",
            hourly(),
            job().at(std::time::UNIX_EPOCH),
            "`at` for `s`",
        ),
        (
            "s",
            hourly(),
            job().unique_key("k").replace(),
            "`replace` for `s`",
        ),
        (
            "s",
            hourly(),
            queue.enqueue(task(&"x".repeat(62_000))),
            "bytes for `s`",
        ),
    ] {
        let error = queue.set_schedule(name, schedule, job).await.unwrap_err();
        assert!(error.to_string().contains(problem), "{error}");
    }
    assert_eq!(queue.schedules().await.unwrap(), []);
    queue.delete_schedule("s").await.unwrap();
    assert!(queue.delete_existing_schedule("s").await.is_err());
}

#[tokio::test(start_paused = true)]
async fn a_move_takes_the_schedules_of_its_queues_along() {
    let (mut source, mut target) = (Rig::new(), Rig::new().at_full_hour().await);
    for rig in [&mut source, &mut target] {
        // The faulty driver cannot move jobs.
        rig.queue = Queue::new(MemoryDriver::new());
    }
    set_many(&source.queue, 2).await;
    source.queue.pause_schedule("s:1").await.unwrap();
    let job = source.queue.enqueue(task("tick")).queue("other");
    source
        .queue
        .set_schedule("stays", hourly(), job)
        .await
        .unwrap();
    source
        .queue
        .enqueue(task("stays"))
        .queue("other")
        .await
        .unwrap();
    let mover = Mover::new(&source.queue, &target.queue).queues(["default"]);
    mover.run().await.unwrap();
    assert_eq!(source.queue.schedules().await.unwrap()[0].name, "stays");
    assert_eq!(timers(&source.queue).await, 1);
    target.start(|worker| worker);
    pass(3_610).await;
    assert_eq!(target.runs("tick"), 1);
    assert!(target.queue.schedules().await.unwrap()[1].is_paused);
}

#[tokio::test(start_paused = true)]
async fn a_run_by_hand_just_at_a_time_of_the_schedule_is_a_job_of_its_own() {
    for is_changed in [false, true] {
        let rig = Rig::new().at_full_hour().await;
        let tick = || rig.queue.enqueue(task("tick")).queue("other");
        rig.queue.set_schedule("s", hourly(), tick()).await.unwrap();
        let store = rig.queue.state_store().unwrap();
        let now = store.due(Vec::new(), Duration::ZERO).await.unwrap().now;
        let millis = now.duration_since(UNIX_EPOCH).unwrap().as_millis() % HOUR.as_millis();
        tokio::time::sleep(HOUR - Duration::from_millis(millis as u64)).await;
        rig.queue.run_schedule("s").await.unwrap();
        if is_changed {
            let never = Schedule::every(9_999 * HOUR);
            rig.queue.set_schedule("s", never, tick()).await.unwrap();
        }
        rig.start(|worker| worker);
        pass(20).await;
        let (name, inspect) = (
            QueueName::new("other").unwrap(),
            rig.queue.inspect().unwrap(),
        );
        let jobs = inspect.peek(&name, JobState::Ready, PageRequest::first(10));
        let ids = Vec::from_iter(jobs.await.unwrap().items.iter().map(|job| job.id.as_uuid()));
        assert_eq!(ids.len(), 2);
        assert_eq!(ids[0].get_timestamp(), ids[1].get_timestamp());
        assert_ne!(ids[0], ids[1]);
    }
}
