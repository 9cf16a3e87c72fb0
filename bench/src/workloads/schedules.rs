//! Many schedules that are due at the same time.

use std::time::{Duration, SystemTime};

use goqueue::{Schedule, prelude::*};
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};

use super::Setup;
use crate::{
    measures::CONCURRENCY,
    report::{Figure, Target},
    sample::{Failure, percentile},
};

/// A job that reports how late it starts.
#[derive(Debug, Serialize, Deserialize, Job)]
#[job(name = "bench.due")]
struct Due {
    at: SystemTime,
}

impl Handler for Due {
    async fn handle(self, cx: JobContext) -> JobResult {
        let late = self.at.elapsed().unwrap_or_default();
        Ok(cx.state::<UnboundedSender<Duration>>()?.send(late)?)
    }
}

/// Each round takes a minute.
pub(super) async fn run(setup: &Setup) -> Result<Vec<Figure>, Failure> {
    let queue = setup.empty_queue().await?;
    let (told, mut delays) = unbounded_channel::<Duration>();
    let mut worker = Worker::builder(&queue).concurrency(CONCURRENCY).state(told);
    for n in 0..setup.jobs {
        worker = worker.schedule(format!("s{n}"), Schedule::cron("* * * * *"), |slot| Due {
            at: slot.time(),
        });
    }
    let mut rounds = vec![0.0_f64; setup.rounds];
    let measure = async {
        for latest in &mut rounds {
            for _ in 0..setup.jobs {
                *latest = latest.max(delays.recv().await.unwrap_or_default().as_secs_f64());
            }
        }
    };
    worker.build()?.run_until(measure).await?;
    let name = format!("the last of {} schedules", setup.jobs);
    Ok(vec![Figure::with_target(
        name,
        "s late",
        percentile(&rounds, 0.5),
        Target::AtMost(2.0),
    )])
}
