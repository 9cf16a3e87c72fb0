//! Reads for a command what the dashboard has in its caches, and finds the problems.

use std::collections::BTreeMap;

use goqueue_core::{Queue, QueueName, Result, backlog::Backlog, history::Period};
use goqueue_log::Log;
use serde::Serialize;

use super::{Observed, Problems, find, log};
use crate::{
    causes::{self, Causes},
    report::{has_log, human::now, json::QueueLine},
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
    /// How many of the scheduled jobs wait for a retry. Only the 2,000 that are due first are checked, and on SQS none.
    pub retrying: u64,
    /// Whether some scheduled jobs were not checked, so that `retrying` may be too low.
    pub has_more_retrying: bool,
}

impl Overview {
    /// Finds the problems of the queues with these counts, and those of the log.
    pub async fn read(queue: &Queue, lines: Vec<QueueLine>) -> Self {
        let mut unchecked = Vec::new();
        let ready = lines.iter().filter(|line| line.ready > 0);
        let ready = Vec::from_iter(ready.flat_map(|line| QueueName::new(&line.queue)));
        let backlogs = or_note(queue.backlogs(&ready).await, "the backlogs", &mut unchecked);
        let backlogs =
            BTreeMap::from_iter(backlogs.into_iter().map(|one| (one.queue.to_string(), one)));
        let held_up = or_note(
            queue.held_up_schedules().await,
            "the schedules",
            &mut unchecked,
        );
        let all = Vec::from_iter(&lines);
        let causes: Causes = or_note(
            causes::read(queue, &all, now()).await,
            "the failures",
            &mut unchecked,
        );
        let last_hour = match queue.state_store() {
            Some(_) => Some(queue.history(Period::Hour).await),
            None => None,
        };
        let seen = Observed {
            lines: all,
            backlogs: &backlogs,
            held_up: &held_up,
            causes: &causes,
            last_hour: last_hour.as_ref(),
            log: &of_log(queue).await,
        };
        let mut found = find(queue, &seen).await;
        found.unchecked.extend(unchecked);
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

fn or_note<T: Default>(read: Result<T>, what: &str, unchecked: &mut Vec<String>) -> T {
    read.unwrap_or_else(|error| {
        unchecked.push(format!("failed to read {what}: {error}"));
        T::default()
    })
}

async fn of_log(queue: &Queue) -> Problems {
    if !has_log(queue) {
        return Problems::default();
    }
    match Log::of_queue(queue).await {
        Ok(opened) => log::check(Ok(&opened)).await,
        Err(error) => log::check(Err(error)).await,
    }
}
