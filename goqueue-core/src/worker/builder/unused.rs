//! Warns of options that would have no effect. They are not errors, since several workers may share
//! their settings.

use std::collections::BTreeMap;

use super::WorkerBuilder;
use crate::{
    dead_letter::DeadLetterMode,
    driver::Feature,
    error::capability,
    registry::{Handled, Registry},
    telemetry::{warn_if_misspelt, warn_once},
    worker::fetch::plan::may_prefetch,
};

fn warn(option: &str, reason: &str) {
    tracing::warn!("`{option}` has no effect: {reason}");
}

impl WorkerBuilder {
    pub(super) fn warn_of_unused(&self, registry: &Registry, has_named_queues: bool) {
        self.warn_of_unserved_types(registry, has_named_queues);
        self.warn_of_misspelt_queues(registry);
        self.warn_of_unsupported_attributes(registry);
        self.warn_of_overridden_variables();

        let settings = &self.settings;
        for (queue, jobs) in &settings.queue_concurrency {
            let option = format!("queue_concurrency.{queue}");
            if !self.serves(queue.as_str()) {
                warn(&option, "the worker does not serve that queue");
            } else if *jobs > settings.concurrency {
                warn(&option, "the `concurrency` of the whole worker is lower");
            }
        }

        if settings.strict && settings.queues.len() == 1 {
            warn(
                "strict",
                "it orders queues, and the worker serves only one; for priorities, use `strict_priorities`",
            );
        }

        if settings.strict_priorities
            && self
                .queue
                .driver()
                .routing_for(Feature::Priorities)
                .is_none()
        {
            warn("strict_priorities", "the backend has no priorities");
        }

        let mut limited = self
            .queue
            .config()
            .limits
            .values()
            .flat_map(|limit| &limit.queues);
        if settings.prefetch > 0 && limited.any(|queue| self.serves(queue)) {
            warn("prefetch", "the worker serves a queue with a limit");
        } else if settings.prefetch > 0 && settings.concurrency == 1 {
            warn("prefetch", "the `concurrency` is 1");
        } else if settings.prefetch > 0 && !may_prefetch(settings) {
            warn("prefetch", "`max_lost_workers` is 1");
        }

        if self.sink.is_some() && settings.dead_letter == DeadLetterMode::Discard {
            warn(
                "dead_letters",
                "`dead_letter.mode` is `discard`, so the sink gets nothing",
            );
        }
    }

    fn serves(&self, queue: &str) -> bool {
        self.settings
            .queues
            .iter()
            .any(|(name, _)| name.as_str() == queue)
    }

    /// Warns about queues that may be misspelt or forgotten. Jobs can be enqueued to any queue, so
    /// this is only a guess.
    fn warn_of_unserved_types(&self, registry: &Registry, has_named_queues: bool) {
        let served = Vec::from_iter(self.settings.queues.iter().map(|(queue, _)| queue.as_str()));
        let of_types = registry.queues();

        if registry.has_patterns() {
            if !has_named_queues {
                tracing::warn!(
                    ?served,
                    "a handler from `register_raw` adds no queue to the worker: name the queues with `.queue(..)`, \
                     or use `.handle(..)` for a job type"
                );
            }
        } else if !of_types.iter().any(|queue| self.serves(queue)) {
            tracing::warn!(
                ?served,
                ?of_types,
                "no job type uses any of the served queues: only jobs enqueued with `.queue(..)` will run"
            );
        } else if !self.named_queues.is_empty() {
            for (name, queue) in self.explicit.iter().map(Handled::name_and_queue) {
                if !self.serves(queue) {
                    tracing::warn!(
                        name,
                        queue,
                        "the worker has a handler for this job, but does not serve its queue"
                    );
                }
            }
        }
    }

    fn warn_of_misspelt_queues(&self, registry: &Registry) {
        let served = Vec::from_iter(self.settings.queues.iter().map(|(queue, _)| queue.as_str()));
        let mut known = registry.queues();
        warn_if_misspelt("worker.queues", &served, &known);

        known.extend(served);
        let bounded = self.settings.queue_concurrency.keys();
        let bounded = Vec::from_iter(bounded.map(|queue| queue.as_str()));
        warn_if_misspelt("worker.queue_concurrency", &bounded, &known);

        for (name, limit) in &self.queue.config().limits {
            limit.warn_of_misspelt_queues(name, &known);
        }
    }

    /// Warns of job types with attributes that the backend does not support. Otherwise the problem
    /// would only show when such a job is enqueued.
    fn warn_of_unsupported_attributes(&self, registry: &Registry) {
        for name in registry.type_names() {
            let options = registry.declared_options(name).unwrap_or_default();

            for (attribute, error) in self.queue.unsupported_attributes(&options) {
                let message = format!(
                    "job type `{name}` has {attribute}, so enqueueing it will fail: {error}"
                );
                warn_once(&[&message], &message);
            }
        }

        // The build then fails, with an error that cannot name the type.
        if let Err(error) = self.queue.store(capability::SCHEDULES) {
            for schedule in registry.schedules() {
                let message = format!("job type `{}` has `cron`: {error}", schedule.name);
                warn_once(&[&message], &message);
            }
        }
    }

    /// Warns of environment variables that the program overrides, since the operator who sets them
    /// cannot see that.
    fn warn_of_overridden_variables(&self) {
        let config = self.queue.config();
        let given = &config.worker;
        let used = &self.settings;

        let has_concurrency = |(queue, jobs)| used.queue_concurrency.get(queue) == Some(jobs);
        let applies = [
            ("worker.concurrency", used.concurrency == given.concurrency),
            (
                "worker.queues",
                BTreeMap::from_iter(used.queues.clone()) == given.queues,
            ),
            (
                "worker.queue_concurrency",
                given.queue_concurrency.iter().all(has_concurrency),
            ),
            ("worker.prefetch", used.prefetch == given.prefetch),
            (
                "worker.reserve_ahead",
                used.reserve_ahead == given.reserve_ahead,
            ),
            ("worker.strict", used.strict == given.strict),
            (
                "worker.strict_priorities",
                used.strict_priorities == given.strict_priorities,
            ),
            ("worker.lease", used.lease == given.lease),
            (
                "worker.shutdown_grace",
                used.shutdown_grace == given.shutdown_grace,
            ),
            ("worker.timeout", used.timeout == given.timeout),
            (
                "worker.max_lost_workers",
                used.max_lost_workers == given.max_lost_workers,
            ),
            (
                "worker.unknown_job_timeout",
                used.unknown_job_timeout == given.unknown_job_timeout,
            ),
            (
                "retry.max_attempts",
                used.retry.attempts() == config.retry.attempts(),
            ),
            (
                "dead_letter.mode",
                used.dead_letter == config.dead_letter.mode,
            ),
        ];

        // With equal attempts, the policies can only differ in their delays.
        let has_same_delays = used.retry.max_attempts(1) == config.retry.max_attempts(1);
        let delays = [
            "retry.initial_delay",
            "retry.multiplier",
            "retry.max_delay",
            "retry.jitter",
        ];

        for (key, applies) in applies
            .into_iter()
            .chain(delays.map(|key| (key, has_same_delays)))
        {
            if let Some(variable) = config.variable_of(key).filter(|_| !applies) {
                warn(variable, "the program sets this option on the worker");
            }
        }
    }
}
