//! A worker with the default settings in a process of its own, whose queues must not stop each other.

use std::{future::pending, time::Duration};

use goqueue::{QueueName, limit::Limit, prelude::*};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::processes::{Process, queue_of_worker, until};
use crate::places::{Kind, Place, on_backends};

const MODELS: [&str; 4] = ["chat", "embed", "rank", "translate"];

#[derive(Clone, Copy, Serialize, Deserialize)]
enum Call {
    Mail,
    Unanswered,
    /// Takes all tokens of the limit with the name of its queue.
    Prompt,
}

impl Job for Call {
    const NAME: &'static str = "call";
}

async fn handle(call: Call, cx: JobContext) -> JobResult {
    match call {
        Call::Mail => {}
        Call::Unanswered => pending().await,
        Call::Prompt => cx.spend(cx.queue(), 1_000).await?.correct(1_000).await,
    }
    Ok(())
}

/// Serves these queues and `mail` if this is the process of a worker. Returns whether it was.
async fn was_worker(queues: &[&str]) -> bool {
    let Some((queue, _)) = queue_of_worker().await else {
        return false;
    };

    let mut worker = Worker::builder(&queue).only_registered().handle(handle);
    for name in queues.iter().chain(&["mail"]) {
        worker = worker.queue(*name, 1);
    }
    worker.build().unwrap().run().await.unwrap();
    true
}

/// Waits until these queues have all slots but one, and then expects a mail to be sent.
async fn a_mail_goes_on_beside(place: Place, queues: &[&str]) {
    let queue = place.queue().await;
    let worker = Process::start(&place);
    until("the slots are taken", async || {
        let mut running = 0;
        for name in queues {
            let name = QueueName::new(name).unwrap();
            running += queue.inspect().unwrap().stats(&name).await.unwrap().running;
        }
        running >= 31
    })
    .await;

    let began = Instant::now();
    let mail = queue.enqueue(Call::Mail).queue("mail");
    let id = mail.tracked(Duration::from_hours(1)).await.unwrap().id();
    let mail = queue.job("mail", id);
    until("the mail is sent", async || {
        mail.status().await.unwrap().has_ended()
    })
    .await;
    println!("the mail was sent after {:?}", began.elapsed());

    drop(worker);
    place.leave().await;
}

on_backends!(mails_go_on_beside_an_endpoint_that_never_answers: redis, postgres, sqlite, sqs_with_state);
async fn mails_go_on_beside_an_endpoint_that_never_answers(kind: Kind) {
    if was_worker(&["hooks"]).await {
        return;
    }
    let place = Place::new(kind).await;
    let queue = place.queue().await;
    let calls = queue.enqueue_all([Call::Unanswered; 40]);
    calls.queue("hooks").await.unwrap();

    a_mail_goes_on_beside(place, &["hooks"]).await;
}

on_backends!(mails_go_on_beside_four_backlogs_that_wait_for_tokens: redis, postgres);
async fn mails_go_on_beside_four_backlogs_that_wait_for_tokens(kind: Kind) {
    if was_worker(&MODELS).await {
        return;
    }
    let place = Place::new(kind).await;
    let queue = place.queue().await;
    for model in MODELS {
        let limit = Limit::new([model]).concurrency(16);
        let limit = limit.units("1000/1m".parse().unwrap());
        queue.set_limit(model, limit).await.unwrap();
        let prompts = queue.enqueue_all([Call::Prompt; 100]);
        prompts.queue(model).await.unwrap();
    }

    a_mail_goes_on_beside(place, &MODELS).await;
}
