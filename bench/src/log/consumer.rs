//! A consumer on 1,000 keys: how busy it keeps its slots, and how fast it is beside the stream.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use goqueue::{
    JobResult,
    log::{Consumer, Message, SubscriptionConfig},
};
use tokio::{
    sync::Notify,
    time::{Instant, sleep},
};

use super::{Outcome, Place, connect, publish, read};
use crate::{
    process,
    report::{self, Runs},
    sample::RoundSize,
};

const KEYS: usize = 1_000;
const SLOTS: usize = 64;
const WORK: Duration = Duration::from_millis(10);

#[derive(Clone, Copy, PartialEq)]
enum Reader {
    Stream,
    EmptyHandler,
    SlowHandler,
}

/// Measures the three readers in turns, all with the default settings of a subscription.
pub(super) async fn run(url: &str, messages: usize, rounds: usize) -> Outcome {
    let readers = [Reader::Stream, Reader::EmptyHandler, Reader::SlowHandler];
    let mut runs = readers.map(|_| Runs::default());
    let mut sizes = [messages, messages, messages / 4].map(RoundSize::new);
    let mut shares = Vec::new();
    for _ in 0..rounds {
        for ((reader, runs), size) in readers.into_iter().zip(&mut runs).zip(&mut sizes) {
            loop {
                let place = Place::new(url).await?;
                let messages = size.jobs();
                publish(&place.log, 0..messages, 1_000, KEYS).await?;
                let (took, busy) = drain(&place, reader, messages).await?;
                place.drop().await?;
                if size.was_enough(messages as f64 / took.as_secs_f64()) {
                    runs.add_rate(messages, took);
                    let share = busy.div_duration_f64(took) / SLOTS as f64;
                    shares.extend((reader == Reader::SlowHandler).then_some(share));
                    break;
                }
            }
        }
    }
    let [stream, empty, slow] = runs;
    report::rate("stream, 1,000 keys", &stream);
    let name = "consumer, empty handler";
    report::rate(name, &empty);
    report::figure(name, "x the stream", empty.median() / stream.median());
    let name = "consumer, handler of 10 ms";
    report::rate(name, &slow);
    shares.sort_by(f64::total_cmp);
    let percent = shares[shares.len() / 2] * 100.0;
    report::figure(name, "% of 64 slots busy", percent);
    let memory = process::peak_resident_mb().unwrap_or(f64::NAN);
    report::figure("consumer, peak memory", "MB", memory);
    Ok(())
}

/// Returns the time from subscribing to the last ack, and the sum of the times of all handlers.
async fn drain(place: &Place, reader: Reader, messages: usize) -> Outcome<(Duration, Duration)> {
    let log = connect(&place.url).await?;
    let left = Arc::new(AtomicUsize::new(messages));
    let since = Instant::now();
    if reader == Reader::Stream {
        let config = SubscriptionConfig::new("s", "readers");
        let subscription = log.subscribe("bench", config).await?;
        let last_ack = tokio::spawn(read(subscription, log, left)).await??;
        return Ok((last_ack - since, Duration::ZERO));
    }
    let busy_micros = Arc::new(AtomicU64::new(0));
    let done = Arc::new(Notify::new());
    let (busy, last) = (Arc::clone(&busy_micros), Arc::clone(&done));
    let handler = async move |_: Message, _| {
        if reader == Reader::SlowHandler {
            let began = Instant::now();
            sleep(WORK).await;
            busy.fetch_add(began.elapsed().as_micros() as u64, Relaxed);
        }
        if left.fetch_sub(1, Relaxed) == 1 {
            last.notify_one();
        }
        JobResult::Ok(())
    };
    let consumer = Consumer::builder(&log, "bench", "readers").concurrency(SLOTS);
    // The time includes the shutdown, which stores the last acks.
    consumer
        .handle(handler)
        .build()?
        .run_until(done.notified())
        .await?;
    let took = since.elapsed();
    log.close().await?;
    Ok((took, Duration::from_micros(busy_micros.load(Relaxed))))
}
