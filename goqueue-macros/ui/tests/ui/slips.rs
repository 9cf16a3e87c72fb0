use goqueue::prelude::*;
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize, Job)]
#[job(register = false)]
struct Ship;

struct Pool;

async fn enqueue(queue: Queue, mut pool: Pool) {
    let _ = queue.enqueue(Ship).store_in(&pool);
    let _ = queue.enqueue_in(&mut pool, Ship);
}

fn work(queue: Queue) {
    let _ = Worker::builder(&queue).handle(|_: Ship, _| async {});
    let _ = Worker::builder(&queue).handle(|_: Ship, _| async { Ok::<_, JobError>(7) });
    let _ = Worker::builder(&queue).register::<Ship>();
}

fn main() {}
