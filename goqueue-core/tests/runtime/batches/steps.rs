use std::future::ready;

use goqueue_core::{JobError, driver::RecordKey, state::MAX_OUTPUT, step::MAX_STEPS};

use super::*;
use crate::wrap::Op;

#[tokio::test(start_paused = true)]
async fn steps_outlast_a_dead_letter_and_end_with_the_job() {
    let app = App::new(|_, cx| async move {
        let app = cx.state::<App>()?;
        assert!(
            cx.step("one", || ready(Err::<(), _>("not stored")))
                .await
                .is_err()
        );
        cx.step("two", || async {
            app.note("two");
            JobResult::Ok(())
        })
        .await?;
        if app.count("job") == 1 {
            Err(JobError::permanent("bad"))
        } else {
            Ok(())
        }
    });
    let id = app.queue.enqueue(tag("job")).await.unwrap().id();
    let stored = async || {
        let key = RecordKey::new("step", format!("{id}/two"));
        app.queue
            .state_store()
            .unwrap()
            .read(vec![key])
            .await
            .unwrap()[0]
            .is_some()
    };
    let (queue, faults) = app.faulty();
    faults.fail(Op::StateWrite, 2);
    app.test.drain_with(app.worker(&queue)).await.unwrap();
    assert!(stored().await);
    app.retry_dead().await;
    assert_eq!(app.notes(), "job two job");
    assert!(!stored().await);
}

#[tokio::test(start_paused = true)]
async fn limits_are_refused_by_name() {
    let app = App::new(|expected, cx| async move {
        for number in 0..=MAX_STEPS {
            let (name, size) = match &*expected {
                "each name once" => ("same".into(), 0),
                "1 to 128 bytes" => (String::new(), 0),
                "step `big` is too large" => ("big".into(), MAX_OUTPUT),
                _ => (number.to_string(), 0),
            };
            cx.step(name, || ready(Ok::<_, JobError>("x".repeat(size))))
                .await?;
        }
        Ok(())
    });
    let expected = [
        "each name once",
        "1 to 128 bytes",
        "step `big` is too large",
        "`1000`: expected at most 1000 steps",
    ];
    app.queue.enqueue_all(expected.map(tag)).await.unwrap();
    app.drain().await;
    let letters = app.test.dead_letters();
    for (at, expected) in expected.into_iter().enumerate() {
        assert!(letters[at].error.contains(expected), "{:?}", letters[at]);
    }
}
