//! A job that starts afresh has its new payload and its attempts, and keeps its id and its keys.

use std::time::Duration;

use goqueue_core::{
    Error, Handler, Job, JobContext, JobError, JobResult, Priority, driver::UniqueCapability,
};
use serde::{Deserialize, Serialize};

use super::c26_waits::parts;
use crate::{
    check::{not_applicable, promise},
    harness::Harness,
    tools::{
        QUEUE,
        parts::{Notes, Part},
    },
};

/// Fails once in each of its three lives.
#[derive(Serialize, Deserialize)]
struct Phoenix {
    life: u32,
    text: String,
}

impl Job for Phoenix {
    const NAME: &'static str = "conformance.phoenix";
    const QUEUE: &'static str = QUEUE;
}

impl Handler for Phoenix {
    async fn handle(self, cx: JobContext) -> JobResult {
        let notes = cx.state::<Notes>()?;
        let note = || async {
            notes.add(format!("{} {} {}", self.life, self.text, cx.id()));
            Ok::<_, JobError>(())
        };
        cx.step("note", note).await?;

        if cx.attempt() == 1 {
            return Err("once".into());
        }

        cx.sleep("nap", Duration::from_millis(10)).await?;
        match self.life {
            3 => Ok(()),
            life => cx.restart_with(Self {
                life: life + 1,
                text: self.text + "'é\\",
            }),
        }
    }
}

pub(crate) async fn a_job_that_starts_afresh_keeps_its_id_and_its_place(h: &dyn Harness) {
    let Some(p) = parts(h).await else { return };
    let has_keys = p.b.can().ordering && p.b.can().unique == UniqueCapability::Exact;

    let text = String::new();
    let mut job = p.queue.enqueue(Phoenix { life: 1, text }).max_attempts(2);
    let mut next = p.queue.enqueue(Part::Note("next".into()));
    if has_keys {
        job = job.unique_key("key").ordering_key("key");
        job = job.priority(Priority::High);
        next = next.ordering_key("key");
    }

    let id = match job.await {
        Ok(enqueued) => enqueued.id(),
        Err(Error::Unsupported { .. }) => return not_applicable("the backend has no priorities"),
        Err(error) => panic!("the job is stored: {error}"),
    };
    next.await.expect("the job is stored");

    let worker = p.worker_on(p.b.driver.clone(), |worker| worker.register::<Phoenix>());
    let has_ended = async || {
        let mut runs = worker.metrics().into_iter();
        runs.any(|run| run.id == id && run.outcome.is_final())
    };
    p.b.until("the job ends", has_ended).await;

    let is_refusal = |error: String| error.contains("does not support restart_with");
    if (worker.metrics().into_iter()).any(|run| run.error.is_some_and(is_refusal)) {
        return not_applicable("the driver refuses to restart a job");
    }

    p.until_noted("next").await;
    let mut notes = p.notes.all();
    if !has_keys {
        notes.sort();
    }
    let lives = ["1 ", "2 'é\\", "3 'é\\'é\\"].map(|life| format!("{life} {id}"));
    promise!(notes[..3] == lives && notes.len() == 4, "each life runs its step once, before the next job of its key"; "{notes:?}");
}
