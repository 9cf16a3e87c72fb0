//! The observer that records the log's metrics through the `metrics` crate.

use std::collections::BTreeSet;

use metrics::{
    Unit, counter, describe_counter, describe_gauge, describe_histogram, gauge, histogram,
};
use parking_lot::Mutex;

use crate::{
    names::{GroupName, PartitionKey, TopicName},
    observe::{HandlerRun, LogObserver, PartitionEvent, PartitionFigures, StoreCall},
    store::GroupLag,
    telemetry::metric::{
        self, EVENT_LABEL, GROUP_LABEL, OPERATION_LABEL, OUTCOME_LABEL, PARTITION_LABEL,
        STORE_LABEL, TOPIC_LABEL,
    },
};

/// The most partition keys that become labels. A recorder keeps each series until the process ends.
const MOST_LABELS: usize = 10_000;
/// The keys that have become labels. It is global, like the recorder.
static LABELS: Mutex<BTreeSet<PartitionKey>> = Mutex::new(BTreeSet::new());

/// Returns the label of a partition, unless too many others have one.
fn label(partition: &PartitionKey) -> Option<String> {
    let mut labels = LABELS.lock();
    if labels.len() < MOST_LABELS {
        labels.insert(partition.clone());
    }
    labels
        .contains(partition)
        .then(|| partition.as_str().to_owned())
}

/// Records metrics of a log, for [`Log::with_observer`](crate::Log::with_observer).
///
/// The first 10,000 partition keys of a process are labels, and later ones are counted under an
/// empty label. [`without_partitions`](LogMetrics::without_partitions) omits that label.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct LogMetrics {
    without_partitions: bool,
}

impl LogMetrics {
    /// Creates the observer.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Registers descriptions and units of all metrics, for exporters that use them. Call it once,
    /// after installing the recorder.
    pub fn describe() {
        describe_counter!(metric::MESSAGES, "Messages of the log, by event");

        describe_gauge!(
            metric::LAG,
            "Offsets between the last acked message of a group and the head of the partition"
        );
        describe_gauge!(
            metric::AGE,
            Unit::Seconds,
            "Age of the oldest message that a group has not acked"
        );

        describe_gauge!(metric::GROUP_LAG, "Lag of a group over all partitions");
        describe_gauge!(
            metric::GROUP_AGE,
            Unit::Seconds,
            "Age of the oldest message of any partition that a group has not acked"
        );

        describe_histogram!(
            metric::HANDLER_DURATION,
            Unit::Seconds,
            "Duration of the handlers of consumers"
        );
        describe_histogram!(
            metric::STORE_DURATION,
            Unit::Seconds,
            "Duration of store calls of the log"
        );
    }

    /// Omits the partition: records messages, lag and age only by topic and group.
    #[must_use]
    pub fn without_partitions(mut self) -> Self {
        self.without_partitions = true;
        self
    }
}

impl LogObserver for LogMetrics {
    fn store_call(&self, call: &StoreCall) {
        let labels = [
            (STORE_LABEL, call.store.as_str()),
            (OPERATION_LABEL, call.operation),
            (OUTCOME_LABEL, if call.is_ok { "ok" } else { "error" }),
        ];
        histogram!(metric::STORE_DURATION, &labels).record(call.elapsed);
    }

    fn handled(&self, run: &HandlerRun<'_>) {
        let labels = [
            (TOPIC_LABEL, run.topic.as_str().to_owned()),
            (GROUP_LABEL, run.group.as_str().to_owned()),
            (OUTCOME_LABEL, run.outcome.as_str().to_owned()),
        ];
        histogram!(metric::HANDLER_DURATION, &labels).record(run.elapsed);
    }

    fn happened(&self, event: &PartitionEvent<'_>) {
        let group = event.group.map(|group| group.as_str()).unwrap_or_default();
        let mut labels = vec![
            (TOPIC_LABEL, event.topic.as_str().to_owned()),
            (GROUP_LABEL, group.to_owned()),
            (EVENT_LABEL, event.kind.as_str().to_owned()),
        ];
        if !self.without_partitions {
            labels.push((PARTITION_LABEL, label(event.partition).unwrap_or_default()));
        }

        counter!(metric::MESSAGES, &labels).increment(event.count);
    }

    fn stands(&self, figures: &PartitionFigures<'_>) {
        if self.without_partitions {
            return;
        }
        let Some(partition) = label(figures.partition) else {
            return;
        };

        let labels = [
            (TOPIC_LABEL, figures.topic.as_str().to_owned()),
            (GROUP_LABEL, figures.group.as_str().to_owned()),
            (PARTITION_LABEL, partition),
        ];
        gauge!(metric::LAG, &labels).set(figures.lag as f64);
        gauge!(metric::AGE, &labels).set(figures.age);
    }

    fn group_lag(&self, topic: &TopicName, group: &GroupName, lag: &GroupLag) {
        let labels = [
            (TOPIC_LABEL, topic.as_str().to_owned()),
            (GROUP_LABEL, group.as_str().to_owned()),
        ];
        gauge!(metric::GROUP_LAG, &labels).set(lag.lag as f64);
        gauge!(metric::GROUP_AGE, &labels).set(lag.age);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_number_of_labels_is_bounded() {
        let label = |n: usize| label(&PartitionKey::from_stored(n.to_string()));
        assert_eq!((0..MOST_LABELS * 2).filter_map(label).count(), MOST_LABELS);
        assert_eq!(label(7).as_deref(), Some("7"));
    }
}
