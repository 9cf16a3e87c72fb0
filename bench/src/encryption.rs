//! Enqueues and drains encrypted jobs, compared with plain ones.

use std::time::Duration;

use goqueue::{Queue, codec::Keys};
use tokio::time::Instant;

use crate::{
    measures::{self, CONCURRENCY},
    report,
    sample::{Failure, percentile},
    servers,
};

#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// The size of a payload, in bytes of JSON
    #[arg(long, default_value_t = 1_000)]
    payload: usize,
    /// The number of jobs that are enqueued before they are drained
    #[arg(long, default_value_t = 20_000)]
    jobs: usize,
    /// The least time of a round, in seconds
    #[arg(long, default_value_t = 2)]
    seconds: u64,
    /// The number of rounds of each kind; the result is their median
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u8).range(1..))]
    rounds: u8,
}

pub(crate) async fn run(options: Options) -> Result<(), Failure> {
    // Each server has two databases, since one with encrypted jobs refuses a producer without keys.
    let backends = [
        (
            "postgres",
            servers::postgres().await?,
            servers::postgres_named("encrypted").await?,
        ),
        (
            "redis",
            servers::redis().await?.0,
            servers::redis_numbered(1).await?,
        ),
    ];

    for (backend, plain_url, encrypted_url) in backends {
        let plain = Queue::connect_url(plain_url).await?;
        let keys = Keys::new("2026-12", [7; 32]);
        let encrypting = Queue::connect_url(encrypted_url).await?.with_codec(keys);
        let kinds = [
            (&encrypting, options.payload),
            (&plain, options.payload),
            (&plain, stored_size(options.payload)),
        ];
        let (mut ratios, mut of_size) = ([Vec::new(), Vec::new(), Vec::new()], Vec::new());
        for number in 0..usize::from(options.rounds) {
            let mut rates = [[0.0; 3]; 3];
            // Each goes first in turn.
            for at in (number..number + 3).map(|at| at % 3) {
                let (queue, payload) = kinds[at];
                rates[at] = round(queue, payload, &options).await?;
            }
            let [encrypted, plain, larger] = rates;
            of_size.push(larger[2] / plain[2]);
            println!(
                "{backend}: jobs/s of enqueueing, draining and both: plain {plain:.0?}, encrypted {encrypted:.0?}"
            );
            for (at, ratios) in ratios.iter_mut().enumerate() {
                ratios.push(encrypted[at] / plain[at]);
            }
        }
        for (what, ratios) in ["enqueueing", "draining", "both"].into_iter().zip(ratios) {
            let name = format!("{backend}: encrypted, {what}");
            report::figure(name, "x plain jobs", percentile(&ratios, 0.5));
        }
        let name = format!("{backend}: plain, but as large as encrypted, both");
        report::figure(name, "x plain jobs", percentile(&of_size, 0.5));
    }
    Ok(())
}

/// Returns the size of an encrypted payload: its label, and the base64 of the ciphertext, the tag
/// and the nonce.
fn stored_size(payload: usize) -> usize {
    r#""key.2026-12.00000000:""#.len() + ((payload + 40) * 4).div_ceil(3)
}

/// Returns the jobs per second of enqueueing, of draining, and of both.
async fn round(queue: &Queue, payload: usize, options: &Options) -> Result<[f64; 3], Failure> {
    let (began, mut jobs, mut seconds) = (Instant::now(), 0.0, [0.0; 2]);
    while jobs == 0.0 || began.elapsed() < Duration::from_secs(options.seconds) {
        let enqueued = measures::bulk(queue, options.jobs, payload).await?;
        let drained = measures::drain(queue, CONCURRENCY).await?;
        if drained.jobs() != options.jobs {
            return Err(format!(
                "expected {} jobs to run, got {}",
                options.jobs,
                drained.jobs()
            )
            .into());
        }
        jobs += options.jobs as f64;
        for (seconds, sample) in seconds.iter_mut().zip([enqueued, drained]) {
            *seconds += options.jobs as f64 / sample.rate();
        }
    }
    let [enqueueing, draining] = seconds;
    Ok([enqueueing, draining, enqueueing + draining].map(|seconds| jobs / seconds))
}
