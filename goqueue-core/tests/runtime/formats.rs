//! Records and jobs that a newer version has written, and damaged ones.
#![allow(clippy::unwrap_used, reason = "a test may panic")]

use std::{
    sync::Arc,
    time::{Duration, UNIX_EPOCH},
};

use goqueue_core::{
    Handler, Job, JobContext, JobResult, Queue, QueueName, Result, Worker, async_trait,
    dead_letter::DeadReason,
    driver::{
        Capabilities, Driver, LeaseOutcome, NewJob, Record, RecordKey, RecordWrite, Settlement,
        Verdict, WriteCondition,
    },
};
use serde_json::{Value, json};

use crate::{
    rig::{Rig, Task, every, pass},
    wrap::{Around, Wrapped},
};

async fn write(rig: &Rig, kind: &'static str, id: &str, value: &Value) {
    let record = Some(Record::new(value.to_string()));
    let mut write = RecordWrite::new(RecordKey::new(kind, id), WriteCondition::Always, record);
    write.wakes_in = Some(Duration::ZERO);
    let store = rig.queue.state_store().unwrap();
    store.write(vec![write]).await.unwrap();
}

async fn read(rig: &Rig, kind: &'static str, id: &str) -> Value {
    let store = rig.queue.state_store().unwrap();
    let records = store.read(vec![RecordKey::new(kind, id)]).await.unwrap();
    serde_json::from_slice(&records[0].as_ref().unwrap().value).unwrap()
}

#[tokio::test(start_paused = true)]
async fn an_unreadable_schedule_is_left_alone() {
    let newer = json!({ "v": 3, "schedule": { "every": 5_000 }, "last": 0 });
    for (odd, why) in [(newer, "newer version"), (json!("damaged"), "invalid type")] {
        let rig = Rig::new().at_full_hour().await;
        write(&rig, "schedule", "odd", &odd).await;
        let worker = rig.start(|w| every(5, "good", every(5, "odd", w)));
        pass(33).await;
        assert!(rig.runs("good") >= 6 && rig.runs("odd") == 0);
        assert_eq!(rig.queue.schedules().await.unwrap().len(), 1);
        let error = rig.queue.pause_schedule("odd").await.unwrap_err();
        assert!(error.to_string().contains(why), "{error}");
        assert_eq!(read(&rig, "schedule", "odd").await, odd);

        let store = rig.queue.state_store().unwrap();
        let due = store.due(vec![RecordKey::new("schedule", "odd")], Duration::ZERO);
        assert!(
            due.await.unwrap().records[0].is_some(),
            "another worker gets it"
        );

        rig.queue.delete_schedule("odd").await.unwrap();
        pass(30).await;
        assert!(rig.runs("odd") > 0);
        worker.shutdown();
    }
}

#[tokio::test(start_paused = true)]
async fn a_schedule_in_format_2_runs_the_times_that_it_owes() {
    let rig = Rig::new().at_full_hour().await;
    let schedule = json!({ "every": 3_600_000, "overlap": "allow" });
    let owed = [3_600_000, 7_200_000];
    let record = json!({ "v": 2, "schedule": schedule, "last": 7_200_000, "owed": owed });
    write(&rig, "schedule", "tick", &record).await;

    rig.start(|w| every(3_600, "tick", w));
    pass(30).await;
    assert_eq!(rig.runs("tick"), 3, "two owed times, and the present one");
    assert_eq!(read(&rig, "schedule", "tick").await["v"], 2);
}

#[tokio::test(start_paused = true)]
async fn other_newer_records_are_left_alone() {
    let (rig, newer) = (Rig::new(), json!({ "v": 3 }));
    let job = rig.queue.enqueue(Task("job".into(), 0));
    let id = job
        .tracked(Duration::from_secs(99))
        .await
        .unwrap()
        .id()
        .to_string();
    let keys = [
        ("pause", "mail"),
        ("cancelled", "default"),
        ("worker", "1"),
        ("job", &id),
    ];
    for (kind, id) in keys {
        write(&rig, kind, id, &newer).await;
    }
    let worker = rig.start(|w| w);
    pass(30).await;
    assert_eq!((rig.runs("job"), worker.stats().dead), (0, 0));
    assert_eq!(rig.queue.fleet().await.unwrap().workers.len(), 1);
    let pause = rig.queue.paused("mail").await.unwrap().unwrap();
    assert!(pause.reason.unwrap().contains("newer version"));
    let error = rig.queue.cancel_named("default", "task").await.unwrap_err();
    assert!(
        error
            .to_string()
            .contains("expected format 2 or less, got 3"),
        "{error}"
    );
    for (kind, id) in keys {
        assert_eq!(read(&rig, kind, id).await, newer);
    }
}

