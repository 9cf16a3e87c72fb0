//! Many schedules that are due at the same time.

use std::{
    collections::HashMap,
    time::{Duration, SystemTime},
};

use goqueue::{Schedule, prelude::*};
use serde::{Deserialize, Serialize};
use tokio::{
    sync::mpsc::{UnboundedSender, unbounded_channel},
    time::timeout,
};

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
        Ok(cx
            .state::<UnboundedSender<(SystemTime, Duration)>>()?
            .send((self.at, late))?)
    }
}

/// Each round takes five seconds. One more comes first, since only later ones check the job before.
pub(super) async fn run(setup: &Setup) -> Result<Vec<Figure>, Failure> {
    let queue = setup.empty_queue().await?;
    let (told, mut delays) = unbounded_channel::<(SystemTime, Duration)>();
    let mut worker = Worker::builder(&queue).concurrency(CONCURRENCY).state(told);
    for n in 0..setup.jobs {
        worker = worker.schedule(format!("s{n}"), Schedule::cron("*/5 * * * * *"), |slot| {
            Due { at: slot.time() }
        });
    }
    let (mut rounds, mut started) = (Vec::new(), HashMap::<_, usize>::new());
    let measure = async {
        // A time counts once all schedules have fired for it.
        while rounds.len() < setup.rounds
            && let Some((at, late)) = delays.recv().await
        {
            let jobs = started.entry(at).or_default();
            *jobs += 1;
            if *jobs == setup.jobs && started.keys().any(|other| *other < at) {
                rounds.push(late.as_secs_f64());
            }
        }
    };
    let limit = Duration::from_secs(30 + 10 * setup.rounds as u64);
    worker
        .build()?
        .run_until(async { timeout(limit, measure).await.unwrap_or_default() })
        .await?;
    if rounds.len() < setup.rounds {
        return Err(
            "the schedules are so late that they skip times; use fewer with `--jobs`".into(),
        );
    }
    let name = format!("the last of {} schedules", setup.jobs);
    Ok(vec![Figure::with_target(
        name,
        "s late",
        percentile(&rounds, 0.5),
        // Each schedule takes a write and a push that wait for the disk.
        Target::AtMost(3.0),
    )])
}
