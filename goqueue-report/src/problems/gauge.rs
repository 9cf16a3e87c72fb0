//! The problems as numbers, for the gauge `goqueue_problems`.
//!
//! Every process of a fleet may export it. So one process leaves its result in the state store, and
//! until that expires the others take it from there.

use std::{collections::BTreeMap, time::Duration};

use goqueue_core::{
    Queue, QueueName, Result,
    driver::{MAX_RECORD, Record, RecordKey, RecordWrite, WriteCondition},
};
use serde::{Deserialize, Serialize};
use tokio::{
    sync::Mutex,
    time::{Instant, timeout},
};

use super::{KINDS, LogSource, Overview, Problems};

/// How long a result is used.
const FRESH: Duration = Duration::from_secs(5);

/// The kind for errors that have prevented a check.
const UNCHECKED: &str = "unchecked";

/// The number of problems by kind and queue. The queue is empty for those that have none.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ProblemCounts {
    by_kind: BTreeMap<String, BTreeMap<String, u64>>,
}

impl ProblemCounts {
    fn of(found: &Problems) -> Self {
        let mut counts = Self::default();
        for problem in &found.problems {
            if problem.queues.is_empty() {
                counts.add(problem.kind, "");
            }
            for queue in &problem.queues {
                counts.add(problem.kind, queue);
            }
        }

        for error in &found.unchecked {
            tracing::warn!(error, "failed to check for problems");
            counts.add(UNCHECKED, "");
        }

        counts
    }

    fn add(&mut self, kind: &str, queue: &str) {
        let queues = self.by_kind.entry(kind.into()).or_default();
        *queues.entry(queue.into()).or_default() += 1;
    }

    /// Returns the kinds and queues that have a series: each pair with a problem, and each kind
    /// with an empty queue.
    pub fn labels(&self) -> Vec<(String, String)> {
        let always = KINDS.into_iter().chain([UNCHECKED]);
        let mut labels = Vec::from_iter(always.map(|kind| (kind.to_owned(), String::new())));
        for (kind, queues) in &self.by_kind {
            let named = queues.keys().filter(|queue| !queue.is_empty());
            labels.extend(named.map(|queue| (kind.clone(), queue.clone())));
        }
        labels
    }

    /// Returns the value of a series. After a failed check, NaN replaces zero, since a problem may
    /// have been missed.
    pub fn value(&self, kind: &str, queue: &str) -> f64 {
        match self.by_kind.get(kind).and_then(|queues| queues.get(queue)) {
            Some(problems) => *problems as f64,
            None if self.by_kind.contains_key(UNCHECKED) => f64::NAN,
            None => 0.0,
        }
    }
}

/// Finds the problems of a backend again and again.
#[derive(Debug, Default)]
pub struct ProblemGauge {
    /// The last result of this process, and when it expires.
    last: Mutex<Option<(Instant, ProblemCounts)>>,
}

impl ProblemGauge {
    /// Counts the problems. `names` defaults to all queues. Gives up after `limit`.
    pub async fn read(
        &self,
        queue: &Queue,
        names: Option<&[QueueName]>,
        log: &LogSource,
        limit: Duration,
    ) -> ProblemCounts {
        let error = match timeout(limit, Box::pin(self.refresh(queue, names, log))).await {
            Ok(Ok(counts)) => return counts,
            Ok(Err(error)) => error.to_string(),
            Err(_) => format!("timed out after {limit:?}"),
        };

        ProblemCounts::of(&Problems {
            unchecked: vec![error],
            ..Problems::default()
        })
    }

    async fn refresh(
        &self,
        queue: &Queue,
        names: Option<&[QueueName]>,
        log: &LogSource,
    ) -> Result<ProblemCounts> {
        let mut last = self.last.lock().await;
        if let Some((_, counts)) = last.as_ref().filter(|(until, _)| Instant::now() < *until) {
            return Ok(counts.clone());
        }

        // A result for only some queues is of no use to others.
        let shared_id = match names {
            Some(_) => None,
            None => log.shared_id(),
        };
        if let Some(id) = shared_id
            && let Some(counts) = load(queue, id).await
        {
            return Ok(counts);
        }

        let overview = Overview::read_quickly(queue, names, log).await?;
        let counts = ProblemCounts::of(&overview.found);
        *last = Some((Instant::now() + FRESH, counts.clone()));

        // An incomplete result is not shared, since another process may have a permission that this
        // process lacks.
        if let Some(id) = shared_id
            && overview.found.unchecked.is_empty()
            && let Err(error) = store(queue, id, &counts, FRESH).await
        {
            tracing::debug!(%error, "failed to store the problems for other processes");
        }

        Ok(counts)
    }
}

/// Returns a key with the record kind of worker reports, since `goqueue move` does not copy that
/// kind.
fn key(id: &str) -> RecordKey {
    RecordKey::new("worker", id)
}

/// Returns what an earlier check has stored, if that can be read.
pub(super) async fn load<T: serde::de::DeserializeOwned>(queue: &Queue, id: &str) -> Option<T> {
    let mut records = queue.state_store()?.read(vec![key(id)]).await.ok()?;
    serde_json::from_slice(&records.pop()??.value).ok()
}

/// Stores a value for later checks. Does nothing without a state store, or if it is too large.
pub(super) async fn store(
    queue: &Queue,
    id: &str,
    value: &impl Serialize,
    keep: Duration,
) -> Result<()> {
    let json = serde_json::to_vec(value).ok();
    let json = json.filter(|json| json.len() <= MAX_RECORD);
    let Some((store, json)) = queue.state_store().zip(json) else {
        return Ok(());
    };

    let mut write = RecordWrite::new(key(id), WriteCondition::Always, Some(Record::new(json)));
    write.expires_in = Some(keep);
    store.write(vec![write]).await.map(drop)
}
