//! Moving a large queue from layout 1, while an old producer, a new one and a worker use it.

use std::{ops::Range, time::Duration};

use goqueue::{Config, Envelope, JobId, Queue, QueueName, Worker, prelude::*};
use redis::{AsyncConnectionConfig, Client, Script, Value, aio::MultiplexedConnection, cmd};
use tokio::time::{Instant, sleep};

use crate::{
    sample::Failure,
    servers,
    work::{self, Noop},
};

/// No script may block the server for longer.
const TARGET: Duration = Duration::from_millis(50);
const PAYLOAD: usize = 100;

pub(crate) async fn run(jobs: usize) -> Result<(), Failure> {
    let (url, _) = servers::redis().await?;
    let patient = AsyncConnectionConfig::new().set_response_timeout(None);
    let mut raw = Client::open(&*url)?
        .get_multiplexed_async_connection_with_config(&patient)
        .await?;
    for first in (0..jobs).step_by(1_000) {
        push_old(&mut raw, first..jobs.min(first + 1_000)).await?;
    }
    let mut prepare = redis::pipe();
    prepare.sadd("goqueue:queues", Noop::QUEUE);
    prepare
        .cmd("CONFIG")
        .arg(&["SET", "slowlog-log-slower-than", "500"]);
    prepare
        .cmd("CONFIG")
        .arg(&["SET", "slowlog-max-len", "1000000"]);
    prepare
        .cmd("SLOWLOG")
        .arg("RESET")
        .exec_async(&mut raw)
        .await?;

    let config = Config::default().with_driver(&*url);
    let queue = Queue::connect(&config).await?;
    let worker = Worker::builder(&queue)
        .queue(Noop::QUEUE, 1)
        .concurrency(20)
        .build()?;
    let handle = worker.handle();
    let worker = tokio::spawn(worker.run());
    let (began, mut live, mut slowest) = (Instant::now(), 0, Duration::ZERO);
    let migration = tokio::spawn(goqueue::redis::migrate(config));
    while !migration.is_finished() {
        push_old(&mut raw, jobs + live..jobs + live + 1).await?;
        let asked = Instant::now();
        queue.enqueue(Noop::of(PAYLOAD)).await?;
        (live, slowest) = (live + 1, slowest.max(asked.elapsed()));
        sleep(Duration::from_millis(1)).await;
    }
    migration.await??;
    let took = began.elapsed();
    handle.shutdown();
    worker.await??;

    let stats = queue
        .inspect()?
        .stats(&QueueName::new(Noop::QUEUE)?)
        .await?;
    let (ran, waiting) = (work::ran(), (stats.ready + stats.scheduled) as usize);
    println!(
        "moved {jobs} jobs in {took:.1?}; meanwhile {ran} ran, and each producer stored {live}"
    );
    println!("slowest enqueue: {slowest:.1?}");
    if ran + waiting != jobs + 2 * live {
        return Err(format!(
            "expected {} jobs, got {ran} runs and {stats:?}",
            jobs + 2 * live
        )
        .into());
    }
    report_scripts(&mut raw).await
}

async fn report_scripts(raw: &mut MultiplexedConnection) -> Result<(), Failure> {
    let log: Vec<Vec<Value>> = cmd("SLOWLOG").arg("GET").arg(-1).query_async(raw).await?;
    let time =
        |entry: &Vec<Value>| redis::from_redis_value_ref(&entry[2]).map(Duration::from_micros);
    let mut times = log.iter().map(time).collect::<Result<Vec<_>, _>>()?;
    times.sort_unstable();
    let longest = times.last().copied().unwrap_or_default();
    let median = times.get(times.len() / 2).copied().unwrap_or_default();
    let over = times.iter().filter(|time| **time > TARGET).count();
    println!(
        "{} commands took over 0.5 ms: median {median:.1?}, longest {longest:.1?}, {over} over the target of \
         {TARGET:?}: {}",
        times.len(),
        if over == 0 { "met" } else { "missed" }
    );
    Ok(())
}

async fn push_old(raw: &mut MultiplexedConnection, numbers: Range<usize>) -> Result<(), Failure> {
    let script = Script::new(include_str!("old_push.lua"));
    let mut call = script.prepare_invoke();
    for name in ["ready", "scheduled", "lanes", "parked", "unique"] {
        call.key(format!("goqueue:{{{}}}:{name}", Noop::QUEUE));
    }
    let (queue, payload) = (
        QueueName::new(Noop::QUEUE)?,
        serde_json::value::to_raw_value(&Noop::of(PAYLOAD))?,
    );
    for number in numbers {
        let id = JobId::new();
        let body = Envelope::new(id, Noop::NAME, queue.clone(), payload.clone()).encode();
        call.arg(number).arg(id.as_uuid().as_bytes()).arg(&body[..]);
    }
    Ok(call.invoke_async(raw).await?)
}
