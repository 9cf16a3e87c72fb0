//! Appends messages to their partitions.

use crate::{Outgoing, Published, TopicName, store::PublishRequest};

use super::{partition::Times, state::State};

impl State {
    pub(super) fn publish(&mut self, request: &PublishRequest) -> Vec<Published> {
        let times = Times {
            visible: self.now.saturating_add(request.delay),
            ..self.at_once()
        };
        let append = |message: &Outgoing| self.append(&request.topic, message.clone(), times);
        request.messages.iter().map(append).collect()
    }

    /// Returns the times of a message that is visible at once.
    pub(super) fn at_once(&self) -> Times {
        Times {
            now: self.now,
            unix_millis: self.unix_millis,
            visible: self.now,
        }
    }

    pub(super) fn append(&mut self, to: &TopicName, message: Outgoing, times: Times) -> Published {
        let topic = self.topic(to);
        let key = message.partition.clone();
        let partition = topic.partitions.entry(key.clone()).or_default();
        let published = partition.append(message, times);

        if !published.is_duplicate() {
            topic.stored.lower(&key, partition.kept_since);
            for pending in topic.pending.values_mut() {
                pending.lower(&key, times.now);
            }
        }

        published
    }
}