#[tokio::test(start_paused = true)]
async fn unknown_fields_survive_changes() {
    let rig = Rig::new();
    let job = rig.queue.enqueue(Task("job".into(), 3));
    let id = job
        .tracked(Duration::from_secs(99))
        .await
        .unwrap()
        .id()
        .to_string();
    let schedule = json!({ "every": 5_000, "overlap": "allow", "calendar": "bank" });
    let record = json!({ "color": "red", "schedule": schedule, "last": 0 });
    write(&rig, "schedule", "tick", &record).await;
    write(&rig, "cancelled", "default", &json!({ "color": "red" })).await;
    write(&rig, "job", &id, &json!({ "color": "red" })).await;
    rig.start(|w| every(5, "tick", w));
    pass(10).await;
    rig.queue.pause_schedule("tick").await.unwrap();
    rig.queue.cancel_named("default", "other").await.unwrap();
    for (kind, id, new) in [
        ("schedule", "tick", "job"),
        ("cancelled", "default", "names"),
        ("job", &id, "outcome"),
    ] {
        let record = read(&rig, kind, id).await;
        assert!(
            record["color"] == "red" && record["v"] == 1 && !record[new].is_null(),
            "{record}"
        );
    }
    assert_eq!(read(&rig, "schedule", "tick").await["schedule"], schedule);
}

fn stored_as(rig: &Rig, body: &Value) -> NewJob {
    let job = rig.queue.enqueue(Task("job".into(), 0)).into_new_job();
    NewJob {
        body: body.to_string().into(),
        ..job.unwrap()
    }
}

#[tokio::test(start_paused = true)]
async fn a_newer_job_waits_even_if_it_cannot_be_decoded() {
    let rig = Rig::new();
    let job = stored_as(
        &rig,
        &json!({ "v": 1, "requires": ["zip"], "retry": "zipped" }),
    );
    let name = job.queue.clone();
    rig.queue.driver().push(vec![job]).await.unwrap();
    rig.start(|w| w.unknown_job_timeout(Duration::from_secs(1)));
    pass(300).await;
    let stats = rig.queue.inspect().unwrap().stats(&name).await.unwrap();
    assert_eq!((stats.scheduled, stats.dead), (1, 0));
}

/// A backend that counts a release as an attempt, like SQS.
#[derive(Debug)]
struct Counting(Arc<dyn Driver>, Capabilities);

#[async_trait]
impl Around for Counting {
    fn inner(&self) -> &Arc<dyn Driver> {
        &self.0
    }

    fn capabilities(&self) -> &Capabilities {
        &self.1
    }

    async fn settle(&self, mut settlements: Vec<Settlement>) -> Result<Vec<LeaseOutcome>> {
        for one in &mut settlements {
            if let Verdict::Release { delay } = one.verdict {
                one.verdict = Verdict::Retry {
                    delay,
                    error: String::new(),
                };
            }
        }
        self.0.settle(settlements).await
    }
}

const DAY: Duration = Duration::from_secs(24 * 3600);

#[derive(serde::Serialize, serde::Deserialize)]
struct Other;

impl Job for Other {
    const NAME: &'static str = "other";
}

impl Handler for Other {
    async fn handle(self, _: JobContext) -> JobResult {
        Ok(())
    }
}

/// Returns a rig whose backend counts a release as an attempt.
pub(crate) fn counting_rig() -> Rig {
    let mut rig = Rig::new();
    let can = Capabilities {
        release_without_attempt: false,
        lost_deliveries: false,
        ..*rig.queue.capabilities()
    };
    rig.queue = Queue::new(Wrapped(Counting(Arc::clone(rig.queue.driver()), can)));
    rig
}

#[tokio::test(start_paused = true)]
async fn an_unknown_job_dies_although_no_worker_sees_it_twice() {
    goqueue_core::system::simulate(1, std::time::SystemTime::now());
    let rig = counting_rig();
    let id = rig.queue.enqueue(Task("job".into(), 0)).await.unwrap().id();
    let (job, began) = (rig.queue.job("default", id), tokio::time::Instant::now());
    while let Some(waiting) = job.info().await.unwrap() {
        assert!(began.elapsed() < 2 * DAY, "{waiting:?}");
        tokio::time::sleep(waiting.due_in).await;
        let worker = Worker::builder(&rig.queue).only_registered();
        let worker = worker.register::<Other>().build().unwrap();
        worker.drain().await.unwrap();
    }
    assert!((DAY..2 * DAY).contains(&began.elapsed()));
    let name = QueueName::new("default").unwrap();
    let letter = rig.queue.inspect().unwrap().dead_letter(&name, id).await;
    assert_eq!(letter.unwrap().unwrap().reason, DeadReason::UnknownJob);
}

#[tokio::test(start_paused = true)]
async fn restarts_do_not_use_up_the_deliveries_of_a_newer_job() {
    let rig = counting_rig();
    // Ages follow the real clock, so the job has its final age from the start.
    let created = UNIX_EPOCH.elapsed().unwrap().as_secs() - 100 * 3600;
    let id = uuid::Builder::from_unix_timestamp_millis(created * 1_000, &[0; 10])
        .into_uuid()
        .into();
    let job = NewJob {
        id,
        ..stored_as(&rig, &json!({ "v": 3 }))
    };
    rig.queue.driver().push(vec![job]).await.unwrap();
    for _ in 0..100 {
        let worker = rig.start(|w| w);
        pass(3).await;
        worker.shutdown();
        pass(3_597).await;
    }
    let job = rig.queue.job("default", id).info().await.unwrap().unwrap();
    assert!((10..=20).contains(&job.attempts), "{job:?}");
}
