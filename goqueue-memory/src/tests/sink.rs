//! Tests of `MemoryDeadLetters`.

use std::time::SystemTime;

use goqueue_core::{
    DeadLetter, DeadLetters as _, Envelope, Handler, Job, JobContext, JobError, JobResult, Queue,
    Worker,
};
use serde::{Deserialize, Serialize};

use super::*;
use crate::MemoryDeadLetters;

#[derive(Serialize, Deserialize)]
struct Hopeless {
    number: u32,
}

impl Job for Hopeless {
    const NAME: &'static str = "hopeless";
    const QUEUE: &'static str = "q";
}

impl Handler for Hopeless {
    async fn handle(self, _cx: JobContext) -> JobResult {
        Err(JobError::permanent("no hope"))
    }
}

fn letter(body: &'static str) -> DeadLetter {
    let reason = DeadReason::Exhausted;
    let body = Bytes::from_static(body.as_bytes());
    let mut letter = DeadLetter::new(JobId::new(), name("q"), reason, "it failed", body);
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    letter.died_at = now.unwrap().as_millis() as u64;
    letter
}

#[tokio::test]
async fn dead_jobs_of_another_driver_arrive_and_can_be_made_jobs_here() {
    let elsewhere = Queue::new(MemoryDriver::new());
    for number in 0..3 {
        let enqueue = elsewhere.enqueue(Hopeless { number }).ordering_key("lane");
        enqueue.unique_key(number.to_string()).await.unwrap();
    }

    let sink = MemoryDeadLetters::connect("memory://sink-test", elsewhere.config()).unwrap();
    let worker = Worker::builder(&elsewhere)
        .only_registered()
        .register::<Hopeless>()
        .dead_letters(sink.clone())
        .build()
        .unwrap();

    worker.drain().await.unwrap();
    let stats = elsewhere.inspect().unwrap().stats(&name("q")).await;
    assert_eq!(stats.unwrap().dead, 0);

    let driver = sink.driver();
    assert_eq!(driver.queues().await.unwrap(), [name("q")]);

    let page = PageRequest::first(10);
    let letters = driver.dead_letters(&name("q"), page).await.unwrap().items;
    assert_eq!(letters.len(), 3);
    assert_eq!(
        (letters[1].reason, letters[1].attempts, &*letters[1].error),
        (DeadReason::Permanent, 1, "no hope")
    );
    assert!(letters[1].died_at > 1_700_000_000_000);

    let envelope = Envelope::decode(&letters[1].body).unwrap();
    assert_eq!(envelope.payload.get(), r#"{"number":1}"#);

    // Requeued dead letters become jobs of this store, with their keys.
    let mut store = driver.store().unwrap();
    assert_eq!(store.q().requeue_dead(Selection::All), 3);

    let taken = store.take(9);
    assert_eq!(taken.len(), 1, "one at a time per ordering key");
    let again = store.push(unique("again", "0", Duration::ZERO));
    assert!(matches!(again, PushOutcome::Duplicate(id) if id == taken[0].lease.id));
}

#[tokio::test]
async fn a_full_store_takes_no_dead_letter_until_there_is_room() {
    let driver = MemoryDriver::builder().capacity(1).retention(MINUTE);
    let driver = driver.build().unwrap();
    let sink = MemoryDeadLetters::from(driver.clone());
    let [first, second, mut third] =
        ["raw bytes that are no envelope", "second", "third"].map(letter);

    for _ in 0..2 {
        sink.store(first.clone()).await.unwrap();
    }

    let error = sink.store(second.clone()).await.unwrap_err();
    assert!(error.to_string().contains("full"), "{error}");

    let which = Selection::Ids(vec![first.id]);
    driver.delete_dead(&name("q"), which).await.unwrap();
    sink.store(second.clone()).await.unwrap();
    assert!(sink.store(third.clone()).await.is_err());

    // An expired dead letter makes room, also for another queue.
    driver.advance(MINUTE + SECOND);
    third.queue = name("other");
    sink.store(third.clone()).await.unwrap();
    let kept = driver.dead_letter(&name("other"), third.id).await.unwrap();
    assert_eq!(kept.unwrap().body, third.body);

    driver.close().await.unwrap();
    let error = sink.store(first).await.unwrap_err();
    assert!(error.to_string().contains("closed"), "{error}");
}
