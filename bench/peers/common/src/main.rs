//! Other job queues on PostgreSQL, Redis and SQLite. `goqueue-bench` runs this program with a task.

mod apalis;
mod awa;
mod bullmq;
mod graphile;
#[path = "../../harness.rs"]
mod harness;
mod pools;
mod river;
mod rsmq;

use harness::{Outcome, WITH_DEFAULTS, WITH_PREFETCH, measure};
use serde::{Deserialize, Serialize};

/// The payload of every peer.
#[derive(Clone, Debug, Serialize, Deserialize, ::awa::JobArgs, riverqueue::JobArgs)]
#[river(kind = "noop")]
struct Noop {
    text: String,
}

impl Noop {
    fn all(texts: Vec<String>) -> impl Iterator<Item = Self> {
        texts.into_iter().map(|text| Self { text })
    }
}

fn main() -> Outcome {
    harness::main(async |task| {
        match task
            .queue
            .trim_end_matches(WITH_PREFETCH)
            .trim_end_matches(WITH_DEFAULTS)
        {
            "apalis-postgres" => measure::<apalis::Postgres>(task).await,
            "apalis-redis" => measure::<apalis::Redis>(task).await,
            "awa" => measure::<awa::Awa>(task).await,
            "BullMQ" => measure::<bullmq::Bullmq>(task).await,
            "graphile_worker" => measure::<graphile::Graphile>(task).await,
            "River" => measure::<river::River>(task).await,
            "rsmq_async" => measure::<rsmq_async::Rsmq>(task).await,
            other => Err(format!("there is no peer `{other}`").into()),
        }
    })
}
