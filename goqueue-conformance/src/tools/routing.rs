//! Helpers for the cases of groups, priorities and debouncing.

use goqueue_core::{
    Envelope, Error, Priority,
    driver::{Feature, Reserved},
    queue::{Enqueue, EnqueueAll},
};

use super::{Bench, Probe};
use crate::{check::promise, harness::Harness};

impl<'h> Bench<'h> {
    /// Creates a bench if the driver has a feature. Otherwise checks that the driver's error names
    /// the feature.
    pub(crate) async fn with(harness: &'h dyn Harness, feature: Feature) -> Option<Self> {
        let b = Self::new(harness).await;
        if b.driver.routing_for(feature).is_some() {
            return Some(b);
        }

        let job = b.job("refused");
        let (name, job) = match feature {
            Feature::Priorities => ("priority", job.priority(Priority::Low)),
            Feature::Replace => ("replace", job.unique_key("k").replace()),
            Feature::GroupLimits => ("group_concurrency", job.group("g").group_concurrency(1)),
            _ => ("group", job.group("g")),
        };

        let result = job.await;
        promise!(
            matches!(&result, Err(Error::Unsupported { capability, .. }) if capability.starts_with(name)),
            "`{name}` is refused by name";
            "{result:?}"
        );
        None
    }

    pub(crate) fn job(&self, tag: &str) -> Enqueue {
        self.queue().enqueue(Probe::succeeding(tag))
    }

    pub(crate) fn jobs(&self, tag: &str, count: usize) -> EnqueueAll {
        self.queue()
            .enqueue_all(vec![Probe::succeeding(tag); count])
    }
}

/// Joins the tags of probes.
pub(crate) fn tags(jobs: &[Reserved]) -> String {
    let tag = |job: &Reserved| {
        let envelope = Envelope::decode(&job.body).expect("an envelope");
        serde_json::from_str::<Probe>(envelope.payload.get())
            .expect("a probe")
            .tag
    };
    jobs.iter().map(tag).collect()
}
