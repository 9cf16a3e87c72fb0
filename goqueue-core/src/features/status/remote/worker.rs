//! Keeps a worker from reserving jobs for endpoints that are away.
//!
//! A claim cannot choose by name. So a queue is only left alone if all of its handlers are away.
//! From a queue that others share, the jobs are reserved and put back.

use std::{collections::BTreeMap, time::Duration};

use futures_util::future::{BoxFuture, join, join_all};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::results::Results;
use crate::{
    driver::{Record, RecordKey},
    job::QueueName,
    registry::{Pattern, Registry},
    worker::{
        Mode, Settings, Shared,
        hooks::{Background, BeforeClaim, Watch},
    },
};

/// The bounds of the delay of a job that is put back, and the time between two such jobs within
/// these bounds.
const SHORTEST_DELAY: Duration = Duration::from_secs(1);
const LONGEST_DELAY: Duration = Duration::from_secs(30);
const SPACING: Duration = Duration::from_millis(1);

#[derive(Debug)]
pub(crate) struct Endpoints {
    all: Vec<Pattern>,
    /// The queues that have no other handlers, with their endpoints.
    queues: BTreeMap<QueueName, Vec<Pattern>>,
    /// When the last job that was put back is due.
    last_due: Mutex<Instant>,
    results: Results,
}

impl Endpoints {
    /// Returns `None` if the worker has no endpoints.
    pub(crate) fn of(registry: &Registry, settings: &Settings) -> Option<Self> {
        let is_remote = |pattern: &&Pattern| pattern.handler.remote().is_some();
        let all = Vec::from_iter(registry.patterns().iter().filter(is_remote).cloned());

        let own = |queue: QueueName| {
            let own = registry.patterns().iter().filter(|one| one.is_for(&queue));
            let own = Vec::from_iter(own.cloned());
            let are_all = !registry.has_types() && own.iter().all(|one| is_remote(&one));
            (are_all && !own.is_empty()).then_some((queue, own))
        };

        (!all.is_empty()).then(|| Self {
            all,
            queues: settings.queue_names().into_iter().filter_map(own).collect(),
            last_due: Mutex::new(Instant::now()),
            results: Results::default(),
        })
    }

    /// Returns the delay for the next job that is put back. The delay grows with the number of such
    /// jobs, which limits the calls to the backend.
    pub(super) fn next_delay(&self) -> Duration {
        let now = Instant::now();
        let mut last = self.last_due.lock();
        *last = (*last + SPACING).clamp(now + SHORTEST_DELAY, now + LONGEST_DELAY);
        *last - now
    }
}

impl BeforeClaim for Endpoints {
    fn serves(&self, queue: &QueueName) -> bool {
        self.queues.get(queue).is_none_or(|own| {
            let mut endpoints = own.iter().filter_map(|one| one.handler.remote());
            endpoints.any(|endpoint| endpoint.takes_jobs())
        })
    }
}

impl Watch for Endpoints {
    fn keys(&self, shared: &Shared) -> Vec<RecordKey> {
        Results::keys(shared)
    }

    fn update(&self, shared: &Shared, _: &[RecordKey], records: &[Option<Record>], _: Instant) {
        self.results.update(shared, records);
    }
}

impl Background for Endpoints {
    fn run<'a>(&'a self, shared: &'a Shared, _: Mode) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let changed = || {
                shared.interrupt_claim();
                shared.has_news.notify_one();
            };

            let endpoints = self.all.iter().filter_map(|one| one.handler.remote());
            let follow = endpoints.map(|endpoint| endpoint.follow(&shared.queue, &changed));
            let results = shared.stop.run_until_cancelled(self.results.run(shared));
            let all = join(join_all(follow), results);
            shared.until_settled(all).await;
        })
    }
}
