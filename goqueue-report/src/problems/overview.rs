//! Finds the problems for a command, which first has to read the data that the dashboard keeps in
//! its caches.

use std::collections::BTreeMap;

use goqueue_core::{Queue, QueueName, Result, backlog::Backlog, history::Period};
use serde::Serialize;

use super::{LogSource, Observed, Problems, find};
use crate::{
    can_page,
    causes::{self, Causes},
    human::now,
    json::QueueLine,
    quick_counts,
};

/// What `goqueue queues --json` prints.
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct Overview {
    /// All queues that have been used, sorted by name.
    pub queues: Vec<QueueRow>,
    #[serde(flatten)]
    pub found: Problems,
    /// What the jobs of each queue wait for.
    #[serde(skip)]
    pub backlogs: BTreeMap<String, Backlog>,
}

#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct QueueRow {
    #[serde(flatten)]
    pub line: QueueLine,
    /// How many of the scheduled jobs wait for a retry. Only the 2,000 that are due first are
    /// checked, and on SQS none.
    pub retrying: u64,
    /// Whether some scheduled jobs were not checked, so that `retrying` may be too low.
    pub has_more_retrying: bool,
}

impl Overview {
    /// Finds the problems of the queues with these counts, and those of the log.
    ///
    /// Where listing dead letters receives and hides them, as on SQS, it only counts them. They are
    /// then a problem for as long as there are any.
    pub async fn read(queue: &Queue, lines: Vec<QueueLine>) -> Self {
        Self::read_with(queue, lines, &LogSource::default()).await
    }

    /// Like [`read`](Self::read), with estimated counts of these queues or of all.
    pub async fn read_quickly(
        queue: &Queue,
        names: Option<&[QueueName]>,
        log: &LogSource,
    ) -> Result<Self> {
        let counts = match names {
            Some(names) => quick_counts(queue, names).await?,
            None => quick_counts(queue, &queue.inspect()?.queues().await?).await?,
        };
        let lines = counts.into_iter().map(|one| one.line).collect();
        Ok(Self::read_with(queue, lines, log).await)
    }

    async fn read_with(queue: &Queue, lines: Vec<QueueLine>, log: &LogSource) -> Self {
        let mut errors = Problems::default();
        let ready = lines.iter().filter(|line| line.ready > 0);
        let ready = Vec::from_iter(ready.flat_map(|line| QueueName::new(&line.queue)));
        let backlogs = errors.unless_failed("read the backlogs", queue.backlogs(&ready).await);
        let backlogs = backlogs.into_iter().flatten();
        let backlogs = BTreeMap::from_iter(backlogs.map(|one| (one.queue.to_string(), one)));

        let all = Vec::from_iter(&lines);
        let causes = if can_page(queue) {
            causes::read(queue, &all, now()).await
        } else {
            Ok(Causes::unread(queue, &all))
        };
        let causes: Causes = errors
            .unless_failed("read the failures", causes)
            .unwrap_or_default();

        let last_hour = match queue.state_store() {
            Some(_) => Some(queue.history(Period::Hour).await),
            None => None,
        };

        let seen = Observed {
            lines: all,
            backlogs: &backlogs,
            causes: &causes,
            last_hour: last_hour.as_ref(),
            log: &log.problems(queue).await,
        };
        let mut found = find(queue, &seen).await;
        found.unchecked.extend(errors.unchecked);

        let row = |line: QueueLine| QueueRow {
            retrying: causes.retrying_of(&line.queue),
            has_more_retrying: causes.is_partial(&line.queue),
            line,
        };
        Self {
            queues: lines.into_iter().map(row).collect(),
            found,
            backlogs,
        }
    }
}
