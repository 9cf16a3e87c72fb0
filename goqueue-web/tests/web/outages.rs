//! Jobs that fail or hang until their cause is fixed. The tests in `rigs/http` use them too.
#![expect(clippy::unwrap_used, reason = "helpers of tests are tests too")]

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use goqueue_core::{Handler, Job, JobContext, JobError, JobResult, Queue, Worker, WorkerBuilder};
use goqueue_log::{Consumer, Log, Message, NewMessage};
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) enum Mail {
    /// Fails until the cause is fixed.
    Refused,
    /// Likewise, but in a step with attempts of its own.
    RefusedInStep,
    /// Hangs if it starts before the cause is fixed.
    Hanging,
    /// Succeeds after so many seconds.
    Taking(u64),
    FailingOnce,
    /// Waits for a day without a slot.
    Sleeping,
}

impl Job for Mail {
    const NAME: &'static str = "mail.welcome";
    const QUEUE: &'static str = "mail";
}

impl Handler for Mail {
    async fn handle(self, cx: JobContext) -> JobResult {
        let server = cx.state::<Arc<Server>>()?;
        match (self, server.is_fixed.load(Relaxed)) {
            (Self::Refused, false) => return Err("connect to 10.0.0.7: connection refused".into()),
            (Self::RefusedInStep, is_fixed) => {
                let send = async || is_fixed.then_some(()).ok_or("connection refused");
                cx.step_with("send").attempts(10).run(send).await?;
            }
            (Self::Hanging, false) => std::future::pending().await,
            (Self::Taking(seconds), _) => pass(seconds).await,
            (Self::FailingOnce, _) if cx.attempt() == 1 => return Err("mailbox is busy".into()),
            (Self::Sleeping, _) => cx.sleep("a day", Duration::from_secs(86_400)).await?,
            _ => {}
        }
        server.sent.fetch_add(1, Relaxed);
        Ok(())
    }
}

#[derive(Default)]
pub(crate) struct Server {
    is_fixed: AtomicBool,
    sent: AtomicU64,
}

impl Server {
    /// Starts a worker for the queue `mail`.
    pub(crate) fn start(
        queue: &Queue,
        set: impl FnOnce(WorkerBuilder) -> WorkerBuilder,
    ) -> Arc<Self> {
        let server = Arc::<Self>::default();
        let worker = Worker::builder(queue).only_registered().register::<Mail>();
        tokio::spawn(
            set(worker.state(Arc::clone(&server)))
                .build()
                .unwrap()
                .run(),
        );
        server
    }

    pub(crate) fn fix(&self) {
        self.is_fixed.store(true, Relaxed);
    }

    pub(crate) fn sent(&self) -> u64 {
        self.sent.load(Relaxed)
    }
}

pub(crate) async fn pass(seconds: u64) {
    tokio::time::sleep(Duration::from_secs(seconds)).await;
}

pub(crate) async fn enqueue(queue: &Queue, mail: Mail, jobs: usize) {
    queue.enqueue_all(vec![mail; jobs]).await.unwrap();
}

/// Four jobs take all places of the group `acme`, and six more wait for them.
pub(crate) async fn hang_tenant(queue: &Queue) {
    for mail in [[Mail::Hanging; 4].as_slice(), &[Mail::Taking(0); 6]].concat() {
        queue
            .enqueue(mail)
            .group("acme")
            .group_concurrency(4)
            .await
            .unwrap();
    }
}

/// Publishes a message with the id `paid` and this key to the topic `orders`.
pub(crate) async fn publish(log: &Log, key: &str) {
    log.publish("orders", [NewMessage::new("paid", "{}", key)])
        .await
        .unwrap();
}

/// Lets the group `billing` reject all messages of `orders`, and stops its consumer.
pub(crate) async fn reject_messages(log: &Log, error: &str) {
    let error = error.to_owned();
    let consumer = Consumer::builder(log, "orders", "billing")
        .handle(move |_: Message, _| std::future::ready(Err(JobError::permanent(error.clone()))));
    consumer.build().unwrap().run_until(pass(5)).await.unwrap();
}
