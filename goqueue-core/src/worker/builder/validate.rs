//! Checks the settings of a worker, and completes them.

use super::WorkerBuilder;
use crate::{
    config::{IDLE_POLLS, MAX_CONCURRENCY, MAX_LEASE, MAX_WEIGHT, MIN_LEASE},
    error::{Error, Result},
    job::{DEFAULT_QUEUE, QueueName, check_whole_millis},
    registry::Registry,
    worker::Settings,
};

impl WorkerBuilder {
    /// Validates the settings and completes them. Returns the job types.
    pub(crate) fn validate(&mut self) -> Result<Registry> {
        let mut registry = if self.discover {
            Registry::discovered()?
        } else {
            Registry::default()
        };

        for registration in &self.explicit {
            registry.add(registration)?;
        }
        for pattern in self.patterns.drain(..) {
            registry.add_pattern(pattern)?;
        }
        if registry.is_empty() {
            return Err(Error::EmptyRegistry);
        }

        let settings = &mut self.settings;
        let are_named = !(self.named_queues.is_empty() && settings.queues.is_empty());
        settings.queues = queues(&self.named_queues, &settings.queues, &registry)?;
        for (name, jobs) in &self.queue_concurrency {
            settings
                .queue_concurrency
                .insert(QueueName::new(name)?, *jobs);
        }

        check(settings)?;
        check_follow_ups(&registry, are_named.then_some(&settings.queues))?;
        let idle_poll = self.queue.config().worker.idle_poll;
        if let Some(given) = idle_poll.filter(|time| !IDLE_POLLS.contains(time)) {
            return Err(Error::InvalidSetting {
                setting: "idle_poll",
                given: format!("{given:?}"),
                allowed: "1s to 1h",
            });
        }

        if settings.prefetch > 0 && !self.queue.capabilities().release_without_attempt {
            return Err(self.queue.unsupported("worker.prefetch"));
        }

        self.warn_of_unused(&registry, are_named);
        Ok(registry)
    }
}

/// Refuses a job type whose follow-up has no handler. If the worker's queues were `named`, other
/// workers may serve the remaining ones, and have that handler.
fn check_follow_ups(registry: &Registry, named: Option<&Vec<(QueueName, u32)>>) -> Result<()> {
    for name in registry.type_names() {
        let Some(follow_up) = registry.on_dead(name) else {
            continue;
        };

        let queue = QueueName::new(&follow_up.queue)?;
        let is_for_others = named.is_some_and(|all| all.iter().all(|(own, _)| *own != queue));
        if !is_for_others && !registry.handles(&follow_up.name, &queue) {
            return Err(Error::InvalidSetting {
                setting: "on_dead",
                given: format!("`{}` for `{name}`, without a handler", follow_up.name),
                allowed: "a follow-up that this worker has a handler for; if another worker runs it, \
                          give it its own queue, and name the queues of this worker",
            });
        }
    }
    Ok(())
}

fn queues(
    named: &[(String, u32)],
    configured: &[(QueueName, u32)],
    registry: &Registry,
) -> Result<Vec<(QueueName, u32)>> {
    let mut queues: Vec<(QueueName, u32)> = Vec::new();
    for (name, weight) in named {
        if !(1..=MAX_WEIGHT).contains(weight) {
            return Err(Error::InvalidSetting {
                setting: "queue weight",
                given: format!("{weight} for queue `{name}`"),
                allowed: "1 to 1000",
            });
        }

        let name = QueueName::new(name)?;
        if queues.iter().any(|(known, _)| *known == name) {
            return Err(Error::InvalidSetting {
                setting: "queue",
                given: format!("`{name}` twice"),
                allowed: "each queue once",
            });
        }

        queues.push((name, *weight));
    }

    if !queues.is_empty() {
        return Ok(queues);
    }
    if !configured.is_empty() {
        return Ok(configured.to_vec());
    }

    let mut names = registry.queues();
    if !names.contains(&DEFAULT_QUEUE) {
        names.push(DEFAULT_QUEUE);
    }
    names
        .into_iter()
        .map(|name| Ok((QueueName::new(name)?, 1)))
        .collect()
}

pub(in crate::worker) fn check_concurrency(setting: &'static str, jobs: usize) -> Result<()> {
    if !(1..=MAX_CONCURRENCY).contains(&jobs) {
        return Err(Error::InvalidSetting {
            setting,
            given: jobs.to_string(),
            allowed: "1 to 100000",
        });
    }
    Ok(())
}

fn check(settings: &Settings) -> Result<()> {
    check_concurrency("concurrency", settings.concurrency)?;
    for jobs in settings.queue_concurrency.values() {
        check_concurrency("queue_concurrency", *jobs)?;
    }

    if !(MIN_LEASE..=MAX_LEASE).contains(&settings.lease) {
        return Err(Error::InvalidSetting {
            setting: "lease",
            given: format!("{:?}", settings.lease),
            allowed: "100ms to 12h (the lease is extended while the job runs)",
        });
    }

    if settings.max_lost_workers == 0 {
        return Err(Error::InvalidSetting {
            setting: "max_lost_workers",
            given: "0".into(),
            allowed: "at least 1",
        });
    }

    settings.retry.check()?;
    check_whole_millis("timeout", settings.timeout)
}
