//! Handlers for the names that match a pattern.
#![allow(clippy::unwrap_used, reason = "a test may panic")]

use std::{sync::Arc, time::Duration};

use goqueue_core::{JobContext, JobResult, Worker, async_trait, registry::RawHandler};
use parking_lot::Mutex;

use crate::rig::{Rig, Task, pass};

/// Notes its label, and the name and payload of the job, after a wait.
struct Notes(&'static str, Arc<Mutex<Vec<String>>>);

#[async_trait]
impl RawHandler for Notes {
    async fn handle(&self, cx: JobContext) -> JobResult {
        cx.sleep("pause", Duration::from_secs(1)).await?;
        assert!(cx.has_step("pause").await? && !cx.has_step("other").await?);
        let note = format!("{} {} {}", self.0, cx.name(), cx.payload());
        self.1.lock().push(note);
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn a_type_comes_before_a_name_and_a_longer_pattern_before_a_shorter_one() {
    let (rig, notes) = (Rig::new(), Arc::default());
    let patterns = ["ocr.p*", "ocr.*", "ocr.p", "t*"].into_iter();
    let worker = rig.start(|worker| {
        patterns.fold(worker, |worker, one| {
            worker.register_raw(one, Notes(one, Arc::clone(&notes)))
        })
    });
    rig.queue.enqueue(Task("typed".into(), 0)).await.unwrap();
    for name in ["ocr.page", "ocr.scan", "ocr.p", "tasks", "ocr"] {
        rig.queue.enqueue_raw(name, "[1.50]").await.unwrap();
    }
    pass(10).await;
    notes.lock().sort();
    let expected = [
        "ocr.* ocr.scan",
        "ocr.p ocr.p",
        "ocr.p* ocr.page",
        "t* tasks",
    ];
    assert_eq!(
        *notes.lock(),
        expected.map(|start| format!("{start} [1.50]"))
    );
    assert_eq!(rig.runs("typed"), 1);
    assert!(
        worker.stats().released > 0,
        "`ocr` is left to other workers"
    );
}

#[tokio::test]
async fn invalid_and_repeated_patterns_are_refused() {
    let rig = Rig::new();
    let build = |patterns: &[&str]| {
        let worker = Worker::builder(&rig.queue)
            .only_registered()
            .register::<Task>();
        let worker = patterns.iter().fold(worker, |worker, one| {
            worker.register_raw(*one, Notes("", Arc::default()))
        });
        worker.build().map(drop).map_err(|error| error.to_string())
    };
    assert_eq!(build(&["*", "task*"]), Ok(()));
    for pattern in ["", "*.page", "a*b", "a**", "a b*"] {
        let expected =
            format!("invalid job pattern `{pattern}`: expected a job name, or the start");
        assert!(build(&[pattern]).unwrap_err().starts_with(&expected));
    }
    for patterns in [&["task"][..], &["a*", "a*"]] {
        assert!(build(patterns).unwrap_err().contains("no other handler"));
    }
}
