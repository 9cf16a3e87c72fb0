//! Jobs on one backend, their dead letters on another.

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests too")]

use goqueue::{
    DeadLetter, DeadLetters, Enqueued,
    dead_letter::DeadReason,
    driver::{PageRequest, Selection},
    prelude::*,
};
use goqueue_mysql::{MysqlDeadLetters, MysqlDriver};
use goqueue_sqs::SqsDriver;
use serde::{Deserialize, Serialize};

use crate::support::{patient, sqs, unique, url};

#[derive(Serialize, Deserialize, Job)]
#[job(name = "sinks.hopeless", register = false)]
struct Hopeless {
    number: u32,
}

impl Handler for Hopeless {
    async fn handle(self, _: JobContext) -> JobResult {
        Err(JobError::permanent(format!("{} is hopeless", self.number)))
    }
}

#[tokio::test]
#[ignore = "needs a server: `cargo xtask test`"]
async fn jobs_on_sqs_leave_their_dead_letters_in_mysql() {
    let unique = unique();
    let name = format!("sinks{}", &unique[16..]);
    let sqs = patient(&sqs(&unique[16..], false), "");
    let queue = Queue::new(SqsDriver::connect(&sqs).await.unwrap());
    let mysql = patient(&url("GOQUEUE_TEST_MYSQL_URL"), "");
    let sink = MysqlDeadLetters::connect(url("GOQUEUE_TEST_MYSQL_URL"), &mysql)
        .await
        .unwrap();
    let jobs = (0..3).map(|number| Hopeless { number });
    queue.enqueue_all(jobs).queue(&*name).await.unwrap();

    let worker = Worker::builder(&queue)
        .only_registered()
        .register::<Hopeless>()
        .queue(&*name, 1)
        .dead_letters(sink.clone())
        .build()
        .unwrap();
    assert_eq!(worker.drain().await.unwrap().finished, 3);

    let name = goqueue::QueueName::new(name).unwrap();
    let there = Queue::new(MysqlDriver::connect(&mysql).await.unwrap());
    let letters = there
        .inspect()
        .unwrap()
        .dead_letters(&name, PageRequest::first(10))
        .await
        .unwrap()
        .items;
    let mut errors: Vec<_> = letters.iter().map(|letter| letter.error.as_str()).collect();
    errors.sort_unstable();
    assert_eq!(errors, ["0 is hopeless", "1 is hopeless", "2 is hopeless"]);

    // SQS has neither jobs nor dead letters left.
    let left = queue.inspect().unwrap().stats(&name).await.unwrap();
    assert_eq!((left.ready, left.running, left.dead), (0, 0, 0));
}

#[tokio::test]
#[ignore = "needs a server: `cargo xtask test`"]
async fn a_requeued_dead_letter_has_its_keys() {
    let config = patient(&url("GOQUEUE_TEST_MYSQL_URL"), "");
    let queue = Queue::connect(&config).await.unwrap();
    let sink = MysqlDeadLetters::connect(url("GOQUEUE_TEST_MYSQL_URL"), &config)
        .await
        .unwrap();
    let name = format!("sinks{}", &unique()[16..]);
    let enqueue = || {
        let job = queue.enqueue(Hopeless { number: 1 }).queue(&*name);
        job.unique_key("one").ordering_key("first")
    };
    let job = enqueue().into_new_job().unwrap();
    let letter = DeadLetter::new(job.id, job.queue, DeadReason::Permanent, "bad", job.body);
    let (id, in_queue) = (letter.id, letter.queue.clone());
    sink.store(letter).await.unwrap();
    let inspect = queue.inspect().unwrap();
    let requeued = inspect.requeue_dead(&in_queue, Selection::All).await;
    assert_eq!(requeued.unwrap(), 1);
    assert_eq!(enqueue().await.unwrap(), Enqueued::Duplicate(id));
}
