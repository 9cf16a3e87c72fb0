//! rsmq_async, a message queue without a worker. The loop around it receives batches and deletes
//! each message.

use rsmq_async::{Rsmq, RsmqConnection, RsmqError, RsmqOptions};
use tokio::{task::JoinSet, time::sleep};

use crate::{
    Noop,
    harness::{CONCURRENCY, Contender, Outcome, Task, ran, stopped},
    pools::POLL,
};

const QUEUE: &str = "bench";

impl Contender for Rsmq {
    async fn open(task: &Task) -> Outcome<Self> {
        let address = task.url.split('/').nth(2);
        let (host, port) = address
            .and_then(|address| address.split_once(':'))
            .ok_or("expected redis://HOST:PORT")?;
        let options = RsmqOptions {
            host: host.into(),
            port: port.parse()?,
            ..RsmqOptions::default()
        };
        let mut rsmq = Rsmq::new(options).await?;
        match rsmq.create_queue(QUEUE, None, None, Some(-1)).await {
            Ok(()) | Err(RsmqError::QueueExists) => Ok(rsmq),
            Err(error) => Err(error.into()),
        }
    }

    async fn start(&self, task: &Task) -> Outcome {
        let rsmq = Self::open(task).await?;
        tokio::spawn(async move { stopped(work(rsmq).await) });
        Ok(())
    }

    async fn enqueue(&mut self, text: String) -> Outcome {
        let message = serde_json::to_string(&Noop { text })?;
        self.send_message(QUEUE, message, None).await?;
        Ok(())
    }

    async fn enqueue_all(&mut self, texts: Vec<String>) -> Outcome {
        let messages: Vec<_> = Noop::all(texts)
            .map(|job| serde_json::to_string(&job))
            .collect::<Result<_, _>>()?;
        self.send_message_batch(QUEUE, messages, None).await?;
        Ok(())
    }
}

async fn work(mut rsmq: Rsmq) -> Outcome {
    let most = CONCURRENCY.try_into()?;
    loop {
        let messages = rsmq
            .receive_message_batch::<String>(QUEUE, None, most)
            .await?;
        if messages.is_empty() {
            sleep(POLL).await;
        }
        let mut deletions = JoinSet::new();
        for message in messages {
            serde_json::from_str::<Noop>(&message.message)?;
            ran();
            let mut rsmq = rsmq.clone();
            deletions.spawn(async move { rsmq.delete_message(QUEUE, &message.id).await });
        }
        for deleted in deletions.join_all().await {
            deleted?;
        }
    }
}
