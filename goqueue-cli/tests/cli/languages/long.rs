//! Long jobs of the example in Node.

use std::time::Duration;

use goqueue::{JobStatus, QueueName, driver::Selection, limit::Limit};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};

use super::{Language, Setup, until};
use crate::places::{Kind, on_backends};

on_backends!(results_count_although_the_rate_is_used_up with Python and Node: redis, mysql, postgres, sqlite);
async fn results_count_although_the_rate_is_used_up(kind: Kind) {
    let setup = Setup::new(kind).await;
    let (queue, name) = (setup.place.queue().await, QueueName::new("files").unwrap());
    let limit = Limit::new(["files"]).rate("3/1h".parse().unwrap());
    queue.set_limit("files", limit).await.unwrap();
    let job = |file: &str| {
        let payload = format!(r#"{{"id":1,"file":"{file}","seconds":1}}"#);
        let job = queue
            .enqueue_raw("file.checksum_later", payload)
            .queue("files");
        job.tracked(Duration::from_secs(3600))
    };
    let mut jobs = Vec::new();
    for job in [
        job("abc").ordering_key("a"),
        job("abc").group("g"),
        job("missing").unique_key("k"),
    ] {
        jobs.push(queue.job("files", job.await.unwrap().id()));
    }
    let processes = (setup.handler(Language::Node).await, setup.serve(&[]).await);
    let inspect = queue.inspect().unwrap();
    until("all have left their queue", async || {
        let stats = inspect.stats(&name).await.unwrap();
        (stats.ready + stats.scheduled + stats.running, stats.dead) == (0, 1)
    })
    .await;
    for job in &jobs[..2] {
        assert_eq!(job.status().await.unwrap(), JobStatus::Done);
    }
    assert_eq!(
        jobs[2].status().await.unwrap().to_string(),
        "dead: endpoint answered with an error: no such file"
    );
    assert_eq!(
        inspect.requeue_dead(&name, Selection::All).await.unwrap(),
        1
    );
    assert!(job("abc").unique_key("k").await.unwrap().is_duplicate());
    drop(processes);
    setup.place.leave().await;
}

// More than a worker reads with one call.
on_backends!(many_results_count_behind_a_rate with Python and Node: redis);
async fn many_results_count_behind_a_rate(kind: Kind) {
    let setup = Setup::new(kind).await;
    let (queue, name) = (setup.place.queue().await, QueueName::new("files").unwrap());
    let limit = Limit::new(["files"]).rate("250/1h".parse().unwrap());
    queue.set_limit("files", limit).await.unwrap();
    let payloads = vec![r#"{"id":1,"file":"abc","seconds":1}"#; 500];
    let jobs = queue.enqueue_all_raw("file.checksum_later", payloads);
    jobs.queue("files").await.unwrap();
    let processes = (setup.handler(Language::Node).await, setup.serve(&[]).await);
    for ended in (25..=250).step_by(25) {
        until(&format!("{ended} have ended"), async || {
            let stats = queue.inspect().unwrap().stats(&name).await.unwrap();
            stats.ready + stats.scheduled + stats.running + ended <= 500
        })
        .await;
    }
    drop(processes);
    setup.place.leave().await;
}

on_backends!(a_cancellation_stops_a_long_job with Python and Node: postgres, sqs_with_state);
async fn a_cancellation_stops_a_long_job(kind: Kind) {
    let setup = Setup::new(kind).await;
    let (mut handler, _server) = (setup.handler(Language::Node).await, setup.serve(&[]).await);
    let queue = setup.place.queue().await;
    let job = queue.enqueue_raw(
        "file.checksum_later",
        r#"{"id":1,"file":"abc","seconds":3600}"#,
    );
    let job = queue.job("files", job.queue("files").await.unwrap().id());
    until("it has progress", async || {
        matches!(job.status().await.unwrap(), JobStatus::Running(Some(_)))
    })
    .await;
    job.cancel().await.unwrap();
    kill(
        Pid::from_raw(handler.0.id().try_into().unwrap()),
        Signal::SIGTERM,
    )
    .unwrap();
    until("the handler has no job", async || {
        handler.0.try_wait().unwrap().is_some()
    })
    .await;
    setup.place.leave().await;
}
