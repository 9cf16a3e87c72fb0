//! What a wait does to its job, and what it refuses.

use std::time::SystemTime;

use goqueue_core::{
    BatchState, BulkHandler, JobStatus, Jobs, QueueName, bulk,
    driver::{JobState, NewJob},
    wait::{StepKind, StepState},
};
use tokio::time::sleep;

use super::*;

async fn approval(run: Run) -> JobResult {
    run.step("ask").await?;
    let mut answer: Option<u32> = run.cx.wait_for("answer", DAY).await?;
    if answer.is_none() {
        run.step("remind").await?;
        answer = run.cx.wait_for("answer", DAY * 2).await?;
    }
    run.note(format!("{answer:?}"));
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_job_may_wait_for_a_key_again_after_a_timeout() {
    for (answer, note) in [(Some(7), "Some(7)"), (None, "None")] {
        let stage = Stage::new(approval);
        stage.start("").await;
        stage.after(DAY - HOUR).await;
        assert_eq!(stage.notes(), ["ask"]);
        stage.after(HOUR).await;
        assert_eq!(stage.notes(), ["remind"]);
        match answer {
            Some(value) => assert!(stage.queue.signal("answer", value).await.unwrap()),
            None => stage.test.advance(DAY * 2),
        }
        stage.after(Duration::ZERO).await;
        assert_eq!(stage.notes(), [note]);
        assert_eq!(stage.records().await, [""; 0]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_signal_is_kept_for_its_time_and_longer_for_those_who_wait() {
    let stage = Stage::new(approval);
    stage.start("").await;
    stage.queue.pause("default").await.unwrap();
    stage.queue.signal("answer", 1).keep(HOUR).await.unwrap();
    stage.after(DAY * 60).await;
    stage.queue.resume("default").await.unwrap();
    stage.start("").await;
    let mut notes = stage.notes();
    notes.sort();
    assert_eq!(notes, ["Some(1)", "ask", "ask"]);

    assert!(stage.queue.signal("answer", 2).await.unwrap());
    stage.after(DAY * 29).await;
    assert!(!stage.queue.signal("answer", 3).await.unwrap());
    assert!(stage.queue.delete_signal("answer").await.unwrap());
    assert!(stage.queue.signal("answer", 4).await.unwrap());
    assert_eq!(stage.notes(), ["Some(2)"]);
}

#[tokio::test(start_paused = true)]
async fn a_deadline_is_stored_once_however_far_it_is() {
    let stage = Stage::new(async |run: Run| {
        run.step("before").await?;
        run.cx.sleep_until("past", SystemTime::UNIX_EPOCH).await?;
        run.cx.sleep("years", DAY * 900).await?;
        run.note("awake");
        run.cx
            .wait_for::<()>("never", Duration::MAX)
            .await
            .map(drop)
    });
    let id = stage.start("").await;
    for _ in 0..8 {
        stage.after(DAY * 100).await;
        stage.after(Duration::ZERO).await;
    }
    assert!(stage.queue.job("default", id).run_now().await.unwrap());
    stage.after(Duration::ZERO).await;
    assert_eq!(stage.notes(), ["before"]);
    stage.after(DAY * 100).await;
    assert_eq!(stage.notes(), ["awake"]);
    assert_eq!(
        stage.queue.job("default", id).status().await.unwrap(),
        JobStatus::Waiting
    );
}

#[tokio::test(start_paused = true)]
async fn a_running_step_ends_before_the_job_waits() {
    let stage = Stage::new(async |run: Run| {
        let slow = || async {
            run.note("begins");
            sleep(Duration::from_secs(5)).await;
            Ok::<_, JobError>(())
        };
        let (slept, done) = tokio::join!(run.cx.sleep("nap", HOUR), run.cx.step("slow", slow));
        run.note("joined");
        slept.and(done)
    });
    stage.start("").await;
    stage.after(HOUR).await;
    assert_eq!(stage.notes(), ["begins", "joined"]);
}

#[tokio::test(start_paused = true)]
async fn the_timeout_starts_again_after_a_wait_that_has_ended_beside_a_step() {
    let stage = Stage::new(async |run: Run| {
        let work = || async {
            sleep(Duration::from_secs(25)).await;
            Ok::<_, JobError>(())
        };
        tokio::try_join!(
            run.cx.sleep("nap", Duration::from_secs(1)),
            run.cx.step("first", work)
        )?;
        work().await?;
        run.note("in time");
        work().await
    });
    let job = stage.queue.enqueue(role("")).max_attempts(1);
    job.timeout(Duration::from_secs(30)).await.unwrap();
    stage.after(Duration::ZERO).await;
    assert_eq!(stage.notes(), ["in time"]);
    assert_eq!(stage.errors(), ["timed out after 30s"]);
}

#[tokio::test(start_paused = true)]
async fn a_value_is_stored_although_the_handler_panics_at_once() {
    let stage = Stage::new(async |run: Run| {
        let (done, _) = tokio::join!(run.step("first"), async {
            run.cx
                .step("second", || async {
                    assert!(run.cx.attempt() > 1);
                    Ok::<_, JobError>(())
                })
                .await
        });
        done
    });
    stage.enqueue("").await;
    for _ in 0..2 {
        stage.after(HOUR).await;
    }
    assert_eq!((stage.notes(), stage.live()), (vec!["first".into()], 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_step_may_be_awaited_with_block_on() {
    let stage = Stage::new(async |run: Run| {
        for name in ["first", "second"] {
            tokio::task::block_in_place(|| {
                tokio::runtime::Handle::current().block_on(run.step(name))
            })?;
        }
        run.cx.sleep("nap", HOUR).await
    });
    stage.start("").await;
    stage.after(HOUR).await;
    assert_eq!(
        (stage.notes(), stage.live()),
        (vec!["first".into(), "second".into()], 0)
    );
}

#[tokio::test(start_paused = true)]
async fn a_call_that_has_lost_already_enqueues_nothing() {
    let stage = Stage::new(async |run: Run| {
        if run.role == "ship" {
            return run.step("shipped").await;
        }
        tokio::select! {
            biased;
            shipped = run.cx.call("ship", role("ship")) => shipped,
            withdrawn = run.cx.wait_for::<()>("withdrawn", DAY) => withdrawn.map(drop),
        }
    });
    stage.queue.signal("withdrawn", ()).await.unwrap();
    stage.serve(|worker| worker);
    stage.enqueue("").await;
    crate::rig::pass(5).await;
    assert_eq!((stage.notes(), stage.live()), (vec![], 0));
}

#[tokio::test(start_paused = true)]
async fn a_step_keeps_the_winner_of_a_race_between_waits() {
    let stage = Stage::new(async |run: Run| {
        let race = || async {
            tokio::select! {
                biased;
                yes = run.cx.wait_for::<String>("yes", DAY) => yes,
                no = run.cx.wait_for::<String>("no", DAY) => no,
            }
        };
        let first = run.cx.step("first", race).await?;
        let second = run.cx.wait_for::<String>("yes", DAY).await?;
        run.note(format!("{first:?} {second:?}"));
        Ok(())
    });
    stage.start("").await;
    for key in ["no", "yes"] {
        stage.queue.signal(key, key).await.unwrap();
        stage.after(Duration::ZERO).await;
    }
    assert_eq!(stage.notes(), [r#"Some("no") Some("yes")"#]);
    stage.after(DAY * 31).await;
    assert_eq!(stage.records().await, [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_wait_in_a_spawned_task_suspends_the_job() {
    let stage = Stage::new(async |run: Run| {
        let cx = run.cx.clone();
        tokio::spawn(async move { cx.sleep("nap", HOUR).await }).await??;
        run.step("after").await
    });
    stage.start("").await;
    assert_eq!(stage.notes(), [""; 0]);
    stage.after(HOUR).await;
    assert_eq!(stage.notes(), ["after"]);
}

#[tokio::test(start_paused = true)]
async fn a_waiting_job_keeps_its_keys_its_batch_and_its_outcome_but_not_its_group() {
    let stage = Stage::new(async |run: Run| {
        if run.role == "waits" {
            run.cx.wait_for::<()>("go", DAY * 200).await?;
        }
        run.note(&run.role);
        run.cx.output(&7)
    });
    let job = |name| stage.queue.enqueue(role(name));
    let waits = job("waits")
        .unique_key("u")
        .ordering_key("o")
        .timeout(HOUR)
        .tracked(HOUR);
    let id = waits.await.unwrap().id();
    job("blocked").ordering_key("o").await.unwrap();
    let in_group = |name| job(name).group("g").group_concurrency(1);
    let batch = stage.queue.batch("b").deadline(HOUR).keep(HOUR);
    let batch = batch
        .enqueue_all(["waits", "passes"].map(in_group))
        .await
        .unwrap();
    for days in [0, 1, 40, 60] {
        stage.after(DAY * days).await;
    }
    assert_eq!(stage.notes(), ["passes"]);
    assert_eq!(job("twin").unique_key("u").await.unwrap().id(), id);
    assert_eq!(batch.status().await.unwrap().state, BatchState::Running);

    stage.queue.signal("go", ()).await.unwrap();
    stage.after(Duration::ZERO).await;
    assert_eq!(stage.notes(), ["waits", "waits", "blocked"]);
    assert_eq!(batch.status().await.unwrap().state, BatchState::Succeeded);
    let result = stage
        .queue
        .job("default", id)
        .result::<u32>(Duration::ZERO)
        .await;
    assert_eq!(result.unwrap(), 7);
}

#[tokio::test]
async fn waiting_is_not_the_time_in_the_queue() {
    let stage = Stage::new(async |run: Run| run.cx.sleep("nap", HOUR).await);
    stage.start("").await;
    stage.test.advance(HOUR);
    // The job's age is by the real clock.
    let enqueued = SystemTime::now();
    while enqueued.elapsed().unwrap() < Duration::from_millis(5) {
        tokio::task::yield_now().await;
    }
    let notes = Arc::clone(&stage.notes);
    let worker = stage
        .worker()
        .on_job_complete(move |run| notes.lock().push(format!("{:?}", run.wait)));
    stage.test.drain_with(worker).await.unwrap();
    assert_eq!(stage.notes(), ["0ns"]);
}

#[tokio::test(start_paused = true)]
async fn a_dead_letter_is_retried_from_a_step() {
    let stage = Stage::new(async |run: Run| {
        run.step("z first").await?;
        run.cx
            .step("outer", || async {
                run.step("y inner").await.and(run.step("x inner").await)
            })
            .await?;
        run.cx.wait_for::<u32>("go", DAY).await?;
        run.step("a last").await?;
        Err(JobError::permanent("broken"))
    });
    let id = stage.start("").await;
    let steps = stage.queue.steps(id).await.unwrap();
    assert!(
        matches!((&steps[4].kind, &steps[4].state), (StepKind::Signal { key, .. }, StepState::Waiting) if key == "go")
    );
    assert!(
        !stage
            .queue
            .retry_from("default", id, "z first")
            .await
            .unwrap()
    );
    stage.queue.signal("go", 1).await.unwrap();
    stage.after(Duration::ZERO).await;
    let names = Vec::from_iter(
        stage
            .queue
            .steps(id)
            .await
            .unwrap()
            .into_iter()
            .map(|step| step.name),
    );
    assert_eq!(
        names,
        [
            "z first",
            "outer",
            "y inner",
            "x inner",
            "signal:go",
            "a last"
        ]
    );
    let error = stage
        .queue
        .retry_from("default", id, "none")
        .await
        .unwrap_err();
    assert_eq!(
        error.to_string(),
        "invalid step `none`: expected one that the job has stored"
    );

    stage.notes();
    for (from, repeated) in [
        ("a last", &["a last"][..]),
        ("x inner", &["x inner", "a last"]),
    ] {
        assert!(stage.queue.retry_from("default", id, from).await.unwrap());
        stage.after(Duration::ZERO).await;
        assert_eq!(stage.notes(), repeated);
    }
}

#[tokio::test(start_paused = true)]
async fn bad_input_is_an_error_that_names_it() {
    let stage = Stage::new(async |run: Run| match &*run.role {
        "name" => run.cx.sleep("", HOUR).await,
        "twice" => run.step("nap").await.and(run.cx.sleep("nap", HOUR).await),
        "key" => run.cx.wait_for::<()>("a\nb", HOUR).await.map(drop),
        _ => run.cx.wait_for::<u32>("text", HOUR).await.map(drop),
    });
    stage.queue.signal("text", "seven").await.unwrap();
    for name in ["name", "twice", "key", "type"] {
        stage.start(name).await;
    }
    let (long, mut errors) = ("k".repeat(129), stage.errors());
    for signal in [
        stage.queue.signal(&long, 1),
        stage.queue.signal("large", "x".repeat(49_151)),
        stage.queue.signal("brief", 1).keep(Duration::ZERO),
    ] {
        errors.push(signal.await.unwrap_err().to_string().replace(&long, "LONG"));
    }
    let expected = [
        "invalid step ``: expected a name of 1 to 128 bytes",
        "invalid step `nap`: expected each name once",
        r"invalid signal key `a\nb`: expected 1 to 128 bytes",
        "failed to deserialize value of signal `text`",
        "invalid signal key `LONG`",
        "invalid setting `value`: expected at most 49152 bytes as JSON, got 49153 bytes for signal `large`",
        "invalid setting `keep`: expected 1ms to 10 years, got 0ns for signal `brief`",
    ];
    assert_eq!(errors.len(), expected.len(), "{errors:?}");
    for (error, start) in errors.iter().zip(expected) {
        assert!(error.starts_with(start), "{error}");
    }
    assert!(
        stage
            .queue
            .signal(&long[1..], "x".repeat(49_150))
            .await
            .unwrap()
    );
}

#[derive(Serialize, Deserialize)]
struct Row;

impl Job for Row {
    const NAME: &'static str = "row";
}

impl Handler for Row {
    async fn handle(self, cx: JobContext) -> JobResult {
        bulk::handle::<Self>(cx, 10, Duration::ZERO).await
    }
}

impl BulkHandler for Row {
    async fn handle_all(jobs: Jobs<Self>) -> JobResult {
        jobs.context(0).sleep("nap", HOUR).await
    }
}

#[tokio::test(start_paused = true)]
async fn a_fifo_queue_refuses_waits_and_restarts() {
    let mut stage = Stage::new(async |run: Run| match &*run.role {
        "sleeps" => run.cx.sleep("nap", HOUR).await,
        _ => run.cx.restart_with(role("sleeps")),
    });
    stage.limit(|can| can.release_without_attempt = false);
    for name in ["sleeps", "restarts"] {
        stage.enqueue(name).await;
        stage.after(SECOND).await;
    }
    let mut errors = stage.errors();
    errors.sort();
    let expected = [
        "cannot wait in step `nap`: driver `memory` does not support waits on FIFO queues",
        "driver `memory` does not support restart_with on FIFO queues",
    ];
    assert_eq!(errors, expected);
}

#[tokio::test(start_paused = true)]
async fn a_bulk_handler_is_refused() {
    let stage = Stage::new(approval);
    stage.queue.enqueue(Row).await.unwrap();
    stage
        .test
        .drain_with(stage.worker().register::<Row>())
        .await
        .unwrap();
    assert_eq!(
        stage.errors(),
        ["cannot wait in step `nap`: a bulk handler shares its call with other jobs"]
    );
}

#[tokio::test(start_paused = true)]
async fn a_job_is_woken_although_a_surplus_copy_has_its_id() {
    let stage = Stage::new(async |run: Run| {
        let value: Option<u8> = run.cx.wait_for("go", DAY).await?;
        run.note(value.unwrap());
        Ok(())
    });
    let mut flow = stage.queue.workflow("w");
    flow.add("a", role("a"));
    flow.enqueue().await.unwrap();
    stage.after(Duration::ZERO).await;
    let (inspect, name) = (
        stage.queue.inspect().unwrap(),
        QueueName::new("default").unwrap(),
    );
    let waiting = inspect.peek(&name, JobState::Scheduled, PageRequest::first(1));
    let job = waiting.await.unwrap().items.remove(0);
    let mut body: serde_json::Value = serde_json::from_slice(&job.body).unwrap();
    body["member_of"]["copy"]["token"] = 7.into();
    let other = stage.queue.enqueue(role("a")).delay(HOUR).into_new_job();
    let copy = NewJob {
        id: job.id,
        body: body.to_string().into(),
        ..other.unwrap()
    };
    stage.queue.driver().push(vec![copy]).await.unwrap();
    stage.queue.signal("go", 1).await.unwrap();
    for _ in 0..2 {
        stage.after(Duration::from_secs(5)).await;
    }
    assert_eq!(stage.notes(), ["1"]);
}

#[tokio::test(start_paused = true)]
async fn a_signal_leaves_no_copy_of_its_job_asleep() {
    let stage = Stage::new(async |run: Run| {
        let value: Option<u8> = run.cx.wait_for("go", DAY).await?;
        run.note(value.unwrap());
        Ok(())
    });
    let job = stage.queue.enqueue(role("a")).into_new_job().unwrap();
    let (id, name) = (job.id, job.queue.clone());
    for copy in [job.clone(), job] {
        stage.queue.driver().push(vec![copy]).await.unwrap();
    }
    stage.after(Duration::ZERO).await;
    stage.queue.signal("go", 1).await.unwrap();
    stage.after(Duration::from_secs(5)).await;
    assert_eq!(stage.notes(), ["1", "1"]);
    let left = stage.queue.inspect().unwrap().job(&name, id).await;
    assert!(left.unwrap().is_none());
}
