//! `#[job(bulk = …)]`

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use goqueue::{BulkHandler, Jobs, prelude::*};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

type Calls = Arc<Mutex<Vec<Vec<u32>>>>;

/// As a program declares it that has no handler.
#[derive(Serialize, Deserialize, Job)]
#[job(name = "event", bulk = 2, register = false)]
struct Sent(u32);

#[derive(Serialize, Deserialize, Job)]
#[job(name = "event", bulk = 2, bulk_wait = "7s", register = false)]
struct Event(u32);

impl BulkHandler for Event {
    async fn handle_all(jobs: Jobs<Self>) -> JobResult {
        let calls = Arc::clone(jobs.state::<Calls>()?);
        let numbers = jobs.into_iter().map(|event| event.0).collect();
        calls.lock().map_err(|_| "poisoned")?.push(numbers);
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn a_derived_type_has_its_size_and_wait() {
    let queue = Queue::connect_url("memory://").await.unwrap();
    queue.enqueue_all([1, 2, 3].map(Sent)).await.unwrap();
    let (calls, began) = (Calls::default(), Instant::now());
    let worker = Worker::builder(&queue)
        .only_registered()
        .register::<Event>();
    worker
        .state(Arc::clone(&calls))
        .build()
        .unwrap()
        .drain()
        .await
        .unwrap();
    assert_eq!(*calls.lock().unwrap(), [vec![1, 2], vec![3]]);
    assert!((Duration::from_secs(7)..Duration::from_secs(8)).contains(&began.elapsed()));
}
