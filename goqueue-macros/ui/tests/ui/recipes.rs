use std::{marker::PhantomData, sync::Arc};

use goqueue::prelude::*;
use serde::{Deserialize, Serialize};

struct Key<T>(String, PhantomData<T>);

impl<T: Serialize> Key<T> {
    fn send(self, queue: &Queue, value: T) -> goqueue::wait::Signal {
        queue.signal(self.0, value)
    }
}

fn signal(queue: Queue, approved: Key<bool>) {
    let _ = approved.send(&queue, "yes");
}

#[derive(Serialize, Deserialize, Job)]
#[job(register = false)]
struct Refund;

#[derive(Clone)]
struct Mailer;

async fn refund(_: Refund, _: Arc<Mailer>) -> JobResult {
    Ok(())
}

fn state(queue: Queue, mailer: Mailer) {
    let _ = Worker::builder(&queue).handle(move |job, _| refund(job, mailer));
}

fn main() {}
