//! Outputs, progress, and the values of steps and signals.

use futures_util::TryStreamExt;
use goqueue_core::{BatchState, Error, JobStatus, wait::StepState};

use super::*;

async fn secret() -> Result<String, JobError> {
    Ok(SECRET.into())
}

#[tokio::test(start_paused = true)]
async fn steps_signals_and_children_return_their_values_after_a_rotation() {
    let app = App::new(|role, cx| async move {
        if role == "child" {
            return cx.output(&SECRET);
        }
        let step = cx.step("step", secret).await?;
        let child: String = cx.call("call", text("child")).await?;
        let signal: Option<String> = cx.wait_for("signal", DAY).await?;
        cx.output(&(step, child, signal))
    });
    let (old, new) = (app.with(old()), app.with(new()));
    let id = old.enqueue(text("parent")).tracked(DAY).await.unwrap().id();
    app.drain(&old).await;
    app.drain(&old).await;
    let states = async |queue: &Queue| {
        let state = |step: goqueue_core::wait::StepInfo| match step.state {
            StepState::Done(value) => value.get().to_owned(),
            StepState::Unreadable(error) => error.missing().unwrap()[..11].into(),
            other => format!("{other:?}"),
        };
        Vec::from_iter(queue.steps(id).await.unwrap().into_iter().map(state))
    };
    let quoted = format!("{SECRET:?}");
    assert_eq!(states(&new).await, [&quoted, &quoted, "Waiting"]);
    assert_eq!(
        states(&app.plain).await,
        ["key.2026-06", "key.2026-06", "Waiting"]
    );
    new.signal("signal", SECRET).await.unwrap();
    assert!(!app.records().await.contains(SECRET));

    // This worker can read the payload, but not the signal.
    assert_eq!(app.drain(&old).await, ["parent"]);
    assert_eq!(app.stored(id).await.1, 0);
    assert_eq!(app.drain(&new).await, ["parent"]);
    let output: [String; 3] = new.job("default", id).result(DAY).await.unwrap();
    assert_eq!(output, [SECRET; 3]);
    assert!(!app.records().await.contains(SECRET));

    let keyless = old.job("default", id);
    assert_eq!(keyless.status().await.unwrap(), JobStatus::Done);
    assert!(matches!(
        keyless.result::<Option<String>>(DAY).await,
        Err(Error::Codec { .. })
    ));
    let details = keyless.details().await.unwrap();
    assert!(details.output.is_none() && details.unreadable_output.is_some());
    let wrong = new
        .job("default", id)
        .result::<[u8; 3]>(DAY)
        .await
        .unwrap_err();
    assert!(
        wrong
            .to_string()
            .contains("invalid type: string, expected u8"),
        "{wrong}"
    );
    // The signal and the output.
    let usage = app.plain.key_usage(DAY).await.unwrap();
    assert_eq!(
        Vec::from_iter(usage.labels.values().map(|uses| uses.values)),
        [2]
    );
}

#[tokio::test(start_paused = true)]
async fn a_workflow_passes_outputs_on_and_keeps_its_jobs_encrypted() {
    let app = App::new(|role, cx| async move {
        if role == "first" {
            cx.batch()?.enqueue(text("member")).await?;
        } else if role == SECRET {
            let members: Vec<String> = cx.outputs_of("first").try_collect().await?;
            assert_eq!(members, [SECRET]);
            assert_eq!(cx.output_of::<String>("first").await?, SECRET);
        }
        cx.output(&SECRET)
    });
    let mut workflow = app.with(old()).workflow("w");
    let first = workflow.add("first", text("first")).id();
    let _ = workflow.add("second", text(SECRET)).after(first);
    let start = workflow.into_job().unwrap();
    let workflow = app.plain.workflow_by_id(start.id());
    let id = app.with(old()).enqueue(start).await.unwrap().id();
    assert!(!app.stored(id).await.0.payload.get().contains(SECRET));
    let jobs = async || {
        Vec::from_iter(
            app.plain
                .key_usage(DAY)
                .await
                .unwrap()
                .labels
                .values()
                .map(|uses| uses.jobs),
        )
    };
    assert_eq!(jobs().await, [2]);

    // Any worker unpacks it. It stays in its queue, and the first job is then in its queue as well.
    assert_eq!(app.drain(&app.plain).await, [""; 0]);
    assert_eq!(jobs().await, [5]);
    assert!(!app.records().await.contains(SECRET));
    assert_eq!(
        app.drain(&app.with(new())).await,
        [SECRET, "first", "member"]
    );
    assert_eq!(
        workflow.status().await.unwrap().state,
        BatchState::Succeeded
    );
    assert!(!app.records().await.contains(SECRET));
}

#[tokio::test(start_paused = true)]
async fn only_a_handle_with_the_key_gets_the_text_of_the_progress() {
    let app = App::new(|_, cx| async move {
        cx.progress(1, 2, SECRET);
        tokio::time::sleep(Duration::from_secs(20)).await;
        Ok(())
    });
    let queue = app.with(new());
    let id = queue.enqueue(text("a")).tracked(DAY).await.unwrap().id();
    let watch = async {
        tokio::time::sleep(Duration::from_secs(70)).await;
        for (queue, text) in [(&queue, SECRET), (&app.plain, "")] {
            let status = queue.job("default", id).status().await.unwrap();
            let JobStatus::Running(Some(progress)) = status else {
                panic!("{status:?}");
            };
            assert_eq!((progress.done, &*progress.text), (1, text));
        }
    };
    tokio::join!(app.drain(&queue), watch);
    assert!(!app.records().await.contains(SECRET));
}

#[tokio::test(start_paused = true)]
async fn an_encrypted_value_of_45_kib_fits_its_record_and_a_larger_one_is_refused() {
    let value = |kib: usize| "x".repeat(kib * 1024 - 2);
    let app = App::new(move |kib, cx| async move {
        cx.progress(u64::MAX, u64::MAX, "\u{1}".repeat(1024));
        cx.output(&value(kib.parse()?))
    });
    let queue = app.with(Keys::new("k".repeat(64), [1; 32]));
    let fits = queue.enqueue(text("45")).tracked(DAY).await.unwrap().id();
    queue.enqueue(text("48")).tracked(DAY).await.unwrap();
    app.drain(&queue).await;
    assert!(
        queue
            .job("default", fits)
            .result::<String>(DAY)
            .await
            .unwrap()
            == value(45)
    );
    let error = &app.errors(&queue).await[0];
    assert!(
        error.ends_with("bytes once encoded, limit is 62464"),
        "{error}"
    );
    assert!(queue.signal("\"".repeat(128), value(45)).await.unwrap());
    let error = queue.signal("b", value(48)).await.unwrap_err().to_string();
    assert!(
        error.contains("at most 62464 bytes once encoded"),
        "{error}"
    );
    let longest = app.records().await.lines().map(str::len).max().unwrap();
    assert!(
        longest < goqueue_core::driver::MAX_RECORD - 512,
        "{longest}"
    );
}
